//! Runs workers as the tasks of Slurm job arrays.
//!
//! Slurm only schedules. Its job states are not results: it logs exit code 0 for cancelled jobs, and
//! requeues jobs that are still running. Jobs are found by name, so `--resume` reattaches to them.

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use deposed_core::quote;
use sha2::{Digest, Sha256};

use super::Engine;
use super::child::{COMMAND, GRACE, PROGRAM};
use super::dir::CampaignDir;
use super::strategy::{Kind, Strategy};
use super::task::Task;
use crate::Failure;
use crate::interrupt::InterruptLevel;

/// The largest array that Slurm's default `MaxArraySize` allows.
const ARRAY_MAX: usize = 1000;
/// The time for which the controller may be unreachable, as during a restart.
const OUTAGE_MAX: Duration = Duration::from_secs(600);
/// The number of times in a row that jobs may end without having finished a trial.
const FRUITLESS_MAX: usize = 3;

/// Fails unless Slurm would accept a job with these options.
pub(super) fn check(sbatch_args: &[String]) -> Result<(), Failure> {
    output(Command::new("sbatch").args(["--test-only", "--wrap=true"]).args(sbatch_args), "")
        .map(drop)
}

/// Submits workers and waits for them, until the strategy has no more trials.
pub(super) fn run<S: Strategy>(
    engine: &Engine<'_>,
    mut dir: CampaignDir<S>,
) -> Result<(), Failure> {
    let name = &job_name(&dir.path);
    let all = Vec::from_iter(0..dir.records.len());
    let limit = engine.campaigns.job_limit(&engine.clusters);
    let mut trials_at_submission = Vec::new();
    loop {
        wait(engine, &dir, name)?;
        engine.settle_orphans(&mut dir, &all)?;
        let mut tasks = Vec::new();
        for &series in &all {
            tasks.extend(dir.next(series)?.map(|_| vec![series]));
        }
        if tasks.is_empty()
            || dir.remaining().is_zero()
            || engine.level(&dir.path) != InterruptLevel::None
        {
            return Ok(());
        }
        let trials = dir.records.iter().flatten().filter(|record| !record.was_stopped()).count();
        if trials_at_submission.ends_with(&[trials; FRUITLESS_MAX]) {
            let logs = dir.path.join("slurm-*.log");
            return Err(Failure::infrastructure(anyhow!(
                "the Slurm jobs finish no trial: see {}",
                logs.display()
            )));
        }
        trials_at_submission.push(trials);
        // The cells of a suite are independent, and many short jobs are easier to schedule than a few long ones.
        if S::KIND != Kind::Suite {
            tasks = vec![all.clone(); limit.unwrap_or(1)];
        }
        tasks.truncate(ARRAY_MAX);
        submit(engine, &dir, name, tasks, limit)?;
    }
}

/// Names the jobs of the campaign in a directory.
fn job_name(dir: &Path) -> String {
    let digest = Sha256::digest(dir.as_os_str().as_encoded_bytes());
    format!("deposed-{:08x}", u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]))
}

fn submit<S: Strategy>(
    engine: &Engine<'_>,
    dir: &CampaignDir<S>,
    name: &str,
    series: Vec<Vec<usize>>,
    limit: Option<usize>,
) -> Result<(), Failure> {
    let count = series.len();
    let input =
        engine.input(Task::Work { kind: S::KIND, series }, &dir.path, 0..engine.clusters.len());
    // With `exec`, signals for the batch script reach the worker and nothing else. Unlike the command line of a
    // job, its script is shown only to its owner.
    let script = format!(
        "#!/bin/sh\nexec {} {COMMAND} {} <<'END'\n{}\nEND\n",
        quote(&PROGRAM.to_string_lossy()),
        if engine.clusters.is_empty() { "--as-root" } else { "" },
        serde_json::to_string(&input).map_err(Failure::usage)?,
    );
    let mut sbatch = Command::new("sbatch");
    sbatch.args(["--parsable", "--requeue", "--open-mode=append", "--job-name", name]).args([
        format!("--array=0-{}%{}", count - 1, limit.unwrap_or(count)),
        format!("--time={}", (dir.manifest.worker_time() + 5 * GRACE).as_secs().div_ceil(60)),
        format!("--signal=B:TERM@{}", GRACE.as_secs()),
        format!("--output={}/slurm-%A_%a.log", dir.path.to_string_lossy().replace('%', "%%")),
    ]);
    let id = output(sbatch.args(&engine.campaigns.places.sbatch_arg), &script)?;
    engine.campaigns.note(&format!("submitted Slurm job {} with {count} tasks", id.trim()));
    Ok(())
}

/// Waits until no job of that name is left, and cancels the jobs if the campaign has to stop. The workers keep
/// its budget by themselves.
fn wait<S: Strategy>(engine: &Engine<'_>, dir: &CampaignDir<S>, name: &str) -> Result<(), Failure> {
    // A failed cancellation is repeated in the next round.
    let cancel = |args: [&str; 3]| output(Command::new("scancel").args(args), "").is_ok();
    let mut signalled = BTreeSet::new();
    let mut answered = Instant::now();
    loop {
        let level = engine.level(&dir.path);
        let is_stopped = level != InterruptLevel::None;
        if is_stopped || dir.remaining().is_zero() {
            cancel(["--state=PENDING", "--name", name]);
        }
        let flags = ["--noheader", "--all", "--format=%i %T", "--name", name];
        match output(Command::new("squeue").args(flags), "") {
            Ok(queue) if queue.trim().is_empty() => return Ok(()),
            Ok(queue) => {
                answered = Instant::now();
                for job in queue.lines().filter_map(|line| line.strip_suffix(" RUNNING")) {
                    let key = (job.to_owned(), level);
                    // A plain scancel would also kill the lab, before the run has healed it.
                    if is_stopped
                        && !signalled.contains(&key)
                        && cancel(["--batch", "--signal=TERM", job])
                    {
                        signalled.insert(key);
                    }
                }
            }
            Err(error) if is_stopped || answered.elapsed() > OUTAGE_MAX => return Err(error),
            Err(_) => {}
        }
        std::thread::sleep(Duration::from_secs(2));
    }
}

fn output(command: &mut Command, input: &str) -> Result<String, Failure> {
    let program = command.get_program().display().to_string();
    // Its own process group keeps Ctrl-C from interrupting a submission or a cancellation.
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = command.spawn().and_then(|mut child| {
        // A program that ends without reading this says why.
        let _ = child.stdin.take().expect("it is piped").write_all(input.as_bytes());
        child.wait_with_output()
    });
    let output = output
        .with_context(|| format!("run {program} (from the package slurm-client)"))
        .map_err(Failure::infrastructure)?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(Failure::infrastructure(anyhow!("{program} failed: {}", message.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into())
}
