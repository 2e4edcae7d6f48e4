//! Spends the rest of a night's budget on reducing its new findings, as `deposed shrink` does.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use chrono::{DateTime, Utc};
use deposed_analysis::nightly::{FindingState, Night, TrackedFinding, Triage};

use super::manifest::{Cell, expand_variables, secret_flags};
use super::worker::Worker;
use crate::child::{self, ChildExit};
use crate::exit;

/// The least time in which a reduction gets anywhere.
const TIME_MIN: Duration = Duration::from_mins(5);
/// The most time for all findings together, since the night's message waits for them.
const TIME_MAX: Duration = Duration::from_mins(30);

/// Reduces the findings that are new on the worker's night and fail it, the worst first. `nights` are those of its
/// suite, oldest first. Each result goes into the report of the finding's run. A night without a budget has no time left.
pub(crate) fn reduce_new_findings(worker: &Worker<'_>, nights: &[Night]) {
    let Some(deadline) = worker.settings.deadline else { return };
    let deadline = deadline.min(Utc::now() + TIME_MAX);
    let Some(triage) = Triage::new(nights) else { return };
    let mut reduced_runs = Vec::new();
    for finding in &triage.findings {
        if time_until(deadline) < TIME_MIN || worker.interrupt.by().is_some() {
            return;
        }
        // A run has one minimal plan.
        let Some(run) = run_to_reduce(worker, finding).filter(|run| !reduced_runs.contains(run))
        else {
            continue;
        };
        let id = finding.summary.signature.id();
        (worker.warn)(&format!("reducing the new finding {id}"));
        if let Err(error) = reduce(worker, finding, &run, deadline) {
            (worker.warn)(&format!("the reduction of {id} is incomplete: {error}"));
        }
        reduced_runs.push(run);
    }
}

fn time_until(deadline: DateTime<Utc>) -> Duration {
    (deadline - Utc::now()).to_std().unwrap_or_default()
}

/// Runs `deposed shrink` for a finding, in a lab or on a cluster that is made ready as for a cell.
fn reduce(
    worker: &Worker<'_>,
    finding: &TrackedFinding<'_>,
    run: &Path,
    deadline: DateTime<Utc>,
) -> anyhow::Result<()> {
    let mut cells = worker.dir.manifest.cells.iter();
    let cell =
        cells.find(|cell| cell.name == finding.last.cell.name).context("its cell is gone")?;
    let cluster = worker.prepare_cluster(cell, &[], Some(deadline))?;
    // Without `--cluster`, the run of a pool would be repeated somewhere else.
    ensure!(cluster.is_some() || worker.settings.clusters.is_empty(), "no cluster was free");

    let left = time_until(deadline);
    ensure!(left >= TIME_MIN, "the hosts were not ready in time");
    let mut args = vec![
        "shrink".to_owned(),
        run.display().to_string(),
        format!("--finding={}", finding.summary.signature.id()),
        format!("--budget={}s", left.min(TIME_MAX / 2).as_secs()),
        "--".into(),
    ];
    args.extend(cluster.iter().map(|(file, _)| format!("--cluster={}", file.display())));
    args.extend(worker.settings.run_flags.iter().cloned());
    args.extend(secret_settings(cell));
    let log = run.with_extension("shrink.log");
    let ended = child::run(&args, &log, left, worker.settings.holds.claimant(), || worker.level())?;
    ensure!(ended == ChildExit::Code(exit::VALID), "see {}", log.display());
    Ok(())
}

/// Returns the directory of the run that shows a finding, if that is due. A validation reduces its own.
fn run_to_reduce(worker: &Worker<'_>, finding: &TrackedFinding<'_>) -> Option<PathBuf> {
    let seen = finding.last;
    let is_of_run = seen.trial().is_some_and(|run| run.seed.is_some());
    let fails_night = !finding.is_known() && seen.night.fail_on.includes(finding.impact());
    if finding.state != FindingState::New || !is_of_run || !fails_night {
        return None;
    }
    let run = worker.dir.results().join(seen.link()?).parent()?.to_owned();
    run.starts_with(&worker.dir.path).then_some(run)
}

/// Returns the flags for the settings of a cell that come from variables, since its plan has them redacted.
fn secret_settings(cell: &Cell) -> Vec<String> {
    let mut settings = cell.args.clone();
    settings.retain(|arg| arg.starts_with("--set=") && arg.contains("${"));
    // The cell has run, so its variables are set.
    let mut flags = expand_variables(&settings).unwrap_or_default();
    flags.extend(secret_flags(&settings));
    flags
}
