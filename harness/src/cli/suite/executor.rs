//! The flags that say where the cells of a suite run, and how many at a time.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use chrono::Utc;

use crate::Failure;
use crate::cli::prune::size;
use crate::cli::sudo;
use crate::suite::slurm;
use crate::suite::worker::{Settings, Worker};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Executor {
    /// Processes on this machine
    Local,
    /// Slurm job arrays; all machines need deposed and the results directory at the same paths
    Slurm,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ExecutorArgs {
    /// Number of runs at a time
    ///
    /// The default is one per cluster. In labs, a validation runs as many as the processors can carry
    /// for its store, and a suite runs 1. A suite on Slurm has no limit.
    #[arg(long, short, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Where runs take place
    #[arg(long, value_enum, default_value_t = Executor::Local, hide_short_help = true)]
    executor: Executor,
    /// Pass an option to sbatch, e.g. --sbatch-arg=--partition=night
    #[arg(long, value_name = "OPTION", allow_hyphen_values = true, hide_short_help = true)]
    sbatch_arg: Vec<String>,
    /// Stop when the results directory has less free space than this
    #[arg(long, value_name = "SIZE", value_parser = size, default_value = "1G", hide_short_help = true)]
    min_free: u64,
    /// Fail if packages are missing, instead of installing them
    #[arg(long, hide_short_help = true)]
    pub(in crate::cli) no_install: bool,
}

impl ExecutorArgs {
    pub(in crate::cli) fn uses_local_labs(&self, clusters: &[PathBuf]) -> bool {
        self.executor == Executor::Local && clusters.is_empty()
    }

    /// Fails unless the executor can start cells. For local labs, this may continue under sudo.
    pub(in crate::cli) fn check(&self, clusters: &[PathBuf]) -> Result<(), Failure> {
        match self.executor {
            Executor::Slurm => slurm::check_submission(&self.sbatch_arg),
            Executor::Local if self.uses_local_labs(clusters) => sudo::ensure_root(),
            Executor::Local => Ok(()),
        }
    }

    pub(super) const fn is_slurm(&self) -> bool {
        matches!(self.executor, Executor::Slurm)
    }

    /// The number of cells at a time, if the user or the number of clusters sets one.
    pub(in crate::cli) fn jobs(&self, clusters: usize) -> Option<usize> {
        self.jobs.or(NonZeroUsize::new(clusters)).map(NonZeroUsize::get)
    }

    /// The settings of an execution that starts now.
    pub(in crate::cli) fn settings(
        &self,
        clusters: &[PathBuf],
        allow_data_loss: bool,
        budget: Option<Duration>,
    ) -> Result<Settings, Failure> {
        let clusters = clusters.iter().map(std::path::absolute);
        let flags = [("--no-install", self.no_install), ("--allow-data-loss", allow_data_loss)];
        let given = flags.into_iter().filter(|(_, given)| *given);
        Ok(Settings {
            clusters: clusters.collect::<Result<_, _>>().map_err(Failure::usage)?,
            run_flags: given.map(|(flag, _)| flag.into()).collect(),
            deadline: budget.map(|budget| Utc::now() + budget),
            min_free_bytes: self.min_free,
            ..Settings::default()
        })
    }

    /// Runs the pending cells and waits for them.
    pub(in crate::cli) fn execute(&self, worker: &Worker<'_>) -> Result<(), Failure> {
        self.execute_with(worker, self.jobs(worker.settings.clusters.len()))
    }

    /// Runs the pending cells, `jobs` at a time, and waits for them.
    pub(in crate::cli) fn execute_with(
        &self,
        worker: &Worker<'_>,
        jobs: Option<usize>,
    ) -> Result<(), Failure> {
        match self.executor {
            Executor::Slurm => slurm::run(worker, jobs, &self.sbatch_arg),
            Executor::Local => {
                worker.run_locally(jobs.unwrap_or(1));
                Ok(())
            }
        }
    }
}
