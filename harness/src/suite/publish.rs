//! Writes the summaries, the dashboard and the metrics.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use chrono::Utc;
use deposed_analysis::nightly::{KnownIssue, Night, Triage, assign_scopes, reopen_known_issues};
use deposed_report::dashboard::{dashboard, junit, markdown, metrics};

use super::night::{SUITES_DIR, SuiteDir};
use crate::Failure;
use crate::run_dir::{write, write_json};

/// The nights of all suites in a results directory.
pub(crate) struct Archive {
    /// By suite, oldest first.
    nights: BTreeMap<String, Vec<Night>>,
}

impl Archive {
    /// Reads all executions.
    pub(crate) fn load(results: &Path, warn: &dyn Fn(&str)) -> Self {
        let mut nights: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for dir in SuiteDir::all(&results.join(SUITES_DIR), warn) {
            nights.entry(dir.manifest.name.clone()).or_default().push(dir.night());
        }
        nights.values_mut().for_each(|nights| reopen_known_issues(nights));
        Self { nights }
    }

    /// Gives the marks of a new night their scopes. All suites count, or a selection would begin without any.
    pub(crate) fn assign_scopes(self, issues: &mut [KnownIssue]) {
        let mut nights = Vec::from_iter(self.nights.into_values().flatten());
        nights.sort_by_key(|night| night.started);
        assign_scopes(issues, &nights);
    }

    pub(crate) fn triage(&self) -> Vec<Triage<'_>> {
        self.nights.values().filter_map(|nights| Triage::new(nights)).collect()
    }
}

/// Reads the executions of one suite, oldest first, each with its results.
pub(crate) fn load_suite(
    results: &Path,
    name: &str,
    warn: &dyn Fn(&str),
) -> (Vec<SuiteDir>, Vec<Night>) {
    let dirs = SuiteDir::all(&results.join(SUITES_DIR).join(name), warn);
    let mut nights = Vec::from_iter(dirs.iter().map(SuiteDir::night));
    reopen_known_issues(&mut nights);
    (dirs, nights)
}

/// Writes the metrics and the dashboard. Returns the path of the latter, or `None` if there is nothing to show.
pub(crate) fn write_dashboard(
    results: &Path,
    warn: &dyn Fn(&str),
) -> Result<Option<PathBuf>, Failure> {
    // Without the lock, a slow writer could replace a newer page with what it read earlier. The
    // page is still worth writing on a file system that cannot lock a directory.
    let _lock = File::open(results.join(SUITES_DIR)).and_then(|dir| dir.lock().map(|()| dir));
    let path = results.join("dashboard.html");
    let archive = Archive::load(results, warn);
    match &archive.triage()[..] {
        [] => Ok(None),
        suites => {
            let exported = write(&results.join("metrics.prom"), &metrics(suites, Utc::now()));
            write(&path, &dashboard(suites, Utc::now())).and(exported).map(|()| Some(path))
        }
    }
}

/// Writes the summaries of the execution in `dir`, which is the latest night of `triage`.
pub(crate) fn write_summaries(dir: &SuiteDir, triage: &Triage<'_>) -> Result<(), Failure> {
    write_json(&dir.path.join("summary.json"), triage.latest)?;
    write(&dir.path.join("summary.md"), &markdown(triage))?;
    write(&dir.path.join("junit.xml"), &junit(triage))
}
