//! Starts or resumes a suite on an executor, and prints its results.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use deposed_analysis::FailOn;
use deposed_core::plan::ClusterPlan;

use super::executor::ExecutorArgs;
use super::progress::Progress;
use super::publish::{Deathwatch, PublishArgs};
use super::select::SelectArgs;
use crate::cli::hosts::Hosts;
use crate::cli::{duration, lab, note, signals, sudo};
use crate::interrupt::Interrupt;
use crate::suite::dir::{SUITES_DIR, SuiteDir};
use crate::suite::file::SuiteFile;
use crate::suite::manifest::{Manifest, slug};
use crate::suite::publish::{Archive, load_suite, write_dashboard};
use crate::suite::reduction::reduce_new_findings;
use crate::suite::worker::{Settings, Worker};
use crate::suite::{builds, rotation};
use crate::{Failure, Registry, exit, runner};

#[derive(Debug, clap::Args)]
pub(super) struct ExecuteArgs {
    #[command(flatten)]
    select: SelectArgs,
    /// Continue the suite's latest execution with the cells that it planned
    #[arg(long)]
    resume: bool,
    /// Only print what each cell would install, write, delete and inject
    #[arg(long, conflicts_with = "resume")]
    dry_run: bool,
    /// A name for what is tested, such as a commit; shown with the results and their findings
    #[arg(long, value_name = "TEXT", env = "DEPOSED_LABEL")]
    label: Option<String>,
    /// Stop after this time, and leave the remaining cells for the next execution [default: the suite's]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    budget: Option<Duration>,
    /// The least impact of a finding that fails a cell; all are reported and posted
    #[arg(long, value_name = "safety|availability|any", default_value = "any")]
    fail_on: FailOn,
    #[command(flatten)]
    executor: ExecutorArgs,
    #[command(flatten)]
    publish: PublishArgs,
}

impl ExecuteArgs {
    /// Executes the suite that `locator` names.
    pub(super) fn run(&self, locator: &str, registry: &Registry) -> Result<u8, Failure> {
        if self.dry_run {
            return self.select.dry_run(SuiteFile::find(locator)?, registry);
        }
        // A selection is a suite of its own. Otherwise its success would replace a failed night.
        let name = match &self.select.only[..] {
            [] => SuiteFile::name_of(locator),
            only => slug(&format!("{}-only-{}", SuiteFile::name_of(locator), only.join("-"))),
        };
        let prepared = match self.resume {
            true => self.reopen(&name, registry),
            false => self.create(locator, &name, registry),
        };
        let (lock, (dir, clusters)) = match prepared
            .and_then(|opened| Ok((opened.0.lock()?, opened)))
        {
            Ok(locked) => locked,
            // An execution that cannot be resumed keeps the results that it has.
            Err(failure) if self.resume => return Err(self.publish.alert("suite run", failure)),
            Err(failure) => {
                let manifest = Manifest {
                    label: self.label.clone(),
                    selection_of: self.selection_of(locator),
                    ..Manifest::new(&name)
                };
                return Err(self.publish.record_failure(manifest, failure));
            }
        };
        let _owner = sudo::UserOwned::new(&dir.path);
        let interrupt = &Interrupt::new();
        let deathwatch = self.publish.watch_for_death(&name);
        let problem = self.execute(&dir, &clusters, interrupt, registry);
        let problem = problem.err().map(|error| error.to_string());
        problem.iter().for_each(|problem| note(problem));
        let code = self.publish.publish(&dir, lock, problem);
        deathwatch.into_iter().for_each(Deathwatch::dismiss);
        Ok(match (code, interrupt.by()) {
            (exit::INVALID, _) => exit::INVALID,
            (_, Some("SIGINT")) => exit::INTERRUPTED,
            (_, Some("SIGTERM" | "SIGHUP")) => exit::TERMINATED,
            (code, _) => code,
        })
    }

    /// Plans a new execution. Returns it with its cluster files.
    fn create(
        &self,
        locator: &str,
        name: &str,
        registry: &Registry,
    ) -> Result<(SuiteDir, Vec<PathBuf>), Failure> {
        let mut file = SuiteFile::find(locator)?;
        let pool = self.select.pool(&file)?;
        let clusters = Hosts::files(&pool);
        self.executor.check(&clusters)?;
        file.name = name.into();
        let mut manifest = Manifest {
            label: self.label.clone(),
            fail_on: self.fail_on,
            selection_of: self.selection_of(locator),
            ..self.select.plan(file, &pool, registry)?
        };
        let results = &self.publish.results.results;
        if self.budget.or(manifest.budget).is_some() {
            rotation::sort(&mut manifest.cells, &load_suite(results, name, &|_| {}).1);
        }
        Archive::load(results, &|_| {}).assign_scopes(&mut manifest.known_issues);
        Ok((SuiteDir::create(results, manifest)?, clusters))
    }

    /// Finds the execution to resume, and makes sure that it would go on with the same builds.
    /// Returns it with its cluster files.
    fn reopen(&self, name: &str, registry: &Registry) -> Result<(SuiteDir, Vec<PathBuf>), Failure> {
        let root = self.publish.results.results.join(SUITES_DIR).join(name);
        let was_planned =
            |dir: &SuiteDir| !dir.manifest.cells.is_empty() || dir.unreadable.is_some();
        let dir = SuiteDir::all(&root, &note).into_iter().rfind(was_planned).ok_or_else(|| {
            Failure::nothing_selected(anyhow!("nothing to resume in {}", root.display()))
        })?;
        if let Some(problem) = &dir.unreadable {
            return Err(Failure::usage(anyhow!("cannot resume: {problem}")));
        }
        let earlier = dir.manifest.cluster.as_deref().or(Some(ClusterPlan::EMBEDDED));
        let clusters = Hosts::files(&Hosts::choose_pool(&self.select.cluster, None, earlier)?);
        self.executor.check(&clusters)?;
        let relabeled = self.label.is_some() && self.label != dir.manifest.label;
        let change = (relabeled.then(|| "the label".to_owned()))
            .or_else(|| builds::change(&dir, registry, self.executor.uses_local_labs(&clusters)));
        match change {
            None => Ok((dir, clusters)),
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
        clusters: &[PathBuf],
        interrupt: &Interrupt,
        registry: &Registry,
    ) -> Result<(), Failure> {
        dir.begin()?;
        // Earlier nights that died, or whose message did not arrive, need not wait for this one to end.
        self.publish.report(&dir.manifest.name);
        let budget = self.budget.or(dir.manifest.budget);
        let settings = &Settings {
            assured: budget
                .map(|budget| rotation::assured(&dir.pending(), budget))
                .unwrap_or_default(),
            has_attached_store: may_attach(dir, registry),
            ..self.executor.settings(clusters, self.select.allow_data_loss, budget)?
        };
        let tested_before = builds::tested(dir);
        let progress = Progress::new(dir);
        let refresh = || {
            if let Err(error) = write_dashboard(&self.publish.results.results, &|_| {}) {
                progress.note(&error.to_string());
            }
        };
        // If this process is killed, the dashboard must not go on showing the previous night.
        refresh();
        if self.executor.uses_local_labs(clusters) && !self.executor.no_install {
            install_packages(dir, registry);
        }

        let _runtime = listen(interrupt)?;
        let worker = Worker { dir, settings, interrupt, warn: &|line| progress.note(line) };
        let jobs = self.executor.jobs(settings.clusters.len()).unwrap_or(1);
        progress.show_while(jobs, &refresh, || self.executor.execute(&worker))?;

        if let Some(mixture) = builds::mixture(&tested_before, &builds::tested(dir)) {
            return Err(Failure::infrastructure(anyhow!(mixture)));
        }
        let pending = dir.pending();
        let advice = "repeat the command with --resume to run the remaining cells";
        let out_of_time = pending.iter().all(|cell| !worker.has_time_for(cell.estimate()));
        let nights = || load_suite(&self.publish.results.results, &dir.manifest.name, &|_| {}).1;
        match interrupt.by() {
            _ if pending.is_empty() => {}
            None if out_of_time => {
                note(&format!("stopped by the time budget; {advice}"));
                dir.defer(&rotation::deferred(&pending, budget.unwrap_or_default(), &nights()))?;
            }
            cause => {
                let cause = cause.unwrap_or("failing workers");
                return Err(Failure::infrastructure(anyhow!("stopped by {cause}; {advice}")));
            }
        }
        // Under Slurm, this machine is not one for tests.
        if !self.executor.is_slurm() {
            reduce_new_findings(&worker, &nights());
        }
        Ok(())
    }

    /// Returns the name of the whole suite, if only some of its cells are selected.
    fn selection_of(&self, locator: &str) -> Option<String> {
        (!self.select.only.is_empty()).then(|| SuiteFile::name_of(locator))
    }
}

/// Returns whether any cell attaches to a store of the user's, or cannot be shown not to.
fn may_attach(dir: &SuiteDir, registry: &Registry) -> bool {
    let locators = BTreeSet::from_iter(
        dir.manifest.cells.iter().filter_map(|cell| cell.expanded_args().ok()?.into_iter().next()),
    );
    locators.iter().any(|locator| {
        let summary = registry.system(locator).and_then(|system| system.summary());
        !summary.is_ok_and(|summary| !summary.info.attached)
    })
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
pub(in crate::cli) fn listen(interrupt: &Interrupt) -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
    let listening = async { signals::listen(interrupt, "continue with --resume".into()) };
    runtime.block_on(listening).map_err(Failure::infrastructure)?;
    Ok(runtime)
}
