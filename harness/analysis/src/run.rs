//! The inputs of an assessment: the plan, the runner's record, the history and the checkers' results.

use deposed_checkers::Analysis;
use deposed_core::plan::Plan;
use deposed_history::History;
use serde::{Deserialize, Serialize};

use crate::crashes::Crashes;
use crate::record::RunRecord;

/// A checked run.
#[derive(Debug, Clone, Copy)]
pub struct Run<'a> {
    /// The resolved plan.
    pub plan: &'a Plan,
    /// The runner's observations that are not part of the history.
    pub record: &'a RunRecord,
    /// The client operations, faults and leadership observations.
    pub history: &'a History,
    /// The result of the search for crashes.
    pub crashes: &'a Crashes,
    /// The result of each checker.
    pub checks: &'a [Check],
}

/// One checker's result and running time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Check {
    /// The result.
    pub analysis: Analysis,
    /// The running time in milliseconds.
    pub elapsed_ms: u64,
}
