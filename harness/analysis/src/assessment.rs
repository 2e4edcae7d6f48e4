//! The result of the analysis of one run.

use std::collections::BTreeMap;

use deposed_checkers::{Analysis, Verdict};
use deposed_history::{Coverage, Effect, Episode, coverage, episodes};

use crate::counts::Counts;
use crate::findings::{self, Finding, Status};
use crate::gaps::{self, Gap};
use crate::metrics::Metrics;
use crate::run::Run;
use crate::service::Service;
use crate::strength::Strength;
use crate::timeline::Timeline;

/// Everything that is measured and decided about one run.
#[derive(Debug)]
pub struct Assessment<'a> {
    /// The run that was assessed.
    pub run: Run<'a>,
    /// Anomalies by kind, most important first.
    pub findings: Vec<Finding<'a>>,
    /// The reasons why the run did not test enough, likely causes before their consequences.
    pub gaps: Vec<Gap>,
    /// The injections that were not skipped, in order.
    pub faults: Vec<Episode>,
    /// The injections that were skipped, in order.
    pub skipped_faults: Vec<Episode>,
    /// The injection counts by fault.
    pub coverage: BTreeMap<String, Coverage>,
    /// The operation counts.
    pub counts: Counts,
    /// The thoroughness of the run.
    pub strength: Strength,
    /// Leaders, failovers and lost writes over time.
    pub timeline: Timeline,
    /// The figures by which runs are compared.
    pub metrics: Metrics,
}

impl<'a> Assessment<'a> {
    /// Assesses a checked run.
    pub fn new(run: Run<'a>) -> Self {
        let (skipped_faults, faults): (Vec<_>, Vec<_>) =
            episodes(run.history).into_iter().partition(|e| e.effect() == Effect::Skipped);
        let coverage = coverage(run.history);
        let counts = Counts::new(run.history, &faults);
        let strength = Strength::new(&counts, &coverage);
        let findings = findings::group(run.history, run.checks);
        let service = Service::new(&run);
        let timeline = Timeline::new(&run, &faults, &service);
        let metrics = Metrics::new(&run, &service, &timeline, &findings);
        let mut assessment = Self {
            run,
            findings,
            gaps: Vec::new(),
            faults,
            skipped_faults,
            coverage,
            counts,
            strength,
            timeline,
            metrics,
        };
        assessment.gaps = gaps::find(&assessment);
        assessment
    }

    /// Returns the worst verdict of the checkers. A run with a gap is at best `unknown`.
    pub fn verdict(&self) -> Verdict {
        let worst = self.analyses().map(|a| a.verdict).max().unwrap_or(Verdict::Unknown);
        if self.gaps.is_empty() { worst } else { worst.max(Verdict::Unknown) }
    }

    /// Returns the result of each checker.
    pub fn analyses(&self) -> impl Iterator<Item = &'a Analysis> + use<'a> {
        self.run.checks.iter().map(|check| &check.analysis)
    }

    /// Returns the finding that leads the report: the first violation, or else waived anomaly.
    pub fn main_finding(&self) -> Option<&Finding<'a>> {
        self.findings.first().filter(|finding| finding.status != Status::Permitted)
    }
}
