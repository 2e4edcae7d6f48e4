//! `deposed lab`: starts, uses and removes clusters on this machine.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use clap::Subcommand;
use deposed_core::OrchestratorKind;
use deposed_lab::detached::{self, CLUSTER_VARIABLE, DEFAULT_NAME, Health};
use deposed_lab::packages::{self, Install};
use deposed_lab::{Hub, Lab, LabError, LabSpec, MAX_NODES, orchestrator};

use super::{Failure, out};
use crate::cluster::Hosts;
use crate::cluster::inventory::NodeSpec;
use crate::plan::{self, Test};
use crate::{Registry, exit, runner};

/// Bring up, use and take down a cluster on this machine.
///
/// A lab is a few nodes, each with its own network, processes and file system and a real sshd. `up`
/// leaves one running; `exec` runs a command in its network, so that a run uses it like any other
/// cluster:
///
///   deposed lab up --nodes 3
///   deposed lab exec -- deposed run etcd
///   deposed lab down
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Bring up a lab that outlives this command
    Up {
        #[command(flatten)]
        options: LabOptions,
        #[command(flatten)]
        name: Name,
    },
    /// Take a lab down
    Down(Name),
    /// List the labs
    Status,
    /// Log in to a node, or run a command there
    Ssh {
        #[command(flatten)]
        name: Name,
        /// The node
        node: String,
        /// The command to run [default: a shell]
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Run a command on this machine, in the lab's network
    Exec {
        #[command(flatten)]
        name: Name,
        /// The command, which finds the lab's cluster.toml in DEPOSED_CLUSTER
        #[arg(required = true, last = true)]
        command: Vec<String>,
    },
    /// Bring up a lab that lasts as long as a command, which runs in its network
    With {
        #[command(flatten)]
        options: LabOptions,
        /// The command, which finds the lab's cluster.toml in DEPOSED_CLUSTER
        #[arg(required = true, last = true)]
        command: Vec<String>,
    },
}

#[derive(Debug, clap::Args)]
struct LabOptions {
    /// Number of nodes [default: 5, or 1 with Docker or Podman]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_NODES)))]
    nodes: Option<u8>,
    /// Run kubernetes, docker or podman on the nodes; Kubernetes has its control plane on the last
    #[arg(long, value_name = "KIND", value_parser = orchestrator_kind)]
    orchestrator: Option<OrchestratorKind>,
    /// Load this image archive into the orchestrator
    #[arg(long = "image", value_name = "FILE", requires = "orchestrator")]
    images: Vec<PathBuf>,
    /// Refuse if packages are missing, instead of installing them
    #[arg(long)]
    no_install: bool,
    /// Install this system's packages first, since nodes cannot reach a package registry, and
    /// provide the disks, the orchestrator and the images that it needs
    #[arg(long = "for", value_name = "SYSTEM")]
    systems: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct Name {
    /// Name of the lab
    #[arg(long, default_value = DEFAULT_NAME)]
    name: String,
}

fn orchestrator_kind(name: &str) -> Result<OrchestratorKind, &'static str> {
    serde_json::from_value(name.into()).map_err(|_| "expected kubernetes, docker or podman")
}

pub(super) fn main(args: Args, registry: &Registry) -> Result<u8, Failure> {
    if !matches!(args.action, Action::Status) {
        super::sudo::ensure_root()?;
    }
    match args.action {
        Action::Up { options, name } => up(&name.name, &options, registry)?,
        Action::Down(name) => down(&name.name)?,
        Action::Status => status()?,
        // These replace the current process, and return only on failure.
        Action::Ssh { name, node, command } => {
            return Err(failure(detached::ssh(&name.name, &node, &command)));
        }
        Action::Exec { name, command } => {
            return Err(failure(detached::exec(&name.name, &command)));
        }
        Action::With { options, command } => return with(&options, &command, registry),
    }
    Ok(exit::VALID)
}

/// Installs missing packages, unless `no_install` is set.
pub(super) fn ensure(requirements: &[packages::Package], no_install: bool) -> Result<(), Failure> {
    let install = if no_install { Install::No } else { Install::Yes };
    super::with_progress(|notice| packages::ensure(requirements, install, notice))
        .map_err(Failure::infrastructure)
}

/// A temporary lab, which ends when it is dropped.
type EmbeddedLab = (deposed_lab::Lab, deposed_lab::Hub);

/// Returns the nodes for a test: the hosts, or else those of a new lab. No other thread may have been started.
pub(super) fn nodes_for(
    test: &Test,
    hosts: Option<Hosts>,
    no_install: bool,
) -> Result<(Vec<NodeSpec>, Option<EmbeddedLab>), Failure> {
    if let Some(hosts) = hosts {
        return Ok((hosts.nodes, None));
    }
    super::with_progress(|notice| plan::install_for_lab(test.system.info(), no_install, notice))?;
    runner::share_builds(&test.plan);
    let (nodes, lab) = runner::start_lab(test.plan.cluster.machines().len(), test.system.info())?;
    Ok((nodes, Some(lab)))
}

impl LabOptions {
    /// Installs the required packages and returns the lab's configuration.
    fn spec(&self, registry: &Registry) -> Result<LabSpec, Failure> {
        let mut spec = LabSpec { orchestrator: self.orchestrator, ..LabSpec::default() };
        for image in &self.images {
            spec.images.push(std::path::absolute(image).map_err(Failure::usage)?);
        }
        let mut requirements = packages::lab_requirements();
        for system in &self.systems {
            let info = registry.system(system)?.summary()?.info;
            requirements.extend(runner::lab_requirements(&info));
            if let (Some(chosen), Some(containers)) = (spec.orchestrator, &info.containers)
                && chosen != containers.orchestrator
            {
                return Err(Failure::usage(anyhow!(
                    "{system} needs {}, but this lab has {chosen}: give it a lab of its own",
                    containers.orchestrator
                )));
            }
            spec.provide_for(&info);
        }
        requirements.extend(spec.orchestrator.into_iter().flat_map(orchestrator::requirements));
        ensure(&requirements, self.no_install)?;
        if let Some(kind) = spec.orchestrator {
            spec.conda_packages =
                super::with_progress(|notice| plan::fetch_orchestrator(kind, notice))?;
        }
        let has_engine = spec.orchestrator.is_some_and(|kind| kind != OrchestratorKind::Kubernetes);
        spec.nodes = self.nodes.unwrap_or(if has_engine { 1 } else { spec.nodes });
        Ok(spec)
    }
}

fn up(name: &str, options: &LabOptions, registry: &Registry) -> Result<(), Failure> {
    let lab = detached::up(name, &options.spec(registry)?).map_err(failure)?;
    out(&format!(
        "lab {name} is up: {} nodes, inventory {}\n\
         run a command in its network: deposed lab exec --name {name} -- COMMAND\n",
        lab.nodes,
        lab.nodes_file().display()
    ))
}

/// Runs a command in a temporary lab and returns its exit code.
fn with(options: &LabOptions, command: &[String], registry: &Registry) -> Result<u8, Failure> {
    let spec = options.spec(registry)?;
    let hub = Hub::enter().map_err(failure)?;
    let lab = Lab::up(&hub, &spec).map_err(failure)?;
    let status = lab
        .command(&command[0])
        .args(&command[1..])
        .env(CLUSTER_VARIABLE, lab.nodes_file())
        .status()
        .with_context(|| format!("run {}", command[0]))
        .map_err(Failure::infrastructure)?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::INFRASTRUCTURE))
}

fn down(name: &str) -> Result<(), Failure> {
    match detached::down(name).map_err(failure)? {
        None => out(&format!("no lab named {name:?} is up\n")),
        Some(Health::Crashed) => out(&format!("lab {name} had crashed; what was left is gone\n")),
        Some(_) => out(&format!("lab {name} is down\n")),
    }
}

fn status() -> Result<(), Failure> {
    let labs = detached::list().map_err(failure)?;
    if labs.is_empty() {
        return out("no lab is up; bring one up with `deposed lab up`\n");
    }
    let mut text = String::new();
    for lab in labs {
        let health = match lab.health() {
            Health::Up => "up",
            Health::Starting => "starting",
            Health::Crashed => "crashed: `deposed lab down` clears what is left",
        };
        let _ = writeln!(text, "{}  {health}  {}", lab.name, lab.nodes_file().display());
    }
    out(&text)
}

/// Distinguishes usage errors from infrastructure failures.
pub(super) fn failure(error: LabError) -> Failure {
    match error {
        LabError::Usage(_) => Failure::usage(error),
        LabError::Failed(_) => Failure::infrastructure(error),
    }
}
