//! The directory of a campaign, `<UTC time>-<id>/`, with its manifest and a folder for each series of trials.
//!
//! Trial `N` has its run directory in `N/`, its output in `N.log` and its [`Record`] in `N.json`. While it runs,
//! its worker holds a lock on `N.lock`, so the trials of a dead worker can be told.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use deposed_analysis::RunSummary;

use super::Campaigns;
use super::strategy::{Clock, Strategy};
use super::trial::{End, Exit, Outcome, Purpose, Record, Trial};
use crate::Failure;
use crate::run_dir::{
    RunDir, UserOwned, ensure_self_contained, io_failure, link_latest, note_own_file, passed_over,
    read_record, write, write_json,
};

/// The start of the name of a campaign's directory.
pub(crate) const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%SZ";

/// One campaign on disk.
#[derive(Clone)]
pub(crate) struct CampaignDir<S> {
    pub(crate) path: PathBuf,
    pub(crate) manifest: S,
    /// The trials of each series as of the last [`Self::refresh`].
    pub(crate) records: Vec<Vec<Record>>,
    folders: Vec<PathBuf>,
}

/// A trial whose end this process has to record.
pub(super) struct OpenTrial {
    pub(super) series: usize,
    pub(super) record: Record,
    pub(super) dir: PathBuf,
    _lock: File,
}

impl<S: Strategy> CampaignDir<S> {
    pub(crate) fn new(path: PathBuf, manifest: S) -> Self {
        let folders = Vec::from_iter(manifest.series().iter().map(|name| path.join(name)));
        Self { path, manifest, records: vec![Vec::new(); folders.len()], folders }
    }

    pub(crate) fn name(manifest: &S) -> String {
        let (started, id) = manifest.identity();
        format!("{}-{}", started.format(TIME_FORMAT), slug(id))
    }

    /// Starts a campaign in a new directory below `parent`, which becomes its `latest`.
    pub(crate) fn create(parent: &Path, manifest: S) -> Result<Self, Failure> {
        let name = Self::name(&manifest);
        let dir = Self::create_at(&parent.join(&name), manifest)?;
        link_latest(parent, name.as_ref()).map(|()| dir)
    }

    pub(crate) fn create_at(path: &Path, manifest: S) -> Result<Self, Failure> {
        if path.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Failure::usage(anyhow!("{} is not empty", path.display())));
        }
        let created = fs::create_dir_all(path).and_then(|()| path.canonicalize());
        let dir = Self::new(created.map_err(io_failure("create", path))?, manifest);
        dir.save().map(|()| dir)
    }

    /// Reads the manifest, but not yet the records.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let manifest = read_record(&path.join(S::FILE), S::SCHEMA)?;
        Ok(Self::new(path.canonicalize().map_err(io_failure("open", path))?, manifest))
    }

    pub(crate) fn save(&self) -> Result<(), Failure> {
        write_json(&self.path.join(S::FILE), &self.manifest)
    }

    /// Finds the newest wanted campaign in `parent`. Also returns the error of each that could not be read.
    pub(crate) fn newest(
        parent: &Path,
        is_wanted: impl Fn(&S) -> bool,
    ) -> (Option<Self>, Vec<Failure>) {
        let mut wanted = Vec::new();
        let mut unreadable = Vec::new();
        for path in fs::read_dir(parent).into_iter().flatten().flatten().map(|entry| entry.path()) {
            if !path.ends_with("latest") && path.join(S::FILE).exists() {
                match Self::open(&path) {
                    Ok(dir) => wanted.extend(is_wanted(&dir.manifest).then_some(dir)),
                    Err(error) => unreadable.push(error),
                }
            }
        }
        (wanted.into_iter().max_by_key(|dir| dir.manifest.identity().0), unreadable)
    }

    /// Finds the campaign for `--resume`, which `wanted` describes. It may come from elsewhere, so the caller must
    /// replace what its manifest would have the workers run.
    pub(crate) fn reopen(
        campaigns: &Campaigns,
        parent: &Path,
        wanted: &str,
        is_wanted: impl Fn(&S) -> bool,
    ) -> Result<Self, Failure> {
        let (found, unreadable) = Self::newest(parent, is_wanted);
        let remark = passed_over(&unreadable);
        let missing = || anyhow!("nothing to resume: {} has no {wanted}{remark}", parent.display());
        let dir = found.ok_or_else(missing).map_err(Failure::nothing_selected)?;
        campaigns.note(&format!("resuming {}{remark}", dir.path.display()));
        Ok(dir)
    }

    /// Locks the campaign against a second execution, and reads its records. It is about to be written to, so one
    /// with links to the outside is refused.
    pub(crate) fn lock(&mut self) -> Result<(File, UserOwned), Failure> {
        ensure_self_contained(&self.path)?;
        // A process that writes the dashboard holds the lock for an instant, to test it.
        for _ in 0..5 {
            if let Some(lock) = try_lock(&self.path.join(".lock"))? {
                self.refresh()?;
                return Ok((lock, UserOwned::new(&self.path)));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Err(Failure::infrastructure(anyhow!("{} is still running", self.path.display())))
    }

    /// Reads the records that are new, or whose trials have ended.
    pub(crate) fn refresh(&mut self) -> Result<(), Failure> {
        for series in 0..self.folders.len() {
            for index in 0.. {
                let dir = self.trial_dir(series, index + 1);
                let read = || self.manifest.read(&dir, index + 1);
                match self.records[series].get_mut(index) {
                    Some(record) if record.outcome.is_some() => {}
                    Some(_) if is_locked(&dir.with_extension("lock")) => {}
                    Some(record) => *record = read()?,
                    None if dir.with_extension("json").exists() => {
                        self.records[series].push(read()?)
                    }
                    None => break,
                }
            }
        }
        Ok(())
    }

    pub(crate) fn trial_dir(&self, series: usize, number: usize) -> PathBuf {
        self.folders[series].join(format!("{number:00$}", S::DIGITS))
    }

    /// Returns the file that lists the stores which were removed from the hosts before a trial.
    pub(crate) fn removal_list(&self, series: usize, number: usize) -> PathBuf {
        self.folders[series].join(format!("removed-{number}.json"))
    }

    /// Lists the trials of a series whose end has not been recorded.
    pub(crate) fn running(&self, series: usize) -> impl Iterator<Item = &Record> {
        self.records[series].iter().filter(|record| record.outcome.is_none())
    }

    /// Asks the strategy for the next trial of a series.
    pub(crate) fn next(&self, series: usize) -> Result<Option<Trial>, Failure> {
        self.manifest.next(series, &self.records, self.remaining())
    }

    /// Returns the part of the budget that is left.
    pub(crate) fn remaining(&self) -> Duration {
        self.manifest.clock().map_or(Duration::MAX, Clock::remaining)
    }

    /// Waits until no other worker is choosing a trial, and brings the records up to date.
    pub(super) fn take_turn(&mut self) -> Result<File, Failure> {
        let path = self.path.join(".turn");
        let turn = File::create(&path).and_then(|file| file.lock().map(|()| file));
        let turn = turn.map_err(io_failure("lock", &path))?;
        self.refresh().map(|()| turn)
    }

    /// Records that a trial starts. It must be the caller's turn.
    pub(super) fn begin(&self, series: usize, trial: Trial) -> Result<OpenTrial, Failure> {
        let folder = &self.folders[series];
        fs::create_dir_all(folder).map_err(io_failure("create", folder))?;
        let record = Record { number: self.records[series].len() + 1, trial, outcome: None };
        let dir = self.trial_dir(series, record.number);
        let held = || Failure::infrastructure(anyhow!("{} is locked", dir.display()));
        let _lock = try_lock(&dir.with_extension("lock"))?.ok_or_else(held)?;
        write_json(&dir.with_extension("json"), &record)?;
        Ok(OpenTrial { series, record, dir, _lock })
    }

    /// Takes over the trials of a series whose workers have died.
    pub(super) fn adopt_orphans(&self, series: usize) -> Result<Vec<OpenTrial>, Failure> {
        let mut orphans = Vec::new();
        for &Record { number, .. } in self.running(series) {
            let dir = self.trial_dir(series, number);
            let Some(_lock) = try_lock(&dir.with_extension("lock"))? else { continue };
            // Its worker may have finished it since it was read.
            let record = self.manifest.read(&dir, number)?;
            if record.outcome.is_none() {
                orphans.push(OpenTrial { series, record, dir, _lock });
            }
        }
        Ok(orphans)
    }

    /// Records the end of a trial, and the steps that it took as `played.toml` in its run directory.
    pub(super) fn finish(
        &self,
        trial: OpenTrial,
        exit: Exit,
        took: Duration,
        cluster: Option<PathBuf>,
    ) -> Result<(), Failure> {
        let OpenTrial { series, mut record, dir, _lock } = trial;
        let results = RunDir::open(&dir).and_then(|run| run.results().ok());
        let mut outcome = Outcome::of(exit, results.as_ref());
        if self.is_other_build(series, record.trial.purpose, &outcome.run) {
            outcome = Outcome { end: End::OtherBuild, ..Outcome::default() };
        }
        let ended_after = self.manifest.clock().map(Clock::elapsed).unwrap_or_default();
        record.outcome = Some(Outcome { took, ended_after, cluster, ..outcome });
        let played = record.played().and_then(|played| played.within(0..usize::MAX, None));
        if let Some(text) = played.and_then(|scenario| toml::to_string(&scenario).ok()) {
            note_own_file(&dir, "played.toml");
            write(&dir.join("played.toml"), &text)?;
        }
        write_json(&dir.with_extension("json"), &record)?;
        for temporary in ["progress", "exit", "lock"] {
            let _ = fs::remove_file(dir.with_extension(temporary));
        }
        Ok(())
    }

    /// Packages are known only once they run, and may have been upgraded since the first trial. A suite reports
    /// that for the whole night, and a repetition counts a hit on any build.
    fn is_other_build(&self, series: usize, purpose: Purpose, run: &RunSummary) -> bool {
        let only_build = |run: &RunSummary| run.build.clone().filter(|_| run.upgraded_to.is_none());
        let alike = self.records[series]
            .iter()
            .filter(|record| record.trial.purpose.design() == purpose.design());
        let first = alike.filter_map(Record::checked_run).find_map(only_build);
        !matches!(purpose, Purpose::Cell | Purpose::Repetition)
            && first.zip(only_build(run)).is_some_and(|(first, own)| first != own)
    }
}

/// Takes an exclusive lock on a file, or returns `None` if it is held.
pub(super) fn try_lock(path: &Path) -> Result<Option<File>, Failure> {
    let file =
        File::options().create(true).append(true).open(path).map_err(io_failure("create", path))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(io_failure("lock", path)(error)),
    }
}

pub(crate) fn is_locked(path: &Path) -> bool {
    File::open(path)
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Reduces a name to characters that are safe in paths and URLs.
pub(crate) fn slug(name: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' };
    name.chars().take(100).map(safe).collect()
}
