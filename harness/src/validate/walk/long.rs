//! The situation in which a fault outlasts every timer, under a load that goes on as usual.

use deposed_core::FaultFamily;
use deposed_core::scenario::Condition;

use deposed_history::disturbance::ControlPlane;

use super::WARM_UP;
use super::moves::{Relation, Work, weight};
use super::planner::Planner;
use crate::campaign::trial::Topic;
use crate::validate::baseline::{LongFault, Part};
use crate::validate::cluster::{TargetRule, UsableFault};

/// The writes through a leader's successor among which each workload of a mix has a few.
const WRITES_AFTER_FAILOVER: usize = 50;

/// Plays one of the baseline's long faults again.
pub(super) fn any(p: &mut Planner<'_>) {
    one_of(p, |_| true);
}

/// Plays one of the long faults that `suits` accepts, and returns whether the walk has any. Unlike in
/// the baseline, every fault of a family gets its turn, and a follower's partition can have any shape.
pub(super) fn one_of(p: &mut Planner<'_>, suits: impl Fn(&LongFault) -> bool) -> bool {
    let mut all = LongFault::all(p.cluster);
    all.retain(|long| {
        suits(long) && long.parts.iter().all(|part| !moves(p, *part, long).is_empty())
    });
    let describe = |long: &LongFault| {
        let takes_node_away = long.parts.iter().any(|part| part.0.is_disruptive());
        (long.name(), weight(long.target != TargetRule::FOLLOWER) * weight(takes_node_away))
    };
    let Some(long) = p.pick(Topic::Parameter, all, describe) else { return false };
    play(p, &long, true);
    true
}

/// Plays a long fault and the calm after it. Unless it `varies`, each family has its plainest fault.
pub(super) fn play(p: &mut Planner<'_>, long: &LongFault, varies: bool) {
    strike(p, long, varies, false);
    end(p, long);
}

/// Plays a long fault, and holds it until the old leader has missed some writes. A failover may take longer than
/// the store's timers suggest, and a fault that ends with it challenges little.
pub(super) fn challenge(p: &mut Planner<'_>, long: &LongFault) {
    strike(p, long, false, true);
    if long.target == TargetRule::LEADER {
        p.wait([Condition::Writes(WRITES_AFTER_FAILOVER)], p.failovers(2));
    }
    end(p, long);
}

/// Plays one of the faults of an orchestrator. While the API server or the operator is away, the leader sometimes
/// goes too, so that the failover is due when they return.
pub(super) fn any_of_orchestrator(p: &mut Planner<'_>) {
    let is_own = |fault: &UsableFault| fault.abilities.needs_orchestrator;
    let targets = [TargetRule::LEADER, TargetRule::FOLLOWER, TargetRule::Default];
    let all =
        Vec::from_iter(targets.into_iter().flat_map(|target| super::moves::on(p, target, is_own)));
    let describe = |&(fault, target): &(&UsableFault, _)| {
        (fault.move_name(target), weight(target == TargetRule::LEADER))
    };
    let Some((fault, target)) = p.pick(Topic::Move, all, describe) else { return };
    if fault.lingers() && p.coin() {
        p.inject(fault, target);
        super::moves::make(p, Relation::Overlap, Some(Work::Moment), |other, target| {
            other.family.is_disruptive() && target == TargetRule::LEADER
        });
        p.sleep(p.timers.long());
    } else {
        of_orchestrator(p, fault, target);
    }
}

/// Plays a fault of an orchestrator to its end, or for longer than every timer, and then the calm after it.
pub(super) fn of_orchestrator<'a>(p: &mut Planner<'a>, fault: &'a UsableFault, target: TargetRule) {
    p.sleep(WARM_UP);
    p.aim_at(target);
    let injection = p.inject(fault, target);
    if fault.is_event {
        p.await_replacement(&injection);
    } else {
        p.sleep(p.timers.long());
        p.await_progress();
    }
    p.restore();
    p.sleep(p.timers.calm());
}

/// If it `repeats`, the cut of a host takes turns with that of a member, since they challenge different guarantees.
fn strike(p: &mut Planner<'_>, long: &LongFault, varies: bool, repeats: bool) {
    // The clients need a moment to take their locks again after the experiment before.
    p.sleep(WARM_UP);
    p.aim_at(long.target);
    for &(family, skew) in &long.parts {
        let mut moves = moves(p, (family, skew), long);
        if !varies || long.parts.len() > 1 {
            // A leader that only its peers have lost may keep its lease in the API server, and is then not replaced.
            let cuts_host =
                |fault: &UsableFault| fault.effect.control_plane == ControlPlane::HostCutOff;
            moves.sort_by_key(|&(fault, _)| (!cuts_host(fault), !fault.is_plain()));
            moves.retain(|&(_, target)| target == long.target);
            let takes_turns = repeats && moves.first().is_some_and(|&(fault, _)| cuts_host(fault));
            moves.truncate(1 + usize::from(takes_turns));
        }
        let describe = |(fault, target): &(&UsableFault, _)| (fault.move_name(*target), 1.0);
        let Some((fault, target)) = p.pick(Topic::Move, moves, describe) else { continue };
        let option = skew.and_then(|skew| p.timers.option(skew));
        let injection = match option {
            None if varies && family == FaultFamily::Membership => p.inject(fault, target),
            option => p.inject_with(fault, target, option, None),
        };
        // A removal and a return both go on in the background.
        if family == FaultFamily::Membership {
            p.wait([Condition::Fired(injection.name.clone())], p.failovers(4));
            p.running.push(injection.name);
        }
    }
    p.sleep(p.timers.long());
    p.await_progress();
}

fn end(p: &mut Planner<'_>, long: &LongFault) {
    // A machine wakes up before its network does, and so acts for a moment on what it knew before.
    let sleeper =
        p.active.iter().find(|planned| planned.fault.family == FaultFamily::Suspend).cloned();
    if let Some(sleeper) = sleeper.filter(|_| long.parts.len() > 1) {
        p.heal(&sleeper);
        p.sleep(WARM_UP);
    }
    while let Some(latest) = p.active.last().cloned() {
        p.heal(&latest);
    }
    p.restore();
    p.sleep(p.timers.calm());
}

/// Returns the moves that can be one part of a long fault.
fn moves<'a>(p: &Planner<'a>, part: Part, long: &LongFault) -> Vec<(&'a UsableFault, TargetRule)> {
    let mut moves = Vec::new();
    for fault in p.faults.iter().filter(|usable| long.can_use(usable, part)) {
        moves.push((fault, long.target));
        if long.target == TargetRule::FOLLOWER {
            let cuts = fault
                .targets
                .iter()
                .filter(|rule| matches!(rule, TargetRule::Link | TargetRule::Shape(_)));
            moves.extend(cuts.map(|&target| (fault, target)));
        }
    }
    moves
}
