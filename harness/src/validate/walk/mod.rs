//! Plans a walk: a long scenario that takes a cluster through many faults.
//!
//! A walk is a series of [excursions](excursion) from a healthy cluster. The planner tracks which
//! faults are active, and repeats two things: it makes a [move](moves) that is possible in that state,
//! preferring those that the [`Ledger`] lacks, and it lets the cluster [dwell] there under some load.
//! For example, these three moves and their dwells show whether a stale log can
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
//! store or a bug: durations and counts are drawn from wide ranges, scaled by the failover time.

mod crash_points;
mod damage;
mod dwell;
mod excursion;
mod membership;
mod moves;
mod operations;
mod progress;
mod relay;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_core::scenario::{Condition, Scenario, Step, Victim};
use deposed_core::{ChaCha8Rng, CrashPoint, FaultFamily, FaultPlan};
use deposed_nemeses::Usage;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

pub(super) use self::crash_points::situations;
use self::moves::Relation;
pub(super) use self::moves::{Fault, Target};
pub(super) use self::operations::only_operations;
use super::ledger::{Entry, Ledger};
use super::store::Layout;

/// The factors by which a move, a pair of moves, and a family that the walk has not had yet are
/// preferred while they are untried.
const NEW_MOVE: f64 = 4.0;
const NEW_PAIR: f64 = 2.0;
const NEW_FAMILY: f64 = 4.0;
/// The factor for the families that take nodes away. They change who is in the majority, which is
/// what a replicated store has to get right.
const DISRUPTIVE: f64 = 4.0;

/// The inputs of a walk.
pub(super) struct Request<'a> {
    pub(super) layout: &'a Layout,
    /// The faults to use, among those of the layout.
    pub(super) faults: Vec<&'a Fault>,
    pub(super) with_crash_points: bool,
    /// Whether to spend most of the time on the points at which the store has never crashed.
    pub(super) sweeps: bool,
    pub(super) failover_time: Duration,
    pub(super) moves: usize,
}

/// A planned walk.
pub(super) struct Walk {
    pub(super) faults: FaultPlan,
    /// The ledger's entry for each step that makes a move, by the step's position.
    pub(super) entries: BTreeMap<usize, Entry>,
}

/// A move that has been made.
#[derive(Clone)]
struct Made<'a> {
    fault: &'a Fault,
    target: Target,
    /// The name of its injection.
    name: String,
}

struct Planner<'a> {
    request: &'a Request<'a>,
    /// The ledger as it will be if all moves so far succeed.
    ledger: Ledger,
    rng: &'a mut ChaCha8Rng,
    steps: Vec<Step>,
    entries: BTreeMap<usize, Entry>,
    tried: BTreeMap<String, BTreeSet<CrashPoint>>,
    /// The faults that are active, the oldest first.
    active: Vec<Made<'a>>,
    /// The names of the operations and changes of membership that may still be running.
    running: Vec<String>,
    last: Option<Made<'a>>,
    families: BTreeSet<FaultFamily>,
    /// The number of injections so far.
    moves: usize,
    /// Whether the cluster gets only a few writes between moves, so that none covers up another.
    is_sparse: bool,
}

/// Plans a walk.
pub(super) fn plan(request: &Request<'_>, ledger: &Ledger, rng: &mut ChaCha8Rng) -> Walk {
    let mut planner = Planner::new(request, ledger.clone(), rng);
    planner.interrupt_first_start();
    planner.warm_up();
    planner.maybe_measure_quiet();
    // The steps of an upgrade are spread over the first half, so that the walk gets to all of them.
    let series = request.faults.iter().find(|fault| fault.usage == Usage::Series);
    let (mut upgraded, replicas) = (0, request.layout.replicas);
    loop {
        let (made, is_due) =
            (planner.moves, planner.moves * 2 * replicas >= upgraded * request.moves);
        let has_moved = match series {
            Some(_) if upgraded < replicas && is_due => false,
            _ => made < request.moves && planner.excursion(),
        };
        match series {
            _ if has_moved => {}
            Some(fault) if upgraded < replicas => {
                planner.upgrade_one_node(fault);
                upgraded += 1;
            }
            _ => break,
        }
    }
    let Planner { steps, entries, mut tried, ledger, .. } = planner;
    // No trigger names this list. It lets the tracer tell recurring log lines and files from noise.
    if !tried.is_empty() {
        tried.insert("seen".into(), ledger.seen);
    }
    let scenario = Scenario { name: "walk".into(), walk: true, steps, ..Scenario::default() };
    let (scenario, corruptions) = (Some(scenario), ledger.corruptions);
    Walk { faults: FaultPlan { scenario, tried, corruptions, ..FaultPlan::default() }, entries }
}

impl<'a> Planner<'a> {
    const fn new(request: &'a Request<'a>, ledger: Ledger, rng: &'a mut ChaCha8Rng) -> Self {
        Self {
            request,
            ledger,
            rng,
            steps: Vec::new(),
            entries: BTreeMap::new(),
            tried: BTreeMap::new(),
            active: Vec::new(),
            running: Vec::new(),
            last: None,
            families: BTreeSet::new(),
            moves: 0,
            is_sparse: false,
        }
    }

    /// Makes one of the possible moves that `allows` accepts, and returns whether there was any.
    fn draw_move(&mut self, relation: Relation, allows: impl Fn(&Fault, Target) -> bool) -> bool {
        let candidates = self.candidates(relation).into_iter().filter(|it| allows(it.0, it.1));
        let weights = Vec::from_iter(candidates.map(|it| (it, self.weight(relation, it))));
        let Ok(&((fault, target), _)) = weights.choose_weighted(self.rng, |it| it.1) else {
            return false;
        };
        self.make(relation, fault, target);
        true
    }

    fn candidates(&self, relation: Relation) -> Vec<(&'a Fault, Target)> {
        let faults = self.request.faults.iter().filter(|fault| fault.usage != Usage::Damage);
        let all = faults.flat_map(|&fault| fault.targets.iter().map(move |&it| (fault, it)));
        all.filter(|&(fault, target)| self.is_possible(relation, fault, target)).collect()
    }

    fn is_possible(&self, relation: Relation, fault: &Fault, target: Target) -> bool {
        // A change of membership takes long, so it has an excursion and a share of the time of its own.
        if fault.family == FaultFamily::Membership {
            return false;
        }
        let needs_earlier = matches!(target, Target::SameNode | Target::LastNode);
        let Some(last) = self.last.as_ref().filter(|_| relation != Relation::AfterRecovery) else {
            return relation == Relation::AfterRecovery && !needs_earlier;
        };
        if [fault.usage, last.fault.usage].contains(&Usage::Alone) {
            return false;
        }
        let (away, replicas) = (self.away(), self.request.layout.replicas);
        let shares_network =
            fault.holds_network() && self.active.iter().any(|it| it.fault.holds_network());
        let has_place = match target {
            // A process that is stopped, or whose disk is replaced, cannot take a second fault.
            Target::SameNode => {
                let is_running = matches!(last.fault.usage, Usage::Links(_) | Usage::AtCrashPoints);
                is_running
                    && matches!(last.target, Target::Node(_))
                    && last.fault.family != fault.family
                    && relation == Relation::Overlap
            }
            Target::LastNode => {
                matches!(last.target, Target::Followers | Target::Majority)
                    && last.fault.family.is_disruptive()
            }
            Target::Followers | Target::Majority | Target::All => {
                away * 2 < replicas && self.active.iter().all(|it| it.fault.usage != Usage::OneNode)
            }
            _ => away * 2 < replicas,
        };
        match relation {
            Relation::AfterRecovery | Relation::AtOnce => {
                !needs_earlier && self.active.iter().any(|it| !it.fault.lingers())
            }
            Relation::Overlap => {
                has_place && !shares_network && self.active.len() + self.running.len() > 0
            }
            Relation::Swap => has_place && away > 0 && fault.family.is_disruptive(),
        }
    }

    fn weight(&self, relation: Relation, (fault, target): (&Fault, Target)) -> f64 {
        // The faults of a family share its weight, the quicker ones getting more.
        let speed = |fault: &Fault| self.ledger.overhead(&fault.name).as_secs_f64().recip();
        let family = self.request.faults.iter().filter(|other| other.family == fault.family);
        let share = speed(fault) / family.map(|other| speed(other)).sum::<f64>();
        let is_new_pair =
            self.pair_name(relation, fault, target).is_some_and(|it| !self.ledger.has_pair(&it));
        let factors = [
            (fault.family.is_disruptive(), DISRUPTIVE),
            (!self.families.contains(&fault.family), NEW_FAMILY),
            (!self.ledger.has_move(&fault.move_name(target)), NEW_MOVE),
            (is_new_pair, NEW_PAIR),
        ];
        let preference: f64 = factors.iter().filter(|it| it.0).map(|it| it.1).product();
        share * target.weight() * preference
    }

    /// Names a pair of moves by their families: `crashes on leader during partitions on follower`.
    fn pair_name(&self, relation: Relation, fault: &Fault, target: Target) -> Option<String> {
        let last = self.last.as_ref()?;
        let name = |fault: &Fault, target: Target| {
            format!("{} on {}", fault.family.title(), target.name())
        };
        Some(format!(
            "{} {} {}",
            name(fault, target),
            relation.name(),
            name(last.fault, last.target)
        ))
    }

    fn make(&mut self, relation: Relation, fault: &'a Fault, target: Target) {
        let is_in_the_way = |it: &Made<'_>| fault.holds_network() && it.fault.holds_network();
        if relation == Relation::AtOnce {
            self.heal_where(|it| !it.fault.lingers() || is_in_the_way(it));
            self.pause_briefly();
        }
        self.steps.extend(target.victim().map(Step::Victim));
        let approach = self.approach(relation, fault, target);
        self.heal_where(is_in_the_way);
        let entry = Entry::Move {
            name: fault.move_name(target),
            pair: self.pair_name(relation, fault, target),
        };
        let made = self.inject(fault, target, "", Some(entry));
        if relation == Relation::Swap {
            self.heal_where(|it| !it.fault.lingers() && it.name != made.name);
        }
        self.dwell(&made, approach);
    }

    /// Adds the step that injects a fault. `trigger` is empty or begins with a space.
    fn inject(
        &mut self,
        fault: &'a Fault,
        target: Target,
        trigger: &str,
        entry: Option<Entry>,
    ) -> Made<'a> {
        let name = format!("{}-{}", fault.name, self.steps.len() + 1);
        if let Some(entry) = entry {
            self.ledger.expect(&entry);
            self.entries.insert(self.steps.len(), entry);
        }
        self.steps
            .push(Step::Inject { fault: target.spec(&fault.name) + trigger, name: name.clone() });
        let made = Made { fault, target, name };
        if fault.is_event {
            self.running.push(made.name.clone());
        } else {
            self.active.push(made.clone());
        }
        self.families.insert(fault.family);
        self.moves += 1;
        self.last = Some(made.clone());
        made
    }

    /// Heals some faults in a random order.
    fn heal_where(&mut self, select: impl Fn(&Made<'a>) -> bool) {
        let mut healed = Vec::from_iter(self.active.extract_if(.., |made| select(made)));
        healed.shuffle(self.rng);
        self.steps.extend(healed.into_iter().map(|made| Step::heal(made.name)));
    }

    fn upgrade_one_node(&mut self, fault: &'a Fault) {
        self.steps.push(Step::Victim(Victim::Follower));
        let made = self.inject(fault, Target::Default, "", None);
        self.wait([Condition::Done(made.name)], self.patience());
        self.recover();
    }

    /// Returns the first fault of a family that can hit any one node, unless this walk leaves it out.
    fn plain(&self, family: FaultFamily) -> Option<&'a Fault> {
        let mut usable = self.request.faults.iter().copied().filter(|it| !it.targets.is_empty());
        usable.find(|fault| fault.is_plain() && fault.family == family)
    }

    /// The number of replicas that the active faults have taken out of service.
    fn away(&self) -> usize {
        let away = self.active.iter().filter(|it| !it.fault.lingers());
        away.map(|it| it.target.size(self.request.layout.replicas)).sum()
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }
}

/// Draws a number so that every order of magnitude in the range is equally likely.
pub(super) fn log_uniform(rng: &mut ChaCha8Rng, least: f64, most: f64) -> f64 {
    rng.random_range(least.ln()..most.ln()).exp()
}
