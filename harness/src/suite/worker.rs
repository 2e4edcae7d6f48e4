//! Makes attempts at cells until they are finished, each attempt in its own process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use chrono::{DateTime, Utc};
use deposed_agent::claim::Claimant;
use deposed_analysis::Ending;
use serde::{Deserialize, Serialize};

use super::attempt::{Attempt, summarize};
use super::dir::{SuiteDir, try_lock, write_json};
use super::holds::Holds;
use super::manifest::{Cell, Task};
use crate::child::{self, ChildExit, GRACE};
use crate::cluster::claim::{claimant, is_inherited};
use crate::interrupt::{Interrupt, InterruptLevel};
use crate::run_dir::{RunDir, io_failure};
use crate::{Failure, exit};

/// The time for which a suite without a budget waits for hosts that somebody else is using.
const WAIT_WITHOUT_BUDGET: Duration = Duration::from_secs(12 * 3600);
/// The time in which hosts must boot and be healed.
const HEAL_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// The settings of one invocation. They include the user's consent, so they are not in the manifest.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The pool of cluster files. If it is empty, each attempt starts a lab.
    pub(crate) clusters: Vec<PathBuf>,
    /// The numbers of the cells that may run beyond the deadline.
    pub(crate) assured: Vec<usize>,
    /// Flags added to every run.
    pub(crate) run_flags: Vec<String>,
    /// The end of the time budget.
    pub(crate) deadline: Option<DateTime<Utc>>,
    pub(crate) min_free_bytes: u64,
    /// Whether a cell attaches to a store of the user's, so that no host may be power-cycled.
    pub(crate) has_attached_store: bool,
    /// The claims of this process. A worker in another process has its own.
    #[serde(skip)]
    pub(crate) holds: Arc<Holds>,
}

/// The context in which cells are executed.
pub(crate) struct Worker<'a> {
    pub(crate) dir: &'a SuiteDir,
    pub(crate) settings: &'a Settings,
    pub(crate) interrupt: &'a Interrupt,
    pub(crate) warn: &'a (dyn Fn(&str) + Sync),
}

impl Worker<'_> {
    /// Runs the pending cells on this machine, `jobs` at a time.
    pub(crate) fn run_locally(&self, jobs: usize) {
        let pending = self.dir.pending();
        let next = AtomicUsize::new(0);
        thread::scope(|scope| {
            for _ in 0..jobs {
                scope.spawn(|| {
                    while let Some(cell) = pending.get(next.fetch_add(1, Ordering::Relaxed)) {
                        if let Err(error) = self.run_cell(cell) {
                            (self.warn)(&format!("{}: {error}", cell.name));
                        }
                    }
                    self.release_idle_clusters();
                });
            }
        });
    }

    /// Gives up the clusters for which no cell is left. Otherwise two nights with the same pool could each
    /// keep a cluster for which the other's last cell is waiting.
    fn release_idle_clusters(&self) {
        for (index, file) in self.settings.clusters.iter().enumerate() {
            if let Ok(Some(_lease)) = try_lock(&self.lease_file(index)) {
                self.settings.holds.release(file);
            }
        }
    }

    fn lease_file(&self, index: usize) -> PathBuf {
        self.dir.path.join(format!(".cluster-{index}.lock"))
    }

    /// Names the night or the validation that a cell belongs to, for the claims on its hosts.
    fn claimant(&self, cell: &Cell, deadline: Option<DateTime<Utc>>) -> Claimant {
        let time = deadline.and_then(|end| (end - Utc::now()).to_std().ok());
        let manifest = &self.dir.manifest;
        if cell.task == Task::Trials || is_inherited() {
            return claimant(format!("the validation {}", manifest.id), time);
        }
        Claimant { is_unattended: true, ..claimant(format!("the suite {}", manifest.name), time) }
    }

    /// Makes attempts until the cell is finished or the suite has to stop.
    pub(crate) fn run_cell(&self, cell: &Cell) -> Result<(), Failure> {
        let deadline = self.settings.deadline;
        let is_assured = self.settings.assured.contains(&cell.number);
        let settings =
            &Settings { deadline: deadline.filter(|_| !is_assured), ..self.settings.clone() };
        Worker { settings, ..*self }.make_attempts(cell, deadline)
    }

    /// `wait_until` limits the wait for hosts that are in use.
    fn make_attempts(&self, cell: &Cell, wait_until: Option<DateTime<Utc>>) -> Result<(), Failure> {
        if !self.may_start(cell) {
            return Ok(());
        }
        let cell_dir = self.dir.cell_dir(cell);
        fs::create_dir_all(&cell_dir).map_err(io_failure("create", &cell_dir))?;
        // Slurm requeues the job of an unreachable machine, where the old worker may still be running.
        let Some(_lock) = self.wait_for(|| try_lock(&cell_dir.join(".lock")))? else {
            return Ok(());
        };
        self.record_orphan(cell)?;
        let mut failed_clusters = Vec::new();
        loop {
            let state = self.dir.evaluate(cell);
            if state.finished {
                return Ok(());
            }
            let backoff = Instant::now() + Duration::from_secs(5) * state.failures.min(5).pow(2);
            self.wait_for(|| Ok((Instant::now() >= backoff).then_some(())))?;
            let cluster = self.prepare_cluster(cell, &failed_clusters, wait_until)?;
            if !self.may_start(cell) || cluster.is_none() != self.settings.clusters.is_empty() {
                return Ok(());
            }
            let run_dir = cell_dir.join((self.dir.run_dirs(cell).len() + 1).to_string());
            // The stride keeps the trials of cells with consecutive seeds apart.
            let seed = cell.seed.wrapping_add(1000 * u64::from(state.trials));
            let mut args = cell
                .command(seed, &run_dir, self.dir.results())
                .map_err(|error| Failure::usage(anyhow!(error)))?;
            // A cell's size of lab applies only if the suite has no cluster.
            args.retain(|arg| cluster.is_none() || !arg.starts_with("--lab-nodes="));
            if cell.task == Task::Validate {
                args.push(format!("--fail-on={}", self.dir.manifest.fail_on.as_str()));
            }
            args.extend(cluster.iter().map(|(file, _)| format!("--cluster={}", file.display())));
            args.extend(self.settings.run_flags.iter().cloned());
            let exit = self.spawn(cell, &args, &run_dir)?;
            self.record(cell, &run_dir, Some(exit))?;
            if !matches!(exit, ChildExit::Code(..=exit::UNKNOWN)) {
                failed_clusters.extend(cluster.map(|(file, _)| file));
            }
        }
    }

    /// Leases a cluster of the pool until the file is closed, claims it, and makes it ready for a cell. Returns `None`
    /// if there is no pool, or the suite has to stop. Those clusters on which the cell has `failed` are avoided.
    pub(super) fn prepare_cluster(
        &self,
        cell: &Cell,
        failed: &[&PathBuf],
        wait_until: Option<DateTime<Utc>>,
    ) -> Result<Option<(&PathBuf, File)>, Failure> {
        let cluster = self.lease_cluster(failed)?;
        if let Some((file, _)) = &cluster {
            self.settings.holds.hold(file, || self.claimant(cell, wait_until));
            if cell.task != Task::Trials {
                self.make_ready(cell, file, wait_until)?;
            }
        }
        Ok(cluster)
    }

    /// Records the attempts that a dead execution left under way, except those whose workers live on.
    pub(crate) fn record_orphans(&self) -> Result<(), Failure> {
        for cell in self.dir.manifest.cells.iter().filter(|cell| self.dir.is_running(cell)) {
            if let Some(_lock) = try_lock(&self.dir.cell_dir(cell).join(".lock"))? {
                self.record_orphan(cell)?;
            }
        }
        Ok(())
    }

    /// Records the last attempt at a cell, if its worker was killed. The cell's lock must be held.
    fn record_orphan(&self, cell: &Cell) -> Result<(), Failure> {
        let orphan = self.dir.run_dirs(cell).pop().filter(|_| self.dir.is_running(cell));
        let Some(orphan) = &orphan else { return Ok(()) };
        // The run of a killed worker heals and checks before it exits.
        let end = Instant::now() + 2 * GRACE;
        let has_exited = || RunDir::open(orphan).is_none_or(|run| run.lock().is_ok());
        self.wait_for(|| Ok((has_exited() || Instant::now() > end).then_some(())))?;
        self.record(cell, orphan, None)
    }

    /// Waits until nobody else uses a cluster, for as long as the cell would still fit into the budget.
    /// Then powers its hosts on, heals them and removes leftovers. A host on which that fails also fails
    /// the attempt, which says why.
    fn make_ready(
        &self,
        cell: &Cell,
        cluster: &Path,
        deadline: Option<DateTime<Utc>>,
    ) -> Result<(), Failure> {
        let left = deadline.map(|end| (end - Utc::now()).to_std().unwrap_or_default());
        let wait = left.map_or(WAIT_WITHOUT_BUDGET, |left| left.saturating_sub(cell.estimate()));
        let mut args = vec![
            "heal".to_owned(),
            format!("--list-removed={}", self.dir.next_removal_list(cell).display()),
            format!("--cluster={}", cluster.display()),
            format!("--wait={}s", wait.as_secs() + 1),
        ];
        if self.settings.has_attached_store || self.settings.holds.has_failed_to_heal(cluster) {
            args.push("--no-power-cycle".into());
        }
        let log = self.dir.cell_dir(cell).join("heal.log");
        let healed =
            child::run(&args, &log, wait + HEAL_TIMEOUT, self.settings.holds.claimant(), || {
                self.level()
            });
        let exit = healed.map_err(io_failure("start deposed for", &log))?;
        if !matches!(exit, ChildExit::Code(exit::VALID)) {
            self.settings.holds.note_failure_to_heal(cluster);
        }
        Ok(())
    }

    fn spawn(&self, cell: &Cell, args: &[String], run_dir: &Path) -> Result<ChildExit, Failure> {
        child::run(
            args,
            &run_dir.with_extension("log"),
            cell.timeout,
            self.settings.holds.claimant(),
            || self.level(),
        )
        .map_err(io_failure("start deposed for", run_dir))
    }

    /// Writes the record of an attempt that has ended.
    fn record(&self, cell: &Cell, run_dir: &Path, exit: Option<ChildExit>) -> Result<(), Failure> {
        let run = RunDir::open(run_dir);
        let error = match run.as_ref().and_then(|run| run.record().ok()).map(|record| record.ending)
        {
            Some(
                Ending::Infrastructure { reason }
                | Ending::Client { reason }
                | Ending::Bug { reason },
            ) => reason,
            _ if matches!(exit, Some(ChildExit::Code(..=exit::UNKNOWN))) => String::new(),
            _ => {
                let log = fs::read_to_string(run_dir.with_extension("log")).unwrap_or_default();
                let message = log.lines().rev().find_map(|line| line.strip_prefix("deposed: "));
                message.unwrap_or("the run failed: see its log").into()
            }
        };
        // The history of a run that was killed may still show a violation.
        if run.is_some_and(|run| run.history().exists()) && summarize(run_dir).is_none() {
            if self.level() != InterruptLevel::None {
                return Ok(());
            }
            self.spawn(cell, &["check".into(), run_dir.display().to_string()], run_dir)?;
        }
        let error = error.chars().take(300).collect();
        let run = summarize(run_dir).map(|(_, summary)| summary);
        write_json(&run_dir.with_extension("json"), &Attempt { exit, error, run })
    }

    /// Waits for a free cluster, avoiding those on which the cell has failed unless that is all of them.
    fn lease_cluster(&self, failed: &[&PathBuf]) -> Result<Option<(&PathBuf, File)>, Failure> {
        let pool = &self.settings.clusters;
        if pool.is_empty() {
            return Ok(None);
        }
        let all_failed = pool.iter().all(|file| failed.contains(&file));
        self.wait_for(|| {
            for (index, file) in
                pool.iter().enumerate().filter(|(_, file)| all_failed || !failed.contains(file))
            {
                if let Some(lock) = try_lock(&self.lease_file(index))? {
                    return Ok(Some((file, lock)));
                }
            }
            Ok(None)
        })
    }

    /// Polls until there is a value, or returns `None` if the suite has to stop.
    fn wait_for<T>(
        &self,
        poll: impl Fn() -> Result<Option<T>, Failure>,
    ) -> Result<Option<T>, Failure> {
        while self.level() == InterruptLevel::None {
            if let Some(value) = poll()? {
                return Ok(Some(value));
            }
            thread::sleep(Duration::from_millis(200));
        }
        Ok(None)
    }

    /// Whether the suite is still going, and an attempt at the cell fits into the time budget.
    pub(super) fn may_start(&self, cell: &Cell) -> bool {
        let fits =
            self.settings.assured.contains(&cell.number) || self.has_time_for(cell.estimate());
        self.level() == InterruptLevel::None && fits
    }

    pub(crate) fn has_time_for(&self, duration: Duration) -> bool {
        self.settings.deadline.is_none_or(|deadline| Utc::now() + duration < deadline)
    }

    /// The level at which to stop, because of a signal, the time budget or the disk.
    pub(super) fn level(&self) -> InterruptLevel {
        let disk = nix::sys::statvfs::statvfs(&self.dir.path);
        let free = disk
            .map_or(u64::MAX, |disk| disk.blocks_available().saturating_mul(disk.fragment_size()));
        if free < self.settings.min_free_bytes && self.interrupt.by().is_none() {
            self.interrupt.raise("a nearly full disk (see `deposed prune` and --min-free)");
        }
        self.interrupt.level().max(if self.has_time_for(Duration::ZERO) {
            InterruptLevel::None
        } else {
            InterruptLevel::Stop
        })
    }
}
