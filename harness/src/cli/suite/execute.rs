//! Starts or resumes a suite on an executor, and prints its results.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use chrono::Utc;

use super::progress::Progress;
use super::select::SelectArgs;
use crate::cli::runs::size;
use crate::cli::{ResultsArgs, duration, lab, note, out, signals, sudo};
use crate::interrupt::Interrupt;
use crate::suite::dir::{SUITES_DIR, SuiteDir};
use crate::suite::file::SuiteFile;
use crate::suite::manifest::slug;
use crate::suite::publish::Archive;
use crate::suite::slurm;
use crate::suite::worker::{Settings, Worker};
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

#[derive(Debug, clap::Args)]
pub(super) struct PublishArgs {
    /// Post changes since the previous execution to this Slack-compatible webhook
    #[arg(long, value_name = "URL", env = "DEPOSED_WEBHOOK", hide_env_values = true)]
    webhook: Option<String>,
    #[command(flatten)]
    pub(super) results: ResultsArgs,
}

impl ExecuteArgs {
    pub(super) fn run(&self, file: SuiteFile, registry: &Registry) -> Result<u8, Failure> {
        let local_labs = self.executor == Executor::Local && self.select.cluster.is_empty();
        if local_labs {
            sudo::ensure_root()?;
        }
        if self.executor == Executor::Slurm {
            slurm::probe(&self.sbatch_arg)?;
        }
        let dir = &self.open(file, registry)?;
        let (_lock, _owner) = (dir.lock()?, sudo::UserOwned::new(&dir.path));
        let settings = &self.settings(dir)?;
        // If this process is killed, the dashboard must not go on showing the previous night.
        if let Err(error) = Archive::load(&self.publish.results.results, &|_| {}).write_dashboard()
        {
            note(&error.to_string());
        }
        if local_labs && !self.no_install {
            install_packages(dir, registry);
        }

        let (interrupt, _runtime) = &listen()?;
        let progress = Progress::new(dir);
        let worker = Worker { dir, settings, interrupt, warn: &|line| progress.note(line) };
        let jobs = self.jobs.or(NonZeroUsize::new(settings.clusters.len())).map(NonZeroUsize::get);
        let executed = progress.show_while(jobs.unwrap_or(1), || match self.executor {
            Executor::Slurm => slurm::run(&worker, jobs, &self.sbatch_arg),
            Executor::Local => {
                worker.run_locally(jobs.unwrap_or(1));
                Ok(())
            }
        });

        let errors: Vec<_> =
            [executed, self.publish.publish(dir)].into_iter().filter_map(Result::err).collect();
        errors.iter().for_each(|error| note(&error.to_string()));
        let pending = dir.pending();
        let out_of_time = pending.iter().all(|cell| !worker.has_time_for(cell.estimate()));
        if !pending.is_empty() {
            let cause = interrupt.by().unwrap_or(if out_of_time {
                "the time budget"
            } else {
                "failing workers"
            });
            note(&format!(
                "stopped by {cause}; repeat the command with --resume to run the remaining cells"
            ));
        }
        Ok(match (dir.exit_code(), interrupt.by()) {
            (exit::INVALID, _) => exit::INVALID,
            (_, Some("SIGINT")) => exit::INTERRUPTED,
            (_, Some("SIGTERM" | "SIGHUP")) => exit::TERMINATED,
            (code, _) if errors.is_empty() && (pending.is_empty() || out_of_time) => code,
            _ => exit::INFRASTRUCTURE,
        })
    }

    /// Plans a new execution, or finds the one to resume.
    fn open(&self, mut file: SuiteFile, registry: &Registry) -> Result<SuiteDir, Failure> {
        let results = &self.publish.results.results;
        // A selection is a suite of its own. Otherwise its success would replace a failed night.
        if !self.select.only.is_empty() {
            file.name = slug(&format!("{}-only-{}", file.name, self.select.only.join("-")));
        }
        if !self.resume {
            return SuiteDir::create(results, self.select.plan(file, registry)?);
        }
        let root = results.join(SUITES_DIR).join(&file.name);
        let latest = SuiteDir::all(&root, &note)
            .into_iter()
            .rfind(|dir| dir.manifest.shard == self.select.shard);
        latest.ok_or_else(|| {
            Failure::nothing_selected(anyhow!("nothing to resume in {}", root.display()))
        })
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

impl PublishArgs {
    pub(super) fn publish(&self, dir: &SuiteDir) -> Result<(), Failure> {
        let webhook =
            self.webhook.as_deref().filter(|url| !url.is_empty() && dir.manifest.shard.is_none());
        let archive = Archive::load(&self.results.results, &note);
        let mut text = archive.write_summaries(dir, webhook.is_some(), &note)?;
        text += &format!(" summary    {}\n", dir.path.join("summary.md").display());
        text.extend(
            archive.write_dashboard()?.map(|path| format!(" dashboard  {}\n", path.display())),
        );
        if let Some(url) = webhook
            && let Err(error) = archive.deliver(&dir.manifest.name, url)
        {
            // The URL is a credential.
            let error = error.to_string().replace(url, "the URL");
            note(&format!(
                "the webhook failed ({error}); the message will be sent after the next execution"
            ));
        }
        out(&format!("\n{text}"))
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
    let (dir, (interrupt, _runtime)) = &(SuiteDir::open(dir)?, listen()?);
    let cell = dir.manifest.cells.iter().find(|cell| cell.number == number);
    let cell = cell.context("no such cell").map_err(Failure::nothing_selected)?;
    let _owner = sudo::UserOwned::new(&dir.path);
    Worker { dir, settings, interrupt, warn: &note }.run_cell(cell).map(|()| exit::VALID)
}

/// Turns signals into interrupts for as long as the returned runtime exists.
fn listen() -> Result<(Interrupt, tokio::runtime::Runtime), Failure> {
    let (interrupt, runtime) =
        (Interrupt::new(), tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?);
    let listening = async { signals::listen(&interrupt, "continue with --resume".into()) };
    runtime.block_on(listening).map_err(Failure::infrastructure)?;
    Ok((interrupt, runtime))
}
