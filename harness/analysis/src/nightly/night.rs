//! The results of one execution of a suite.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use serde::Serialize;

use super::cell::{CellResult, CellStatus};
use super::known_issue::{KnownIssue, Mark, is_tolerated};
use super::trial::TrialResult;
use crate::{FailOn, FindingSummary, Impact};

/// One execution of a suite.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Night {
    /// The suite's name.
    pub suite: String,
    /// The suite of which it ran only some cells, under a name of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selection_of: Option<String>,
    /// The execution's directory, relative to the results directory.
    pub path: String,
    /// The time at which the cells were planned.
    pub started: DateTime<Utc>,
    /// The user's name for what was tested, such as a commit.
    pub label: Option<String>,
    /// The reason why the execution could not start or finish, or why its results are unsound.
    pub problem: Option<String>,
    /// The stores that earlier runs had left on its hosts, and that it removed: `etcd on n1`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// Whether the execution was still going on when its results were read.
    pub in_progress: bool,
    /// Whether its process was killed, or its machine went down, before it ended.
    pub has_died: bool,
    /// Whether nobody has been told of it: its message has not arrived or, without a webhook, it has
    /// not printed its summary.
    #[serde(skip)]
    pub is_untold: bool,
    /// One result for each planned cell, whether or not it ran.
    pub cells: Vec<CellResult>,
    /// The known issues that applied.
    pub known_issues: Vec<KnownIssue>,
    /// The least impact of a finding that failed a cell.
    pub fail_on: FailOn,
}

impl Night {
    /// The worst status of any cell. A night with a problem is at best an `error`.
    pub fn status(&self) -> CellStatus {
        let problem = self.problem.as_ref().map(|_| CellStatus::Error);
        self.cells.iter().map(|cell| cell.status).chain(problem).max().unwrap_or_default()
    }

    /// The unexpected findings of all cells.
    pub(super) fn sightings(&self) -> impl Iterator<Item = Sighting<'_>> {
        self.cells.iter().flat_map(|cell| self.sightings_in(cell))
    }

    pub(super) fn sightings_in<'a>(
        &'a self,
        cell: &'a CellResult,
    ) -> impl Iterator<Item = Sighting<'a>> {
        cell.unexpected.iter().map(move |found| Sighting { night: self, cell, found })
    }

    /// The impact of the worst finding that no cell expected, known issues included.
    pub fn worst_impact(&self) -> Option<Impact> {
        self.cells.iter().flat_map(|cell| &cell.unexpected).map(|found| found.impact).min()
    }

    /// The faults that a validation wanted to inject, and that do not work on its nodes.
    pub fn unsupported_faults(&self) -> BTreeSet<&str> {
        let runs = self.cells.iter().filter_map(|cell| cell.runs.last());
        runs.flat_map(|run| &run.unsupported).map(String::as_str).collect()
    }

    /// The families of faults under which a validation tried in vain to challenge some guarantee.
    pub fn unfilled_families(&self) -> BTreeSet<&str> {
        let runs = self.cells.iter().filter_map(|cell| cell.runs.last());
        runs.flat_map(|run| &run.unfilled).map(String::as_str).collect()
    }

    /// Counts the cells that have a status.
    pub fn count(&self, status: CellStatus) -> usize {
        self.cells.iter().filter(|cell| cell.status == status).count()
    }
}

/// A cell that showed a finding.
#[derive(Debug, Clone, Copy)]
pub struct Sighting<'a> {
    /// The night.
    pub night: &'a Night,
    /// The cell.
    pub cell: &'a CellResult,
    /// The finding.
    pub found: &'a FindingSummary,
}

impl<'a> Sighting<'a> {
    /// The report of the run that shows the finding, relative to the results directory.
    pub fn link(self) -> Option<&'a str> {
        let own = self.cell.finding_links.get(&self.found.signature.id());
        own.or(self.cell.link.as_ref()).map(String::as_str)
    }

    /// The last trial of the cell that had the finding.
    pub fn trial(self) -> Option<&'a TrialResult> {
        self.cell.runs.iter().rfind(|run| run.findings.contains(self.found))
    }

    /// Returns the finding with the settings of its cell.
    pub(super) fn summary(self) -> FindingSummary {
        self.found.with_settings(&self.cell.subject.workload, &self.cell.subject.set)
    }

    pub(super) fn is_tolerated(self) -> bool {
        let date = self.night.started.date_naive();
        is_tolerated(&self.night.known_issues, self.found, &self.cell.subject, self.trial(), date)
    }

    /// Returns whether an entry, taken alone and without its scope, tolerates the finding.
    pub(super) fn is_named_by(self, issue: &KnownIssue) -> bool {
        issue.mark != Mark::Fixed
            && issue.describes(self.found, &self.cell.subject)
            && issue.exclusion(self.found, self.trial(), self.night.started.date_naive()).is_none()
    }

    /// Returns whether the finding occurred in a version that is known to lack its fix.
    pub(super) fn predates_fix(self) -> bool {
        let is_fix = |issue: &KnownIssue| {
            issue.mark == Mark::Fixed && issue.describes(self.found, &self.cell.subject)
        };
        self.night.known_issues.iter().any(is_fix) && self.is_tolerated()
    }
}
