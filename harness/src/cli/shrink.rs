//! `deposed shrink`: reduces a failed run to a minimal plan.

use std::time::Duration;

use super::output::{lines, stderr_events};
use super::values::parse;
use super::{ResultsArgs, duration, note, out, run, signals, sudo};
use crate::analysis::Analyzed;
use crate::cluster::claim::{Hold, claimant};
use crate::interrupt::Interrupt;
use crate::lookup::find_run;
use crate::replay::refusal;
use crate::run_dir::{RunDir, ensure_self_contained};
use crate::shrink::{Options, ShrinkTrial, shrink};
use crate::validate::dir::find_finding;
use crate::{Failure, Registry, exit, runner};

/// Find the fewest faults, workloads, settings and nodes that reproduce a finding.
///
/// For a run, writes minimal-plan.json into its directory, and adds the measured reproduction
/// rate to its report. For the id of a validation's finding, goes on where the validation left
/// off, and updates its scorecard. Exits with 0 if the result reproduces the finding, or else 2.
///
///   deposed shrink latest
///   deposed shrink 3f9c01ab
///   deposed shrink latest --finding lost-write --budget 30m -- --cluster cluster.toml
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// A run's directory, id or `latest`, or the id of a finding
    #[arg(default_value = "latest")]
    run: String,
    /// Time limit for all trials
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = duration)]
    budget: Duration,
    /// Runs of the minimal plan that measure its reproduction rate
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// The finding that must recur, by its anomaly's name or its id [default: the run's first]
    #[arg(long, value_name = "NAME|ID")]
    finding: Option<String>,
    #[command(flatten)]
    results: ResultsArgs,
    /// Flags for each `deposed run`, such as --cluster, secrets and --allow-data-loss
    #[arg(last = true, value_name = "RUN_FLAGS")]
    run_args: Vec<String>,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    if let Some((path, finding)) = find_finding(&args.results.results, &args.run) {
        let flags = &args.run_args;
        let key = crate::validate::trial::FindingKey::of(&finding);
        return super::validate::reduce(&path, key, args.budget, flags, registry);
    }
    let (dir, named) = &find_run(&args.results.results, &args.run)?;
    ensure_self_contained(dir.path())?;
    // The hosts are named, and a plan from elsewhere is refused, before anything is written.
    let words = [&[format!("--plan={}", dir.path().display())], &args.run_args[..]].concat();
    let repeat: run::Args = parse("run", &words)?;
    let (plan, hosts) = match repeat.prepare(Some(&dir.plan()?), registry) {
        Err(failure) if failure.code() == exit::USAGE => return Err(refusal(&failure.to_string())),
        prepared => prepared?,
    };
    let mut run_args = args.run_args.clone();
    run_args.extend(hosts.as_ref().and_then(|hosts| repeat.cluster_flag(hosts)));
    let claimant =
        claimant(format!("`deposed shrink` for {}", plan.system.name), Some(args.budget));
    let _hold = hosts.map(|hosts| Hold::new(&hosts.nodes, &claimant));

    let _lock = dir.lock()?;
    let _owner = sudo::UserOwned::new(dir.path());
    let interrupt = Interrupt::new();
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
    runtime
        .block_on(async { signals::listen(&interrupt, runner::heal_advice(&plan)) })
        .map_err(Failure::infrastructure)?;
    let finding = named.as_ref().map(|_| args.run.clone()).or(args.finding.clone());
    let runs = args.runs.into();
    let options = Options {
        finding,
        budget: args.budget,
        runs,
        run_args,
        claimant: Some(claimant),
        cluster: plan.cluster,
    };
    let code = shrink_and_report(dir, &options, &interrupt);
    match interrupt.by() {
        Some("SIGINT") => Ok(exit::INTERRUPTED),
        Some(_) => Ok(exit::TERMINATED),
        None => code,
    }
}

fn shrink_and_report(
    dir: &RunDir,
    options: &Options,
    interrupt: &Interrupt,
) -> Result<u8, Failure> {
    let budget = humantime::format_duration(options.budget);
    note(&format!("shrinking {} for up to {budget}", dir.path().display()));
    let shrunk = shrink(dir, options, interrupt, &print_trial)?;
    let code = if shrunk.command.is_some() { exit::VALID } else { exit::UNKNOWN };
    out(&lines([shrunk.summary].into_iter().chain(shrunk.command)))?;
    Analyzed::load(dir, &stderr_events())?.write()?;
    Ok(code)
}

fn print_trial(ShrinkTrial { dir, config, proven, recurred, .. }: &ShrinkTrial) {
    let result = match recurred {
        Some(true) => "recurred",
        Some(false) => "did not recur",
        None if dir.is_empty() => return,
        None => "could not tell",
    };
    let faults = config.injections();
    let nodes = config.nodes;
    note(&format!("{dir}  faults: {faults} ({proven} proven)  nodes: {nodes}  {result}"));
}
