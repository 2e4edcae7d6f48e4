//! Decides whether the store came back after its faults: at the [checkpoints] of the experiments, and in the
//! final phase, which also follows a run without faults.
//!
//! In the final phase, the question is put to several [`Subject`]s, such as a node or a kind of operation. Each selects
//! some of the clients' calls, and is failing if those ended in a streak of failures. Only calls
//! count, so a time in which the load was idle, or went elsewhere, shows nothing either way.
//!
//! A [`Failure`] is a violation unless there is a [`Doubt`] that the store is to blame. With a
//! doubt, it is a gap, and the run is `unknown`.
//!
//! Four more subjects are about the time during the run: see [`progress`].

mod blame;
mod calls;
mod checkpoints;
mod progress;
mod subjects;
#[cfg(test)]
mod tests;

use std::fmt;

use deposed_core::plan::Plan;
use deposed_core::scenario::Duty;
use deposed_history::{History, Position};
use serde::{Deserialize, Serialize};

use crate::{Crashes, Ending, RunRecord};
use calls::Calls;
use checkpoints::Checkpoints;
pub use progress::Stall;

/// The most keys that a description names.
const NAMED_KEYS_MAX: usize = 3;

/// The state of each part of the store after all faults were healed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Recovery {
    /// One result for each checkpoint that the store failed. If the run reached the end of its final
    /// phase, these are preceded by one for each subject that must serve, the widest first.
    pub results: Vec<RecoveryResult>,
}

/// The state of one subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryResult {
    /// The part of the store.
    pub subject: Subject,
    /// Its state at the end of the run.
    pub state: RecoveryState,
}

/// A part of the store's service that worked before, and so must work again. A standby that refuses
/// clients by design is a subject only if it is not ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "of", rename_all = "kebab-case")]
pub enum Subject {
    /// Any operation through any node.
    Store,
    /// One kind of operation through any node.
    Operation {
        /// The function, such as `cas`, or `cas of register` in a run with several workloads.
        f: String,
        /// Whether it writes, which tells two kinds of transaction apart.
        writes: bool,
    },
    /// Reads of the keys that could not be read in the final phase.
    Keys {
        /// The node that would not read them, although another did. `None` if no node would.
        node: Option<String>,
        /// The keys. Empty if the workload has a single object.
        keys: Vec<String>,
    },
    /// Any operation through one node, and its readiness check.
    Node {
        /// The node's name.
        node: String,
    },
    /// Writes through a node that took them alongside others.
    NodeWrites {
        /// The node's name.
        node: String,
    },
    /// The writes of the load. They reach existing keys and every shard, which those of the final
    /// phase do not.
    LoadWrites,
    /// Writes at any time in the run at which a majority of the nodes was healthy and connected.
    Majority,
    /// Reads at such times.
    MajorityReads,
    /// The positions of the replicas at any time at which no fault was active.
    CatchUp,
    /// The activity of the store at any time at which no fault and no client was active.
    Idle,
    /// One duty at the checkpoint of an experiment.
    Checkpoint {
        /// The position of the experiment, from 0.
        experiment: usize,
        /// The duty.
        duty: Duty,
    },
}

/// The state of a [`Subject`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum RecoveryState {
    /// It served after the last fault.
    Recovered,
    /// It was asked too little to tell. The verdict does not depend on it.
    Undecided,
    /// The final phase should have asked it, and did not.
    NotAsked,
    /// It did not serve.
    Failing(Failure),
    /// It had no stall during the run.
    Progressed,
    /// It made no progress at times during the run.
    Stalled {
        /// Those times, in order. Never empty.
        stalls: Vec<Stall>,
    },
}

/// The failures with which a subject ended the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The number of calls that failed. Zero for a node that only failed its readiness check.
    pub attempts: u64,
    /// The time for which it failed with no fault active and deposed not stalled, in nanoseconds.
    pub lasted_ns: u64,
    /// The last error.
    pub error: String,
    /// The invocations of the first and the last call that failed.
    pub witness: Vec<Position>,
    /// The reason why this is no violation. `None` if it is one.
    pub doubt: Option<Doubt>,
}

/// A reason why a [`Failure`] or a [`Stall`] may not be a defect of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Doubt {
    /// The store answers and has its data, but refuses some operations. It may do so on purpose,
    /// for example until an operator clears an alarm.
    Partial,
    /// A process ended, which is judged with the crashes.
    Died,
    /// A fault damaged the data, or failed the disk of a process that has not been restarted since.
    /// It is correct to refuse service then, and so it is after a removal that took effect late, or after
    /// a clock was beyond its declared bound.
    #[serde(alias = "disk-fault")]
    Fault,
    /// The store served again after the procedure that it declares as `[recover]`.
    Operator,
    /// A clock had been wrong by more than the failure outlasted the recovery time.
    WrongClock,
    /// A fault may still be active, a client could not start, or records of the run are missing.
    Harness,
    /// The failure lasted less than the recovery time.
    Brief,
    /// It lasted less than that in processor time, or the waits for a processor are not known.
    BusyMachine,
    /// Only reads failed, and they timed out. There may be more data than one read can fetch in time.
    SlowReads,
    /// The stall was the only one of its kind without another doubt.
    Once,
    /// The stall began with a fault whose effect may outlast its healing, such as a jump of a clock.
    Aftereffect,
}

impl Recovery {
    /// Judges the recovery of a run.
    pub fn new(plan: &Plan, record: &RunRecord, history: &History, crashes: &Crashes) -> Self {
        let calls = Calls::new(plan, record, history, crashes);
        let calls = calls.filter(|_| record.ending == Ending::Normal);
        let checkpoints = Checkpoints::new(plan, record, history);
        let mut results = Vec::new();
        if let Some(calls) = calls {
            results.extend(calls.results());
            results.extend(progress::results(&calls, &checkpoints.failed_times()));
        }
        results.extend(checkpoints.results());
        Self { results }
    }

    /// Returns whether the store failed a checkpoint of an experiment for a reason that is no defect.
    pub(crate) fn was_excused_in(&self, experiment: usize) -> bool {
        self.results.iter().any(|result| {
            let doubt = result.failure().and_then(|failure| failure.doubt);
            matches!(result.subject, Subject::Checkpoint { experiment: own, .. } if own == experiment)
                && matches!(doubt, Some(Doubt::Fault | Doubt::Operator))
        })
    }

    /// Returns every stall of progress with its subject, whether or not it is a violation.
    pub(crate) fn stalls(&self) -> impl Iterator<Item = (&Subject, &Stall)> {
        self.results.iter().flat_map(|result| {
            let stalls = match &result.state {
                RecoveryState::Stalled { stalls } => &stalls[..],
                _ => &[],
            };
            stalls.iter().map(|stall| (&result.subject, stall))
        })
    }

    /// Returns the stalls that are no violations.
    pub fn excused_stalls(&self) -> impl Iterator<Item = &Stall> {
        self.stalls().map(|(_, stall)| stall).filter(|stall| stall.doubt.is_some())
    }

    /// Returns whether the store as a whole, or some kind of operation, stayed out of service.
    pub(crate) fn stayed_down(&self) -> bool {
        use Subject::{Checkpoint, Keys, LoadWrites, Operation, Store};
        self.results.iter().any(|result| {
            let Some(failure) = result.failure() else { return false };
            match &result.subject {
                Store | Operation { .. } | LoadWrites | Keys { node: None, .. } => true,
                Checkpoint { duty, .. } => {
                    duty.node().is_none() && !failure.doubt.is_some_and(Doubt::is_explanation)
                }
                _ => false,
            }
        })
    }

    /// Returns the widest subject that was not shown to recover. Its `Display` describes it.
    pub fn first_problem(&self) -> Option<&RecoveryResult> {
        self.results.iter().find(|result| result.is_problem())
    }

    /// Returns the failures that are violations. If the whole store is down, its parts are not listed.
    pub(crate) fn violations(&self) -> Vec<(&RecoveryResult, &Failure)> {
        let failing = self.results.iter().filter_map(|result| Some((result, result.failure()?)));
        let (mut violations, mut at_end): (Vec<_>, Vec<_>) =
            failing.partition(|(result, _)| matches!(result.subject, Subject::Checkpoint { .. }));
        if at_end.iter().any(|(result, _)| result.subject == Subject::Store) {
            at_end.truncate(1);
        }
        violations.extend(at_end);
        violations.retain(|(_, failure)| failure.doubt.is_none());
        violations
    }
}

impl Doubt {
    /// Returns whether it settles the matter of a checkpoint. A death is judged with the crashes.
    const fn is_explanation(self) -> bool {
        matches!(self, Self::Died | Self::Fault | Self::Operator)
    }
}

impl RecoveryResult {
    /// Returns the failure, if the subject is failing.
    pub const fn failure(&self) -> Option<&Failure> {
        match &self.state {
            RecoveryState::Failing(failure) => Some(failure),
            _ => None,
        }
    }

    /// Returns whether the result leaves something open. At a checkpoint, a violation does not, because the
    /// run goes on after the repair.
    pub fn is_problem(&self) -> bool {
        match (&self.subject, &self.state) {
            (Subject::Checkpoint { .. }, RecoveryState::Failing(failure)) => {
                failure.doubt.is_some_and(|doubt| !doubt.is_explanation())
            }
            (_, state) => matches!(state, RecoveryState::NotAsked | RecoveryState::Failing(_)),
        }
    }
}

/// Prints a clause such as `n2 no longer accepted writes: read-only`.
impl fmt::Display for RecoveryResult {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = &self.subject;
        let Failure { attempts, error, .. } = match &self.state {
            RecoveryState::Recovered => return write!(out, "{subject} worked again"),
            RecoveryState::Undecided => return write!(out, "{subject} had too few attempts"),
            RecoveryState::NotAsked => return write!(out, "the final phase did not try {subject}"),
            RecoveryState::Progressed => return write!(out, "{subject} made progress"),
            RecoveryState::Stalled { .. } => {
                return write!(out, "{subject} had a stall of progress");
            }
            RecoveryState::Failing(failure) => failure,
        };
        match subject {
            Subject::Checkpoint { duty, .. } => write!(out, "{duty} at {subject}"),
            Subject::Store if *attempts == 0 => write!(out, "no node was ready"),
            Subject::Store => write!(out, "no operation succeeded again"),
            Subject::Operation { f, .. } => write!(out, "no {f} succeeded again"),
            Subject::Keys { node: None, keys } => write!(out, "no node could read {}", name(keys)),
            Subject::Keys { node: Some(node), keys } => {
                write!(out, "{node} no longer served reads of {}", name(keys))
            }
            Subject::Node { node } if *attempts == 0 => write!(out, "{node} was not ready"),
            Subject::Node { node } => write!(out, "{node} no longer served clients"),
            Subject::NodeWrites { node } => write!(out, "{node} no longer accepted writes"),
            Subject::LoadWrites => {
                write!(out, "writes kept failing until the load ended, {attempts} of them")
            }
            Subject::Majority | Subject::MajorityReads | Subject::CatchUp | Subject::Idle => {
                write!(out, "{subject} failed")
            }
        }?;
        write!(out, ": {error}")
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store => write!(out, "the store"),
            Self::Operation { f, .. } => write!(out, "the operation {f}"),
            Self::Keys { keys, .. } => write!(out, "reads of {}", name(keys)),
            Self::Node { node } => write!(out, "{node}"),
            Self::NodeWrites { node } => write!(out, "writes through {node}"),
            Self::LoadWrites => write!(out, "the writes of the load"),
            Self::Majority => write!(out, "a healthy majority"),
            Self::MajorityReads => write!(out, "reads from a healthy majority"),
            Self::CatchUp => write!(out, "replication"),
            Self::Idle => write!(out, "the idle store"),
            Self::Checkpoint { experiment, .. } => {
                write!(out, "the checkpoint of experiment {}", experiment + 1)
            }
        }
    }
}

fn name(keys: &[String]) -> String {
    match keys.split_at(keys.len().min(NAMED_KEYS_MAX)) {
        ([], _) => "the data".into(),
        ([key], _) => format!("key {key}"),
        (named, []) => format!("keys {}", named.join(", ")),
        (named, rest) => format!("keys {} and {} more", named.join(", "), rest.len()),
    }
}
