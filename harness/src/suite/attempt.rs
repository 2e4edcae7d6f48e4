//! The record of one attempt at a cell, and the summary of a run directory.

use std::collections::BTreeSet;
use std::path::Path;

use deposed_analysis::{
    FAIL_FAST, FindingRecord, Metrics, RESULTS_SCHEMA, Results, RunSummary, Severity,
};
use deposed_checkers::Verdict;
use deposed_report::scorecard::{self, SCORECARD_FILE, SCORECARD_SCHEMA, Scorecard};
use serde::{Deserialize, Serialize};

use crate::Failure;
use crate::child::ChildExit;
use crate::run_dir::{read_record, resolve_inside};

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

impl Attempt {
    /// Stands in for an attempt whose record cannot be read. That is an error which no retry mends.
    pub(super) fn unreadable(failure: &Failure) -> Self {
        Self { exit: Some(ChildExit::Code(failure.code())), error: failure.to_string(), run: None }
    }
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
    let unsupported = |fault: &String| (fault.clone(), "it does not work on the nodes".to_owned());
    RunSummary {
        version: card.version.clone(),
        build: card.build.clone(),
        upgraded_to: card.upgrade_to.clone(),
        reason: card.title(),
        complete: card.judgement.interrupted.as_ref().is_none_or(|by| by == FAIL_FAST),
        is_validation: true,
        gap: card.shortfall(),
        findings: card.findings.iter().map(record).collect(),
        unsupported: card.unsupported_faults.iter().map(unsupported).collect(),
        unfilled: card.unfilled().into_iter().map(|(family, _)| family.into()).collect(),
        ..RunSummary::measuring(&metrics)
    }
}

/// Reads the verdict and summary of a run or a validation, or `None` if it has no readable results.
pub(crate) fn summarize(run_dir: &Path) -> Option<(Verdict, RunSummary)> {
    if let Some(path) = resolve_inside(run_dir, SCORECARD_FILE).ok().filter(|path| path.exists()) {
        let card: Scorecard = read_record(&path, SCORECARD_SCHEMA).ok()?;
        return Some((card.verdict(), summarize_scorecard(&card)));
    }
    let results: Results =
        read_record(&resolve_inside(run_dir, "results.json").ok()?, RESULTS_SCHEMA).ok()?;
    Some((results.verdict, RunSummary::of(&results)))
}
