//! `deposed doctor SYSTEM`: starts a store and tries its client.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use deposed_lab::MAX_NODES;

use super::hosts::Hosts;
use super::output::Steps;
use super::values::pair;
use super::{lab, note, out, signals, sudo, with_progress};
use crate::cluster::inventory::ClusterArgs;
use crate::event::{Event, Events};
use crate::interrupt::Interrupt;
use crate::plan::{self, Consent, Plan, Test};
use crate::runner::{ConformanceCheck, ConformanceScope};
use crate::{Failure, Registry, exit, runner};

#[derive(Debug, clap::Args)]
pub(super) struct SystemArgs {
    /// Instead of examining a cluster, start this system (a name or a system.toml) and try its
    /// client, its declarations and the return of a node, without load. Uses a temporary lab unless a cluster is named
    pub(super) system: Option<String>,
    /// Set an option of the system
    #[arg(long, requires = "system", value_name = "NAME=VALUE", value_parser = pair::<'=', String>)]
    set: Vec<(String, String)>,
    /// Fetch and try this version of the store instead of the packaged one
    #[arg(long, requires = "system", value_name = "VERSION")]
    store_version: Option<String>,
    /// Try your own build of the store from this directory
    #[arg(long, requires = "system", value_name = "DIR", conflicts_with = "store_version")]
    store_path: Option<PathBuf>,
    /// Try this container image: a registry reference, or an archive such as ./store.tar
    #[arg(long, requires = "system", value_name = "IMAGE", value_parser = super::values::image, conflicts_with_all = ["store_version", "store_path"])]
    store_image: Option<String>,
    /// Number of nodes in the temporary lab [default: the system's, or 5]
    #[arg(long, requires = "system", value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_NODES)))]
    lab_nodes: Option<u8>,
    /// Fail if packages are missing, instead of installing them
    #[arg(long)]
    pub(super) no_install: bool,
    /// Allow emptying data directories that deposed did not create
    #[arg(long, requires = "system")]
    allow_data_loss: bool,
}

pub(super) fn main(
    args: &SystemArgs,
    cluster: &ClusterArgs,
    registry: &Registry,
) -> Result<u8, Failure> {
    let mut plan = Plan::new(args.system.as_deref().unwrap_or_default(), 0);
    plan.system.set.extend(args.set.clone());
    plan.system.version.clone_from(&args.store_version);
    plan.system.image.clone_from(&args.store_image);
    plan.system.path =
        args.store_path.as_ref().map(std::path::absolute).transpose().map_err(Failure::usage)?;
    plan.faults.faults = deposed_core::FaultPlan::none().faults;
    let mut nodes = Vec::new();
    if let Some(hosts) = Hosts::choose(cluster, args.lab_nodes, None)? {
        (plan.cluster, nodes) = (hosts.plan, hosts.nodes);
    } else if let Some(count) = args.lab_nodes {
        plan.cluster = plan::embedded_lab(count);
    }
    let consent = Consent { install: !args.no_install, data_loss: args.allow_data_loss };
    let test = with_progress(|notice| plan::resolve(plan, registry, consent, notice))?;
    let variants = variants(&test, registry, consent)?;
    let _lab;
    if nodes.is_empty() {
        sudo::ensure_root()?;
        lab::ensure(&runner::lab_requirements(test.system.info()), args.no_install)?;
        runner::share_builds(&test.plan);
        (nodes, _lab) = runner::start_lab(test.plan.cluster.nodes.len(), test.system.info())?;
    }
    let interrupt = Interrupt::new();
    let mut steps = Steps::default();
    let events = Events::new(move |event| match event {
        Event::Working { activity } => steps.begin(&activity),
        Event::Warned { warning } => steps.note(&warning),
        _ => {}
    });
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
    let runner::Conformance { checks, logs } = runtime.block_on(async {
        signals::listen(&interrupt, "the next run removes what is left".into())
            .map_err(Failure::infrastructure)?;
        let check =
            |test, scope| runner::check_conformance(test, scope, &nodes, &events, &interrupt);
        let mut all = check(&test, ConformanceScope::Everything).await?;
        for Variant { name, flags, test } in &variants {
            if all.checks.iter().any(|check| !check.passed) {
                break;
            }
            let tried = check(test, ConformanceScope::Client).await?;
            let failure = tried.checks.into_iter().find(|check| !check.passed);
            let detail = match &failure {
                Some(check) => format!("with {flags}, `{}` fails: {}", check.step, check.detail),
                None => format!("the store also works with {flags}"),
            };
            let (step, detail) = ((*name).into(), test.redactor.text(&detail));
            all.checks.push(ConformanceCheck { step, passed: failure.is_none(), detail });
            all.logs = tried.logs;
        }
        Ok::<_, Failure>(all)
    })?;
    // This clears the spinner.
    drop(events);
    for check in &checks {
        let status = if check.passed { "ok" } else { "FAIL" };
        let line = deposed_report::wrap(&format!("{status:<5} {:<14} ", check.step), &check.detail);
        out(&format!("{}\n", line.trim_end()))?;
    }
    if !logs.is_empty() {
        match keep(&logs) {
            Ok(dir) => note(&format!("the store's logs are in {}", dir.display())),
            Err(error) => note(&format!("cannot keep the store's logs: {error}")),
        }
    }
    Ok(if checks.iter().all(|check| check.passed) { exit::VALID } else { exit::INFRASTRUCTURE })
}

/// The system with options that a validation sets by itself.
struct Variant {
    name: &'static str,
    /// The options as flags.
    flags: String,
    test: Test,
}

/// Lists the system with its `stress` values, and then with each of its `alternatives` as well.
fn variants(test: &Test, registry: &Registry, consent: Consent) -> Result<Vec<Variant>, Failure> {
    let info = test.system.info();
    let mut settings = vec![("stress", info.stress.clone())];
    for (option, values) in &info.alternatives {
        for value in values {
            settings.push(("alternative", BTreeMap::from([(option.clone(), value.clone())])));
        }
    }
    let (given, mut variants) = (&test.plan.system.set, Vec::new());
    for (name, mut own) in settings {
        own.retain(|option, _| !given.contains_key(option) && !info.attached);
        if own.is_empty() {
            continue;
        }
        let flags =
            Vec::from_iter(own.iter().map(|(option, value)| format!("--set {option}={value}")));
        let mut plan = test.plan.clone();
        plan.system.set = info.stress.clone().into_iter().chain(own).chain(given.clone()).collect();
        let test = plan::validate(plan, registry, consent)?;
        variants.push(Variant { name, flags: flags.join(" "), test });
    }
    Ok(variants)
}

/// Writes the logs of each node to a new temporary directory, and returns that.
fn keep(logs: &BTreeMap<String, String>) -> std::io::Result<PathBuf> {
    let private = PermissionsExt::from_mode(0o700);
    let dir =
        tempfile::Builder::new().prefix("deposed-doctor-").permissions(private).tempdir()?.keep();
    let _owned = sudo::UserOwned::new(&dir);
    for (node, log) in logs {
        std::fs::write(dir.join(format!("{node}.log")), format!("{log}\n"))?;
    }
    Ok(dir)
}
