//! The results of suites over time: which findings are new, known, changed or gone.
//!
//! A [`Night`] is one execution of a suite, at whatever hour. [`Triage`] compares the nights of one
//! suite, and every report on a suite is rendered from it.

mod known_issue;
mod night;
#[cfg(test)]
mod tests;
mod triage;

pub use known_issue::{KnownIssue, Occurrence, reopen_known_issues};
pub use night::{CellResult, CellStatus, Night, RunSummary, TestedConfig};
pub use triage::{FindingState, Sighting, TrackedFinding, Triage};
