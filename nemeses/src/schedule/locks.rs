//! Locks on nodes and cluster-wide resources, which keep concurrent faults from conflicting.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use deposed_core::FaultFamily;

use crate::kind::{Exclusion, NemesisKind};

/// The locks of all lanes of a run. Each lane holds at most one.
#[derive(Default)]
pub(super) struct TargetLocks(Mutex<State>);

#[derive(Default)]
struct State {
    by_lane: BTreeMap<u32, Lock>,
    /// The number of locks taken so far.
    generation: u64,
    /// One entry for each time a machine was powered off.
    outages: Vec<String>,
    /// One entry for each time a scenario stopped the services of a node.
    stops: Vec<String>,
    /// The nodes that did not become ready in their last restart.
    given_up: BTreeSet<String>,
}

struct Lock {
    exclusion: Exclusion,
    nodes: Vec<String>,
    /// The family of a scenario's fault.
    family: Option<FaultFamily>,
    /// Whether a scenario's fault [keeps tracing](keeps_tracing) the store.
    keeps_tracing: bool,
    /// Whether the store has powered the node off.
    is_fence: bool,
    /// Whether the healing of the fault has begun.
    healing: bool,
    /// Whether the fault is gone and the lock only covers the restart of services.
    recovering: bool,
    /// Whether this is a fault of a scenario that restarts its nodes when it is healed.
    restarts: bool,
    /// The number of later faults of a scenario on any of these nodes.
    nested: u32,
    /// The nodes whose restart an earlier fault has left to this one.
    inherited: Vec<String>,
}

impl Lock {
    fn holds(&self, node: &str) -> bool {
        self.nodes.iter().any(|name| name == node)
    }
}

impl State {
    fn insert(&mut self, lane: u32, exclusion: Exclusion, nodes: &[String], restarts: bool) {
        if exclusion == Exclusion::Machines {
            self.outages.extend_from_slice(nodes);
        }
        self.generation += 1;
        let (nodes, inherited) = (nodes.to_vec(), Vec::new());
        let (family, keeps_tracing, healing, recovering) = (None, false, false, false);
        let lock = Lock {
            exclusion,
            nodes,
            family,
            keeps_tracing,
            is_fence: false,
            healing,
            recovering,
            restarts,
            nested: 0,
            inherited,
        };
        self.by_lane.insert(lane, lock);
    }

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

/// Returns whether a fault stops the store at its system calls for as long as it lasts.
fn keeps_tracing(kind: &NemesisKind) -> bool {
    kind.family() == FaultFamily::Disk && kind.exclusion.needs_tracer() && !kind.takes_trigger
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
        state.insert(lane, exclusion, nodes, false);
        true
    }

    /// Locks `nodes` for a fault of a scenario, which may be nested within others on purpose. Only
    /// a machine that is unreachable and a cluster-wide resource that is taken are in its way.
    pub(super) fn try_nest(&self, lane: u32, kind: &NemesisKind, nodes: &[String]) -> bool {
        let mut state = self.state();
        let overlaps = |lock: &Lock| lock.nodes.iter().any(|node| nodes.contains(node));
        // A clock fault begins by running code in the store. A frozen process runs none, and one that is
        // paused must not run. So a plain pause may only come second, and the sequencer ends it first.
        // Nor can a process have two wrong clocks, or be woken while its clock stands still.
        let disturbs_clock = |lock: &Lock| {
            use FaultFamily::{Clock, Pause, Suspend};
            match (lock.family, kind.family()) {
                (Some(Clock), Pause) => {
                    !kind.disturbance.is_absence() || kind.exclusion != Exclusion::Nodes
                }
                (Some(Clock | Pause | Suspend), Clock | Suspend) | (Some(Suspend), Pause) => true,
                _ => false,
            }
        };
        // A change of membership stops, wipes and starts its node in an order that must not be disturbed.
        let disturbs_change = |lock: &Lock| {
            let families = [lock.family, Some(kind.family())];
            families.contains(&Some(FaultFamily::Membership))
                && !families.contains(&Some(FaultFamily::Clock))
                && ![lock.exclusion, kind.exclusion]
                    .iter()
                    .any(|it| matches!(it, Exclusion::Cluster(_)))
        };
        // A thread has only one tracer, and one that a tracer keeps stopping looks paused.
        let disturbs_tracer = |lock: &Lock| {
            use FaultFamily::{Clock, Pause, Suspend};
            match lock.keeps_tracing {
                true => kind.exclusion.needs_tracer() || kind.family() == Pause,
                false => {
                    keeps_tracing(kind) && matches!(lock.family, Some(Clock | Pause | Suspend))
                }
            }
        };
        let conflicts = |lock: &Lock| match lock.exclusion {
            _ if disturbs_clock(lock) || disturbs_change(lock) || disturbs_tracer(lock) => {
                overlaps(lock)
            }
            Exclusion::Cluster(_) => lock.exclusion == kind.exclusion,
            exclusion => exclusion == Exclusion::Machines && overlaps(lock),
        };
        if state.by_lane.values().any(|lock| !lock.recovering && conflicts(lock)) {
            return false;
        }
        state.by_lane.values_mut().for_each(|lock| lock.nested += u32::from(overlaps(lock)));
        state.insert(lane, kind.exclusion, nodes, kind.restarts_services());
        state.by_lane.entry(lane).and_modify(|lock| {
            (lock.family, lock.keeps_tracing) = (Some(kind.family()), keeps_tracing(kind));
        });
        true
    }

    /// Locks a machine that the store powers off, whatever faults are active on it.
    pub(super) fn seize_machine(&self, lane: u32, node: &str) {
        let mut state = self.state();
        state.by_lane.values_mut().for_each(|lock| lock.nested += u32::from(lock.holds(node)));
        state.insert(lane, Exclusion::Machines, &[node.to_owned()], false);
        state.by_lane.entry(lane).and_modify(|lock| lock.is_fence = true);
    }

    /// Returns whether the fault of `lane` has to wait for one of `nodes` that the store has powered off.
    pub(super) fn is_fenced(&self, lane: u32, nodes: &[String]) -> bool {
        let is_off = |lock: &Lock| lock.is_fence && !lock.recovering;
        let state = self.state();
        let is_fence = state.by_lane.get(&lane).is_some_and(|own| own.is_fence);
        let mut fences = state.by_lane.values().filter(|lock| is_off(lock));
        !is_fence && fences.any(|lock| nodes.iter().any(|node| lock.holds(node)))
    }

    /// Returns whether the healing of every fault on `node` has begun, except that of `lane`.
    pub(super) fn are_others_healing(&self, lane: u32, node: &str) -> bool {
        let is_active = |lock: &Lock| lock.holds(node) && !lock.healing && !lock.recovering;
        self.state().by_lane.iter().all(|(other, lock)| *other == lane || !is_active(lock))
    }

    /// Returns whether every fault on `node` has been removed.
    pub(super) fn are_all_gone(&self, node: &str) -> bool {
        self.state().by_lane.values().all(|lock| !lock.holds(node) || lock.recovering)
    }

    /// Notes whether `node` became ready in a restart.
    pub(super) fn note_restart(&self, node: &str, is_ready: bool) {
        let given_up = &mut self.state().given_up;
        if is_ready {
            given_up.remove(node)
        } else {
            given_up.insert(node.to_owned())
        };
    }

    /// Returns whether `node` did not become ready in its last restart.
    pub(super) fn is_given_up(&self, node: &str) -> bool {
        self.state().given_up.contains(node)
    }

    /// Returns whether no fault is active, and no restart after one is under way.
    pub(super) fn is_empty(&self) -> bool {
        self.state().by_lane.is_empty()
    }

    /// Counts the faults that were nested within that of `lane`, on any of its nodes.
    pub(super) fn nested_within(&self, lane: u32) -> u32 {
        self.state().by_lane.get(&lane).map_or(0, |lock| lock.nested)
    }

    /// Leaves the restart of `node` to an active fault of a scenario that restarts it when it is
    /// healed. Returns false if there is none.
    pub(super) fn hand_over_restart(&self, node: &str) -> bool {
        let mut state = self.state();
        let mut active = state.by_lane.values_mut().filter(|lock| !lock.recovering);
        let heir = active.find(|lock| lock.restarts && lock.holds(node));
        let Some(heir) = heir else { return false };
        if !heir.inherited.iter().any(|name| name == node) {
            heir.inherited.push(node.to_owned());
        }
        true
    }

    /// Returns the nodes whose restart was handed over to the fault of `lane`.
    pub(super) fn inherited_restarts(&self, lane: u32) -> Vec<String> {
        self.state().by_lane.get(&lane).map(|lock| lock.inherited.clone()).unwrap_or_default()
    }

    /// Returns whether an active fault of a scenario, other than that of `lane`, stops `node`.
    pub(super) fn is_stopped_by_another(&self, lane: u32, node: &str) -> bool {
        let stops = |lock: &Lock| lock.restarts && !lock.recovering && lock.holds(node);
        self.state().by_lane.iter().any(|(other, lock)| *other != lane && stops(lock))
    }

    /// Returns whether a fault that has been healed is still waiting for `node` to start.
    pub(super) fn is_restarting(&self, node: &str) -> bool {
        let restarts = |lock: &Lock| lock.restarts && lock.recovering && lock.holds(node);
        self.state().by_lane.values().any(restarts)
    }

    pub(super) fn count_stop(&self, nodes: &[String]) {
        self.state().stops.extend_from_slice(nodes);
    }

    /// Counts how often a scenario has stopped the services on any of `nodes`.
    pub(super) fn stops(&self, nodes: &[String]) -> usize {
        self.state().stops.iter().filter(|node| nodes.contains(node)).count()
    }

    pub(super) fn begin_healing(&self, lane: u32) {
        self.state().by_lane.entry(lane).and_modify(|lock| lock.healing = true);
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

    /// Like [`Self::quiet_period`], but faults that are being healed do not count either.
    pub(super) fn healing_period(&self) -> Option<u64> {
        let state = self.state();
        let is_over = |lock: &Lock| lock.healing || lock.recovering;
        state.by_lane.values().all(is_over).then_some(state.generation)
    }

    /// Counts how often any of `nodes` has been powered off.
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
    fn a_nested_kill_takes_over_the_restart() {
        let (locks, nodes) = (TargetLocks::default(), ["n1", "n2"].map(String::from));
        let kinds = crate::Nemeses::builtin();
        let kind = |name| kinds.kinds().iter().find(|kind| kind.name == name).unwrap();
        assert!(locks.try_nest(0, kind("kill"), &nodes));
        assert!(locks.try_nest(1, kind("kill"), &nodes[..1]));
        locks.begin_recovery(0);
        assert_eq!(nodes.each_ref().map(|node| locks.hand_over_restart(node)), [true, false]);
        assert_eq!([0, 1].map(|lane| locks.nested_within(lane)), [1, 0]);
        assert!(locks.try_nest(2, kind("partition"), &nodes));
        assert!(!locks.try_nest(3, kind("reject"), &nodes));
        assert!(locks.try_nest(3, kind("power-off"), &nodes[..1]));
        assert!(!locks.try_nest(4, kind("pause"), &nodes));
    }

    #[test]
    fn a_node_that_leaves_the_cluster_takes_only_faults_of_the_network() {
        let (kinds, node) = (crate::Nemeses::builtin(), ["n1".to_owned()]);
        let kind = |name| kinds.kinds().iter().find(|kind| kind.name == name).unwrap();
        for (other, may_nest) in [("kill", false), ("disk-error", false), ("partition", true)] {
            for [first, second] in [["remove-member", other], [other, "remove-member"]] {
                let locks = TargetLocks::default();
                assert!(locks.try_nest(0, kind(first), &node));
                assert_eq!(locks.try_nest(1, kind(second), &node), may_nest, "{first}, {second}");
            }
        }
    }

    #[test]
    fn a_failing_disk_shares_its_node_with_no_other_tracer_and_no_pause() {
        let (kinds, node) = (crate::Nemeses::builtin(), ["n1".to_owned()]);
        let kind = |name| kinds.kinds().iter().find(|kind| kind.name == name).unwrap();
        for (other, may_nest) in [
            ("clock", false),
            ("pause", false),
            ("hold", false),
            ("slow-disk", false),
            ("kill", true),
        ] {
            for [first, second] in [["disk-error", other], [other, "disk-error"]] {
                let locks = TargetLocks::default();
                assert!(locks.try_nest(0, kind(first), &node));
                assert_eq!(locks.try_nest(1, kind(second), &node), may_nest, "{first}, {second}");
            }
        }
    }

    #[test]
    fn a_recovered_node_is_free_before_the_others() {
        let (locks, nodes) = (TargetLocks::default(), ["n1", "n2"].map(String::from));
        assert!(locks.try_lock(0, Exclusion::Nodes, &nodes));
        assert_eq!(locks.healing_period(), None);
        locks.begin_healing(0);
        assert_eq!((locks.healing_period(), locks.quiet_period()), (Some(1), None));
        locks.begin_recovery(0);
        assert!(locks.quiet_period().is_some());
        locks.unlock_node(0, "n1");
        assert!(locks.try_lock(1, Exclusion::Nodes, &nodes[..1]));
        locks.unlock(0);
        assert_eq!(locks.available(Exclusion::Nodes, &nodes), nodes[1..]);
    }

    #[test]
    fn a_scenario_never_changes_the_clock_of_a_paused_store() {
        let kinds = crate::Nemeses::builtin();
        let kind = |name| kinds.kinds().iter().find(|kind| kind.name == name).unwrap();
        for pair in
            [["pause", "clock"], ["clock", "suspend"], ["suspend", "pause"], ["pause", "suspend"]]
        {
            let [first, second] = pair.map(kind);
            let locks = TargetLocks::default();
            assert!(locks.try_nest(0, first, &["n1".into()]));
            assert!(!locks.try_nest(1, second, &["n1".into()]));
            assert!(locks.try_nest(1, second, &["n2".into()]));
        }
    }
}
