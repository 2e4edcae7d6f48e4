//! Finds the periods in which a majority of the nodes was healthy and connected.
//!
//! Only two things are known for sure: that no fault is active, and that an outage keeps some nodes
//! entirely out of the cluster. Under any other fault, such as a cut in one direction, a slow disk or
//! a wrong clock, a correct store may be stuck. So may it while a fault is applied or healed.

use std::collections::BTreeSet;

use deposed_history::{Effect, Injection, injections};

use crate::orchestration::leaves_unmanaged;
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
    let mut periods = Vec::new();
    for ends in changes(calls, &faults).windows(2) {
        let time = Interval { from: ends[0], to: ends[1] };
        let Some(kept_out) = nodes_kept_out(&faults, time) else { continue };
        let mut period = Period { time, absent: BTreeSet::new(), unhealthy: BTreeSet::new() };
        for node in calls.plan.cluster.nodes.iter().map(|node| &*node.name) {
            let is_absent = kept_out.contains(node);
            if is_absent {
                period.absent.insert(node);
            }
            if is_absent || is_unsound(calls, node, time) {
                period.unhealthy.insert(node);
            }
        }
        if can_serve(calls, &period.unhealthy) {
            periods.push(period);
        }
    }
    periods
}

/// Returns the times at which the health of a node may have changed, in order, with both ends of the load phase.
fn changes(calls: &Calls<'_>, faults: &[Injection]) -> Vec<u64> {
    let mut times = BTreeSet::from([0, calls.final_start]);
    for fault in faults {
        let moments = [Some(fault.begin), fault.applied, fault.heal, fault.healed];
        times.extend(moments.into_iter().flatten().map(|moment| moment.time));
    }
    times.extend(calls.record.deaths.iter().map(|death| death.at.from_ns.max(0) as u64));
    times.range(..=calls.final_start).copied().collect()
}

/// Returns the nodes that outages kept out of the cluster for a whole interval. Returns `None` if the interval has
/// another kind of fault, or one that is just being applied or healed.
fn nodes_kept_out(faults: &[Injection], time: Interval) -> Option<BTreeSet<&str>> {
    let mut nodes = BTreeSet::new();
    for fault in faults {
        let overlaps = fault.begin.time < time.to && time.from < end(fault);
        if !overlaps {
            continue;
        }
        let is_in_effect = fault.effect() == Effect::Proven
            && fault.applied.is_some_and(|applied| applied.time <= time.from)
            && fault.heal.is_none_or(|heal| time.to <= heal.time);
        if !is_in_effect || fault.absent_nodes().is_empty() || leaves_unmanaged(fault) {
            return None;
        }
        nodes.extend(fault.absent_nodes());
    }
    Some(nodes)
}

/// Returns whether a correct store can do without some nodes.
fn can_serve(calls: &Calls<'_>, unhealthy: &BTreeSet<&str>) -> bool {
    let cluster = &calls.plan.cluster;
    // Nothing says that the replicas can do without a coordinator or a shared volume.
    let has_helpers = cluster.helpers.iter().all(|node| !unhealthy.contains(node.as_str()));
    let replicas = cluster.nodes.len() - cluster.helpers.len();
    has_helpers && 2 * unhealthy.len() < replicas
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
