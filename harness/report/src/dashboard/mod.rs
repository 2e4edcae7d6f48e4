//! Reports on suites: triage across nights, the HTML dashboard, and the formats for CI.
//!
//! A [`Night`] is one execution of a suite, at whatever hour. [`Triage`] compares the nights of one
//! suite, and every output format is rendered from it.

mod html;
mod integrations;
mod night;
mod summary;
mod triage;

pub use html::dashboard;
pub use night::{CellResult, KnownIssue, Night, RunSummary, Status, Subject};
pub use summary::text_table;
pub use triage::{Finding, Sighting, State, Triage};
