//! Finds the simplest run that shows a finding.

use std::path::Path;

use anyhow::anyhow;
use deposed_analysis::{HitRate, Recurrence, RunSummary, Signature};
use deposed_report::scorecard::ScorecardFinding;

use crate::Failure;
use crate::lookup::{find_finding, find_run, trial_of};
use crate::run_dir::{RunDir, read_json};
use crate::shrink::{Shrunk, select_finding};

/// A finding, and the simplest run that is known to show it.
#[derive(Debug)]
pub(crate) struct Reproduction {
    pub(super) run: RunDir,
    pub(super) finding: Signature,
    /// The id by which the user knows the finding.
    id: String,
    /// Its title in a scorecard.
    pub(super) title: Option<String>,
    /// The repetitions of the run's plan.
    pub(super) rate: HitRate,
    /// Whether the run has only the faults that the finding needs.
    pub(super) is_reduced: bool,
}

impl Reproduction {
    /// Looks `target` up as the id of a finding, or else as a run, in which `wanted`
    /// selects a finding by name or id.
    pub(crate) fn find(
        results: &Path,
        target: &str,
        wanted: Option<&str>,
    ) -> Result<Self, Failure> {
        let found = match find_finding(results, target) {
            Some((validation, finding)) => Self::of_scorecard(&validation, finding)?,
            None => {
                let (run, named) = find_run(results, target)?;
                let finding = select_finding(&run.results()?, named.map(|_| target).or(wanted))?;
                let id = finding.id();
                let rate = HitRate::default();
                Self { run, finding, id, title: None, rate, is_reduced: false }
            }
        };
        Ok(found.shrunk().unwrap_or(found))
    }

    /// The name of the archive and of the directory in it, such as `etcd-87d2484e`.
    pub(crate) fn name(&self) -> String {
        crate::campaign::dir::slug(&format!("{}-{}", self.finding.system, self.id))
    }

    fn of_scorecard(validation: &Path, found: ScorecardFinding) -> Result<Self, Failure> {
        let id = found.id();
        let run = trial_of(validation, &found)?;
        let finding = shown_in(&run, &found.signature)?;
        let ScorecardFinding { title, repeats, reduced, .. } = found;
        Ok(Self { run, finding, id, title: Some(title), rate: repeats, is_reduced: reduced })
    }

    /// Returns a run of the minimal plan, if `deposed shrink` has found one for this finding.
    fn shrunk(&self) -> Option<Self> {
        let shrunk: Shrunk = read_json(&self.run.resolve("shrink.json").ok()?).ok()?;
        if shrunk.finding != self.finding {
            return None;
        }
        let minimal = shrunk.minimal.as_ref()?;
        let trial = shrunk
            .trials
            .iter()
            .rfind(|trial| trial.recurred == Some(true) && trial.config == *minimal)?;
        let plan = self.run.resolve(trial.dir.join("plan.json")).ok()?;
        let run = RunDir::open(plan.parent()?)?;
        Some(Self {
            finding: shown_in(&run, &self.finding).ok()?,
            run,
            id: self.id.clone(),
            title: None,
            rate: shrunk.rate,
            is_reduced: shrunk.stopped.is_none(),
        })
    }
}

/// Returns the finding of a run that has the symptom of `wanted`, under the same name if there is one.
fn shown_in(run: &RunDir, wanted: &Signature) -> Result<Signature, Failure> {
    let summary = RunSummary::of(&run.results()?);
    let recurrence = Recurrence::of(wanted, &summary);
    let same = summary.findings.iter().filter(|found| recurrence.is_same(found, &summary));
    let found = same.map(|found| found.signature.clone().without_crash_point());
    found.min_by_key(|signature| signature.anomaly != wanted.anomaly).ok_or_else(|| {
        let run = run.path().display();
        Failure::nothing_selected(anyhow!("{run} no longer shows {}", wanted.anomaly))
    })
}
