//! The result of a run, and the exit code that follows from it.

use deposed_analysis::{Ending, FAIL_FAST};
use deposed_checkers::Verdict;
use deposed_report::Line;

use crate::exit;

/// The result of a run.
#[derive(Debug, Default)]
pub struct RunResult {
    /// The way in which the run ended.
    pub ending: Ending,
    /// The verdict, if the history was checked.
    pub verdict: Option<Verdict>,
    /// The summary for a terminal.
    pub summary: Vec<Line>,
    /// Whether the run was refused because one of its faults cannot work on these nodes. The
    /// ending has the reason.
    pub unsupported: bool,
}

impl RunResult {
    /// The process exit code. A violation takes precedence over the way the run ended.
    pub fn exit_code(&self) -> u8 {
        match (&self.ending, self.verdict) {
            (_, Some(Verdict::Invalid)) => exit::INVALID,
            (Ending::Bug { .. }, _) => exit::BUG,
            (Ending::Infrastructure { .. }, _) => exit::INFRASTRUCTURE,
            (Ending::Interrupted { by }, _) if by == "SIGTERM" => exit::TERMINATED,
            (Ending::Interrupted { by }, _) if by != FAIL_FAST => exit::INTERRUPTED,
            (_, verdict) => verdict.map_or(exit::UNKNOWN, exit::of),
        }
    }
}
