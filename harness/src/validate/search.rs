//! Chooses the next trial from the trials so far.
//!
//! The [floor] comes first. After it, nearly all trials are walks. They differ in their cluster,
//! workloads, settings and families of faults, since a test that leaves some features out reaches
//! states that one with all of them does not (Groce et al., "Swarm testing", 2012). Trials under a full
//! load and the follow-ups of findings run in between, each within a share of the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_analysis::validation::{Cell, Column};
use deposed_checkers::{Guarantee, Verdict};
use deposed_core::scenario::{Load, Step};
use deposed_core::{ChaCha8Rng, FaultFamily};
use deposed_nemeses::{AT_CRASH_POINTS, Usage};
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::avoidance::Avoidance;
use super::findings::{FindingGroup, group};
use super::floor::{self, FLOOR_PARTS, LongFault};
use super::follow_up::{REPEATS, investigate};
use super::layout::{Fault, Layout};
use super::ledger::Ledger;
use super::store::{Store, StoreWorkload};
use super::trial::{End, Entry, FindingKey, Purpose, Record, Topic, Trial};
use super::walk::{self, Request, log_uniform};
use super::{alternatives, scorecard};
use crate::shrink::Recipe;

/// The part of the budget after which follow-ups come before everything else.
const SEARCH_UNTIL: f64 = 0.8;
/// The parts of the time for what is left of the floor, for follow-ups until the end is near, and for
/// attempts to make a lapse of progress recur.
const FLOOR_SHARE: f64 = 0.4;
const FOLLOW_UP_SHARE: f64 = 0.3;
const LAPSE_SHARE: f64 = 0.15;
/// The parts of the time for trials under a full load, until each workload has had one and afterwards.
const FULL_LOAD_SHARE: (f64, f64) = (0.15, 0.04);
/// The number of times that the steps which led to a lapse are played again.
const LAPSE_ROUNDS: usize = 8;
/// The time for the user's size of cluster, relative to that for another size. A lone node gets half of that.
const OWN_SIZE_WEIGHT: u32 = 4;
/// The number of walks of the usual length that fit into the budget of one worker.
const WALKS_PER_BUDGET: u32 = 12;
/// The number of walks on a cluster from one that tests only quorums to the next.
const WALKS_PER_QUORUM_WALK: usize = 3;
/// The bounds of the usual length, unless the store needs longer for a few long faults.
const WALK_TIME: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(180));
/// The bounds of the length of a trial under a full load. No trial is shorter.
const FULL_LOAD_TIME: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(15));
/// The bounds of the operations per second in other trials.
const RATE: (f64, f64) = (80.0, 320.0);
/// The time that a trial needs besides its workload, until some have shown it.
const OVERHEAD: Duration = Duration::from_secs(4);
/// More faults than any store gets through in a second.
const INJECTIONS_PER_SECOND: f64 = 1.5;

const UPGRADES: Column = Column::Family(FaultFamily::Upgrade);

/// A cell of the scorecard that is neither decided nor inapplicable.
struct OpenCell {
    guarantee: Guarantee,
    column: Column,
    challenges: u64,
}

/// The inputs of a choice.
pub(crate) struct Search<'a> {
    pub(crate) store: &'a Store,
    pub(crate) seed: u64,
    /// All trials of this validation, including running ones.
    pub(crate) records: &'a [Record],
    /// The ledger of the earlier validations of the same store.
    pub(crate) earlier: &'a Ledger,
    pub(crate) budget: Duration,
    pub(crate) remaining: Duration,
    /// The finding whose follow-ups are all that is wanted.
    pub(crate) focus: Option<FindingKey>,
}

impl<'a> Search<'a> {
    /// Returns the next trial, or `None` if none fits into the remaining time.
    pub(crate) fn next(&self) -> Option<Trial> {
        let mut findings = group(self.records, self.store);
        if let Some(key) = self.focus {
            findings.retain(|finding| finding.key() == key);
            return self.follow_up(&findings);
        }
        let rng = &mut ChaCha8Rng::seed_from_u64(self.seed);
        rng.set_stream(self.records.len() as u64);
        let avoided = &Avoidance::draw(&findings, self.records, self.store, rng);
        // What keeps recurring cannot be avoided, or not yet. It must not end every trial.
        let goes_on = findings.iter().any(|finding| finding.sightings_in_search() > 1);
        let time_left = self.remaining.saturating_sub(self.overhead());

        let is_early = self.budget.saturating_sub(self.remaining) < self.budget / FLOOR_PARTS;
        if (is_early || self.has_share(FLOOR_SHARE, |it| it.purpose == Purpose::Floor))
            && let Some(trial) = self.floor(avoided, time_left, rng)
        {
            return Some(Trial { goes_on, ..trial });
        }
        let is_late = self.remaining < self.budget.mul_f64(1.0 - SEARCH_UNTIL);
        let is_follow_up = |it: &Trial| matches!(it.purpose, Purpose::FollowUp { .. });
        if (is_late || self.has_share(FOLLOW_UP_SHARE, is_follow_up))
            && let Some(trial) = self.follow_up(&findings)
        {
            return Some(trial);
        }
        if time_left < FULL_LOAD_TIME.0 {
            return None;
        }
        if self.has_share(LAPSE_SHARE, |it| it.repeats.is_some())
            && let Some(trial) = self.repeat_lapse(time_left)
        {
            return Some(trial);
        }
        let is_full_load = |it: &Trial| it.purpose == Purpose::FullLoad;
        let full_loads = self.trials().filter(|it| is_full_load(it)).count();
        let is_first_round = full_loads <= self.store.workloads.len();
        let share = if is_first_round { FULL_LOAD_SHARE.0 } else { FULL_LOAD_SHARE.1 };
        // A share of the floor's time too would keep the first walk waiting.
        let after_floor = self.spent(|it| it.purpose != Purpose::Floor);
        if self.spent(is_full_load) <= after_floor.mul_f64(share) {
            return Some(self.full_load(avoided, time_left, rng));
        }
        Some(Trial { goes_on, ..self.walk(avoided, time_left, rng) })
    }

    /// The next part of the floor. A long fault is done once it has taken effect or been tried twice.
    fn floor(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Option<Trial> {
        let (layout, timers) = (&self.usable(&self.store.layouts[0]), self.store.timers);
        let ledger = Ledger::default().with(self.records);
        let running = self.records.iter().filter(|record| record.outcome.is_none());
        let running = Vec::from_iter(running.flat_map(|it| &it.trial.entries).map(|it| &it.1));
        let is_open = |name: &String| {
            let tally = ledger.tally(Topic::Floor, name);
            let entry = Entry::Choice { topic: Topic::Floor, name: name.clone() };
            tally.proven == 0 && tally.tried < 2 && !running.contains(&&entry)
        };
        let (setup, mut faults) =
            floor::trials(self.store, layout).into_iter().find_map(|(setup, all)| {
                let named =
                    all.into_iter().map(|long| (format!("{}: {}", setup.name, long.name()), long));
                let open = Vec::from_iter(named.filter(|(name, _)| is_open(name)));
                (!open.is_empty()).then_some((setup, open))
            })?;
        let each = LongFault::time(timers);
        if each > most {
            return None;
        }
        faults
            .truncate((most.min(self.budget / FLOOR_PARTS).div_duration_f64(each) as usize).max(1));
        let (walk, estimate) =
            (walk::floor(layout, timers, &faults, rng), each * faults.len() as u32);
        let recipe = Recipe {
            workloads: self.unspoilt(setup.workloads, &avoided.workloads, rng),
            settings: setup.settings,
            nodes: layout.nodes,
            faults: walk.faults,
            concurrency: 0,
            rate: Some(log_uniform(rng, RATE.0, RATE.1).round()),
            // The scenario ends the trial. This limit is for a store that recovers slowly.
            time: Duration::from_secs((estimate * 3).min(most).as_secs()),
        };
        Some(Trial { entries: walk.entries, ..Trial::new(Purpose::Floor, recipe, estimate) })
    }

    /// The next follow-up of the worst finding, or of the one among those that has had the fewest.
    fn follow_up(&self, findings: &[FindingGroup<'_>]) -> Option<Trial> {
        let open = findings.iter().filter_map(|finding| {
            let open = investigate(finding, self.records, self.store);
            // A simplification counts only once it has been repeated.
            let next = open.next?;
            let has_time = (next.estimate + self.overhead()) * (REPEATS as u32) < self.remaining;
            Some((
                (finding.impact(self.store), open.trials),
                if has_time { next } else { open.confirmation? },
            ))
        });
        let fitting = open.filter(|(_, trial)| trial.estimate + self.overhead() <= self.remaining);
        fitting.min_by_key(|(turn, _)| *turn).map(|(_, trial)| trial)
    }

    /// A lapse of progress is a violation only if it recurs, and a walk rarely does the same twice.
    /// So this one plays the steps that led to a single lapse again and again.
    fn repeat_lapse(&self, most: Duration) -> Option<Trial> {
        let is_repeated = |number| self.records.iter().any(|it| it.trial.repeats == Some(number));
        let is_open = |it: &&Record| {
            matches!(it.trial.purpose, Purpose::Floor | Purpose::Walk)
                && it.trial.repeats.is_none()
                && it.violations().next().is_none()
                && !is_repeated(it.number)
        };
        self.records.iter().filter(is_open).find_map(|record| {
            let (played, time_ms) = (record.played()?, record.outcome.as_ref()?.single_lapse_ms?);
            // The first start cannot be had twice, and an upgrade must be complete.
            let steps = played.steps_at(time_ms, 2, 0);
            let mut scenario = played.within(steps.start.max(1)..steps.end)?;
            if scenario.faults().any(|spec| spec.starts_with("upgrade")) {
                return None;
            }
            scenario.steps.insert(0, Step::Load(Load::Normal));
            scenario.steps = std::iter::repeat_n(scenario.steps, LAPSE_ROUNDS).flatten().collect();
            let mut recipe = record.trial.recipe.clone();
            recipe.faults.scenario = Some(scenario);
            recipe.time = Duration::from_secs((recipe.time * 2).min(most).as_secs());
            let (time, repeats) = (recipe.time, Some(record.number));
            Some(Trial { repeats, ..Trial::new(Purpose::Walk, recipe, time) })
        })
    }

    /// A trial at the full rate: first of all workloads together, then of each on its own. Those meet
    /// the store's operations too, since few of a mix's operations are those of any one workload.
    fn full_load(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Trial {
        let layout = &self.usable(&self.store.layouts[0]);
        let time = (self.budget / 100).clamp(FULL_LOAD_TIME.0, FULL_LOAD_TIME.1).min(most);
        let (settings, nodes) = (self.store.stress.clone(), layout.nodes);
        let mut recipe = Recipe { settings, nodes, time, ..Recipe::default() };
        // Every guarantee has to hold without any fault too. Every other trial may be spent on that.
        let last = self.trials().filter(|it| it.purpose == Purpose::FullLoad).last();
        let scope = scorecard::scope(self.store, [Column::NoFaults].into(), self.earlier);
        let table = scorecard::table(self.store, &scope, self.records);
        let is_open = |it: &&StoreWorkload| {
            let cell = |&guarantee| table.cell(guarantee, Column::NoFaults.title());
            last.is_none()
                || it
                    .guarantees
                    .iter()
                    .any(|it| matches!(cell(it), Some(Cell::NotChallenged { .. })))
        };
        let open = self.store.workloads.iter().filter(is_open).choose(rng);
        let open = open.filter(|_| last.is_none_or(|it| it.recipe.concurrency > 0));
        let mut groups = self.store.groups().into_iter();
        if let Some(group) = open.and_then(|open| groups.find(|it| it.contains(&open.name))) {
            recipe.workloads = self.unspoilt(group, &avoided.workloads, rng);
        } else {
            (recipe.workloads, recipe.concurrency) =
                self.one_workload(Purpose::FullLoad, layout, rng);
            if !avoided.families.contains(&FaultFamily::Operation) {
                recipe.faults = walk::only_operations(layout, time, rng);
            }
        }
        Trial::new(Purpose::FullLoad, recipe, time)
    }

    fn walk(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Trial {
        let (layout, timers) = (&self.usable(self.layout()), self.store.timers);
        let time = self.usual_walk_time().mul_f64(log_uniform(rng, 0.6, 1.7));
        // No time is left that is too short for another walk.
        let time = if time + WALK_TIME.0 / 2 > most { most } else { time };
        let time = Duration::from_secs(time.as_secs());

        let is_alike = |it: &&Trial| it.purpose == Purpose::Walk && it.recipe.nodes == layout.nodes;
        let turn = self.trials().filter(is_alike).count();
        let tests_quorums = layout.can_move_leader && turn.is_multiple_of(WALKS_PER_QUORUM_WALK);

        let ledger = self.earlier.clone().with(self.records);
        let own_size = self.open_cells(&self.usable(&self.store.layouts[0]), &ledger);
        let (workloads, concurrency) = if !tests_quorums && rng.random_ratio(1, 8) {
            self.one_workload(Purpose::Walk, layout, rng)
        } else {
            let spoiling = &avoided.workloads | &avoided.workloads_in_walks;
            (self.unspoilt(self.neediest_group(&own_size), &spoiling, rng), 0)
        };
        // A cell without a challenge keeps the verdict open, so those get up to half of the walk.
        let is_own_size = layout.nodes == self.store.layouts[0].nodes;
        let cells = if is_own_size { own_size } else { self.open_cells(layout, &ledger) };
        let (fewest, mut aims) = self.least_challenged(&workloads, &cells);
        let room = (time / 2).div_duration_f64(LongFault::time(timers)) as usize;
        aims.retain(
            |it| !matches!(it, Column::Family(family) if avoided.families.contains(family)),
        );
        let may_upgrade = rng.random_ratio(if aims.contains(&UPGRADES) { 3 } else { 1 }, 4);
        aims.retain(|column| *column != UPGRADES);
        aims.shuffle(rng);
        let can_wait = tests_quorums && turn == 0 || self.store.is_unreplicated(layout.nodes);
        let fills_table = fewest == 0 && !can_wait;
        aims.truncate(if fills_table { room.max(1) } else { usize::from(!tests_quorums) });

        let kept = if tests_quorums { Vec::from_iter(layout.columns()) } else { aims.clone() };
        let mut faults = self.faults(layout, &kept, avoided, rng);
        let may_upgrade = may_upgrade && is_own_size;
        faults.retain(|fault| fault.usage != Usage::Series || may_upgrade);
        let is_upgrade = faults.iter().any(|fault| fault.usage == Usage::Series);
        let injections = match is_upgrade {
            // An unfinished upgrade is inconclusive, so this walk ends with its steps.
            true => (time.div_duration_f64(timers.failover * 2) as usize).max(layout.replicas * 3),
            false => (time.as_secs_f64() * INJECTIONS_PER_SECOND) as usize,
        };
        // Two sweeps at once would try the same points.
        let is_swept = self.records.iter().any(|it| it.trial.sweeps && it.outcome.is_none());
        let (faults, aims, sweeps) = (&faults, &aims, !is_swept && !tests_quorums);
        let request = Request { layout, faults, timers, aims, sweeps, tests_quorums, injections };
        let walk = walk::plan(&request, ledger, rng);
        let recipe = Recipe {
            workloads,
            settings: self.settings(avoided, rng),
            nodes: layout.nodes,
            faults: walk.faults,
            concurrency,
            rate: Some(log_uniform(rng, RATE.0, RATE.1).round()),
            time: if is_upgrade { time * 3 } else { time },
        };
        Trial { entries: walk.entries, sweeps, ..Trial::new(Purpose::Walk, recipe, time) }
    }

    fn usual_walk_time(&self) -> Duration {
        let usual = (self.budget / WALKS_PER_BUDGET).clamp(WALK_TIME.0, WALK_TIME.1);
        usual.max(LongFault::time(self.store.timers) * 4)
    }

    /// Returns the cells of the scorecard that a walk on a layout can add to.
    fn open_cells(&self, layout: &Layout, ledger: &Ledger) -> Vec<OpenCell> {
        let scope = scorecard::scope(self.store, layout.columns(), ledger);
        let mut open = Vec::new();
        for (guarantee, title, cell) in scorecard::table(self.store, &scope, self.records).cells() {
            if matches!(cell, Cell::NotChallenged { .. } | Cell::Held { .. })
                && let Some(&column) = scope.columns.iter().find(|column| column.title() == title)
            {
                open.push(OpenCell { guarantee, column, challenges: cell.challenges() });
            }
        }
        open
    }

    /// Returns the fewest challenges in any of the cells that some workloads can add to, and the
    /// columns of the cells that have so few.
    fn least_challenged(&self, workloads: &[String], cells: &[OpenCell]) -> (u64, Vec<Column>) {
        let own = self.store.workloads.iter().filter(|it| workloads.contains(&it.name));
        let own = BTreeSet::from_iter(own.flat_map(|it| &it.guarantees));
        // Some guarantees belong to no workload, and so to all.
        let of_workloads = self.store.guarantees();
        let is_own = |cell: &&OpenCell| {
            own.contains(&cell.guarantee) || !of_workloads.contains(&cell.guarantee)
        };
        let counts = cells.iter().filter(is_own).map(|cell| (cell.challenges, cell.column));
        let counts = BTreeSet::from_iter(counts);
        let fewest = counts.first().map_or(u64::MAX, |it| it.0);
        (fewest, counts.into_iter().filter(|it| it.0 == fewest).map(|it| it.1).collect())
    }

    /// Draws the faults of a walk. Half of the walks leave out some families that are not `kept`.
    fn faults(
        &self,
        layout: &Layout,
        kept: &[Column],
        avoided: &Avoidance,
        rng: &mut ChaCha8Rng,
    ) -> Vec<Fault> {
        let mut left_out = layout.columns();
        let is_swarm = rng.random_bool(0.5);
        left_out.retain(|column| is_swarm && !kept.contains(column) && rng.random_ratio(1, 3));
        left_out.extend(avoided.families.iter().map(|&family| Column::Family(family)));
        // A clock beyond the store's bound excuses what follows it, so most walks stay within that.
        let stays_in_bound = !self.store.timers.clock_error.is_zero() && rng.random_ratio(2, 3);
        let mut faults = layout.faults.clone();
        for fault in &mut faults {
            if left_out.contains(&Column::Family(fault.family)) {
                fault.targets.clear();
                // A power loss at a crash point has the effects of any other.
                fault.at_crash_points &= fault.family != FaultFamily::PowerLoss;
            }
            fault.at_crash_points &= !left_out.contains(&Column::CrashPoints)
                && !avoided.at_crash_points.contains(&fault.name);
            fault.skews.retain(|skew| skew.is_small() || !stays_in_bound);
        }
        faults.retain(|it| it.usage != Usage::Series || !avoided.families.contains(&it.family));
        faults
    }

    /// Draws the settings of a walk: mostly all stress values, and the next of the alternatives.
    fn settings(&self, avoided: &Avoidance, rng: &mut ChaCha8Rng) -> BTreeMap<String, String> {
        let mut settings = self.store.stress.clone();
        if rng.random_ratio(1, 5) {
            settings.retain(|_, _| rng.random());
        }
        let walks = self.trials().filter(|it| it.purpose == Purpose::Walk);
        let earlier = Vec::from_iter(walks.map(|it| &it.recipe.settings));
        settings.extend(alternatives::choose(&self.store.alternatives, &earlier, rng));
        settings.retain(|name, _| !avoided.settings.contains(name));
        settings
    }

    /// The size of cluster that has had the least of its share of the time.
    fn layout(&self) -> &'a Layout {
        let own = &self.store.layouts[0];
        let has_failed = |layout: &&Layout| {
            let walks = self.records.iter().filter(|it| it.trial.purpose == Purpose::Walk);
            let mut trials = walks.filter(|it| it.trial.recipe.nodes == layout.nodes);
            trials.any(|it| matches!(it.end(), Some(End::Unsupported { .. } | End::Failed { .. })))
        };
        let used = |layout: &&Layout| {
            let is_own = layout.nodes == own.nodes;
            let time =
                self.spent(|it| it.purpose == Purpose::Walk && it.recipe.nodes == layout.nodes);
            // The other sizes begin once the user's has had a few walks.
            match layout.replicas {
                _ if is_own => time / OWN_SIZE_WEIGHT,
                1 => time * 2 + self.usual_walk_time() * 3 / 4,
                _ => time + self.usual_walk_time() / 2,
            }
        };
        let others = self.store.layouts[1..].iter().filter(|layout| !has_failed(layout));
        [own].into_iter().chain(others).min_by_key(used).unwrap_or(own)
    }

    /// A layout without the faults that an earlier trial has found not to work on these nodes.
    fn usable(&self, layout: &Layout) -> Layout {
        let outcomes = self.records.iter().filter(|it| it.trial.recipe.nodes == layout.nodes);
        let outcomes = outcomes.filter_map(|record| record.outcome.as_ref());
        let unsupported = BTreeSet::from_iter(outcomes.flat_map(|it| it.unsupported.keys()));
        let mut layout = layout.clone();
        layout.faults.retain(|fault| !unsupported.contains(&fault.name));
        for fault in &mut layout.faults {
            fault.at_crash_points &=
                !unsupported.contains(&format!("{}{AT_CRASH_POINTS}", fault.name));
        }
        layout
    }

    /// The group of workloads that has had the least time for its size. One that has a cell without a
    /// challenge counts as the largest.
    fn neediest_group(&self, cells: &[OpenCell]) -> Vec<String> {
        let used = |group: &Vec<String>| {
            let is_open = self.least_challenged(group, cells).0 == 0;
            let size = if is_open { self.store.workloads.len() } else { group.len() };
            self.spent(|it| it.purpose == Purpose::Walk && it.runs_any_of(group)) / size as u32
        };
        self.store.groups().into_iter().min_by_key(used).unwrap_or_default()
    }

    /// A group of workloads, mostly without those that would spoil the trial for the others.
    fn unspoilt(
        &self,
        group: Vec<String>,
        avoided: &BTreeSet<String>,
        rng: &mut ChaCha8Rng,
    ) -> Vec<String> {
        let mut kept = Vec::new();
        for workload in self.store.workloads.iter().filter(|it| group.contains(&it.name)) {
            let spoils = avoided.contains(&workload.name)
                || self.was_undecided(workload) && rng.random_ratio(4, 5);
            kept.extend((!spoils).then(|| workload.name.clone()));
        }
        if kept.is_empty() { group } else { kept }
    }

    /// Whether the check of a workload was undecided in its last trial. That leaves its guarantees
    /// untested for the other workloads too.
    fn was_undecided(&self, workload: &StoreWorkload) -> bool {
        let with_it =
            self.records.iter().filter(|it| it.trial.recipe.workloads.contains(&workload.name));
        let checked = with_it.filter(|it| matches!(it.end(), Some(End::Checked { .. })));
        let last = checked.filter_map(|it| it.outcome.as_ref()).next_back();
        last.is_some_and(|outcome| outcome.undecided.contains_key(&workload.name))
    }

    /// Draws a workload that has run alone in the fewest trials of one purpose, and a number of clients. On
    /// its own it gets contention and batches that it lacks in a mix.
    fn one_workload(
        &self,
        purpose: Purpose,
        layout: &Layout,
        rng: &mut ChaCha8Rng,
    ) -> (Vec<String>, usize) {
        let turns = |workload: &StoreWorkload| {
            let alone = |trial: &Trial| trial.recipe.workloads == [&*workload.name];
            self.trials().filter(|it| it.purpose == purpose && alone(it)).count()
        };
        let least = self.store.workloads.iter().map(turns).min();
        let next = self.store.workloads.iter().filter(|it| Some(turns(it)) == least).choose(rng);
        let clients = log_uniform(rng, 8.0, 48.0) as usize;
        let workloads = Vec::from_iter(next.map(|workload| workload.name.clone()));
        (workloads, clients.max(3 * layout.nodes).next_multiple_of(layout.nodes))
    }

    /// The median of the time that trials have needed besides their workload.
    fn overhead(&self) -> Duration {
        let whole = self.records.iter().filter(|it| it.verdict() == Some(Verdict::Valid));
        let whole = whole.filter(|it| !matches!(it.trial.purpose, Purpose::FollowUp { .. }));
        let mut times = Vec::from_iter(whole.map(|it| it.cost().saturating_sub(it.trial.estimate)));
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or(OVERHEAD)
    }

    fn trials(&self) -> impl Iterator<Item = &'a Trial> {
        self.records.iter().map(|record| &record.trial)
    }

    /// Whether some trials have had no more than their share of the time so far.
    fn has_share(&self, share: f64, is_counted: impl Fn(&Trial) -> bool) -> bool {
        self.spent(is_counted) <= self.spent(|_| true).mul_f64(share)
    }

    fn spent(&self, on: impl Fn(&Trial) -> bool) -> Duration {
        self.records.iter().filter(|record| on(&record.trial)).map(Record::cost).sum()
    }
}
