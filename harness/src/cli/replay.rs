//! The arguments and setup of the replays of a run.

use deposed_core::plan::ClusterPlan;

use super::values::parse;
use super::{ResultsArgs, run, signals, sudo};
use crate::interrupt::Interrupt;
use crate::run_dir::{RunDir, ensure_self_contained};
use crate::{Failure, Registry, exit, runner};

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
    /// Finds and locks a run, and calls `search` with the flags and the nodes of each repetition, and
    /// with signals turned into interrupts. Returns the exit code of the search or of the signal.
    pub(super) fn with_run(
        &self,
        run: &str,
        registry: &Registry,
        search: impl FnOnce(&RunDir, Vec<String>, ClusterPlan, &Interrupt) -> Result<u8, Failure>,
    ) -> Result<u8, Failure> {
        let dir = RunDir::find(&self.results.results, run)?;
        ensure_self_contained(dir.path())?;
        // The hosts are named, and a plan from elsewhere is refused, before anything is written.
        let words = [&[format!("--plan={run}")], &self.run_args[..]].concat();
        let repeat: run::Args = parse("run", &words)?;
        let (plan, hosts) = repeat.prepare(Some(&dir.plan()?), registry)?;
        let mut run_args = self.run_args.clone();
        run_args.extend(hosts.and_then(|hosts| repeat.cluster_flag(&hosts)));

        let (_lock, _owner) = (dir.lock()?, sudo::UserOwned::new(dir.path()));
        let (interrupt, runtime) =
            (Interrupt::new(), tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?);
        runtime
            .block_on(async { signals::listen(&interrupt, runner::heal_advice(&plan)) })
            .map_err(Failure::infrastructure)?;
        let code = search(&dir, run_args, plan.cluster, &interrupt);
        match interrupt.by() {
            Some("SIGINT") => Ok(exit::INTERRUPTED),
            Some(_) => Ok(exit::TERMINATED),
            None => code,
        }
    }
}
