//! Starts or resumes a suite on an executor, and prints its results.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use chrono::Utc;

use super::progress::Progress;
use super::publish::PublishArgs;
use super::select::SelectArgs;
use crate::cli::runs::size;
use crate::cli::{duration, lab, note, signals, sudo};
use crate::interrupt::Interrupt;
use crate::suite::dir::{SUITES_DIR, SuiteDir};
use crate::suite::file::SuiteFile;
use crate::suite::manifest::{Manifest, slug};
use crate::suite::publish::write_dashboard;
use crate::suite::worker::{Settings, Worker};
use crate::suite::{builds, slurm};
use crate::{Failure, Registry, exit, runner};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Executor {
    /// Processes on this machine
    Local,
    /// Slurm job arrays; all machines need deposed and the results directory at the same paths
    Slurm,
}

#[derive(Debug, clap::Args)]
pub(super) struct ExecuteArgs {
    #[command(flatten)]
    pub(super) select: SelectArgs,
    /// Continue the suite's latest execution with the cells that it planned
    #[arg(long)]
    resume: bool,
    /// A name for what is tested, such as a commit; shown with the results and their findings
    #[arg(long, value_name = "TEXT", env = "DEPOSED_LABEL")]
    label: Option<String>,
    /// Number of cells to run at once [default: one per cluster; otherwise 1, or no limit on Slurm]
    #[arg(long, short, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Where cells run
    #[arg(long, value_enum, default_value_t = Executor::Local)]
    executor: Executor,
    /// Pass an option to sbatch, e.g. --sbatch-arg=--partition=night
    #[arg(long, value_name = "OPTION", allow_hyphen_values = true)]
    sbatch_arg: Vec<String>,
    /// Stop after this time, and report the remaining cells as not run [default: the suite's]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    budget: Option<Duration>,
    /// Stop when the results directory has less free space than this
    #[arg(long, value_name = "SIZE", value_parser = size, default_value = "1G")]
    min_free: u64,
    /// Fail if packages are missing, instead of installing them
    #[arg(long)]
    no_install: bool,
    #[command(flatten)]
    publish: PublishArgs,
}

impl ExecuteArgs {
    /// Executes the suite that `locator` names, after `edit` has adjusted it.
    pub(super) fn run(
        &self,
        locator: &str,
        edit: impl FnOnce(&mut SuiteFile),
        registry: &Registry,
    ) -> Result<u8, Failure> {
        // A selection is a suite of its own. Otherwise its success would replace a failed night.
        let name = match &self.select.only[..] {
            [] => SuiteFile::name_of(locator),
            only => slug(&format!("{}-only-{}", SuiteFile::name_of(locator), only.join("-"))),
        };
        let prepared = self.check_executor().and_then(|()| match self.resume {
            true => self.reopen(&name, registry),
            false => {
                let mut file = SuiteFile::find(locator)?;
                edit(&mut file);
                file.name.clone_from(&name);
                let manifest =
                    Manifest { label: self.label.clone(), ..self.select.plan(file, registry)? };
                SuiteDir::create(&self.publish.results.results, manifest)
            }
        });
        let (dir, lock) = match prepared.and_then(|dir| dir.lock().map(|lock| (dir, lock))) {
            Ok(locked) => locked,
            // An execution that cannot be resumed keeps the results that it has.
            Err(failure) if self.resume => return Err(self.publish.alert("suite run", failure)),
            Err(failure) => {
                let (label, shard) = (self.label.clone(), self.select.shard);
                let manifest = Manifest { label, shard, ..Manifest::new(&name) };
                return Err(self.publish.record_failure(manifest, failure));
            }
        };
        let _owner = sudo::UserOwned::new(&dir.path);
        let interrupt = &Interrupt::new();
        let problem = self.execute(&dir, interrupt, registry).err().map(|error| error.to_string());
        problem.iter().for_each(|problem| note(problem));
        drop(lock);
        Ok(match (self.publish.publish(&dir, problem), interrupt.by()) {
            (exit::INVALID, _) => exit::INVALID,
            (_, Some("SIGINT")) => exit::INTERRUPTED,
            (_, Some("SIGTERM" | "SIGHUP")) => exit::TERMINATED,
            (code, _) => code,
        })
    }

    fn uses_local_labs(&self) -> bool {
        self.executor == Executor::Local && self.select.cluster.is_empty()
    }

    fn check_executor(&self) -> Result<(), Failure> {
        match self.executor {
            Executor::Slurm => slurm::probe(&self.sbatch_arg),
            Executor::Local if self.uses_local_labs() => sudo::ensure_root(),
            Executor::Local => Ok(()),
        }
    }

    /// Finds the execution to resume, and makes sure that it would go on with the same builds.
    fn reopen(&self, name: &str, registry: &Registry) -> Result<SuiteDir, Failure> {
        let root = self.publish.results.results.join(SUITES_DIR).join(name);
        let is_own = |dir: &SuiteDir| {
            dir.manifest.shard == self.select.shard && !dir.manifest.cells.is_empty()
        };
        let dir = SuiteDir::all(&root, &note).into_iter().rfind(is_own).ok_or_else(|| {
            Failure::nothing_selected(anyhow!("nothing to resume in {}", root.display()))
        })?;
        let relabeled = self.label.is_some() && self.label != dir.manifest.label;
        let change = (relabeled.then(|| "the label".to_owned()))
            .or_else(|| builds::change(&dir, registry, self.uses_local_labs()));
        match change {
            None => Ok(dir),
            Some(what) => Err(Failure::usage(anyhow!(
                "cannot resume {}: {what} has changed since it started, and one execution must not mix builds; run without --resume",
                dir.path.display()
            ))),
        }
    }

    /// Runs the pending cells. An error says why they could not all be run, other than for lack of time.
    fn execute(
        &self,
        dir: &SuiteDir,
        interrupt: &Interrupt,
        registry: &Registry,
    ) -> Result<(), Failure> {
        dir.set_problem(None)?;
        let (settings, tested_before) = (&self.settings(dir)?, builds::tested(dir));
        let progress = Progress::new(dir);
        let refresh = || {
            if let Err(error) = write_dashboard(&self.publish.results.results, &|_| {}) {
                progress.note(&error.to_string());
            }
        };
        // If this process is killed, the dashboard must not go on showing the previous night.
        refresh();
        if self.uses_local_labs() && !self.no_install {
            install_packages(dir, registry);
        }

        let _runtime = listen(interrupt)?;
        let worker = Worker { dir, settings, interrupt, warn: &|line| progress.note(line) };
        let jobs = self.jobs.or(NonZeroUsize::new(settings.clusters.len())).map(NonZeroUsize::get);
        progress.show_while(jobs.unwrap_or(1), &refresh, || match self.executor {
            Executor::Slurm => slurm::run(&worker, jobs, &self.sbatch_arg),
            Executor::Local => {
                worker.run_locally(jobs.unwrap_or(1));
                Ok(())
            }
        })?;

        if let Some(mixture) = builds::mixture(&tested_before, &builds::tested(dir)) {
            return Err(Failure::infrastructure(anyhow!(mixture)));
        }
        let pending = dir.pending();
        let advice = "repeat the command with --resume to run the remaining cells";
        let out_of_time = pending.iter().all(|cell| !worker.has_time_for(cell.estimate()));
        match interrupt.by() {
            _ if pending.is_empty() => {}
            None if out_of_time => note(&format!("stopped by the time budget; {advice}")),
            cause => {
                let cause = cause.unwrap_or("failing workers");
                return Err(Failure::infrastructure(anyhow!("stopped by {cause}; {advice}")));
            }
        }
        Ok(())
    }

    fn settings(&self, dir: &SuiteDir) -> Result<Settings, Failure> {
        let clusters = self.select.cluster.iter().map(std::path::absolute);
        let flags =
            [("--no-install", self.no_install), ("--allow-data-loss", self.select.allow_data_loss)];
        Ok(Settings {
            clusters: clusters.collect::<Result<_, _>>().map_err(Failure::usage)?,
            run_flags: flags
                .into_iter()
                .filter(|(_, given)| *given)
                .map(|(flag, _)| flag.into())
                .collect(),
            deadline: self.budget.or(dir.manifest.budget).map(|budget| Utc::now() + budget),
            min_free_bytes: self.min_free,
        })
    }
}

/// Installs packages before the first lab starts, because labs share this machine's files. A
/// failure is only a warning: it must not keep the other systems from being tested.
fn install_packages(dir: &SuiteDir, registry: &Registry) {
    for locator in dir.pending().iter().map(|cell| &cell.args[0]).collect::<BTreeSet<_>>() {
        if let Ok(summary) = registry.system(locator).and_then(|system| system.summary())
            && let Err(error) = lab::ensure(&runner::lab_requirements(&summary.info), false)
        {
            note(&error.to_string());
        }
    }
}

/// Executes one cell of the suite in `dir`, with settings given as JSON.
pub(super) fn work(dir: &Path, number: usize, settings: &str) -> Result<u8, Failure> {
    let settings: &Settings = &serde_json::from_str(settings).map_err(Failure::usage)?;
    if settings.clusters.is_empty() {
        sudo::ensure_root()?;
    }
    let (dir, interrupt) = &(SuiteDir::open(dir)?, Interrupt::new());
    let _runtime = listen(interrupt)?;
    let cell = dir.manifest.cells.iter().find(|cell| cell.number == number);
    let cell = cell.context("no such cell").map_err(Failure::nothing_selected)?;
    let _owner = sudo::UserOwned::new(&dir.path);
    Worker { dir, settings, interrupt, warn: &note }.run_cell(cell).map(|()| exit::VALID)
}

/// Turns signals into interrupts for as long as the returned runtime exists.
fn listen(interrupt: &Interrupt) -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
    let listening = async { signals::listen(interrupt, "continue with --resume".into()) };
    runtime.block_on(listening).map_err(Failure::infrastructure)?;
    Ok(runtime)
}
