//! Chooses the next trial from the trials so far.
//!
//! The [baseline] comes first. After it, each [kind](Kind) of trial gets its [share](SHARES) of the time.

mod crash_points;
mod damage;
mod load;
mod storms;
mod walks;

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_analysis::validation::{CellResult, Column};
use deposed_checkers::Verdict;
use deposed_core::{ChaCha8Rng, FaultFamily};
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::avoidance::Avoidance;
use super::baseline::{self, BASELINE_PARTS};
use super::cluster::SizedCluster;
use super::coverage::Coverage;
use super::findings::{FindingGroup, group};
use super::reduction::{REPEATS, investigate};
use super::remedy::{self, Remedy};
use super::scorecard;
use super::store::{Store, StoreWorkload};
use super::trial::{End, Focus, Goal, Purpose, Record, Topic, Trial};
use super::walk::{self, log_uniform};
use crate::shrink::TrialConfig;

/// The kinds of trial that share the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Baseline,
    Reduction,
    Stall,
    FullLoad,
    CrashPoints,
    Walk,
    Storms,
    Damage,
}

/// The share of each kind in the time. The next trial is of the kind that has had the least of its share,
/// so one that has nothing to do leaves its time to the others.
const SHARES: [(Kind, f64); 8] = [
    (Kind::Baseline, 40.0),
    (Kind::Reduction, 30.0),
    (Kind::Stall, 15.0),
    (Kind::FullLoad, 6.0),
    (Kind::CrashPoints, 30.0),
    (Kind::Walk, 35.0),
    (Kind::Storms, 30.0),
    (Kind::Damage, 15.0),
];
/// The part of the budget after which reduction trials come before everything else.
const SEARCH_UNTIL: f64 = 0.8;
/// The number of times that an experiment of the baseline is tried without an answer.
const BASELINE_TRIES: usize = 2;
/// The number of times that the experiments which led to a stall are played again.
const STALL_ROUNDS: usize = 8;
/// The length of the trial without faults, in long faults, each of which outlasts a lease; and its least.
const TIMERS_TIME: (u32, Duration) = (10, Duration::from_secs(60));
/// The least number of keys that each workload uses at once in that trial.
const TIMED_KEYS: usize = 21;
/// The bounds of the length of a trial under a full load. No trial is shorter.
const FULL_LOAD_TIME: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(15));
/// The bounds of the operations per second in other trials.
const RATE: (f64, f64) = (60.0, 240.0);
/// The time that a trial needs besides its workload, until some have shown it.
const OVERHEAD: Duration = Duration::from_secs(4);

impl Purpose {
    const fn kind(self) -> Kind {
        match self {
            Self::Contention | Self::Baseline | Self::Timers | Self::Comparison { .. } => {
                Kind::Baseline
            }
            Self::Reduction { .. } | Self::Remedy { .. } | Self::Price { .. } => Kind::Reduction,
            Self::Stall { .. } => Kind::Stall,
            Self::FullLoad => Kind::FullLoad,
            Self::CrashPoints => Kind::CrashPoints,
            Self::Walk => Kind::Walk,
            Self::Storms => Kind::Storms,
            Self::Damage => Kind::Damage,
        }
    }
}

/// The inputs of a choice.
pub(crate) struct Search<'a> {
    pub(crate) store: &'a Store,
    pub(crate) seed: u64,
    /// All trials of this validation, including running ones.
    pub(crate) records: &'a [Record],
    /// The coverage of the earlier validations of the same store.
    pub(crate) earlier: &'a Coverage,
    pub(crate) budget: Duration,
    pub(crate) remaining: Duration,
    /// All that is wanted, unless that is a whole search.
    pub(crate) focus: Option<Focus>,
}

impl<'a> Search<'a> {
    /// Returns the next trial, or `None` if none fits into the remaining time.
    pub(crate) fn next(&self) -> Option<Trial> {
        let mut findings = group(self.records, self.store);
        if let Some(Focus::Finding(key)) = self.focus {
            findings.retain(|finding| finding.key() == key);
        }
        let rng = &mut ChaCha8Rng::seed_from_u64(self.seed);
        rng.set_stream(self.records.len() as u64);
        let avoided = &Avoidance::draw(&findings, self.records, self.store, rng);
        // What keeps recurring cannot be avoided, or not yet. It must not end every trial.
        let goes_on = findings.iter().any(|finding| finding.occurrences_in_search() > 1);
        let time_left = self.remaining.saturating_sub(self.overhead());
        self.kinds_in_turn().into_iter().find_map(|kind| {
            let mut trial = match kind {
                Kind::Reduction => return self.reduction(&findings),
                _ if time_left < FULL_LOAD_TIME.0 => return None,
                Kind::Stall => return self.repeat_stall(time_left),
                Kind::FullLoad => return Some(self.full_load(avoided, time_left, rng)),
                Kind::Baseline => self.baseline(avoided, time_left, rng),
                Kind::CrashPoints => self.crash_points(avoided, time_left, rng),
                Kind::Walk => Some(self.walk(avoided, time_left, rng)),
                Kind::Storms => self.storms(avoided, time_left, rng),
                Kind::Damage => self.damage(avoided, time_left, rng),
            }?;
            if trial.purpose != Purpose::Contention {
                self.share_load(&mut trial.config);
            }
            Some(Trial { goes_on, ..trial })
        })
    }

    /// Returns the kinds of trial that are wanted, the most urgent first.
    fn kinds_in_turn(&self) -> Vec<Kind> {
        let used = self.budget.saturating_sub(self.remaining);
        let first = if used < self.baseline_time() {
            Some(Kind::Baseline)
        } else {
            (used > self.budget.mul_f64(SEARCH_UNTIL)).then_some(Kind::Reduction)
        };
        let mut kinds = Vec::from(SHARES);
        kinds.retain(|&(kind, _)| match self.focus {
            None => true,
            Some(Focus::Finding(_)) => kind == Kind::Reduction,
            Some(Focus::CrashPoints) => matches!(kind, Kind::Reduction | Kind::CrashPoints),
        });
        kinds.sort_by_cached_key(|&(kind, share)| {
            (Some(kind) != first, self.spent(|trial| trial.purpose.kind() == kind).div_f64(share))
        });
        kinds.into_iter().map(|(kind, _)| kind).collect()
    }

    /// The time for which the baseline comes first. What a finding cuts short is played again, so that
    /// time is added, up to half as much again.
    fn baseline_time(&self) -> Duration {
        let is_cut_short = |record: &&Record| {
            record.trial.purpose == Purpose::Baseline && record.verdict() == Some(Verdict::Invalid)
        };
        let outcomes = self.records.iter().filter(is_cut_short).flat_map(|record| &record.outcome);
        let part = self.budget / BASELINE_PARTS;
        part + outcomes.map(|outcome| outcome.took).sum::<Duration>().min(part / 2)
    }

    /// Whether an experiment of the baseline is still to be played. It is done once it has given an answer or
    /// been tried twice.
    fn is_open(&self, coverage: &Coverage, name: &str) -> bool {
        let count = coverage.count(Topic::Baseline, name);
        let goal = Goal::Choice { topic: Topic::Baseline, name: name.into() };
        let is_planned_in = |record: &&Record| {
            record.trial.credits.iter().flatten().any(|credit| credit.goal == goal)
        };
        let has_failed = |record: &&Record| {
            matches!(record.end(), Some(End::Failed { .. } | End::Unsupported { .. }))
        };
        let failures = self.records.iter().filter(has_failed).filter(is_planned_in).count();
        count.answered == 0
            && count.tried as usize + failures < BASELINE_TRIES
            && self.running_goals().all(|running| *running != goal)
    }

    /// The next part of the baseline.
    fn baseline(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Option<Trial> {
        let cluster = &self.store.clusters[0].usable(self.records);
        let timers = self.store.timers;
        let coverage = Coverage::default().with(self.records);
        if let Some(trial) = self.contention(&coverage, most, rng) {
            return Some(trial);
        }
        let is_open = |name: &String| self.is_open(&coverage, name);
        let open = baseline::trials(self.store, cluster).into_iter().find_map(|(variant, all)| {
            let named = all
                .into_iter()
                .map(|experiment| (format!("{}: {}", variant.name, experiment.name()), experiment));
            let open = Vec::from_iter(named.filter(|(name, _)| is_open(name)));
            (!open.is_empty()).then_some((variant, open))
        });
        let Some((variant, mut experiments)) = open else { return self.timers(avoided, most, rng) };
        let room = most.min(self.budget / BASELINE_PARTS);
        let estimate =
            fit(&mut experiments, |(_, experiment)| experiment.time(timers), room, most)?;
        let sized = self
            .store
            .clusters
            .iter()
            .find(|other| other.nodes == variant.nodes)?
            .usable(self.records);
        let probing = self.store.probes.families_beyond(&experiments[0].1.ends(self.store));
        let walk =
            walk::baseline(&sized, timers, &experiments, &(&avoided.families | &probing), rng);
        let config = TrialConfig {
            workloads: self.filtered(variant.workloads, &avoided.workloads, rng),
            settings: variant.settings,
            nodes: variant.nodes,
            faults: walk.faults,
            ..self.fixed_steps(estimate, most, rng)
        };
        Some(Trial { credits: walk.credits, ..Trial::new(Purpose::Baseline, config, estimate) })
    }

    /// The last part of the baseline: one long trial without faults, of the workloads with leases and
    /// locks. A timer that is mishandled once in a while shows only among many.
    fn timers(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Option<Trial> {
        let is_done = |record: &Record| {
            record.trial.purpose == Purpose::Timers && record.end() != Some(&End::CutOff)
        };
        let mut timed =
            Vec::from_iter(self.store.workloads.iter().filter(|workload| workload.has_timers()));
        let names = timed.iter().map(|workload| workload.name.clone()).collect();
        let workloads = self.filtered(names, &avoided.workloads, rng);
        timed.retain(|workload| workloads.contains(&workload.name));
        let time = (self.store.timers.long() * TIMERS_TIME.0).max(TIMERS_TIME.1);
        if timed.is_empty() || time > most || self.records.iter().any(is_done) {
            return None;
        }
        let nodes = self.store.clusters[0].nodes;
        let clients_per_key: usize = timed.iter().map(|workload| workload.clients_per_node).sum();
        let config = TrialConfig {
            workloads,
            settings: self.store.stress.clone(),
            nodes,
            concurrency: clients_per_key * TIMED_KEYS.next_multiple_of(nodes),
            rate: Some(RATE.1),
            time: Duration::from_secs(time.as_secs()),
            ..TrialConfig::default()
        };
        Some(Trial::new(Purpose::Timers, config, time))
    }

    /// The size, rate and time limit of a trial that ends with its steps.
    fn fixed_steps(&self, estimate: Duration, most: Duration, rng: &mut ChaCha8Rng) -> TrialConfig {
        TrialConfig {
            nodes: self.store.clusters[0].nodes,
            rate: Some(log_uniform(rng, RATE.0, RATE.1).round()),
            // This limit is for a store that recovers slowly.
            time: Duration::from_secs((estimate * 3).min(most).as_secs()),
            ..TrialConfig::default()
        }
    }

    /// The next reduction trial of the worst finding, or of the one among those that has had the fewest. Its
    /// remedy is tried when the reduction has ended, or has no time to go on.
    fn reduction(&self, findings: &[FindingGroup<'_>]) -> Option<Trial> {
        let open = findings.iter().filter_map(|finding| {
            let open = investigate(finding, self.records, self.store);
            let turn = (finding.impact(self.store), open.trials);
            let remedy = Remedy::of(finding, &open, self.records, self.store)
                .filter(|_| self.focus.is_none())
                .and_then(|remedy| remedy.next());
            if open.reduction.next.is_none() {
                return Some((turn, remedy?));
            }
            let next = open.next?;
            // A simplification counts only once it has been repeated, and a remedy needs its time too.
            let runs = REPEATS + if remedy.is_some() { remedy::RUNS } else { 0 };
            let has_time = (next.estimate + self.overhead()) * (runs as u32) < self.remaining;
            Some((turn, if has_time { next } else { open.confirmation.or(remedy)? }))
        });
        let fitting = open.filter(|(_, trial)| trial.estimate + self.overhead() <= self.remaining);
        fitting.min_by_key(|(turn, _)| *turn).map(|(_, trial)| trial)
    }

    /// A stall of progress is a violation only if it recurs, and a walk rarely does the same twice.
    /// So this one plays the experiments that led to a single stall again and again.
    fn repeat_stall(&self, most: Duration) -> Option<Trial> {
        let is_open = |record: &&Record| {
            let again = Purpose::Stall { trial: record.number };
            matches!(
                record.trial.purpose,
                Purpose::Baseline | Purpose::CrashPoints | Purpose::Walk | Purpose::Storms
            ) && record.violations().next().is_none()
                && self.trials().all(|trial| trial.purpose != again)
        };
        self.records.iter().filter(is_open).find_map(|record| {
            let played = record.played()?;
            let time_ms = record.checked_run()?.single_stall_ms?;
            let stalled = played.experiment_at(time_ms);
            let scenario = played
                .within(stalled.saturating_sub(1)..stalled + 1, None)?
                .repeated(STALL_ROUNDS)?;
            let mut config = record.trial.config.clone();
            config.faults.scenario = Some(scenario);
            config.time = Duration::from_secs((config.time * 2).min(most).as_secs());
            let time = config.time;
            Some(Trial::new(Purpose::Stall { trial: record.number }, config, time))
        })
    }

    /// A trial at the full rate: first of all workloads together, then of each on its own. Those meet
    /// the store's operations too, since few of a mix's operations are those of any one workload.
    fn full_load(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Trial {
        let cluster = &self.store.clusters[0].usable(self.records);
        let time = (self.budget / 100).clamp(FULL_LOAD_TIME.0, FULL_LOAD_TIME.1).min(most);
        let settings = self.store.stress.clone();
        let nodes = cluster.nodes;
        let mut config = TrialConfig { settings, nodes, time, ..TrialConfig::default() };
        // Every guarantee has to hold without any fault too. Every other trial may be spent on that.
        let last = self.trials().filter(|trial| trial.purpose == Purpose::FullLoad).last();
        let scope = scorecard::scope(self.store, [Column::NoFaults].into(), self.earlier);
        let table = scorecard::table(self.store, &scope, self.records);
        let is_open = |workload: &&StoreWorkload| {
            let cell = |&guarantee| table.cell(guarantee, Column::NoFaults.title());
            last.is_none()
                || workload.guarantees.iter().any(|promised| {
                    matches!(cell(promised), Some(CellResult::NotChallenged { .. }))
                })
        };
        let open = self.store.workloads.iter().filter(is_open).choose(rng);
        let open = open.filter(|_| last.is_none_or(|previous| previous.config.concurrency > 0));
        let mut groups = self.store.groups().into_iter();
        if let Some(group) = open.and_then(|open| groups.find(|group| group.contains(&open.name))) {
            config.workloads = self.filtered(group, &avoided.workloads, rng);
        } else {
            (config.workloads, config.concurrency) =
                self.one_workload(Purpose::FullLoad, cluster, rng);
            if !avoided.families.contains(&FaultFamily::Operation) {
                config.faults = walk::only_operations(cluster, time, rng);
            }
        }
        Trial::new(Purpose::FullLoad, config, time)
    }

    /// A group of workloads, mostly without those that would spoil the trial for the others.
    fn filtered(
        &self,
        group: Vec<String>,
        avoided: &BTreeSet<String>,
        rng: &mut ChaCha8Rng,
    ) -> Vec<String> {
        let mut kept = Vec::new();
        for workload in
            self.store.workloads.iter().filter(|workload| group.contains(&workload.name))
        {
            let spoils = avoided.contains(&workload.name)
                || self.was_undecided(workload) && rng.random_ratio(4, 5);
            kept.extend((!spoils).then(|| workload.name.clone()));
        }
        if kept.is_empty() { group } else { kept }
    }

    /// Whether the check of a workload was undecided in its last trial. That leaves its guarantees
    /// untested for the other workloads too.
    fn was_undecided(&self, workload: &StoreWorkload) -> bool {
        let with_it = self
            .records
            .iter()
            .filter(|record| record.trial.config.workloads.contains(&workload.name));
        let last = with_it.filter_map(Record::checked_run).next_back();
        last.is_some_and(|run| run.undecided.contains_key(&workload.name))
    }

    /// Draws a workload that has run alone in the fewest trials of one purpose, and a number of clients. On
    /// its own it gets contention and batches that it lacks in a mix.
    fn one_workload(
        &self,
        purpose: Purpose,
        cluster: &SizedCluster,
        rng: &mut ChaCha8Rng,
    ) -> (Vec<String>, usize) {
        let turns = |workload: &StoreWorkload| {
            let alone = |trial: &Trial| trial.config.workloads == [&*workload.name];
            self.trials().filter(|trial| trial.purpose == purpose && alone(trial)).count()
        };
        let least = self.store.workloads.iter().map(turns).min();
        let next = self
            .store
            .workloads
            .iter()
            .filter(|workload| Some(turns(workload)) == least)
            .choose(rng);
        let clients = log_uniform(rng, 8.0, 48.0) as usize;
        let workloads = Vec::from_iter(next.map(|workload| workload.name.clone()));
        (workloads, clients.max(3 * cluster.nodes).next_multiple_of(cluster.nodes))
    }

    /// The median of the time that trials have needed besides their workload.
    fn overhead(&self) -> Duration {
        let whole = self.records.iter().filter(|record| record.verdict() == Some(Verdict::Valid));
        let whole =
            whole.filter(|record| !matches!(record.trial.purpose, Purpose::Reduction { .. }));
        let mut times =
            Vec::from_iter(whole.map(|record| record.cost().saturating_sub(record.trial.estimate)));
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or(OVERHEAD)
    }

    fn trials(&self) -> impl Iterator<Item = &'a Trial> {
        self.records.iter().map(|record| &record.trial)
    }

    /// The goals of the trials that are running.
    fn running_goals(&self) -> impl Iterator<Item = &'a Goal> {
        let running = self.records.iter().filter(|record| record.outcome.is_none());
        running.flat_map(|record| &record.trial.credits).flatten().map(|credit| &credit.goal)
    }

    fn spent(&self, on: impl Fn(&Trial) -> bool) -> Duration {
        self.records.iter().filter(|record| on(&record.trial)).map(Record::cost).sum()
    }
}

/// Keeps the first of some experiments, and as many more as fit into `room`. Returns their time, or `None`
/// if there is none or the first takes longer than `most`.
fn fit<T>(
    experiments: &mut Vec<T>,
    time: impl Fn(&T) -> Duration,
    room: Duration,
    most: Duration,
) -> Option<Duration> {
    let mut total = time(experiments.first()?);
    let mut count = 1;
    while let Some(next) = experiments.get(count).map(&time).filter(|&next| total + next <= room) {
        (total, count) = (total + next, count + 1);
    }
    experiments.truncate(count);
    (total <= most).then_some(total)
}
