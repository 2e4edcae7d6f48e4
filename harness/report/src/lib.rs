//! How to tell it: runs and analyses as HTML, Markdown, JUnit, JSON and lines for a terminal.
//!
//! Values in, bytes out: a [`Run`] gives a [`Report`], and every format is one of its methods. The
//! same run always gives the same bytes. Nothing here reads a file, a clock or the network, and
//! nothing a store, a log or a value contains can become markup.

mod advice;
mod around;
mod call_text;
mod compressed_time;
mod counts;
pub mod dashboard;
mod exposures;
mod fault_text;
mod glossary;
mod html;
mod junit;
mod lanes;
mod log_lines;
mod markdown;
mod measures;
mod offsets;
mod phrase;
mod picture;

mod plot;
mod report;
mod results;
mod run;
mod strength;
mod terminal;
mod witness;

pub use counts::{Counts, Tally};
use deposed_core::plan::{self, Plan};
pub use measures::spread;
pub use picture::Picture;
pub use report::Report;
pub use results::{RESULTS_SCHEMA, Results, RunName};
pub use run::{
    COVERAGE, Check, Ending, File, Interest, LogExcerpt, LogLine, Run, window_of_interest,
};
pub use strength::{Grade, Measure, Strength};
pub use terminal::{Line, check_line};
