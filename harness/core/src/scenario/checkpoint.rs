//! The result of a checkpoint: what the store owed after its faults were healed, and what it did not deliver.

use std::fmt;

use deposed_history::Injection;
use serde::{Deserialize, Serialize};

use super::ExperimentPart;

/// Something that a healed store has to do.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::VariantNames,
)]
#[strum(serialize_all = "kebab-case")]
#[serde(tag = "to", rename_all = "kebab-case")]
pub enum Duty {
    /// Every service of a node runs.
    Run {
        /// The node.
        node: String,
    },
    /// Every service of a node passes its readiness check.
    Ready {
        /// The node.
        node: String,
    },
    /// Keys from before the strike can be read.
    Read {
        /// The node through which, if each node is known to serve reads. Otherwise any node will do.
        node: Option<String>,
    },
    /// A write is acknowledged.
    Write {
        /// The node through which, if each node is known to take writes.
        node: Option<String>,
        /// The workload whose write, if the run has several and this one's have failed.
        workload: Option<String>,
    },
    /// One kind of operation gets an answer, as it did without faults.
    Perform {
        /// Its function, such as `cas` or `poll`.
        function: String,
        /// Its workload, if the run has several.
        workload: Option<String>,
    },
    /// No write fails for a second, in a store in which none failed without a fault.
    WriteSteadily,
    /// Consumers get a new record from each partition, and watchers a new event through each node, as they did before.
    Deliver {
        /// Its workload, if the run has several.
        workload: Option<String>,
    },
    /// A lock that nobody holds any more is granted.
    Grant {
        /// The lock's key.
        lock: String,
    },
    /// A replica that has given its position does so again.
    GivePosition {
        /// The replica.
        node: String,
    },
    /// A replica reaches the position that another had.
    CatchUp {
        /// The replica.
        node: String,
    },
    /// The same read gets the same answer through every node, once writes pause.
    Agree,
    /// Everything that the run has written can be read.
    ReadBack {
        /// The node that would not read some keys, although another did. `None` if no node would.
        node: Option<String>,
        /// The first of those keys. Empty if the workload has a single object.
        keys: Vec<String>,
    },
}

impl Duty {
    /// Returns the one node that owes it, if it is not the whole store.
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::Run { node }
            | Self::Ready { node }
            | Self::GivePosition { node }
            | Self::CatchUp { node } => Some(node),
            Self::Read { node } | Self::Write { node, .. } | Self::ReadBack { node, .. } => {
                node.as_deref()
            }
            Self::Perform { .. }
            | Self::Deliver { .. }
            | Self::WriteSteadily
            | Self::Grant { .. }
            | Self::Agree => None,
        }
    }

    /// Returns whether a store that fails only this duty still serves in part.
    pub const fn is_partial(&self) -> bool {
        matches!(
            self,
            Self::Perform { .. }
                | Self::Deliver { .. }
                | Self::WriteSteadily
                | Self::GivePosition { .. }
        )
    }
}

/// Prints the failure to meet the duty, as a clause: `n2 served no read`.
impl fmt::Display for Duty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run { node } => write!(f, "{node} was down or had not rejoined"),
            Self::Ready { node } => write!(f, "{node} was not ready"),
            Self::ReadBack { node: None, keys } => write!(f, "no node could read {}", name(keys)),
            Self::ReadBack { node: Some(node), keys } => {
                write!(f, "{node} could not read {}", name(keys))
            }
            Self::Read { node: Some(node) } => {
                write!(f, "{node} did not serve reads of existing keys")
            }
            Self::Read { node: None } => write!(f, "no node served reads of existing keys"),
            Self::Write { node: Some(node), .. } => write!(f, "{node} accepted no write"),
            Self::Write { workload: Some(workload), .. } => {
                write!(f, "no write of the {workload} workload was accepted")
            }
            Self::Write { .. } => write!(f, "no write was accepted"),
            Self::Perform { function, workload: Some(workload) } => {
                write!(f, "every {function} of the {workload} workload failed")
            }
            Self::Perform { function, .. } => write!(f, "every {function} failed"),
            Self::Deliver { workload: Some(workload) } => {
                write!(
                    f,
                    "the consumers of the {workload} workload got nothing new from some partition or node"
                )
            }
            Self::Deliver { .. } => {
                write!(f, "the consumers got nothing new from some partition or node")
            }
            Self::WriteSteadily => write!(f, "some writes kept failing"),
            Self::Grant { lock } => write!(f, "the expired lock {lock} was not granted again"),
            Self::GivePosition { node } => write!(f, "{node} no longer gave its position"),
            Self::CatchUp { node } => write!(f, "{node} did not catch up"),
            Self::Agree => write!(f, "the nodes gave different answers to one read"),
        }
    }
}

fn name(keys: &[String]) -> String {
    match keys {
        [] => "the data".into(),
        [key] => format!("key {key}"),
        _ => format!("some keys, such as {}", keys.join(" and ")),
    }
}

/// A duty that the store did not meet, or not within the recovery time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    /// The duty.
    pub duty: Duty,
    /// The number of attempts that failed.
    pub attempts: u64,
    /// The time from the start of the first of them to the end of the last, in nanoseconds.
    pub lasted_ns: u64,
    /// The last error.
    pub error: String,
    /// The history's indexes of the first and the last invocation that failed, if clients made any.
    pub witness: Vec<u64>,
    /// Whether the store met the duty in the end, without help.
    pub has_ended: bool,
    /// Whether the store had met such a duty earlier in the run.
    pub has_worked: bool,
    /// Whether some attempt ended without an answer, and not with a refusal.
    pub has_timeouts: bool,
}

impl Shortfall {
    /// Creates the shortfall of something that has worked before and still does not.
    pub fn new(duty: Duty, error: impl Into<String>) -> Self {
        Self {
            duty,
            attempts: 0,
            lasted_ns: 0,
            error: error.into(),
            witness: Vec::new(),
            has_ended: false,
            has_worked: true,
            has_timeouts: false,
        }
    }

    /// Returns whether the store is still out of service in a way that a restart may end.
    pub const fn needs_repair(&self) -> bool {
        match self.duty {
            Duty::Grant { .. } | Duty::Agree => false,
            // No restart makes a key readable that was never written.
            Duty::ReadBack { .. } => !self.has_ended && self.has_worked,
            _ => !self.has_ended,
        }
    }
}

/// Something that deposed does to a store so that the next experiment finds it healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Repair {
    /// It starts the services that are down.
    Start,
    /// It carries out the store's [`RecoveryProcedure`](crate::RecoveryProcedure).
    Operator,
    /// It restarts the nodes that are stuck, or that a clock fault still traces.
    Restart,
}

impl Repair {
    /// The parameter `by` of the injection as which a repair is recorded.
    pub const BY: &str = "deposed";

    /// Returns whether a recorded injection is a repair.
    pub fn is_repair(injection: &Injection) -> bool {
        injection.caused_by() == Some(Self::BY)
    }

    /// Returns whether a recorded injection is the repair that carries out the store's declared procedure.
    pub fn is_procedure(injection: &Injection) -> bool {
        Self::is_repair(injection) && injection.fault == Self::Operator.fault_name()
    }
    /// Returns the name under which the history records the repair, like a fault.
    pub const fn fault_name(self) -> &'static str {
        match self {
            Self::Start | Self::Restart => "repair",
            Self::Operator => "recover",
        }
    }
}

/// One attempt to see the store recovered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The repair that came before it. The first attempt has none, nor has one after the store's own outage.
    pub after: Option<Repair>,
    /// The time that it took, in nanoseconds.
    pub took_ns: u64,
    /// The time at which it ended, in nanoseconds since the start of the run. The history supplies this.
    #[serde(default)]
    pub ended_ns: u64,
    /// The duties that were not met in time.
    pub shortfalls: Vec<Shortfall>,
    /// The duties that no request put to the test, or that were not met and may not be owed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unasked: Vec<Duty>,
    /// Whether the store answered clients, which it cannot once they have stopped. For a read-back, whether that
    /// came to its end.
    pub has_served: bool,
    /// Whether the replicas were seen to agree.
    pub has_converged: bool,
}

impl Attempt {
    /// Returns whether the store met every duty in time.
    pub const fn has_passed(&self) -> bool {
        self.has_served && self.shortfalls.is_empty()
    }

    /// Returns whether the store serves now, however late.
    pub fn has_left_store_serving(&self) -> bool {
        self.has_served && !self.needs_repair()
    }

    /// Returns whether the store is still out of service in a way that a restart may end.
    pub fn needs_repair(&self) -> bool {
        self.shortfalls.iter().any(Shortfall::needs_repair)
    }
}

/// The attempts to see the store recovered from the faults of one part of an experiment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// [`ExperimentPart::Checkpoint`] for the faults before the ending, or else [`ExperimentPart::Ending`].
    pub part: ExperimentPart,
    /// The first attempt, and one more after each repair. Never empty.
    pub attempts: Vec<Attempt>,
}

impl Checkpoint {
    /// Returns the first attempt if the store passed it, and so recovered without help.
    pub fn passed(&self) -> Option<&Attempt> {
        self.attempts.first().filter(|first| first.has_passed())
    }

    /// Returns whether the store served in the end, with or without repairs.
    pub fn has_left_store_serving(&self) -> bool {
        self.attempts.last().is_some_and(Attempt::has_left_store_serving)
    }
}
