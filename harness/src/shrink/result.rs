//! The result of a reduction: `shrink.json` and `minimal-plan.json` in the directory of the original run.

use std::path::PathBuf;

use deposed_analysis::{HitRate, RunSummary, Severity, Signature};
use deposed_core::quote;
use deposed_core::scenario::Scenario;
use deposed_report::scorecard::RemedyResult;
use serde::{Deserialize, Serialize};

use super::reduction::{Manifest, REDUCES};
use crate::Failure;
use crate::campaign::TrialConfig;
use crate::campaign::dir::CampaignDir;
use crate::run_dir::{RunDir, io_failure};

/// The most faults that a summary names.
const NAMED_FAULTS_MAX: usize = 3;
const MINIMAL_PLAN: &str = "minimal-plan.json";

/// The conclusion of a reduction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ShrinkOutcome {
    /// The finding recurred with the resulting scenario.
    Reproduced,
    /// The finding recurred without any fault.
    NeedsNoFault,
    /// The finding recurred during the reduction, but not in the runs that were to confirm a plan.
    Unconfirmed,
    /// No trial showed the finding.
    DidNotRecur,
}

/// The contents of `shrink.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Shrunk {
    /// The conclusion.
    pub(crate) outcome: ShrinkOutcome,
    /// The result in words, for reports.
    pub(crate) summary: String,
    /// The command that runs the minimal plan, if there is one.
    pub(crate) command: Option<String>,
    /// The finding.
    pub(crate) finding: Signature,
    /// The findings that trials had and the original run had not, each with its first trial.
    pub(crate) other_findings: Vec<(Signature, String)>,
    /// The reason why the reduction ended early, in which case a smaller scenario may exist.
    pub(crate) stopped: Option<String>,
    /// The configuration of the original run, and that of the minimal plan if there is one.
    pub(crate) original: TrialConfig,
    pub(crate) minimal: Option<TrialConfig>,
    /// The runs of the minimal plan after the reduction. The reduction's own trials would bias the rate
    /// upwards and are not counted.
    pub(crate) rate: HitRate,
    /// The effect of the protection that the description names for the finding.
    remedy: Option<RemedyResult>,
    pub(crate) trials: Vec<ListedTrial>,
}

/// A trial of a reduction that has a verdict.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ListedTrial {
    /// Its run directory, relative to that of the original run.
    pub(crate) dir: PathBuf,
    pub(crate) config: TrialConfig,
    /// Whether the finding recurred, or `None` if the trial could not tell.
    pub(crate) recurred: Option<bool>,
}

/// Lists the findings of a run other than the reduced one. They have no crash points, because a trial may reach
/// the same anomaly without one.
fn others_in(manifest: &Manifest, run: &RunSummary) -> Vec<Signature> {
    let mut others = Vec::from_iter(&run.findings);
    others.retain(|found| {
        found.severity != Severity::Permitted && !manifest.recurrence().is_same(found, run)
    });
    others.iter().map(|found| found.signature.clone().without_crash_point()).collect()
}

impl Shrunk {
    /// Sums up the reduction in `dir`, and stores that with its `run`.
    pub(super) fn write(
        run: &RunDir,
        dir: &CampaignDir<Manifest>,
        stopped: Option<String>,
    ) -> Result<Self, Failure> {
        let (manifest, records) = (&dir.manifest, &dir.records[0]);
        let mut trials = Vec::new();
        let mut seen = others_in(manifest, &manifest.origin);
        let mut other_findings = Vec::new();
        for record in records {
            let Some(summary) = record.checked_run() else { continue };
            let path = dir.trial_dir(0, record.number);
            let dir = path.strip_prefix(run.path()).unwrap_or(&path).to_owned();
            for other in others_in(manifest, summary) {
                if !seen.contains(&other) {
                    seen.push(other.clone());
                    other_findings.push((other, dir.display().to_string()));
                }
            }
            let recurred = manifest.has_recurred(record);
            trials.push(ListedTrial { dir, config: record.trial.config.clone(), recurred });
        }

        let (reduction, simplest) = manifest.reduce(records);
        let minimal = simplest.map_or(&manifest.original, |record| &record.trial.config);
        let minimal = (reduction.repeats.hits > 0).then(|| minimal.clone());
        let path = run.file(MINIMAL_PLAN);
        match &minimal {
            Some(minimal) => run.write_json(MINIMAL_PLAN, &manifest.plan_for(REDUCES, minimal))?,
            // The plan of an earlier reduction would pass for the result of this one.
            None if path.exists() => {
                std::fs::remove_file(&path).map_err(io_failure("delete", &path))?
            }
            None => {}
        }
        let outcome = match &minimal {
            Some(minimal) if minimal.injections() == 0 => ShrinkOutcome::NeedsNoFault,
            Some(_) => ShrinkOutcome::Reproduced,
            None if trials.iter().any(|trial| trial.recurred == Some(true)) => {
                ShrinkOutcome::Unconfirmed
            }
            None => ShrinkOutcome::DidNotRecur,
        };
        let command = format!("deposed run --plan {}", quote(&path.to_string_lossy()));
        let mut shrunk = Self {
            outcome,
            summary: String::new(),
            command: minimal.is_some().then_some(command),
            finding: manifest.finding.clone(),
            other_findings,
            stopped,
            original: manifest.original.clone(),
            minimal,
            rate: reduction.repeats,
            remedy: manifest.remedy(records).map(|remedy| remedy.result()),
            trials,
        };
        shrunk.summary = shrunk.describe();
        run.write_json("shrink.json", &shrunk).map(|()| shrunk)
    }

    fn describe(&self) -> String {
        let Self { finding, rate, original, .. } = self;
        let minimal = self.minimal.as_ref().unwrap_or(original);
        let count = minimal.injections();
        let original_faults = original.injections();
        let specs = minimal.faults.scenario.iter().flat_map(Scenario::faults);
        let mut faults = Vec::from_iter(specs.take(NAMED_FAULTS_MAX).map(ToString::to_string));
        if count > NAMED_FAULTS_MAX {
            faults.push("and more".into());
        }
        let trials = self.trials.len();
        let mut text = match self.outcome {
            ShrinkOutcome::DidNotRecur => format!("{finding} did not recur in {trials} trials."),
            ShrinkOutcome::Unconfirmed => format!(
                "{finding} recurred in {} of {trials} trials, but no plan was confirmed to reproduce it. Raise --runs and --budget.",
                self.trials.iter().filter(|trial| trial.recurred == Some(true)).count()
            ),
            ShrinkOutcome::NeedsNoFault => {
                format!("{finding} needs no fault; reproduced in {rate}.")
            }
            ShrinkOutcome::Reproduced => format!(
                "{finding} recurs with {count} of {original_faults} faults ({}); reproduced in {rate}.",
                faults.join("; ")
            ),
        };
        let dropped = original.settings.keys().filter(|name| !minimal.settings.contains_key(*name));
        let dropped = Vec::from_iter(dropped.map(String::as_str));
        if !dropped.is_empty() {
            text += &format!(" It also occurs with the default of {}.", dropped.join(", "));
        }
        if minimal.workloads != original.workloads {
            text += &format!(" The {} workload is enough.", minimal.workloads.join(","));
        }
        if minimal.nodes != original.nodes {
            text += &format!(" A cluster of {} is enough.", minimal.nodes);
        }
        text.extend(
            self.stopped.iter().map(|reason| format!(" Shrinking stopped early: {reason}.")),
        );
        text.extend(self.remedy.iter().map(|remedy| format!(" {}", remedy.sentences(*rate))));
        let others = self.other_findings.iter();
        text.extend(others.map(|(other, dir)| format!(" The trial {dir} also found {other}.")));
        text
    }
}
