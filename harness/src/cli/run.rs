//! `deposed run`: builds a plan from flags, runs it and prints its progress.

use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use deposed_analysis::RunSummary;

use super::campaign::{exit_by_signal, on_terminal};
use super::screen::{Output, Screen};
use super::{ResultsArgs, lab, note, out, run_log, signals, with_progress};
use crate::campaign::strategy::Strategy;
use crate::campaign::{Campaigns, Engine, Places};
use crate::cluster::Hosts;
use crate::cluster::claim::claimant;
use crate::lookup::find_run;
use crate::plan::{self, Design, Keep, Overrides, Plan, Test};
use crate::run_dir::{RunDir, UserOwned, read_plan};
use crate::shrink::repetition::Repetition;
use crate::{Failure, Registry, exit, runner};

/// Run a workload against a store while injecting faults, then check the history.
///
/// Unless a cluster is named, the run creates a temporary lab on this machine, using sudo.
///
///   deposed run etcd --time 30s --faults partition,kill,pause
///   deposed run etcd --set read=serializable --guarantee linearizable_reads=true
///   deposed run etcd --cluster cluster.toml --dry-run
///   deposed run --plan latest
///   deposed run --plan 87d2484e --repeat 10 --store-path build
///
/// Press Ctrl-C once to stop, heal and check what was recorded, or twice to only heal.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
#[command(mut_args(|arg| match arg.get_id().as_str() {
    "system" => arg.required_unless_present("plan"),
    "trust_plan" => arg.requires("plan"),
    "jobs" | "executor" | "sbatch_arg" | "min_free" | "resume" => arg.requires("repeat").hide_short_help(true),
    _ => arg,
}))]
pub(super) struct Args {
    /// Repeat a run, given by its directory, id, `latest`, plan.json, or the id of a finding
    ///
    /// Other flags override the plan.
    #[arg(long, value_name = "RUN|FILE")]
    plan: Option<String>,
    /// Run the plan so many times, and print how often its finding recurs
    ///
    /// The exit code suits `git bisect run`: 1 if it recurred, 0 if not, and 125 if too few runs could
    /// tell. For a plan without a finding, any violation counts.
    #[arg(long, value_name = "N", requires = "plan", conflicts_with_all = ["dry_run", "run_dir"])]
    repeat: Option<NonZeroU16>,
    /// Count the runs that the latest --repeat of the same plan has made
    #[arg(long)]
    resume: bool,
    /// Only print what would be installed, written, deleted and injected
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    results: ResultsArgs,
    /// Store the run in exactly this new directory, instead of below --results
    #[arg(long, value_name = "DIR", hide_short_help = true)]
    run_dir: Option<PathBuf>,
    /// Format of the progress output
    #[arg(long, value_enum, default_value_t = Output::Auto, hide_short_help = true)]
    output: Output,
    #[command(flatten)]
    flags: RunFlags,
}

/// The flags that also apply to the trials of `deposed shrink`.
#[derive(Debug, clap::Args)]
pub(super) struct RunFlags {
    /// Run commands of the plan that you have never run. They run as root: see --dry-run first
    #[arg(long, hide_short_help = true)]
    trust_plan: bool,
    #[command(flatten, next_help_heading = "Design")]
    pub(super) design: Design,
    #[command(flatten)]
    overrides: Overrides,
    #[command(flatten, next_help_heading = "Cluster")]
    pub(super) places: Places,
    /// Whether to leave the store running on your cluster afterwards
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = Keep::Never, help_heading = "Cluster", hide_short_help = true)]
    keep: Keep,
    /// The time for which a store that was kept keeps others from its hosts [default: 1d]
    #[arg(long, value_name = "DURATION", value_parser = super::duration, help_heading = "Cluster", hide_short_help = true)]
    keep_for: Option<Duration>,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    let flags = &args.flags;
    let campaigns = &on_terminal(registry, &args.results.results, &flags.places);
    if let Some(count) = args.repeat {
        let repeated =
            args.repeat(campaigns, count.get()).inspect_err(|failure| note(&failure.to_string()));
        return Ok(exit_by_signal(campaigns).or(repeated.ok()).unwrap_or(exit::CANNOT_TELL));
    }
    if flags.places.hosts.cluster.len() > 1 {
        return Err(Failure::usage(anyhow!("one run takes one --cluster: a pool needs --repeat")));
    }
    let stored = args.stored_plan()?;
    let (plan, mut pool) = flags.plan(campaigns, stored.as_ref(), args.dry_run)?;
    if args.dry_run {
        let test = Test {
            keep: flags.keep,
            ..plan::validate(plan.clone(), registry, campaigns.consent())?
        };
        let is_foreign = |stored: &&Plan| plan::ensure_trusted(stored, &plan, registry).is_err();
        let nodes = Hosts::nodes_of(pool.first());
        out(&match stored.as_ref().filter(is_foreign) {
            Some(stored) => plan::dry_run_for_consent(&test, nodes, &plan, stored)?,
            None => plan::dry_run(&test, nodes),
        })?;
        return Ok(exit::VALID);
    }
    let test = with_progress(|notice| plan::resolve(plan, registry, campaigns.consent(), notice))?;
    let test =
        &Test { keep: flags.keep, keep_for: flags.keep_for.unwrap_or(test.keep_for), ..test };
    let (nodes, _lab) = lab::nodes_for(test, pool.pop(), flags.places.no_install)?;
    let dir = &match &args.run_dir {
        Some(path) => RunDir::create_at(path)?,
        None => RunDir::create(&campaigns.results, &test.plan)?,
    };
    let _owner = UserOwned::new(dir.path());
    run_log::start(dir, test)?;
    let screen = Screen::new(args.output);
    let result = signals::block_on(&test.plan, async |interrupt| {
        runner::run(test, &nodes, dir, &screen.events(), interrupt).await
    })?;
    screen.close(&result).map(|()| result.exit_code())
}

impl Args {
    /// Reads the plan that `--plan` names.
    fn stored_plan(&self) -> Result<Option<Plan>, Failure> {
        let read = |name: &str| match Path::new(name) {
            file if file.exists() && !file.is_dir() => read_plan(file),
            _ => find_run(&self.results.results, name)?.0.plan(),
        };
        self.plan.as_deref().map(read).transpose()
    }

    /// Runs the plan several times, prints the rate of its finding, and returns the exit code for that.
    fn repeat(&self, campaigns: &Campaigns, count: u16) -> Result<u8, Failure> {
        let (plan, pool) = self.flags.plan(campaigns, self.stored_plan()?.as_ref(), false)?;
        let (run, named) =
            find_run(&campaigns.results, self.plan.as_deref().unwrap_or_default()).ok().unzip();
        let origin =
            run.and_then(|run| run.results().ok()).as_ref().map(RunSummary::of).unwrap_or_default();
        let first = origin.findings.iter().find(|found| found.is_violation());
        let finding = named.flatten().or(first.map(|found| found.signature.clone()));
        let subject = finding.as_ref().map_or("a violation".into(), ToString::to_string);
        let engine = &mut self.flags.engine(
            campaigns,
            pool,
            format!("{count} runs of {}", plan.system.name),
            None,
        )?;
        let repetition = Repetition { schema: Repetition::SCHEMA, plan, finding, origin, count };
        let rate = repetition.run(engine, &self.flags.design, self.resume)?;
        out(&format!("{subject}: {}\n", rate.with_interval()))?;
        Ok(match rate.hits {
            0 if 2 * rate.runs < count.into() => exit::CANNOT_TELL,
            0 => exit::VALID,
            _ => exit::INVALID,
        })
    }
}

impl RunFlags {
    /// Applies the flags to a stored or a new plan, and chooses its hosts. Except in a dry run, it checks that the
    /// user has consented to the plan's commands, and may continue under sudo.
    pub(super) fn plan(
        &self,
        campaigns: &Campaigns,
        stored: Option<&Plan>,
        is_dry_run: bool,
    ) -> Result<(Plan, Vec<Hosts>), Failure> {
        let pool = campaigns
            .choose_equal_pool(self.design.lab_nodes, stored.map(|plan| &*plan.cluster.origin))?;
        if pool.is_empty() && self.keep != Keep::Never {
            return Err(Failure::usage(anyhow!(
                "--keep needs a cluster that outlives the run: pass --cluster, or use `deposed lab \
                 up` and then `deposed lab exec -- deposed run ...`"
            )));
        }
        if !is_dry_run {
            campaigns.check_executor(&pool)?;
        }
        let mut plan = stored.cloned().unwrap_or_else(|| Plan::new("", plan::random_seed()));
        // Names of nodes go into configuration files, so a stored plan only supplies their number.
        let size = plan.cluster.machines().len().try_into().unwrap_or(u8::MAX);
        plan.cluster = plan::hosts_or_lab(pool.first(), self.design.lab_nodes.unwrap_or(size));
        self.overrides.clone().apply(&self.design, &mut plan)?;
        if let Some(stored) = stored.filter(|_| !self.trust_plan && !is_dry_run) {
            plan::ensure_trusted(stored, &plan, &campaigns.registry)?;
        }
        plan.argv = std::env::args_os().map(|word| word.to_string_lossy().into()).collect();
        Ok((plan, pool))
    }

    /// Returns the engine for the trials of a plan. Others see the `purpose` and the `time` in its claims.
    pub(super) fn engine<'a>(
        &self,
        campaigns: &'a Campaigns,
        pool: Vec<Hosts>,
        purpose: String,
        time: Option<Duration>,
    ) -> Result<Engine<'a>, Failure> {
        let mut engine = Engine::new(campaigns, pool, claimant(purpose, time))?;
        engine.settings.keep = self.keep;
        engine.settings.keep_for = self.keep_for.unwrap_or(Keep::DEFAULT_TIME);
        Ok(engine)
    }
}
