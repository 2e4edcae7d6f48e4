//! One trial of a campaign: why it is run, with which settings, and what came of it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use deposed_analysis::nightly::TrialResult;
use deposed_analysis::validation::{is_starved, verdict_of_trial};
use deposed_analysis::{FindingRecord, Results, RunSummary};
use deposed_checkers::Verdict;
use deposed_core::Instrument;
use deposed_core::scenario::{Condition, ExperimentRecord, Repair, Scenario, StepResult};
use deposed_report::scorecard::ScorecardFinding;
use serde::{Deserialize, Serialize};

use super::{Played, TrialConfig};
use crate::{Failure, exit};

/// A trial that a strategy has chosen.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) purpose: Purpose,
    #[serde(rename = "recipe")]
    pub(crate) config: TrialConfig,
    /// The expected duration of its workload.
    #[serde(with = "humantime_serde")]
    pub(crate) estimate: Duration,
    /// For each experiment of its scenario, the goals that it serves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) credits: Vec<Vec<Credit>>,
    /// Whether it goes on after a violation, which would probably be a known one.
    #[serde(default)]
    pub(crate) goes_on: bool,
    /// Whether no other trial may run beside it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_alone: bool,
}

impl Trial {
    pub(crate) const fn new(purpose: Purpose, config: TrialConfig, estimate: Duration) -> Self {
        Self { purpose, config, estimate, credits: Vec::new(), goes_on: false, is_alone: false }
    }

    /// Creates a trial that changes nothing in the plan which its strategy has.
    pub(crate) fn unvaried(purpose: Purpose) -> Self {
        Self::new(purpose, TrialConfig::default(), Duration::ZERO)
    }

    pub(crate) fn runs_any_of(&self, workloads: &[String]) -> bool {
        self.config.workloads.iter().any(|own| workloads.contains(own))
    }
}

/// A goal that an experiment serves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Credit {
    pub(crate) goal: Goal,
    /// The name of the injection that the goal is about, unless it is about the whole experiment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) injection: Option<String>,
}

/// Something that the coverage of a validation counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Goal {
    /// A choice of the planner.
    Choice { topic: Topic, name: String },
    /// The list of the crash points of the site with this name.
    Survey { site: String },
    /// A row in the table of crash points.
    Row { site: String, name: String },
}

/// The kinds of choices that the coverage counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Topic {
    /// An experiment of the baseline, in one variant.
    Baseline,
    /// A column of the scorecard that a trial sets out to fill.
    Challenge,
    /// A row of the table of situations.
    Situation,
    /// A family of faults in its relation to the move before, or to an operation.
    Pair,
    /// A fault on a target.
    Move,
    /// The direction, size or length of a move, or the phase in which it strikes.
    Parameter,
}

/// The question that a trial answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum Purpose {
    /// Does the store keep its guarantees without any fault, with each workload alone at full contention?
    Contention,
    /// Does it keep them under a full load, and its own administrative operations?
    FullLoad,
    /// Does it keep them through each fault that outlasts its timers?
    Baseline,
    /// Does each guarantee survive several partitions, crashes, pauses and clock jumps?
    Challenges,
    /// Does it keep its leases and locks for a long time without any fault?
    Timers,
    /// Does it keep its guarantees through a fault at each of some crash points?
    CrashPoints,
    /// Does it keep them through many faults?
    Walk,
    /// Does it keep them while its nodes disturb their own links and restart it, in many elections?
    Storms,
    /// Does it notice the bits that are flipped in each kind of its files?
    Damage,
    /// Does what another trial could not judge recur if the steps before it are played again?
    #[serde(alias = "stall")]
    Replay {
        trial: usize,
        /// The position of the experiment that had the gap. `None` if the whole trial is played.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        experiment: Option<usize>,
    },
    /// Does a finding recur with this trial's configuration?
    Reduction { finding: FindingKey },
    /// Does it recur with the protection that the description names for it?
    Remedy { finding: FindingKey },
    /// How fast is the store without faults, with that protection or without it?
    Price { finding: FindingKey, has_remedy: bool },
    /// Which figures does one design of a comparison have in an experiment? A round has one seed for all designs.
    Comparison { design: usize, experiment: usize, round: usize },
    /// Do the description's instruments work?
    Controls,
    /// Does a cell of a suite meet its expectation?
    Cell,
    /// Does a finding recur with the very same plan?
    Repetition,
}

impl Purpose {
    /// Returns the position of the design that the trial tests. A validation has only one.
    pub(crate) const fn design(self) -> usize {
        if let Self::Comparison { design, .. } = self { design } else { 0 }
    }
}

/// The violation that started a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FindingKey {
    /// The number of its trial.
    pub(crate) trial: usize,
    /// Its position among the violations of that trial.
    pub(crate) position: usize,
}

impl FindingKey {
    pub(crate) const fn of(finding: &ScorecardFinding) -> Self {
        Self { trial: finding.first_trial, position: finding.position_in_trial }
    }
}

/// The one thing that an execution of a validation is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Focus {
    /// The reduction of a finding.
    Finding(FindingKey),
    /// The rows that are left in the table of crash points, and the reduction of what they find.
    CrashPoints,
    /// Whatever a default budget has left open: doubts, reductions, the baseline and the entries that were not reached.
    /// After those, the other kinds of trial get back the time that they have lost.
    Verdict,
    /// The replays, empty entries and baseline experiments that keep the verdict open. Reductions can crowd those out.
    /// Only findings of safety are still reduced, and first: they have settled the verdict, and users quote them.
    Columns,
}

/// The file `NUMBER.json`, which is written when a trial starts and again when it ends.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The position among the trials of its series in the order in which they started, from 1.
    pub(crate) number: usize,
    pub(crate) trial: Trial,
    /// `None` while the trial runs.
    pub(crate) outcome: Option<Outcome>,
}

impl Record {
    /// The violations that the trial found, the worst first.
    pub(crate) fn violations(&self) -> impl Iterator<Item = &FindingRecord> {
        let findings = self.checked_run().into_iter().flat_map(|run| &run.findings);
        findings.filter(|finding| finding.is_violation())
    }

    /// The workload in which one of its violations showed, if it belongs to one.
    pub(crate) fn workload_of<'a>(&'a self, violation: &'a FindingRecord) -> Option<&'a String> {
        match &self.trial.config.workloads[..] {
            [only] => Some(only),
            _ => violation.workload.as_ref(),
        }
    }

    /// The way in which the trial ended, if it has.
    pub(crate) fn end(&self) -> Option<&End> {
        self.outcome.as_ref().map(|outcome| &outcome.end)
    }

    /// The trial's verdict, if it ran to its end, or saw a violation or something odd. The trials of a remedy have
    /// none, since what holds or breaks with other settings is no result for the store that the user named.
    pub(crate) fn verdict(&self) -> Option<Verdict> {
        if matches!(self.trial.purpose, Purpose::Remedy { .. } | Purpose::Price { .. }) {
            return None;
        }
        let Outcome { end, run, .. } = self.outcome.as_ref()?;
        match end {
            End::Checked { verdict } => Some(*verdict),
            // A store that is stuck is the likeliest to outlast the budget.
            End::CutOff if !run.unjudged.is_empty() => Some(Verdict::Unknown),
            _ => None,
        }
    }

    /// Whether it was stopped before it could tell anything, and so may be chosen again.
    pub(crate) fn was_stopped(&self) -> bool {
        self.outcome
            .as_ref()
            .is_some_and(|outcome| outcome.end == End::CutOff && outcome.exit == Exit::Stopped)
    }

    /// The time that the trial took, or is expected to take.
    pub(crate) fn cost(&self) -> Duration {
        self.outcome.as_ref().map_or(self.trial.estimate, |outcome| outcome.took)
    }

    /// The summary of its run, if it has a verdict.
    pub(crate) fn checked_run(&self) -> Option<&RunSummary> {
        self.verdict().and(self.outcome.as_ref()).map(|outcome| &outcome.run)
    }

    /// Whether one of its experiments was finished, in a trial that may not have hidden what came of it.
    pub(crate) fn has_finished(&self, experiment: &ExperimentRecord) -> bool {
        self.is_conclusive() && experiment.is_finished()
    }

    /// Whether it has a verdict, and left at most particular guarantees open. Those get a replay.
    pub(crate) fn is_conclusive(&self) -> bool {
        let Some(run) = self.checked_run() else { return false };
        let is_open_in_part =
            !run.gaps.is_empty() && run.gaps.iter().all(|gap| gap.guarantee.is_some());
        self.verdict() != Some(Verdict::Unknown) || is_open_in_part && !self.was_starved()
    }

    /// Whether other trials took the processors that it needed, so that it counts for nothing.
    pub(crate) fn was_starved(&self) -> bool {
        !self.trial.is_alone && self.checked_run().is_some_and(is_starved)
    }

    /// The number of the trial that it plays again, if it is a replay.
    pub(crate) const fn replay_of(&self) -> Option<usize> {
        if let Purpose::Replay { trial, .. } = self.trial.purpose { Some(trial) } else { None }
    }

    /// The experiment of that trial which it is for, unless it plays them all.
    pub(crate) const fn replayed_experiment(&self) -> Option<usize> {
        if let Purpose::Replay { experiment, .. } = self.trial.purpose { experiment } else { None }
    }

    /// The number of times that it got through the experiments that it repeats. What was odd came in the last of them.
    pub(crate) fn rounds_played(&self) -> usize {
        let (length, rounds) = self.round();
        let is_played = |record: &&ExperimentRecord| match rounds {
            1 => record.ended_ns.is_some() && !record.is_cut_off,
            _ => record.is_finished(),
        };
        match length {
            0 => 1,
            _ => self
                .experiments()
                .filter(is_played)
                .filter(|record| (record.experiment + 1) % length == 0)
                .count(),
        }
    }

    /// Whether the store served any operation of its load.
    pub(crate) fn has_served(&self) -> bool {
        self.outcome.as_ref().is_some_and(|outcome| outcome.run.throughput > Some(0.0))
    }

    /// The number of its experiments that count as finished.
    pub(crate) fn finished_experiments(&self) -> usize {
        self.experiments().filter(|experiment| self.has_finished(experiment)).count()
    }

    /// The times that the store needed its declared procedure.
    pub(crate) fn operator_calls(&self) -> usize {
        self.experiments().map(|experiment| experiment.count_repairs(Repair::Operator)).sum()
    }

    /// For each wait for a snapshot that was begun and not cut off, whether enough writes were acknowledged.
    pub(crate) fn snapshot_waits(&self) -> Vec<bool> {
        let Some(Played { scenario, run }) = self.played() else { return Vec::new() };
        let mut waits = Vec::new();
        for (experiment, record) in scenario.experiments.iter().zip(&run.experiments) {
            for (position, step) in experiment.steps().enumerate() {
                match record
                    .result_of(position)
                    .filter(|_| step.conditions() == [Condition::Snapshot])
                {
                    Some(StepResult::Done) => waits.push(true),
                    Some(StepResult::TimedOut) => waits.push(false),
                    Some(StepResult::Skipped { .. }) | None => {}
                }
            }
        }
        waits
    }

    /// The number of experiments that its scenario repeats, and how often it does.
    pub(crate) fn round(&self) -> (usize, usize) {
        let round = self.trial.config.faults.scenario.as_ref().map(Scenario::round);
        round.map_or((0, 1), |(round, rounds)| (round.experiments.len(), rounds))
    }

    /// The course of the trial's scenario, if it has one and has ended.
    pub(crate) fn played(&self) -> Option<Played<'_>> {
        let scenario = self.trial.config.faults.scenario.as_ref()?;
        Some(Played { scenario, run: &self.outcome.as_ref()?.run })
    }

    fn experiments(&self) -> impl Iterator<Item = &ExperimentRecord> {
        self.checked_run().into_iter().flat_map(|run| &run.experiments)
    }
}

/// The course of a trial so far. While it runs, this is in the file `trials/NUMBER.progress`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TrialCounts {
    pub(crate) finished_experiments: usize,
    pub(crate) proven_faults: usize,
    /// The operations that have completed, and those of them that the store has served.
    pub(crate) operations: u64,
    pub(crate) served: u64,
    /// The step that it is at, such as `setup`. Empty while the load runs.
    pub(crate) step: String,
}

/// The result of a trial.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    pub(crate) end: End,
    pub(crate) exit: Exit,
    /// The file of the cluster that it ran on.
    pub(crate) cluster: Option<PathBuf>,
    /// For a cell, the result that its directory has now.
    #[serde(skip)]
    pub(crate) result: Option<TrialResult>,
    /// The duration of the trial, including any setup.
    #[serde(with = "humantime_serde")]
    pub(crate) took: Duration,
    /// The time that the campaign had run when the trial ended.
    #[serde(with = "humantime_serde")]
    pub(crate) ended_after: Duration,
    /// The summary of its run, which is empty if that has no results.
    #[serde(flatten)]
    pub(crate) run: RunSummary,
}

impl Outcome {
    /// Judges a trial by the exit of its process, and by the results in its run directory.
    pub(crate) fn of(exit: Exit, results: Option<&Results>) -> Self {
        let mut end = match exit.clone() {
            Exit::Unsupported { reason }
            | Exit::Failed { code: exit::USAGE | exit::NOTHING_SELECTED, reason } => {
                End::Unsupported { reason }
            }
            Exit::Failed { reason, .. } => End::Failed { reason },
            Exit::NeverServed { reason } => End::NeverServed { reason },
            Exit::Done | Exit::Controlled { .. } | Exit::Stopped => End::CutOff,
        };
        let Some(results) = results else { return Self { end, exit, ..Self::default() } };
        let run = RunSummary::of(results);
        // A failure of deposed's own does not take back what was odd before it.
        let was_odd = matches!(end, End::Failed { .. }) && !run.unjudged.is_empty();
        let counts = results.verdict == Verdict::Invalid
            || was_odd
            || run.complete && !matches!(end, End::NeverServed { .. });
        if counts && !matches!(end, End::Unsupported { .. }) {
            end = End::Checked {
                verdict: verdict_of_trial(results.verdict, &run.gaps, &run.unjudged),
            };
        }
        Self { end, exit, run, ..Self::default() }
    }

    /// Returns the reason why the trial has failed, unless it has not, or has found a violation before.
    pub(crate) fn failure(&self) -> Option<Failure> {
        let (code, reason) = match (&self.end, &self.exit) {
            (End::Checked { verdict: Verdict::Invalid }, _) => return None,
            (End::OtherBuild, _) => (
                exit::USAGE,
                "the nodes now run another build of the store than the earlier trials did; start again, without --resume",
            ),
            (_, Exit::Failed { code, reason }) => (*code, &**reason),
            (_, Exit::Unsupported { reason }) => (exit::INFRASTRUCTURE, &**reason),
            _ => return None,
        };
        Some(Failure::with_code(code, reason))
    }
}

/// The way in which the process of a trial ended, as it says itself or else as its worker has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Exit {
    /// It has done its task, whatever the verdict is.
    Done,
    /// It has carried out the controls. These instruments have failed, each with what was seen.
    Controlled { failed: BTreeMap<Instrument, String> },
    /// The store or a fault cannot work on these nodes.
    Unsupported { reason: String },
    /// The store has served no operation in any trial.
    NeverServed { reason: String },
    /// The code is the one with which a command would have [exited](exit).
    Failed { code: u8, reason: String },
    /// It was interrupted, or its worker died.
    #[default]
    Stopped,
}

impl From<Failure> for Exit {
    fn from(failure: Failure) -> Self {
        Self::Failed { code: failure.code(), reason: failure.to_string() }
    }
}

/// The way in which the run of a trial counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "how", rename_all = "kebab-case")]
pub(crate) enum End {
    /// It ran to its end, or found a violation before it stopped.
    Checked { verdict: Verdict },
    /// Its plan cannot work with this system or on these nodes.
    Unsupported { reason: String },
    /// The lab, a node or a client failed.
    Failed { reason: String },
    /// The store has served no operation in any trial, so there is nothing to validate.
    NeverServed { reason: String },
    /// It found another build of the store than the earlier trials, and does not count.
    OtherBuild,
    /// It was interrupted, or its worker died. It may be chosen again.
    #[default]
    CutOff,
}
