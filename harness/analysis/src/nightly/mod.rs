//! The results of suites over time: which findings are new, known, changed or gone.
//!
//! A [`Night`] is one execution of a suite, at whatever hour. [`Triage`] compares the nights of one
//! suite, and every report on a suite is rendered from it.

mod cell;
mod known_issue;
mod night;
mod reopen;
#[cfg(test)]
mod tests;
mod trend;
mod triage;

pub use crate::figure::Figure;
pub use cell::{CellResult, CellStatus, TestedConfig};
pub use known_issue::{KnownIssue, Mark, Occurrence};
pub use night::Night;
pub use reopen::reopen_known_issues;
pub use trend::{LastingChange, Trend};
pub use triage::{FindingState, Sighting, TrackedFinding, Triage};
