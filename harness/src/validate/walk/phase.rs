//! The phases of a node's life in which a fault does most harm, and the steps that bring each about.

use deposed_core::FaultFamily::{Clock, Crash, Disk, Packets, Partition};
use deposed_core::Operation;
use deposed_core::scenario::{Condition, Load, Role};
use rand::seq::IteratorRandom;

use super::ending;
use super::moves::{self, weight};
use super::planner::{PlannedFault, Planner};
use crate::campaign::trial::Topic;
use crate::validate::cluster::{SizedCluster, TargetRule, UsableFault};

/// The number of writes in which a node is expected to show its background work.
const WORK: usize = 2000;

/// A period in the life of one node, the victim, in which it does something that it rarely does.
#[derive(Debug, Clone, Copy)]
pub(in crate::validate) enum Phase<'a> {
    /// It starts for the very first time. Only the setup brings that about.
    FirstStart,
    /// It does its background work under a full load.
    Serving,
    /// It starts after a short absence.
    Restart,
    /// It starts after so long an absence that it needs a snapshot.
    CatchUp,
    /// It needs a snapshot after a partition. Unlike one that starts, it takes commands meanwhile.
    Reconnect,
    /// It follows while the leader is replaced.
    Election,
    /// It leads, is cut off, and learns of its successor.
    StepDown,
    /// It runs an administrative operation. On an idle store, no later write covers up a loss.
    Operation { fault: &'a UsableFault, idle: bool },
}

impl<'a> Phase<'a> {
    /// Returns the phases that can be brought about on a cluster.
    pub(in crate::validate) fn all(cluster: &'a SizedCluster) -> Vec<Self> {
        let [can_kill, can_cut] = [Crash, Partition].map(|family| cluster.plain(family).is_some());
        let is_replicated = cluster.replicas > 1;
        let can_elect = cluster.can_move_leader;
        let possible = [
            (Self::Serving, true),
            (Self::Restart, can_kill),
            (Self::CatchUp, can_kill && is_replicated),
            (Self::Reconnect, can_cut && is_replicated),
            (
                Self::Election,
                cluster.plain(cluster.absence()).is_some() && can_elect && cluster.replicas > 2,
            ),
            (Self::StepDown, can_cut && can_elect),
        ];
        let mut all =
            Vec::from_iter(possible.into_iter().filter(|entry| entry.1).map(|entry| entry.0));
        for fault in &cluster.faults {
            if fault.operation.is_some() && fault.targets != [TargetRule::Default] {
                all.extend([false, true].map(|idle| Self::Operation { fault, idle }));
            }
        }
        all
    }

    /// Returns the roles in which a node can enter the phase.
    pub(in crate::validate) fn roles(
        self,
        cluster: &SizedCluster,
    ) -> impl Iterator<Item = TargetRule> + use<> {
        let (follower, leader) = match self {
            Self::Serving | Self::Restart => (true, true),
            Self::FirstStart | Self::CatchUp | Self::Reconnect | Self::Election => (true, false),
            Self::StepDown => (false, true),
            Self::Operation { fault, .. } => (fault.targets.contains(&TargetRule::FOLLOWER), true),
        };
        let leader = (leader && cluster.can_move_leader).then_some(TargetRule::LEADER);
        follower.then_some(TargetRule::FOLLOWER).into_iter().chain(leader)
    }

    pub(in crate::validate) fn name(self) -> String {
        match self {
            Self::FirstStart => "first start".into(),
            Self::Serving => "serving".into(),
            Self::Restart => "restart".into(),
            Self::CatchUp => "catch-up".into(),
            Self::Reconnect => "reconnect".into(),
            Self::Election => "election".into(),
            Self::StepDown => "step-down".into(),
            Self::Operation { fault, idle: false } => fault.name.clone(),
            Self::Operation { fault, idle: true } => format!("{}-idle", fault.name),
        }
    }

    /// Takes a new victim through the phase. `strike` adds a fault at its start. If that waits for a
    /// crash point, the phase ends when it fires. With `needs_victim`, the spares are down by then, unless
    /// the phase takes an election.
    pub(super) fn bring_about(
        self,
        p: &mut Planner<'a>,
        target: TargetRule,
        needs_victim: bool,
        strike: impl FnOnce(&mut Planner<'a>) -> PlannedFault<'a>,
    ) -> PlannedFault<'a> {
        p.aim_at(target);
        let cluster = p.cluster;
        let plain = |family| cluster.plain(family).expect("the phase is possible");
        let absence = p.prepare(|p| self.prepare(p, target, needs_victim));
        let fault = strike(p);
        match (self, absence) {
            (_, Some(absence)) => {
                p.heal(&absence);
                p.wait_unless_fired(&fault, Condition::Ready(Role::Victim), p.patience());
                p.wait_unless_fired(&fault, Condition::CaughtUp(Role::Victim), p.failovers(3));
            }
            (Self::Election, _) => {
                p.optionally(|p| {
                    p.inject(plain(cluster.absence()), TargetRule::Role(Role::Successor))
                });
                p.wait_unless_fired(&fault, Condition::Failover, p.failovers(3));
            }
            (Self::StepDown, _) => {
                let cut = p.optionally(|p| p.inject(plain(Partition), target));
                p.wait_unless_fired(&fault, Condition::Failover, p.failovers(3));
                p.heal(&cut);
            }
            (Self::Operation { fault: operation, .. }, _) => {
                // The fault may well make the operation fail.
                let running = p.optionally(|p| p.inject(operation, target));
                p.wait_unless_fired(&fault, Condition::Done(running.name), p.failovers(2));
            }
            _ => {
                p.set_load(Load::Full);
                // A slow store must get through some work too.
                p.wait_unless_fired(&fault, Condition::Writes(WORK / 10), p.patience());
                p.wait_unless_fired(&fault, Condition::Writes(WORK), p.failovers(3));
            }
        }
        // A store does some of its work after it has answered.
        let time = p.timers.failover / 2;
        p.wait_unless_fired(&fault, Condition::Time(time), time * 2);
        p.last = Some(fault.clone());
        fault
    }

    /// Takes the steps before the phase begins. Returns the fault that keeps the victim away, if any.
    fn prepare(
        self,
        p: &mut Planner<'a>,
        target: TargetRule,
        needs_victim: bool,
    ) -> Option<PlannedFault<'a>> {
        let kill = p.cluster.plain(Crash);
        let absence = match self {
            Self::Restart | Self::CatchUp => kill?,
            // Connections that merely stall deliver what a node has missed, and those that are reset do not.
            Self::Reconnect => {
                let cuts = p
                    .cluster
                    .faults
                    .iter()
                    .filter(|fault| fault.family == Partition && fault.is_plain());
                cuts.choose(p.rng)?
            }
            Self::Operation { fault, idle } => {
                // An operation that only a leader takes may be a handover, which needs all nodes.
                if needs_victim && fault.targets.contains(&TargetRule::FOLLOWER) {
                    ending::need_victim(p);
                    ending::await_writes(p);
                }
                // The operation needs something to work on: maintenance both garbage and live data.
                let earlier: &[_] = match fault.operation {
                    Some(Operation::Maintenance) => {
                        &[Operation::Load, Operation::Delete, Operation::Load]
                    }
                    Some(Operation::Delete) => &[Operation::Load],
                    _ => &[],
                };
                earlier
                    .iter()
                    .for_each(|&kind| p.optionally(|p| p.run_operations(kind, Role::Victim)));
                if idle {
                    p.idle();
                }
                return None;
            }
            Self::Serving if needs_victim => {
                ending::need_victim(p);
                ending::await_writes(p);
                return None;
            }
            Self::FirstStart | Self::Serving | Self::Election | Self::StepDown => return None,
        };
        let absence = p.inject(absence, target);
        match self {
            Self::Restart if p.cluster.replicas == 1 => {}
            Self::Restart => ending::await_writes(p),
            _ => p.outrun_log(),
        }
        p.set_load(Load::Normal);
        if needs_victim {
            ending::need_victim(p);
        }
        Some(absence)
    }
}

/// The situation in which a node goes through a phase with a failing disk, a bad network or a wrong
/// clock. Faults that stop the node strike at crash points instead.
pub(super) fn under_fault(p: &mut Planner<'_>) {
    let mut meetings = Vec::new();
    for (fault, _) in moves::on(p, TargetRule::FOLLOWER, UsableFault::leaves_machine_up) {
        let suits = |phase: &Phase<'_>| match phase {
            Phase::Serving => false,
            // These begin when a partition ends, which a second one would prevent.
            Phase::Reconnect | Phase::StepDown if fault.family == Partition => false,
            _ => matches!(fault.family, Disk | Partition | Packets | Clock),
        };
        meetings
            .extend(Phase::all(p.cluster).into_iter().filter(suits).map(|phase| (fault, phase)));
    }
    // Starts and operations are quick. On an idle store, no client's write runs into the fault first.
    let describe = |&(fault, phase): &(&UsableFault, Phase<'_>)| {
        let kind = if fault.family == Partition { Partition.title() } else { &fault.name };
        let is_quick = matches!(phase, Phase::Restart | Phase::Operation { idle: true, .. });
        (format!("{} under {kind}", phase.name()), weight(is_quick))
    };
    let Some((fault, phase)) = p.pick(Topic::Pair, meetings, describe) else { return };
    let choice = std::mem::take(&mut p.pending);
    let Some(role) = phase.roles(p.cluster).choose(p.rng) else { return };
    let is_of_storage = fault.family == Disk;
    let struck = phase.bring_about(p, role, is_of_storage, |p| {
        p.pending = choice;
        p.inject(fault, TargetRule::FOLLOWER)
    });
    p.sleep_a_while();
    if is_of_storage {
        ending::after_storage_fault(p, &struck);
    }
}
