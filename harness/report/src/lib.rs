//! Reports on runs, as HTML, Markdown, JUnit, JSON and terminal lines.
//!
//! A [`Run`] gives a [`Report`], and every format is one of its methods. A [`Comparison`] sets two
//! groups of runs side by side. Data flows through four stages:
//!
//! 1. `summary` derives the verdict, findings, failovers and metrics.
//! 2. `plot` draws them as SVG.
//! 3. `document` arranges text and plots in a model that is independent of the output format.
//! 4. `render` writes the formats and escapes all text.
//!
//! [`dashboard`] reports on suites over time.
//!
//! The crate reads no file, clock or network, so the same run always gives the same bytes.

pub mod dashboard;
mod document;
mod input;
mod plot;
mod render;
mod summary;
mod text;

pub use input::{COVERAGE, Check, Ending, ExcerptReason, LogExcerpt, LogLine, Run, ShrinkSummary};
pub use render::OutputFile;
pub use render::picture::Picture;
pub use render::terminal::{Line, check_line};
pub use summary::Report;
pub use summary::comparison::{ComparedRun, Comparison};
pub use summary::counts::{Counts, Tally};
pub use summary::findings::window_of_interest;
pub use summary::glossary::is_known_anomaly;
pub use summary::metrics::Metrics;
pub use summary::results::{RESULTS_SCHEMA, Results, RunName};
pub use summary::service::{is_served, is_write};
pub use summary::strength::{Grade, Measure, Strength};
