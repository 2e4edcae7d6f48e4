//! Finds the periods in which a majority of the nodes was healthy and connected.
//!
//! Only two things are known for sure: that no fault is active, and that an outage keeps some nodes
//! entirely out of the cluster. Under any other fault, such as a cut in one direction, a slow disk or
//! a wrong clock, a correct store may be stuck. So may it while a fault is applied or healed.

use std::collections::BTreeSet;

use deposed_history::{Effect, Injection, injections};

use crate::recovery::calls::Calls;
use crate::{Interval, Symptom};

/// A part of the load phase in which no fault began or ended, and a majority was healthy.
pub(super) struct Period<'a> {
    pub(super) time: Interval,
    /// The nodes that outages kept out of the cluster.
    pub(super) absent: BTreeSet<&'a str>,
    /// Those, and the nodes that may not have got over an earlier fault.
    pub(super) unhealthy: BTreeSet<&'a str>,
}

impl Period<'_> {
    /// Returns the part of an interval that lies in the period, if there is one.
    pub(super) fn clip(&self, time: Interval) -> Option<Interval> {
        let from = time.from.max(self.time.from);
        let to = time.to.min(self.time.to);
        (from < to).then_some(Interval { from, to })
    }

    pub(super) const fn contains(&self, time: Interval) -> bool {
        self.time.from <= time.from && time.to <= self.time.to
    }
}

/// Returns the periods of a run, in order.
pub(super) fn find<'a>(calls: &Calls<'a>) -> Vec<Period<'a>> {
    let faults = injections(calls.history);
    let nodes = &calls.plan.cluster.nodes;
    let moments = faults
        .iter()
        .flat_map(|fault| [Some(fault.begin), fault.applied, fault.heal, fault.healed]);
    let mut changes = BTreeSet::from_iter(moments.flatten().map(|moment| moment.time));
    changes.extend(calls.record.deaths.iter().map(|death| death.at.from_ns.max(0) as u64));
    changes.extend([0, calls.final_start]);
    let changes = Vec::from_iter(changes.range(..=calls.final_start).copied());
    let period = |ends: &[u64]| {
        let time = Interval { from: ends[0], to: ends[1] };
        let mut absent = BTreeSet::new();
        for fault in
            faults.iter().filter(|fault| fault.begin.time < time.to && time.from < end(fault))
        {
            let is_in_effect = fault.effect() == Effect::Proven
                && fault.applied.is_some_and(|applied| applied.time <= time.from)
                && fault.heal.is_none_or(|heal| time.to <= heal.time);
            if !is_in_effect || fault.absent_nodes().is_empty() {
                return None;
            }
            absent.extend(fault.absent_nodes());
        }
        let names = || nodes.iter().map(|node| &*node.name);
        let absent = BTreeSet::from_iter(names().filter(|node| absent.contains(node)));
        let is_unhealthy = |node: &&str| absent.contains(node) || is_unsound(calls, node, time);
        let unhealthy = BTreeSet::from_iter(names().filter(is_unhealthy));
        // Nothing says that the replicas can do without a coordinator or a shared volume.
        let helpers = &calls.plan.cluster.helpers;
        let has_helpers = helpers.iter().all(|node| !unhealthy.contains(node.as_str()));
        let has_majority = 2 * unhealthy.len() < nodes.len() - helpers.len();
        (has_helpers && has_majority).then_some(Period { time, absent, unhealthy })
    };
    changes.windows(2).filter_map(period).collect()
}

/// Returns the time after which a fault was certainly gone. A trigger that never fired has no
/// healing, but slowed its node down while it was armed.
fn end(fault: &Injection) -> u64 {
    let end = match fault.effect() {
        Effect::Skipped => fault.applied,
        _ => fault.healed.filter(|_| fault.is_healed()),
    };
    end.map_or(u64::MAX, |end| end.time)
}

/// Returns whether a node may be out of service although no fault is active on it.
fn is_unsound(calls: &Calls<'_>, node: &str, time: Interval) -> bool {
    let earlier = calls.excuses.restarts(node).filter(|fault| fault.begin.time <= time.from);
    let restarted = earlier.map(end).max().unwrap_or(0);
    let has_died = calls.record.deaths.iter().any(|death| {
        death.node == node && (restarted..time.to).contains(&(death.at.from_ns.max(0) as u64))
    });
    let start = Interval { to: time.from, ..time };
    has_died
        || calls.excuses.explain(Symptom::Outage, node, start)
        || calls.excuses.explain(Symptom::Unhealthy, node, start)
}
