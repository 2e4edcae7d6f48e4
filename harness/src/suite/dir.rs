//! The directory of one execution of a suite: `results/suites/<name>/<UTC time>-<id>/`.
//!
//! Attempt `N` at a cell has its output in `cells/<cell>/N.log`, its run directory in `N/`, and,
//! once it has ended, its record in `N.json`.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use chrono::NaiveDateTime;
use deposed_analysis::nightly::{CellResult, CellStatus, Night, is_tolerated};
use serde::Serialize;

use super::attempt::{Attempt, summarize};
use super::expectation::Evaluation;
use super::manifest::{Cell, Manifest, SUITE_SCHEMA, Task, slug};
use crate::child::ChildExit;
use crate::run_dir::{io_failure, link_latest, read_json, read_record, write_atomically};
use crate::{Failure, exit};

/// The directory below the results directory that holds all suites.
pub(crate) const SUITES_DIR: &str = "suites";
const MANIFEST: &str = "suite.json";
/// The start of the name of an execution's directory.
const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%SZ";
const PROBLEM: &str = "problem.txt";
/// Exists from the start of an execution until its end. If nothing runs any more, the execution has died.
const UNFINISHED: &str = "unfinished";
/// Exists from the start of an execution until somebody has been told how it went.
const UNTOLD: &str = "untold";
/// The numbers of the cells that the budget has left for a later night.
const DEFERRED: &str = "deferred.json";
const DEATH: &str = "the suite was killed, or its machine went down";

/// One execution of a suite on disk.
#[derive(Debug, Clone)]
pub(crate) struct SuiteDir {
    pub(crate) path: PathBuf,
    pub(crate) manifest: Manifest,
    /// The reason why its manifest cannot be read. It then has no cells, and is a night with this problem.
    pub(crate) unreadable: Option<String>,
}

impl SuiteDir {
    /// Writes the manifest into a new directory below `results`.
    pub(crate) fn create(results: &Path, manifest: Manifest) -> Result<Self, Failure> {
        let parent = results.join(SUITES_DIR).join(slug(&manifest.name));
        let name = format!("{}-{}", manifest.started.format(TIME_FORMAT), slug(&manifest.id));
        let path = parent.join(&name);
        fs::create_dir_all(&path).map_err(io_failure("create", &path))?;
        write_json(&path.join(MANIFEST), &manifest)?;
        link_latest(&parent, name.as_ref())?;
        Self::open(&path)
    }

    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let manifest = read_record(&path.join(MANIFEST), SUITE_SCHEMA)?;
        let path = path.canonicalize().map_err(io_failure("open", path))?;
        Ok(Self { path, manifest, unreadable: None })
    }

    /// Stands in for an execution that cannot be read, whose suite and start are known from its path. If it were
    /// left out, an earlier night would pass for the latest.
    fn unreadable(path: &Path, problem: String) -> Option<Self> {
        let suite = path.parent()?.file_name()?.to_str()?;
        let (started, _) =
            NaiveDateTime::parse_and_remainder(path.file_name()?.to_str()?, TIME_FORMAT).ok()?;
        let manifest = Manifest { started: started.and_utc(), ..Manifest::new(suite) };
        Some(Self { path: path.into(), manifest, unreadable: Some(problem) })
    }

    /// Finds the executions at or below `root`, oldest first. Unreadable ones are also named to `warn`.
    pub(crate) fn all(root: &Path, warn: &dyn Fn(&str)) -> Vec<Self> {
        if root.join(MANIFEST).is_file() {
            let dir = Self::open(root).inspect_err(|error| warn(&error.to_string()));
            return Vec::from_iter(
                dir.map_or_else(|error| Self::unreadable(root, error.to_string()), Some),
            );
        }
        let entries = fs::read_dir(root).into_iter().flatten().flatten();
        let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        // CI artifacts turn the link `latest` into a copy.
        let dirs = dirs
            .filter(|entry| entry.file_name() != "latest" || !entry.path().join(MANIFEST).exists());
        let mut all: Vec<_> = dirs.flat_map(|entry| Self::all(&entry.path(), warn)).collect();
        all.sort_by_key(|dir| dir.manifest.started);
        all
    }

    /// Locks the execution against a second coordinator until the file is closed.
    pub(crate) fn lock(&self) -> Result<File, Failure> {
        // A process that writes the dashboard holds the lock for an instant, to test it.
        for _ in 0..5 {
            match try_lock(&self.path.join(".lock"))? {
                Some(lock) => return Ok(lock),
                None => std::thread::sleep(std::time::Duration::from_millis(50)),
            }
        }
        Err(Failure::infrastructure(anyhow!("{} is still running", self.path.display())))
    }

    /// The results directory that the execution was created in.
    pub(super) fn results(&self) -> &Path {
        self.path.ancestors().nth(3).unwrap_or(&self.path)
    }

    /// Records that the execution starts or is resumed. Its lock must be held.
    pub(crate) fn begin(&self) -> Result<(), Failure> {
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
    pub(crate) fn end(&self, problem: Option<&str>) -> Result<(), Failure> {
        // Removing a file works on a full disk too.
        let recorded = self.set_file(UNTOLD, Some("")).and(self.set_file(PROBLEM, problem));
        recorded.and(self.set_file(UNFINISHED, None))
    }

    /// Returns whether the execution has died, and that has not been [recorded](Self::record_death).
    pub(crate) fn is_newly_dead(&self) -> bool {
        self.unreadable.is_none()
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

    pub(super) fn cell_dir(&self, cell: &Cell) -> PathBuf {
        self.path.join(format!("cells/{:03}-{}", cell.number, slug(&cell.name)))
    }

    /// Names the files in which each healing before an attempt lists the stores that it has removed.
    fn removal_lists(&self, cell: &Cell) -> impl Iterator<Item = PathBuf> {
        let dir = self.cell_dir(cell);
        (1..).map(move |number| dir.join(format!("removed-{number}.json")))
    }

    pub(super) fn next_removal_list(&self, cell: &Cell) -> PathBuf {
        self.removal_lists(cell).find(|file| !file.exists()).unwrap_or_default()
    }

    fn removed_stores(&self) -> Vec<String> {
        let lists = self
            .manifest
            .cells
            .iter()
            .flat_map(|cell| self.removal_lists(cell).take_while(|file| file.exists()));
        let stores = lists.flat_map(|file| read_json::<Vec<String>>(&file).unwrap_or_default());
        Vec::from_iter(BTreeSet::from_iter(stores))
    }

    /// The run directories of the attempts that were started.
    pub(super) fn run_dirs(&self, cell: &Cell) -> Vec<PathBuf> {
        let dir = self.cell_dir(cell);
        let started = |run: &PathBuf| {
            run.with_extension("log").exists() || run.with_extension("json").exists()
        };
        (1..).map(|number| dir.join(number.to_string())).take_while(started).collect()
    }

    fn attempts(&self, cell: &Cell) -> Vec<Attempt> {
        let read = |run_dir: &PathBuf| {
            let record = run_dir.with_extension("json");
            let mut attempt = match record.exists() {
                true => read_json(&record).unwrap_or_else(|error| Attempt::unreadable(&error)),
                false => Attempt::default(),
            };
            attempt.run = summarize(run_dir).map(|(_, summary)| summary).or(attempt.run);
            attempt
        };
        self.run_dirs(cell).iter().map(read).collect()
    }

    /// Whether the cell's latest attempt has not been recorded as ended.
    pub(crate) fn is_running(&self, cell: &Cell) -> bool {
        self.run_dirs(cell).last().is_some_and(|run| !run.with_extension("json").exists())
    }

    pub(crate) fn evaluate(&self, cell: &Cell) -> Evaluation {
        self.evaluate_attempts(cell, &self.attempts(cell))
    }

    fn evaluate_attempts(&self, cell: &Cell, attempts: &[Attempt]) -> Evaluation {
        let Manifest { retries, known_issues, fail_on, started, .. } = &self.manifest;
        if cell.task == Task::Trials
            && attempts.last().is_some_and(|last| last.exit == Some(ChildExit::Code(exit::VALID)))
        {
            return Evaluation {
                status: CellStatus::Passed,
                finished: true,
                ..Evaluation::default()
            };
        }
        cell.expect.evaluate(attempts, *retries, |found, run| {
            if is_tolerated(known_issues, found, &cell.subject, Some(run), started.date_naive()) {
                CellStatus::Known
            } else if fail_on.includes(found.impact) {
                CellStatus::Failed
            } else {
                CellStatus::Tolerated
            }
        })
    }

    /// Describes the first cell that could not be run, if there is one.
    pub(crate) fn failure(&self) -> Option<String> {
        self.manifest.cells.iter().find_map(|cell| {
            let Evaluation { status, detail, .. } = self.evaluate(cell);
            let log = self.cell_dir(cell).display().to_string();
            (status == CellStatus::Error)
                .then(|| format!("{} failed: {detail} (see {log})", cell.name))
        })
    }

    /// The cells that need another attempt.
    pub(crate) fn pending(&self) -> Vec<&Cell> {
        self.manifest.cells.iter().filter(|cell| !self.evaluate(cell).finished).collect()
    }

    /// The exit code for the status of the execution.
    pub(crate) fn exit_code(&self, status: CellStatus) -> u8 {
        let is_bug = |attempt: Attempt| attempt.exit == Some(ChildExit::Code(exit::BUG));
        match status {
            CellStatus::Passed
            | CellStatus::Deferred
            | CellStatus::Known
            | CellStatus::Tolerated => exit::VALID,
            CellStatus::Failed | CellStatus::Missed => exit::INVALID,
            CellStatus::Unknown | CellStatus::NotRun => exit::UNKNOWN,
            CellStatus::Error
                if self.manifest.cells.iter().flat_map(|cell| self.attempts(cell)).any(is_bug) =>
            {
                exit::BUG
            }
            CellStatus::Error => exit::INFRASTRUCTURE,
        }
    }

    /// Returns the report of one of a cell's attempts, or else its log.
    fn report_of(&self, cell: &Cell, attempt: usize) -> Option<PathBuf> {
        let run = self.cell_dir(cell).join(attempt.to_string());
        [run.join("report.html"), run.join("scorecard.html"), run.with_extension("log")]
            .into_iter()
            .find(|file| file.exists())
    }

    /// Collects the results of all cells.
    pub(crate) fn night(&self) -> Night {
        let Manifest { name, label, started, known_issues, .. } = &self.manifest;
        let path =
            format!("{SUITES_DIR}/{name}/{}", self.path.file_name().unwrap_or_default().display());
        let deferred: Vec<usize> = read_json(&self.path.join(DEFERRED)).unwrap_or_default();
        let result = |cell: &Cell| {
            let attempts = self.attempts(cell);
            let Evaluation { mut status, mut detail, unexpected, retries, last_shown_by, .. } =
                self.evaluate_attempts(cell, &attempts);
            if status == CellStatus::NotRun && deferred.contains(&cell.number) {
                status = CellStatus::Deferred;
                detail = "left for a later night by the budget".into();
            }
            let link_to = |attempt: usize| {
                let file = self.report_of(cell, attempt)?;
                Some(format!("{path}/{}", file.strip_prefix(&self.path).ok()?.display()))
            };
            // A cell that is green despite a finding leads to the run that shows it.
            let last_with_finding = last_shown_by.values().copied().max();
            let linked = last_with_finding.filter(|_| status.is_green()).unwrap_or(attempts.len());
            let link = link_to(linked);
            let in_other_attempts = last_shown_by.into_iter().filter(|&(_, last)| last != linked);
            let finding_links =
                in_other_attempts.filter_map(|(id, last)| Some((id, link_to(last)?))).collect();
            let running = self.is_running(cell) && is_locked(&self.cell_dir(cell).join(".lock"));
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
                link,
                finding_links,
                attempts: attempts.len(),
                runs: attempts.into_iter().filter_map(|attempt| attempt.run).collect(),
            }
        };
        let mut in_file_order = Vec::from_iter(&self.manifest.cells);
        in_file_order.sort_by_key(|cell| cell.number);
        let cells: Vec<_> = in_file_order.into_iter().map(result).collect();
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
            problem: self.unreadable.clone().or(problem).or_else(|| has_died.then(|| DEATH.into())),
            removed: self.removed_stores(),
            in_progress,
            has_died,
            is_untold: self.path.join(UNTOLD).exists(),
            cells,
            known_issues: known_issues.clone(),
            fail_on: self.manifest.fail_on,
        }
    }
}

/// Takes an exclusive lock on a file, or returns `None` if it is held.
pub(crate) fn try_lock(path: &Path) -> Result<Option<File>, Failure> {
    let file =
        File::options().create(true).append(true).open(path).map_err(io_failure("create", path))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(io_failure("lock", path)(error)),
    }
}

fn is_locked(path: &Path) -> bool {
    File::open(path)
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

pub(crate) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    write_atomically(path, |file| file.write_all(text.as_bytes()))
        .map_err(io_failure("write", path))
}

pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> Result<(), Failure> {
    write(path, &(serde_json::to_string_pretty(value).map_err(Failure::bug)? + "\n"))
}
