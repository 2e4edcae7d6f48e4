//! `deposed run`: builds a plan from flags, runs it and prints its progress.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use deposed_lab::MAX_NODES;

use super::plan_args::PlanArgs;
use super::screen::{Output, Screen};
use super::{ResultsArgs, lab, note, out, run_log, signals, sudo, with_progress};
use crate::cluster::inventory::{ClusterArgs, ControllerEnv, NodeSpec};
use crate::interrupt::Interrupt;
use crate::plan::{self, Consent, Plan, SystemPlan, Test};
use crate::run_dir::{RunDir, read_plan};
use crate::runner::{self, Keep};
use crate::{Failure, Registry, exit};

/// Run a workload against a store while injecting faults, then check the history.
///
/// Without --cluster or --nodes, the run creates a temporary lab on this machine, using sudo.
///
///   deposed run etcd --time 30s --faults partition,kill,pause
///   deposed run etcd --set read=serializable --faults partition --time 30s
///   deposed run etcd --cluster cluster.toml --dry-run
///   deposed run --plan latest
///
/// Press Ctrl-C once to stop, heal and check what was recorded, or twice to only heal.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// A system from `deposed list`, or the path of a system.toml
    #[arg(required_unless_present = "plan")]
    system: Option<String>,
    /// Repeat a run, given by its directory, id, `latest`, or plan.json
    ///
    /// Other flags override the plan.
    #[arg(long, value_name = "RUN|FILE")]
    plan: Option<String>,
    /// Run the commands of a plan that was written elsewhere. They run as root: see --dry-run first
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
    #[arg(long, value_enum, default_value_t = Keep::Never, help_heading = "Cluster", hide_short_help = true)]
    keep: Keep,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    if !args.dry_run && !args.cluster.name_a_cluster() {
        sudo::ensure_root()?;
    }
    let mut plan = args.plan(registry)?;
    let nodes = args.select_cluster(&mut plan)?;
    let consent = Consent { install: !args.no_install, data_loss: args.allow_data_loss };
    if args.dry_run {
        let test = plan::validate(plan, registry, consent)?;
        out(&plan::dry_run(&test))?;
        nodes.and_then(|nodes| test.exposure_warning(&nodes)).inspect(|warning| note(warning));
        return Ok(exit::VALID);
    }
    let test = with_progress(|notice| plan::resolve(plan, registry, consent, notice))?;
    if let Some(nodes) = nodes {
        return args.execute(&test, &nodes);
    }
    lab::ensure(&runner::lab_requirements(test.system.info()), args.no_install)?;
    let (nodes, _lab) = runner::start_lab(test.plan.cluster.nodes.len(), test.system.info())?;
    args.execute(&test, &nodes)
}

impl Args {
    fn plan(&self, registry: &Registry) -> Result<Plan, Failure> {
        let results = &self.results.results;
        let mut plan = match self.plan.as_deref().map(|name| (name, Path::new(name))) {
            None => Plan::new("", plan::random_seed()),
            Some((_, file)) if file.exists() && !file.is_dir() => read_plan(file)?,
            Some((run, _)) => RunDir::find(results, run)?.plan()?,
        };
        let stored = plan.clone();
        if let Some(locator) = self.system.clone() {
            plan.system = SystemPlan { locator, source: None, ..plan.system };
        }
        self.overrides.clone().apply(&mut plan, results)?;
        if !self.trust_plan && !self.dry_run {
            plan::ensure_trusted(&stored, &plan, registry)?;
        }
        plan.argv = std::env::args_os().map(|word| word.to_string_lossy().into()).collect();
        Ok(plan)
    }

    /// Sets the plan's cluster. Returns the login details of its nodes, or `None` for a lab.
    fn select_cluster(&self, plan: &mut Plan) -> Result<Option<Vec<NodeSpec>>, Failure> {
        if self.cluster.name_a_cluster() {
            let inventory =
                self.cluster.inventory(&ControllerEnv::here()).map_err(Failure::usage)?;
            inventory.notes.iter().for_each(|line| note(line));
            plan.cluster.origin = self.cluster.origin();
            plan.cluster.nodes = inventory.nodes.iter().map(|spec| spec.node.clone()).collect();
            return Ok(Some(inventory.nodes));
        }
        if let Some(nodes) = self.lab_nodes {
            plan.cluster = plan::embedded_lab(nodes);
        }
        if !plan.cluster.is_embedded() {
            return Err(Failure::usage(anyhow!(
                "the plan ran on a cluster ({}): pass --cluster, --nodes or --lab-nodes",
                plan.cluster.origin
            )));
        }
        if self.keep != Keep::Never {
            return Err(Failure::usage(anyhow!(
                "--keep needs a cluster that outlives the run: use `deposed lab up`, then `deposed lab exec -- deposed run …`"
            )));
        }
        Ok(None)
    }

    fn execute(&self, test: &Test, nodes: &[NodeSpec]) -> Result<u8, Failure> {
        let dir = match &self.run_dir {
            Some(path) => RunDir::create_at(path)?,
            None => RunDir::create(&self.results.results, &test.plan)?,
        };
        let _owner = sudo::UserOwned::new(dir.path());
        run_log::start(&dir.file("run.log"), test.redactor.clone())
            .map_err(Failure::infrastructure)?;
        let (screen, interrupt) = (Screen::new(self.output), Interrupt::new());
        let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
        let result = runtime.block_on(async {
            signals::listen(&interrupt, runner::heal_advice(&test.plan))
                .map_err(Failure::infrastructure)?;
            Ok(runner::run(test, nodes, &dir, self.keep, &screen.events(), &interrupt).await)
        })?;
        // Do not wait for operations that were abandoned after their timeout.
        runtime.shutdown_background();
        screen.close(&result)?;
        Ok(result.exit_code())
    }
}
