//! Operation counts by outcome, function and node.

use std::collections::BTreeMap;

use deposed_history::{Effect, History, Injection, Outcome};
use serde::{Deserialize, Serialize};

use crate::interval::Interval;
use crate::upgrade::Upgrade;

/// Operation counts by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// Operations that took effect.
    pub ok: u64,
    /// Operations that certainly did not take effect.
    pub fail: u64,
    /// Indeterminate operations.
    pub info: u64,
}

impl Tally {
    /// Returns the sum over all outcomes.
    pub const fn total(&self) -> u64 {
        self.ok + self.fail + self.info
    }

    /// Counts one more operation.
    pub fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Ok => self.ok += 1,
            Outcome::Fail => self.fail += 1,
            Outcome::Info => self.info += 1,
        }
    }
}

/// The operation counts of a history.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Counts {
    /// All operations.
    pub total: Tally,
    /// Operations by function.
    pub by_f: BTreeMap<String, Tally>,
    /// Operations by the node to which the client was assigned.
    pub by_node: BTreeMap<String, Tally>,
    /// Successful operations that were invoked while a proven fault was active.
    pub ok_under_fault: u64,
    /// The time of the last event, in nanoseconds since the start of the run.
    pub span_ns: u64,
}

impl Counts {
    pub(crate) fn new(history: &History, faults: &[Injection]) -> Self {
        let span_ns = history.ops().map(|op| op.time()).max().unwrap_or(0);
        let mut counts = Self { span_ns, ..Self::default() };
        let periods = fault_periods(faults);
        for op in history.calls() {
            let invoke = history.op(op.invocation());
            let outcome = op.outcome();
            counts.total.add(outcome);
            counts.by_f.entry(invoke.f().into()).or_default().add(outcome);
            if let Some(node) = invoke.node() {
                counts.by_node.entry(node.into()).or_default().add(outcome);
            }
            let next = periods.get(periods.partition_point(|period| period.to <= invoke.time()));
            let is_under_fault = next.is_some_and(|period| period.from <= invoke.time());
            counts.ok_under_fault += u64::from(outcome == Outcome::Ok && is_under_fault);
        }
        counts
    }
}

/// Returns the periods in which a proven fault was certainly active, disjoint and in order. An upgrade is
/// active for as long as the nodes have different builds.
fn fault_periods(faults: &[Injection]) -> Vec<Interval> {
    let proven = faults.iter().filter(|fault| fault.effect() == Effect::Proven);
    let active = proven.map(|fault| Interval {
        from: fault.applied.unwrap_or(fault.begin).time,
        to: fault.heal.map_or(u64::MAX, |heal| heal.time),
    });
    let mixed = Upgrade::new(faults).into_iter().flat_map(|upgrade| upgrade.mixed);
    Interval::union(active.chain(mixed))
}
