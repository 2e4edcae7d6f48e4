//! Chooses the next trial from the trials so far.
//!
//! Nearly all trials are walks. They differ in their cluster, workloads, settings and families of
//! faults, since a test that leaves some features out reaches states that one with all of them does
//! not (Groce et al., "Swarm testing", 2012). Trials under a full load and the follow-ups of findings
//! run in between, each within a share of the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_analysis::Standing;
use deposed_analysis::validation::Column;
use deposed_checkers::Verdict;
use deposed_core::scenario::{Load, Step};
use deposed_core::{ChaCha8Rng, FaultFamily};
use deposed_nemeses::{AT_CRASH_POINTS, Usage};
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::findings::{FindingGroup, group};
use super::follow_up::{REPEATS, investigate};
use super::ledger::Ledger;
use super::store::{Layout, Store, StoreWorkload};
use super::trial::{End, FindingKey, Purpose, Record, Trial};
use super::walk::{self, Fault, Request, log_uniform};
use crate::shrink::Recipe;

/// The part of the budget after which follow-ups come before everything else.
const SEARCH_UNTIL: f64 = 0.8;
/// The part of the time that follow-ups may take until then.
const FOLLOW_UP_SHARE: f64 = 0.3;
/// The parts of the time for trials under a full load, until each workload has had one and afterwards.
const FULL_LOAD_SHARE: (f64, f64) = (0.2, 0.04);
/// The part of the time that attempts to make a lapse of progress recur may take.
const LAPSE_SHARE: f64 = 0.15;
/// The number of times that such an attempt plays the steps which led to the lapse.
const LAPSE_ROUNDS: usize = 8;
/// The part of the time of all walks that those which sweep crash points may take.
const SWEEP_SHARE: f64 = 0.4;
/// The time for the user's size of cluster, relative to that for each other size.
const OWN_SIZE_WEIGHT: u32 = 4;
/// The number of walks of the usual length that fit into the budget of one worker.
const WALKS_PER_BUDGET: u32 = 12;
/// The bounds of that length, unless the store needs longer for a few failovers.
const WALK_TIME: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(180));
/// The bounds of the length of a trial under a full load. No trial is shorter.
const FULL_LOAD_TIME: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(15));
/// The time that a trial needs besides its workload, until some have shown it.
const OVERHEAD: Duration = Duration::from_secs(4);
/// More moves than any store gets through in a second.
const MOVES_PER_SECOND: f64 = 1.5;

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
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed);
        rng.set_stream(self.records.len() as u64);
        let has_share = |share, is_counted: fn(&Purpose) -> bool| {
            self.spent(|trial| is_counted(&trial.purpose)) <= self.spent(|_| true).mul_f64(share)
        };
        let is_late = self.remaining < self.budget.mul_f64(1.0 - SEARCH_UNTIL);
        if (is_late || has_share(FOLLOW_UP_SHARE, |it| matches!(it, Purpose::FollowUp { .. })))
            && let Some(trial) = self.follow_up(&findings)
        {
            return Some(trial);
        }
        let time_left = self.remaining.checked_sub(self.overhead())?;
        if time_left < FULL_LOAD_TIME.0 {
            return None;
        }
        if self.spent(|trial| trial.repeats.is_some()) <= self.spent(|_| true).mul_f64(LAPSE_SHARE)
            && let Some(trial) = self.repeat_lapse(time_left)
        {
            return Some(trial);
        }
        let full_loads = self.records.iter().filter(|it| it.trial.purpose == Purpose::FullLoad);
        let is_first_round = full_loads.count() <= self.store.workloads.len();
        let share = if is_first_round { FULL_LOAD_SHARE.0 } else { FULL_LOAD_SHARE.1 };
        Some(match has_share(share, |it| *it == Purpose::FullLoad) {
            true => self.full_load(&findings, time_left, &mut rng),
            false => self.walk(&findings, time_left, &mut rng),
        })
    }

    /// The next follow-up of the finding that has had the fewest.
    fn follow_up(&self, findings: &[FindingGroup<'_>]) -> Option<Trial> {
        let open = findings.iter().map(|finding| investigate(finding, self.records, self.store));
        let open = open.filter_map(|open| {
            // A simplification counts only once it has been repeated.
            let next = open.next?;
            let has_time = (next.estimate + self.overhead()) * (REPEATS as u32) < self.remaining;
            Some((open.trials, if has_time { next } else { open.confirmation? }))
        });
        let fitting = open.filter(|(_, trial)| trial.estimate + self.overhead() <= self.remaining);
        fitting.min_by_key(|(trials, _)| *trials).map(|(_, trial)| trial)
    }

    /// A lapse of progress is a violation only if it recurs, and a walk rarely does the same twice.
    /// So this one plays the steps that led to a single lapse again and again.
    fn repeat_lapse(&self, most: Duration) -> Option<Trial> {
        let is_repeated = |number| self.records.iter().any(|it| it.trial.repeats == Some(number));
        let is_open = |it: &&Record| {
            it.trial.purpose == Purpose::Walk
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
    fn full_load(
        &self,
        findings: &[FindingGroup<'_>],
        most: Duration,
        rng: &mut ChaCha8Rng,
    ) -> Trial {
        let is_own = |trial: &Trial| trial.purpose == Purpose::FullLoad;
        let layout = &self.store.layouts[0];
        let time = (self.budget / 100).clamp(FULL_LOAD_TIME.0, FULL_LOAD_TIME.1).min(most);
        let (settings, nodes) = (self.store.stress.clone(), layout.nodes);
        let mut recipe = Recipe { settings, nodes, time, ..Recipe::default() };
        if self.records.iter().any(|it| is_own(&it.trial)) {
            (recipe.workloads, recipe.concurrency) = self.one_workload(is_own, layout, rng);
            let mut operations = self.usable(layout);
            let is_suspect = |it: &FindingGroup<'_>| {
                it.suspects() == [Column::Family(FaultFamily::Operation)].into()
                    && it.sightings_in_search() > 1
            };
            operations.retain(|_| !findings.iter().any(is_suspect));
            recipe.faults = walk::only_operations(&operations, time, rng);
        } else {
            recipe.workloads = self.workloads(findings, false, rng);
        }
        Trial::new(Purpose::FullLoad, recipe, time)
    }

    fn walk(&self, findings: &[FindingGroup<'_>], most: Duration, rng: &mut ChaCha8Rng) -> Trial {
        let (layout, failover_time) = (self.layout(), self.store.failover_time);
        let usual = (self.budget / WALKS_PER_BUDGET).clamp(WALK_TIME.0, WALK_TIME.1);
        let time = usual.max(failover_time * 10).mul_f64(log_uniform(rng, 0.6, 1.7));
        // No time is left that is too short for another walk.
        let time = if time + WALK_TIME.0 / 2 > most { most } else { time };
        let time = Duration::from_secs(time.as_secs());
        let is_walk = |trial: &Trial| trial.purpose == Purpose::Walk;
        let is_first = self.records.iter().filter(|it| is_walk(&it.trial)).count() < 2;

        // Two sweeps at once would try the same points.
        let sweeps = !self.records.iter().any(|it| it.trial.sweeps && it.outcome.is_none())
            && self.spent(|trial| trial.sweeps) <= self.spent(is_walk).mul_f64(SWEEP_SHARE);
        let mut columns = self.columns(layout, findings, is_first, rng);
        if sweeps {
            columns.insert(Column::CrashPoints);
        }
        let with_crash_points = columns.contains(&Column::CrashPoints);
        let faults = self.usable(layout);
        let mut faults = Vec::from_iter(faults.iter().cloned());
        for fault in faults.iter_mut().filter(|it| !columns.contains(&Column::Family(it.family))) {
            fault.targets.clear();
            // A power loss at a crash point has the effects of any other.
            fault.at_crash_points &= fault.family != FaultFamily::PowerLoss;
        }
        // A finding at many crash points rules out only its own fault there.
        for finding in findings.iter().filter(|it| it.sightings_in_search() > 1) {
            let suspect = finding.suspect_injections().into_iter().rfind(|it| it.hit.is_some());
            if let Some(fault) =
                faults.iter_mut().find(|it| suspect.is_some_and(|hit| hit.fault == it.name))
            {
                fault.at_crash_points &= !rng.random_bool(finding.frequency());
            }
        }
        faults
            .retain(|it| it.usage != Usage::Series || columns.contains(&Column::Family(it.family)));
        let is_upgrade = faults.iter().any(|fault| fault.usage == Usage::Series);
        let moves = match is_upgrade {
            // An unfinished upgrade is inconclusive, so this walk ends with its moves.
            true => (time.div_duration_f64(failover_time * 2) as usize).max(layout.replicas * 3),
            false => (time.as_secs_f64() * MOVES_PER_SECOND) as usize,
        };
        let layout = &Layout { faults: self.usable(layout), ..layout.clone() };
        let faults = faults.iter().collect();
        let request = Request { layout, faults, with_crash_points, sweeps, failover_time, moves };
        let walk = walk::plan(&request, &self.earlier.clone().with(self.records), rng);

        let (workloads, concurrency) = match is_first || rng.random_bool(0.85) {
            true => (self.workloads(findings, true, rng), 0),
            false => self.one_workload(is_walk, layout, rng),
        };
        let mut settings = self.store.stress.clone();
        if !is_first && rng.random_bool(0.2) {
            settings.retain(|_, _| rng.random());
        }
        for (name, values) in &self.store.alternatives {
            if !is_first
                && rng.random()
                && let Some(value) = values.iter().choose(rng)
            {
                settings.insert(name.clone(), value.clone());
            }
        }
        self.avoid_findings(&mut settings, findings, rng);
        let recipe = Recipe {
            workloads,
            settings,
            nodes: layout.nodes,
            faults: walk.faults,
            concurrency,
            rate: Some(log_uniform(rng, 80.0, 320.0).round()),
            time: if is_upgrade { time * 3 } else { time },
        };
        Trial { entries: walk.entries, sweeps, ..Trial::new(Purpose::Walk, recipe, time) }
    }

    /// Often leaves out a setting without which a finding did not recur, so that it hides no other.
    fn avoid_findings(
        &self,
        settings: &mut BTreeMap<String, String>,
        findings: &[FindingGroup<'_>],
        rng: &mut ChaCha8Rng,
    ) {
        for finding in findings {
            let known = investigate(finding, self.records, self.store);
            let with_defaults = known.reduction.with_defaults;
            // Most walks avoid one that needs faults by leaving those out.
            let chance =
                finding.frequency() * if finding.suspects().is_empty() { 1.0 } else { 0.4 };
            if with_defaults.runs > 0 && with_defaults.hits == 0 && rng.random_bool(chance) {
                let suspects = known.simplest.trial.recipe.settings.keys();
                suspects.choose(rng).map(|name| settings.remove(name));
            }
        }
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
            let time = self.spent(|trial| trial.recipe.nodes == layout.nodes);
            // The other sizes begin once the user's has had a walk or two.
            if is_own { time / OWN_SIZE_WEIGHT } else { time + WALK_TIME.0 }
        };
        let others = self.store.layouts[1..].iter().filter(|layout| !has_failed(layout));
        [own].into_iter().chain(others).min_by_key(used).unwrap_or(own)
    }

    /// The faults of a layout, without what an earlier walk has found not to work on these nodes.
    fn usable(&self, layout: &Layout) -> Vec<Fault> {
        let outcomes = self.records.iter().filter(|it| it.trial.recipe.nodes == layout.nodes);
        let outcomes = outcomes.filter_map(|record| record.outcome.as_ref());
        let unsupported = BTreeSet::from_iter(outcomes.flat_map(|it| it.unsupported.keys()));
        let mut faults = layout.faults.clone();
        faults.retain(|fault| !unsupported.contains(&fault.name));
        for fault in &mut faults {
            fault.at_crash_points &=
                !unsupported.contains(&format!("{}{AT_CRASH_POINTS}", fault.name));
        }
        faults
    }

    /// Draws the families of a walk's faults. A walk that ends at a known finding shows nothing new
    /// and no guarantee to hold, so most leave out something that the finding seems to need.
    fn columns(
        &self,
        layout: &Layout,
        findings: &[FindingGroup<'_>],
        is_first: bool,
        rng: &mut ChaCha8Rng,
    ) -> BTreeSet<Column> {
        let families = layout.faults.iter().map(|fault| Column::Family(fault.family));
        let all = BTreeSet::from_iter(families.chain([Column::CrashPoints]));
        let valid = self.records.iter().filter(|record| record.verdict() == Some(Verdict::Valid));
        let tested = BTreeSet::from_iter(valid.flat_map(Record::columns));
        let (mut chosen, is_swarm) = (all.clone(), !is_first && rng.random_bool(0.5));
        chosen.retain(|column| match column {
            Column::Family(FaultFamily::Upgrade) => {
                layout.nodes == self.store.layouts[0].nodes
                    && rng.random_bool(if tested.contains(column) { 0.2 } else { 0.7 })
            }
            Column::Family(family) if family.is_disruptive() => !is_swarm || rng.random_bool(0.75),
            _ => !is_swarm || !tested.contains(column) || rng.random_bool(0.4),
        });
        for finding in findings {
            let suspects = finding.suspects();
            // The ledger goes on to other crash points by itself.
            let is_avoided =
                suspects.contains(&Column::CrashPoints) && finding.sightings_in_search() < 2;
            if suspects.is_subset(&chosen) && !is_avoided && rng.random_bool(finding.frequency()) {
                let families = suspects.iter().filter(|it| **it != Column::CrashPoints);
                families.choose(rng).map(|suspect| chosen.remove(suspect));
            }
        }
        if chosen.is_empty() { all } else { chosen }
    }

    /// The workloads that can run together, without most of those that spoil a trial.
    fn workloads(
        &self,
        findings: &[FindingGroup<'_>],
        has_faults: bool,
        rng: &mut ChaCha8Rng,
    ) -> Vec<String> {
        let names = |select: &mut dyn FnMut(&StoreWorkload) -> bool| {
            Vec::from_iter(
                self.store.workloads.iter().filter(|it| select(it)).map(|it| it.name.clone()),
            )
        };
        // One that cannot be mixed takes its turn like the mix of all others.
        let solitary = self.store.workloads.iter().filter(|workload| !workload.mixes);
        let mut groups = vec![names(&mut |workload| workload.mixes)];
        groups.extend(solitary.map(|workload| vec![workload.name.clone()]));
        groups.retain(|group| !group.is_empty());
        let used = |group: &Vec<String>| {
            self.spent(|trial| trial.recipe.workloads.iter().any(|it| group.contains(it)))
                / group.len() as u32
        };
        let group = groups.into_iter().min_by_key(used).unwrap_or_default();
        let mut spoils = |workload: &StoreWorkload| {
            let shows = |it: &&FindingGroup<'_>| {
                it.suspects().is_empty() && it.main.workload.as_ref() == Some(&workload.name)
            };
            findings.iter().filter(shows).any(|finding| rng.random_bool(finding.frequency()))
                || has_faults && !workload.is_conclusive && rng.random_bool(0.9)
                || self.was_inconclusive(workload) && rng.random_bool(0.7)
        };
        let kept = names(&mut |workload| group.contains(&workload.name) && !spoils(workload));
        if kept.is_empty() { group } else { kept }
    }

    /// Whether the last trial with a workload lacked evidence for one of its guarantees alone.
    fn was_inconclusive(&self, workload: &StoreWorkload) -> bool {
        let with_it =
            self.records.iter().filter(|it| it.trial.recipe.workloads.contains(&workload.name));
        let Some(outcome) = with_it.filter_map(|it| it.outcome.as_ref()).next_back() else {
            return false;
        };
        let is_held =
            |it: &deposed_analysis::GuaranteeResult| matches!(it.standing, Standing::Held { .. });
        let mut lacking =
            outcome.guarantees.iter().filter(|it| it.standing.verdict() == Verdict::Unknown);
        outcome.end == (End::Checked { verdict: Verdict::Unknown })
            && outcome.guarantees.iter().any(is_held)
            && lacking.any(|it| workload.guarantees.contains(&it.guarantee))
    }

    /// Draws a workload that has run alone in the fewest of some trials, and a number of clients. On
    /// its own it gets contention and batches that it lacks in a mix.
    fn one_workload(
        &self,
        is_counted: impl Fn(&Trial) -> bool,
        layout: &Layout,
        rng: &mut ChaCha8Rng,
    ) -> (Vec<String>, usize) {
        let turns = |workload: &StoreWorkload| {
            let alone = |trial: &Trial| trial.recipe.workloads == [&*workload.name];
            self.records.iter().filter(|it| is_counted(&it.trial) && alone(&it.trial)).count()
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

    fn spent(&self, on: impl Fn(&Trial) -> bool) -> Duration {
        self.records.iter().filter(|record| on(&record.trial)).map(Record::cost).sum()
    }
}
