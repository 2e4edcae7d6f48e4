//! The record of one attempt at a cell, and the summary of a run directory.

use std::path::Path;

use deposed_analysis::nightly::TrialResult;
use deposed_analysis::{RESULTS_SCHEMA, Results, RunSummary};
use deposed_checkers::Verdict;
use deposed_report::scorecard::{SCORECARD_FILE, SCORECARD_SCHEMA, Scorecard};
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
    pub(crate) run: Option<TrialResult>,
}

impl Attempt {
    /// Stands in for an attempt whose record cannot be read. That is an error which no retry mends.
    pub(super) fn unreadable(failure: &Failure) -> Self {
        Self { exit: Some(ChildExit::Code(failure.code())), error: failure.to_string(), run: None }
    }
}

/// Reads the verdict and summary of a run or a validation, or `None` if it has no readable results.
pub(crate) fn summarize(run_dir: &Path) -> Option<(Verdict, TrialResult)> {
    if let Some(path) = resolve_inside(run_dir, SCORECARD_FILE).ok().filter(|path| path.exists()) {
        let card: Scorecard = read_record(&path, SCORECARD_SCHEMA).ok()?;
        return Some((card.verdict(), TrialResult::from(&card)));
    }
    let results: Results =
        read_record(&resolve_inside(run_dir, "results.json").ok()?, RESULTS_SCHEMA).ok()?;
    Some((results.verdict, TrialResult::from(&RunSummary::of(&results))))
}
