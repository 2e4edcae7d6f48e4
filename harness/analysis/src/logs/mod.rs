//! The nodes' logs on the clock of the run.

mod excerpt;
mod reader;
mod timestamp;

pub use excerpt::{Folder, LogExcerpt};
pub use reader::{LogLine, LogReader};
