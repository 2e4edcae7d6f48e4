//! The record of one attempt at a cell, and the summary of a run directory.

use std::collections::BTreeMap;
use std::path::Path;

use deposed_analysis::{Ending, FindingRecord, RunName};
use deposed_checkers::{Undecided, Verdict};
use deposed_report::dashboard::RunSummary;
use serde::{Deserialize, Serialize};

use crate::child::Exit;
use crate::runner::FAIL_FAST;

/// One `deposed run` process of a cell.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// The way in which the process ended. `None` while it runs, or if its worker was killed.
    pub(crate) exit: Option<Exit>,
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
    #[serde(default)]
    gaps: Vec<String>,
    checks: Vec<Check>,
    #[serde(default)]
    findings: Vec<FindingRecord>,
    #[serde(default)]
    metrics: Metrics,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metrics {
    availability: Option<f64>,
    failover_ns: Vec<u64>,
    lost_writes: Option<u64>,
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

/// Reads the verdict and summary of a run directory, or `None` if it has no readable results.
pub(crate) fn summarize(run_dir: &Path) -> Option<(Verdict, RunSummary)> {
    let Results { run, verdict, reason, ending, gaps, checks, findings, metrics } =
        serde_json::from_slice(&std::fs::read(run_dir.join("results.json")).ok()?).ok()?;
    let mut summary = RunSummary {
        seed: run.seed,
        gap: gaps.into_iter().next(),
        version: run.version,
        build: run.build,
        findings,
        reason,
        complete: ending == Ending::Normal
            || ending == Ending::Interrupted { by: FAIL_FAST.into() },
        availability: metrics.availability,
        failover_seconds: metrics.failover_ns.iter().max().map(|ns| *ns as f64 / 1e9),
        lost_writes: metrics.lost_writes,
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
