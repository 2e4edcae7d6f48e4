//! Chooses the next trial from the trials so far.
//!
//! A trial that leaves a doubt is [played again](replays) at once. Otherwise the [baseline] comes first, and takes
//! turns with the [challenges] by the faults that matter most. After them, each [kind](Kind) of trial gets its
//! [share](SHARES) of the time. Near the end of the budget, the reduction of findings comes first.
//!
//! The search keeps no state: its choice follows from the seed, the records of the trials and the time that is left.
//! So several workers can share one validation, and any of them can die.

mod challenges;
mod crash_points;
mod damage;
mod load;
mod replays;
mod storms;
mod walks;

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_analysis::Impact;
use deposed_analysis::validation::{Column, EntryResult};
use deposed_checkers::{Guarantee, Verdict};
use deposed_core::{ChaCha8Rng, FaultFamily};
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::avoidance::Avoidance;
use super::baseline::{self, BASELINE_PARTS, ExperimentStatus, Subject};
use super::cluster::SizedCluster;
use super::coverage::Coverage;
use super::findings::{FindingGroup, group};
use super::reduction::{Investigation, REPEATS, investigate};
use super::scorecard;
use super::store::{Store, StoreWorkload, Variant};
use super::walk::{self, log_uniform};
use crate::campaign::TrialConfig;
use crate::campaign::trial::{Focus, Goal, Purpose, Record, Trial};
use crate::shrink::remedy;

/// The kinds of trial that share the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Baseline,
    Challenges,
    Reduction,
    Replay,
    FullLoad,
    CrashPoints,
    Walk,
    Storms,
    Damage,
}

/// The share of each kind in the time. The next trial is of the kind that has had the least of its share,
/// so one that has nothing to do leaves its time to the others.
const SHARES: [(Kind, f64); 9] = [
    (Kind::Baseline, 40.0),
    (Kind::Reduction, 30.0),
    (Kind::Challenges, 40.0),
    (Kind::Replay, 15.0),
    (Kind::FullLoad, 6.0),
    (Kind::CrashPoints, 30.0),
    (Kind::Walk, 35.0),
    (Kind::Storms, 30.0),
    (Kind::Damage, 15.0),
];
/// The part of the budget after which reduction trials come before everything else.
const SEARCH_UNTIL: f64 = 0.8;
/// The part of the time so far up to which challenges come before the other kinds, and that up to which replays do.
const CHALLENGES_FIRST: f64 = 0.6;
const REPLAYS_FIRST: f64 = 0.3;

/// The least number of keys that each workload uses at once in the trial of the timers.
const TIMED_KEYS: usize = 21;
/// The least length of any trial.
const TRIAL_TIME_MIN: Duration = Duration::from_secs(5);
/// The greatest length of a trial under a full load.
const FULL_LOAD_TIME_MAX: Duration = Duration::from_secs(15);
/// The least operations per second in other trials.
const RATE_MIN: f64 = 60.0;
/// The most operations per second in other trials.
const RATE_MAX: f64 = 240.0;
/// The time that a trial needs besides its workload, until some have shown it.
const OVERHEAD: Duration = Duration::from_secs(4);
/// The length of a trial in setups. Those are to take a tenth of the time, although some trials have to be short.
const SETUPS_PER_TRIAL: u32 = 15;
/// The number of such trials that the budget has room for at least, so that each kind gets its turn.
const TRIALS_PER_BUDGET_MIN: u32 = 6;

impl Purpose {
    const fn kind(self) -> Kind {
        match self {
            Self::Contention | Self::Baseline | Self::Timers => Kind::Baseline,
            // These are never among the trials of a search.
            Self::Comparison { .. } | Self::Controls | Self::Cell | Self::Repetition => {
                Kind::Baseline
            }
            Self::Reduction { .. } | Self::Remedy { .. } | Self::Price { .. } => Kind::Reduction,
            Self::Challenges => Kind::Challenges,
            Self::Replay { .. } => Kind::Replay,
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
        let mut running = self.records.iter().filter(|record| record.outcome.is_none());
        if running.clone().any(|record| record.trial.is_alone) {
            return None;
        }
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
        for kind in self.kinds_in_turn() {
            let trial = match kind {
                Kind::Reduction => self.reduction(&findings),
                _ if time_left < TRIAL_TIME_MIN => None,
                Kind::Replay => self.replay(time_left),
                Kind::Challenges => self.challenges(&findings, time_left, rng),
                Kind::FullLoad => Some(self.full_load(avoided, time_left, rng)),
                Kind::Baseline => self.baseline(avoided, time_left, rng),
                Kind::CrashPoints => self.crash_points(avoided, time_left, rng),
                Kind::Walk => Some(self.walk(avoided, time_left, rng)),
                Kind::Storms => self.storms(avoided, time_left, rng),
                Kind::Damage => self.damage(avoided, time_left, rng),
            };
            let Some(mut trial) = trial else { continue };
            // Nothing else is begun until the machine is free for it.
            if trial.is_alone && running.next().is_some() {
                return None;
            }
            if kind != Kind::Reduction {
                trial.config.earlier_stalls = self.stalls_so_far();
            }
            // These repeat an earlier trial, or are about the load itself.
            if matches!(kind, Kind::Reduction | Kind::Replay | Kind::FullLoad) {
                return Some(trial);
            }
            if trial.purpose != Purpose::Contention {
                self.store.reconcile(&mut trial.config);
                self.adapt_load(&mut trial.config);
            }
            return Some(Trial { goes_on: goes_on || trial.goes_on, ..trial });
        }
        None
    }

    /// Returns the kinds of stall that the search has seen. One more of such a kind is no longer bad luck.
    fn stalls_so_far(&self) -> BTreeSet<String> {
        let runs = self.records.iter().filter_map(Record::checked_run);
        runs.flat_map(|run| run.stall_kinds.clone()).collect()
    }

    /// Returns the kinds of trial that are wanted, the most urgent first.
    fn kinds_in_turn(&self) -> Vec<Kind> {
        let mut kinds = self.kinds_for(self.focus);
        if self.focus == Some(Focus::Verdict) && self.lacks_depth() {
            let mut others = self.kinds_for(None);
            others.retain(|kind| !kinds.contains(kind));
            kinds.extend(others);
        }
        kinds
    }

    /// Whether the trials after the baseline and the challenges have had less time than a default budget means them
    /// to have. They come last, so they bear the whole loss if the pace is slower than it assumed.
    fn lacks_depth(&self) -> bool {
        let is_later =
            |trial: &Trial| !matches!(trial.purpose.kind(), Kind::Baseline | Kind::Challenges);
        self.spent(is_later) < self.spent_on(Kind::Baseline) * (BASELINE_PARTS - 1)
    }

    /// Returns the kinds that serve a focus, the most urgent first.
    fn kinds_for(&self, focus: Option<Focus>) -> Vec<Kind> {
        let mut kinds = Vec::from(SHARES);
        match focus {
            None => {}
            Some(Focus::Finding(_)) => kinds.retain(|&(kind, _)| kind == Kind::Reduction),
            Some(Focus::CrashPoints) => kinds.retain(|&(kind, _)| {
                matches!(kind, Kind::Replay | Kind::Reduction | Kind::CrashPoints)
            }),
            Some(focus @ (Focus::Verdict | Focus::Columns)) => {
                let mut needed = self.kinds_for_empty_entries();
                needed.extend([Kind::Replay, Kind::Reduction]);
                if !baseline::experiments(ExperimentStatus::Open, self.store, self.records)
                    .is_empty()
                {
                    needed.push(Kind::Baseline);
                }
                if focus == Focus::Verdict {
                    needed.extend([Kind::Challenges, Kind::Baseline]);
                }
                kinds.retain(|(kind, _)| needed.contains(kind));
            }
        }
        let urgent = self.urgent_kinds();
        kinds.sort_by_cached_key(|&(kind, share)| {
            let urgency = urgent.iter().position(|&other| other == kind);
            (urgency.unwrap_or(usize::MAX), self.spent_on(kind).div_f64(share))
        });
        kinds.into_iter().map(|(kind, _)| kind).collect()
    }

    /// Returns the kinds that come before the others whatever their shares, in order.
    fn urgent_kinds(&self) -> Vec<Kind> {
        let used = self.budget.saturating_sub(self.remaining);
        let is_late = used > self.budget.mul_f64(SEARCH_UNTIL);
        let with_faults = self.spent(|trial| trial.purpose != Purpose::Contention);
        let challenges = self.spent_on(Kind::Challenges);
        // The time that the challenges have taken is not the baseline's.
        let of_challenges =
            used.mul_f64(challenges.div_duration_f64(with_faults.max(TRIAL_TIME_MIN)));
        let conditions = [
            // What a replay could settle no longer changes the verdict, and it would idle the other jobs.
            (Kind::Reduction, self.focus == Some(Focus::Columns)),
            (
                Kind::Replay,
                is_late || self.spent_on(Kind::Replay) <= with_faults.mul_f64(REPLAYS_FIRST),
            ),
            (Kind::Reduction, is_late),
            (Kind::Challenges, challenges < with_faults.mul_f64(CHALLENGES_FIRST)),
            (Kind::Baseline, self.focus.is_none() && used < self.baseline_time() + of_challenges),
            // By its share alone, the rest of it would wait behind the walks, and `valid` needs all of it.
            (Kind::Baseline, is_late || self.focus == Some(Focus::Verdict)),
        ];
        conditions.into_iter().filter(|&(_, is_urgent)| is_urgent).map(|(kind, _)| kind).collect()
    }

    /// Returns the kinds that can fill the empty entries that keep the verdict open.
    fn kinds_for_empty_entries(&self) -> Vec<Kind> {
        let mut columns = self.store.clusters[0].usable(self.records).columns();
        columns.insert(Column::NoFaults);
        let scope = scorecard::scope(self.store, columns, &self.earlier.clone().with(self.records));
        let judgement = scorecard::judgement(self.store, &scope, self.records);
        let mut kinds = Vec::new();
        for &column in &scope.columns {
            if judgement.unchallenged().any(|(_, title, _)| title == column.title()) {
                kinds.push(match column {
                    Column::NoFaults => Kind::FullLoad,
                    Column::CrashPoints => Kind::CrashPoints,
                    Column::Family(FaultFamily::Storm) => Kind::Storms,
                    Column::Family(_) | Column::Mixes => Kind::Walk,
                });
            }
        }
        kinds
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

    /// Whether an experiment of the baseline is still to be played, and no running trial has it.
    fn is_open(&self, coverage: &Coverage, name: &str) -> bool {
        ExperimentStatus::of(name, self.records, coverage) == ExperimentStatus::Open
            && baseline::trials_with(name, self.records).all(|record| record.outcome.is_some())
    }

    /// The first open experiments of the baseline, each with its name. Parts that are alike are joined until they are
    /// worth a setup.
    fn open_in_baseline(
        &self,
        cluster: &SizedCluster,
        coverage: &Coverage,
    ) -> Option<(Variant, Vec<(String, Subject)>)> {
        let mut parts = Vec::new();
        for (variant, all) in baseline::trials(self.store, cluster) {
            let named = all.into_iter().map(|one| (one.name_in(&variant), one));
            let open = Vec::from_iter(named.filter(|(name, _)| self.is_open(coverage, name)));
            if let Some((_, first)) = open.first() {
                parts.push((first.ends(self.store), variant, open));
            }
        }
        let mut parts = parts.into_iter();
        let (ended, variant, mut experiments) = parts.next()?;
        for (.., more) in parts.filter(|part| part.0 == ended && part.1 == variant) {
            let time: Duration =
                experiments.iter().map(|(_, one)| one.time(self.store.timers)).sum();
            if time >= self.worthwhile_time() {
                break;
            }
            experiments.extend(more);
        }
        Some((variant, experiments))
    }

    /// The next part of the baseline.
    fn baseline(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Option<Trial> {
        let cluster = &self.store.clusters[0].usable(self.records);
        let timers = self.store.timers;
        let coverage = Coverage::default().with(self.records);
        if let Some(trial) = self.contention(&coverage, most, rng) {
            return Some(trial);
        }
        let open = self.open_in_baseline(cluster, &coverage);
        let Some((variant, mut experiments)) = open else { return self.timers(avoided, most, rng) };

        let room = most.min(self.budget / BASELINE_PARTS);
        let estimate =
            fit(&mut experiments, |(_, experiment)| experiment.time(timers), room, most)?;
        let sized = self.store.clusters.iter().find(|other| other.nodes == variant.nodes)?;
        let (name, first) = &experiments[0];
        // A store that outlasted the time limit of an earlier trial would outlast the same limit again.
        let attempt = 1 + baseline::trials_with(name, self.records).count() as u32;
        let probing = self.store.probes.families_beyond(&first.ends(self.store));
        let left_out = &avoided.families | &probing;
        let walk =
            walk::baseline(&sized.usable(self.records), timers, &experiments, &left_out, rng);
        let config = TrialConfig {
            workloads: self.filtered(variant.workloads, &avoided.workloads, rng),
            settings: variant.settings,
            nodes: variant.nodes,
            faults: walk.faults,
            ..self.fixed_steps(estimate * attempt, most, rng)
        };
        Some(Trial { credits: walk.credits, ..Trial::new(Purpose::Baseline, config, estimate) })
    }

    /// The [trial of the timers](baseline::time_for_timers).
    fn timers(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Option<Trial> {
        let is_running =
            |record: &Record| record.trial.purpose == Purpose::Timers && record.outcome.is_none();
        let mut timed =
            Vec::from_iter(self.store.workloads.iter().filter(|workload| workload.has_timers()));
        let names = timed.iter().map(|workload| workload.name.clone()).collect();
        let workloads = self.filtered(names, &avoided.workloads, rng);
        timed.retain(|workload| workloads.contains(&workload.name));
        let time = baseline::time_for_timers(self.store)?;
        let is_open = ExperimentStatus::of_timers(self.records) == ExperimentStatus::Open;
        if !is_open || time > most || self.records.iter().any(is_running) {
            return None;
        }
        let nodes = self.store.clusters[0].nodes;
        let clients_per_key: usize = timed.iter().map(|workload| workload.clients_per_node).sum();
        let config = TrialConfig {
            workloads,
            settings: self.store.stress.clone(),
            nodes,
            concurrency: clients_per_key * TIMED_KEYS.next_multiple_of(nodes),
            rate: Some(RATE_MAX),
            time: Duration::from_secs(time.as_secs()),
            ..TrialConfig::default()
        };
        Some(Trial::new(Purpose::Timers, config, time))
    }

    /// The size, rate and time limit of a trial that ends with its steps.
    fn fixed_steps(&self, estimate: Duration, most: Duration, rng: &mut ChaCha8Rng) -> TrialConfig {
        TrialConfig {
            nodes: self.store.clusters[0].nodes,
            rate: Some(log_uniform(rng, RATE_MIN, RATE_MAX).round()),
            // This limit is for a store that recovers slowly.
            time: Duration::from_secs((estimate * 3).min(most).as_secs()),
            ..TrialConfig::default()
        }
    }

    /// The next reduction trial of the worst finding, or of the one among those that has had the fewest.
    fn reduction(&self, findings: &[FindingGroup<'_>]) -> Option<Trial> {
        let mut candidates = Vec::new();
        for finding in findings {
            let impact = finding.impact(self.store);
            if self.focus == Some(Focus::Columns) && impact != Impact::Safety {
                continue;
            }
            let investigation = investigate(finding, self.records, self.store);
            let turn = (impact, investigation.trials);
            if let Some(trial) = self.next_step(finding, investigation)
                && trial.estimate + self.overhead() <= self.remaining
            {
                candidates.push((turn, trial));
            }
        }
        let (_, trial) = candidates.into_iter().min_by_key(|&(turn, _)| turn)?;
        Some(trial)
    }

    /// The next trial for one finding. Its remedy is tried when the reduction has ended, or has no time to go on.
    fn next_step(
        &self,
        finding: &FindingGroup<'_>,
        investigation: Investigation<'_>,
    ) -> Option<Trial> {
        let remedy = match investigation.remedy(finding, self.records, self.store) {
            Some(remedy) if self.focus.is_none() => remedy.next(),
            _ => None,
        };
        if investigation.reduction.next.is_none() {
            return remedy;
        }
        let simplification = investigation.next?;
        // A simplification counts only once it has been repeated, and a remedy needs its time too.
        let runs = REPEATS + if remedy.is_some() { remedy::RUNS } else { 0 };
        if (simplification.estimate + self.overhead()) * (runs as u32) < self.remaining {
            return Some(simplification);
        }
        investigation.confirmation.or(remedy)
    }

    /// A trial at the full rate: first of all workloads together, then of each on its own. Those meet
    /// the store's operations too, since few of a mix's operations are those of any one workload.
    fn full_load(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Trial {
        let cluster = &self.store.clusters[0].usable(self.records);
        let time = (self.budget / 100).clamp(TRIAL_TIME_MIN, FULL_LOAD_TIME_MAX).min(most);
        let settings = self.store.stress.clone();
        let nodes = cluster.nodes;
        let mut config = TrialConfig { settings, nodes, time, ..TrialConfig::default() };
        if let Some(group) = self.group_without_faults(rng) {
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

    /// Draws a group of workloads with a guarantee that has not been challenged without faults, since each has to hold
    /// there too. At most every other trial at the full rate is spent on that.
    fn group_without_faults(&self, rng: &mut ChaCha8Rng) -> Option<Vec<String>> {
        let previous = self.trials().filter(|trial| trial.purpose == Purpose::FullLoad).last();
        let scope = scorecard::scope(self.store, [Column::NoFaults].into(), self.earlier);
        let table = scorecard::judgement(self.store, &scope, self.records).guarantees;
        let is_unchallenged = |&guarantee: &Guarantee| {
            let entry = table.entry(guarantee, Column::NoFaults.title());
            matches!(entry, Some(EntryResult::NotChallenged { .. }))
        };
        let is_open = |workload: &&StoreWorkload| {
            previous.is_none() || workload.guarantees.iter().any(is_unchallenged)
        };
        let workload = self.store.workloads.iter().filter(is_open).choose(rng)?;
        // Only a trial of a single workload sets its number of clients.
        let follows_group = previous.is_some_and(|previous| previous.config.concurrency == 0);
        if follows_group {
            return None;
        }
        self.store.groups().into_iter().find(|group| group.contains(&workload.name))
    }

    /// A group of workloads, mostly without those that would spoil the trial for the others.
    fn filtered(
        &self,
        group: Vec<String>,
        avoided: &BTreeSet<String>,
        rng: &mut ChaCha8Rng,
    ) -> Vec<String> {
        let mut kept = Vec::new();
        for workload in &self.store.workloads {
            if !group.contains(&workload.name) || avoided.contains(&workload.name) {
                continue;
            }
            let sits_out = self.was_undecided(workload) && rng.random_ratio(4, 5);
            if !sits_out {
                kept.push(workload.name.clone());
            }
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

    /// The length from which a trial is worth its setup, which is all that trials have taken besides their experiments.
    fn worthwhile_time(&self) -> Duration {
        let setup_of = |record: &Record| {
            let ended_ns = record.checked_run()?.experiments.last()?.ended_ns?;
            Some(record.cost().saturating_sub(Duration::from_nanos(ended_ns)))
        };
        // A store that serves nothing spends that time on its final reads.
        let served = self.records.iter().filter(|record| record.has_served());
        let mut setups = Vec::from_iter(served.filter_map(setup_of));
        setups.sort_unstable();
        let median = setups.get(setups.len() / 2).copied().unwrap_or_default();
        (median * SETUPS_PER_TRIAL).min(self.budget / TRIALS_PER_BUDGET_MIN)
    }

    fn trials(&self) -> impl Iterator<Item = &'a Trial> {
        self.records.iter().map(|record| &record.trial)
    }

    /// The goals of the trials that are running.
    fn running_goals(&self) -> impl Iterator<Item = &'a Goal> {
        let running = self.records.iter().filter(|record| record.outcome.is_none());
        running.flat_map(|record| &record.trial.credits).flatten().map(|credit| &credit.goal)
    }

    fn spent_on(&self, kind: Kind) -> Duration {
        self.spent(|trial| trial.purpose.kind() == kind)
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
        total += next;
        count += 1;
    }
    experiments.truncate(count);
    (total <= most).then_some(total)
}
