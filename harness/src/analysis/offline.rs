//! Checks a finished run and writes its results and reports.

use anyhow::anyhow;
use deposed_analysis::{Assessment, Check, Ending, LogExcerpt, Run, checkers, window_of_interest};
use deposed_checkers::Checker;
use deposed_core::plan::Plan;
use deposed_history::{History, ReadOptions, episodes};
use deposed_report::{Line, Report, ShrinkSummary};

use super::check::{load_history, run_checker};
use super::logs;
use crate::event::Events;
use crate::run_dir::{RunDir, RunRecord, Status, read_json};
use crate::{Failure, Registry};

/// A checked run: all inputs of its reports.
#[derive(Debug)]
pub struct Analyzed {
    /// The run directory.
    pub dir: RunDir,
    /// The plan that the run was checked against.
    pub plan: Plan,
    /// The history.
    pub history: History,
    /// The result of each checker.
    pub checks: Vec<Check>,
    record: RunRecord,
    logs: Vec<LogExcerpt>,
    shrink: Option<ShrinkSummary>,
}

/// Checks a run against `plan`, normally [`RunDir::plan`]. Writes nothing. If `only` is not empty,
/// just the checkers with those names run.
///
/// # Errors
/// If the history cannot be read. Any other missing input makes the verdict `unknown`.
pub fn analyze(
    dir: &RunDir,
    plan: Plan,
    registry: &Registry,
    only: &[String],
    events: &Events,
) -> Result<Analyzed, Failure> {
    if !dir.history().exists() {
        return Err(Failure::usage(anyhow!(
            "{}: the run ended before anything was recorded",
            dir.path().display()
        )));
    }
    let history = load_history(&dir.history(), &ReadOptions::default(), events)?;
    let mut record = dir.record().unwrap_or_else(|error| {
        events.warn(error.to_string());
        RunRecord { ending: Ending::Unknown, ..RunRecord::default() }
    });
    if (history.len() as u64) < record.events {
        record.missing.push(format!(
            "the history has only {} of the {} recorded events",
            history.len(),
            record.events
        ));
    }
    if let Some(other) = history.header().plan.as_ref().filter(|id| **id != plan.id) {
        record.missing.push(format!("the history belongs to run {other}, not to run {}", plan.id));
    }
    let (crashes, unsearched) = logs::find_crashes(
        dir.path(),
        &record.logs,
        &plan.system.crash_patterns,
        &episodes(&history),
    );
    record.missing.extend(unsearched);
    let mut logs = logs::crash_excerpts(&crashes);

    let (workload, guarantees) = (registry.workload(&plan.workload.name), &plan.system.guarantees);
    let mut selected: Vec<Box<dyn Checker>> = Vec::new();
    if crashes.files > 0 {
        selected.push(Box::new(crashes));
    }
    let extra =
        plan.extra_checkers.iter().map(|name| Ok(vec![(registry.checker(name)?.make)(guarantees)]));
    for made in [workload.map(|workload| workload.checkers(guarantees))].into_iter().chain(extra) {
        match made {
            Ok(made) => selected.extend(made),
            Err(error) => record.missing.push(format!("this binary cannot check the run: {error}")),
        }
    }
    let checks: Vec<Check> = (checkers(&plan, &record, &history).iter().chain(&selected))
        .filter(|checker| only.is_empty() || only.iter().any(|name| name == checker.name()))
        .map(|checker| run_checker(&history, &**checker, &plan.limits, events))
        .collect();
    if let Some(window) = window_of_interest(&history, &checks) {
        logs.extend(logs::excerpts_around(dir.path(), &record.logs, &plan, window));
    }
    let shrink = read_shrink(dir, events);
    Ok(Analyzed { dir: dir.clone(), plan, history, checks, record, logs, shrink })
}

impl Analyzed {
    /// Loads the stored results of a run instead of checking it again.
    pub fn load(dir: &RunDir, events: &Events) -> Result<Self, Failure> {
        if !dir.file("results.json").exists() {
            let path = dir.path().display();
            return Err(Failure::usage(anyhow!(
                "the run has not been checked; run `deposed check {path}`"
            )));
        }
        let results = dir.results()?;
        Ok(Self {
            dir: dir.clone(),
            plan: dir.plan()?,
            history: load_history(&dir.history(), &ReadOptions::default(), events)?,
            checks: results.checks,
            record: RunRecord {
                ending: results.ending,
                missing: results.missing,
                ..dir.record().unwrap_or_default()
            },
            logs: results.logs,
            shrink: read_shrink(dir, events),
        })
    }

    /// Builds the report, which has the verdict.
    pub fn report(&self) -> Report<'_> {
        let Self { plan, record, history, checks, logs, shrink, .. } = self;
        let assessment = Assessment::new(Run { plan, record, history, checks });
        Report { assessment, logs, shrink: shrink.as_ref() }
    }

    /// Writes the results and reports into the run directory, and returns the terminal summary.
    pub fn write(&self) -> Result<Vec<Line>, Failure> {
        let (dir, report) = (&self.dir, self.report());
        for file in report.files() {
            dir.write(&file.name, file.text.as_bytes())?;
        }
        dir.set_status(Status::Analysed)?;
        Ok(report.closing(&dir.file("report.html").to_string_lossy(), &dir.handle(&self.plan.id)))
    }
}

/// Reads the result of `deposed shrink`, if there is one.
fn read_shrink(dir: &RunDir, events: &Events) -> Option<ShrinkSummary> {
    let path = Some(dir.file("shrink.json")).filter(|path| path.exists())?;
    read_json(&path).inspect_err(|error| events.warn(error.to_string())).ok()
}
