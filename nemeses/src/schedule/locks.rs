//! Locks on nodes, which keep concurrent faults from conflicting.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use deposed_history::Disturbance;
use deposed_history::disturbance::Processes;

use crate::footprint::Footprint;

/// The locks of a run. Each is known by the number of its owner: an injection, a repair or an outage.
#[derive(Default)]
pub(super) struct TargetLocks(Mutex<State>);

#[derive(Default)]
struct State {
    by_owner: BTreeMap<u32, Lock>,
    /// The number of locks taken so far.
    generation: u64,
    /// One entry for each time a fault stopped the services of a node.
    stops: Vec<String>,
    /// The nodes that did not become ready in their last restart.
    given_up: BTreeSet<String>,
}

struct Lock {
    footprint: Footprint,
    nodes: Vec<String>,
    /// The effect on each node, where that is known better than the footprint has it.
    effects: BTreeMap<String, Disturbance>,
    /// Whether the store has powered the node off.
    is_fence: bool,
    /// Whether the healing of the fault has begun.
    healing: bool,
    /// Whether the fault is gone and the lock only covers the restart of services.
    recovering: bool,
    /// Whether this is a fault that restarts its nodes when it is healed.
    restarts: bool,
    /// The number of later faults on any of these nodes.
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
    fn insert(&mut self, owner: u32, footprint: Footprint, nodes: &[String], restarts: bool) {
        self.generation += 1;
        let lock = Lock {
            footprint,
            nodes: nodes.to_vec(),
            effects: BTreeMap::new(),
            is_fence: false,
            healing: false,
            recovering: false,
            restarts,
            nested: 0,
            inherited: Vec::new(),
        };
        self.by_owner.insert(owner, lock);
    }

    fn is_free(&self, wanted: Footprint, node: &str) -> bool {
        !self.by_owner.values().any(|lock| lock.holds(node) && lock.footprint.crowds(wanted))
    }
}

impl TargetLocks {
    fn state(&self) -> MutexGuard<'_, State> {
        crate::lock(&self.0)
    }

    pub(super) fn available(&self, footprint: Footprint, nodes: &[String]) -> Vec<String> {
        let state = self.state();
        nodes.iter().filter(|node| state.is_free(footprint, node)).cloned().collect()
    }

    /// Locks all of `nodes` or none.
    pub(super) fn try_lock(&self, owner: u32, footprint: Footprint, nodes: &[String]) -> bool {
        let mut state = self.state();
        if !nodes.iter().all(|node| state.is_free(footprint, node)) {
            return false;
        }
        state.insert(owner, footprint, nodes, false);
        true
    }

    /// Locks `nodes` for a fault, which may be nested within others on purpose. Only
    /// the faults that [rule it out](Footprint::rules_out) are in its way.
    pub(super) fn try_nest(&self, owner: u32, footprint: Footprint, nodes: &[String]) -> bool {
        let mut state = self.state();
        let overlaps = |lock: &Lock| lock.nodes.iter().any(|node| nodes.contains(node));
        let conflicts = |lock: &Lock| overlaps(lock) && lock.footprint.rules_out(footprint);
        if state.by_owner.values().any(|lock| !lock.recovering && conflicts(lock)) {
            return false;
        }
        state.by_owner.values_mut().for_each(|lock| lock.nested += u32::from(overlaps(lock)));
        state.insert(owner, footprint, nodes, footprint.restarts_services());
        true
    }

    /// Locks a machine that the store powers off, whatever faults are active on it.
    pub(super) fn seize_machine(&self, owner: u32, footprint: Footprint, node: &str) {
        let mut state = self.state();
        state.by_owner.values_mut().for_each(|lock| lock.nested += u32::from(lock.holds(node)));
        state.insert(owner, footprint, &[node.to_owned()], false);
        state.by_owner.entry(owner).and_modify(|lock| lock.is_fence = true);
    }

    /// Returns whether the fault of `owner` has to wait for one of `nodes` that the store has powered off.
    pub(super) fn is_fenced(&self, owner: u32, nodes: &[String]) -> bool {
        let is_off = |lock: &Lock| lock.is_fence && !lock.recovering;
        let state = self.state();
        let is_fence = state.by_owner.get(&owner).is_some_and(|own| own.is_fence);
        let mut fences = state.by_owner.values().filter(|lock| is_off(lock));
        !is_fence && fences.any(|lock| nodes.iter().any(|node| lock.holds(node)))
    }

    /// Returns whether the healing of some fault is waiting for one of `nodes`, which the store has powered off.
    pub(super) fn is_boot_due(&self, nodes: &[String]) -> bool {
        let state = self.state();
        nodes.iter().any(|node| {
            let locks = || state.by_owner.values().filter(|l| l.holds(node) && !l.recovering);
            locks().any(|lock| lock.is_fence) && locks().any(|lock| !lock.is_fence && lock.healing)
        })
    }

    /// Returns whether the healing of every fault on `node` has begun, except that of `owner`.
    pub(super) fn are_others_healing(&self, owner: u32, node: &str) -> bool {
        let is_active = |lock: &Lock| lock.holds(node) && !lock.healing && !lock.recovering;
        self.state().by_owner.iter().all(|(other, lock)| *other == owner || !is_active(lock))
    }

    /// Returns whether every fault on `node` has been removed.
    pub(super) fn are_all_gone(&self, node: &str) -> bool {
        self.state().by_owner.values().all(|lock| !lock.holds(node) || lock.recovering)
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

    pub(super) fn note_effects(&self, owner: u32, effects: BTreeMap<String, Disturbance>) {
        self.state().by_owner.entry(owner).and_modify(|lock| lock.effects = effects);
    }

    /// Returns the effects that nodes are under. With `includes_healed`, each lasts until its node has rejoined.
    pub(super) fn effects(&self, includes_healed: bool) -> Vec<(String, Disturbance)> {
        let state = self.state();
        let mut effects = Vec::new();
        for node in &state.given_up {
            effects.push((node.clone(), Processes::Stopped.into()));
        }
        for lock in state.by_owner.values().filter(|lock| includes_healed || !lock.healing) {
            for node in &lock.nodes {
                effects.push((
                    node.clone(),
                    *lock.effects.get(node).unwrap_or(&lock.footprint.effect),
                ));
                if lock.inherited.contains(node) {
                    effects.push((node.clone(), Processes::Stopped.into()));
                }
            }
        }
        effects
    }

    /// Returns whether no fault is active, and no restart after one is under way.
    pub(super) fn is_empty(&self) -> bool {
        self.state().by_owner.is_empty()
    }

    /// Counts the faults that were nested within that of `owner`, on any of its nodes.
    pub(super) fn nested_within(&self, owner: u32) -> u32 {
        self.state().by_owner.get(&owner).map_or(0, |lock| lock.nested)
    }

    /// Leaves the restart of `node` to an active fault that restarts it when it is
    /// healed. Returns false if there is none.
    pub(super) fn hand_over_restart(&self, node: &str) -> bool {
        let mut state = self.state();
        let mut active = state.by_owner.values_mut().filter(|lock| !lock.recovering);
        let heir = active.find(|lock| lock.restarts && lock.holds(node));
        let Some(heir) = heir else { return false };
        if !heir.inherited.iter().any(|name| name == node) {
            heir.inherited.push(node.to_owned());
        }
        true
    }

    /// Returns the nodes whose restart was handed over to the fault of `owner`.
    pub(super) fn inherited_restarts(&self, owner: u32) -> Vec<String> {
        self.state().by_owner.get(&owner).map(|lock| lock.inherited.clone()).unwrap_or_default()
    }

    /// Returns whether an active fault, other than that of `owner`, stops `node`.
    pub(super) fn is_stopped_by_another(&self, owner: u32, node: &str) -> bool {
        let stops = |lock: &Lock| lock.restarts && !lock.recovering && lock.holds(node);
        self.state().by_owner.iter().any(|(other, lock)| *other != owner && stops(lock))
    }

    /// Returns whether a fault that has been healed is still waiting for `node` to start.
    pub(super) fn is_restarting(&self, node: &str) -> bool {
        let restarts = |lock: &Lock| lock.restarts && lock.recovering && lock.holds(node);
        self.state().by_owner.values().any(restarts)
    }

    pub(super) fn count_stop(&self, nodes: &[String]) {
        self.state().stops.extend_from_slice(nodes);
    }

    /// Counts how often faults have stopped the services on any of `nodes`.
    pub(super) fn stops(&self, nodes: &[String]) -> usize {
        self.state().stops.iter().filter(|node| nodes.contains(node)).count()
    }

    pub(super) fn begin_healing(&self, owner: u32) {
        self.state().by_owner.entry(owner).and_modify(|lock| lock.healing = true);
    }

    pub(super) fn begin_recovery(&self, owner: u32) {
        self.state().by_owner.entry(owner).and_modify(|lock| lock.recovering = true);
    }

    pub(super) fn unlock_node(&self, owner: u32, node: &str) {
        self.state()
            .by_owner
            .entry(owner)
            .and_modify(|lock| lock.nodes.retain(|name| name != node));
    }

    pub(super) fn unlock(&self, owner: u32) {
        self.state().by_owner.remove(&owner);
    }

    /// Identifies the current fault-free period, or returns `None` while any fault is active.
    pub(super) fn quiet_period(&self) -> Option<u64> {
        let state = self.state();
        state.by_owner.values().all(|lock| lock.recovering).then_some(state.generation)
    }

    /// Like [`Self::quiet_period`], but faults that are being healed do not count either.
    pub(super) fn healing_period(&self) -> Option<u64> {
        let state = self.state();
        let is_over = |lock: &Lock| lock.healing || lock.recovering;
        state.by_owner.values().all(is_over).then_some(state.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(name: &str) -> Footprint {
        let kinds = crate::Nemeses::builtin();
        let kind = kinds.kinds().iter().find(|kind| kind.name == name).unwrap();
        kind.footprint(&deposed_core::FaultSpec::new(name))
    }

    #[test]
    fn only_conflicting_faults_exclude_each_other() {
        let locks = TargetLocks::default();
        let nodes = ["n1", "n2", "n3"].map(String::from);
        assert!(locks.try_lock(0, kind("power-off"), &nodes[..1]));
        assert!(locks.try_lock(1, kind("kill"), &nodes[1..2]));
        assert_eq!(locks.available(kind("partition"), &nodes), nodes[1..]);
        assert!(!locks.try_lock(2, kind("partition"), &nodes));
        assert!(locks.try_lock(2, kind("partition"), &nodes[1..]));
        assert_eq!(locks.available(kind("partition"), &nodes), nodes[1..]);
        assert_eq!(locks.available(kind("kill"), &nodes), nodes[2..]);
    }

    #[test]
    fn a_node_has_lost_its_memory_until_it_has_rejoined() {
        let locks = TargetLocks::default();
        let nodes = ["n1", "n2", "n3"].map(String::from);
        let crashed = || deposed_core::Losses::count(&nodes, &locks.effects(true)).crashed;
        assert!(locks.try_nest(0, kind("partition"), &nodes));
        assert!(locks.try_nest(1, kind("kill"), &nodes[..2]));
        locks.begin_healing(1);
        locks.begin_recovery(1);
        assert_eq!(crashed(), 2);
        locks.unlock_node(1, "n1");
        assert_eq!(crashed(), 1);
        assert!(
            locks.try_nest(2, kind("slow-disk"), &nodes[1..2]) && locks.hand_over_restart("n2")
        );
        locks.unlock(1);
        assert_eq!(crashed(), 1);
    }

    #[test]
    fn a_nested_kill_takes_over_the_restart() {
        let locks = TargetLocks::default();
        let nodes = ["n1", "n2"].map(String::from);
        assert!(locks.try_nest(0, kind("kill"), &nodes));
        assert!(locks.try_nest(1, kind("kill"), &nodes[..1]));
        locks.begin_recovery(0);
        assert_eq!(nodes.each_ref().map(|node| locks.hand_over_restart(node)), [true, false]);
        assert_eq!([0, 1].map(|owner| locks.nested_within(owner)), [1, 0]);
        assert!(locks.try_nest(2, kind("partition"), &nodes));
        assert!(locks.try_nest(5, kind("reject"), &nodes));
        assert!(locks.try_nest(3, kind("power-off"), &nodes[..1]));
        assert!(!locks.try_nest(4, kind("pause"), &nodes));
    }

    #[test]
    fn a_node_that_leaves_the_cluster_takes_only_faults_of_the_network() {
        let node = ["n1".to_owned()];
        for (other, may_nest) in [("kill", false), ("disk-error", false), ("partition", true)] {
            for [first, second] in [["remove-member", other], [other, "remove-member"]] {
                let locks = TargetLocks::default();
                assert!(locks.try_nest(0, kind(first), &node));
                assert_eq!(locks.try_nest(1, kind(second), &node), may_nest, "{first}, {second}");
            }
        }
    }

    #[test]
    fn a_storm_with_restarts_shares_its_nodes_only_with_faults_of_the_network() {
        let node = ["n1".to_owned()];
        for other in
            ["kill", "pause", "corrupt", "remove-member", "storm", "partition", "lost-replies"]
        {
            for [first, second] in [["storm", other], [other, "storm"]] {
                let locks = TargetLocks::default();
                assert!(locks.try_nest(0, kind(first), &node));
                let may_nest = ["partition", "lost-replies"].contains(&other);
                assert_eq!(locks.try_nest(1, kind(second), &node), may_nest, "{first}, {second}");
            }
        }
    }

    #[test]
    fn a_failing_disk_shares_its_node_with_no_other_tracer_and_no_pause() {
        let node = ["n1".to_owned()];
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
        let locks = TargetLocks::default();
        let nodes = ["n1", "n2"].map(String::from);
        assert!(locks.try_lock(0, kind("kill"), &nodes));
        assert_eq!(locks.healing_period(), None);
        locks.begin_healing(0);
        assert_eq!((locks.healing_period(), locks.quiet_period()), (Some(1), None));
        locks.begin_recovery(0);
        assert!(locks.quiet_period().is_some());
        locks.unlock_node(0, "n1");
        assert!(locks.try_lock(1, kind("kill"), &nodes[..1]));
        locks.unlock(0);
        assert_eq!(locks.available(kind("kill"), &nodes), nodes[1..]);
    }

    #[test]
    fn a_paused_store_gets_no_other_clock_and_no_second_pause() {
        for pair in [
            ["pause", "clock"],
            ["clock", "suspend"],
            ["suspend", "pause"],
            ["pause", "suspend"],
            ["pause", "pause"],
        ] {
            let [first, second] = pair.map(kind);
            let locks = TargetLocks::default();
            assert!(locks.try_nest(0, first, &["n1".into()]));
            assert!(!locks.try_nest(1, second, &["n1".into()]));
            assert!(locks.try_nest(1, second, &["n2".into()]));
        }
    }
}
