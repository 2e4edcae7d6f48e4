//! Reports on runs, as HTML, Markdown, JSON and terminal lines.
//!
//! A [`Report`] words and draws the assessment of a run, and every format is one of its methods.
//! It measures and decides nothing.
//! Data flows through four stages:
//!
//! 1. `summary` words the verdict and the findings.
//! 2. `plot` draws them as SVG.
//! 3. `document` arranges text and plots in a model that is independent of the output format.
//! 4. `render` writes the formats and escapes all text.
//!
//! [`dashboard`] reports on suites over time, [`scorecard`] on a validation of one store, and [`comparison`] on
//! several designs.
//!
//! The crate reads no file, clock or network, so the same run always gives the same bytes.

pub mod comparison;
pub mod dashboard;
mod document;
mod plot;
mod render;
pub mod scorecard;
mod summary;
mod text;

pub use deposed_analysis::HitRate;
pub use document::issue::Issue;
pub use render::OutputFile;
pub use render::terminal::{Line, check_line};
pub use summary::glossary::measure;
pub use summary::journal::{JournalEntry, JournalSource, journal_lines};
pub use summary::{Report, ShrinkSummary};
pub use text::{counted, wrap};
