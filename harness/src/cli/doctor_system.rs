//! `deposed doctor SYSTEM`: starts a store and tries its description.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::anyhow;
use deposed_core::visible;

use super::output::Steps;
use super::{lab, note, out, signals, sudo, with_progress};
use crate::cluster::Hosts;
use crate::cluster::inventory::ClusterArgs;
use crate::event::{Event, Events};
use crate::interrupt::Interrupt;
use crate::plan::{self, Consent, Design, Plan, Test};
use crate::run_dir::UserOwned;
use crate::runner::{Conformance, ConformanceCheck, ConformanceScope, ConformanceStep};
use crate::{Failure, Registry, exit, runner};

#[derive(Debug, clap::Args)]
#[command(mut_arg("system", |arg| arg.help(
    "Instead of examining a cluster, start this system (a name or a system.toml) and try its client and its \
     declarations, and rehearse an outage. Uses a temporary lab unless a cluster is named"
)))]
#[command(mut_args(|arg| match arg.get_id().as_str() {
    // Nothing that doctor tries depends on these.
    "upgrade_to" | "guarantee" | "consistency" | "regions" => arg.hide(true).conflicts_with("system"),
    "system" | "no_install" => arg,
    _ => arg.requires("system"),
}))]
pub(super) struct SystemArgs {
    #[command(flatten)]
    pub(super) design: Design,
    /// Fail if packages are missing, instead of installing them
    #[arg(long)]
    pub(super) no_install: bool,
    /// Allow emptying data directories that deposed did not create and, with --inject, an outage of an attached store
    #[arg(long)]
    allow_data_loss: bool,
    /// Keep the store running, and try the client again whenever a file beside the description changes
    #[arg(long)]
    watch: bool,
    /// Also kill and pause one node of an attached store, to see that the client and [primaries] respond
    #[arg(long, conflicts_with = "watch")]
    inject: bool,
    /// Try only this step, after the setup
    #[arg(long, conflicts_with = "watch")]
    step: Option<ConformanceStep>,
}

pub(super) fn main(
    args: &SystemArgs,
    cluster: &ClusterArgs,
    registry: &Registry,
) -> Result<u8, Failure> {
    let mut plan = Plan::new("", 0);
    args.design.apply(&mut plan)?;
    plan.faults.faults = deposed_core::FaultPlan::none().faults;
    let hosts = Hosts::choose(cluster, args.design.lab_nodes, None, &note)?;
    plan.cluster = plan::hosts_or_lab(hosts.as_ref(), args.design.lab_nodes.unwrap_or(0));
    let consent = Consent { install: !args.no_install, data_loss: args.allow_data_loss };
    let test = with_progress(|notice| plan::resolve(plan.clone(), registry, consent, notice))?;
    let directory = test.plan.system.source.as_ref().and_then(|source| source.dir.clone());
    if args.watch && directory.is_none() {
        return Err(Failure::usage(anyhow!(
            "--watch needs the path of a description, not a bundled system"
        )));
    }
    let mut variants = variants(&test, registry, consent)?;
    variants.retain(|variant| args.step.is_none_or(|step| step == variant.step));
    if hosts.is_none() {
        sudo::ensure_root()?;
    }
    let (nodes, _lab) = lab::nodes_for(&test, hosts, args.no_install)?;
    let interrupt = Interrupt::new();
    let steps = Arc::new(Mutex::new(Steps::default()));
    let spinner = Arc::clone(&steps);
    let events = Events::new(move |event| match event {
        Event::Working { activity } => lock(&spinner).begin(&activity),
        Event::Warned { warning } => lock(&spinner).note(&warning),
        _ => {}
    });
    let show = |check: &ConformanceCheck| {
        lock(&steps).end();
        // The store has to be torn down even if nobody reads on.
        let _ = print_step(check);
    };
    signals::runtime(&interrupt, "the next run removes what is left".into())?.block_on(async {
        if let Some(directory) = directory.filter(|_| args.watch) {
            plan.cluster = test.plan.cluster.clone();
            let mut edits = Edits::from_now(directory);
            let next_edit = async || edits.next(|| plan::resolve(plan.clone(), registry, consent, &mut |_| {})).await;
            let show_attempt = |conformance| {
                let _ = print_logs(&conformance);
                note("waiting for an edit; Ctrl-C removes the store. Without --watch, doctor also tries faults");
            };
            runner::watch_client(&test, &nodes, &events, &interrupt, next_edit, &show, show_attempt).await?;
            return Ok(exit::INTERRUPTED);
        }
        if args.step.is_none() || variants.is_empty() {
            let scope = ConformanceScope::Doctor { only: args.step, disturbs_attached: args.inject };
            let tried = runner::check_conformance(&test, scope, &nodes, &events, &interrupt, &show).await?;
            if tried.failure().is_some() {
                return print_logs(&tried).map(|()| exit::INFRASTRUCTURE);
            }
        }
        for variant in &variants {
            let scope = ConformanceScope::Client;
            let tried = runner::check_conformance(&variant.test, scope, &nodes, &events, &interrupt, &|_| {}).await?;
            show(&variant.summarize(&tried));
            if tried.failure().is_some() {
                return print_logs(&tried).map(|()| exit::INFRASTRUCTURE);
            }
        }
        Ok(exit::VALID)
    })
}

fn lock(steps: &Mutex<Steps>) -> MutexGuard<'_, Steps> {
    steps.lock().unwrap_or_else(PoisonError::into_inner)
}

fn print_step(check: &ConformanceCheck) -> Result<(), Failure> {
    let status = if check.passed { "ok" } else { "FAIL" };
    let line = deposed_report::wrap(&format!("{status:<5} {:<14} ", check.step), &check.detail);
    out(&format!("{}\n", line.trim_end()))
}

fn print_logs(Conformance { logs, error_lines, .. }: &Conformance) -> Result<(), Failure> {
    if !error_lines.is_empty() {
        let lines = error_lines.iter().map(|line| format!("  {}\n", visible(line)));
        out(&format!("\nErrors in the store's logs:\n{}", String::from_iter(lines)))?;
    }
    if !logs.is_empty() {
        match keep(logs) {
            Ok(dir) => note(&format!("the store's logs are in {}", dir.display())),
            Err(error) => note(&format!("cannot keep the store's logs: {error}")),
        }
    }
    Ok(())
}

/// The changes to the files beside a description.
struct Edits {
    directory: PathBuf,
    /// The time of each file when it was last looked at.
    seen: BTreeMap<PathBuf, SystemTime>,
}

impl Edits {
    const POLL_INTERVAL: Duration = Duration::from_millis(200);
    /// The levels of directories that are watched. A build's output usually lies deeper.
    const DEPTH: usize = 2;

    fn from_now(directory: PathBuf) -> Self {
        Self { seen: Self::times(&directory, Self::DEPTH), directory }
    }

    /// Waits for an edit after which the description loads, and reports the errors of any other.
    async fn next(&mut self, load: impl Fn() -> Result<Test, Failure>) -> Test {
        loop {
            tokio::time::sleep(Self::POLL_INTERVAL).await;
            let times = Self::times(&self.directory, Self::DEPTH);
            if times != self.seen {
                self.seen = times;
                match load() {
                    Ok(test) => return test,
                    Err(error) => note(&error.to_string()),
                }
            }
        }
    }

    /// Returns the times of the files that a person edits, as opposed to those that a client writes.
    fn times(directory: &Path, depth: usize) -> BTreeMap<PathBuf, SystemTime> {
        let mut times = BTreeMap::new();
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_output =
                name.starts_with('.') || name.ends_with(".log") || name == "__pycache__";
            match entry.metadata() {
                Ok(_) if is_output => {}
                Ok(found) if found.is_file() => {
                    times.extend(found.modified().ok().map(|time| (entry.path(), time)))
                }
                Ok(_) if depth > 1 => times.extend(Self::times(&entry.path(), depth - 1)),
                _ => {}
            }
        }
        times
    }
}

/// The system with options that a validation sets by itself.
struct Variant {
    step: ConformanceStep,
    /// The options as flags.
    flags: String,
    test: Test,
}

impl Variant {
    /// Makes one step of all that were tried with these options.
    fn summarize(&self, tried: &Conformance) -> ConformanceCheck {
        let Self { step, flags, test } = self;
        let detail = match tried.failure() {
            Some(check) => format!("with {flags}, `{}` fails: {}", check.step, check.detail),
            None => format!("the store also works with {flags}"),
        };
        let detail = test.redactor.text(&detail);
        ConformanceCheck { step: step.to_string(), passed: tried.failure().is_none(), detail }
    }
}

/// Lists the system with its `stress` values, and then with the first, the second and any further
/// `alternatives` of all options as well.
fn variants(test: &Test, registry: &Registry, consent: Consent) -> Result<Vec<Variant>, Failure> {
    let info = test.system.info();
    let mut settings = vec![(ConformanceStep::Stress, info.stress.clone())];
    for number in 0..info.alternatives.values().map(Vec::len).max().unwrap_or(0) {
        let chosen = |(option, values): (&String, &Vec<String>)| {
            Some((option.clone(), values.get(number)?.clone()))
        };
        settings.push((
            ConformanceStep::Alternative,
            info.alternatives.iter().filter_map(chosen).collect(),
        ));
    }
    let given = &test.plan.system.set;
    let mut variants = Vec::new();
    for (step, mut own) in settings {
        own.retain(|option, _| !given.contains_key(option) && !info.attached);
        if own.is_empty() {
            continue;
        }
        let flags =
            Vec::from_iter(own.iter().map(|(option, value)| format!("--set {option}={value}")));
        let mut plan = test.plan.clone();
        plan.system.set = info.stress.clone().into_iter().chain(own).chain(given.clone()).collect();
        let test = plan::validate(plan, registry, consent)?;
        variants.push(Variant { step, flags: flags.join(" "), test });
    }
    Ok(variants)
}

/// Writes the logs of each node to a new temporary directory, and returns that.
fn keep(logs: &BTreeMap<String, String>) -> std::io::Result<PathBuf> {
    let private = PermissionsExt::from_mode(0o700);
    let dir =
        tempfile::Builder::new().prefix("deposed-doctor-").permissions(private).tempdir()?.keep();
    let _owned = UserOwned::new(&dir);
    for (node, log) in logs {
        std::fs::write(dir.join(format!("{node}.log")), format!("{log}\n"))?;
    }
    Ok(dir)
}
