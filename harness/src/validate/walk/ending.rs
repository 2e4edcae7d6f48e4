//! The steps after a strike that bring its damage to light.
//!
//! Damage hides in three ways. A healthy peer repairs a node that returns, so that node first has its turn
//! without its peers. A restart repairs a store that is stuck, so the executor's checkpoint comes next. And a
//! node serves from its memory what its disk has lost, so the ending restarts it.

use deposed_core::FaultFamily::{self, Crash, Disk, Membership, Partition};
use deposed_core::Operation;
use deposed_core::scenario::{Condition, ExperimentPart, Load, Role};

use super::planner::{PlannedFault, Planner};
use crate::validate::cluster::{TargetRule, UsableFault};

/// The writes that show a group of nodes to serve.
const FEW_WRITES: usize = 10;

/// Takes the spares away, if there are any, so that every write needs the victim from now on.
pub(super) fn need_victim(p: &mut Planner<'_>) {
    if let Some(absence) = absence(p).filter(|_| p.cluster.replicas > 2) {
        p.prepare(|p| p.inject(absence, TargetRule::Role(Role::Spares)));
    }
}

/// Plays the experiment of one fault of the victim's storage, while every write needs that node.
pub(super) fn strike_storage<'a>(p: &mut Planner<'a>, fault: &'a UsableFault, target: TargetRule) {
    p.aim_at(target);
    let choice = std::mem::take(&mut p.pending);
    need_victim(p);
    await_writes(p);
    p.pending = choice;
    let struck = p.inject(fault, target);
    if fault.family == Disk {
        p.set_load(Load::Full);
        p.sleep(p.failovers(1));
    }
    after_storage_fault(p, &struck);
}

/// Completes an experiment whose fault may have cost the victim data. It returns from its disk to the spares,
/// which lack what it had, while its partners are down.
pub(super) fn after_storage_fault<'a>(p: &mut Planner<'a>, struck: &PlannedFault<'a>) {
    let is_spares = |planned: &&PlannedFault<'_>| planned.target == TargetRule::Role(Role::Spares);
    let spares = p.active.iter().find(is_spares).cloned();
    let Some(kill) = kill(p) else { return after_fault(p) };
    p.enter(ExperimentPart::Checkpoint);
    let partners =
        spares.as_ref().map(|spares| p.inject(spares.fault, TargetRule::Role(Role::Partners)));
    // A store may run on with a disk that has failed. If it has not, there is nothing to kill.
    let may_run_on = struck.fault.family == Disk;
    let restart = may_run_on.then(|| p.optionally(|p| p.inject(kill, TargetRule::FOLLOWER)));
    for fault in spares.iter().chain([struck]).chain(&restart) {
        p.heal(fault);
    }
    if let Some(partners) = &partners {
        p.heal_all_but(partners);
        // A store that relies on the memory of the partners may keep the others waiting for them.
        if p.cluster.tolerates_outage() {
            p.await_ready(Role::Victim);
            p.await_ready(Role::Spares);
        }
        p.set_load(Load::Normal);
        p.await_progress();
        p.require(Condition::Turn(struck.name.clone()), p.patience() * 2);
    }
    p.restore();
    maintain_and_restart(p);
}

/// Completes the present experiment, if it has had a fault.
pub(super) fn after_fault(p: &mut Planner<'_>) {
    if p.last.is_none() {
        return;
    }
    if !p.active.is_empty() || !p.running.is_empty() {
        p.restore();
    }
    if p.has_injected(Membership) {
        test_quorum(p);
    }
    p.enter(ExperimentPart::Ending);
    if let Some(absence) = absence(p).filter(|_| p.cluster.replicas > 2) {
        p.inject(absence, TargetRule::Role(Role::Partners));
        await_writes(p);
        p.recover();
    }
    maintain_and_restart(p);
}

/// Cuts off the largest minority, first with the leader and sometimes without, while the others write. A
/// store that has lost count of its members then serves on both sides.
fn test_quorum(p: &mut Planner<'_>) {
    let is_possible = p.cluster.replicas > 2 && !p.avoided.contains(&Partition);
    let Some(partition) = p.cluster.plain(Partition).filter(|_| is_possible) else { return };
    p.enter(ExperimentPart::Checkpoint);
    p.recover();
    p.aim_at(TargetRule::FOLLOWER);
    let mut minorities = vec![Role::Partners];
    if p.sometimes() {
        minorities.push(Role::Spares);
    }
    for minority in minorities {
        p.inject(partition, TargetRule::Role(minority));
        p.sleep(p.timers.long());
        await_writes(p);
        p.restore();
    }
}

/// Runs the victim's maintenance and restarts it. The leftovers of an interrupted operation may show only then.
fn maintain_and_restart(p: &mut Planner<'_>) {
    p.enter(ExperimentPart::Ending);
    if !p.avoided.contains(&FaultFamily::Operation) {
        p.run_operations(Operation::Delete, Role::Victim);
        p.run_operations(Operation::Maintenance, Role::Victim);
    }
    if let Some(kill) = kill(p) {
        p.inject(kill, TargetRule::FOLLOWER);
    }
    p.finish();
}

/// Waits for a few writes, for which the nodes that are up may first have to elect a leader.
pub(super) fn await_writes(p: &mut Planner<'_>) {
    p.set_load(Load::Normal);
    p.await_progress();
    p.wait([Condition::Writes(FEW_WRITES)], p.failovers(3));
}

/// Returns the fault that stops nodes, unless it would only run into a known finding.
fn kill<'a>(p: &Planner<'a>) -> Option<&'a UsableFault> {
    p.cluster.plain(Crash).filter(|_| !p.avoided.contains(&Crash))
}

/// The same for the fault that keeps the victim's peers away.
fn absence<'a>(p: &Planner<'a>) -> Option<&'a UsableFault> {
    p.cluster.plain(p.cluster.absence()).filter(|fault| !p.avoided.contains(&fault.family))
}
