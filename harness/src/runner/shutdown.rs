//! The graceful stop at the end of a deployment, in which a store can still crash.

use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};

use deposed_analysis::{Ending, RunRecord};
use deposed_checkers::Verdict;
use deposed_core::{Death, ExitStatus, ServiceAction};
use regex::bytes::RegexSet;
use tokio::task::spawn_blocking;

use super::deployment::{Deployment, on_each};
use super::follower::Follower;
use super::result::RunResult;
use crate::Failure;
use crate::analysis::analyze;
use crate::event::Events;
use crate::plan::{Reports, Test};
use crate::run_dir::{RunDir, RunStatus};

/// A run that has been checked, to which the stop still belongs.
#[derive(Clone)]
pub(super) struct CheckedRun {
    pub(super) test: Test,
    pub(super) dir: RunDir,
}

impl CheckedRun {
    /// Checks the complete run directory exactly as `deposed check` would, and writes the reports.
    pub(super) fn check(&self, ending: Ending, events: &Events) -> Result<RunResult, Failure> {
        let Self { test, dir } = self;
        dir.set_status(RunStatus::Recorded)?;
        let analyzed = analyze(dir, dir.plan()?, &test.registry, events)?;
        let verdict = analyzed.report().verdict();
        let summary = match test.reports {
            Reports::UnlessValid if verdict == Verdict::Valid => {
                analyzed.write_results().map(|()| Vec::new())?
            }
            _ => analyzed.write()?,
        };
        Ok(RunResult { ending, verdict: Some(verdict), summary, ..RunResult::default() })
    }

    /// Records the files with stack traces, and checks the run again.
    pub(super) fn add_stacks(
        &self,
        stacks: Vec<String>,
        events: &Events,
    ) -> Result<RunResult, Failure> {
        let record = RunRecord { stacks, ..self.dir.record()? };
        self.dir.write_record(&record)?;
        self.check(record.ending, events)
    }
}

/// Stops the services with their `stop` commands, and adds what they logged to the `run`. If
/// they crashed, checks that run again and returns its new result.
pub(super) async fn shut_down(
    deployment: &Deployment,
    follower: &mut Follower,
    run: &CheckedRun,
    events: &Events,
) -> Option<RunResult> {
    let attempt = async {
        let Some(ending) = stop_and_record(deployment, follower, run).await? else {
            return Ok(None);
        };
        events.warn("the store crashed when it was stopped, so the run is checked again");
        let run = run.clone();
        let events = events.clone();
        let checked = spawn_blocking(move || run.check(ending, &events)).await;
        checked.map_err(Failure::bug)?.map(Some)
    };
    attempt.await.unwrap_or_else(|error: Failure| {
        events.warn(format!("the stop of the store could not be checked: {error}"));
        None
    })
}

/// Returns the run's ending if the stop has added a crash to it.
async fn stop_and_record(
    deployment @ Deployment { cluster, system }: &Deployment,
    follower: &mut Follower,
    CheckedRun { test, dir }: &CheckedRun,
) -> Result<Option<Ending>, Failure> {
    if deployment.services().all(|service| service.stop.is_none()) {
        return Ok(None);
    }
    let before = dir.record()?;
    on_each(cluster, |remote| async move {
        for service in system.services(remote.node()).iter().rev() {
            // Teardown tries again, and reports a failure.
            let _ = service.control(remote, ServiceAction::ShutDown).await;
        }
    })
    .await;
    let observed = follower.collect().await;
    let mut after = RunRecord { logs: observed.logs, ..before.clone() };
    let new = observed.deaths.into_iter().filter(|death| !before.deaths.contains(death));
    after.deaths.extend(new.filter(is_program_error));
    dir.write_record(&after)?;
    Ok(adds_crash(test, dir, &before, &after).then_some(after.ending))
}

/// Whether a death is a crash even at the first start or on request, when any exit code may be right.
pub(super) fn is_program_error(death: &Death) -> bool {
    death.status.is_some_and(ExitStatus::is_program_error)
}

/// Whether `after` has a death, or a line that matches a crash pattern, that `before` lacks.
pub(super) fn adds_crash(test: &Test, dir: &RunDir, before: &RunRecord, after: &RunRecord) -> bool {
    let patterns = RegexSet::new(&test.plan.system.crash_patterns).unwrap_or_default();
    after.deaths.len() > before.deaths.len()
        || after.logs.iter().any(|log| {
            let known = before.logs.iter().find(|old| old.file == log.file);
            let Ok(mut file) = File::open(dir.file(&log.file)) else { return false };
            file.seek(SeekFrom::Start(known.map_or(0, |old| old.bytes))).is_ok()
                && (BufReader::new(file).split(b'\n').map_while(Result::ok))
                    .any(|line| patterns.is_match(&line))
        })
}
