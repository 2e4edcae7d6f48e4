//! Plans a walk: a long scenario that takes a cluster through many faults.
//!
//! A walk is a series of [situations](SITUATIONS), each of which leads away from a healthy cluster and
//! back to it. Wherever a situation leaves something open, the planner [deals](Planner::deal) the
//! choice that the [`Ledger`] has least of. For example, these three moves show whether a stale log can
//! win an election:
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
mod long;
mod membership;
mod moves;
mod operations;
mod phase;
mod planner;
mod quorum;

use std::time::Duration;

use deposed_analysis::validation::Column;
use deposed_core::scenario::{Condition, Load, Role, Step};
use deposed_core::{ChaCha8Rng, FaultFamily, FaultPlan};
use deposed_nemeses::Usage;

use self::moves::Relation;
pub(super) use self::phase::Phase;
use self::planner::Planner;
pub(super) use self::planner::{Walk, log_uniform};
use super::floor::LongFault;
use super::layout::{Fault, Layout, Target};
use super::ledger::Ledger;
use super::timers::Timers;
use super::trial::{Entry, Topic};

/// A situation's name in the ledger, its share of the time, and the function that adds its steps. That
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
const SITUATIONS: [Situation; 6] = [
    ("long fault", 20.0, long::any),
    ("mix", 15.0, moves::mix),
    ("crash point", 20.0, crash_points::any),
    ("membership", 10.0, membership::change),
    ("phase under a fault", 18.0, phase::under_fault),
    DAMAGE,
];
const DAMAGE: Situation = ("damage", 12.0, damage::of_a_minority);
/// One more for the walks that sweep. It ends once the store has been killed at every point.
const SWEEP: Situation = ("sweep", 50.0, crash_points::sweep);

/// The time for which every client works before the first fault, which gives the analysis its baseline.
const WARM_UP: Duration = Duration::from_secs(2);

/// The inputs of a walk.
pub(super) struct Request<'a> {
    /// The cluster, with all faults that work on it.
    pub(super) layout: &'a Layout,
    /// The faults of this walk. One that has no targets here strikes only at crash points.
    pub(super) faults: &'a [Fault],
    pub(super) timers: Timers,
    /// The columns of the scorecard that the walk challenges first.
    pub(super) aims: &'a [Column],
    pub(super) sweeps: bool,
    /// Whether it has only the [`QUORUM_SITUATIONS`].
    pub(super) tests_quorums: bool,
    /// The least number of injections to plan.
    pub(super) injections: usize,
}

/// Plans a walk.
pub(super) fn plan(request: &Request<'_>, ledger: Ledger, rng: &mut ChaCha8Rng) -> Walk {
    let Request { layout, faults, timers, aims, sweeps, tests_quorums, injections } = *request;
    let mut planner = Planner::new((layout, faults), timers, ledger, rng);
    let p = &mut planner;
    let mut situations = Vec::from(QUORUM_SITUATIONS);
    if !tests_quorums {
        situations.extend(SITUATIONS.into_iter().chain(sweeps.then_some(SWEEP)));
        crash_points::interrupt_first_start(p);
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
        if !timers.longest.is_zero() && p.steps.last() != Some(&calm) {
            p.steps.push(calm);
        }
    }
    let fill = |p: &mut Planner<'_>, count| {
        let is_fault = |step: &&Step| matches!(step, Step::Inject { .. });
        while p.steps.iter().filter(is_fault).count() < count && add_situation(p, &situations) {
            return_to_health(p, watches_quiet);
        }
    };
    // The steps of an upgrade are spread over the first half, so that the walk gets to all of them.
    if let Some(upgrade) = faults.iter().find(|fault| fault.usage == Usage::Series) {
        for done in 1..=layout.replicas {
            p.aim_at(Target::Default);
            p.inject(upgrade, Target::Default);
            p.recover();
            fill(p, injections / 2 * done / layout.replicas);
        }
    }
    fill(p, injections);
    planner.into_walk("walk", !tests_quorums)
}

/// Plans a part of the floor. Each long fault comes with its name in the ledger.
pub(super) fn floor(
    layout: &Layout,
    timers: Timers,
    faults: &[(String, LongFault)],
    rng: &mut ChaCha8Rng,
) -> Walk {
    let mut planner = Planner::new((layout, &layout.faults), timers, Ledger::default(), rng);
    let p = &mut planner;
    p.sleep(WARM_UP);
    for (name, long) in faults {
        p.pending.push(Entry::Choice { topic: Topic::Floor, name: name.clone() });
        long::play(p, long, false);
    }
    planner.into_walk("floor", false)
}

/// Plans a walk of administrative operations alone. The plan is empty if the store has none.
pub(super) fn only_operations(layout: &Layout, time: Duration, rng: &mut ChaCha8Rng) -> FaultPlan {
    let mut planner =
        Planner::new((layout, &layout.faults), Timers::default(), Ledger::default(), rng);
    let p = &mut planner;
    operations::one_after_another(p, time);
    if p.steps.is_empty() {
        FaultPlan::default()
    } else {
        planner.into_walk("operations", false).faults
    }
}

/// Adds the situation that has had the least of its share of the time, and returns whether any is possible.
fn add_situation(p: &mut Planner<'_>, all: &[Situation]) -> bool {
    let guess = LongFault::time(p.timers) / 2;
    let weigh = |&(name, share, add): &Situation| {
        (name, share / p.ledger.usual_time(name, guess).as_secs_f64(), add)
    };
    let mut open = Vec::from_iter(all.iter().map(weigh));
    while let Some((name, _, add)) =
        p.deal(Topic::Situation, open.clone(), |it| (it.0.into(), it.1))
    {
        let (start, choice) = (p.steps.len(), std::mem::take(&mut p.pending));
        add(p);
        if p.steps.len() > start {
            p.pending = choice;
            p.credit(start);
            return true;
        }
        open.retain(|it| it.0 != name);
    }
    false
}

/// Adds the situation that is most likely to challenge the guarantees in a column.
fn challenge(p: &mut Planner<'_>, column: Column) {
    // A fault on a follower challenges few guarantees.
    let has_leader = p.layout.can_move_leader;
    let play = |p: &mut Planner<'_>, family, count| {
        long::one_of(p, |long| {
            (long.target != Target::FOLLOWER || !has_leader)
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
                play(p, family, 2);
            }
        }
        Column::CrashPoints => crash_points::challenge(p),
        Column::Mixes if play(p, FaultFamily::Clock, 2) => {}
        Column::Mixes => moves::mix(p),
        Column::NoFaults => {}
    }
}

/// Ends a situation, unless it has done so itself, and sometimes looks at the nodes that return.
fn return_to_health(p: &mut Planner<'_>, watches_quiet: bool) {
    if p.active.is_empty() && p.running.is_empty() {
        return;
    }
    let has_returns = p.away() > 0;
    if has_returns && p.layout.can_move_leader && p.sometimes() {
        p.restore();
        let role = if p.sometimes() { Role::FurthestBehind } else { Role::Returned };
        p.lead(role);
    }
    p.recover();
    if !has_returns {
        return;
    }
    if let Some(within) = p.lapse_time().filter(|_| p.layout.replicas > 1 && p.sometimes()) {
        p.wait([Condition::CaughtUp(Role::Returned)], within);
    }
    if watches_quiet && p.sometimes() {
        await_quiet(p);
    }
}

/// Lets the store idle until its logs are as quiet as they were at the first such wait.
fn await_quiet(p: &mut Planner<'_>) {
    let Some(within) = p.lapse_time() else { return };
    p.idle();
    p.wait([Condition::Quiet], within);
    p.set_load(Load::Normal);
}
