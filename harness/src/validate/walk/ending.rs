//! The endings of experiments: the fixed steps after a fault that bring its damage to light.
//!
//! Damage hides in three ways. A healthy peer repairs a node that returns. A restart repairs replication
//! that has stopped. And a node serves from its memory what its disk has lost. So the node has to do without
//! its peers, the replicas are compared before anything is restarted, and the node is restarted before the
//! final reads. The analysis counts a fault only if these steps were taken.

use deposed_core::FaultFamily::{self, Crash, Disk};
use deposed_core::Operation;
use deposed_core::scenario::{Condition, Load, Role};

use super::planner::{PlannedFault, Planner};
use crate::validate::cluster::{TargetRule, UsableFault};
use crate::validate::trial::Entry;

/// The writes that show a group of nodes to serve.
const FEW_WRITES: usize = 10;

/// Takes the spares down, if there are any, so that every write needs the victim from now on.
pub(super) fn need_victim(p: &mut Planner<'_>) {
    if let Some(kill) = kill(p).filter(|_| p.cluster.replicas > 2) {
        p.inject(kill, TargetRule::Role(Role::Spares));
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

/// Ends an experiment whose fault may have cost the victim data. It returns from its disk to the spares,
/// which lack what it had, while its partners are down.
pub(super) fn after_storage_fault<'a>(p: &mut Planner<'a>, struck: &PlannedFault<'a>) {
    let is_spares = |it: &&PlannedFault<'_>| it.target == TargetRule::Role(Role::Spares);
    let spares = p.active.iter().find(is_spares).cloned();
    let Some(kill) = kill(p) else { return after_fault(p) };
    let partners = spares.as_ref().map(|_| p.inject(kill, TargetRule::Role(Role::Partners)));
    // A store may run on with a disk that has failed.
    let restart = (struck.fault.family == Disk).then(|| p.inject(kill, TargetRule::FOLLOWER));
    for fault in spares.iter().chain([struck]).chain(&restart) {
        p.heal(fault);
    }
    if let Some(partners) = &partners {
        p.heal_all_but(partners);
        p.await_ready(Role::Victim);
        p.await_ready(Role::Spares);
        await_writes(p);
    }
    p.recover();
    compare(p);
    maintain_and_restart(p, struck);
}

/// Ends the experiment of the last fault, unless that has had its ending.
pub(super) fn after_fault(p: &mut Planner<'_>) {
    let Some(struck) = p.last.clone() else { return };
    if !p.active.is_empty() || !p.running.is_empty() {
        p.recover();
    }
    compare(p);
    if let Some(kill) = kill(p).filter(|_| p.cluster.replicas > 2) {
        p.inject(kill, TargetRule::Role(Role::Partners));
        await_writes(p);
        p.recover();
    }
    maintain_and_restart(p, &struck);
}

/// Waits until the victim has caught up, and then compares the digests of all replicas.
pub(super) fn compare(p: &mut Planner<'_>) {
    if p.cluster.replicas > 1 {
        p.wait([Condition::CaughtUp(Role::Victim)], p.stall_time().unwrap_or(p.patience()));
        p.wait([Condition::Compared], p.failovers(3));
    }
}

/// Runs the victim's maintenance and restarts it. The leftovers of an interrupted operation may show only then.
fn maintain_and_restart(p: &mut Planner<'_>, struck: &PlannedFault<'_>) {
    if !p.avoided.contains(&FaultFamily::Operation) {
        p.run_operations(Operation::Delete, Role::Victim);
        p.run_operations(Operation::Maintenance, Role::Victim);
    }
    if let Some(kill) = kill(p) {
        p.inject(kill, TargetRule::FOLLOWER);
    }
    p.recover();
    compare(p);
    p.entries.push((struck.step, Entry::Experiment { last_step: p.steps.len() - 1 }));
    p.last = None;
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
