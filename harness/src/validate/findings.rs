//! Groups the violations of many trials into findings, one for each likely cause.
//!
//! A finding is a [symptom](Violation) together with the faults that it needs. Reduction trials show
//! which those are; until then, the faults around its first occurrence are suspected. A violation
//! belongs to a finding if it has that symptom or one that may follow from it, and its trial had such
//! faults. Any other violation is a finding of its own. Causes are considered before their
//! consequences, so it does not matter which was seen first.
//!
//! Take a store that does not sync. After a power loss it lacks set elements and the entries of a log:
//! that is one finding. If it also grants a lock twice, that is a second as soon as the simplest trial
//! of either lacks the other. Until then nothing tells the two apart.

use std::collections::BTreeSet;

use deposed_analysis::validation::{Column, FaultsNeeded, Injected};
use deposed_analysis::{FindingRecord, Impact, Recurrence, RunSummary, Signature};

use super::store::Store;
use super::trial::{FindingKey, Purpose, Record};
use super::violation::Violation;

/// The violations that probably have one cause.
#[derive(Debug, Clone)]
pub(crate) struct FindingGroup<'a> {
    key: FindingKey,
    /// The trial that first showed it.
    pub(crate) first: &'a Record,
    /// The violation of that trial which accounts for the others.
    pub(super) main: &'a FindingRecord,
    symptom: Violation<'a>,
    /// The reduction trial that has shown it with the fewest families of faults.
    reduced: Option<&'a Record>,
    /// The injections that came before it in the simplest trial.
    causes: Vec<&'a Injected>,
    recurrence: Recurrence,
    /// All its violations, each with its trial.
    pub(super) occurrences: Vec<(&'a Record, &'a FindingRecord)>,
}

/// Returns the findings, the worst first.
pub(crate) fn group<'a>(records: &'a [Record], store: &Store) -> Vec<FindingGroup<'a>> {
    let mut candidates = Vec::new();
    for record in records {
        for (position, symptom) in Violation::all_in(record, store).into_iter().enumerate() {
            candidates.push(FindingGroup::new(record, position, symptom, records));
        }
    }
    // Of two that explain each other, the one that has had reduction trials stays, or else the earlier.
    candidates.sort_by_key(|candidate| {
        let ended = candidate.first.outcome.as_ref().map(|outcome| outcome.ended_after);
        let harshness = candidate.reduced.map(|_| Violation::harshness_of(candidate.columns()));
        (candidate.symptom.rank(), candidate.reduced.is_none(), harshness, ended)
    });
    let mut findings: Vec<FindingGroup<'_>> = Vec::new();
    for candidate in candidates {
        let own = findings.iter().position(|finding| finding.is_repeated_by(&candidate));
        match own.or_else(|| findings.iter().position(|finding| finding.explains(&candidate))) {
            Some(position) => findings[position].occurrences.extend(candidate.occurrences),
            None => findings.push(candidate),
        }
    }
    findings
        .sort_by_key(|finding| (finding.impact(store), finding.faults_needed(store), finding.key));
    findings
}

fn columns_of(injections: &[&Injected]) -> BTreeSet<Column> {
    injections.iter().map(|injection| injection.column()).collect()
}

/// Returns the injections of a trial that can have caused one of its violations.
fn causes_in<'a>(record: &'a Record, violation: &FindingRecord) -> Vec<&'a Injected> {
    let injections = record.checked_run().into_iter().flat_map(|run| &run.injections);
    injections.filter(|injection| injection.precedes(violation)).collect()
}

impl<'a> FindingGroup<'a> {
    /// Takes one violation for a finding, with what its reduction trials among `records` have shown.
    fn new(
        first: &'a Record,
        position: usize,
        symptom: Violation<'a>,
        records: &'a [Record],
    ) -> Self {
        let key = FindingKey { trial: first.number, position };
        let main = symptom.violation;
        let recurrence_from = |record: &Record| {
            Recurrence::of(&main.signature, record.checked_run().expect("it has a violation"))
        };
        let mut finding = Self {
            key,
            first,
            main,
            symptom,
            reduced: None,
            causes: causes_in(first, main),
            recurrence: recurrence_from(first),
            occurrences: vec![(first, main)],
        };
        let mut hits = Vec::new();
        for record in records.iter().filter(|record| finding.is_reduction(record)) {
            let same = finding.violation_in(record);
            hits.extend(same.map(|violation| (record, causes_in(record, violation))));
        }
        if let Some((record, causes)) =
            hits.into_iter().min_by_key(|(_, causes)| columns_of(causes).len())
        {
            finding.reduced = Some(record);
            finding.causes = causes;
            finding.recurrence = recurrence_from(record);
        }
        finding
    }

    fn is_reduction(&self, record: &Record) -> bool {
        record.trial.purpose == Purpose::Reduction { finding: self.key }
    }

    /// Whether the other is just this finding, shown again by one of its reduction trials.
    fn is_repeated_by(&self, other: &Self) -> bool {
        self.is_reduction(other.first) && self.is_same(other.main, other.first)
    }

    /// Whether this finding can be the cause of another violation.
    fn explains(&self, other: &Self) -> bool {
        // A crash message names the cause by itself.
        if other.main.signature.message.is_some() {
            return self.is_same(other.main, other.simplest());
        }
        let is_inseparable = self.main.signature.message.is_none()
            && !self.is_same(other.main, other.simplest())
            && self.recurs_in(other.simplest()) == Some(true)
            && other.recurs_in(self.simplest()) == Some(true);
        if is_inseparable || self.is_indistinguishable_from(other) {
            return true;
        }
        // A suspicion does not overrule what reduction trials have shown.
        if self.reduced.is_none() && other.reduced.is_some() {
            return false;
        }
        let trial = other.simplest();
        self.symptom.accounts_for(other.symptom, self.recurs_in(trial) == Some(true))
            && (trial.number == self.first.number || self.has_faults_in(other))
    }

    /// Whether two have the same symptom, and no reduction has told them apart. One that needs no fault is
    /// still told apart from one that has only been seen with some.
    fn is_indistinguishable_from(&self, other: &Self) -> bool {
        let are_unreduced = self.reduced.is_none() && other.reduced.is_none();
        let own = self.suspects();
        let others = other.suspects();
        let is_same_anomaly = self.main.signature.anomaly == other.main.signature.anomaly;
        let may_share_cause =
            !own.is_disjoint(&others) || is_same_anomaly && own.is_empty() == others.is_empty();
        self.symptom.is_like(other.symptom) && (own == others || are_unreduced && may_share_cause)
    }

    /// Whether the trial of another violation had faults under which this finding is known to occur.
    fn has_faults_in(&self, other: &Self) -> bool {
        let suspects = self.suspects();
        if suspects.is_empty() {
            // This would explain anything, so it counts only where it is known to show by itself.
            return self.workload() == other.workload() || other.suspects().is_empty();
        }
        // One of them is enough, since an unfinished reduction seems to need more than it does. A walk
        // nearly always has some harsher fault, so only those near the violation count.
        let is_alike = self.symptom.is_like(other.symptom);
        suspects.into_iter().any(|need| {
            other.columns().contains(&need)
                || is_alike && self.symptom.is_met_by(need, &other.suspects())
        })
    }

    /// Whether a trial has the finding's main symptom, or `None` if it cannot tell.
    pub(super) fn recurs_in(&self, record: &Record) -> Option<bool> {
        self.recurs_in_run(record.checked_run()?)
    }

    /// The same for a run.
    pub(super) fn recurs_in_run(&self, run: &RunSummary) -> Option<bool> {
        self.recurrence.in_run(run)
    }

    /// The violation of a trial that is the finding's main symptom, if it has one.
    pub(super) fn violation_in<'r>(&self, record: &'r Record) -> Option<&'r FindingRecord> {
        record.violations().find(|violation| self.is_same(violation, record))
    }

    fn is_same(&self, violation: &FindingRecord, record: &Record) -> bool {
        record.checked_run().is_some_and(|run| self.recurrence.is_same(violation, run))
    }

    /// The families of all faults that came before it in the simplest trial.
    pub(super) fn columns(&self) -> BTreeSet<Column> {
        columns_of(&self.causes)
    }

    pub(crate) fn key(&self) -> FindingKey {
        self.key
    }

    /// Its identity. A crash message names the cause by itself.
    pub(super) fn signature(&self) -> Signature {
        let signature = self.main.signature.clone().without_crash_point();
        let reduced = self.reduced.filter(|_| signature.message.is_none());
        let needs =
            reduced.map(|_| self.columns().iter().map(|column| column.title().into()).collect());
        Signature { needs, ..signature }
    }

    /// The worst impact of its violations. A cluster smaller than the user's stops serving when any
    /// node does, which says nothing about the availability of theirs.
    pub(super) fn impact(&self, store: &Store) -> Impact {
        let impacts = self.occurrences.iter().map(|(record, violation)| {
            match record.trial.config.nodes < store.clusters[0].nodes {
                true => Impact::of_kind(&violation.signature.anomaly.as_str().into()),
                false => violation.impact,
            }
        });
        impacts.min().unwrap_or_default()
    }

    /// The simplest trial that has shown it. None of that trial's faults is known to be needless.
    pub(super) fn simplest(&self) -> &'a Record {
        self.reduced.unwrap_or(self.first)
    }

    /// What it takes at most. A bulk load is no fault.
    pub(super) fn faults_needed(&self, store: &Store) -> FaultsNeeded {
        let mut injections = self.causes.clone();
        let (round, _) = self.simplest().round();
        injections.retain(|injection| {
            injection.place.experiment < round && !store.is_bulk_load(&injection.fault)
        });
        FaultsNeeded::of(&injections)
    }

    /// The workload that shows it, if one does.
    pub(super) fn workload(&self) -> Option<&'a String> {
        self.first.workload_of(self.main)
    }

    /// The injections that it needs or, until that is known, those around its first occurrence.
    pub(super) fn suspect_injections(&self) -> Vec<&'a Injected> {
        match self.reduced {
            Some(_) => self.causes.clone(),
            None => {
                self.first.played().map(|played| played.suspects(self.main)).unwrap_or_default()
            }
        }
    }

    /// The families of the suspect injections.
    pub(super) fn suspects(&self) -> BTreeSet<Column> {
        columns_of(&self.suspect_injections())
    }

    /// Whether this very violation of a trial was counted for the finding.
    pub(super) fn has(&self, violation: &FindingRecord) -> bool {
        self.occurrences.iter().any(|(_, own)| std::ptr::eq(*own, violation))
    }

    /// The other trials of the search that had its main symptom, each with that violation.
    pub(super) fn later_occurrences(
        &self,
    ) -> impl Iterator<Item = (&'a Record, &'a FindingRecord)> {
        self.occurrences.iter().copied().filter(|(record, violation)| {
            record.number != self.key.trial
                && !matches!(record.trial.purpose, Purpose::Reduction { .. })
                && self.main.signature.has_symptom_of(&violation.signature)
        })
    }

    /// The number of trials that showed it without being meant to.
    pub(super) fn occurrences_in_search(&self) -> usize {
        let trials = self.occurrences.iter().map(|(record, _)| record);
        let searching =
            trials.filter(|record| !matches!(record.trial.purpose, Purpose::Reduction { .. }));
        BTreeSet::from_iter(searching.map(|record| record.number)).len()
    }
}
