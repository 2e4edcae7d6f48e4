//! One execution of a suite, in `results/suites/<name>/<UTC time>-<id>/`, and the [`Night`] that sums it up.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use chrono::NaiveDateTime;
use deposed_analysis::nightly::{CellResult, CellStatus, Night};

use super::expectation::Evaluation;
use super::manifest::{Cell, Manifest};
use super::record::summarize;
use crate::campaign::dir::{CampaignDir, TIME_FORMAT, is_locked};
use crate::campaign::strategy::Strategy;
use crate::campaign::trial::{Exit, Outcome, Record};
use crate::run_dir::{io_failure, read_json, write, write_json};
use crate::{Failure, exit};

/// The directory below the results directory that holds all suites.
pub(crate) const SUITES_DIR: &str = "suites";
const PROBLEM: &str = "problem.txt";
/// Exists from the start of an execution until its end. If nothing runs any more, the execution has died.
const UNFINISHED: &str = "unfinished";
/// Exists from the start of an execution until somebody has been told how it went.
const UNTOLD: &str = "untold";
/// The numbers of the cells that the budget has left for a later night.
const DEFERRED: &str = "deferred.json";
const DEATH: &str = "the suite was killed, or its machine went down";

pub(crate) type SuiteDir = CampaignDir<Manifest>;

impl SuiteDir {
    /// Stands in for an execution that cannot be read, whose suite and start are known from its path. If it were
    /// left out, an earlier night would pass for the latest.
    fn unreadable(path: &Path, problem: String) -> Option<Self> {
        let suite = path.parent()?.file_name()?.to_str()?;
        let (started, _) =
            NaiveDateTime::parse_and_remainder(path.file_name()?.to_str()?, TIME_FORMAT).ok()?;
        let manifest = Manifest {
            started: started.and_utc(),
            unreadable: Some(problem),
            ..Manifest::new(suite)
        };
        Some(Self::new(path.into(), manifest))
    }

    /// Finds the executions at or below `root`, oldest first. Unreadable ones are also named to `warn`.
    pub(crate) fn all(root: &Path, warn: &dyn Fn(&str)) -> Vec<Self> {
        if root.join(Manifest::FILE).is_file() {
            let dir = Self::open(root).inspect_err(|error| warn(&error.to_string()));
            return Vec::from_iter(
                dir.map_or_else(|error| Self::unreadable(root, error.to_string()), Some),
            );
        }
        let entries = fs::read_dir(root).into_iter().flatten().flatten();
        let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        // CI artifacts turn the link `latest` into a copy.
        let dirs = dirs.filter(|entry| {
            entry.file_name() != "latest" || !entry.path().join(Manifest::FILE).exists()
        });
        let mut all: Vec<_> = dirs.flat_map(|entry| Self::all(&entry.path(), warn)).collect();
        all.sort_by_key(|dir| dir.manifest.started);
        all
    }

    /// Records that the execution starts or is resumed. Its lock must be held.
    pub(crate) fn record_start(&self) -> Result<(), Failure> {
        self.set_file(UNTOLD, Some(""))?;
        self.set_file(UNFINISHED, Some(""))?;
        self.set_file(DEFERRED, None)?;
        self.set_file(PROBLEM, None)
    }

    /// Records the numbers of the cells that a later night is to run.
    pub(crate) fn defer(&self, cells: &[usize]) -> Result<(), Failure> {
        write_json(&self.path.join(DEFERRED), &cells)
    }

    /// Records that the execution has ended, with the reason why it could not start or finish, if any.
    pub(crate) fn record_end(&self, problem: Option<&str>) -> Result<(), Failure> {
        // Removing a file works on a full disk too.
        let recorded = self.set_file(UNTOLD, Some("")).and(self.set_file(PROBLEM, problem));
        recorded.and(self.set_file(UNFINISHED, None))
    }

    /// Returns whether the execution has died, and that has not been [recorded](Self::record_death).
    pub(crate) fn is_newly_dead(&self) -> bool {
        self.manifest.unreadable.is_none()
            && self.path.join(UNFINISHED).exists()
            && !self.path.join(PROBLEM).exists()
            && !is_locked(&self.path.join(".lock"))
    }

    pub(crate) fn record_death(&self) -> Result<(), Failure> {
        self.set_file(PROBLEM, Some(DEATH))
    }

    /// Records that somebody has been told how the execution went.
    pub(crate) fn mark_told(&self) -> Result<(), Failure> {
        self.set_file(UNTOLD, None)
    }

    /// Writes a file in the directory, or removes it.
    fn set_file(&self, name: &str, text: Option<&str>) -> Result<(), Failure> {
        let path = self.path.join(name);
        match text {
            Some(text) => write(&path, text),
            None if path.exists() => fs::remove_file(&path).map_err(io_failure("delete", &path)),
            None => Ok(()),
        }
    }

    /// Lists the cells, each with its trials.
    pub(super) fn cells(&self) -> impl Iterator<Item = (&Cell, &Vec<Record>)> {
        self.manifest.cells.iter().zip(&self.records)
    }

    /// The cells that need another trial.
    pub(super) fn pending(&self) -> Vec<&Cell> {
        let open =
            self.cells().filter(|(cell, records)| !self.manifest.evaluate(cell, records).finished);
        open.map(|(cell, _)| cell).collect()
    }

    /// The exit code for the status of the execution.
    pub(crate) fn exit_code(&self, status: CellStatus) -> u8 {
        let mut outcomes = self.records.iter().flatten().flat_map(|record| &record.outcome);
        let has_bug =
            outcomes.any(|outcome| matches!(outcome.exit, Exit::Failed { code: exit::BUG, .. }));
        match status {
            CellStatus::Passed
            | CellStatus::Deferred
            | CellStatus::Known
            | CellStatus::Tolerated => exit::VALID,
            CellStatus::Failed | CellStatus::Missed => exit::INVALID,
            CellStatus::Unknown | CellStatus::NotRun => exit::UNKNOWN,
            CellStatus::Error if has_bug => exit::BUG,
            CellStatus::Error => exit::INFRASTRUCTURE,
        }
    }

    /// Returns the report of a trial, or else its log.
    fn report_of(&self, series: usize, number: usize) -> Option<PathBuf> {
        let dir = self.trial_dir(series, number);
        let pages = ["report.html", "scorecard.html", "comparison.html"].map(|name| dir.join(name));
        pages.into_iter().chain([dir.with_extension("log")]).find(|file| file.exists())
    }

    /// Sums up the trials of a cell. `path` is that of the execution within the results.
    fn cell_result(&self, series: usize, mut records: Vec<Record>, path: &str) -> CellResult {
        let mut running = false;
        for record in records.iter_mut().filter(|record| record.outcome.is_none()) {
            let dir = self.trial_dir(series, record.number);
            running |= is_locked(&dir.with_extension("lock"));
            // Whatever it has found so far counts.
            let result = summarize(&dir).map(|(_, result)| result);
            record.outcome = Some(Outcome { result, ..Outcome::default() });
        }
        let cell = &self.manifest.cells[series];
        let Evaluation { status, detail, unexpected, retries, last_shown_by, .. } =
            self.manifest.evaluate(cell, &records);
        let link_to = |number: usize| {
            let file = self.report_of(series, number)?;
            Some(format!("{path}/{}", file.strip_prefix(&self.path).ok()?.display()))
        };
        // A cell that is green despite a finding leads to the run that shows it.
        let last_with_finding = last_shown_by.values().copied().max();
        let linked = last_with_finding.filter(|_| status.is_green()).unwrap_or(records.len());
        let in_others = last_shown_by.into_iter().filter(|&(_, last)| last != linked);
        let Cell { name, about, labels, subject, .. } = cell.clone();
        CellResult {
            name,
            about,
            labels,
            subject,
            status,
            detail,
            unexpected,
            running,
            retries,
            link: link_to(linked),
            finding_links: in_others.filter_map(|(id, last)| Some((id, link_to(last)?))).collect(),
            trials: records.len(),
            runs: records.into_iter().filter_map(|record| record.outcome?.result).collect(),
        }
    }

    /// Collects the results that all cells have now.
    pub(crate) fn night(&self) -> Night {
        let Manifest { name, label, started, known_issues, .. } = &self.manifest;
        let path =
            format!("{SUITES_DIR}/{name}/{}", self.path.file_name().unwrap_or_default().display());
        let deferred: Vec<usize> = read_json(&self.path.join(DEFERRED)).unwrap_or_default();
        let mut now = self.clone();
        now.refresh().expect("a record that cannot be read becomes an error of its cell");
        let mut in_file_order = Vec::from_iter(now.records.into_iter().enumerate());
        in_file_order.sort_by_key(|&(series, _)| self.manifest.cells[series].number);
        let mut cells = Vec::new();
        let mut removed = BTreeSet::new();
        for (series, records) in in_file_order {
            let lists = records.iter().map(|record| self.removal_list(series, record.number));
            removed
                .extend(lists.flat_map(|list| read_json::<Vec<String>>(&list).unwrap_or_default()));
            let mut cell = self.cell_result(series, records, &path);
            if cell.status == CellStatus::NotRun
                && deferred.contains(&self.manifest.cells[series].number)
            {
                cell.status = CellStatus::Deferred;
                cell.detail = "left for a later night by the budget".into();
            }
            cells.push(cell);
        }
        // Slurm tasks go on without their coordinator.
        let in_progress = is_locked(&self.path.join(".lock")) || cells.iter().any(|c| c.running);
        let has_died = !in_progress && self.path.join(UNFINISHED).exists();
        let problem = fs::read_to_string(self.path.join(PROBLEM)).ok();
        Night {
            suite: name.clone(),
            path,
            started: *started,
            label: label.clone(),
            selection_of: self.manifest.selection_of.clone(),
            problem: self
                .manifest
                .unreadable
                .clone()
                .or(problem)
                .or_else(|| has_died.then(|| DEATH.into())),
            removed: Vec::from_iter(removed),
            in_progress,
            has_died,
            is_untold: self.path.join(UNTOLD).exists(),
            cells,
            known_issues: known_issues.clone(),
            fail_on: self.manifest.fail_on,
        }
    }
}
