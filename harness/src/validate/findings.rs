//! Groups the violations of many trials by their likely cause.
//!
//! One defect shows in many trials, often under several names: a store that does not sync loses set
//! elements in one workload and log entries in another. A violation therefore joins an earlier
//! finding if it has that finding's *symptom*, and its trial had any of the faults that the finding is known
//! to *need*. The same symptom without those is a finding of its own: two holders of a lock after a
//! clock jump, and after a pause, are two bugs.

use std::collections::BTreeSet;

use deposed_analysis::FindingRecord;
use deposed_analysis::validation::Column;
use deposed_checkers::{AnomalyKind, Guarantee};

use super::trial::{FindingKey, Purpose, Record};

/// The violations that probably have one cause.
#[derive(Debug, Clone)]
pub(crate) struct Finding<'a> {
    /// The trial that first showed it.
    pub(crate) first: &'a Record,
    /// That trial's violations which no earlier finding explains, the worst first. Never empty.
    pub(crate) symptoms: Vec<&'a FindingRecord>,
    /// The fewest families of faults with which a follow-up has shown it.
    needs: Option<BTreeSet<Column>>,
    /// All trials that showed it, in the order in which they ended.
    pub(super) sightings: Vec<&'a Record>,
}

impl Finding<'_> {
    pub(crate) fn key(&self) -> FindingKey {
        self.first.number
    }

    /// Whether a trial has the finding's main symptom, in whatever circumstances.
    pub(super) fn recurs_in(&self, record: &Record) -> bool {
        record.violations().any(|violation| is_same_symptom(self.symptoms[0], violation))
    }

    pub(super) fn was_seen_in(&self, record: &Record) -> bool {
        self.sightings.iter().any(|sighting| sighting.number == record.number)
    }

    pub(super) fn has_symptom(&self, violation: &FindingRecord) -> bool {
        self.symptoms.iter().any(|symptom| is_same_symptom(symptom, violation))
    }

    /// The families of faults that it needs or, until that is known, those around its first sighting.
    pub(super) fn suspects(&self) -> BTreeSet<Column> {
        self.needs.clone().unwrap_or_else(|| {
            let steps = self.first.steps_around(self.symptoms[0], 0);
            let near = self.first.applied().filter(|injection| steps.contains(&injection.step));
            near.map(|injection| injection.column()).collect()
        })
    }

    /// Estimates the chance that a trial with the finding's faults would only show it again.
    pub(super) fn frequency(&self) -> f64 {
        let is_search = |it: &&&Record| !matches!(it.trial.purpose, Purpose::FollowUp { .. });
        let sightings = self.sightings.iter().filter(is_search).count() as f64;
        sightings / (sightings + 0.5)
    }

    fn is_followed_up_by(&self, record: &Record) -> bool {
        matches!(record.trial.purpose, Purpose::FollowUp { finding } if finding == self.key())
    }

    fn explains(&self, violation: &FindingRecord, record: &Record) -> bool {
        // Until its reduction is complete, a finding seems to need more than it does.
        let has_any =
            |needs: &BTreeSet<Column>| needs.is_empty() || !needs.is_disjoint(&record.columns());
        // A crash message names its cause wherever it appears.
        let could_be_cause = violation.signature.message.is_some()
            || self.is_followed_up_by(record)
            || self.needs.as_ref().is_none_or(has_any);
        could_be_cause && self.has_symptom(violation)
    }
}

/// Crashes are compared by message, and other violations by the guarantee that they break.
fn is_same_symptom(a: &FindingRecord, b: &FindingRecord) -> bool {
    match (&a.signature.message, &b.signature.message) {
        (None, None) => guarantee(a) == guarantee(b),
        (a, b) => a == b,
    }
}

/// The guarantee that a violation breaks in the first place.
fn guarantee(violation: &FindingRecord) -> Guarantee {
    AnomalyKind::from(&*violation.signature.anomaly).guarantees()[0]
}

/// Returns the findings in the order of their discovery.
pub(crate) fn group(records: &[Record]) -> Vec<Finding<'_>> {
    let mut ended: Vec<&Record> =
        records.iter().filter(|r| r.violations().next().is_some()).collect();
    // In this order, a trial that ends later cannot change the findings so far.
    ended.sort_by_key(|record| record.outcome.as_ref().map(|outcome| outcome.ended_after));
    let mut findings: Vec<Finding<'_>> = Vec::new();
    for record in ended {
        let mut unexplained: Vec<&FindingRecord> = record.violations().collect();
        // A follow-up's own finding has the first claim on what it shows.
        let mut order = Vec::from_iter(&mut findings);
        order.sort_by_key(|finding| !finding.is_followed_up_by(record));
        for finding in order {
            let explained = unexplained.extract_if(.., |it| finding.explains(it, record));
            let explained = Vec::from_iter(explained);
            if explained.is_empty() {
                continue;
            }
            finding.sightings.push(record);
            // Once data is wrong, each workload shows it in its own way.
            if explained.iter().any(|it| it.signature.message.is_none()) {
                unexplained.retain(|it| it.signature.message.is_some());
            }
            let columns = record.columns();
            let is_fewer = finding.needs.as_ref().is_none_or(|it| columns.len() < it.len());
            if finding.is_followed_up_by(record) && finding.recurs_in(record) && is_fewer {
                finding.needs = Some(columns);
            }
        }
        if !unexplained.is_empty() {
            let sightings = vec![record];
            findings.push(Finding { first: record, symptoms: unexplained, needs: None, sightings });
        }
    }
    findings
}
