//! Groups the violations of many trials by their likely cause.
//!
//! One defect shows in many trials, often under several names: a store that does not sync loses set
//! elements in one workload and log entries in another. A violation therefore joins an earlier
//! finding if it has that finding's *symptom* and occurred in that finding's *circumstances*. The
//! same symptom elsewhere is a finding of its own: two holders of a lock after a clock jump, and
//! after a pause, are two bugs.

use std::collections::BTreeSet;

use deposed_analysis::FindingRecord;
use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_core::Trigger;

use super::trial::{FindingKey, Purpose, Record, Window};

/// The violations that probably have one cause.
#[derive(Debug, Clone)]
pub(crate) struct Finding<'a> {
    /// The trial that first showed it.
    pub(crate) first: &'a Record,
    /// That trial's violations which no earlier finding explains, the worst first. Never empty.
    pub(crate) symptoms: Vec<&'a FindingRecord>,
    /// The crash point of that trial, or of the one that it followed up.
    pub(super) place: Option<(&'a Window, &'a Trigger)>,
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

    /// Whether a violation of a trial was counted for this finding.
    pub(super) fn includes(&self, record: &Record, violation: &FindingRecord) -> bool {
        self.sightings.iter().any(|sighting| sighting.number == record.number)
            && self.symptoms.iter().any(|symptom| is_same_symptom(symptom, violation))
    }

    /// Whether a trial with these faults contains all that the first sighting needed.
    pub(super) fn is_covered_by(&self, faults: &BTreeSet<&str>) -> bool {
        self.place.is_none() && self.first.trial.recipe.fault_names().is_subset(faults)
    }

    fn explains(&self, violation: &FindingRecord, record: &Record, place: Place<'_>) -> bool {
        let same_place = self.place.zip(place).is_some_and(|((window, at), (other, other_at))| {
            window.episode == other.episode
                || (at.call, &at.pattern) == (other_at.call, &other_at.pattern)
        });
        let follows_up = matches!(record.trial.purpose, Purpose::FollowUp { finding, .. } if finding == self.key());
        // A crash message names its cause wherever it appears.
        let same_circumstances = violation.signature.message.is_some()
            || same_place
            || follows_up
            || self.is_covered_by(&record.trial.recipe.fault_names());
        same_circumstances
            && self.symptoms.iter().any(|symptom| is_same_symptom(symptom, violation))
    }
}

type Place<'a> = Option<(&'a Window, &'a Trigger)>;

/// Crashes are compared by message, and other violations by the guarantee that they break.
fn is_same_symptom(a: &FindingRecord, b: &FindingRecord) -> bool {
    match (&a.signature.message, &b.signature.message) {
        (None, None) => guarantee(a) == guarantee(b),
        (a, b) => a == b,
    }
}

/// The guarantee that a violation breaks in the first place.
pub(super) fn guarantee(violation: &FindingRecord) -> Guarantee {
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
        let place = match &record.trial.purpose {
            Purpose::Crash { window, trigger, .. } => Some((window, trigger)),
            Purpose::FollowUp { finding, .. } => {
                findings.iter().find(|f| f.key() == *finding).and_then(|finding| finding.place)
            }
            _ => None,
        };
        // A fault that never struck is no part of the circumstances.
        let place = place.filter(|_| record.outcome.as_ref().is_some_and(|o| !o.fired.is_empty()));
        let mut unexplained: Vec<&FindingRecord> = record.violations().collect();
        for finding in &mut findings {
            let before = unexplained.len();
            unexplained.retain(|violation| !finding.explains(violation, record, place));
            finding.sightings.extend((unexplained.len() < before).then_some(record));
        }
        if !unexplained.is_empty() {
            let sightings = vec![record];
            findings.push(Finding { first: record, symptoms: unexplained, place, sightings });
        }
    }
    findings
}
