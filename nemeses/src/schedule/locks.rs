//! Locks on nodes and cluster-wide resources, which keep concurrent faults from conflicting.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::kind::Exclusion;

/// The locks of all lanes of a run. Each lane holds at most one.
#[derive(Default)]
pub(super) struct TargetLocks(Mutex<State>);

#[derive(Default)]
struct State {
    by_lane: BTreeMap<u32, Lock>,
    /// The number of locks taken so far.
    generation: u64,
    /// One entry for each time a machine was frozen or powered off.
    outages: Vec<String>,
}

struct Lock {
    exclusion: Exclusion,
    nodes: Vec<String>,
    /// Whether the fault is gone and the lock only covers the restart of services.
    recovering: bool,
}

impl State {
    fn is_free(&self, wanted: Exclusion, node: &String) -> bool {
        self.by_lane.values().all(|lock| match (lock.exclusion, wanted) {
            (Exclusion::Cluster(_), _) => lock.exclusion != wanted,
            (Exclusion::Nodes | Exclusion::NodesAndTracer, Exclusion::Cluster(_))
            | (Exclusion::Tracer, Exclusion::Nodes | Exclusion::Machines | Exclusion::Cluster(_))
            | (Exclusion::Nodes, Exclusion::Tracer) => true,
            _ => !lock.nodes.contains(node),
        })
    }
}

impl TargetLocks {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn available(&self, exclusion: Exclusion, nodes: &[String]) -> Vec<String> {
        let state = self.state();
        nodes.iter().filter(|node| state.is_free(exclusion, node)).cloned().collect()
    }

    /// Locks all of `nodes` or none.
    pub(super) fn try_lock(&self, lane: u32, exclusion: Exclusion, nodes: &[String]) -> bool {
        let mut state = self.state();
        if !nodes.iter().all(|node| state.is_free(exclusion, node)) {
            return false;
        }
        if exclusion == Exclusion::Machines {
            state.outages.extend_from_slice(nodes);
        }
        state.generation += 1;
        state.by_lane.insert(lane, Lock { exclusion, nodes: nodes.to_vec(), recovering: false });
        true
    }

    pub(super) fn begin_recovery(&self, lane: u32) {
        self.state().by_lane.entry(lane).and_modify(|lock| lock.recovering = true);
    }

    pub(super) fn unlock_node(&self, lane: u32, node: &str) {
        self.state().by_lane.entry(lane).and_modify(|lock| lock.nodes.retain(|name| name != node));
    }

    pub(super) fn unlock(&self, lane: u32) {
        self.state().by_lane.remove(&lane);
    }

    /// Identifies the current fault-free period, or returns `None` while any fault is active.
    pub(super) fn quiet_period(&self) -> Option<u64> {
        let state = self.state();
        state.by_lane.values().all(|lock| lock.recovering).then_some(state.generation)
    }

    /// Counts how often any of `nodes` has been frozen or powered off.
    pub(super) fn outages(&self, nodes: &[String]) -> usize {
        self.state().outages.iter().filter(|node| nodes.contains(node)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIREWALL: Exclusion = Exclusion::Cluster("firewall");

    #[test]
    fn only_conflicting_faults_exclude_each_other() {
        let (locks, nodes) = (TargetLocks::default(), ["n1", "n2", "n3"].map(String::from));
        assert!(locks.try_lock(0, Exclusion::Machines, &nodes[..1]));
        assert!(locks.try_lock(1, Exclusion::Nodes, &nodes[1..2]));
        assert_eq!(locks.available(FIREWALL, &nodes), nodes[1..]);
        assert!(!locks.try_lock(2, FIREWALL, &nodes));
        assert!(locks.try_lock(2, FIREWALL, &nodes[1..]));
        assert!(locks.available(FIREWALL, &nodes).is_empty());
        assert_eq!(locks.available(Exclusion::Nodes, &nodes), nodes[2..]);
        assert_eq!((locks.outages(&nodes), locks.outages(&nodes[1..])), (1, 0));
    }

    #[test]
    fn a_hold_excludes_only_other_tracers() {
        let (locks, nodes) = (TargetLocks::default(), ["n1", "n2"].map(String::from));
        assert!(locks.try_lock(0, Exclusion::Tracer, &nodes[..1]));
        for free in [Exclusion::Nodes, Exclusion::Machines, FIREWALL] {
            assert_eq!(locks.available(free, &nodes), nodes);
        }
        for taken in [Exclusion::Tracer, Exclusion::NodesAndTracer] {
            assert_eq!(locks.available(taken, &nodes), nodes[1..]);
        }
    }

    #[test]
    fn a_recovered_node_is_free_before_the_others() {
        let (locks, nodes) = (TargetLocks::default(), ["n1", "n2"].map(String::from));
        assert!(locks.try_lock(0, Exclusion::Nodes, &nodes));
        assert_eq!(locks.quiet_period(), None);
        locks.begin_recovery(0);
        assert!(locks.quiet_period().is_some());
        locks.unlock_node(0, "n1");
        assert!(locks.try_lock(1, Exclusion::Nodes, &nodes[..1]));
        locks.unlock(0);
        assert_eq!(locks.available(Exclusion::Nodes, &nodes), nodes[1..]);
    }
}
