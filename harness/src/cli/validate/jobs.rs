//! Starts the workers of a validation or a comparison, in labs or on clusters.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;

use super::TargetArgs;
use super::progress::Progress;
use crate::analysis::available_memory_bytes;
use crate::cli::hosts::Hosts;
use crate::cli::suite::ExecutorArgs;
use crate::cli::{lab, note};
use crate::interrupt::Interrupt;
use crate::plan::Consent;
use crate::suite::dir::SuiteDir;
use crate::suite::manifest::{Cell, Manifest};
use crate::suite::worker::Worker;
use crate::validate::dir::ValidationDir;
use crate::validate::store::Target;
use crate::{Failure, Registry, exit, runner};

/// The reason for which results are incomplete while the workers run. If this process is killed, its last
/// results must not pass for complete ones.
pub(in crate::cli) const STILL_RUNNING: &str = "an unknown cause, unless it is still running";
/// The time by which the last trials may overrun the budget before they are stopped.
const OVERRUN: Duration = Duration::from_secs(30);
/// The memory that a lab of five nodes may need, with its checkers.
const BYTES_PER_JOB: u64 = 3 << 30;
/// The trials that a core carries for the lightest stores.
const JOBS_PER_CORE_MAX: f64 = 3.0;
/// The labs of one machine share its disk and its kernel's limits, so more are started only on request.
const DEFAULT_JOBS_MAX: usize = 8;

/// The flags that say where trials run.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct JobArgs {
    /// Run on this cluster instead of in labs. Repeat it for a pool of clusters of equal size
    ///
    /// The default is the file in DEPOSED_CLUSTER, unless --lab-nodes is given.
    #[arg(long, value_name = "FILE")]
    pub(in crate::cli) cluster: Vec<PathBuf>,
    /// Allow deleting or corrupting data directories that deposed did not create
    #[arg(long)]
    allow_data_loss: bool,
    #[command(flatten)]
    executor: ExecutorArgs,
}

/// One start of the workers.
pub(in crate::cli) struct Execution<'a> {
    /// The files of the clusters. Empty means labs.
    pub(in crate::cli) clusters: &'a [PathBuf],
    pub(in crate::cli) jobs: usize,
    /// Whether there may be more jobs than that if the user has set no number, and this machine has room.
    pub(in crate::cli) may_add_jobs: bool,
    pub(in crate::cli) interrupt: &'a Interrupt,
}

impl JobArgs {
    pub(in crate::cli) const fn consent(&self) -> Consent {
        Consent { install: !self.executor.no_install, data_loss: self.allow_data_loss }
    }

    /// Returns the number of jobs that the user or the clusters set, or else an estimate for this machine.
    pub(in crate::cli) fn count(&self, clusters: &[PathBuf], per_core: f64) -> usize {
        let estimate =
            if self.executor.uses_local_labs(clusters) { labs_that_fit(per_core) } else { 1 };
        self.executor.jobs(clusters.len()).unwrap_or(estimate)
    }

    /// Checks the user's choices against every cluster, and fetches the store and what a lab needs.
    pub(in crate::cli) fn prepare(
        &self,
        args: &TargetArgs,
        pool: &[Hosts],
        registry: &Registry,
    ) -> Result<Target, Failure> {
        let clusters = Hosts::files(pool);
        self.executor.check(&clusters)?;
        let on = |hosts: Option<&Hosts>| {
            let target = args.resolve(hosts, registry, self.consent(), None)?;
            if let Some(warning) =
                hosts.and_then(|hosts| target.test.exposure_warning(&hosts.nodes))
            {
                note(&warning);
            }
            Ok::<_, Failure>(target)
        };
        let target = on(pool.first())?;
        for hosts in pool.iter().skip(1) {
            on(Some(hosts))?;
            if hosts.nodes.len() != pool[0].nodes.len() {
                return Err(Failure::usage(anyhow!(
                    "{} and {} differ in size, but any trial may run on either: pass clusters of equal size",
                    pool[0].plan.origin,
                    hosts.plan.origin
                )));
            }
        }
        args.refuse_literal_secrets(&target.test)?;
        if self.executor.uses_local_labs(&clusters) {
            lab::ensure(
                &runner::lab_requirements(target.test.system.info()),
                self.executor.no_install,
            )?;
        }
        Ok(target)
    }

    /// Runs the workers until their time is up, and calls `watch` as [`Progress::show_while`] does. Returns the
    /// cause if they were stopped before that.
    pub(in crate::cli) fn execute(
        &self,
        &Execution { clusters, jobs, may_add_jobs, interrupt }: &Execution<'_>,
        dir: &mut ValidationDir,
        progress: &Progress,
        watch: impl FnMut(&ValidationDir, bool),
    ) -> Result<Option<String>, Failure> {
        let yields = may_add_jobs
            && self.executor.uses_local_labs(clusters)
            && self.executor.jobs(0).is_none();
        let jobs = if yields { labs_that_fit(JOBS_PER_CORE_MAX) } else { jobs };
        let workers = &plan_workers(dir, jobs, yields)?;
        let limit = dir.manifest.remaining() + OVERRUN;
        let settings = &self.executor.settings(clusters, self.allow_data_loss, Some(limit))?;
        let worker =
            Worker { dir: workers, settings, interrupt, warn: &|line| progress.note(line) };
        let executed =
            progress.show_while(dir, watch, || self.executor.execute_with(&worker, Some(jobs)));

        drop(dir.take_turn()?);
        let failure = executed.err().map(|error| error.to_string()).or_else(|| workers.failure());
        failure.iter().for_each(|failure| note(failure));
        Ok(interrupt.by().or(failure.map(|_| "a failure")).map(String::from))
    }
}

/// Writes a suite with one cell for each worker.
fn plan_workers(dir: &ValidationDir, jobs: usize, yields: bool) -> Result<SuiteDir, Failure> {
    let mut args = dir.manifest.target.clone();
    args.push(format!("--dir={}", dir.path.display()));
    args.extend(yields.then(|| "--yields".into()));
    let time = dir.manifest.remaining() + OVERRUN;
    let cells = (1..=jobs).map(|number| Cell::trials(number, args.clone(), time)).collect();
    // With the same id, Slurm finds the workers of an execution whose coordinator was killed.
    let manifest = Manifest { id: dir.manifest.plan.id.clone(), cells, ..Manifest::new("workers") };
    SuiteDir::create(&dir.path, manifest)
}

/// Returns a number of labs for each core of this machine, as far as its memory allows.
fn labs_that_fit(per_core: f64) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    ((cores as f64 * per_core) as usize)
        .min((available_memory_bytes() / BYTES_PER_JOB) as usize)
        .clamp(1, DEFAULT_JOBS_MAX)
}

/// Returns the exit code for the signal that has stopped the workers, if one has.
pub(in crate::cli) fn exit_by_signal(interrupt: &Interrupt) -> Option<u8> {
    match interrupt.by()? {
        "SIGINT" => Some(exit::INTERRUPTED),
        "SIGTERM" | "SIGHUP" => Some(exit::TERMINATED),
        _ => None,
    }
}

/// Shortens a path below the working directory.
pub(in crate::cli) fn relative(path: &Path) -> PathBuf {
    let here = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(here).unwrap_or(path).to_owned()
}
