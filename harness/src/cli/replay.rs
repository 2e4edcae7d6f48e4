//! The arguments and setup that `deposed shrink` and `deposed bisect` share.

use super::{ResultsArgs, signals, sudo};
use crate::interrupt::Interrupt;
use crate::run_dir::RunDir;
use crate::{Failure, exit, runner};

#[derive(Debug, clap::Args)]
pub(super) struct ReplayArgs {
    /// The finding that must recur, by its anomaly's name or its id [default: the run's first]
    #[arg(long, value_name = "NAME|ID")]
    pub(super) finding: Option<String>,
    #[command(flatten)]
    pub(super) results: ResultsArgs,
    /// Flags for each `deposed run`, such as --cluster, secrets and --allow-data-loss
    #[arg(last = true, value_name = "RUN_FLAGS")]
    pub(super) run_args: Vec<String>,
}

impl ReplayArgs {
    /// Finds and locks a run, and calls `search` with signals turned into interrupts. Returns the
    /// exit code of the search or of the signal.
    pub(super) fn with_run(
        &self,
        run: &str,
        search: impl FnOnce(&RunDir, &Interrupt) -> Result<u8, Failure>,
    ) -> Result<u8, Failure> {
        let found = RunDir::find(&self.results.results, run)?;
        // `latest` is a link that another run may move during the search.
        let dir = match std::fs::read_link(found.path()) {
            Ok(target) => RunDir::open(&found.path().with_file_name(target)).unwrap_or(found),
            Err(_) => found,
        };
        let plan = dir.plan()?;
        if plan.cluster.is_embedded() {
            sudo::ensure_root()?;
        }
        let (_lock, _owner) = (dir.lock()?, sudo::UserOwned::new(dir.path()));
        let (interrupt, runtime) =
            (Interrupt::new(), tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?);
        runtime
            .block_on(async { signals::listen(&interrupt, runner::heal_advice(&plan)) })
            .map_err(Failure::infrastructure)?;
        let code = search(&dir, &interrupt);
        match interrupt.by() {
            Some("SIGINT") => Ok(exit::INTERRUPTED),
            Some(_) => Ok(exit::TERMINATED),
            None => code,
        }
    }
}
