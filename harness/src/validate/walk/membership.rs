//! The situation in which nodes leave the cluster and return.
//!
//! A removal and a return both go on in the background. So another move can strike in the middle of
//! either, and one that is already active can hold it up.

use deposed_core::FaultFamily::Membership;
use deposed_core::scenario::Condition;

use super::ending;
use super::moves::{self, Relation};
use super::planner::{PlannedFault, Planner};
use crate::validate::cluster::{TargetRule, UsableFault};

/// Shrinks the cluster and lets it grow again, with other faults before, between and after.
pub(super) fn change(p: &mut Planner<'_>) {
    let is_usable = |fault: &&UsableFault| fault.family == Membership && !fault.targets.is_empty();
    let Some(fault) = p.faults.iter().find(is_usable) else { return };
    let may_crash_another = p.cluster.crashes_max > 1;
    let is_under_fault = p.sometimes()
        && moves::make(p, Relation::AfterRecovery, None, |other, target| {
            let leaves_room = may_crash_another || !other.effect.restarts_store();
            leaves_room
                && other.family.is_disruptive()
                && matches!(target, TargetRule::Node(_) | TargetRule::Link)
        });
    let relation = if is_under_fault { Relation::Overlap } else { Relation::AfterRecovery };
    let mut removal = remove(p, fault, relation);
    // After two changes, the old and the new members need not have a majority in common.
    for _ in 1..p.cluster.largest_minority().min(p.cluster.crashes_max) {
        if p.coin() {
            removal = p.optionally(|p| remove(p, fault, Relation::Overlap));
        }
    }
    if !p.sometimes() {
        moves::keep_active(p, &removal, None, false);
    }
    moves::carry_on(p);
    if p.coin() {
        p.heal_where(|planned| planned.fault.family == Membership);
        let time = p.time(0.05, 2.0);
        p.sleep(time);
        moves::make(p, Relation::Overlap, None, |other, _| other.family.is_disruptive());
    }
}

/// Takes as many nodes out at once as the cluster can spare, and lets the others work without them.
pub(super) fn replace_minority(p: &mut Planner<'_>) {
    let Some(fault) = p.cluster.membership() else { return };
    for _ in 0..p.cluster.largest_minority().min(p.cluster.crashes_max) {
        p.aim_at(TargetRule::FOLLOWER);
        let removal = p.inject_with(fault, TargetRule::FOLLOWER, None, None);
        p.require(Condition::Fired(removal.name.clone()), p.patience());
        p.running.push(removal.name);
    }
    ending::await_writes(p);
}

/// Begins a removal, and mostly waits until the node is out.
fn remove<'a>(p: &mut Planner<'a>, fault: &'a UsableFault, relation: Relation) -> PlannedFault<'a> {
    let is_cut_off = |planned: &PlannedFault<'_>| {
        planned.fault.is_between_nodes() && planned.target.victim().is_some()
    };
    let may_be_same = relation == Relation::Overlap && p.last.as_ref().is_some_and(is_cut_off);
    let targets = fault.targets.iter().filter(|&&rule| rule != TargetRule::SameNode || may_be_same);
    let removals = targets.map(|&target| (fault, target)).collect();
    let (_, target) = moves::pick(p, relation, removals).expect("a follower can be removed");
    p.aim_at(target);
    let removal = p.inject(fault, target);
    // The return goes on after the step that heals it, like an operation.
    p.running.push(removal.name.clone());
    if !p.has_majority() {
        p.wait([Condition::Fired(removal.name.clone())], p.failovers(1));
        p.heal_where(|planned| planned.fault.family != Membership);
    } else if p.sometimes() {
        p.sleep_briefly();
        return removal;
    }
    p.wait([Condition::Fired(removal.name.clone())], p.failovers(4));
    removal
}
