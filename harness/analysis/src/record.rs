//! `run.json`: the runner's observations that are not part of the history.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::run::Ending;

/// The runner's account of a run, written after the logs are collected.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    /// The way in which the run ended.
    pub ending: Ending,
    /// The number of events in the history, which reveals a truncated copy.
    pub events: u64,
    /// The nodes that were not ready after all faults were healed, each with the last error.
    pub not_recovered: BTreeMap<String, String>,
    /// The log files that were collected.
    pub logs: Vec<CollectedLog>,
    /// One message for each thing that could not be collected, healed or verified.
    pub missing: Vec<String>,
}

/// A log file copied from a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectedLog {
    /// The node's name.
    pub node: String,
    /// The copy's path, relative to the run directory.
    pub file: String,
    /// The copy's size, which reveals a truncated copy of the run directory.
    pub bytes: u64,
    /// The number of lines that the file had just before each injection that may crash the store,
    /// by injection id. Crash messages often have no timestamp, so they are dated by position.
    pub lines_before: BTreeMap<u64, u64>,
}
