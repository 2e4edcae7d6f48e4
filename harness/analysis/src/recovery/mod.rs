//! Decides whether the store came back after its faults. That is judged at [checkpoints] alone: those of the
//! experiments, and the last one, which also follows a run without faults and includes the final reads.
//!
//! A [`Failure`] is a violation unless there is a [`Doubt`] that the store is to blame. With a
//! doubt, it is a gap, and the run is `unknown`.
//!
//! Four more subjects are about the time during the run: see [`progress`].

mod calls;
mod checkpoints;
mod outage;
mod progress;

#[cfg(test)]
mod tests;

use std::fmt;

use deposed_core::DAMAGED;
use deposed_core::plan::Plan;
use deposed_core::scenario::Duty;
use deposed_history::{History, Position};
use serde::{Deserialize, Serialize};

use crate::RunRecord;
use calls::Calls;
use checkpoints::Checkpoints;
pub(crate) use outage::unread_in;
pub use progress::Stall;

/// The state of each part of the store after all faults were healed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Recovery {
    /// The results for progress, if the run reached its final phase, and one for each checkpoint and read-back that
    /// the store failed.
    pub results: Vec<RecoveryResult>,
}

/// The state of one subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryResult {
    /// The part of the store.
    pub subject: Subject,
    /// Whether that part has recovered.
    pub state: RecoveryState,
}

/// A part of the store's service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "of", rename_all = "kebab-case")]
pub enum Subject {
    /// Writes at any time in the run at which a majority of the nodes was healthy and connected.
    Majority,
    /// Reads at such times.
    MajorityReads,
    /// The positions of the replicas at any time at which no fault was active.
    CatchUp,
    /// The activity of the store at any time at which no fault and no client was active.
    Idle,
    /// One duty at a checkpoint.
    Checkpoint {
        /// The position of the checkpoint's experiment, from 0. `None` if it belongs to none, as the last does.
        experiment: Option<usize>,
        /// The duty.
        duty: Duty,
    },
    /// A subject of the final phase, in the results of version 0.2.
    #[serde(other)]
    Retired,
}

/// The state of a [`Subject`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum RecoveryState {
    /// It did not serve.
    Failing(Failure),
    /// It had no stall during the run.
    Progressed,
    /// It made no progress at times during the run.
    Stalled {
        /// Those times, in order. Never empty.
        stalls: Vec<Stall>,
    },
    /// The state of a [retired](Subject::Retired) subject that did not fail.
    #[serde(other)]
    Retired,
}

/// The failed attempts at one duty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The number of calls that failed. Zero for a node that only failed its readiness check.
    pub attempts: u64,
    /// The time for which it failed with no fault active and deposed not stalled, in nanoseconds.
    pub lasted_ns: u64,
    /// The time at which the attempt that it belongs to ended, in nanoseconds since the start of the run.
    #[serde(default)]
    pub ended_ns: u64,
    /// Whether the store met the duty in the end, without help.
    #[serde(default)]
    pub has_ended: bool,
    /// The last error.
    pub error: String,
    /// The invocations of the first and the last call that failed.
    pub witness: Vec<Position>,
    /// The reason why this is no violation. `None` if it is one.
    pub doubt: Option<Doubt>,
}

impl Failure {
    /// Returns whether the store itself reported its data as damaged or missing.
    pub fn reports_damage(&self) -> bool {
        self.error.starts_with(DAMAGED)
    }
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
    /// A fault may still be active, a client could not connect, or records of the run are missing.
    Harness,
    /// The failure lasted less than the recovery time.
    Brief,
    /// It lasted less than that in processor time, or the waits for a processor are not known.
    BusyMachine,
    /// It lasted less than that without the time in which the orchestrator put off a restart.
    BackOff,
    /// Only reads failed, and they timed out. There may be more data than the client will wait for.
    SlowReads,
    /// The stall was the only one of its kind without another doubt.
    Once,
    /// It followed something whose effect may last, such as a jump of a clock, damage that was kept, or a peer's death.
    Aftereffect,
}

impl Recovery {
    /// Judges the recovery of a run.
    pub fn new(plan: &Plan, record: &RunRecord, history: &History) -> Self {
        let calls = Calls::new(plan, record, history).filter(|_| record.ending.is_as_planned());
        let checkpoints = Checkpoints::new(plan, record, history);
        let mut results = Vec::new();
        if let Some(calls) = calls {
            results.extend(progress::results(&calls, &checkpoints.failed_times()));
        }
        results.extend(checkpoints.results());
        Self { results }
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

    /// Returns the duties that the store did not meet, each with its result and its failure.
    pub(crate) fn failures(&self) -> impl Iterator<Item = (&RecoveryResult, &Duty, &Failure)> {
        self.results.iter().filter_map(|result| match (&result.subject, result.failure()?) {
            (Subject::Checkpoint { duty, .. }, failure) => Some((result, duty, failure)),
            _ => None,
        })
    }

    /// Returns whether the store as a whole, or some kind of operation, stayed out of service.
    pub(crate) fn stayed_down(&self) -> bool {
        self.failures().any(|(_, duty, failure)| {
            duty.node().is_none() && !failure.doubt.is_some_and(Doubt::is_explanation)
        })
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

    /// Returns whether the result leaves something open. A violation does not.
    pub fn is_problem(&self) -> bool {
        self.failure()
            .and_then(|failure| failure.doubt)
            .is_some_and(|doubt| !doubt.is_explanation())
    }
}

/// Prints a clause such as `n2 accepted no write at the last checkpoint`, without the error.
impl fmt::Display for RecoveryResult {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.subject {
            Subject::Checkpoint { duty: duty @ Duty::ReadBack { .. }, .. } => {
                write!(out, "{duty} when everything was read back")
            }
            subject @ Subject::Checkpoint { duty, .. } => write!(out, "{duty} at {subject}"),
            subject => write!(out, "{subject}"),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Majority => write!(out, "a healthy majority"),
            Self::MajorityReads => write!(out, "reads from a healthy majority"),
            Self::CatchUp => write!(out, "replication"),
            Self::Idle => write!(out, "the idle store"),
            Self::Checkpoint { experiment: Some(experiment), .. } => {
                write!(out, "the checkpoint of experiment {}", experiment + 1)
            }
            Self::Checkpoint { experiment: None, .. } | Self::Retired => {
                write!(out, "the last checkpoint")
            }
        }
    }
}
