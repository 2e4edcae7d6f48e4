//! Lists stored runs, and selects those that a retention policy deletes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use deposed_analysis::FindingRecord;
use deposed_analysis::nightly::TestedConfig;
use deposed_checkers::Verdict;

use super::attempt::summarize;
use super::publish::Archive;
use crate::Failure;
use crate::run_dir::{RunDir, io_failure};

/// A run directory, whether or not it belongs to a suite.
#[derive(Debug)]
pub(crate) struct StoredRun {
    pub(crate) created: DateTime<Utc>,
    pub(crate) subject: TestedConfig,
    /// `None` if the run was never checked.
    pub(crate) verdict: Option<Verdict>,
    pub(crate) findings: Vec<FindingRecord>,
    pub(crate) path: PathBuf,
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
            Some(Self {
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
    pub(crate) fn delete(&self) -> Result<(), Failure> {
        // The lock is released first, because NFS cannot remove a directory with an open file.
        self.lock()?;
        fs::remove_dir_all(&self.path).map_err(io_failure("delete", &self.path))
    }
}

/// A run that exceeds the limits.
pub(crate) struct Candidate {
    pub(crate) run: StoredRun,
    pub(crate) bytes: u64,
    /// The reason to keep it nevertheless.
    pub(crate) kept: Option<&'static str>,
}

/// Selects the runs created before `cutoff`, then the oldest others until the rest fit into
/// `max_bytes`. Also returns the size of the runs that would remain.
pub(crate) fn select(
    results: &Path,
    cutoff: Option<DateTime<Utc>>,
    max_bytes: Option<u64>,
    warn: &dyn Fn(&str),
) -> (Vec<Candidate>, u64) {
    let results = &results.canonicalize().unwrap_or_else(|_| results.into());
    let runs = StoredRun::all(results);
    let evidence = evidence(results, &runs, warn);
    let sizes: Vec<u64> = runs.iter().map(|run| size(&run.path)).collect();
    let (mut candidates, mut total) = (Vec::new(), sizes.iter().sum());
    for (run, bytes) in runs.into_iter().zip(sizes) {
        if cutoff.is_none_or(|cutoff| run.created >= cutoff)
            && max_bytes.is_none_or(|max| total <= max)
        {
            break;
        }
        let mut parents = run.path.ancestors();
        let kept = if evidence.contains(&run.path) {
            Some("first or latest evidence of a finding")
        } else if parents.any(|dir| dir.join(".keep").exists()) {
            Some("pinned by a .keep file")
        } else if run.verdict.is_none() && run.path.join("results.json").exists() {
            Some("its results are unreadable")
        } else if !RunDir::all(&run.path).is_empty() {
            Some("it contains another run")
        } else if run.lock().is_err() {
            Some("in use")
        } else if run.path.with_extension("log").exists()
            && !run.path.with_extension("json").exists()
        {
            Some("its suite has not recorded the result")
        } else {
            total -= bytes;
            None
        };
        candidates.push(Candidate { run, bytes, kept });
    }
    (candidates, total)
}

/// The first and latest run of every signature, overall and within each suite.
fn evidence(results: &Path, runs: &[StoredRun], warn: &dyn Fn(&str)) -> BTreeSet<PathBuf> {
    let mut ends = BTreeMap::new();
    for run in runs {
        for found in &run.findings {
            let signature = (&run.subject, &found.signature, found.is_violation());
            ends.entry(signature).or_insert([&run.path; 2])[1] = &run.path;
        }
    }
    let archive = Archive::load(results, warn);
    let sightings = archive
        .triage()
        .into_iter()
        .flat_map(|suite| suite.findings)
        .flat_map(|f| [f.first, f.first_bad, f.last]);
    let linked = sightings
        .filter_map(|seen| Some(results.join(seen.cell.link.as_ref()?).parent()?.to_owned()));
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
