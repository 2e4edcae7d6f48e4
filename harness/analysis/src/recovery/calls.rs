//! The calls of a run's load.

use deposed_core::plan::Plan;

use deposed_history::fencing::final_phase;
use deposed_history::{Call, History, stalls};

use crate::{Excuses, Interval, RunRecord};

/// A run that reached its final phase.
pub(super) struct Calls<'a> {
    pub(super) plan: &'a Plan,
    pub(super) record: &'a RunRecord,
    pub(super) history: &'a History,
    pub(super) excuses: Excuses,
    /// The periods in which deposed itself did not run, disjoint and in order.
    pub(super) stalls: Vec<Interval>,
    /// The time at which the final phase began.
    pub(super) final_start: u64,
    pub(super) load: &'a [Call],
}

impl<'a> Calls<'a> {
    pub(super) fn new(plan: &'a Plan, record: &'a RunRecord, history: &'a History) -> Option<Self> {
        let start = final_phase(history)?;
        let calls = history.calls();
        let load = &calls[..calls.partition_point(|call| call.invocation() < start)];
        let final_start = history.op(start).time();
        let stalls = stalls(history).into_iter().map(|s| Interval { from: s.from, to: s.to });
        Some(Self {
            plan,
            record,
            history,
            excuses: Excuses::new(plan, record, history),
            stalls: Interval::union(stalls),
            final_start,
            load,
        })
    }

    pub(super) fn node(&self, call: &Call) -> Option<&'a str> {
        self.history.op(call.invocation()).node()
    }

    pub(super) fn time(&self, call: &Call) -> Interval {
        Interval::of_operation(self.history, call)
    }

    pub(super) fn error(&self, call: &Call) -> &'a str {
        self.history.op(call.last_event()).error().as_str().unwrap_or("no reply")
    }
}
