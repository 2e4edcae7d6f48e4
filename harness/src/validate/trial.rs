//! One trial of a validation: why it is run, with which settings, and what came of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_analysis::validation::{Column, Injected};
use deposed_analysis::{FindingRecord, Gap, GuaranteeResult, Unjudged};
use deposed_checkers::Verdict;
use deposed_core::scenario::{Condition, Scenario, Step};
use deposed_core::{CrashPoint, Effect};
use deposed_report::scorecard::ScorecardFinding;
use serde::{Deserialize, Serialize};

use crate::shrink::{Played, TrialConfig};

/// A trial that the search has chosen.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) purpose: Purpose,
    #[serde(rename = "recipe")]
    pub(crate) config: TrialConfig,
    /// The expected duration of its workload.
    #[serde(with = "humantime_serde")]
    pub(crate) estimate: Duration,
    /// The entries for the coverage, each with the position of its step.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) entries: Vec<(usize, Entry)>,
    /// Whether it goes on after a violation, which would probably be a known one.
    #[serde(default)]
    pub(crate) goes_on: bool,
}

impl Trial {
    pub(super) const fn new(purpose: Purpose, config: TrialConfig, estimate: Duration) -> Self {
        Self { purpose, config, estimate, entries: Vec::new(), goes_on: false }
    }

    pub(super) fn runs_any_of(&self, workloads: &[String]) -> bool {
        self.config.workloads.iter().any(|it| workloads.contains(it))
    }
}

/// The meaning of one step of a walk for the [coverage](super::coverage).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Entry {
    /// The step follows from this choice of the planner.
    Choice { topic: Topic, name: String },
    /// The step injects the fault of an experiment, whose ending lasts until `last_step`.
    Experiment { last_step: usize },
    /// The step lists the crash points of the site with this name.
    Survey { site: String },
    /// The step arms the trigger of a row in the table of crash points, whose ending lasts until `last_step`.
    Row { site: String, name: String, last_step: usize },
}

/// The kinds of choices that the coverage counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Topic {
    /// A long fault of the baseline, in one variant.
    Baseline,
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
    /// Does the store keep its guarantees under a full load, and its own administrative operations?
    FullLoad,
    /// Does it keep them through each fault that outlasts its timers?
    Baseline,
    /// Does it keep its leases and locks for a long time without any fault?
    Timers,
    /// Does it keep its guarantees through a fault at each of some crash points?
    CrashPoints,
    /// Does it keep them through many faults?
    Walk,
    /// Does the single stall of another trial recur if the steps before it are played again and again?
    Stall { trial: usize },
    /// Does a finding recur with this trial's configuration?
    Reduction { finding: FindingKey },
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
}

/// The file `trials/NUMBER.json`, which is written when a trial starts and again when it ends.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The position among all trials in the order in which they started, from 1.
    pub(crate) number: usize,
    pub(crate) trial: Trial,
    /// `None` while the trial runs.
    pub(crate) outcome: Option<Outcome>,
}

impl Record {
    /// The violations that the trial found, the worst first.
    pub(crate) fn violations(&self) -> impl Iterator<Item = &FindingRecord> {
        let checked = self.outcome.iter().filter(|_| self.verdict().is_some());
        let findings = checked.flat_map(|outcome| &outcome.findings);
        findings.filter(|finding| finding.is_violation())
    }

    /// The workload in which one of its violations showed, if it belongs to one.
    pub(super) fn workload_of<'a>(&'a self, violation: &'a FindingRecord) -> Option<&'a String> {
        match &self.trial.config.workloads[..] {
            [only] => Some(only),
            _ => violation.workload.as_ref(),
        }
    }

    /// The way in which the trial ended, if it has.
    pub(crate) fn end(&self) -> Option<&End> {
        self.outcome.as_ref().map(|outcome| &outcome.end)
    }

    /// The trial's verdict, if it ran to its end or found a violation.
    pub(crate) fn verdict(&self) -> Option<Verdict> {
        match self.end()? {
            End::Checked { verdict } => Some(*verdict),
            _ => None,
        }
    }

    /// The time that the trial took, or is expected to take.
    pub(crate) fn cost(&self) -> Duration {
        self.outcome.as_ref().map_or(self.trial.estimate, |outcome| outcome.took)
    }

    /// The injections that may have changed something.
    pub(crate) fn applied(&self) -> impl Iterator<Item = &Injected> {
        let injections = self.outcome.iter().flat_map(|outcome| &outcome.injections);
        injections.filter(|injection| injection.effect != Effect::Skipped)
    }

    /// Those of the moves around a violation, if the trial played a scenario.
    pub(super) fn applied_around(&self, violation: &FindingRecord) -> Vec<&Injected> {
        let steps = self.played().map_or(0..0, |it| it.steps_around(violation, 0));
        self.applied().filter(|injection| steps.contains(&injection.step)).collect()
    }

    /// The families of all applied injections.
    pub(super) fn columns(&self) -> BTreeSet<Column> {
        self.applied().map(Injected::column).collect()
    }

    /// Whether the fault of a step took effect, and the trial was judged and got to `last_step`.
    pub(super) fn has_finished(&self, step: usize, last_step: usize) -> bool {
        self.verdict().is_some_and(|verdict| verdict != Verdict::Unknown)
            && self.outcome.as_ref().is_some_and(|outcome| outcome.steps_taken > last_step)
            && self.applied().any(|it| it.step == step && it.effect == Effect::Proven)
    }

    /// The number of its experiments that were played to their end.
    pub(super) fn finished_experiments(&self) -> usize {
        let is_finished = |(step, entry): &&(usize, Entry)| match entry {
            Entry::Experiment { last_step } => self.has_finished(*step, *last_step),
            _ => false,
        };
        self.trial.entries.iter().filter(is_finished).count()
    }

    /// For each wait for a snapshot that the trial got past, whether enough writes were acknowledged.
    pub(super) fn snapshot_waits(&self) -> Vec<bool> {
        let (Some(played), Some(outcome)) = (self.played(), &self.outcome) else {
            return Vec::new();
        };
        // The end of the trial may have cut the last step short.
        let steps = played.scenario.steps.iter().take(played.steps_taken.saturating_sub(1));
        let is_wait =
            |step: &Step| matches!(step, Step::Wait { any, .. } if *any == [Condition::Snapshot]);
        let waits = steps.enumerate().filter(|(_, step)| is_wait(step));
        waits.map(|(position, _)| !outcome.steps_skipped.contains(&position)).collect()
    }

    /// The number of steps that its scenario repeats, and how often it does.
    pub(super) fn round(&self) -> (usize, usize) {
        let round = self.trial.config.faults.scenario.as_ref().map(Scenario::round);
        round.map_or((0, 1), |(round, rounds)| (round.steps.len(), rounds))
    }

    /// The course of the trial's scenario, if it has one and has ended.
    pub(super) fn played(&self) -> Option<Played<'_>> {
        let Outcome { injections, steps_taken, .. } = self.outcome.as_ref()?;
        let scenario = self.trial.config.faults.scenario.as_ref()?;
        Some(Played { scenario, injections, steps_taken: *steps_taken })
    }
}

/// The result of a trial.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    pub(crate) end: End,
    /// The duration of the trial, including any setup.
    #[serde(with = "humantime_serde")]
    pub(crate) took: Duration,
    /// The time that the validation had run when the trial ended.
    #[serde(with = "humantime_serde")]
    pub(crate) ended_after: Duration,
    /// The version of the store.
    pub(crate) version: Option<String>,
    /// The id of the store's build, which also tells two packages of one version apart.
    pub(crate) build: Option<String>,
    /// The version that the trial upgraded the store to.
    pub(crate) upgrade_version: Option<String>,
    /// The title of the trial's report.
    pub(crate) title: String,
    pub(crate) guarantees: Vec<GuaranteeResult>,
    pub(crate) findings: Vec<FindingRecord>,
    /// The reasons why it is not `valid`.
    pub(crate) gaps: Vec<Gap>,
    /// The guarantees that it could not judge, through no failure of deposed's.
    pub(crate) unjudged: Vec<Unjudged>,
    /// The reason why a checker gave no verdict, by its workload, or by its own name outside a mix.
    pub(crate) undecided: BTreeMap<String, String>,
    /// Its stalls of progress that are no violations, each as a clause.
    pub(crate) stalls: Vec<String>,
    /// The start of a stall whose only excuse is that it did not recur, in milliseconds.
    pub(crate) single_stall_ms: Option<u64>,
    /// For each failover, the time for which no write survived, in nanoseconds.
    pub(crate) failover_ns: Vec<u64>,
    /// The acknowledged writes that were lost, if the workloads can tell.
    pub(crate) lost_writes: Option<u64>,
    pub(crate) injections: Vec<Injected>,
    /// The number of its scenario's steps that were begun.
    pub(crate) steps_taken: usize,
    /// The positions of those that a walk skipped or gave up.
    pub(crate) steps_skipped: Vec<usize>,
    /// The crash points that the store passed while it was traced, by the position of the step.
    pub(crate) crash_points: BTreeMap<usize, Vec<CrashPoint>>,
    /// The faults that cannot work on its nodes, with the reasons.
    pub(crate) unsupported: BTreeMap<String, String>,
}

/// The way in which a trial ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "how", rename_all = "kebab-case")]
pub(crate) enum End {
    /// It ran to its end, or found a violation before it stopped.
    Checked { verdict: Verdict },
    /// Its plan cannot work with this system or on these nodes.
    Unsupported { reason: String },
    /// The lab, a node or a client failed.
    Failed { reason: String },
    /// It found another build of the store than the earlier trials, and does not count.
    OtherBuild,
    /// It was interrupted, or its worker died. It may be chosen again.
    #[default]
    CutOff,
}
