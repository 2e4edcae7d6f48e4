//! The workers, which carry out the trials that a strategy chooses.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use chrono::Utc;
use deposed_agent::claim::Claimant;
use deposed_core::OrchestratorKind;

use super::admission::{Admission, labs_that_fit};
use super::child::{self, GRACE};
use super::dir::{CampaignDir, OpenTrial, is_locked};
use super::pool::{Lease, Pool};
use super::strategy::{Assignment, Kind, Strategy, ensure_not_failing};
use super::task::{Input, Settings, Task};
use super::trial::Exit;
use super::{CampaignEvent, Campaigns, slurm};
use crate::Failure;
use crate::cluster::Hosts;
use crate::interrupt::InterruptLevel;
use crate::plan::{Keep, Plan};
use crate::run_dir::{RunDir, io_failure, read_json};

/// The pause of a worker that has to wait for another's trial, or for hosts.
const IDLE: Duration = Duration::from_secs(1);
/// The time in which hosts must boot and be healed, or a history be checked.
const CHORE_TIMEOUT: Duration = Duration::from_mins(20);
const DEFAULT_MIN_FREE_BYTES: u64 = 1 << 30;
/// The trials that a core carries for the lightest stores.
const JOBS_PER_CORE_MAX: f64 = 3.0;

/// The number of labs on this machine, if the user sets none.
#[derive(Clone, Copy)]
pub(crate) enum Jobs {
    One,
    /// So many for each core at first, and then as many as the machine [admits](super::admission) of labs with
    /// this orchestrator.
    PerCore(usize, Option<OrchestratorKind>),
}

/// The executor of one command's campaigns.
pub(crate) struct Engine<'a> {
    pub(crate) campaigns: &'a Campaigns,
    /// Empty means labs.
    pub(crate) clusters: Vec<Hosts>,
    pub(crate) settings: Settings,
    pool: Mutex<Pool>,
}

/// The result of a worker's turn.
enum Turn {
    Run(Box<OpenTrial>, Option<Lease>),
    Wait,
    Over,
}

impl<'a> Engine<'a> {
    pub(crate) fn new(
        campaigns: &'a Campaigns,
        clusters: Vec<Hosts>,
        claimant: Claimant,
    ) -> Result<Self, Failure> {
        let pool = Mutex::new(Pool::new(&clusters, &claimant)?);
        let settings = Settings {
            claimant,
            secret_options: Vec::new(),
            heals: false,
            may_power_cycle: false,
            keep: Keep::Never,
            keep_for: Keep::DEFAULT_TIME,
        };
        Ok(Self { campaigns, clusters, settings, pool })
    }

    /// Runs trials until the strategy has no more, or the campaign is interrupted. `watch` sees the directory twice
    /// a second, and at the end. The directory must be locked.
    ///
    /// # Errors
    /// If the strategy gives up, no hosts become free, or the workers fail.
    pub(crate) fn run<S: Strategy>(
        &self,
        dir: &mut CampaignDir<S>,
        jobs: Jobs,
        mut watch: impl FnMut(&CampaignDir<S>),
    ) -> Result<(), Failure> {
        dir.save()?;
        (self.campaigns.listener)(CampaignEvent::Started);
        let all = &Vec::from_iter(0..dir.records.len());
        let (count, per_core) = match (self.campaigns.job_limit(&self.clusters), jobs) {
            (None, Jobs::PerCore(first, kind)) => {
                (labs_that_fit(JOBS_PER_CORE_MAX, kind), Some(first))
            }
            (limit, _) => (limit.unwrap_or(1), None),
        };
        let start = &dir.clone();
        let ended: Result<(), Failure> = thread::scope(|scope| {
            let mut workers = Vec::new();
            if self.campaigns.uses_slurm() {
                workers.push(scope.spawn(|| slurm::run(self, start.clone())));
            } else {
                let work = move || self.work(start.clone(), all, per_core);
                workers.extend((0..count).map(|_| scope.spawn(work)));
            }
            while !workers.iter().all(|worker| worker.is_finished()) {
                thread::sleep(IDLE / 2);
                // A record that cannot be read is reported by the workers.
                let _ = dir.refresh();
                watch(dir);
            }
            workers.into_iter().try_for_each(|worker| worker.join().expect("a worker has panicked"))
        });
        let settled = self.settle_orphans(dir, all);
        watch(dir);
        (self.campaigns.listener)(CampaignEvent::Ended);
        ended.and(settled)
    }

    /// Is one worker for some series. With `per_core`, it starts a trial only if this machine has room for it.
    pub(crate) fn work<S: Strategy>(
        &self,
        mut dir: CampaignDir<S>,
        series: &[usize],
        per_core: Option<usize>,
    ) -> Result<(), Failure> {
        let mut admission = per_core.map(Admission::per_core);
        while self.level(&dir.path) == InterruptLevel::None {
            self.settle_orphans(&mut dir, series)?;
            match self.take_turn(&mut dir, series, &mut admission)? {
                Turn::Run(trial, lease) => {
                    let start = Instant::now();
                    let cluster = lease.as_ref().map(|lease| lease.cluster);
                    let exit = self.carry_out(&dir, &trial, cluster).unwrap_or_else(Exit::from);
                    self.finish(&dir, *trial, exit, start.elapsed(), cluster)?;
                }
                Turn::Wait => {
                    admission.iter_mut().for_each(Admission::release);
                    thread::sleep(IDLE);
                }
                Turn::Over => break,
            }
        }
        Ok(())
    }

    /// Chooses a trial and its place, and records its start.
    fn take_turn<S: Strategy>(
        &self,
        dir: &mut CampaignDir<S>,
        own: &[usize],
        admission: &mut Option<Admission>,
    ) -> Result<Turn, Failure> {
        let _turn = dir.take_turn()?;
        let running = Vec::from_iter(own.iter().flat_map(|&series| dir.running(series)));
        if admission.as_mut().is_some_and(|admission| !admission.has_room(&running)) {
            return Ok(Turn::Wait);
        }
        for &series in own {
            let next = dir.next(series);
            // A trial that is still running may show that there is no reason to give up.
            if next.is_err() && !running.is_empty() {
                break;
            }
            let Some(trial) = next? else { continue };
            let lease = self.lease(dir, series)?;
            if lease.is_none() && !self.clusters.is_empty() {
                return Ok(Turn::Wait);
            }
            return Ok(Turn::Run(dir.begin(series, trial)?.into(), lease));
        }
        // The last cell of a suite may take hours. Other strategies go on as soon as a trial has ended.
        if S::KIND == Kind::Suite && !running.is_empty() {
            self.pool().release_idle(&dir.path);
        }
        Ok(if running.is_empty() { Turn::Over } else { Turn::Wait })
    }

    fn lease<S: Strategy>(
        &self,
        dir: &CampaignDir<S>,
        series: usize,
    ) -> Result<Option<Lease>, Failure> {
        if self.clusters.is_empty() {
            return Ok(None);
        }
        let keeps_failing = |cluster: usize| {
            let mut outcomes =
                Vec::from_iter(dir.records[series].iter().flat_map(|record| &record.outcome));
            outcomes.retain(|outcome| outcome.cluster == Some(self.file_of(cluster)));
            ensure_not_failing(&outcomes, S::failures_per_cluster(series)).is_err()
        };
        let is_late = dir.remaining().is_zero();
        self.pool().lease(&dir.path, keeps_failing, is_late, |line| self.campaigns.note(line))
    }

    fn carry_out<S: Strategy>(
        &self,
        dir: &CampaignDir<S>,
        trial: &OpenTrial,
        cluster: Option<usize>,
    ) -> Result<Exit, Failure> {
        let Assignment { task, delay, timeout, deadline } =
            dir.manifest.assign(trial.series, &trial.record, &dir.records)?;
        let level = || {
            let is_late = deadline.is_some_and(|deadline| Utc::now() >= deadline);
            self.level(&dir.path).max(if is_late {
                InterruptLevel::Stop
            } else {
                InterruptLevel::None
            })
        };
        let run = |input: &Input, log: &Path, timeout| {
            child::run(input, log, timeout, level).map_err(io_failure("start deposed for", log))
        };
        wait_while(delay, || level() == InterruptLevel::None);
        // A host that cannot be healed also fails the trial, which says why.
        if let Some(cluster) = cluster.filter(|_| self.settings.heals) {
            let list = dir.removal_list(trial.series, trial.record.number);
            let mut input = self.input(Task::Heal { list }, &trial.dir, [cluster]);
            input.settings.may_power_cycle &= !self.pool().is_unhealed[cluster];
            let exit = run(&input, &trial.dir.with_file_name("heal.log"), CHORE_TIMEOUT)?;
            self.pool().is_unhealed[cluster] |= exit != Exit::Done;
        }
        run(&self.input(task, &trial.dir, cluster), &trial.dir.with_extension("log"), timeout)
    }

    /// Records the end of the trials whose workers have died.
    pub(crate) fn settle_orphans<S: Strategy>(
        &self,
        dir: &mut CampaignDir<S>,
        series: &[usize],
    ) -> Result<(), Failure> {
        dir.refresh()?;
        for &series in series {
            for orphan in dir.adopt_orphans(series)? {
                // The child of a killed worker heals and checks before it exits.
                let is_alive = || is_locked(&orphan.dir.join(".lock"));
                wait_while(2 * GRACE, || is_alive() && self.campaigns.interrupt.by().is_none());
                // Before there is a directory, the file may be that of the healing.
                let exit =
                    read_json(&child::exit_file(&orphan.dir)).ok().filter(|_| orphan.dir.exists());
                self.finish(dir, orphan, exit.unwrap_or_default(), Duration::ZERO, None)?;
            }
        }
        dir.refresh()
    }

    fn finish<S: Strategy>(
        &self,
        dir: &CampaignDir<S>,
        trial: OpenTrial,
        exit: Exit,
        took: Duration,
        cluster: Option<usize>,
    ) -> Result<(), Failure> {
        // The history of a run that was killed may still show a violation.
        let is_unchecked = |run: RunDir| run.history().exists() && run.results().is_err();
        if RunDir::open(&trial.dir).is_some_and(is_unchecked) {
            let log = &trial.dir.with_extension("log");
            let input = self.input(Task::Check, &trial.dir, None);
            let level = || self.campaigns.interrupt.level();
            child::run(&input, log, CHORE_TIMEOUT, level)
                .map_err(io_failure("start deposed for", log))?;
            if level() != InterruptLevel::None {
                // The next execution adopts it.
                return Ok(());
            }
        }
        dir.finish(trial, exit, took, cluster.map(|cluster| self.file_of(cluster)))
    }

    /// Returns the input of a child that has some clusters, or else one lab.
    pub(crate) fn input(
        &self,
        task: Task,
        dir: &Path,
        clusters: impl IntoIterator<Item = usize>,
    ) -> Input {
        let Campaigns { results, places, .. } = self.campaigns;
        let mut places = places.clone();
        places.hosts.cluster = clusters.into_iter().map(|cluster| self.file_of(cluster)).collect();
        (places.jobs, places.executor) = (1.try_into().ok(), None);
        if !matches!(task, Task::Work { .. }) {
            // This process watches the disk. A second interrupt would make the child skip its checks.
            places.min_free = Some(0);
        }
        let results = results.canonicalize().unwrap_or(results.clone());
        Input { task, dir: dir.into(), results, places, settings: self.settings.clone() }
    }

    fn file_of(&self, cluster: usize) -> PathBuf {
        (&self.clusters[cluster].plan.origin).into()
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the level at which to stop, because of a signal or of the disk that holds `dir`.
    pub(super) fn level(&self, dir: &Path) -> InterruptLevel {
        let Campaigns { interrupt, places, .. } = self.campaigns;
        let disk = nix::sys::statvfs::statvfs(dir);
        let free = disk
            .map_or(u64::MAX, |disk| disk.blocks_available().saturating_mul(disk.fragment_size()));
        if free < places.min_free.unwrap_or(DEFAULT_MIN_FREE_BYTES) && interrupt.by().is_none() {
            interrupt.raise("a nearly full disk (see `deposed prune` and --min-free)");
        }
        interrupt.level()
    }
}

impl Campaigns {
    /// Estimates the number of trials at a time, given how many a core carries.
    pub(crate) fn expected_jobs(&self, pool: &[Hosts], per_core: f64, plan: &Plan) -> usize {
        let labs = labs_that_fit(per_core, plan.system.orchestrator);
        self.job_limit(pool).unwrap_or(if self.uses_slurm() { 1 } else { labs })
    }
}

fn wait_while(limit: Duration, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while start.elapsed() < limit && condition() {
        thread::sleep(IDLE / 5);
    }
}
