//! The result of one trial of a cell, be it a run, a validation or a comparison.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::figure::Figure;
use crate::{FindingSummary, RunSummary};

/// All that a night takes from one trial of a cell.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct TrialResult {
    /// The seed of its run. `None` if it had many.
    pub seed: Option<u64>,
    /// The version of the store.
    pub version: Option<String>,
    /// The version to which it upgraded the store.
    pub upgraded_to: Option<String>,
    /// A checksum that tells builds apart.
    pub build: Option<String>,
    /// The reason for its verdict.
    pub reason: String,
    /// Whether it reached its planned end, or stopped at a violation as it was asked to.
    pub complete: bool,
    /// The first reason why it was inconclusive, if it was.
    pub gap: Option<String>,
    /// Whether it would have shown a violation of any guarantee.
    pub conclusive: bool,
    /// The findings, whether or not they are permitted.
    pub findings: Vec<FindingSummary>,
    /// The faults that were left out because they cannot work on its nodes.
    pub unsupported: BTreeSet<String>,
    /// The families of faults under which it tried in vain to challenge some guarantee.
    pub unfilled: Vec<String>,
    /// The longest duration of each measure and anomaly, in seconds.
    pub longest: BTreeMap<String, f64>,
    /// The figures that it measured, each in its own unit.
    pub figures: BTreeMap<Figure, f64>,
}

impl TrialResult {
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
    pub(super) fn versions(&self) -> impl Iterator<Item = &str> {
        self.version.iter().chain(&self.upgraded_to).map(String::as_str)
    }
}

impl From<&RunSummary> for TrialResult {
    fn from(run: &RunSummary) -> Self {
        Self {
            seed: Some(run.seed),
            version: run.version.clone(),
            upgraded_to: run.upgraded_to.clone(),
            build: run.build.clone(),
            reason: run.reason.clone(),
            complete: run.complete,
            gap: run.gap.clone(),
            conclusive: run.is_conclusive(None),
            findings: run.findings.iter().map(|found| FindingSummary::of(found, run)).collect(),
            unsupported: run.unsupported.keys().cloned().collect(),
            unfilled: Vec::new(),
            longest: run.longest.clone(),
            figures: run.figures.clone(),
        }
    }
}

impl Serialize for TrialResult {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

/// Also reads a [`RunSummary`], which the nights of 0.2.0 stored instead.
impl<'de> Deserialize<'de> for TrialResult {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected the result of a trial")]
        #[expect(clippy::large_enum_variant, reason = "it is never stored")]
        enum Stored {
            Trial(#[serde(with = "TrialResult")] TrialResult),
            Run(Box<RunSummary>),
        }
        Ok(match Stored::deserialize(deserializer)? {
            Stored::Trial(trial) => trial,
            Stored::Run(run) => Self::from(&*run),
        })
    }
}
