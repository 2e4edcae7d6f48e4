//! The facts that all formats share: verdict, findings, failovers and metrics.

pub(crate) mod comparison;
pub(crate) mod counts;
pub(crate) mod findings;
pub(crate) mod glossary;
mod headline;
pub(crate) mod interval;
pub(crate) mod metrics;
pub(crate) mod results;
pub(crate) mod service;
pub(crate) mod settings;
pub(crate) mod strength;
pub(crate) mod timeline;
pub(crate) mod witness;

use std::collections::BTreeMap;

use deposed_checkers::{Analysis, Verdict};
use deposed_history::{Coverage, Effect, Episode, coverage, episodes};

use crate::input::{COVERAGE, Ending, Run};
use counts::Counts;
use findings::Finding;
use metrics::Metrics;
use service::Service;
use strength::Strength;
use timeline::Timeline;

/// The summary of one run. Every output format is a method.
#[derive(Debug)]
pub struct Report<'a> {
    pub(crate) run: Run<'a>,
    /// Anomalies by kind, most important first.
    pub(crate) findings: Vec<Finding<'a>>,
    /// The injections that were not skipped.
    pub(crate) faults: Vec<Episode>,
    pub(crate) skipped_faults: Vec<Episode>,
    pub(crate) coverage: BTreeMap<String, Coverage>,
    pub(crate) counts: Counts,
    pub(crate) strength: Strength,
    pub(crate) timeline: Timeline,
    pub(crate) metrics: Metrics,
}

impl<'a> Report<'a> {
    /// Summarizes a run.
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
        Self {
            run,
            findings,
            faults,
            skipped_faults,
            coverage,
            counts,
            strength,
            timeline,
            metrics,
        }
    }

    /// Returns the worst verdict of the checkers. A run that failed is at best `unknown`.
    pub fn verdict(&self) -> Verdict {
        let worst = self.analyses().map(|a| a.verdict).max().unwrap_or(Verdict::Unknown);
        if self.run_failed() { worst.max(Verdict::Unknown) } else { worst }
    }

    fn run_failed(&self) -> bool {
        use Ending::{Bug, Client, Infrastructure};
        matches!(self.run.ending, Infrastructure { .. } | Client { .. } | Bug { .. })
    }

    pub(crate) fn analyses(&self) -> impl Iterator<Item = &'a Analysis> + use<'a> {
        self.run.checks.iter().map(|check| &check.analysis)
    }

    /// Returns the finding that leads the report: the first violation, or else waived anomaly.
    pub(crate) fn main_finding(&self) -> Option<&Finding<'a>> {
        self.findings.first().filter(|finding| finding.status != findings::Status::Permitted)
    }

    /// Returns the reasons why the run did not test enough, those of the coverage check first.
    pub(crate) fn gaps(&self) -> Vec<&'a str> {
        let mut analyses: Vec<_> = self.analyses().collect();
        analyses.sort_by_key(|analysis| analysis.checker != COVERAGE);
        let gaps = |a: &'a Analysis| {
            a.undecided.iter().filter(move |part| a.checker == COVERAGE || part.is_vacuous())
        };
        analyses.into_iter().flat_map(gaps).map(|part| &*part.reason).collect()
    }
}
