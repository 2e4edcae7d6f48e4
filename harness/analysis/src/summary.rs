//! The summary of a run, from which suites, validations, reductions and repetitions work.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{Guarantee, Verdict};
use deposed_core::scenario::ExperimentRecord;
use deposed_history::Effect;
use serde::{Deserialize, Serialize};

use crate::figure::Figure;
use crate::injected::Injected;
use crate::{Doubt, FindingRecord, Gap, GuaranteeResult, Metrics, Results, Stall};

/// The names under which [`RunSummary::longest`] has the outages of a run.
pub const OUTAGE_WINDOWS: [&str; 2] = ["failover", "outage"];

/// The results of a run without their witnesses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunSummary {
    /// The run's seed.
    pub seed: u64,
    /// The version of the store.
    pub version: Option<String>,
    /// The version to which the run upgraded the store.
    pub upgraded_to: Option<String>,
    /// A checksum of the store's files or of its packages' versions, which tells builds apart.
    pub build: Option<String>,
    /// The title of the run's report.
    pub title: String,
    /// The reason for its verdict.
    pub reason: String,
    /// Whether the run reached its planned end, or stopped at a violation as it was asked to.
    pub complete: bool,
    /// The first reason why a check was inconclusive, if any was.
    pub gap: Option<String>,
    /// The anomalies by signature, whether or not they are permitted.
    pub findings: Vec<FindingRecord>,
    /// The result for each guarantee.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub guarantees: Vec<GuaranteeResult>,
    /// The reasons why it did not test enough.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// The guarantees that it could not judge, through no failure of deposed's.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unjudged: Vec<Gap>,
    /// The reason why a checker gave no verdict, by its workload, or by its own name outside a mix.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub undecided: BTreeMap<String, String>,
    /// Its stalls of progress that may not be the store's doing, each as a clause.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stalls: Vec<String>,
    /// The kinds of stall, such as `no-progress`, that it had without an excuse, be it only once.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stall_kinds: BTreeSet<String>,
    /// The experiments that it began, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub experiments: Vec<ExperimentRecord>,
    /// The injections of their steps, in order.
    pub injections: Vec<Injected>,
    /// The faults that were left out because they cannot work on its nodes, with the reasons.
    pub unsupported: BTreeMap<String, String>,
    /// For each failover, the time for which no write survived, in nanoseconds.
    pub failover_ns: Vec<u64>,
    /// The acknowledged writes that were lost, if the workloads can tell.
    pub lost_writes: Option<u64>,
    /// The acknowledged writes that the checkers tracked.
    pub acknowledged_writes: Option<u64>,
    /// The median latency of the writes before the first fault, in nanoseconds.
    pub healthy_write_latency_ns: Option<u64>,
    /// Successful operations per second of the load phase.
    pub throughput: Option<f64>,
    /// The longest duration of each measure and anomaly, in seconds.
    pub longest: BTreeMap<String, f64>,
    /// The figures that the run measured, each in its own unit.
    pub figures: BTreeMap<Figure, f64>,
}

/// Returns the kinds of a run's unexcused stalls. One while progress was waived is neither a violation nor a gap.
fn stall_kinds(results: &Results) -> BTreeSet<String> {
    let mut kinds = BTreeSet::new();
    for (subject, stall) in results.recovery.stalls() {
        let is_its_gap = |gap: &Gap| {
            (gap.guarantee, gap.at_ms)
                == (Some(Guarantee::Progress), Some(stall.from_ns / 1_000_000))
        };
        let kind = subject.stall_kind().to_string();
        let is_its_violation =
            |found: &FindingRecord| found.is_violation() && found.signature.anomaly == kind;
        let is_single = stall.doubt == Some(Doubt::Once) && results.unjudged.iter().any(is_its_gap);
        if is_single || results.findings.iter().any(is_its_violation) {
            kinds.insert(kind);
        }
    }
    kinds
}

impl RunSummary {
    /// Summarizes the results of a run.
    pub fn of(results: &Results) -> Self {
        // A single stall is among the unjudged.
        let stalls =
            results.recovery.excused_stalls().filter(|stall| stall.doubt != Some(Doubt::Once));
        let mut summary = Self {
            seed: results.run.seed,
            version: results.run.version.clone(),
            upgraded_to: results.upgrade.as_ref().map(|upgrade| upgrade.to.clone()),
            build: results.run.build.clone(),
            title: results.title.clone(),
            reason: results.reason.clone(),
            complete: results.ending.is_as_planned(),
            gap: results.gaps.first().map(Gap::to_string),
            findings: results.findings.clone(),
            guarantees: results.guarantees.clone(),
            gaps: results.gaps.clone(),
            unjudged: results.unjudged.clone(),
            stalls: stalls.map(Stall::describe).collect(),
            stall_kinds: stall_kinds(results),
            experiments: experiments_begun(&results.experiments, &results.injections),
            injections: results.injections.clone(),
            unsupported: results.unsupported.clone(),
            ..Self::measuring(&results.metrics)
        };
        for analysis in results.checks.iter().map(|check| &check.analysis) {
            if let Some(part) = analysis.undecided.first() {
                let name = analysis.workload.as_ref().unwrap_or(&analysis.checker);
                summary.undecided.insert(name.clone(), part.reason.clone());
                if analysis.verdict == Verdict::Unknown {
                    summary.gap.get_or_insert_with(|| part.reason.clone());
                }
            }
            let figures = &analysis.figures;
            let measures =
                figures.measures.iter().map(|(name, durations)| (name.to_string(), durations));
            let anomalies = figures.permitted.iter().chain(&figures.violations);
            let anomalies = anomalies.map(|(kind, found)| (kind.to_string(), &found.sizes));
            for (name, durations) in
                measures.chain(anomalies).filter(|(_, durations)| durations.count > 0)
            {
                summary.longest.insert(name, durations.max_ns as f64 / 1e9);
            }
        }
        if results.verdict != Verdict::Valid
            && !summary.findings.iter().any(FindingRecord::is_violation)
        {
            summary.gap.get_or_insert_with(|| results.reason.clone());
        }
        summary
    }

    /// Creates a summary that has nothing but the figures of some metrics.
    fn measuring(metrics: &Metrics) -> Self {
        let failover_ns = metrics.failover_ns.iter().max().copied();
        let longest_outage_ns = metrics.outages_ns.iter().max().copied().unwrap_or(0);
        let outage_ns = metrics.availability.map(|_| longest_outage_ns);
        let windows = OUTAGE_WINDOWS.into_iter().zip([failover_ns, outage_ns]);
        Self {
            failover_ns: metrics.failover_ns.clone(),
            lost_writes: metrics.lost_writes,
            acknowledged_writes: metrics.acknowledged_writes,
            healthy_write_latency_ns: metrics.healthy_write_latency_ns,
            throughput: metrics.throughput,
            longest: windows
                .filter_map(|(name, ns)| Some((name.to_owned(), ns? as f64 / 1e9)))
                .collect(),
            figures: Figure::measured(metrics),
            ..Self::default()
        }
    }

    /// Returns the injections that may have changed something.
    pub fn applied(&self) -> impl Iterator<Item = &Injected> + Clone {
        self.injections.iter().filter(|injection| injection.effect != Effect::Skipped)
    }

    /// Returns the position of the experiment that was under way at a time, or had ended last.
    pub fn experiment_at(&self, time_ms: u64) -> Option<usize> {
        let begun = self.experiments.iter().rfind(|record| record.began_ns / 1_000_000 <= time_ms);
        begun.map(|record| record.experiment)
    }

    /// Returns whether the run would have shown a violation of a guarantee, or of any for `None`.
    pub fn is_conclusive(&self, guarantee: Option<Guarantee>) -> bool {
        let concerns =
            |about: Option<Guarantee>| about.is_none() || guarantee.is_none() || about == guarantee;
        // Without any details, the one reason may concern anything.
        let has_details = !self.gaps.is_empty() || !self.unjudged.is_empty();
        // A single stall leaves the verdict of the run alone.
        let is_open = |open: &Gap| match open.guarantee {
            Some(Guarantee::Progress) => guarantee == open.guarantee,
            other => concerns(other),
        };
        self.complete
            && (self.gap.is_none() || has_details)
            && !self.gaps.iter().any(|gap| concerns(gap.guarantee))
            && !self.unjudged.iter().any(is_open)
    }
}

/// Returns the experiments of a run. A fault in the first start belongs to the first experiment, which has no record if
/// that fault ended the setup. It has begun all the same, or else its finding would seem to need no fault.
fn experiments_begun(
    recorded: &[ExperimentRecord],
    injections: &[Injected],
) -> Vec<ExperimentRecord> {
    if recorded.is_empty() && injections.iter().any(|injection| injection.hit.is_some()) {
        return vec![ExperimentRecord::default()];
    }
    recorded.to_vec()
}
