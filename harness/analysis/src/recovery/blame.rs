//! Decides whether the store is to blame for a subject that is failing.
//!
//! The danger is a healthy store that is merely slow. So a failure must outlast the recovery time
//! in processor time: twice as long, if the store or its clients waited for a processor half of the time.

use std::time::Duration;

use deposed_core::DAMAGED;
use deposed_history::{Call, Injection};

use super::calls::Calls;
use super::{Doubt, Failure, RecoveryResult, RecoveryState, Subject};
use crate::excuses::{END, Symptom};
use crate::{Interval, SECOND, is_progress, is_write};

/// The longest time after which a failed read counts as refused, and not as timed out.
const REFUSAL_MAX_NS: u64 = SECOND;

/// Failures with no success among them.
pub(super) struct Streak<'a> {
    /// The calls, in order. Empty if it was the readiness check that failed.
    pub(super) calls: Vec<&'a Call>,
    pub(super) lasted: Duration,
    error: String,
}

impl Failure {
    /// Returns whether the store itself reported its data as damaged or missing.
    pub fn reports_damage(&self) -> bool {
        self.error.starts_with(DAMAGED)
    }
}

impl<'a> Calls<'a> {
    /// Measures some failed calls, if there are any, without the `excluded` time.
    pub(super) fn streak(&self, calls: Vec<&'a Call>, excluded: &[Interval]) -> Option<Streak<'a>> {
        let from = self.time(calls.first()?).from;
        let to = calls.iter().map(|call| self.time(call).to).max()?;
        let error = self.error(calls.last()?).into();
        Some(Streak { lasted: length(Interval { from, to }, excluded), calls, error })
    }

    /// Measures the time for which a node that was not ready had served nothing.
    pub(super) fn unready(&self, node: &str) -> Streak<'a> {
        let mut own = self.after_faults.iter().filter(|call| self.node(call) == Some(node));
        let served = own.rfind(|call| self.is_served(call));
        let from = served.map_or(self.healed, |call| self.time(call).to);
        let reason = &self.record.not_recovered[node];
        // The last line of a log is rarely the one that explains anything.
        let error = match reason.split_once("; the end of ") {
            Some((reason, _)) => format!("{reason}; its logs are in nodes/{node}/"),
            None => reason.clone(),
        };
        let lasted = length(Interval { from, to: self.final_start }, &self.stalls);
        Streak { calls: Vec::new(), lasted, error }
    }

    pub(super) fn failing(&self, subject: Subject, streak: Streak<'_>) -> RecoveryResult {
        let ends = streak.calls.first().into_iter().chain(streak.calls.last());
        let mut witness = Vec::from_iter(ends.map(|call| call.invocation()));
        witness.dedup();
        let mut failure = Failure {
            attempts: streak.calls.len() as u64,
            lasted_ns: streak.lasted.as_nanos() as u64,
            error: streak.error,
            witness,
            doubt: None,
        };
        failure.doubt = self.doubt(&subject, &failure, &streak.calls);
        RecoveryResult { subject, state: RecoveryState::Failing(failure) }
    }

    fn doubt(&self, subject: &Subject, failure: &Failure, calls: &[&Call]) -> Option<Doubt> {
        let node = match subject {
            Subject::Store => None,
            Subject::Keys { node: None, keys } if self.has_acknowledged(keys) => None,
            Subject::Node { node } | Subject::Keys { node: Some(node), .. } => Some(node.as_str()),
            _ => return Some(Doubt::Partial),
        };
        let lasted = Duration::from_nanos(failure.lasted_ns);
        let recovery_time = self.plan.limits.recovery_time();
        let to = calls.last().map_or(self.final_start, |call| self.time(call).to);
        let during = Interval { from: to.saturating_sub(failure.lasted_ns), to };
        let share = self.record.processor_share(during);
        if self.has_death() {
            Some(Doubt::Died)
        } else if self.is_outage_explained(node)
            || self.excuses.cause(Symptom::WrongClock, None, during).is_some()
        {
            Some(Doubt::Fault)
        } else if !self.faults.iter().all(Injection::is_healed)
            || !self.record.missing.is_empty()
            || failure.error.starts_with("no client")
        {
            Some(Doubt::Harness)
        } else if lasted < recovery_time {
            Some(Doubt::Brief)
        } else if failure.reports_damage() {
            None
        } else if lasted.mul_f64(share) < recovery_time {
            Some(Doubt::BusyMachine)
        } else if calls.iter().all(|call| !is_write(self.history, call))
            && calls.iter().any(|call| self.time(call).length() > REFUSAL_MAX_NS)
        {
            Some(Doubt::SlowReads)
        } else {
            None
        }
    }

    /// Returns whether a write to one of the keys, or to the single object, was acknowledged.
    fn has_acknowledged(&self, keys: &[String]) -> bool {
        let is_keyed =
            |call: &Call| !keys.is_empty() && self.history.op(call.invocation()).is_keyed();
        let is_to_keys = |call: &Call| self.key(call).is_some_and(|key| keys.contains(&key));
        self.history.calls().iter().any(|call| {
            is_progress(self.history, call)
                && is_write(self.history, call)
                && (!is_keyed(call) || is_to_keys(call))
        })
    }

    /// Returns whether a node is down because it could not restart, or because a process ended after
    /// the last restart: in a crash, on purpose or at the hands of the OOM killer. Any node counts,
    /// since the others may depend on it.
    fn has_death(&self) -> bool {
        let restarted = |node: &String| {
            let restarts = self.excuses.restarts(node);
            restarts.filter_map(|fault| Some(fault.healed?.time as i64)).max().unwrap_or(0)
        };
        self.crashes.found.iter().any(|crash| crash.restart_after.is_some())
            || self.record.deaths.iter().any(|death| death.at.from_ns > restarted(&death.node))
    }

    /// Returns whether faults explain the outage of a node or, for `None`, of half the nodes or more.
    fn is_outage_explained(&self, node: Option<&str>) -> bool {
        let is_excused = |node: &str| self.excuses.explain(Symptom::Outage, node, END);
        let nodes = &self.plan.cluster.nodes;
        let excused = nodes.iter().filter(|node| is_excused(&node.name)).count();
        node.map_or(excused > 0 && 2 * excused >= nodes.len(), is_excused)
    }
}

fn length(time: Interval, excluded: &[Interval]) -> Duration {
    Duration::from_nanos(time.without(excluded).into_iter().map(Interval::length).sum())
}
