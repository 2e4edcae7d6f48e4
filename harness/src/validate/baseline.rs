//! The baseline: the experiments that every validation plays before anything else.
//!
//! The cheapest come first: each workload runs alone, without faults and at full contention.
//! A fault that ends before any timer runs out tests little. So each family strikes the leader and a
//! follower for [longer than all timers](Timers::long), whatever the seed. And each fault of storage
//! strikes a node that every write needs, each fault of the clients' links makes them give up, and the
//! largest minority is replaced at once. The faults of an orchestrator differ too much for one to stand for its family,
//! so each of them is played.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_checkers::Guarantee;

use deposed_core::FaultFamily::{
    self, Clients, Clock, Damage, Partition, Pause, PowerLoss, Suspend,
};
use deposed_history::disturbance::Links;

use super::cluster::{SizedCluster, TargetRule, UsableFault};
use super::coverage::Coverage;
use super::store::{Store, StoreWorkload, Variant};
use super::timers::{Skew, Timers};
use crate::campaign::trial::{End, Goal, Purpose, Record, Topic, Trial};

/// The baseline comes before everything else in the first of this many parts of the budget.
pub(super) const BASELINE_PARTS: u32 = 3;
/// The number of times that an experiment is tried without an answer.
const TRIES: usize = 2;
/// The least default budget.
const DEFAULT_BUDGET_MIN: Duration = Duration::from_mins(20);
/// The greatest default budget, unless even its extension would have no room for the baseline.
const DEFAULT_BUDGET_MAX: Duration = Duration::from_mins(60);
/// The most experiments in one trial, so that several workers can share the baseline.
const FAULTS_PER_TRIAL: usize = 4;
/// The time that the clients work before a fault, and that injecting and healing it is expected to take.
const RECOVERY: Duration = Duration::from_secs(4);
/// The time in which clients give up a request, and make further ones.
pub(super) const CLIENTS_GIVE_UP: Duration = Duration::from_secs(5);
/// The time that a trial is expected to take for its setup, its final reads and its checks.
const TRIAL_OVERHEAD: Duration = Duration::from_secs(10);

/// The bounds of the time for which each workload runs alone, and the number of such turns that equal the budget.
const TIME_ALONE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));
const TURNS_ALONE_PER_BUDGET: u32 = 60;

/// The length of the trial of the timers, in long faults, each of which outlasts a lease.
const TIMERS_LONG_FAULTS: u32 = 10;
/// The least length of that trial.
const TIMERS_TIME_MIN: Duration = Duration::from_secs(60);

/// A fault's family and, for a clock fault, its skew.
pub(super) type Part = (FaultFamily, Option<Skew>);

/// The faults after which an old leader may still act as one. Every variant meets them.
const DEPOSING: [Part; 5] = [
    (Pause, None),
    (Partition, None),
    (Suspend, None),
    (Clock, Some(Skew::LargeJumpBack)),
    (Clock, Some(Skew::LargeJumpAhead)),
];
const OTHER_SKEWS: [Skew; 4] = [Skew::SmallJumpBack, Skew::SmallJumpAhead, Skew::Slow, Skew::Fast];
/// The pairs in which a clock hides from its node for how long that has been away.
const PAIRS: [[Part; 2]; 6] = [
    [(Suspend, None), (Partition, None)],
    [(Clock, Some(Skew::SmallJumpBack)), (Partition, None)],
    [(Clock, Some(Skew::LargeJumpBack)), (Partition, None)],
    [(Partition, None), (Clock, Some(Skew::LargeJumpBack))],
    [(Clock, Some(Skew::Slow)), (Partition, None)],
    [(Clock, Some(Skew::Slow)), (Pause, None)],
];

/// The subject of one experiment of the baseline.
#[derive(Debug, Clone)]
pub(super) enum Subject {
    Long(LongFault),
    /// The fault of storage with this name, while every write needs its node.
    Storage {
        fault: String,
        target: TargetRule,
    },
    /// The fault of the clients' links with this name, until they have given up.
    ClientLinks {
        fault: String,
        option: Option<&'static str>,
        target: TargetRule,
    },
    /// The fault of the orchestrator with this name, for longer than every timer.
    Orchestrator {
        fault: String,
        target: TargetRule,
    },
    /// The largest minority leaves the cluster at once, and returns.
    Minority,
}

impl Subject {
    fn name(&self) -> String {
        match self {
            Self::Long(long) => long.name(),
            Self::Storage { fault, target } => format!("{fault} on a needed {}", target.name()),
            Self::ClientLinks { fault, option: None, target }
            | Self::Orchestrator { fault, target } => {
                format!("{fault} on {}", target.name())
            }
            Self::ClientLinks { fault, option: Some(option), target } => {
                format!("{fault}:{option} on {}", target.name())
            }
            Self::Minority => "a change of the largest minority".into(),
        }
    }

    /// The name in the coverage, of the experiment on one variant of the store.
    pub(super) fn name_in(&self, variant: &Variant) -> String {
        format!("{}: {}", variant.name, self.name())
    }

    /// Returns the guarantees that a store does not promise after it.
    pub(super) fn ends(&self, store: &Store) -> BTreeSet<Guarantee> {
        store.probes.ended_by(match self {
            Self::Long(long) => long.parts.clone(),
            Self::Storage { fault, .. } => {
                vec![(store.family_of(fault), None), (FaultFamily::Crash, None)]
            }
            Self::Orchestrator { fault, .. } => vec![(store.family_of(fault), None)],
            Self::ClientLinks { .. } => vec![(Clients, None)],
            Self::Minority => vec![(FaultFamily::Membership, None)],
        })
    }

    /// The time that it is expected to take, with its ending.
    pub(super) fn time(&self, timers: Timers) -> Duration {
        match self {
            Self::Long(_) | Self::Orchestrator { .. } | Self::Minority => LongFault::time(timers),
            Self::ClientLinks { .. } => CLIENTS_GIVE_UP + RECOVERY,
            Self::Storage { .. } => timers.failover + RECOVERY + timers.ending(),
        }
    }
}

/// One or two faults that stay on their nodes for longer than every timer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LongFault {
    pub(super) target: TargetRule,
    /// The faults, in the order of their injection.
    pub(super) parts: Vec<Part>,
}

impl LongFault {
    /// Returns those that a cluster allows, the most telling first.
    pub(super) fn all(cluster: &SizedCluster) -> Vec<Self> {
        let mut basic = Vec::from(DEPOSING);
        for family in cluster.faults.iter().map(|fault| fault.family) {
            if basic.iter().all(|part| part.0 != family) {
                basic.push((family, None));
            }
        }
        let first = if cluster.can_move_leader { TargetRule::LEADER } else { TargetRule::FOLLOWER };
        let alone = |target| move |&part: &Part| Self { target, parts: vec![part] };
        let mut all = Vec::from_iter(basic.iter().map(alone(first)));
        // What only a minority loses, the others replace.
        all.push(Self { target: TargetRule::All, parts: vec![(PowerLoss, None)] });
        all.extend(OTHER_SKEWS.map(|skew| (Clock, Some(skew))).iter().map(alone(first)));
        all.extend(PAIRS.map(|pair| Self { target: first, parts: pair.into() }));
        if cluster.can_move_leader {
            let on_follower = basic.iter().filter(|part| part.0 != Clients);
            all.extend(on_follower.map(alone(TargetRule::FOLLOWER)));
        }
        let exists =
            |long: &Self, part| cluster.faults.iter().any(|fault| long.can_use(fault, part));
        all.retain(|long| long.parts.iter().all(|&part| exists(long, part)));
        all
    }

    /// Whether a fault can be one of the parts. Damage is done at once, and operations end by themselves.
    pub(super) fn can_use(&self, fault: &UsableFault, (family, skew): Part) -> bool {
        let can_last = !fault.is_event && family != Damage && fault.targets.contains(&self.target);
        can_last
            && fault.family == family
            && skew.is_none_or(|needed| fault.skews.contains(&needed))
    }

    /// The name in the coverage: `Clock Slow and Pause on leader`.
    pub(super) fn name(&self) -> String {
        let name = |(family, skew): &Part| match skew {
            Some(skew) => format!("{family:?} {skew:?}"),
            None => format!("{family:?}"),
        };
        let parts = Vec::from_iter(self.parts.iter().map(name));
        format!("{} on {}", parts.join(" and "), self.target.name())
    }

    /// The time that one is expected to take, with the calm after it and its ending.
    pub(super) fn time(timers: Timers) -> Duration {
        timers.long() + timers.calm() + RECOVERY + timers.ending()
    }
}

/// Returns the time for which each workload runs alone.
pub(super) fn time_alone(budget: Duration) -> Duration {
    Duration::from_secs((budget / TURNS_ALONE_PER_BUDGET).as_secs())
        .clamp(TIME_ALONE.0, TIME_ALONE.1)
}

/// Returns the faults of a store's baseline in order, divided into trials. `cluster` has the faults that work.
///
/// The experiments of one trial end the same guarantees, and the trials that end any come last.
pub(super) fn trials(store: &Store, cluster: &SizedCluster) -> Vec<(Variant, Vec<Subject>)> {
    let all = LongFault::all(cluster);
    let variants = store.variants();
    let is_deposing = |long: &&LongFault| {
        long.target == all[0].target && matches!(long.parts[..], [only] if DEPOSING.contains(&only))
    };
    let (deposing, others) = all.split_at(all.iter().take_while(is_deposing).count());
    let long = |faults: &[LongFault]| Vec::from_iter(faults.iter().cloned().map(Subject::Long));
    let mut trials = Vec::new();
    let mut add = |variant: &Variant, experiments: Vec<Subject>, per_trial: usize| {
        let mut by_ended = BTreeMap::<_, Vec<_>>::new();
        for experiment in experiments {
            by_ended.entry(experiment.ends(store)).or_default().push(experiment);
        }
        let parts = by_ended.values().flat_map(|alike| alike.chunks(per_trial));
        trials.extend(parts.map(|part| (variant.clone(), part.to_vec())));
    };
    for variant in &variants {
        add(variant, long(deposing), DEPOSING.len());
    }
    if let Some(main) = variants.first() {
        add(main, orchestrator_experiments(cluster), FAULTS_PER_TRIAL);
        add(main, storage_experiments(cluster), FAULTS_PER_TRIAL);
        add(main, client_experiments(cluster), FAULTS_PER_TRIAL);
        let resizable = store
            .clusters
            .iter()
            .filter(|other| other.membership().is_some() && other.largest_minority() > 0);
        if let Some(largest) =
            resizable.max_by_key(|other| other.replicas).filter(|_| cluster.membership().is_some())
        {
            add(&Variant { nodes: largest.nodes, ..main.clone() }, vec![Subject::Minority], 1);
        }
        add(main, long(others), FAULTS_PER_TRIAL);
    }
    trials.sort_by_key(|(_, experiments)| !experiments[0].ends(store).is_empty());
    trials
}

fn orchestrator_experiments(cluster: &SizedCluster) -> Vec<Subject> {
    let own = cluster.faults.iter().filter(|fault| fault.abilities.needs_orchestrator);
    // The cut of a host takes the place of the plain partition among the long faults, which comes here instead.
    let faults = own.filter_map(|fault| {
        if fault.family == Partition { cluster.plain(Partition) } else { Some(fault) }
    });
    let on_first_target = |own: &UsableFault| {
        Some(Subject::Orchestrator { fault: own.name.clone(), target: *own.targets.first()? })
    };
    faults.filter_map(on_first_target).collect()
}

fn storage_experiments(cluster: &SizedCluster) -> Vec<Subject> {
    let mut experiments = Vec::new();
    for target in [TargetRule::FOLLOWER, TargetRule::LEADER] {
        let has_role = target == TargetRule::FOLLOWER || cluster.can_move_leader;
        let faults = cluster.faults.iter().filter(|fault| has_role && fault.strikes_storage());
        let usable = faults.filter(|fault| fault.targets.contains(&target));
        experiments.extend(usable.map(|own| Subject::Storage { fault: own.name.clone(), target }));
    }
    experiments
}

/// Returns the experiments on the clients' links. Their partition is among the long faults, so here it
/// cuts only half of the clients off, from all nodes, while their rivals go on.
fn client_experiments(cluster: &SizedCluster) -> Vec<Subject> {
    let target = if cluster.can_move_leader { TargetRule::LEADER } else { TargetRule::FOLLOWER };
    let mut experiments = Vec::new();
    for usable in cluster.faults.iter().filter(|fault| fault.family == Clients) {
        let fault = usable.name.clone();
        if usable.effect.links == Links::ClientsCutOff {
            let has_all = usable.targets.contains(&TargetRule::All);
            let target = if has_all { TargetRule::All } else { target };
            experiments.push(Subject::ClientLinks { fault, option: Some("half"), target });
        } else if usable.targets.contains(&target) {
            experiments.push(Subject::ClientLinks { fault, option: None, target });
        }
    }
    experiments
}

/// The name in the coverage of the experiment in which a workload runs alone.
pub(super) fn name_alone(workload: &str) -> String {
    format!("{workload} alone")
}

/// Returns the length of the last part of the baseline, unless no workload has leases or locks. It is one long trial
/// without faults, because a timer that is mishandled once in a while shows only among many.
pub(super) fn time_for_timers(store: &Store) -> Option<Duration> {
    let time = (store.timers.long() * TIMERS_LONG_FAULTS).max(TIMERS_TIME_MIN);
    store.workloads.iter().any(StoreWorkload::has_timers).then_some(time)
}

/// How far an experiment of the baseline has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExperimentStatus {
    /// It is still to be played.
    Open,
    /// It was finished, or showed a violation.
    Answered,
    /// It was played, or does not work on the nodes, and has been given up without an answer.
    Unanswered,
    /// It has been given up unplayed, because its trials failed.
    Failed,
}

impl ExperimentStatus {
    /// Returns the status of the experiment with a name. `coverage` is that of `records` alone, since each validation plays
    /// its own baseline.
    pub(super) fn of(name: &str, records: &[Record], coverage: &Coverage) -> Self {
        let count = coverage.count(Topic::Baseline, name);
        if count.answered > 0 {
            return Self::Answered;
        }
        Self::without_answer(count.tried as usize, trials_with(name, records))
    }

    /// Returns the status of the [trial of the timers](time_for_timers).
    pub(super) fn of_timers(records: &[Record]) -> Self {
        let own = records.iter().filter(|record| record.trial.purpose == Purpose::Timers);
        if own.clone().any(Record::is_conclusive) {
            return Self::Answered;
        }
        Self::without_answer(own.clone().filter_map(Record::verdict).count(), own)
    }

    fn without_answer<'a>(played: usize, trials: impl Iterator<Item = &'a Record>) -> Self {
        let (mut failed, mut unsupported) = (0, 0);
        for record in trials {
            match record.end() {
                // Of several experiments, any one may be what the nodes do not support.
                Some(End::Unsupported { .. }) if record.trial.credits.len() <= 1 => {
                    unsupported += 1
                }
                Some(End::Unsupported { .. } | End::Failed { .. }) => failed += 1,
                _ => {}
            }
        }
        if played + unsupported + failed < TRIES {
            Self::Open
        } else if played + unsupported > 0 {
            Self::Unanswered
        } else {
            Self::Failed
        }
    }
}

/// Returns the trials in which an experiment was planned, whether or not they got to it.
pub(super) fn trials_with<'a>(
    name: &str,
    records: &'a [Record],
) -> impl Iterator<Item = &'a Record> + use<'a> {
    let goal = Goal::Choice { topic: Topic::Baseline, name: name.into() };
    let has_it = move |trial: &Trial| trial.credits.iter().flatten().any(|own| own.goal == goal);
    records.iter().filter(move |record| has_it(&record.trial))
}

/// Returns the names of the experiments that have a status.
pub(super) fn experiments(
    status: ExperimentStatus,
    store: &Store,
    records: &[Record],
) -> BTreeSet<String> {
    let coverage = &Coverage::default().with(records);
    let mut names = BTreeSet::from_iter(store.groups().concat().iter().map(|own| name_alone(own)));
    for (variant, experiments) in trials(store, &store.clusters[0].usable(records)) {
        names.extend(experiments.iter().map(|experiment| experiment.name_in(&variant)));
    }
    names.retain(|name| ExperimentStatus::of(name, records, coverage) == status);
    if time_for_timers(store).is_some() && ExperimentStatus::of_timers(records) == status {
        names.insert("leases and locks without faults".into());
    }
    names
}

/// The size of a store's baseline.
pub(crate) struct Estimate {
    pub(crate) experiments: usize,
    /// The length of a long fault.
    pub(crate) length: Duration,
    /// The time until all workers together have played them.
    pub(crate) time: Duration,
}

impl Estimate {
    /// The least budget, in whole minutes, whose first part has room for the baseline.
    pub(crate) fn budget(&self) -> Duration {
        whole_minutes(self.time * BASELINE_PARTS)
    }

    /// The budget of a validation for which the user gives none.
    ///
    /// The baseline gets a third of it, and is finished in the first extension, which is at least half as long.
    /// So a baseline of 40 minutes gets an hour: 20 minutes at first, and then 20 of another 30.
    pub(crate) fn default_budget(&self) -> Duration {
        let most = DEFAULT_BUDGET_MAX.max(whole_minutes(self.time * 3 / 2));
        self.budget().clamp(DEFAULT_BUDGET_MIN, most)
    }
}

fn whole_minutes(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs().next_multiple_of(60))
}

/// Estimates the baseline of a store for a number of workers.
pub(crate) fn estimate(store: &Store, jobs: usize) -> Estimate {
    // The workloads run alone for a share of the budget, which in turn follows from the estimate.
    let mut budget = DEFAULT_BUDGET_MIN;
    loop {
        let estimate = estimate_within(store, jobs, budget);
        if estimate.default_budget() <= budget {
            return estimate;
        }
        budget = estimate.default_budget();
    }
}

fn estimate_within(store: &Store, jobs: usize, budget: Duration) -> Estimate {
    let trials = trials(store, &store.clusters[0]);
    let mut busy = vec![Duration::ZERO; jobs.max(1)];
    busy[0] = time_alone(budget) * store.workloads.len() as u32 + TRIAL_OVERHEAD;
    let time_of = |all: &[Subject]| all.iter().map(|one| one.time(store.timers)).sum();
    let with_faults = trials.iter().map(|(_, experiments)| time_of(experiments));
    for time in with_faults.chain(time_for_timers(store)) {
        busy.sort_unstable();
        busy[0] += time + TRIAL_OVERHEAD;
    }
    Estimate {
        experiments: trials.iter().map(|(_, experiments)| experiments.len()).sum::<usize>()
            + store.workloads.len(),
        length: store.timers.long(),
        time: busy.into_iter().max().unwrap_or_default(),
    }
}
