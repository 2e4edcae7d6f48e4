//! The result of one cell of a suite.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::figure::Figure;
use crate::FindingRecord;

/// The outcome of a cell, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CellStatus {
    /// The cell met its expectation.
    Passed,
    /// It found only violations that are listed as known issues.
    Known,
    /// Its other violations are milder than `--fail-on`.
    Tolerated,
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

impl CellStatus {
    /// All statuses, worst first.
    pub const ALL: [Self; 8] = [
        Self::Failed,
        Self::Missed,
        Self::Error,
        Self::NotRun,
        Self::Unknown,
        Self::Tolerated,
        Self::Known,
        Self::Passed,
    ];

    /// The name used in all output formats.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Known => "known",
            Self::Tolerated => "tolerated",
            Self::Unknown => "unknown",
            Self::NotRun => "not-run",
            Self::Error => "error",
            Self::Missed => "missed",
            Self::Failed => "failed",
        }
    }

    /// Whether a suite can succeed with a cell of this status.
    pub fn is_green(self) -> bool {
        self <= Self::Tolerated
    }
}

/// The configuration under test.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TestedConfig {
    /// The system's name.
    pub system: String,
    /// The workload's name.
    pub workload: String,
    /// The system options that were set explicitly.
    pub set: BTreeMap<String, String>,
}

impl fmt::Display for TestedConfig {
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
    pub subject: TestedConfig,
    /// The outcome.
    pub status: CellStatus,
    /// A short explanation of the status.
    pub detail: String,
    /// The findings of the last run that are against the expectation, known issues included.
    pub unexpected: Vec<FindingRecord>,
    /// By the id of a finding, the reason why its known issue no longer tolerates it.
    pub reopened: BTreeMap<String, String>,
    /// Whether an attempt was under way when the results were read.
    pub running: bool,
    /// The reason for each attempt after the first, other than to try another seed.
    pub retries: Vec<String>,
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
    /// The version to which the run upgraded the store.
    pub upgraded_to: Option<String>,
    /// A checksum of the store's files or of its packages' versions, which tells builds apart.
    pub build: Option<String>,
    /// The headline of the run's report.
    pub reason: String,
    /// Whether the run reached its planned end.
    pub complete: bool,
    /// Whether it was a validation, which tries other crash points every time.
    pub is_validation: bool,
    /// The first reason why a check was inconclusive, if any was.
    pub gap: Option<String>,
    /// The anomalies by signature, whether or not they are permitted.
    pub findings: Vec<FindingRecord>,
    /// The longest duration of each measure and anomaly, in seconds.
    pub longest: BTreeMap<String, f64>,
    /// The figures that the run measured, each in its own unit.
    pub figures: BTreeMap<Figure, f64>,
    /// The faults that a validation left out because they do not work on its nodes.
    pub unsupported_faults: Vec<String>,
}

impl RunSummary {
    /// Names the version and the build: `3.4.23 (build 5d41402a)`, or `3.4.23 to 3.5.16 (build …)`.
    pub fn tested(&self) -> Option<String> {
        let versions = self.versions().collect::<Vec<_>>().join(" to ");
        match (Some(versions).filter(|versions| !versions.is_empty()), &self.build) {
            (Some(version), Some(build)) => Some(format!("{version} (build {build})")),
            (None, Some(build)) => Some(format!("build {build}")),
            (version, None) => version,
        }
    }

    /// Lists the versions that ran: the first, and the target of an upgrade.
    pub fn versions(&self) -> impl Iterator<Item = &str> {
        self.version.iter().chain(&self.upgraded_to).map(String::as_str)
    }
}

impl CellResult {
    /// The name without the seed's number. Cells that share it are trials of one experiment.
    pub fn experiment(&self) -> &str {
        self.name.rsplit_once('#').map_or(&self.name, |(name, _)| name)
    }
}
