//! The result of one cell of a suite.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::trial::TrialResult;
use crate::FindingSummary;

/// The outcome of a cell, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CellStatus {
    /// The cell met its expectation.
    Passed,
    /// The budget has left it for a later night, and it was green when it last ran.
    Deferred,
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
    pub const ALL: [Self; 9] = [
        Self::Failed,
        Self::Missed,
        Self::Error,
        Self::NotRun,
        Self::Unknown,
        Self::Tolerated,
        Self::Known,
        Self::Deferred,
        Self::Passed,
    ];

    /// The name used in all output formats.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Deferred => "deferred",
            Self::Known => "known",
            Self::Tolerated => "tolerated",
            Self::Unknown => "unknown",
            Self::NotRun => "not-run",
            Self::Error => "error",
            Self::Missed => "missed",
            Self::Failed => "failed",
        }
    }

    /// Whether the cell has run to its end.
    pub const fn has_run(self) -> bool {
        !matches!(self, Self::NotRun | Self::Deferred)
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
    /// The findings of its runs that are against the expectation, known issues included.
    pub unexpected: Vec<FindingSummary>,
    /// Whether a trial was under way when the results were read.
    pub running: bool,
    /// The reason for each trial after the first, other than to try another seed.
    pub retries: Vec<String>,
    /// The last trial's report or log, relative to the results directory.
    pub link: Option<String>,
    /// By the id of a finding, the same for the last trial that showed it, if that is another.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub finding_links: BTreeMap<String, String>,
    /// The number of trials, including failed and interrupted ones.
    #[serde(rename = "attempts")]
    pub trials: usize,
    /// The checked runs among the trials, oldest first.
    pub runs: Vec<TrialResult>,
}

impl CellResult {
    /// The name without the seed's number. Cells that share it are trials of one experiment.
    pub fn experiment(&self) -> &str {
        self.name.rsplit_once('#').map_or(&self.name, |(name, _)| name)
    }
}
