//! Decides whether the store made progress during the run, whenever the faults allowed it to.
//!
//! The run is divided into [`Period`]s in which no fault began or ended, and a majority of the nodes
//! was healthy and connected. A [`Stall`] is a time within one period, at least as long as the
//! recovery time, in which the store [served](stalls) no write or no read, a replica did not [catch
//! up](catch_up), or an idle store did not become [quiet].
//!
//! No finite history proves that a store would never have gone on. So a stall is a violation only
//! if it recurs, within a run or a validation, and leaves no [`Doubt`]. Otherwise it is a caveat, and the
//! run can still be `valid`, unless writes stalled repeatedly and a busy machine is the only excuse.

mod catch_up;
mod periods;
mod quiet;
mod stalls;
#[cfg(test)]
mod tests;

use deposed_checkers::AnomalyKind;
use deposed_history::Position;
use serde::{Deserialize, Serialize};

use self::periods::Period;
use super::calls::Calls;
use super::{Doubt, RecoveryResult, RecoveryState, Subject};
use crate::{Interval, SECOND, Symptom};

/// The number of separate stalls of one subject that are more than bad luck.
const STALLS_MIN: usize = 2;
/// The part of the recovery time that a stall must last in processor time. The recovery time is
/// three failover times or more, and most of a failover is spent waiting for timers.
const PROCESSOR_TIME_SHARE: f64 = 1.0 / 3.0;

/// A time in which the store made no progress although a majority of its nodes was healthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// The start, in nanoseconds since the start of the run.
    pub from_ns: u64,
    /// The length in nanoseconds, without the time in which deposed did not test.
    pub lasted_ns: u64,
    /// The stall, as a clause such as `no write was served for 21 s with n3 out of service`.
    pub summary: String,
    /// The events that show it, in order.
    pub witness: Vec<Position>,
    /// Sentences that introduce those events, and say what they show.
    pub sentences: Vec<String>,
    /// The reason why this is no violation. `None` if it is one.
    #[serde(alias = "excuse")]
    pub doubt: Option<Doubt>,
}

impl Stall {
    const fn time(&self) -> Interval {
        Interval { from: self.from_ns, to: self.from_ns + self.lasted_ns }
    }

    /// Describes the stall, its time and any doubt in a clause.
    pub fn describe(&self) -> String {
        let doubt = match self.doubt {
            None => "",
            Some(Doubt::Once) => ", but only once in this run",
            Some(Doubt::Aftereffect) => {
                ", but it followed a fault whose effect may outlast its healing"
            }
            Some(Doubt::BusyMachine) => ", but a busy machine may have slowed the store down",
            Some(_) => ", but clients could not connect, or records of the run are missing",
        };
        format!("{} (from {} s on){doubt}", self.summary, self.from_ns / SECOND)
    }
}

impl Subject {
    /// Returns the kind of anomaly that a [`Stall`] of the subject is.
    pub(crate) const fn stall_kind(&self) -> AnomalyKind {
        match self {
            Self::CatchUp => AnomalyKind::NoCatchUp,
            Self::Idle => AnomalyKind::NeverQuiet,
            _ => AnomalyKind::NoProgress,
        }
    }
}

/// A run, divided into the periods in which the store had to make progress.
struct Progress<'a> {
    calls: &'a Calls<'a>,
    /// Disjoint and in order.
    periods: Vec<Period<'a>>,
    /// The least length of a stall, in nanoseconds.
    bound: u64,
}

/// Returns the result for the writes, and one for each other subject that had a stall. A system
/// without a failover time states no bound, and gets none. A stall that reaches into one of the
/// `failed_checkpoints` is judged with that.
pub(super) fn results(calls: &Calls<'_>, failed_checkpoints: &[Interval]) -> Vec<RecoveryResult> {
    let Some(bound) = calls.plan.progress_bound() else { return Vec::new() };
    let bound = bound.as_nanos() as u64;
    let progress = Progress { calls, periods: periods::find(calls), bound };
    let stalls = progress.writes();
    let mut results = Vec::new();
    if stalls.is_empty() {
        results
            .push(RecoveryResult { subject: Subject::Majority, state: RecoveryState::Progressed });
    }
    for (subject, mut stalls) in [
        (Subject::MajorityReads, progress.reads(&stalls)),
        (Subject::Majority, stalls),
        (Subject::CatchUp, progress.lagging_replicas()),
        (Subject::Idle, progress.busy_idle_times()),
    ] {
        stalls.retain(|stall| !failed_checkpoints.iter().any(|time| time.overlaps(stall.time())));
        let unexcused = Vec::from_iter(stalls.iter_mut().filter(|stall| stall.doubt.is_none()));
        let earlier = calls.plan.earlier_stalls.contains(&subject.stall_kind().to_string());
        if unexcused.len() + usize::from(earlier) < STALLS_MIN {
            unexcused.into_iter().for_each(|stall| stall.doubt = Some(Doubt::Once));
        }
        if !stalls.is_empty() {
            results.push(RecoveryResult { subject, state: RecoveryState::Stalled { stalls } });
        }
    }
    results
}

impl Progress<'_> {
    /// Returns the nanoseconds of an interval in which deposed itself was not stalled.
    fn tested(&self, time: Interval) -> u64 {
        time.without(&self.calls.stalls).into_iter().map(Interval::length).sum()
    }

    /// Returns the doubt that any kind of stall can have. `before` is the time from the last
    /// progress to the start of the stall.
    fn doubt(&self, before: Interval, lasted_ns: u64) -> Option<Doubt> {
        let Calls { record, excuses, .. } = self.calls;
        let share = record.processor_share(Interval { from: before.to, to: before.to + lasted_ns });
        if excuses.cause(Symptom::Stall, None, before).is_some() {
            Some(Doubt::Aftereffect)
        } else if !record.missing.is_empty() {
            Some(Doubt::Harness)
        } else if lasted_ns as f64 * share < self.bound as f64 * PROCESSOR_TIME_SHARE {
            Some(Doubt::BusyMachine)
        } else {
            None
        }
    }
}
