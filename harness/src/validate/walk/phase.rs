//! The phases of a node's life in which a fault does most harm, and the steps that bring each about.

use deposed_core::FaultFamily::{Clock, Crash, Disk, Packets, Partition};
use deposed_core::Operation;
use deposed_core::scenario::{Condition, Load, Role};
use rand::seq::IteratorRandom;

use super::moves::{self, weight};
use super::operations;
use super::planner::{Injection, Planner};
use crate::validate::layout::{Fault, Layout, Target};
use crate::validate::trial::Topic;

/// The least number of writes in which a node is expected to show its background work.
const WORK_MIN: usize = 200;

/// A period in the life of one node, the victim, in which it does something that it rarely does.
#[derive(Debug, Clone, Copy)]
pub(in crate::validate) enum Phase<'a> {
    /// It does its background work under a full load, as a follower or as the leader.
    Serving(Target),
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
    Operation { fault: &'a Fault, idle: bool },
}

impl<'a> Phase<'a> {
    /// Returns the phases that can be brought about on a cluster.
    pub(in crate::validate) fn all(layout: &'a Layout) -> Vec<Self> {
        let [can_kill, can_cut] = [Crash, Partition].map(|family| layout.plain(family).is_some());
        let (is_replicated, can_elect) = (layout.replicas > 1, layout.can_move_leader);
        let possible = [
            (Self::Serving(Target::FOLLOWER), true),
            (Self::Serving(Target::LEADER), can_elect),
            (Self::Restart, can_kill),
            (Self::CatchUp, can_kill && is_replicated),
            (Self::Reconnect, can_cut && is_replicated),
            (Self::Election, can_kill && can_elect && layout.replicas > 2),
            (Self::StepDown, can_cut && can_elect),
        ];
        let mut all = Vec::from_iter(possible.into_iter().filter(|it| it.1).map(|it| it.0));
        for fault in &layout.faults {
            if fault.operation.is_some() && fault.targets != [Target::Default] {
                all.extend([false, true].map(|idle| Self::Operation { fault, idle }));
            }
        }
        all
    }

    /// Returns the phase of a node that acknowledges writes.
    pub(in crate::validate) const fn taking_writes(layout: &Layout) -> Self {
        Self::Serving(if layout.can_move_leader { Target::LEADER } else { Target::FOLLOWER })
    }

    pub(in crate::validate) fn name(self) -> String {
        match self {
            Self::Serving(Target::LEADER) => "leading".into(),
            Self::Serving(_) => "serving".into(),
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
    /// crash point, the phase ends when it fires.
    pub(super) fn bring_about(
        self,
        p: &mut Planner<'a>,
        strike: impl FnOnce(&mut Planner<'a>) -> Injection<'a>,
    ) -> Injection<'a> {
        let target = match self {
            Self::Serving(target) => target,
            Self::StepDown => Target::LEADER,
            Self::Election => Target::FOLLOWER,
            Self::Operation { fault, .. } if fault.targets.len() == 1 => fault.targets[0],
            _ => p.any_node(),
        };
        p.aim_at(target);
        let layout = p.layout;
        let plain = |family| layout.plain(family).expect("the phase is possible");
        let absence = self.prepare(p, target);
        let fault = strike(p);
        match (self, absence) {
            (_, Some(absence)) => {
                p.heal(&absence);
                p.wait_unless_fired(&fault, Condition::Ready(Role::Victim), p.patience());
            }
            (Self::Election, _) => {
                p.inject(plain(Crash), Target::Role(Role::Successor));
                p.wait_unless_fired(&fault, Condition::Failover, p.failovers(3));
            }
            (Self::StepDown, _) => {
                let cut = p.inject(plain(Partition), target);
                p.wait_unless_fired(&fault, Condition::Failover, p.failovers(3));
                p.heal(&cut);
            }
            (Self::Operation { fault: operation, .. }, _) => {
                let running = p.inject(operation, target);
                p.wait_unless_fired(&fault, Condition::Done(running.name), p.failovers(2));
            }
            _ => {
                p.set_load(Load::Full);
                // A sweep ends where nothing fires, so a slow store must get through some work too.
                p.wait_unless_fired(&fault, Condition::Writes(WORK_MIN), p.patience());
                let count = p.count(WORK_MIN, 10 * WORK_MIN);
                p.wait_unless_fired(&fault, Condition::Writes(count), p.failovers(3));
            }
        }
        // A store does some of its work after it has answered.
        let time = p.time(0.1, 0.5);
        p.wait_unless_fired(&fault, Condition::Time(time), time * 2);
        p.last = Some(fault.clone());
        fault
    }

    /// Takes the steps before the phase begins. Returns the fault that keeps the victim away, if any.
    fn prepare(self, p: &mut Planner<'a>, target: Target) -> Option<Injection<'a>> {
        let kill = p.layout.plain(Crash);
        let absence = match self {
            Self::Restart | Self::CatchUp => kill?,
            // Connections that merely stall deliver what a node has missed, and those that are reset do not.
            Self::Reconnect => {
                let cuts =
                    p.layout.faults.iter().filter(|it| it.family == Partition && it.is_plain());
                cuts.choose(p.rng)?
            }
            Self::Operation { fault, idle } => {
                if idle {
                    p.idle();
                }
                // The operation needs something to work on.
                for earlier in [Operation::Load, Operation::Delete] {
                    if Some(earlier) < fault.operation && (idle || p.coin()) {
                        p.run_operations(earlier, Role::Victim);
                    }
                }
                return None;
            }
            Self::Serving(_) | Self::Election | Self::StepDown => return None,
        };
        let absence = p.inject(absence, target);
        match self {
            Self::Restart if p.layout.replicas == 1 => {}
            Self::Restart => p.write(Load::Normal, 1, 30),
            _ => p.outrun_log(),
        }
        p.set_load(Load::Normal);
        // With the spares down, a later swap makes the victim's own data decide.
        if let Some(kill) = kill.filter(|_| p.layout.replicas > 2 && p.sometimes()) {
            p.inject(kill, Target::Role(Role::Spares));
        }
        Some(absence)
    }
}

/// The situation in which a node goes through a phase with a failing disk, a bad network or a wrong
/// clock. Faults that stop the node strike at crash points instead.
pub(super) fn under_fault(p: &mut Planner<'_>) {
    let mut meetings = Vec::new();
    for (fault, _) in moves::on(p, Target::FOLLOWER, Fault::leaves_machine_up) {
        let suits = |phase: &Phase<'_>| match phase {
            Phase::Serving(_) => false,
            // The phase needs the network for itself.
            Phase::Reconnect | Phase::StepDown if fault.holds_network() => false,
            _ => matches!(fault.family, Disk | Partition | Packets | Clock),
        };
        meetings.extend(Phase::all(p.layout).into_iter().filter(suits).map(|it| (fault, it)));
    }
    // Starts and operations are quick. On an idle store, no client's write runs into the fault first.
    let describe = |&(fault, phase): &(&Fault, Phase<'_>)| {
        let kind = if fault.family == Partition { Partition.title() } else { &fault.name };
        let is_quick = matches!(phase, Phase::Restart | Phase::Operation { idle: true, .. });
        (format!("{} under {kind}", phase.name()), weight(is_quick))
    };
    let Some((fault, phase)) = p.deal(Topic::Pair, meetings, describe) else { return };
    let choice = std::mem::take(&mut p.pending);
    phase.bring_about(p, |p| {
        p.pending = choice;
        p.inject(fault, Target::FOLLOWER)
    });
    match phase {
        Phase::Operation { .. } => operations::use_again(p),
        _ => p.sleep_a_while(),
    }
}
