//! `run.json`: the runner's observations that are not part of the history.

use std::collections::BTreeMap;

use deposed_core::{CollectedLog, Death};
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
    /// The ends of the services' processes, whether or not a fault caused them.
    #[serde(default)]
    pub deaths: Vec<Death>,
    /// One message for each thing that could not be collected, healed or verified.
    pub missing: Vec<String>,
}
