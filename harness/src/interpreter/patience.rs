//! Patient operations, which wait for their answers for as long as a fault lasts.
//!
//! A client that gives up after two seconds never sees what a store does later: a reply from a former
//! term, or a request that is sent again inside the store. But a client that waits sends nothing
//! else. So each node has one patient operation at a time, and its other clients give up as usual.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_core::Thread;
use deposed_core::generator::nanos;
use deposed_history::{Effect, FaultAction, FaultEvent};

/// The choice of patient operations, and their deadlines. Times are in nanoseconds.
pub(super) struct Patience {
    /// The longest wait, or `None` if no operation is patient.
    limit: Option<Duration>,
    /// The usual time limit of an operation.
    timeout: u64,
    /// The threads that keep a schedule of their own, and so must not wait.
    timed_threads: Vec<Thread>,
    /// The ids of the injections that have begun and are not yet healed.
    active: BTreeSet<u64>,
    last_healed: u64,
}

impl Patience {
    pub(super) fn new(limit: Option<Duration>, timeout: Duration, timed: Vec<Thread>) -> Self {
        let limit = limit.filter(|&limit| limit > timeout);
        let (active, last_healed) = Default::default();
        Self { limit, timeout: nanos(timeout), timed_threads: timed, active, last_healed }
    }

    pub(super) fn observe(&mut self, fault: &FaultEvent, time: u64) {
        let effect = fault.evidence.as_ref().map(|evidence| evidence.effect);
        match (fault.action, effect) {
            (FaultAction::Inject, None) => _ = self.active.insert(fault.id),
            (FaultAction::Inject, Some(Effect::Skipped)) => _ = self.active.remove(&fault.id),
            (FaultAction::Heal, Some(_)) => {
                self.active.remove(&fault.id);
                self.last_healed = time;
            }
            _ => {}
        }
    }

    /// Returns the longest wait of a thread's next operation, if that is to be patient. `neighbours` says
    /// for each other thread on its node whether it has a patient operation in flight.
    pub(super) fn grant(
        &self,
        thread: Thread,
        mut neighbours: impl Iterator<Item = bool> + Clone,
    ) -> Option<Duration> {
        let limit = self.limit?;
        let may_wait = !self.timed_threads.contains(&thread)
            && neighbours.clone().next().is_some()
            && !neighbours.any(|is_patient| is_patient);
        may_wait.then_some(limit)
    }

    /// Returns the deadline of a patient operation whose previous one has passed. It has the usual time
    /// once the last fault is healed.
    pub(super) fn deadline(&self, invoked_at: u64, now: u64) -> u64 {
        let calm_since = if self.active.is_empty() { self.last_healed } else { now };
        (calm_since + self.timeout).min(invoked_at + self.limit.map_or(0, nanos))
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::{Evidence, Value};

    use super::*;

    fn patience() -> Patience {
        Patience::new(Some(Duration::from_nanos(100)), Duration::from_nanos(10), vec![2])
    }

    #[test]
    fn a_node_has_one_patient_operation_and_always_a_client_that_is_not() {
        let is_patient =
            |thread, others: &[bool]| patience().grant(thread, others.iter().copied()).is_some();
        assert!(is_patient(0, &[false, false]));
        assert!(!is_patient(0, &[false, true]) && !is_patient(0, &[]) && !is_patient(2, &[false]));
    }

    #[test]
    fn a_patient_operation_outlasts_a_fault_but_not_its_limit() {
        let event = |action, evidence| FaultEvent {
            fault: "pause".into(),
            id: 1,
            spec: "pause".into(),
            action,
            choice: Value::Nil,
            nodes: Vec::new(),
            disturbances: Default::default(),
            evidence,
        };
        let mut patience = patience();
        assert!(patience.deadline(20, 30) <= 30);
        patience.observe(&event(FaultAction::Inject, None), 25);
        assert_eq!([30, 115].map(|now| patience.deadline(20, now)), [40, 120]);
        let proven = Evidence { effect: Effect::Proven, summary: "".into(), figures: Value::Nil };
        patience.observe(&event(FaultAction::Heal, Some(proven)), 55);
        assert_eq!(patience.deadline(20, 60), 65);
    }
}
