//! Groups the violations of many trials by their likely cause.
//!
//! One defect shows in many trials, often under several names: a store that does not sync loses set
//! elements in one workload, and grants a lock twice in another. A violation therefore belongs to a
//! finding if two things hold.
//!
//! - It has the finding's main symptom, or [may follow from it](Symptom::accounts_for).
//! - Its trial had any of the faults that the finding is known to *need*, or [a harsher
//!   one](Symptom::is_met_by). The same symptom without those is a finding of its own: two holders of
//!   a lock after a clock jump, and after a pause, are two bugs.

use std::collections::BTreeSet;

use deposed_analysis::validation::{Column, Injected};
use deposed_analysis::{FindingRecord, Signature};

use super::store::Store;
use super::symptom::Symptom;
use super::trial::{FindingKey, Purpose, Record};

/// The violations that probably have one cause.
#[derive(Debug, Clone)]
pub(crate) struct FindingGroup<'a> {
    /// The trial that first showed it.
    pub(crate) first: &'a Record,
    /// The violation of that trial which accounts for the others.
    pub(super) main: &'a FindingRecord,
    /// Whether any trial had that symptom in an [exact](Symptom::is_exact) form.
    is_exact: bool,
    /// All its violations, in any trial.
    pub(super) symptoms: Vec<&'a FindingRecord>,
    /// The follow-up that has shown it with the fewest families of faults.
    fewest: Option<&'a Record>,
    /// All trials that showed it.
    pub(super) sightings: Vec<&'a Record>,
}

impl<'a> FindingGroup<'a> {
    pub(crate) fn key(&self) -> FindingKey {
        self.first.number
    }

    /// Whether a trial has the finding's main symptom, in whatever circumstances.
    pub(super) fn recurs_in(&self, record: &Record) -> bool {
        record.violations().any(|it| {
            self.main.signature.has_symptom_of(&it.signature) || self.is_same_failure(it, record)
        })
    }

    /// Whether a store fails in the same way after the same single fault at the same crash point. What
    /// it says then can depend on the bytes that the fault has left.
    fn is_same_failure(&self, violation: &FindingRecord, record: &Record) -> bool {
        let only_fault = |record: &Record| match Vec::from_iter(record.applied())[..] {
            [only] => Some((only.fault.clone(), only.point()?)),
            _ => None,
        };
        let own = only_fault(self.fewest.unwrap_or(self.first));
        self.main.signature.anomaly == violation.signature.anomaly
            && own.is_some()
            && own == only_fault(record)
    }

    /// The other trials of the search that had its main symptom, each with that violation.
    pub(super) fn later_sightings(&self) -> impl Iterator<Item = (&'a Record, &'a FindingRecord)> {
        let is_later = |it: &&'a Record| {
            it.number != self.key() && !matches!(it.trial.purpose, Purpose::FollowUp { .. })
        };
        self.sightings.iter().copied().filter(is_later).filter_map(|record| {
            let is_same = |it: &&FindingRecord| self.main.signature.has_symptom_of(&it.signature);
            Some((record, record.violations().find(is_same)?))
        })
    }

    /// Whether this very violation of a trial was counted for the finding.
    pub(super) fn has(&self, violation: &FindingRecord) -> bool {
        self.symptoms.iter().any(|&own| std::ptr::eq(own, violation))
    }

    fn symptom(&self) -> Symptom<'a> {
        Symptom { violation: self.main, is_exact: self.is_exact }
    }

    /// The families of faults that it needs, as far as follow-ups have shown.
    fn needs(&self) -> Option<BTreeSet<Column>> {
        self.fewest.map(Record::columns)
    }

    /// Its identity. A crash message names the cause by itself.
    pub(super) fn signature(&self) -> Signature {
        let signature = self.main.signature.clone().without_crash_point();
        let needs = self.needs().filter(|_| signature.message.is_none());
        let titles = needs.map(|needs| needs.iter().map(|it| it.title().into()).collect());
        Signature { needs: titles, ..signature }
    }

    /// The families of faults that it needs or, until that is known, those around its first sighting.
    pub(super) fn suspects(&self) -> BTreeSet<Column> {
        self.suspect_injections().into_iter().map(Injected::column).collect()
    }

    pub(super) fn suspect_injections(&self) -> Vec<&'a Injected> {
        if let Some(record) = self.fewest {
            return record.applied().collect();
        }
        self.first.applied_around(self.main)
    }

    pub(super) fn sightings_in_search(&self) -> usize {
        let is_search = |it: &&&Record| !matches!(it.trial.purpose, Purpose::FollowUp { .. });
        self.sightings.iter().filter(is_search).count()
    }

    fn is_followed_up_by(&self, record: &Record) -> bool {
        record.trial.purpose == Purpose::FollowUp { finding: self.key() }
    }

    fn explains(&self, symptom: Symptom<'_>, record: &Record) -> bool {
        let (own, violation) = (self.symptom(), symptom.violation);
        // A walk has some harsher fault nearly always, so only those near the violation count.
        let near = record.applied_around(violation).into_iter().map(Injected::column).collect();
        let is_alike =
            self.main.signature.has_symptom_of(&violation.signature) || own.reverts(symptom);
        let is_met =
            |need| record.columns().contains(&need) || is_alike && own.is_met_by(need, &near);
        // Until its reduction is complete, a finding seems to need more than it does.
        let has_any = |needs: BTreeSet<Column>| needs.is_empty() || needs.into_iter().any(is_met);
        // A load alone rarely explains what first showed under faults, and as another anomaly.
        let is_unrelated = record.trial.purpose == Purpose::FullLoad
            && violation.signature.anomaly != self.main.signature.anomaly
            && !has_any(self.suspects());
        let could_be_cause = violation.signature.message.is_some()
            || self.is_followed_up_by(record)
            || self.needs().map_or(!is_unrelated, has_any);
        could_be_cause && own.accounts_for(symptom, self.recurs_in(record))
            || self.is_same_failure(violation, record)
    }

    /// Whether another finding would have been counted for this one, had it been discovered later.
    fn covers(&self, other: &Self) -> bool {
        let needs = self.needs().zip(other.needs());
        if self.main.signature.has_symptom_of(&other.main.signature) {
            let symptom = Symptom { is_exact: self.is_exact && other.is_exact, ..self.symptom() };
            return needs
                .is_some_and(|(own, others)| own.iter().all(|&it| symptom.is_met_by(it, &others)));
        }
        // A crash that comes with wrong data, and needs just the same, is one more symptom.
        let comes_with = other.main.signature.message.is_some()
            && self.main.signature.message.is_none()
            && needs.is_some_and(|(own, others)| own == others)
            && self.fewest.is_some_and(|record| other.recurs_in(record));
        comes_with || self.explains(other.symptom(), other.fewest.unwrap_or(other.first))
    }

    fn add(&mut self, symptoms: Vec<Symptom<'a>>, record: &'a Record) {
        for Symptom { violation, is_exact } in symptoms {
            self.is_exact |= is_exact && self.main.signature.has_symptom_of(&violation.signature);
            self.symptoms.push(violation);
        }
        self.sightings.push(record);
        let is_fewer = self.needs().is_none_or(|it| record.columns().len() < it.len());
        if self.is_followed_up_by(record) && self.recurs_in(record) && is_fewer {
            self.fewest = Some(record);
        }
    }
}

/// Returns the findings in the order of their discovery.
pub(crate) fn group<'a>(records: &'a [Record], store: &Store) -> Vec<FindingGroup<'a>> {
    let mut ended = Vec::from_iter(records.iter().filter(|it| it.violations().next().is_some()));
    // In this order, a trial that ends later cannot change which trial has started a finding.
    ended.sort_by_key(|record| record.outcome.as_ref().map(|outcome| outcome.ended_after));
    let mut findings: Vec<FindingGroup<'_>> = Vec::new();
    for record in ended {
        let mut unexplained = Symptom::all_in(record, store);
        // A follow-up's own finding has the first claim on what it shows.
        let mut order = Vec::from_iter(&mut findings);
        order.sort_by_key(|finding| !finding.is_followed_up_by(record));
        for finding in order {
            let explained = unexplained.extract_if(.., |it| finding.explains(*it, record));
            let explained = Vec::from_iter(explained);
            if !explained.is_empty() {
                finding.add(explained, record);
            }
        }
        // Whatever this one does not account for starts a finding when it shows again.
        if let Some(Symptom { violation: main, is_exact }) = Symptom::main(&unexplained) {
            findings.push(FindingGroup {
                first: record,
                main,
                is_exact,
                symptoms: unexplained.iter().map(|it| it.violation).collect(),
                fewest: None,
                sightings: vec![record],
            });
        }
    }
    merge(findings)
}

/// Merges each finding into one that covers it. Of two that cover each other, the earlier stays.
fn merge(mut findings: Vec<FindingGroup<'_>>) -> Vec<FindingGroup<'_>> {
    for position in (0..findings.len()).rev() {
        let finding = findings.remove(position);
        match findings.iter_mut().find(|other| other.covers(&finding)) {
            Some(other) => {
                other.symptoms.extend(finding.symptoms);
                other.sightings.extend(finding.sightings);
            }
            None => findings.insert(position, finding),
        }
    }
    findings
}
