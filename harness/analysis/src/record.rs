//! `run.json`: the runner's observations that are not part of the history.

use std::collections::BTreeMap;

use deposed_core::{CollectedLog, Death};
use deposed_history::History;
use serde::{Deserialize, Serialize};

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
    /// The number of the scenario's steps that were begun, if the run has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps_taken: Option<usize>,
    /// The positions of the steps that a walk skipped or gave up, from 0 and in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps_skipped: Vec<usize>,
    /// The faults that a walk left out because they cannot work on these nodes, with the reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unsupported: BTreeMap<String, String>,
    /// One message for each thing that could not be collected, healed or verified.
    pub missing: Vec<String>,
    /// The disks that were full without a fault, each as a noun phrase.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub full_disks: Vec<String>,
    /// The files with the stack traces of a store that had stopped serving, relative to the run directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stacks: Vec<String>,
    /// The load of the busiest machine in the last minute of the run, if every node told its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<MachineLoad>,
}

impl RunRecord {
    /// Returns whether the run failed or was stopped before a client invoked anything, as after a
    /// failed setup. The cause is then the only thing to report.
    pub fn ended_before_load(&self, history: &History) -> bool {
        history.calls().is_empty() && (self.ending != Ending::Normal || !self.missing.is_empty())
    }
}

/// The way in which a run ended. A failed run cannot be `valid`, but its violations stand.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "how", rename_all = "kebab-case")]
pub enum Ending {
    /// The run completed its plan.
    #[default]
    Normal,
    /// The run was stopped early. Its faults were healed and its history was checked.
    Interrupted {
        /// The cause, such as `SIGINT`.
        by: String,
    },
    /// The store crashed when it was first started, so no operation was performed.
    CrashedInSetup,
    /// The lab, a node or a package failed. A retry may succeed.
    Infrastructure {
        /// The error.
        reason: String,
    },
    /// A client could not start, or violated the client protocol.
    Client {
        /// The node and the error.
        reason: String,
    },
    /// A bug in deposed.
    Bug {
        /// The error.
        reason: String,
    },
    /// No ending was recorded, for example because the controller was killed.
    Unknown,
}

impl Ending {
    /// Returns whether the lab, a client or deposed itself failed.
    pub const fn is_failure(&self) -> bool {
        matches!(self, Self::Infrastructure { .. } | Self::Client { .. } | Self::Bug { .. })
    }
}

/// The demand for a machine's processors.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct MachineLoad {
    /// The load average: the number of tasks that ran, or waited for a processor or a disk.
    pub runnable: f64,
    /// The number of processors.
    pub processors: u32,
    /// The highest load average that is known for the run. For real hosts, that is the highest of
    /// their averages over the last 1, 5 and 15 minutes.
    #[serde(default)]
    pub peak: f64,
}

impl MachineLoad {
    /// Returns the fraction of the time, up to 1, for which a task that wants to run can expect to.
    pub fn processor_share(self) -> f64 {
        let processors = f64::from(self.processors.max(1));
        processors / self.runnable.max(processors)
    }

    /// Returns the [share](Self::processor_share) at the busiest time of the run.
    pub fn least_processor_share(self) -> f64 {
        Self { runnable: self.runnable.max(self.peak), ..self }.processor_share()
    }
}
