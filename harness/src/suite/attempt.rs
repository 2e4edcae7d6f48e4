//! The record of one attempt at a cell, and the summary of a run directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use deposed_analysis::nightly::{Figure, RunSummary};
use deposed_analysis::{Ending, FindingRecord, Gap, Metrics, RunName, Severity, UpgradeRecord};
use deposed_checkers::{Undecided, Verdict};
use deposed_report::scorecard::{self, SCORECARD_FILE, Scorecard};
use serde::{Deserialize, Serialize};

use crate::child::ChildExit;
use crate::runner::FAIL_FAST;

/// One `deposed run` process of a cell.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// The way in which the process ended. `None` while it runs, or if its worker was killed.
    pub(crate) exit: Option<ChildExit>,
    /// The error that ended it, if any.
    pub(crate) error: String,
    /// The results. The stored copy is used only if the run directory has been pruned.
    pub(crate) run: Option<RunSummary>,
}

/// The fields of `results.json` that a summary needs. Skipping the witnesses, which are most of the
/// file, makes an index of the runs unnecessary.
#[derive(Deserialize)]
struct Results {
    run: RunName,
    verdict: Verdict,
    reason: String,
    ending: Ending,
    gaps: Vec<Gap>,
    checks: Vec<Check>,
    findings: Vec<FindingRecord>,
    upgrade: Option<UpgradeRecord>,
    metrics: Metrics,
}

#[derive(Deserialize)]
struct Check {
    analysis: Analysis,
}

#[derive(Deserialize)]
struct Analysis {
    verdict: Verdict,
    undecided: Vec<Undecided>,
    #[serde(default)]
    figures: Figures,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Figures {
    measures: BTreeMap<String, Durations>,
    violations: BTreeMap<String, Occurrences>,
    permitted: BTreeMap<String, Occurrences>,
}

#[derive(Deserialize)]
struct Occurrences {
    sizes: Durations,
}

#[derive(Deserialize)]
struct Durations {
    count: u64,
    max_ns: i64,
}

/// The names under which a cell's `expect.window` finds the outages of a run.
pub(super) const OUTAGE_WINDOWS: [&str; 2] = ["failover", "outage"];

fn longest_outages(metrics: &Metrics) -> BTreeMap<String, f64> {
    let failover_ns = metrics.failover_ns.iter().max().copied();
    let outage_ns =
        metrics.availability.map(|_| metrics.outages_ns.iter().max().map_or(0, |ns| *ns));
    let all = OUTAGE_WINDOWS.into_iter().zip([failover_ns, outage_ns]);
    all.filter_map(|(name, ns)| Some((name.to_owned(), ns? as f64 / 1e9))).collect()
}

/// Summarizes a validation as if it were one run.
fn summarize_scorecard(card: &Scorecard) -> RunSummary {
    let record = |finding: &scorecard::ScorecardFinding| {
        let names = finding.faults.iter().map(|spec| spec.kind.as_str());
        FindingRecord {
            faults: BTreeSet::from_iter(names).into_iter().map(String::from).collect(),
            impact: finding.impact,
            ..FindingRecord::new(finding.signature.clone(), Severity::Violation)
        }
    };
    let metrics = Metrics {
        failover_ns: card.failovers.iter().map(|failovers| failovers.longest_ns).collect(),
        lost_writes: card.failovers.as_ref().and_then(|failovers| failovers.lost_writes),
        ..Metrics::default()
    };
    RunSummary {
        version: card.version.clone(),
        build: card.build.clone(),
        upgraded_to: card.upgrade_to.clone(),
        reason: card.title(),
        complete: card.judgement.interrupted.as_ref().is_none_or(|by| by == FAIL_FAST),
        is_validation: true,
        gap: card.shortfall(),
        findings: card.findings.iter().map(record).collect(),
        longest: longest_outages(&metrics),
        figures: Figure::measured(&metrics),
        unsupported_faults: card.unsupported_faults.iter().cloned().collect(),
        ..RunSummary::default()
    }
}

/// Reads the verdict and summary of a run or a validation, or `None` if it has no readable results.
pub(crate) fn summarize(run_dir: &Path) -> Option<(Verdict, RunSummary)> {
    let read = |name| crate::run_dir::resolve_inside(run_dir, name).and_then(std::fs::read);
    if let Ok(json) = read(SCORECARD_FILE) {
        let card: Scorecard = serde_json::from_slice(&json).ok()?;
        return Some((card.verdict(), summarize_scorecard(&card)));
    }
    let Results { run, verdict, reason, ending, gaps, checks, findings, upgrade, metrics } =
        serde_json::from_slice(&read("results.json").ok()?).ok()?;
    let mut summary = RunSummary {
        seed: run.seed,
        gap: gaps.first().map(Gap::to_string),
        version: run.version,
        upgraded_to: upgrade.map(|upgrade| upgrade.to),
        build: run.build,
        findings,
        reason,
        longest: longest_outages(&metrics),
        figures: Figure::measured(&metrics),
        complete: ending == Ending::Normal
            || ending == Ending::Interrupted { by: FAIL_FAST.into() },
        ..RunSummary::default()
    };
    for Check { analysis: Analysis { verdict, undecided, figures } } in checks {
        if verdict == Verdict::Unknown {
            summary.gap = summary.gap.or(undecided.into_iter().next().map(|part| part.reason));
        }
        let Figures { mut measures, violations, permitted } = figures;
        let occurrences = permitted.into_iter().chain(violations);
        measures.extend(occurrences.map(|(name, found)| (name, found.sizes)));
        let measured = measures.into_iter().filter(|(_, durations)| durations.count > 0);
        summary
            .longest
            .extend(measured.map(|(name, durations)| (name, durations.max_ns as f64 / 1e9)));
    }
    if verdict != Verdict::Valid && !summary.findings.iter().any(FindingRecord::is_violation) {
        summary.gap.get_or_insert_with(|| summary.reason.clone());
    }
    Some((verdict, summary))
}
