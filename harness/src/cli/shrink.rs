//! `deposed shrink`: reduces a failed run to a minimal fault schedule.

use std::time::Duration;

use super::output::{lines, stderr_events};
use super::{ResultsArgs, duration, note, out, signals, sudo};
use crate::analysis::Analyzed;
use crate::interrupt::Interrupt;
use crate::run_dir::RunDir;
use crate::shrink::{Options, Outcome, Trial, shrink};
use crate::{Failure, exit, runner};

/// Find the fewest and shortest faults that reproduce a run's finding.
///
/// Replays parts of the run's fault schedule, writes minimal-plan.json into its directory, and adds
/// the measured reproduction rate to its report. Exits with 0 if the finding recurred, or else 2.
///
///     deposed shrink latest
///     deposed shrink latest --finding lost-write --budget 30m -- --cluster cluster.toml
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// A run's directory, id, or `latest`
    #[arg(default_value = "latest")]
    run: String,
    /// The anomaly that must recur [default: the run's first]
    #[arg(long, value_name = "NAME")]
    finding: Option<String>,
    /// Time limit for all trials
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = duration)]
    budget: Duration,
    /// Runs of the minimal plan that measure its reproduction rate
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    #[command(flatten)]
    results: ResultsArgs,
    /// Flags for each `deposed run`, such as --cluster, secrets and --allow-data-loss
    #[arg(last = true, value_name = "RUN_FLAGS")]
    run_args: Vec<String>,
}

pub(super) fn main(args: Args) -> Result<u8, Failure> {
    let found = RunDir::find(&args.results.results, &args.run)?;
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

    let options = Options {
        finding: args.finding,
        budget: args.budget,
        runs: args.runs.into(),
        run_args: args.run_args,
    };
    note(&format!(
        "shrinking {} for up to {}",
        dir.path().display(),
        humantime::format_duration(args.budget)
    ));
    let code = shrink(&dir, &options, &interrupt, &print_trial).and_then(|shrunk| {
        out(&lines([shrunk.summary].into_iter().chain(shrunk.command)))?;
        Analyzed::load(&dir, &stderr_events())?.write()?;
        Ok(if shrunk.outcome == Outcome::DidNotRecur { exit::UNKNOWN } else { exit::VALID })
    });
    match interrupt.by() {
        Some("SIGINT") => Ok(exit::INTERRUPTED),
        Some(_) => Ok(exit::TERMINATED),
        None => code,
    }
}

fn print_trial(trial: &Trial) {
    let Trial { dir, faults, proven, time_ms, recurred } = trial;
    let result = if *recurred { "recurred" } else { "did not recur" };
    note(&format!(
        "{dir}  faults: {faults} ({proven} proven)  time: {}s  {result}",
        time_ms / 1000
    ));
}
