//! A finding over any number of runs. A scorecard lists it, a night follows it, and a mark stores it as its scope.

use std::collections::{BTreeMap, BTreeSet};

use deposed_core::FaultFamily;
use serde::{Deserialize, Serialize};

use crate::{FindingRecord, Impact, RunSummary, Severity, Signature};

/// The factor by which the count of an anomaly must grow to be news.
const GROWTH: u64 = 10;

/// All that some runs have shown of one finding.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FindingSummary {
    /// The identity.
    pub signature: Signature,
    /// The effect on the verdict of its first run.
    pub severity: Severity,
    /// The worst harm to the store's users.
    pub impact: Impact,
    /// The most occurrences in one run. A validation counts one, since its trials differ in length and load.
    pub count: u64,
    /// The number of runs that showed it, other than those of reductions.
    pub sightings: usize,
    /// The conditions of those runs.
    pub seen_under: BTreeSet<Conditions>,
}

/// The settings and faults under which a finding was seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Conditions {
    /// The workload of the cell. `None` within a scorecard or a cell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// The system options, beyond those that the scorecard or the cell which lists the finding sets for all its runs.
    pub settings: BTreeMap<String, String>,
    /// The names of the faults that can have caused it, each with its family, or `Other` if that was not recorded.
    pub faults: BTreeMap<String, FaultFamily>,
}

impl Conditions {
    /// Returns whether they include a fault, or one of its family. Admin operations and other faults have no effect in common.
    pub fn has_fault_like(&self, name: &str, family: FaultFamily) -> bool {
        let is_uniform = !matches!(family, FaultFamily::Operation | FaultFamily::Other);
        self.faults.contains_key(name)
            || is_uniform && self.faults.values().any(|own| *own == family)
    }
}

impl FindingSummary {
    /// Summarizes one occurrence without faults.
    pub fn new(signature: Signature, severity: Severity) -> Self {
        Self::of(&FindingRecord::new(signature, severity), &RunSummary::default())
    }

    /// Summarizes a finding of one run.
    pub fn of(record: &FindingRecord, run: &RunSummary) -> Self {
        let with_family = |name: &String| {
            let injection = run.applied().find(|injection| injection.fault == *name);
            (name.clone(), injection.map_or(FaultFamily::Other, |injection| injection.family))
        };
        let faults = record.faults.iter().map(with_family).collect();
        Self {
            signature: record.signature.clone(),
            severity: record.severity,
            impact: record.impact,
            count: record.count,
            sightings: 1,
            seen_under: [Conditions { faults, ..Conditions::default() }].into(),
        }
    }

    /// Returns whether the finding breaks a guarantee.
    pub fn is_violation(&self) -> bool {
        self.severity == Severity::Violation
    }

    /// Adds the workload and the options that all its runs had in common.
    pub(crate) fn with_settings(&self, workload: &str, set: &BTreeMap<String, String>) -> Self {
        let complete = |own: &Conditions| Conditions {
            workload: Some(workload.into()),
            settings: set.clone().into_iter().chain(own.settings.clone()).collect(),
            faults: own.faults.clone(),
        };
        Self { seen_under: self.seen_under.iter().map(complete).collect(), ..self.clone() }
    }

    /// Adds what other runs have shown of it.
    pub(crate) fn add(&mut self, other: Self) {
        self.impact = self.impact.min(other.impact);
        self.count = self.count.max(other.count);
        self.sightings += other.sightings;
        self.seen_under.extend(other.seen_under);
    }

    pub(crate) fn occurs_without_faults(&self) -> bool {
        self.seen_under.iter().any(|conditions| conditions.faults.is_empty())
    }

    /// Describes its count, if that is at least ten times an earlier one.
    pub(crate) fn growth_from(&self, count: u64) -> Option<String> {
        (self.count >= GROWTH * count.max(1))
            .then(|| format!("it grew from {count} to {} in a run", self.count))
    }
}
