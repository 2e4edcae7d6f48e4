//! The results of suites over time: which findings are new, known, changed or gone.
//!
//! A [`Night`] is one execution of a suite, at whatever hour. [`Triage`] compares the nights of one
//! suite, and every report on a suite is rendered from it.

mod cell;
mod known_issue;
mod night;
mod scope;
#[cfg(test)]
mod tests;
mod trend;
mod triage;
mod trial;

pub use crate::figure::Figure;
pub use cell::{CellResult, CellStatus, TestedConfig};
pub use known_issue::{KnownIssue, Mark, is_tolerated};
pub use night::{Night, Sighting};
pub use scope::{assign_scopes, reopen_known_issues};
pub use trend::{LastingChange, Trend};
pub use triage::{FindingState, TrackedFinding, Triage};
pub use trial::TrialResult;
