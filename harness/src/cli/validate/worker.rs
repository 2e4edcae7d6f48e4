//! `deposed trials`: one worker of a validation or a comparison, as the suite runner starts it.

use std::path::PathBuf;

use super::target::TargetArgs;
use crate::cli::hosts::Hosts;
use crate::cli::{lab, note, run_log, signals, sudo};
use crate::event::{Event, Events};
use crate::interrupt::Interrupt;
use crate::plan::Consent;
use crate::runner;
use crate::validate::dir::ValidationDir;
use crate::validate::store::Target;
use crate::validate::worker::Worker;
use crate::{Failure, Registry, exit};

/// Run trials of a validation until its budget is used up.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    #[command(flatten)]
    target: TargetArgs,
    /// The validation's directory
    #[arg(long)]
    dir: PathBuf,
    #[arg(long)]
    cluster: Option<PathBuf>,
    #[arg(long)]
    no_install: bool,
    #[arg(long)]
    allow_data_loss: bool,
    /// Start a trial only if this machine has room for it
    #[arg(long)]
    yields: bool,
}

pub(in crate::cli) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    let hosts = Hosts::choose_pool(args.cluster.as_slice(), args.target.lab_nodes, None)?.pop();
    let consent = Consent { install: !args.no_install, data_loss: args.allow_data_loss };
    let mut dir = ValidationDir::open(&args.dir)?;
    let resolve =
        |target: &TargetArgs, begun| target.resolve(hosts.as_ref(), registry, consent, Some(begun));
    let mut targets = Vec::new();
    if let Some(comparison) = &dir.manifest.comparison {
        for (design, begun) in comparison.layout.designs.iter().zip(&comparison.plans) {
            targets.push(resolve(&TargetArgs::from_words(&design.arguments)?, begun)?);
        }
    } else {
        targets.push(resolve(&args.target, &dir.manifest.plan)?);
    }
    let (nodes, _lab) = match hosts {
        Some(hosts) => (hosts.nodes, None),
        None => {
            sudo::ensure_root()?;
            for Target { test, .. } in &targets {
                lab::ensure(&runner::lab_requirements(test.system.info()), args.no_install)?;
                runner::share_builds(&test.plan);
            }
            let size = targets.iter().map(|target| target.store.nodes_max()).max().unwrap_or(0);
            let systems = targets.iter().map(|target| target.test.system.info());
            let largest = systems.max_by_key(|info| info.lab_disk_gib).expect("there is a target");
            runner::start_lab(size, largest).map(|(nodes, lab)| (nodes, Some(lab)))?
        }
    };
    let worker = Worker {
        targets: &targets,
        registry,
        consent,
        events: &Events::new(|event| match event {
            Event::Planned { dir, .. } => note(&format!("starting {dir}")),
            Event::Done { step, took_ms, .. } => note(&format!("{step} took {took_ms} ms")),
            Event::Working { activity: line } | Event::Warned { warning: line } => note(&line),
            _ => {}
        }),
        interrupt: &Interrupt::new(),
        yields: args.yields,
        on_start: &|run, test| {
            let started = run_log::start(&run.own_file("run.log"), test.redactor.clone());
            started.unwrap_or_else(|error| note(&error.to_string()));
        },
    };
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
    let result = runtime.block_on(async {
        signals::listen(worker.interrupt, runner::heal_advice(&targets[0].test.plan))
            .map_err(Failure::infrastructure)?;
        worker.work(&mut dir, &nodes).await
    });
    // Do not wait for operations that were abandoned after their timeout.
    runtime.shutdown_background();
    result.map(|()| exit::VALID)
}
