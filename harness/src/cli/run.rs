//! `deposed run`: builds a plan from flags, runs it and prints its progress.

use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use deposed_lab::MAX_NODES;

use super::hosts::Hosts;
use super::plan_args::PlanArgs;
use super::repeat::{self, Series, without_flags};
use super::screen::{Output, Screen};
use super::{ResultsArgs, lab, note, out, run_log, signals, sudo, with_progress};
use crate::cluster::claim::{Hold, claimant};
use crate::cluster::inventory::{ClusterArgs, NodeSpec};
use crate::interrupt::Interrupt;
use crate::lookup::find_run;
use crate::plan::{self, Consent, Keep, Plan, SystemPlan, Test};
use crate::run_dir::{RunDir, read_plan};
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
pub(super) struct Args {
    /// A system from `deposed list`, or the path of a system.toml
    #[arg(required_unless_present = "plan")]
    system: Option<String>,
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
    /// Run commands of the plan that you have never run. They run as root: see --dry-run first
    #[arg(long, requires = "plan", hide_short_help = true)]
    trust_plan: bool,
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
    overrides: PlanArgs,
    #[command(flatten, next_help_heading = "Cluster")]
    cluster: ClusterArgs,
    /// Number of nodes in the temporary lab [default: the system's, or 5]
    #[arg(long, value_name = "N", help_heading = "Cluster", value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_NODES)))]
    lab_nodes: Option<u8>,
    /// Fail if packages are missing, here or on the nodes, instead of installing them
    #[arg(long, help_heading = "Cluster", hide_short_help = true)]
    no_install: bool,
    /// Allow deleting or corrupting data directories that deposed did not create
    #[arg(long, help_heading = "Cluster", hide_short_help = true)]
    allow_data_loss: bool,
    /// Whether to leave the store running on your cluster afterwards
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = Keep::Never, help_heading = "Cluster", hide_short_help = true)]
    keep: Keep,
    /// The time for which a store that was kept keeps others from its hosts [default: 1d]
    #[arg(long, value_name = "DURATION", value_parser = super::duration, help_heading = "Cluster", hide_short_help = true)]
    keep_for: Option<Duration>,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    if let Some(count) = args.repeat {
        return Ok(args.repeat(count, registry).unwrap_or_else(|failure| {
            note(&failure.to_string());
            exit::CANNOT_TELL
        }));
    }
    let stored = args.stored_plan()?;
    let (plan, hosts) = args.prepare(stored.as_ref(), registry)?;
    let nodes = hosts.map(|hosts| hosts.nodes);
    let consent = Consent { install: !args.no_install, data_loss: args.allow_data_loss };
    if args.dry_run {
        let test = Test { keep: args.keep, ..plan::validate(plan.clone(), registry, consent)? };
        let is_foreign = |stored: &&Plan| plan::ensure_trusted(stored, &plan, registry).is_err();
        let nodes = &nodes.unwrap_or_default();
        out(&match stored.as_ref().filter(is_foreign) {
            Some(stored) => plan::dry_run_for_consent(&test, nodes, &plan, stored)?,
            None => plan::dry_run(&test, nodes),
        })?;
        return Ok(exit::VALID);
    }
    let mut test = with_progress(|notice| plan::resolve(plan, registry, consent, notice))?;
    test.keep = args.keep;
    test.keep_for = args.keep_for.unwrap_or(test.keep_for);
    if let Some(nodes) = nodes {
        return args.execute(&test, &nodes);
    }
    lab::ensure(&runner::lab_requirements(test.system.info()), args.no_install)?;
    runner::share_builds(&test.plan);
    let (nodes, _lab) = runner::start_lab(test.plan.cluster.nodes.len(), test.system.info())?;
    args.execute(&test, &nodes)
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

    /// Runs this command without `--repeat` several times, and returns the exit code for the series.
    fn repeat(&self, count: NonZeroU16, registry: &Registry) -> Result<u8, Failure> {
        let (plan, hosts) = self.prepare(self.stored_plan()?.as_ref(), registry)?;
        let results = &self.results.results;
        let name = self.plan.as_deref().unwrap_or_default();
        let mut source = std::path::PathBuf::from(name);
        let mut origin = deposed_analysis::RunSummary::default();
        let mut finding = None;
        if let Ok((run, named)) = find_run(results, name) {
            source = run.path().to_owned();
            origin =
                run.results().as_ref().map(deposed_analysis::RunSummary::of).unwrap_or_default();
            let first = origin.findings.iter().find(|found| found.is_violation());
            finding = named.or_else(|| Some(first?.signature.clone()));
        }
        // The id of a finding would lead to the latest repetition, whose flags may differ.
        let mut words = without_flags(std::env::args_os().skip(1), &["--repeat", "--plan"]);
        words.extend(["--plan".into(), source.into()]);
        words.extend(hosts.as_ref().and_then(|hosts| self.cluster_flag(hosts)).map(Into::into));
        let claimant = claimant(format!("{count} runs of {}", plan.system.name), None);
        let _hold = hosts.map(|hosts| Hold::new(&hosts.nodes, &claimant));
        repeat::run(&Series { words, plan: &plan, finding, origin, count, claimant }, results)
    }

    /// Applies the flags to a stored or a new plan, chooses its hosts, and checks that the user has
    /// consented to its commands. For a lab, this may continue under sudo.
    pub(super) fn prepare(
        &self,
        stored: Option<&Plan>,
        registry: &Registry,
    ) -> Result<(Plan, Option<Hosts>), Failure> {
        let earlier = stored.map(|plan| &*plan.cluster.origin);
        let hosts = Hosts::choose(&self.cluster, self.lab_nodes, earlier)?;
        if hosts.is_none() && self.keep != Keep::Never {
            return Err(Failure::usage(anyhow!(
                "--keep needs a cluster that outlives the run: pass --cluster, or use `deposed lab \
                 up` and then `deposed lab exec -- deposed run ...`"
            )));
        }
        if hosts.is_none() && !self.dry_run {
            sudo::ensure_root()?;
        }

        let mut plan = stored.cloned().unwrap_or_else(|| Plan::new("", plan::random_seed()));
        // Names of nodes go into configuration files, so a stored plan only supplies their number.
        let size = plan.cluster.nodes.len().try_into().unwrap_or(u8::MAX);
        plan.cluster = match &hosts {
            Some(hosts) => hosts.plan.clone(),
            None => plan::embedded_lab(self.lab_nodes.unwrap_or(size)),
        };
        if let Some(locator) = self.system.clone() {
            plan.system = SystemPlan { locator, source: None, ..plan.system };
        }
        self.overrides.clone().apply(&mut plan)?;
        if let Some(stored) = stored.filter(|_| !self.trust_plan && !self.dry_run) {
            plan::ensure_trusted(stored, &plan, registry)?;
        }
        plan.argv = std::env::args_os().map(|word| word.to_string_lossy().into()).collect();
        Ok((plan, hosts))
    }

    /// Returns the flag that tells a child process which cluster the environment has named.
    pub(super) fn cluster_flag(&self, hosts: &Hosts) -> Option<String> {
        (!self.cluster.name_a_cluster()).then(|| format!("--cluster={}", hosts.plan.origin))
    }

    fn execute(&self, test: &Test, nodes: &[NodeSpec]) -> Result<u8, Failure> {
        let dir = match &self.run_dir {
            Some(path) => RunDir::create_at(path)?,
            None => RunDir::create(&self.results.results, &test.plan)?,
        };
        let _owner = sudo::UserOwned::new(dir.path());
        run_log::start(&dir.own_file("run.log"), test.redactor.clone())
            .map_err(Failure::infrastructure)?;
        let screen = Screen::new(self.output);
        let interrupt = Interrupt::new();
        let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
        let result = runtime.block_on(async {
            signals::listen(&interrupt, runner::heal_advice(&test.plan))
                .map_err(Failure::infrastructure)?;
            Ok(runner::run(test, nodes, &dir, &screen.events(), &interrupt).await)
        })?;
        // Do not wait for operations that were abandoned after their timeout.
        runtime.shutdown_background();
        screen.close(&result)?;
        Ok(result.exit_code())
    }
}
