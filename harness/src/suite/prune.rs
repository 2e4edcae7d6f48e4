//! Lists stored runs and cached builds, and selects those that a retention policy deletes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use chrono::{DateTime, TimeDelta, Utc};
use deposed_analysis::FindingSummary;
use deposed_analysis::nightly::{CellStatus, Sighting, TestedConfig};
use deposed_checkers::Verdict;
use deposed_workloads::CachedBuild;

use super::publish::Archive;
use super::record::summarize;
use crate::Failure;
use crate::campaign::trial::Record;
use crate::run_dir::{RunDir, foreign_files, io_failure, read_json};

/// The time after its last use for which a build may be in use by a run with another results directory.
const BUILD_IN_USE: TimeDelta = TimeDelta::days(1);

/// A run directory, whether or not it belongs to a suite.
#[derive(Debug)]
pub(crate) struct StoredRun {
    pub(crate) created: DateTime<Utc>,
    pub(crate) subject: TestedConfig,
    /// `None` if the run was never checked.
    pub(crate) verdict: Option<Verdict>,
    pub(crate) findings: Vec<FindingSummary>,
    pub(crate) path: PathBuf,
    /// The directories of the builds and images that it tested.
    builds: Vec<PathBuf>,
}

impl StoredRun {
    /// Lists the directories below `results` that a run created, oldest first.
    pub(crate) fn all(results: &Path) -> Vec<Self> {
        let read = |dir: &RunDir| {
            // A directory into which the user has copied a plan is not a run.
            let plan = dir
                .plan()
                .ok()
                .filter(|plan| !plan.id.is_empty() && dir.file("status").is_file())?;
            let (verdict, summary) = summarize(dir.path()).unzip();
            let summary = summary.unwrap_or_default();
            let upgrade = plan.system.upgrade.iter().flat_map(|upgrade| &upgrade.build);
            let builds = plan.system.build.iter().chain(plan.system.other_images.values());
            Some(Self {
                builds: builds.chain(upgrade).map(|build| build.dir.clone()).collect(),
                created: plan.created,
                subject: TestedConfig {
                    system: plan.system.name,
                    workload: plan.workload.name,
                    set: plan.system.set,
                },
                verdict,
                findings: summary.findings,
                path: dir.path().into(),
            })
        };
        let mut runs: Vec<_> = RunDir::all(results).iter().filter_map(read).collect();
        runs.sort_by_key(|run| run.created);
        runs
    }

    fn lock(&self) -> Result<Option<fs::File>, Failure> {
        RunDir::open(&self.path).map(|dir| dir.lock()).transpose()
    }

    /// Deletes the directory, unless it is in use.
    fn delete(&self) -> Result<(), Failure> {
        // The lock is released first, because NFS cannot remove a directory with an open file.
        self.lock()?;
        // The user may have added a file since the plan was shown.
        if let Some(reason) = self.files_of_others() {
            return Err(Failure::infrastructure(anyhow!(
                "{} is kept: {reason}",
                self.path.display()
            )));
        }
        fs::remove_dir_all(&self.path).map_err(io_failure("delete", &self.path))?;
        // Of a trial only the record stays.
        if self.trial_record().is_some() {
            let _ = fs::remove_file(self.path.with_extension("log"));
        }
        Ok(())
    }

    /// Reads the record that the run has if it is the trial of a campaign.
    fn trial_record(&self) -> Option<Record> {
        read_json(&self.path.with_extension("json")).ok()
    }

    /// Returns the reason to keep the run although it exceeds the limits, if there is one.
    fn reason_to_keep(&self, evidence: &BTreeSet<PathBuf>) -> Option<String> {
        self.need_for(evidence).map(Into::into).or_else(|| self.files_of_others())
    }

    /// Says why the directory may hold something of the user's, if it does.
    fn files_of_others(&self) -> Option<String> {
        match foreign_files(&self.path) {
            None => Some("it has no list of deposed's own files; delete it by hand".into()),
            Some(files) => files
                .first()
                .map(|file| format!("it holds {}, which deposed did not write", file.display())),
        }
    }

    /// Says what the run is still needed for, if anything.
    fn need_for(&self, evidence: &BTreeSet<PathBuf>) -> Option<&'static str> {
        if evidence.contains(&self.path) {
            Some("first or latest evidence of a finding")
        } else if self.path.ancestors().any(|dir| dir.join(".keep").exists()) {
            Some("pinned by a .keep file")
        } else if self.verdict.is_none() && self.path.join("results.json").exists() {
            Some("its results are unreadable")
        } else if !RunDir::all(&self.path).is_empty() {
            Some("it contains another run")
        } else if self.lock().is_err() {
            Some("in use")
        } else if self.trial_record().is_some_and(|record| record.outcome.is_none()) {
            Some("its campaign has not recorded the result")
        } else {
            None
        }
    }
}

/// Something that can be deleted.
pub(crate) enum Stored {
    Run(StoredRun),
    Build(CachedBuild),
}

impl Stored {
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Run(run) => &run.path,
            Self::Build(build) => &build.dir,
        }
    }

    pub(crate) fn delete(&self) -> Result<(), Failure> {
        match self {
            Self::Run(run) => run.delete(),
            Self::Build(build) => build.delete().map_err(io_failure("delete", &build.dir)),
        }
    }

    /// The time at which a run began, or at which a build was last used.
    fn time(&self) -> DateTime<Utc> {
        match self {
            Self::Run(run) => run.created,
            Self::Build(build) => build.used.into(),
        }
    }
}

/// A run or a build that exceeds the limits.
pub(crate) struct Candidate {
    pub(crate) stored: Stored,
    pub(crate) bytes: u64,
    /// The reason to keep it nevertheless.
    pub(crate) kept: Option<String>,
}

/// The bytes that would remain.
pub(crate) struct Usage {
    /// The whole results directory, with the records of nights and all else that is never deleted.
    pub(crate) results: u64,
    /// The cached builds and images.
    pub(crate) cache: u64,
}

/// Selects the runs and builds from before `cutoff`, then the oldest others until the results and the
/// cache together fit into `max_bytes`.
pub(crate) fn select(
    results: &Path,
    cutoff: Option<DateTime<Utc>>,
    max_bytes: Option<u64>,
    warn: &dyn Fn(&str),
) -> (Vec<Candidate>, Usage) {
    let results = &results.canonicalize().unwrap_or_else(|_| results.into());
    let runs = StoredRun::all(results);
    // Another user's cache does not count towards the size either, or this user's runs would pay for it.
    let mut builds = CachedBuild::all();
    builds.retain(CachedBuild::is_deletable);
    let evidence = evidence(results, &runs, warn);
    let cache = builds.iter().map(|build| size(&build.dir)).sum();
    let mut usage = Usage { results: size(results), cache };
    let mut users = BTreeMap::<PathBuf, usize>::new();
    for dir in runs.iter().flat_map(|run| &run.builds) {
        *users.entry(dir.clone()).or_default() += 1;
    }
    let mut all = Vec::from_iter(runs.into_iter().map(Stored::Run));
    all.extend(builds.into_iter().map(Stored::Build));
    // A build comes after the runs that tested it.
    all.sort_by_key(|stored| match stored {
        Stored::Run(_) => stored.time(),
        Stored::Build(_) => stored.time() + BUILD_IN_USE,
    });
    let mut candidates = Vec::new();
    for stored in all {
        let is_old = cutoff.is_some_and(|cutoff| stored.time() < cutoff);
        if !is_old && max_bytes.is_none_or(|max| usage.results + usage.cache <= max) {
            continue;
        }
        let kept = match &stored {
            Stored::Run(run) => run.reason_to_keep(&evidence),
            Stored::Build(build) if users.get(&build.dir) > Some(&0) => {
                Some("a run that is kept tested it".into())
            }
            Stored::Build(_) if stored.time() + BUILD_IN_USE > Utc::now() => {
                Some("it may be in use".into())
            }
            Stored::Build(_) => None,
        };
        let bytes = size(stored.path());
        match (&stored, &kept) {
            (_, Some(_)) => {}
            (Stored::Build(_), None) => usage.cache = usage.cache.saturating_sub(bytes),
            (Stored::Run(run), None) => {
                usage.results = usage.results.saturating_sub(bytes);
                run.builds.iter().for_each(|dir| *users.entry(dir.clone()).or_default() -= 1);
            }
        }
        candidates.push(Candidate { stored, bytes, kept });
    }
    (candidates, usage)
}

/// The first and latest run of every signature, overall and within each suite, and the latest failure of
/// every cell that failed without a finding.
fn evidence(results: &Path, runs: &[StoredRun], warn: &dyn Fn(&str)) -> BTreeSet<PathBuf> {
    let mut ends = BTreeMap::new();
    for run in runs {
        for found in &run.findings {
            let signature = (&run.subject, &found.signature, found.is_violation());
            ends.entry(signature).or_insert([&run.path; 2])[1] = &run.path;
        }
    }
    let archive = Archive::load(results, warn);
    let mut links = Vec::new();
    for suite in archive.triage() {
        links.extend(suite.findings.iter().flat_map(|finding| {
            [finding.first, finding.first_bad, finding.last].map(Sighting::link)
        }));
        let all = suite.nights.iter().flat_map(|night| &night.cells);
        let failed =
            all.filter(|cell| cell.status >= CellStatus::Missed && cell.unexpected.is_empty());
        let latest = BTreeMap::from_iter(failed.map(|cell| (&cell.name, cell.link.as_deref())));
        links.extend(latest.into_values());
    }
    let linked =
        links.into_iter().filter_map(|link| Some(results.join(link?).parent()?.to_owned()));
    linked.chain(ends.into_values().flatten().cloned()).collect()
}

/// The total size of the files below a directory, without following symbolic links.
fn size(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .flat_map(|entry| {
            entry
                .metadata()
                .map(|file| if file.is_dir() { size(&entry.path()) } else { file.len() })
        })
        .sum()
}
