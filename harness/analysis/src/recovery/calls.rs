//! The calls of a run, divided by the last fault and by the start of the final phase.

use std::collections::{BTreeMap, BTreeSet};

use deposed_core::plan::Plan;
use deposed_core::recovery::ServingNodes;
use deposed_history::fencing::final_phase;
use deposed_history::{Call, Effect, History, Injection, injections, leadership, stalls};

use crate::{Crashes, Excuses, Interval, RunRecord, is_progress, is_served, is_write};

/// The turns that a node must take with others to be no standby. A failover gives it one.
const TURNS_MIN: usize = 5;

/// A run that reached its final phase.
pub(super) struct Calls<'a> {
    pub(super) plan: &'a Plan,
    pub(super) record: &'a RunRecord,
    pub(super) history: &'a History,
    pub(super) crashes: &'a Crashes,
    /// The injections that were not skipped.
    pub(super) faults: Vec<Injection>,
    pub(super) excuses: Excuses,
    /// The periods in which deposed itself did not run, disjoint and in order.
    pub(super) stalls: Vec<Interval>,
    /// The time at which the last fault had been healed, or zero.
    pub(super) healed: u64,
    /// The time at which the final phase began.
    pub(super) final_start: u64,
    pub(super) load: &'a [Call],
    pub(super) finals: &'a [Call],
    /// The calls that began after `healed`, which include all `finals`.
    pub(super) after_faults: &'a [Call],
}

impl<'a> Calls<'a> {
    pub(super) fn new(
        plan: &'a Plan,
        record: &'a RunRecord,
        history: &'a History,
        crashes: &'a Crashes,
    ) -> Option<Self> {
        let start = final_phase(history)?;
        let calls = history.calls();
        let (load, finals) = calls.split_at(calls.partition_point(|c| c.invocation() < start));
        let mut faults = injections(history);
        faults.retain(|fault| fault.effect() != Effect::Skipped);
        let final_start = history.op(start).time();
        let ends = faults.iter().map(|fault| Interval::of_fault(fault).to.min(final_start));
        let healed = ends.max().unwrap_or(0);
        let under_faults = load.partition_point(|c| history.op(c.invocation()).time() < healed);
        let stalls = stalls(history).into_iter().map(|s| Interval { from: s.from, to: s.to });
        Some(Self {
            plan,
            record,
            history,
            crashes,
            faults,
            excuses: Excuses::new(plan, record, history),
            stalls: Interval::union(stalls),
            healed,
            final_start,
            load,
            finals,
            after_faults: &calls[under_faults..],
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

    pub(super) fn is_served(&self, call: &Call) -> bool {
        is_served(self.history, call)
    }

    pub(super) fn is_final(&self, call: &Call) -> bool {
        self.finals.first().is_some_and(|first| first.invocation() <= call.invocation())
    }

    /// Returns the function of a call, whether it writes, and its workload if there are several.
    pub(super) fn kind(&self, call: &Call) -> (&'a str, bool, Option<&'a str>) {
        let op = self.history.op(call.invocation());
        (op.f(), is_write(self.history, call), op.workload())
    }

    /// Returns the key of a call or of a transaction's only step. `None` for a single object.
    pub(super) fn key(&self, call: &Call) -> Option<String> {
        let step = || {
            let steps = self.history.op(call.invocation()).value().as_list()?;
            steps.get(0).filter(|_| steps.len() == 1)?.as_list()?.get(1)
        };
        let key = crate::split(self.history, call.invocation()).0.or_else(step)?;
        Some(key.as_str().map_or_else(|| key.to_string(), str::to_owned))
    }

    /// Returns whether the final phase took every node for one that serves, and so waited for each.
    pub(super) fn all_serve(&self) -> bool {
        let mut serving = ServingNodes::default();
        for call in self.history.calls() {
            if let Some(node) = self.node(call).filter(|node| serving.is_open(node)) {
                serving.observe(node, &self.history.op(call.last_event()).to_op());
            }
        }
        serving.all_serve(self.plan.cluster.client_nodes.len())
    }

    /// Returns the nodes that performed the selected operations alongside others, and so are no
    /// standbys. Only the time before the first fault counts: a deposed primary may overlap with its
    /// successor. The primaries of different shards do so all the time, and prove nothing.
    pub(super) fn peers(&self, select: impl Fn(&Call) -> bool) -> BTreeSet<&'a str> {
        let polls = leadership(self.history);
        if polls.iter().flat_map(|poll| &poll.leaders).any(|leader| leader.group.is_some()) {
            return BTreeSet::new();
        }
        let served = self.before_faults().filter(|c| is_progress(self.history, c) && select(c));
        let mut order: Vec<_> = served.filter_map(|call| self.node(call)).collect();
        order.dedup();
        let mut turns = BTreeMap::<_, usize>::new();
        for node in order {
            *turns.entry(node).or_default() += 1;
        }
        turns.into_iter().filter(|&(_, turns)| turns >= TURNS_MIN).map(|(node, _)| node).collect()
    }

    /// Returns the calls of the load that completed before the first fault.
    pub(super) fn before_faults(&self) -> impl Iterator<Item = &'a Call> {
        let first_fault = self.faults.first().map_or(u64::MAX, |fault| fault.begin.time);
        let is_early =
            move |call: &&Call| call.completion().is_some() && self.time(call).to < first_fault;
        self.load.iter().filter(is_early)
    }
}
