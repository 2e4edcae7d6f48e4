//! Reads the record of a cell's trial, together with the result in its directory.

use std::path::Path;

use deposed_analysis::nightly::TrialResult;
use deposed_analysis::{RESULTS_SCHEMA, Results, RunSummary};
use deposed_checkers::Verdict;
use deposed_report::comparison::{COMPARISON_SCHEMA, ComparisonReport};
use deposed_report::scorecard::{SCORECARD_FILE, SCORECARD_SCHEMA, Scorecard};
use serde::Deserialize;

use crate::campaign::trial::{Exit, Outcome, Purpose, Record, Trial};
use crate::exit;
use crate::run_dir::{read_json, read_record, resolve_inside};

/// The record of schema 1.
#[derive(Deserialize)]
struct OldRecord {
    exit: Option<OldExit>,
    error: String,
    run: Option<RunSummary>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum OldExit {
    Code(u8),
    Killed,
    TimedOut,
    Stopped,
}

impl OldRecord {
    fn outcome(self) -> Outcome {
        let exit = match self.exit {
            None | Some(OldExit::Stopped) => Exit::Stopped,
            Some(OldExit::Code(..=exit::UNKNOWN)) if self.error.is_empty() => Exit::Done,
            Some(OldExit::Code(code)) => Exit::Failed { code, reason: self.error },
            Some(_) => Exit::Failed { code: exit::INFRASTRUCTURE, reason: "hung or killed".into() },
        };
        Outcome { exit, run: self.run.unwrap_or_default(), ..Outcome::default() }
    }
}

/// Reads the record of the trial in `dir`. One that cannot be read is an error which no retry mends.
pub(super) fn read(dir: &Path, number: usize) -> Record {
    let file = &dir.with_extension("json");
    let mut record: Record = read_json(file).unwrap_or_else(|failure| {
        let outcome = read_json(file).map_or(Outcome::of(failure.into(), None), OldRecord::outcome);
        Record { number, trial: Trial::unvaried(Purpose::Cell), outcome: Some(outcome) }
    });
    if let Some(outcome) = &mut record.outcome {
        // The run may have been checked again. The stored summary serves once it has been pruned.
        let stored =
            (outcome.run != RunSummary::default()).then(|| TrialResult::from(&outcome.run));
        outcome.result = summarize(dir).map(|(_, result)| result).or(stored);
    }
    record
}

/// Reads the verdict and the result of a run, a validation or a comparison, if it has any that can be read.
pub(crate) fn summarize(dir: &Path) -> Option<(Verdict, TrialResult)> {
    let find = |name| resolve_inside(dir, name).ok().filter(|path| path.exists());
    if let Some(path) = find(SCORECARD_FILE) {
        let card: Scorecard = read_record(&path, SCORECARD_SCHEMA).ok()?;
        return Some((card.verdict(), TrialResult::from(&card)));
    }
    if let Some(path) = find("comparison.json") {
        let report: ComparisonReport = read_record(&path, COMPARISON_SCHEMA).ok()?;
        let untested = report.comparison.untested_designs();
        let gap = untested
            .first()
            .map(|design| format!("the design `{}` has no run that counts", design.name));
        let complete = report.interrupted.is_none();
        return Some((
            Verdict::Unknown,
            TrialResult { reason: report.title(), complete, gap, ..TrialResult::default() },
        ));
    }
    let results: Results = read_record(&find("results.json")?, RESULTS_SCHEMA).ok()?;
    Some((results.verdict, TrialResult::from(&RunSummary::of(&results))))
}
