//! Decides from its replays which gaps of a trial remain doubts.
//!
//! | The trial | Its replays | Result |
//! |---|---|---|
//! | was starved beside others, and nothing else was odd | | It counts for nothing |
//! | saw something odd | were not made, or saw it again | A doubt |
//! | saw something odd that another experiment saw too | | A doubt |
//! | saw something odd | broke that guarantee under the same faults | The finding stands for it, unless safety is at stake |
//! | could not read the data, after a finding that took the store down | are left to its reduction | A doubt |
//! | saw something odd | did not see it | Seen once: no entry of it holds, and it is a doubt if safety is at stake |
//!
//! The danger is repeating until all is green. So nothing here touches a violation, and what was odd stays on the page.

use std::collections::BTreeSet;

use deposed_checkers::Guarantee;
use deposed_history::Effect;
use serde::{Deserialize, Serialize};

use super::{CheckedTrial, Column, Injected};
use crate::{FindingRecord, Gap, GapCause, GuaranteeStatus, Impact, RunSummary};

/// The least number of times that something odd has to stay away.
const TRIES_MIN: usize = 2;

/// A gap in one of the trials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialGap {
    /// The trial's number.
    pub trial: usize,
    /// The gap.
    #[serde(flatten)]
    pub gap: Gap,
    /// The number of times that its experiment was played, if it was played again and the gap did not recur.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub once_in: Option<usize>,
}

impl TrialGap {
    /// Returns whether it keeps the validation from being `valid`.
    pub(super) fn is_doubt(&self) -> bool {
        self.once_in.is_none() || self.gap.impact == Impact::Safety
    }
}

/// Returns whether a busy machine is the only reason why a run could not judge something.
pub fn is_starved(run: &RunSummary) -> bool {
    !run.unjudged.is_empty() && run.unjudged.iter().all(|gap| gap.cause == GapCause::Starved)
}

/// Returns what a run could not judge, and no finding of the same experiment stands for.
pub fn open_gaps(run: &RunSummary) -> impl Iterator<Item = &Gap> + Clone {
    run.unjudged.iter().filter(|gap| {
        !findings_for(run, gap).any(|found| may_share_experiment(run, gap.at_ms, found.observed_ms))
    })
}

/// Returns whether a gap concerns data that a finding of its experiment has put out of reach. No replay could settle that
/// doubt, and the finding's reduction plays the experiment again anyway.
pub fn follows_outage(run: &RunSummary, gap: &Gap) -> bool {
    let is_outage = |found: &FindingRecord| {
        found.is_violation()
            && found.impact == Impact::Availability
            && found.observed_ms <= gap.at_ms
            && may_share_experiment(run, gap.at_ms, found.observed_ms)
    };
    let is_about_data = gap.impact == Impact::Safety && gap.guarantee != Some(Guarantee::OneLeader);
    is_about_data && gap.at_ms.is_some() && run.findings.iter().any(is_outage)
}

/// Returns whether a gap shows again in a replay. A store that is stuck may fail another duty first each time.
pub fn recurs_in(replay: &RunSummary, gap: &Gap) -> bool {
    let is_late = |gap: &Gap| gap.cause == GapCause::Starved;
    let mut later = replay.unjudged.iter();
    later.any(|other| other.guarantee == gap.guarantee && (is_late(gap) || !is_late(other)))
}

/// Returns whether a replay of one `experiment` of a run, or of all for `None`, is for a gap. Another experiment with the
/// same faults may lack the steps that matter.
pub fn is_replay_for(experiment: Option<usize>, run: &RunSummary, gap: &Gap) -> bool {
    experiment.is_none()
        || experiment == gap.at_ms.map(|time_ms| run.experiment_at(time_ms).unwrap_or(0))
}

/// Counts the `rounds` of a replay that could have shown a gap of `run` again: the faults that preceded it have to
/// strike, and the guarantee has to be judged.
pub fn tries_in(replay: &RunSummary, rounds: usize, run: &RunSummary, gap: &Gap) -> usize {
    let may_have_stalled = gap.guarantee == Some(Guarantee::Progress) && !replay.stalls.is_empty();
    if may_have_stalled || !replay.is_conclusive(gap.guarantee) {
        return 0;
    }
    let mut tries = rounds;
    for cause in faults_at(run, gap.at_ms) {
        let struck =
            faults_at(replay, None).filter(|other| kind_of(other) == kind_of(cause)).count();
        // A round may have the fault twice, and the one that missed may be the one that matters. But what missed
        // the first time need not strike now.
        let has_missed =
            |other: &&Injected| other.fault == cause.fault && other.effect != Effect::Proven;
        let replayed = cause.place.experiment.saturating_sub(1)..=cause.place.experiment;
        // Only the replay of a whole trial has the steps that were skipped.
        let is_replayed = |other: &&Injected| {
            gap.at_ms.is_none()
                || (replayed.contains(&other.place.experiment) && other.effect != Effect::Skipped)
        };
        let may_miss = run.injections.iter().filter(has_missed).filter(is_replayed).count();
        let missed = replay.injections.iter().filter(has_missed).count();
        let spoiled = missed.saturating_sub(may_miss * rounds);
        tries = tries.min(struck).min(rounds.saturating_sub(spoiled));
    }
    tries
}

/// Returns the proven faults of the experiment at a time, or of the whole run if that is not known.
fn faults_at(run: &RunSummary, time_ms: Option<u64>) -> impl Iterator<Item = &Injected> {
    run.injections.iter().filter(move |fault| {
        fault.effect == Effect::Proven && may_share_experiment(run, time_ms, Some(fault.begin_ms))
    })
}

/// Returns what an injection has in common with its replay.
fn kind_of(injected: &Injected) -> (&str, Column) {
    (&injected.fault, injected.column())
}

/// Returns whether a replay has turned a gap of `run` into a finding. It also plays the experiment before the gap's,
/// which may have a finding of its own, so the faults must be the same. Those that came later need not be, since they
/// may miss a store that is stuck.
pub fn is_convicted_in(replay: &RunSummary, run: &RunSummary, gap: &Gap) -> bool {
    let kinds_at = |run, time_ms| BTreeSet::from_iter(faults_at(run, time_ms).map(kind_of));
    let causes_at = |run, time_ms: Option<u64>| {
        let is_earlier = |fault: &&Injected| time_ms.is_none_or(|time| fault.begin_ms <= time);
        BTreeSet::from_iter(faults_at(run, time_ms).filter(is_earlier).map(kind_of))
    };
    let causes = causes_at(run, gap.at_ms);
    findings_for(replay, gap).any(|found| {
        kinds_at(replay, found.observed_ms) == kinds_at(run, gap.at_ms)
            || !causes.is_empty() && causes_at(replay, found.observed_ms) == causes
    })
}

/// Returns false if both times are known, and lie in different experiments.
fn may_share_experiment(run: &RunSummary, one_ms: Option<u64>, other_ms: Option<u64>) -> bool {
    one_ms
        .zip(other_ms)
        .is_none_or(|(one, other)| run.experiment_at(one) == run.experiment_at(other))
}

/// Returns the violations of the guarantee that a gap concerns, unless the gap may hide one of safety, or is
/// suspicious and belongs to no one experiment.
fn findings_for<'a>(run: &'a RunSummary, gap: &Gap) -> impl Iterator<Item = &'a FindingRecord> {
    let mut names = Vec::new();
    for result in run.guarantees.iter().filter(|result| Some(result.guarantee) == gap.guarantee) {
        if let GuaranteeStatus::Violated { anomalies } = &result.status
            && gap.impact != Impact::Safety
            && (gap.at_ms.is_some() || gap.cause != GapCause::Suspicious)
        {
            names.extend(anomalies.iter().map(ToString::to_string));
        }
    }
    run.findings.iter().filter(move |found| names.contains(&found.signature.anomaly))
}

/// Returns whether another experiment, of any trial, has a gap with the same symptom. A few replays can miss a rare one.
fn is_seen_elsewhere(gap: &Gap, trial: &CheckedTrial<'_>, all: &[CheckedTrial<'_>]) -> bool {
    // Stalls that began at different times are two sightings, even within one experiment.
    let is_another_stall =
        |seen: &Gap| seen.guarantee == Some(Guarantee::Progress) && seen.at_ms != gap.at_ms;
    let has_it = |other: &CheckedTrial<'_>| {
        open_gaps(other.run).filter(|seen| seen.is_like(gap)).any(|seen| {
            other.number != trial.number
                || !may_share_experiment(trial.run, gap.at_ms, seen.at_ms)
                || is_another_stall(seen)
        })
    };
    // A stall in a later trial is a finding, and no gap.
    let has_stalled = |other: &CheckedTrial<'_>| {
        gap.guarantee == Some(Guarantee::Progress)
            && other.number != trial.number
            && !other.run.stall_kinds.is_disjoint(&trial.run.stall_kinds)
    };
    gap.cause != GapCause::Starved && all.iter().any(|other| has_it(other) || has_stalled(other))
}

/// Returns the gaps of a trial that are left after its replays among `all`.
pub(super) fn remaining(trial: &CheckedTrial<'_>, all: &[CheckedTrial<'_>]) -> Vec<TrialGap> {
    if trial.counts_for_nothing() {
        return Vec::new();
    }
    let replays = all
        .iter()
        .filter(|other| other.replay_of == Some(trial.number) && !other.counts_for_nothing());
    let mut gaps = Vec::new();
    for gap in open_gaps(trial.run) {
        if replays.clone().any(|replay| is_convicted_in(replay.run, trial.run, gap)) {
            continue;
        }
        let own = replays
            .clone()
            .filter(|replay| is_replay_for(replay.replayed_experiment, trial.run, gap));
        let tries: usize =
            own.map(|replay| tries_in(replay.run, replay.rounds, trial.run, gap)).sum();
        let has_recurred = replays.clone().any(|replay| recurs_in(replay.run, gap))
            || is_seen_elsewhere(gap, trial, all);
        let once_in = (tries >= TRIES_MIN && !has_recurred).then_some(tries + 1);
        gaps.push(TrialGap { trial: trial.number, gap: gap.clone(), once_in });
    }
    gaps
}
