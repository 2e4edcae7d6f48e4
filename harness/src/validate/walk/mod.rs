//! Plans a walk: a long scenario that takes a cluster through many faults.
//!
//! A walk is a series of experiments, each of which plays one of the [situations](SITUATIONS). Those that are
//! not about elections get a fixed [`ending`]. Wherever a situation leaves something open, the planner
//! [picks](Planner::pick) the choice that the [`Coverage`] has least of. For example, these three moves show
//! whether a stale log can win an election:
//!
//! ```text
//! partition on leader             a burst of writes at it; a failover; one write at its successor
//! kill on leader, as a swap       so the first leader returns, and never meets the second
//! pause on follower, after recovery
//! ```
//!
//! Twins (Bano et al., 2021) enumerates such sequences of partitions and leaders, and Majumdar and
//! Niksic (POPL 2018) show why a few random ones cover nearly all small cases. Nothing here knows a
//! store or a bug: durations and counts are drawn from wide ranges, scaled by the store's timers.

mod crash_points;
mod damage;
mod ending;
mod long;
mod membership;
mod moves;
mod operations;
mod phase;
mod planner;
mod quorum;
mod storm;

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_analysis::validation::Column;
use deposed_core::scenario::{Condition, Load, Role, Step};
use deposed_core::{ChaCha8Rng, FaultFamily, FaultPlan};

pub(super) use self::damage::FLIP;
use self::moves::Relation;
pub(super) use self::phase::Phase;
use self::planner::Planner;
pub(super) use self::planner::{Walk, log_uniform};
use super::baseline::{CLIENTS_GIVE_UP, LongFault, Subject, name_alone};
use super::cluster::{SizedCluster, TargetRule, UsableFault};
use super::coverage::Coverage;
use super::crash_points::{Row, Site};
use super::timers::Timers;
use crate::campaign::trial::Topic;

/// A situation's name in the coverage, its share of the time, and the function that adds its steps. That
/// adds none if the walk lacks the faults or the nodes for it.
type Situation = (&'static str, f64, fn(&mut Planner<'_>));

/// The situations that end in an election. A defect spoils only some elections, so these need many
/// repetitions, and have walks of their own.
const QUORUM_SITUATIONS: [Situation; 4] = [
    ("succession", 24.0, quorum::succession),
    ("comeback", 12.0, quorum::comeback),
    ("outage", 10.0, quorum::outage),
    ("relay", 18.0, quorum::relay),
];
const SITUATIONS: [Situation; 7] = [
    ("long fault", 20.0, long::any),
    ("mix", 15.0, moves::mix),
    ("crash point", 8.0, crash_points::any_row),
    ("storage fault", 6.0, |p| strike_storage(p, |_| true)),
    ("membership", 10.0, membership::change),
    ("phase under a fault", 18.0, phase::under_fault),
    DAMAGE,
];
const DAMAGE: Situation = ("damage", 6.0, damage::of_a_minority);

/// The time for which every client works before the first fault, which gives the analysis its baseline.
pub(super) const WARM_UP: Duration = Duration::from_secs(2);
/// The writes after which a workload has run alone for long enough. More would only keep its checker busy.
const WRITES_ALONE: usize = 20_000;
/// The writes with which its turn begins. A store that is still stuck on the previous workload must not use it up.
const FIRST_WRITES: usize = 10;

/// The inputs of a walk.
pub(super) struct Request<'a> {
    /// The cluster, with all faults that work on it.
    pub(super) cluster: &'a SizedCluster,
    /// The faults of this walk. One that has no targets here strikes only at crash points.
    pub(super) faults: &'a [UsableFault],
    pub(super) timers: Timers,
    /// The columns of the scorecard that the walk challenges first.
    pub(super) aims: &'a [Column],
    /// The families of faults that a known finding needs.
    pub(super) avoided: &'a BTreeSet<FaultFamily>,
    /// Whether it has only the [`QUORUM_SITUATIONS`].
    pub(super) tests_quorums: bool,
    /// The least number of injections to plan.
    pub(super) injections: usize,
}

/// Plans a walk.
pub(super) fn plan(request: &Request<'_>, coverage: Coverage, rng: &mut ChaCha8Rng) -> Walk {
    let Request { cluster, faults, timers, aims, avoided, tests_quorums, injections } = *request;
    let mut planner = Planner::new((cluster, faults), timers, coverage, rng);
    let p = &mut planner;
    p.avoided.clone_from(avoided);
    let mut situations = Vec::from(QUORUM_SITUATIONS);
    if !tests_quorums {
        situations.extend(SITUATIONS);
        if faults.iter().any(|fault| fault.abilities.needs_orchestrator) {
            situations.push(("orchestrator", 20.0, long::any_of_orchestrator));
        }
    }
    p.sleep(WARM_UP);
    // An idle store shows whether it calms down, but that takes seconds even if it does.
    let watches_quiet = p.sometimes();
    if watches_quiet {
        await_quiet(p);
    }
    for &column in aims {
        challenge(p, column);
        return_to_health(p, watches_quiet);
        // What a short fault has done to a timer shows only once that runs out. A long one has waited.
        let calm = Step::wait(Condition::Time(timers.calm()));
        if !timers.longest.is_zero()
            && p.last.is_some()
            && p.steps().last() != Some(&calm.optional())
        {
            p.sleep(timers.calm());
        }
        ending::after_fault(p);
        p.situation = None;
    }
    let fill = |p: &mut Planner<'_>, count| {
        while p.injections < count
            && let Some(name) = add_situation(p, &situations)
        {
            return_to_health(p, watches_quiet);
            if QUORUM_SITUATIONS.iter().any(|situation| situation.0 == name) {
                p.finish();
            } else {
                ending::after_fault(p);
            }
            p.situation = None;
        }
    };
    // The steps of an upgrade are spread over the first half, so that the walk gets to all of them.
    if let Some(upgrade) = faults.iter().find(|fault| fault.is_upgrade()) {
        for done in 1..=cluster.replicas {
            p.aim_at(TargetRule::Default);
            p.inject(upgrade, TargetRule::Default);
            p.restore();
            p.finish();
            fill(p, injections / 2 * done / cluster.replicas);
        }
    }
    fill(p, injections);
    planner.into_walk("walk", tests_quorums)
}

/// Plans one experiment without faults for each workload, in which only that runs.
pub(super) fn each_alone(
    cluster: &SizedCluster,
    workloads: &[String],
    time: Duration,
    rng: &mut ChaCha8Rng,
) -> Walk {
    let mut planner = Planner::new((cluster, &[]), Timers::default(), Coverage::default(), rng);
    let p = &mut planner;
    for workload in workloads {
        p.count_for(Topic::Baseline, &name_alone(workload));
        p.push(Step::Workloads(vec![workload.clone()]));
        p.wait([Condition::Writes(FIRST_WRITES)], time * 2);
        p.wait([Condition::Time(time), Condition::Writes(WRITES_ALONE)], time * 2);
        p.finish();
    }
    planner.into_walk("contention", false)
}

/// Plans a part of the baseline. Each experiment comes with its name in the coverage.
pub(super) fn baseline(
    cluster: &SizedCluster,
    timers: Timers,
    experiments: &[(String, Subject)],
    avoided: &BTreeSet<FaultFamily>,
    rng: &mut ChaCha8Rng,
) -> Walk {
    let mut planner = Planner::new((cluster, &cluster.faults), timers, Coverage::default(), rng);
    let p = &mut planner;
    p.avoided.clone_from(avoided);
    for (name, experiment) in experiments {
        p.count_for(Topic::Baseline, name);
        match experiment {
            Subject::Minority => {
                p.sleep(WARM_UP);
                membership::replace_minority(p);
                ending::after_fault(p);
            }
            Subject::Long(long) => {
                long::play(p, long, false);
                ending::after_fault(p);
            }
            Subject::ClientLinks { fault, option, target } => {
                let fault = cluster.faults.iter().find(|usable| usable.name == *fault);
                p.sleep(WARM_UP);
                p.aim_at(*target);
                let fault = fault.expect("it is one of the cluster's");
                p.inject_with(fault, *target, option.map(str::to_owned), None);
                p.sleep(CLIENTS_GIVE_UP);
                p.recover();
                p.finish();
            }
            Subject::Orchestrator { fault, target } => {
                let fault = cluster.faults.iter().find(|usable| usable.name == *fault);
                long::of_orchestrator(p, fault.expect("it is one of the cluster's"), *target);
                p.finish();
            }
            Subject::Storage { fault, target } => {
                let fault = cluster.faults.iter().find(|usable| usable.name == *fault);
                p.sleep(WARM_UP);
                ending::strike_storage(p, fault.expect("it is one of the cluster's"), *target);
            }
        }
    }
    planner.into_walk("baseline", true)
}

/// Plans long faults without endings. Each counts as a try at the column of its first part.
pub(super) fn challenges(
    cluster: &SizedCluster,
    timers: Timers,
    faults: &[LongFault],
    rng: &mut ChaCha8Rng,
) -> Walk {
    let mut planner = Planner::new((cluster, &cluster.faults), timers, Coverage::default(), rng);
    let p = &mut planner;
    for fault in faults {
        p.count_for(Topic::Challenge, fault.parts[0].0.title());
        long::challenge(p, fault);
        p.finish();
    }
    planner.into_walk("challenges", true)
}

/// Plans surveys of some sites, and then some rows of the table of crash points. Only the very first of
/// them can be in the first start.
pub(super) fn table<'a>(
    cluster: &'a SizedCluster,
    timers: Timers,
    (surveys, rows): (&[Site<'a>], &[Row<'a>]),
    avoided: &BTreeSet<FaultFamily>,
    rng: &'a mut ChaCha8Rng,
) -> Walk {
    let mut planner = Planner::new((cluster, &cluster.faults), timers, Coverage::default(), rng);
    let p = &mut planner;
    p.avoided.clone_from(avoided);
    p.sleep(WARM_UP);
    surveys.iter().for_each(|&site| crash_points::survey(p, site));
    rows.iter().for_each(|row| crash_points::play_row(p, row));
    planner.into_walk("crash-points", true)
}

/// Plans episodes of a storm until they fill `room`, and returns them with the time that they are expected
/// to take. Returns `None` if the cluster has no such fault.
pub(super) fn storms(
    cluster: &SizedCluster,
    timers: Timers,
    room: Duration,
    avoided: &BTreeSet<FaultFamily>,
    coverage: Coverage,
    rng: &mut ChaCha8Rng,
) -> Option<(Walk, Duration)> {
    let fault = cluster.storm()?;
    let mut planner = Planner::new((cluster, &cluster.faults), timers, coverage, rng);
    let p = &mut planner;
    p.avoided.clone_from(avoided);
    p.situation = Some("storm");
    p.sleep(WARM_UP);
    let first = storm::episode(p, fault);
    let mut time = WARM_UP + first;
    while time + first <= room {
        time += storm::episode(p, fault);
    }
    Some((planner.into_walk("storms", true), time))
}

/// Plans some flips of the table of damage. Returns `None` if the cluster has no fault that flips bits.
pub(super) fn flips(
    cluster: &SizedCluster,
    timers: Timers,
    count: usize,
    coverage: Coverage,
    rng: &mut ChaCha8Rng,
) -> Option<Walk> {
    let fault =
        cluster.faults.iter().find(|fault| fault.name == "corrupt" && !fault.targets.is_empty())?;
    let mut planner = Planner::new((cluster, &cluster.faults), timers, coverage, rng);
    let p = &mut planner;
    p.situation = Some(FLIP);
    p.sleep(WARM_UP);
    for _ in 0..count {
        damage::play(p, fault, Some(FLIP));
    }
    Some(planner.into_walk("damage", true))
}

/// Plans a walk of administrative operations alone. The plan is empty if the store has none.
pub(super) fn only_operations(
    cluster: &SizedCluster,
    time: Duration,
    rng: &mut ChaCha8Rng,
) -> FaultPlan {
    let mut planner =
        Planner::new((cluster, &cluster.faults), Timers::default(), Coverage::default(), rng);
    let p = &mut planner;
    operations::one_after_another(p, time);
    if p.injections == 0 {
        FaultPlan::default()
    } else {
        planner.into_walk("operations", true).faults
    }
}

/// Adds the situation that has had the least of its share of the time, and returns its name if any is possible.
fn add_situation(p: &mut Planner<'_>, all: &[Situation]) -> Option<&'static str> {
    let guess = LongFault::time(p.timers) / 2;
    let weigh = |&(name, share, add): &Situation| {
        (name, share / p.coverage.usual_time(name, guess).as_secs_f64(), add)
    };
    let mut open = Vec::from_iter(all.iter().map(weigh));
    while let Some((name, _, add)) =
        p.pick(Topic::Situation, open.clone(), |situation| (situation.0.into(), situation.1))
    {
        // A situation is counted for whole experiments, and not for an injection.
        p.pending.clear();
        p.situation = Some(name);
        let earlier = p.injections;
        add(p);
        if p.injections > earlier {
            return Some(name);
        }
        open.retain(|situation| situation.0 != name);
    }
    p.situation = None;
    None
}

/// Adds the situation that is most likely to challenge the guarantees in a column.
fn challenge(p: &mut Planner<'_>, column: Column) {
    // A fault on a follower challenges few guarantees.
    let has_leader = p.cluster.can_move_leader;
    let play = |p: &mut Planner<'_>, family, count| {
        long::one_of(p, |long| {
            (long.target != TargetRule::FOLLOWER || !has_leader)
                && long.parts.len() == count
                && long.parts.iter().any(|part| part.0 == family)
        })
    };
    match column {
        Column::Family(FaultFamily::Damage) => _ = add_situation(p, &[DAMAGE]),
        Column::Family(family) => {
            if !play(p, family, 1) {
                moves::make(p, Relation::AfterRecovery, None, |fault, _| fault.family == family);
            } else if family == FaultFamily::Clock {
                // Some guarantees depend on a clock only while its node is away.
                p.finish();
                play(p, family, 2);
            } else {
                // What a node has stored is at stake only if every write needs that node.
                ending::after_fault(p);
                strike_storage(p, |fault| fault.family == family);
            }
        }
        Column::Mixes if play(p, FaultFamily::Clock, 2) => {}
        Column::Mixes => moves::mix(p),
        Column::NoFaults | Column::CrashPoints => {}
    }
}

/// Plays one of the faults of storage that `suits` accepts, if the walk has any.
fn strike_storage(p: &mut Planner<'_>, suits: impl Fn(&UsableFault) -> bool) {
    let target = p.any_node();
    let moves = moves::on(p, target, |fault| fault.strikes_storage() && suits(fault));
    let describe = |(fault, target): &(&UsableFault, _)| (fault.move_name(*target), 1.0);
    if let Some((fault, target)) = p.pick(Topic::Move, moves, describe) {
        ending::strike_storage(p, fault, target);
    }
}

/// Heals what a situation has left, and sometimes relies on the nodes that return.
fn return_to_health(p: &mut Planner<'_>, watches_quiet: bool) {
    if p.active.is_empty() && p.running.is_empty() {
        return;
    }
    let has_returns = p.away() > 0;
    if has_returns && p.cluster.can_move_leader && p.sometimes() {
        p.restore();
        let role = if p.sometimes() { Role::FurthestBehind } else { Role::Returned };
        p.lead(role);
    }
    p.restore();
    if has_returns && watches_quiet && p.sometimes() {
        p.recover();
        await_quiet(p);
    }
}

/// Lets the store idle until its logs are as quiet as they were at the first such wait.
fn await_quiet(p: &mut Planner<'_>) {
    let Some(within) = p.stall_time() else { return };
    p.idle();
    p.wait([Condition::Quiet], within);
    p.set_load(Load::Normal);
}
