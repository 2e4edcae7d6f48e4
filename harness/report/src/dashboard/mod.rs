//! Reports on suites: triage across nights, the HTML dashboard, and the formats for CI.
//!
//! A [`Night`] is one execution of a suite, at whatever hour. [`Triage`] compares the nights of one
//! suite, and every output format is rendered from it.

mod html;
mod integrations;
mod known_issue;
mod night;
mod summary;
#[cfg(test)]
mod tests;
mod triage;

pub use html::{HEARTBEAT, dashboard};
pub use integrations::problem_notification;
pub use known_issue::{KnownIssue, Occurrence, reopen_known_issues};
pub use night::{CellResult, Night, RunSummary, Status, Subject};
pub use summary::text_table;
pub use triage::{Finding, Sighting, State, Triage};
