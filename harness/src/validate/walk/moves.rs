//! The moves of a walk: a fault on a target, in some relation to the move before, and the work that
//! the cluster does meanwhile.
//!
//! Under an even load a majority always outgrows a leader that is cut off, and later writes cover up
//! what a fault has lost. So the load varies as much as the faults do.

use std::collections::BTreeSet;

use deposed_core::FaultFamily;
use deposed_core::scenario::{Condition, Load, Role};
use rand::seq::IndexedRandom;

use super::planner::{PlannedFault, Planner};
use crate::campaign::trial::Topic;
use crate::validate::cluster::{TargetRule, UsableFault};

/// The weight of what matters most to a replicated store: the faults that take nodes away, and the
/// leader as their target. Everything else has the weight 1.
const PREFERRED: f64 = 4.0;

/// The way in which a move follows the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// Everything is healed, and the store has served again.
    AfterRecovery,
    /// The earlier faults are healed, but the store gets no time to recover.
    AtOnce,
    /// The earlier faults stay.
    Overlap,
    /// The earlier faults are healed just after this one is injected, so that the nodes which return
    /// never meet those which leave.
    Swap,
}

/// The things that the cluster can do while a fault lasts.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    /// Nothing in particular, for less time than an election takes.
    Moment,
    /// A few writes, and then only reads.
    FewWrites,
    Writes,
    ManyWrites,
    /// As many writes as it takes to force a snapshot, and the store's own bulk load.
    Snapshot,
    /// This load, for about as long as a timer.
    Time(Load),
}

/// Each kind of work with its weight.
const WORK: [(Work, f64); 9] = [
    (Work::Moment, 10.0),
    (Work::FewWrites, 12.0),
    (Work::Writes, 12.0),
    (Work::ManyWrites, 4.0),
    (Work::Snapshot, 1.0),
    (Work::Time(Load::Normal), 6.0),
    (Work::Time(Load::Large), 2.0),
    (Work::Time(Load::Reads), 2.0),
    (Work::Time(Load::Idle), 1.0),
];

pub(super) const fn weight(is_preferred: bool) -> f64 {
    if is_preferred { PREFERRED } else { 1.0 }
}

/// The situation of any faults, in any relation to each other.
pub(super) fn mix(p: &mut Planner<'_>) {
    if make(p, Relation::AfterRecovery, None, |_, _| true) {
        while !p.sometimes() && make_close(p) {}
    }
}

/// Makes further moves without a recovery in between, one on average.
pub(super) fn carry_on(p: &mut Planner<'_>) {
    while p.coin() && make_close(p) {}
}

fn make_close(p: &mut Planner<'_>) -> bool {
    let mut relations = vec![Relation::AtOnce, Relation::Overlap, Relation::Swap];
    relations.retain(|&relation| !possible(p, relation).is_empty());
    let relation = relations.choose(p.rng).copied();
    relation.is_some_and(|relation| make(p, relation, None, |_, _| true))
}

/// Makes one of the possible moves that `allows` accepts, and returns whether there was any. Without
/// `work`, that is picked too.
pub(super) fn make(
    p: &mut Planner<'_>,
    relation: Relation,
    work: Option<Work>,
    allows: impl Fn(&UsableFault, TargetRule) -> bool,
) -> bool {
    let mut moves = possible(p, relation);
    moves.retain(|&(fault, target)| allows(fault, target));
    let Some((fault, target)) = pick(p, relation, moves) else { return false };
    if relation == Relation::AtOnce {
        p.heal_where(|planned| !planned.fault.lingers());
        p.sleep_briefly();
    }
    p.aim_at(target);
    // A leader that is cut off takes writes that nobody else gets, and keeps them if few follow.
    let isolates_leader = fault.family == FaultFamily::Partition && target == TargetRule::LEADER;
    let is_quiet = matches!(work, Some(Work::FewWrites | Work::Time(Load::Reads)));
    let has_burst = isolates_leader && if is_quiet { !p.sometimes() } else { p.coin() };
    if is_quiet || has_burst {
        p.set_load(Load::Idle);
    } else if relation == Relation::AfterRecovery && p.coin() {
        let load = if p.sometimes() { Load::Idle } else { Load::Full };
        p.set_load(load);
    }
    // What follows closely on another fault may find no node or no leader to strike.
    let injection = match relation {
        Relation::AfterRecovery => p.inject(fault, target),
        _ => p.optionally(|p| p.inject(fault, target)),
    };
    if has_burst {
        p.set_load(Load::Burst(Role::Victim));
    }
    if relation == Relation::Swap {
        p.heal_where(|planned| !planned.fault.lingers() && planned.name != injection.name);
    }
    keep_active(p, &injection, work, has_burst);
    true
}

/// Picks one of some moves: first its family, for what came before, and then its fault and target.
pub(super) fn pick<'a>(
    p: &mut Planner<'a>,
    relation: Relation,
    mut moves: Vec<(&'a UsableFault, TargetRule)>,
) -> Option<(&'a UsableFault, TargetRule)> {
    let last = p
        .last
        .as_ref()
        .map(|planned| format!("{:?} on {}", planned.fault.family, planned.target.name()));
    let families = BTreeSet::from_iter(moves.iter().map(|(fault, _)| fault.family));
    let family = p.pick(Topic::Pair, families, |family| {
        let name = format!("{}, {relation:?}: {family:?}", last.as_deref().unwrap_or("Start"));
        (name, weight(family.is_disruptive()))
    })?;
    moves.retain(|(fault, _)| fault.family == family);
    p.pick(Topic::Move, moves, |&(fault, target)| {
        (fault.move_name(target), weight(target == TargetRule::LEADER))
    })
}

/// Returns each fault of the walk that `suits` on one target.
pub(super) fn on<'a>(
    p: &Planner<'a>,
    target: TargetRule,
    suits: impl Fn(&UsableFault) -> bool,
) -> Vec<(&'a UsableFault, TargetRule)> {
    let faults = p.faults.iter().filter(|fault| fault.targets.contains(&target) && suits(fault));
    faults.map(|fault| (fault, target)).collect()
}

/// Returns the moves that can follow the active faults. Damage and changes of membership take long,
/// so they have situations of their own.
fn possible<'a>(p: &Planner<'a>, relation: Relation) -> Vec<(&'a UsableFault, TargetRule)> {
    let is_quick = |fault: &&UsableFault| {
        !matches!(fault.family, FaultFamily::Damage | FaultFamily::Membership)
    };
    let faults = p.faults.iter().filter(is_quick);
    let all = faults.flat_map(|fault| fault.targets.iter().map(move |&target| (fault, target)));
    all.filter(|&(fault, target)| is_possible(p, relation, fault, target)).collect()
}

fn is_possible(
    p: &Planner<'_>,
    relation: Relation,
    fault: &UsableFault,
    target: TargetRule,
) -> bool {
    let needs_earlier = target == TargetRule::SameNode;
    let Some(last) = p.last.as_ref().filter(|_| relation != Relation::AfterRecovery) else {
        return relation == Relation::AfterRecovery && !needs_earlier;
    };
    if fault.abilities.needs_healthy_cluster || last.fault.abilities.needs_healthy_cluster {
        return false;
    }
    if relation != Relation::AtOnce && !p.is_tolerated(fault, target) {
        return false;
    }
    let has_place = match target {
        // A process that is stopped, or whose disk is replaced, cannot take a second fault.
        TargetRule::SameNode => {
            (last.fault.abilities.hits_links || last.fault.abilities.needs_crash_point)
                && matches!(last.target, TargetRule::Node(_))
                && last.fault.family != fault.family
                && relation == Relation::Overlap
        }
        TargetRule::Followers | TargetRule::Majority | TargetRule::All => {
            p.has_majority() && p.active.iter().all(|planned| !planned.fault.needs_own_node())
        }
        _ => p.has_majority(),
    };
    match relation {
        Relation::AfterRecovery | Relation::AtOnce => {
            !needs_earlier && p.active.iter().any(|planned| !planned.fault.lingers())
        }
        Relation::Overlap => has_place && p.active.len() + p.running.len() > 0,
        Relation::Swap => has_place && p.away() > 0 && fault.family.is_disruptive(),
    }
}

/// Lets the cluster spend some time with a fault. After a burst, it waits for the successor first.
pub(super) fn keep_active(
    p: &mut Planner<'_>,
    of: &PlannedFault<'_>,
    work: Option<Work>,
    has_burst: bool,
) {
    let PlannedFault { fault, target, .. } = *of;
    if fault.is_event && fault.abilities.needs_orchestrator {
        return p.await_replacement(of);
    }
    if fault.is_event {
        // Otherwise the next move finds the operation under way.
        if !p.sometimes() {
            p.wait([Condition::Done(of.name.clone())], p.failovers(2));
        }
        return;
    }
    // Without a majority there is no election and no write to wait for.
    if !p.has_majority() && p.cluster.replicas != 2 {
        return if p.sometimes() { p.sleep_a_while() } else { p.sleep_briefly() };
    }
    let describe = |&(work, weight): &_| (format!("{:?}: {work:?}", fault.family), weight);
    let work = work.or_else(|| p.pick(Topic::Parameter, WORK, describe).map(|(work, _)| work));
    p.credit(of);
    let deposes = fault.family.is_disruptive() && target == TargetRule::LEADER;
    if deposes && (has_burst || !matches!(work, Some(Work::Moment))) {
        p.wait([Condition::Failover], p.failovers(2));
    }
    match work {
        None | Some(Work::Moment) => p.sleep_briefly(),
        Some(Work::FewWrites) => {
            let count = p.count(1, 5);
            p.set_load(Load::Writes(count));
            p.await_progress();
            p.wait([Condition::Drained], p.failovers(2));
            p.set_load(Load::Reads);
            p.sleep_briefly();
        }
        Some(Work::Writes) => p.write(Load::Normal, 3, 100),
        Some(Work::ManyWrites) => p.write(Load::Full, 100, 3000),
        Some(Work::Snapshot) => p.outrun_log(),
        Some(Work::Time(load)) => {
            p.set_load(load);
            p.sleep_a_while();
        }
    }
}
