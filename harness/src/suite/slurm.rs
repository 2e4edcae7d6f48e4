//! Runs workers as the tasks of Slurm job arrays.
//!
//! Slurm only schedules. Its job states are not results: it logs exit code 0 for cancelled jobs, and
//! requeues jobs that are still running. Jobs are found by name, so `--resume` reattaches to them.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use deposed_core::quote;

use super::manifest::Cell;
use super::worker::Worker;
use crate::Failure;
use crate::child::{GRACE, PROGRAM};
use crate::interrupt::InterruptLevel;

/// The largest array that Slurm's default `MaxArraySize` allows.
const ARRAY_MAX: usize = 1000;
/// The time for which the controller may be unreachable, as during a restart.
const OUTAGE_MAX: Duration = Duration::from_secs(600);

/// Fails unless Slurm would accept a job with these options.
pub(crate) fn check_submission(sbatch_args: &[String]) -> Result<(), Failure> {
    output(Command::new("sbatch").args(["--test-only", "--wrap=true"]).args(sbatch_args)).map(drop)
}

/// Submits the pending cells and waits for them. Cells whose jobs vanish are submitted again.
pub(crate) fn run(
    worker: &Worker<'_>,
    jobs: Option<usize>,
    sbatch_args: &[String],
) -> Result<(), Failure> {
    let manifest = &worker.dir.manifest;
    let name = format!("deposed-{}-{}", manifest.name, manifest.id);
    wait(worker, &name)?;
    for _ in 0..=manifest.retries {
        let mut pending = worker.dir.pending();
        pending.retain(|cell| worker.may_start(cell));
        for cells in pending.chunks(ARRAY_MAX) {
            let id = output(sbatch(worker, &name, cells, jobs)?.args(sbatch_args))?;
            (worker.warn)(&format!("submitted Slurm job {} with {} tasks", id.trim(), cells.len()));
            wait(worker, &name)?;
        }
    }
    Ok(())
}

fn sbatch(
    worker: &Worker<'_>,
    name: &str,
    cells: &[&Cell],
    jobs: Option<usize>,
) -> Result<Command, Failure> {
    let numbers: Vec<_> = cells.iter().map(|cell| cell.number.to_string()).collect();
    let dir = worker.dir.path.to_string_lossy();
    // With `exec`, signals for the batch script reach the worker and nothing else.
    let script = format!(
        "set -- {}; shift \"$SLURM_ARRAY_TASK_ID\"; exec {} suite worker {} \"$1\" {}",
        numbers.join(" "),
        quote(&PROGRAM.to_string_lossy()),
        quote(&dir),
        quote(&serde_json::to_string(worker.settings).map_err(Failure::usage)?),
    );
    let longest = cells.iter().map(|cell| cell.timeout * cell.expect.trials_max()).max();
    let mut command = Command::new("sbatch");
    command
        .args([
            "--parsable",
            "--requeue",
            "--open-mode=append",
            "--job-name",
            name,
            "--wrap",
            &script,
        ])
        .args([
            format!("--array=0-{}%{}", cells.len() - 1, jobs.unwrap_or(cells.len())),
            format!("--time={}", (longest.unwrap_or_default() + 5 * GRACE).as_secs().div_ceil(60)),
            format!("--signal=B:TERM@{}", GRACE.as_secs()),
            format!("--output={}/slurm-%A_%a.log", dir.replace('%', "%%")),
        ]);
    Ok(command)
}

/// Waits until no job of that name is left, and cancels the jobs if the suite has to stop.
fn wait(worker: &Worker<'_>, name: &str) -> Result<(), Failure> {
    let mut signalled = BTreeSet::new();
    let mut answered = Instant::now();
    loop {
        let level = worker.level();
        if level != InterruptLevel::None {
            // A failed cancellation is repeated in the next round.
            let _ = output(Command::new("scancel").args(["--state=PENDING", "--name", name]));
        }
        match output(Command::new("squeue").args([
            "--noheader",
            "--all",
            "--format=%i %T",
            "--name",
            name,
        ])) {
            Ok(queue) if queue.trim().is_empty() => return Ok(()),
            Ok(queue) => {
                answered = Instant::now();
                for job in queue.lines().filter_map(|line| line.strip_suffix(" RUNNING")) {
                    // A plain scancel would also kill the lab, before the run has healed it.
                    let signal =
                        || output(Command::new("scancel").args(["--batch", "--signal=TERM", job]));
                    let key = (job.to_owned(), level);
                    if level != InterruptLevel::None
                        && !signalled.contains(&key)
                        && signal().is_ok()
                    {
                        signalled.insert(key);
                    }
                }
            }
            Err(error) if level != InterruptLevel::None || answered.elapsed() > OUTAGE_MAX => {
                return Err(error);
            }
            Err(_) => {}
        }
        std::thread::sleep(Duration::from_secs(2));
    }
}

fn output(command: &mut Command) -> Result<String, Failure> {
    let program = command.get_program().display().to_string();
    // Its own process group keeps Ctrl-C from interrupting a submission or a cancellation.
    let output = command.process_group(0).output();
    let output = output
        .with_context(|| format!("run {program} (from the package slurm-client)"))
        .map_err(Failure::infrastructure)?;
    if !output.status.success() {
        return Err(Failure::infrastructure(anyhow!(
            "{program} failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into())
}
