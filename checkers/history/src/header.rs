//! The header line of a recorded history.

use serde::{Deserialize, Serialize};

use crate::Process;

/// The schema this build writes. A reader refuses a newer one.
pub const SCHEMA_VERSION: u32 = 1;

/// Metadata of a history. Files from other tools get the default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The schema of the lines that follow.
    pub schema: u32,
    /// The id of the plan (and run) that recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// The system under test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<String>,
    /// The workload, which determines the checkers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// Wall clock at time 0 of the run, nanoseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_wall_ns: Option<i64>,
    /// The time within which the system declares that it elects a leader, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_ms: Option<u64>,
    /// The Service through which the clients went. An operation's node is then only where its client stood.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Whether values are `[key, value]` pairs: one object for each key.
    #[serde(default)]
    pub keyed: bool,
    /// The workloads of a history that has several, in the order of their threads. Process `p`
    /// runs on thread `p % threads`, where `threads` is the sum over all of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<Part>,
    /// Whether the events are only the beginning of a test. What a checker would learn from the end, such as
    /// whether a write that a read missed is lost, is then not known.
    #[serde(skip)]
    pub is_prefix: bool,
}

/// One of several workloads that share a history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The workload's name.
    pub workload: String,
    /// The number of its threads.
    pub threads: u32,
    /// Whether its values are `[key, value]` pairs.
    pub keyed: bool,
}

impl Header {
    /// Returns the workload of a client, if the history has several.
    pub fn part_of(&self, process: Process) -> Option<&Part> {
        let threads = self.parts.iter().fold(0_u32, |sum, part| sum.saturating_add(part.threads));
        let mut thread = process.client_id()?.0.checked_rem(threads)?;
        self.parts.iter().find(|part| {
            let is_own = thread < part.threads;
            thread = thread.wrapping_sub(part.threads);
            is_own
        })
    }
}

impl Default for Header {
    fn default() -> Self {
        Self {
            schema: SCHEMA_VERSION,
            plan: None,
            system: None,
            workload: None,
            start_wall_ns: None,
            failover_ms: None,
            service: None,
            keyed: false,
            parts: Vec::new(),
            is_prefix: false,
        }
    }
}
