//! The nodes' logs on the clock of the run.

mod excerpt;
mod milestone;
mod reader;
mod timestamp;

pub use excerpt::{Folder, LogExcerpt};
pub use milestone::Milestone;
pub use reader::{LogLine, LogReader};
