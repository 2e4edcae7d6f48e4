//! Checks a finished run and writes its results and reports.

use anyhow::anyhow;
use deposed_analysis::{
    Assessment, Check, Crashes, Ending, LogExcerpt, LogReader, Milestone, Run, Signature,
    Status as FindingStatus, checkers,
};
use deposed_core::Waivers;
use deposed_core::plan::Plan;
use deposed_history::fencing::final_phase;
use deposed_history::{History, Injection, Position, ReadOptions, injections};
use deposed_report::{Line, Report, ShrinkSummary};

use super::check::{load_history, run_checkers};
use super::logs::{self, Selection};
use crate::event::Events;
use crate::run_dir::{RunDir, RunRecord, RunStatus, read_json};
use crate::{Failure, Registry};

/// The number of log lines that reports show, which all logs share.
const EXCERPT_LINES_MAX: usize = 360;

/// A checked run: all inputs of its reports.
#[derive(Debug)]
pub struct Analyzed {
    /// The run directory.
    pub dir: RunDir,
    /// The plan that the run was checked against.
    pub plan: Plan,
    /// The history, as far as it is judged.
    pub history: History,
    /// The result of each checker.
    pub checks: Vec<Check>,
    pub(crate) record: RunRecord,
    crashes: Crashes,
    logs: Vec<LogExcerpt>,
    pub(crate) shrink: Option<ShrinkSummary>,
    /// The name of the anomaly that leads the reports, if not the most important one.
    subject: Option<String>,
}

/// Checks a run against `plan`, normally [`RunDir::plan`]. Writes nothing.
///
/// # Errors
/// If the history cannot be read. Any other missing input makes the verdict `unknown`.
///
/// # Examples
/// ```
/// use deposed::analysis::analyze;
/// use deposed::checkers::Verdict;
/// use deposed::event::Events;
/// use deposed::plan::{self, Consent};
/// use deposed::run_dir::{HISTORY, RunDir};
/// use deposed::{Plan, Registry};
///
/// let registry = Registry::builtin();
/// let results = tempfile::tempdir()?;
/// let plan = Plan { cluster: plan::embedded_lab(3), ..Plan::new("standby", 7) };
/// let plan = plan::validate(plan, &registry, Consent::default())?.plan;
///
/// // This is all that a controller leaves if it is killed during the first operation.
/// let dir = RunDir::create(results.path(), &plan)?;
/// let invocation = r#"{"process":0,"type":"invoke","f":"read","value":["k0",null]}"#;
/// std::fs::write(dir.file(HISTORY), format!("{invocation}\n"))?;
///
/// let analyzed = analyze(&dir, plan, &registry, &Events::new(drop))?;
/// analyzed.write()?;
/// assert_eq!(dir.results()?.verdict, Verdict::Unknown);
/// assert!(dir.file("report.html").is_file());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn analyze(
    dir: &RunDir,
    plan: Plan,
    registry: &Registry,
    events: &Events,
) -> Result<Analyzed, Failure> {
    if !dir.history().exists() {
        return Err(Failure::usage(anyhow!(
            "{}: the run ended before anything was recorded",
            dir.path().display()
        )));
    }
    dir.ensure_not_newer()?;
    let history = load_run_history(dir, events)?;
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
    let history = record.judged_part(history);
    let crashes = Crashes::search(&plan, &record, &history, |log| logs::open(dir, log));

    let workload = registry.workload(&plan.workload.name);
    if let Err(error) = &workload {
        record.missing.push(format!("this binary cannot check the run: {error}"));
    }
    let waivers = Waivers::new(&plan.system.guarantees, &history);
    let mut all = checkers(&plan, &record, &history, &crashes, &waivers);
    if let Ok(workload) = &workload
        && !record.ended_before_load(&history)
    {
        all.extend(waivers.checkers_of(&**workload));
    }
    // Without its final reads, a run does not show that a write is lost for good.
    let is_cut_short = record.ending != Ending::Normal && final_phase(&history).is_none();
    let prefix = is_cut_short.then(|| history.prefix(Position::NEVER));
    let checked = prefix.as_ref().unwrap_or(&history);
    let checks = run_checkers(checked, &all, &plan.limits, events);
    drop(all);
    let logs = Vec::new();
    let shrink = read_shrink(dir, events);
    let dir = dir.clone();
    let mut analyzed =
        Analyzed { dir, plan, history, checks, record, crashes, logs, shrink, subject: None };
    if analyzed.checks.iter().any(has_finding) {
        analyzed.logs = analyzed.logs_around_finding();
    }
    Ok(analyzed)
}

/// Whether a check found an anomaly. If none did, an assessment need not be made to look for one.
fn has_finding(Check { analysis, .. }: &Check) -> bool {
    !analysis.anomalies.is_empty() || !analysis.figures.permitted.is_empty()
}

impl Analyzed {
    /// Loads the stored results of a run instead of checking it again.
    ///
    /// # Errors
    /// If the run has not been checked, or its results, plan or history cannot be read.
    pub fn load(dir: &RunDir, events: &Events) -> Result<Self, Failure> {
        if !dir.file("results.json").exists() {
            let path = dir.path().display();
            return Err(Failure::usage(anyhow!(
                "the run has not been checked; run `deposed check {path}`"
            )));
        }
        dir.ensure_not_newer()?;
        let results = dir.results()?;
        let record = dir.record().unwrap_or_default();
        Ok(Self {
            dir: dir.clone(),
            plan: dir.plan()?,
            history: record.judged_part(load_run_history(dir, events)?),
            checks: results.checks,
            record: RunRecord { ending: results.ending, missing: results.missing, ..record },
            crashes: results.crashes,
            logs: results.logs,
            shrink: read_shrink(dir, events),
            subject: None,
        })
    }

    /// Makes one of the run's findings the main finding of its reports.
    pub(crate) fn lead_with(&mut self, finding: &Signature) {
        let nodes = Vec::from_iter(self.plan.cluster.nodes.iter().map(|node| &*node.name));
        // Crashes of one kind are one finding of a report, which shows the first.
        self.crashes
            .found
            .sort_by_cached_key(|crash| crash.signature(finding.clone(), &nodes) != *finding);
        if let Some(first) = self.crashes.found.first() {
            let summary = first.summary();
            for check in &mut self.checks {
                check.analysis.anomalies.sort_by_key(|anomaly| anomaly.summary != summary);
            }
        }
        self.subject = Some(finding.anomaly.clone());
        self.logs = self.logs_around_finding();
    }

    fn logs_around_finding(&self) -> Vec<LogExcerpt> {
        let Some(window) = self.report().focus() else { return Vec::new() };
        let limit = EXCERPT_LINES_MAX / self.record.logs.len().max(1);
        let selection = Selection { window, filter: &|_| true, fold: true, limit };
        // The search for crashes has reported the logs that cannot be read.
        self.excerpts(|_| true, &selection, &Events::new(drop))
    }

    /// Extracts the lines in which the nodes tell of the failover that a report's story is about.
    fn milestones(&self, report: &Report<'_>) -> Vec<LogExcerpt> {
        let Some(window) = report.story_window() else { return Vec::new() };
        let filter = &|line: &str| Milestone::of(line).is_some();
        let selection = Selection { window, filter, fold: true, limit: EXCERPT_LINES_MAX };
        self.excerpts(|_| true, &selection, &Events::new(drop))
    }

    /// Builds the report, which has the verdict.
    pub fn report(&self) -> Report<'_> {
        let Self { plan, record, history, crashes, checks, logs, shrink, .. } = self;
        let mut assessment = Assessment::new(Run { plan, record, history, crashes, checks });
        if let Some(anomaly) = &self.subject {
            assessment.findings.sort_by_key(|finding| {
                finding.kind.as_str() != anomaly || finding.status == FindingStatus::Permitted
            });
        }
        Report { assessment, logs, milestones: &[], shrink: shrink.as_ref() }
    }

    /// Extracts lines from the logs of the `wanted` nodes, and warns of logs that cannot be read.
    pub fn excerpts(
        &self,
        wanted: impl Fn(&str) -> bool,
        selection: &Selection<'_>,
        events: &Events,
    ) -> Vec<LogExcerpt> {
        let reader = LogReader::new(&self.history);
        let read = self.record.logs.iter().filter(|log| wanted(&log.node)).filter_map(|log| {
            let excerpt = logs::excerpt(&self.dir, &reader, log, selection);
            excerpt.inspect_err(|error| events.warn(format!("read {}: {error}", log.file))).ok()
        });
        read.filter(|excerpt| !excerpt.lines.is_empty()).collect()
    }

    /// Writes only `results.json`. `deposed check` can write the reports later.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_results(&self) -> Result<(), Failure> {
        self.dir.write("results.json", self.report().results_json().as_bytes())?;
        self.dir.set_status(RunStatus::Analysed)
    }

    /// Writes the results and reports into the run directory, and returns the terminal summary.
    ///
    /// # Errors
    /// If a file cannot be written. Each is replaced atomically, so earlier ones stay readable.
    pub fn write(&self) -> Result<Vec<Line>, Failure> {
        let dir = &self.dir;
        let report = self.report();
        let milestones = self.milestones(&report);
        let report = Report { milestones: &milestones, ..report };
        for file in report.files() {
            dir.write(&file.name, file.text.as_bytes())?;
        }
        dir.set_status(RunStatus::Analysed)?;
        Ok(report.closing(&dir.file("report.html").to_string_lossy(), &dir.handle(&self.plan.id)))
    }
}

fn load_run_history(dir: &RunDir, events: &Events) -> Result<History, Failure> {
    let history = load_history(&dir.history_input()?, &ReadOptions::default(), events)?;
    // Without the effects of its faults, a run would blame the store for what they did.
    let lacks_effects = |fault: &Injection| fault.disturbances.len() < fault.nodes.len();
    if injections(&history).iter().any(lacks_effects) {
        return Err(Failure::usage(anyhow::anyhow!(
            "{} is too old to record the effects of its faults: check it with the deposed that recorded it",
            dir.path().display()
        )));
    }
    Ok(history)
}

/// Reads the result of `deposed shrink`, if there is one.
fn read_shrink(dir: &RunDir, events: &Events) -> Option<ShrinkSummary> {
    let path = dir.resolve("shrink.json").ok()?;
    read_json(&path).inspect_err(|error| events.warn(error.to_string())).ok()
}
