//! `deposed shrink`: reduces a failed run to a minimal plan.

use anyhow::anyhow;

use super::campaign::{exit_by_signal, on_terminal};
use super::output::lines;
use super::run::RunFlags;
use super::{ResultsArgs, note, out};
use crate::campaign::Places;
use crate::campaign::trial::FindingKey;
use crate::lookup::{find_finding, find_run};
use crate::plan::values::parse;
use crate::run_dir::ensure_self_contained;
use crate::shrink::reduction::Shrink;
use crate::validate::execute::reduce;
use crate::{Failure, Registry, exit};

/// Find the fewest faults, workloads, settings and nodes that reproduce a finding.
///
/// For a run, writes minimal-plan.json into its directory, and adds the measured reproduction
/// rate to its report, with the effect and the price of the protection that the description names.
/// For the id of a validation's finding, goes on where the validation left
/// off, and updates its scorecard. Exits with 0 if the result reproduces the finding, or else 2.
///
///   deposed shrink latest
///   deposed shrink 3f9c01ab
///   deposed shrink latest --finding lost-write --budget 30m --cluster cluster.toml
///   deposed shrink latest --jobs 2 --resume
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// A run's directory, id or `latest`, or the id of a finding
    #[arg(default_value = "latest")]
    run: String,
    #[command(flatten)]
    shrink: Shrink,
    #[command(flatten)]
    places: Places,
    #[command(flatten)]
    results: ResultsArgs,
    /// Flags for each `deposed run`, such as secrets and --trust-plan
    #[arg(last = true, value_name = "RUN_FLAGS")]
    run_args: Vec<String>,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    let flags: RunFlags = parse("deposed run", &args.run_args)?;
    let campaigns = &on_terminal(
        registry,
        &args.results.results,
        &either(args.places.clone(), flags.places.clone()),
    );
    let budget = args.shrink.budget;
    if let Some((path, finding)) = find_finding(&campaigns.results, &args.run) {
        let key = FindingKey::of(&finding);
        let card = reduce(campaigns, &path, key, budget, &flags.design)?;
        super::validate::show(&path, &card)?;
        let mut own = card.findings.iter().filter(|found| FindingKey::of(found) == key);
        return Ok(if own.all(|found| found.repeats.hits > 0) {
            exit::VALID
        } else {
            exit::UNKNOWN
        });
    }
    let (run, named) = find_run(&campaigns.results, &args.run)?;
    ensure_self_contained(run.path())?;
    // The hosts are named, and a plan from elsewhere is refused, before anything is written.
    let (plan, pool) = match flags.plan(campaigns, Some(&run.plan()?), false) {
        Err(failure) if failure.code() == exit::USAGE => {
            return Err(Failure::usage(anyhow!("{failure} (flags for `deposed run` go after --)")));
        }
        planned => planned?,
    };
    let purpose = format!("`deposed shrink` for {}", plan.system.name);
    let engine = &mut flags.engine(campaigns, pool, purpose, Some(budget))?;
    let finding = named.map(|_| args.run.clone()).or(args.shrink.finding.clone());
    note(&format!(
        "shrinking {} for up to {}",
        run.path().display(),
        humantime::format_duration(budget)
    ));
    let code = Shrink { finding, ..args.shrink }.run(engine, &run, &plan, &flags.design).and_then(
        |shrunk| {
            let code = if shrunk.command.is_some() { exit::VALID } else { exit::UNKNOWN };
            out(&lines([shrunk.summary].into_iter().chain(shrunk.command))).map(|()| code)
        },
    );
    exit_by_signal(campaigns).map_or(code, Ok)
}

/// Joins the flags from before and after the `--`.
fn either(mut places: Places, other: Places) -> Places {
    places.hosts.cluster.extend(other.hosts.cluster);
    places.hosts.key = places.hosts.key.or(other.hosts.key);
    places.hosts.host_keys = places.hosts.host_keys.or(other.hosts.host_keys);
    places.hosts.allow_data_loss |= other.hosts.allow_data_loss;
    places.jobs = places.jobs.or(other.jobs);
    places.executor = places.executor.or(other.executor);
    places.sbatch_arg.extend(other.sbatch_arg);
    places.min_free = places.min_free.or(other.min_free);
    places.no_install |= other.no_install;
    places
}
