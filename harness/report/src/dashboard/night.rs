//! The results of one execution of a suite.

use std::collections::BTreeMap;
use std::fmt;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

/// One execution of a suite.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Night {
    /// The suite's name.
    pub suite: String,
    /// The execution's directory, relative to the results directory.
    pub path: String,
    /// The time at which the cells were planned.
    pub started: DateTime<Utc>,
    /// One result for each planned cell, whether or not it ran.
    pub cells: Vec<CellResult>,
    /// The known issues that applied.
    pub known_issues: Vec<KnownIssue>,
}

/// The outcome of a cell, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// The cell met its expectation.
    Passed,
    /// It found only violations that are listed as known issues.
    Known,
    /// Its run was inconclusive.
    Unknown,
    /// It has not run to its end.
    #[default]
    NotRun,
    /// The infrastructure or deposed itself failed.
    Error,
    /// It did not find the anomaly that it must find.
    Missed,
    /// It found something that it must not find.
    Failed,
}

impl Status {
    pub(super) const ALL: [Self; 7] = [
        Self::Failed,
        Self::Missed,
        Self::Error,
        Self::NotRun,
        Self::Unknown,
        Self::Known,
        Self::Passed,
    ];

    /// The name used in all output formats.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Known => "known",
            Self::Unknown => "unknown",
            Self::NotRun => "not-run",
            Self::Error => "error",
            Self::Missed => "missed",
            Self::Failed => "failed",
        }
    }

    /// Whether a suite can succeed with a cell of this status.
    pub fn is_green(self) -> bool {
        self <= Self::Known
    }
}

/// The configuration under test. With an anomaly's name it forms the signature of a finding.
///
/// Faults, seeds and versions are left out, because one bug shows under many of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    /// The system's name.
    pub system: String,
    /// The workload's name.
    pub workload: String,
    /// The system options that were set explicitly.
    pub set: BTreeMap<String, String>,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.system, self.workload)?;
        self.set.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

/// The result of one cell.
#[derive(Debug, Clone, Default, Serialize)]
pub struct CellResult {
    /// The name, which identifies the cell across nights.
    pub name: String,
    /// The reason for the cell and its expectation.
    pub about: String,
    /// Extra table columns, as names and values.
    pub labels: Vec<(String, String)>,
    /// The configuration under test.
    pub subject: Subject,
    /// The outcome.
    pub status: Status,
    /// A short explanation of the status.
    pub detail: String,
    /// The anomalies that the last run found against the expectation, known issues included.
    pub unexpected: Vec<String>,
    /// The last attempt's report or log, relative to the results directory.
    pub link: Option<String>,
    /// The number of attempts, including failed and interrupted ones.
    pub attempts: usize,
    /// The checked runs among the attempts, oldest first.
    pub runs: Vec<RunSummary>,
}

/// The part of a run's results that suites use.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunSummary {
    /// The run's seed.
    pub seed: u64,
    /// The version of the store.
    pub version: Option<String>,
    /// The headline of the run's report.
    pub reason: String,
    /// Whether the run reached its planned end.
    pub complete: bool,
    /// The first reason why a check was inconclusive, if any was.
    pub gap: Option<String>,
    /// Counts of the anomalies that break a guarantee, by name.
    pub violations: BTreeMap<String, u64>,
    /// Counts of the anomalies that the guarantees permit, by name.
    pub permitted: BTreeMap<String, u64>,
    /// The longest duration of each measure and anomaly, in seconds.
    pub longest: BTreeMap<String, f64>,
    /// The fraction of the run in which the store served writes.
    pub availability: Option<f64>,
    /// The longest failover, in seconds.
    pub failover_seconds: Option<f64>,
    /// The number of lost writes, if the workload measures it.
    pub lost_writes: Option<u64>,
}

impl RunSummary {
    /// Counts the occurrences of an anomaly, whether or not it is permitted.
    pub fn count(&self, anomaly: &str) -> u64 {
        self.violations.get(anomaly).into_iter().chain(self.permitted.get(anomaly)).sum()
    }
}

/// An entry of a known-issues file. Optional fields narrow it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownIssue {
    /// The system's name.
    pub system: String,
    /// The anomalies that the issue causes.
    pub anomalies: Vec<String>,
    /// The workload's name.
    pub workload: Option<String>,
    /// System options that the cell must set.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// The affected versions. `3.4` covers `3.4.23`, but not `3.40`.
    #[serde(default)]
    pub versions: Vec<String>,
    /// The address of the bug report.
    pub link: String,
    /// The reason why the finding is tolerated.
    pub reason: String,
}

impl KnownIssue {
    /// Whether the entry covers an anomaly found in a version of the store.
    pub fn covers(&self, subject: &Subject, anomaly: &str, version: Option<&str>) -> bool {
        let affected = |prefix: &String| {
            let rest = version.and_then(|version| version.strip_prefix(prefix));
            rest.is_some_and(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
        };
        self.system == subject.system
            && self.anomalies.iter().any(|name| name == anomaly)
            && self.workload.as_ref().is_none_or(|name| *name == subject.workload)
            && self.set.iter().all(|(name, value)| subject.set.get(name) == Some(value))
            && (self.versions.is_empty() || self.versions.iter().any(affected))
    }
}

impl Night {
    /// The worst status of any cell.
    pub fn status(&self) -> Status {
        self.cells.iter().map(|cell| cell.status).max().unwrap_or_default()
    }

    pub(super) fn count(&self, status: Status) -> usize {
        self.cells.iter().filter(|cell| cell.status == status).count()
    }

    /// Counts the cells by status: `1 failed, 2 not-run, 9 passed`.
    pub fn tally(&self) -> String {
        let present = Status::ALL.into_iter().filter(|status| self.count(*status) > 0);
        let counts = present.map(|status| format!("{} {}", self.count(status), status.as_str()));
        counts.collect::<Vec<_>>().join(", ")
    }

    pub(super) fn date(&self) -> String {
        self.started.format("%Y-%m-%d %H:%M").to_string()
    }

    /// The cell's link relative to the night's own directory.
    pub(super) fn local_link<'a>(&self, cell: &'a CellResult) -> Option<&'a str> {
        cell.link.as_ref()?.strip_prefix(&self.path)?.strip_prefix('/')
    }
}
