//! A run's findings as `results.json` lists them: one record for each [`Signature`].

use std::collections::BTreeSet;

use deposed_core::scenario::Repair;
use deposed_history::Injection;
use serde::{Deserialize, Serialize};

use crate::findings::{Finding, Status};
use crate::{Assessment, Crash, Healing, Impact, Signature};

/// All occurrences in one run that have the same signature.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindingRecord {
    /// The identity.
    pub signature: Signature,
    /// The effect on the verdict.
    pub severity: Severity,
    /// The setting because of which it is waived, such as `durability` or `clock_error`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiver: Option<String>,
    /// The harm to the store's users.
    pub impact: Impact,
    /// The number of occurrences.
    pub count: u64,
    /// The names of the faults that can have caused the first occurrence, because they began
    /// before it was observed. Sorted, and empty if it needed no fault.
    pub faults: Vec<String>,
    /// The [names](Repair::fault_name) of the repairs that deposed had made.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub repairs: BTreeSet<String>,
    /// The healing that it follows, if it was not seen while that fault lasted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<Healing>,
    /// The workload that shows it, if the run has several and one does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// The time of the first occurrence in milliseconds, if it is known. A loss is dated by the
    /// acknowledgement of the last write that was lost, which is the nearest to its cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_ms: Option<u64>,
    /// The time by which it had been observed, in milliseconds, if that is known. No later fault caused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_ms: Option<u64>,
}

/// The effect of a recorded finding on the verdict.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// It breaks a guarantee.
    #[default]
    Violation,
    /// It breaks a guarantee that the system waives.
    Waived,
    /// No guarantee rules it out.
    Permitted,
}

impl FindingRecord {
    /// Creates the record of one occurrence, of whose circumstances nothing is known.
    pub fn new(signature: Signature, severity: Severity) -> Self {
        let impact = Impact::of_kind(&signature.anomaly.as_str().into());
        Self { signature, severity, impact, count: 1, ..Self::default() }
    }

    /// Returns whether the finding makes its run `invalid`.
    pub fn is_violation(&self) -> bool {
        self.severity == Severity::Violation
    }
}

impl Assessment<'_> {
    /// Lists the findings by signature, most important first.
    pub fn finding_records(&self) -> Vec<FindingRecord> {
        let mut records: Vec<FindingRecord> = Vec::new();
        for record in self.findings.iter().flat_map(|finding| self.records_of(finding)) {
            let is_same = |other: &&mut FindingRecord| {
                (&other.signature, other.severity) == (&record.signature, record.severity)
            };
            match records.iter_mut().find(is_same) {
                Some(other) => other.count += record.count,
                None => records.push(record),
            }
        }
        records
    }

    /// Returns one record for each crash, or else one for the whole finding.
    fn records_of(&self, finding: &Finding<'_>) -> Vec<FindingRecord> {
        let observed = finding.observed();
        let precedes = |fault: &&Injection| observed.is_none_or(|time| fault.begin.time <= time);
        let causes = Vec::from_iter(
            self.faults.iter().filter(precedes).filter(|fault| !Repair::is_repair(fault)),
        );
        let hit = causes.iter().rev().find_map(|fault| fault.hits().pop());
        let dated = if finding.is_loss() { finding.times.last() } else { finding.times.first() };
        let plan = self.run.plan;
        let (severity, waiver) = match finding.status {
            Status::Violation => (Severity::Violation, None),
            Status::Waived(setting) => (Severity::Waived, Some(setting.into())),
            Status::Permitted => (Severity::Permitted, None),
        };
        let repairs = self.repairs_before(finding);
        let record = FindingRecord {
            signature: Signature {
                crash_point: hit.map(|(_, hit)| hit.trigger().to_string()),
                ..Signature::new(&plan.system.name, finding.kind.as_str())
            },
            severity,
            waiver,
            impact: self.impact(finding),
            count: finding.count,
            repairs: repairs.iter().map(|repair| repair.fault.clone()).collect(),
            follows: self.healing_before(finding),
            workload: finding.workload.map(Into::into),
            first_ms: dated.map(|time| time / 1_000_000),
            observed_ms: observed.map(|time| time / 1_000_000),
            faults: Vec::from_iter(BTreeSet::from_iter(causes.iter().map(|f| f.fault.clone()))),
        };
        let nodes = Vec::from_iter(plan.cluster.nodes.iter().map(|node| &*node.name));
        let of_crash = |crash: &Crash| FindingRecord {
            signature: crash.signature(record.signature.clone(), &nodes),
            count: 1,
            ..record.clone()
        };
        let crashes = self.run.crashes.found.iter().filter(|crash| crash.kind == *finding.kind);
        let records = Vec::from_iter(crashes.map(of_crash));
        if records.is_empty() { vec![record] } else { records }
    }
}
