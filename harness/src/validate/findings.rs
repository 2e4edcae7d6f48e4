//! Groups the violations of many trials into findings, one for each likely cause.
//!
//! A store that does not sync lacks set elements and the entries of a log after a power loss, and its registers
//! return old values. Its maintainers want one bug report about that, not one for each trial and anomaly. But if it
//! also grants a lock twice under a partition, that must not disappear in the first report.
//!
//! So a finding is a [symptom](super::symptoms) together with the faults that it needs. Reduction trials show which those
//! are. Until then, its *suspects* are the faults around its first occurrence that were around the others too.
//!
//! Every violation starts as a finding of its own. They are visited causes first, and each is merged into the first
//! finding that [explains](FindingGroup::explains) it. That is done afresh after every trial, so a reduction can split
//! what was merged before.

use std::collections::BTreeSet;

use deposed_analysis::validation::{Column, FaultsNeeded, Injected};
use deposed_analysis::{FindingRecord, GuaranteeStatus, Impact, Recurrence, Signature};
use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_core::FaultFamily;

use super::store::Store;
use super::symptoms::is_exact;
use crate::campaign::trial::{FindingKey, Purpose, Record};

/// The violations that probably have one cause.
#[derive(Debug, Clone)]
pub(crate) struct FindingGroup<'a> {
    key: FindingKey,
    /// The trial that first showed it.
    pub(crate) first: &'a Record,
    /// The violation of that trial which accounts for the others.
    pub(super) main: &'a FindingRecord,
    /// Whether that [is exact](is_exact).
    pub(super) is_exact: bool,
    /// The reduction trial that has shown it with the [least demands](demands_of).
    reduced: Option<&'a Record>,
    /// The injections that came before it in the simplest trial.
    causes: Vec<&'a Injected>,
    /// The test of whether another run shows it.
    pub(super) recurrence: Recurrence,
    /// All its violations, each with its trial.
    pub(super) occurrences: Vec<(&'a Record, &'a FindingRecord)>,
}

/// Returns the findings, the worst first.
pub(crate) fn group<'a>(records: &'a [Record], store: &Store) -> Vec<FindingGroup<'a>> {
    let mut candidates = Vec::new();
    for record in records {
        for (position, violation) in record.violations().enumerate() {
            candidates.push(FindingGroup::new(record, position, violation, records, store));
        }
    }
    candidates.sort_by_key(FindingGroup::merge_order);

    let mut findings: Vec<FindingGroup<'_>> = Vec::new();
    for candidate in candidates {
        let repeated = findings.iter().position(|finding| finding.is_repeated_by(&candidate));
        let cause =
            repeated.or_else(|| findings.iter().position(|finding| finding.explains(&candidate)));
        match cause {
            Some(index) => findings[index].occurrences.extend(candidate.occurrences),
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

/// Returns a key that puts fewer families of faults first, and then those without a crash point.
fn demands_of(injections: &[&Injected]) -> (usize, bool) {
    let columns = columns_of(injections);
    (columns.len(), columns.contains(&Column::CrashPoints))
}

fn possible_columns_of(injections: &[&Injected]) -> BTreeSet<Column> {
    injections.iter().flat_map(|injection| injection.possible_columns()).collect()
}

/// Returns the injections of a trial that can have caused one of its violations.
pub(super) fn causes_in<'a>(record: &'a Record, violation: &FindingRecord) -> Vec<&'a Injected> {
    let Some(run) = record.checked_run() else { return Vec::new() };
    run.injections.iter().filter(|injection| injection.precedes(violation)).collect()
}

/// The faults of a family have much the same effect, but each admin operation has its own.
fn are_alike(one: &Injected, other: &Injected) -> bool {
    one.family == other.family && (one.family != FaultFamily::Operation || one.fault == other.fault)
}

/// Returns what tells findings apart: the column of a cause with its heading or, for an admin operation, its name.
fn need_of(cause: &Injected) -> (Column, &str) {
    match cause.column() {
        column @ Column::Family(FaultFamily::Operation) => (column, &cause.fault),
        column => (column, column.title()),
    }
}

fn recurrence_in(record: &Record, violation: &FindingRecord) -> Recurrence {
    Recurrence::of(&violation.signature, record.checked_run().expect("it has a violation"))
}

fn is_reduction(record: &Record) -> bool {
    matches!(record.trial.purpose, Purpose::Reduction { .. })
}

/// The rules by which findings are merged.
impl FindingGroup<'_> {
    /// Returns a key that puts causes before their consequences. Of two findings that explain each other the first
    /// stays, so next come those that have been reduced, those that need milder faults, and those seen earlier.
    fn merge_order(&self) -> impl Ord + use<> {
        let is_unreduced = self.reduced.is_none();
        let harshness = self.reduced.map(|_| Self::harshness_of(self.columns()));
        let seen_after = self.first.outcome.as_ref().map(|outcome| outcome.ended_after);
        (self.rank(), is_unreduced, harshness, seen_after)
    }

    /// Returns whether the other is just this finding, shown again by one of its reduction trials.
    fn is_repeated_by(&self, other: &Self) -> bool {
        self.is_reduced_in(other.first) && self.is_same(other.main, other.first)
    }

    /// Returns whether this finding can be the cause of another.
    fn explains(&self, other: &Self) -> bool {
        // A crash message names the cause by itself, whatever faults led to it.
        if other.has_crash_message() {
            return self.is_same(other.main, other.simplest());
        }
        self.is_inseparable_from(other)
            || self.is_indistinguishable_from(other)
            || self.leads_to(other)
    }

    /// Returns whether two different symptoms come only together: the simplest trial of each shows the other.
    ///
    /// A lost write and a lock that is granted twice after the same power loss are one finding, until a reduction of
    /// either shows it alone. But a lost write is never reported under the title of a replica that lags.
    fn is_inseparable_from(&self, other: &Self) -> bool {
        let are_different = !self.is_same(other.main, other.simplest());
        let come_together = self.is_seen_in(other.simplest()) && other.is_seen_in(self.simplest());
        let is_as_bad = self.main.impact <= other.main.impact;
        !self.has_crash_message() && are_different && come_together && is_as_bad
    }

    /// Returns whether two have the same symptom, and their faults do not tell them apart.
    ///
    /// A stale read after a pause and one after a partition and a pause are one finding, until either is reduced. One
    /// that shares no fault with them is another from the start.
    fn is_indistinguishable_from(&self, other: &Self) -> bool {
        if !self.is_like(other) {
            return false;
        }
        let own = self.suspects();
        let others = other.suspects();
        let is_reduced = self.reduced.is_some() || other.reduced.is_some();
        let are_calm = own.is_empty() && others.is_empty();
        are_calm
            || self.has_suspect_among(&other.suspect_injections()) && (own == others || !is_reduced)
    }

    fn has_suspect_among(&self, injections: &[&Injected]) -> bool {
        self.suspect_injections()
            .iter()
            .any(|own| injections.iter().any(|other| need_of(own) == need_of(other)))
    }

    /// Returns whether the other's symptom may follow from this one, in a trial in which this one can occur.
    ///
    /// A store that loses writes in a power loss also serves old values of its registers after one.
    fn leads_to(&self, other: &Self) -> bool {
        // A suspicion does not overrule what reduction trials have shown.
        if self.reduced.is_none() && other.reduced.is_some() {
            return false;
        }
        let trial = other.simplest();
        let may_follow = self.accounts_for(other, self.is_seen_in(trial));
        may_follow && (trial.number == self.first.number || self.has_faults_in(other))
    }

    /// Returns whether the trial of another finding had faults under which this one is known to occur.
    fn has_faults_in(&self, other: &Self) -> bool {
        let suspects = self.suspects();
        if suspects.is_empty() {
            // This would explain anything, so it counts only where it is known to show by itself.
            return self.workload() == other.workload() || other.suspects().is_empty();
        }
        // Nearly every walk has had a kill long before. What has just destroyed state is the likelier cause.
        let (own, around) = (self.suspect_injections(), other.suspect_injections());
        let has_own_cause = around.iter().any(|injection| {
            other.may_be_loss_from(injection.family)
                && !own.iter().any(|suspect| are_alike(suspect, injection))
        });
        // One of them is enough, since an unfinished reduction seems to need more than it does.
        if self.has_suspect_among(if has_own_cause { &around } else { &other.causes }) {
            return true;
        }
        // A harsher fault may stand in for one. A walk nearly always has some, so only those near the violation count.
        let nearby = &other.suspects() - &suspects;
        self.is_like(other) && suspects.iter().any(|&need| self.is_met_by(need, &nearby))
    }

    fn has_crash_message(&self) -> bool {
        self.main.signature.message.is_some()
    }

    fn is_seen_in(&self, record: &Record) -> bool {
        self.recurs_in(record) == Some(true)
    }
}

impl<'a> FindingGroup<'a> {
    /// Takes one violation for a finding, with what its reduction trials among `records` have shown.
    fn new(
        first: &'a Record,
        position: usize,
        main: &'a FindingRecord,
        records: &'a [Record],
        store: &Store,
    ) -> Self {
        let mut finding = Self {
            key: FindingKey { trial: first.number, position },
            first,
            main,
            is_exact: is_exact(main, first, store),
            reduced: None,
            causes: causes_in(first, main),
            recurrence: recurrence_in(first, main),
            occurrences: vec![(first, main)],
        };
        for record in records {
            if finding.is_reduced_in(record)
                && let Some(violation) = finding.violation_in(record)
            {
                let causes = causes_in(record, violation);
                if finding.reduced.is_none() || demands_of(&causes) < demands_of(&finding.causes) {
                    finding.reduced = Some(record);
                    finding.causes = causes;
                }
            }
        }
        finding.recurrence = recurrence_in(finding.simplest(), main);
        finding
    }

    /// Whether a trial belongs to the reduction of this finding.
    fn is_reduced_in(&self, record: &Record) -> bool {
        record.trial.purpose == Purpose::Reduction { finding: self.key }
    }

    /// Whether a trial has the finding's main symptom, or `None` if it cannot tell.
    pub(super) fn recurs_in(&self, record: &Record) -> Option<bool> {
        self.recurrence.in_run(record.checked_run()?)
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

    /// The families of which nobody knows whether one is enough for its symptom, each with the trial that suggests it.
    ///
    /// A complete reduction shows what it needs, and so explains the later occurrences that came after such faults. Any
    /// other was merged on a guess, and may be a second defect, with the same symptom or another.
    pub(super) fn possible_columns(&self, is_reduced: bool) -> Vec<(usize, BTreeSet<Column>)> {
        let mut own = if is_reduced { BTreeSet::new() } else { possible_columns_of(&self.causes) };
        if self.was_found_at_crash_point() {
            own.insert(Column::CrashPoints);
        }
        let mut by_trial = vec![(self.key.trial, own)];
        for &(record, violation) in &self.occurrences {
            let is_own_trial = record.number == self.key.trial || self.is_reduced_in(record);
            if is_own_trial && self.has_main_symptom(violation) {
                continue;
            }
            let Some(nearby) = record.played().map(|played| played.suspects(violation)) else {
                continue;
            };
            if !(is_reduced && self.has_causes_among(&causes_in(record, violation), &nearby)) {
                by_trial.push((record.number, possible_columns_of(&nearby)));
            }
        }
        by_trial
    }

    /// The guarantees that one of its violations may have broken too, if no probe had come before it.
    pub(super) fn ended_by_probes(&self) -> BTreeSet<Guarantee> {
        let mut ended = BTreeSet::new();
        for &(record, violation) in &self.occurrences {
            let kind = AnomalyKind::from(&*violation.signature.anomaly);
            for result in record.checked_run().iter().flat_map(|run| &run.guarantees) {
                let may_have_ended = match &result.status {
                    GuaranteeStatus::Waived { from_ms, .. } => from_ms.is_some(),
                    // An earlier violation hides whether a probe came after it.
                    GuaranteeStatus::Violated { anomalies } => !anomalies.contains(&kind),
                    _ => false,
                };
                if may_have_ended && kind.guarantees().contains(&result.guarantee) {
                    ended.insert(result.guarantee);
                }
            }
        }
        ended
    }

    /// Whether a fault that it needs first struck at a crash point. The store has then not survived its crash points,
    /// even if the fault does the same at another time, or needs an admin operation beside it.
    fn was_found_at_crash_point(&self) -> bool {
        let is_needed = |cause: &Injected| self.causes.iter().any(|own| are_alike(own, cause));
        let causes = causes_in(self.first, self.main);
        causes.into_iter().any(|cause| cause.column() == Column::CrashPoints && is_needed(cause))
    }

    /// Whether all the faults that it needs came `earlier` than a sighting, and at least one of them `nearby`.
    fn has_causes_among(&self, earlier: &[&Injected], nearby: &[&Injected]) -> bool {
        let is_among = |own: &Injected, others: &[&Injected]| {
            others.iter().any(|other| are_alike(own, other) && own.column() == other.column())
        };
        self.causes.iter().all(|own| is_among(own, earlier))
            && (self.causes.is_empty() || self.causes.iter().any(|own| is_among(own, nearby)))
    }

    pub(crate) fn key(&self) -> FindingKey {
        self.key
    }

    /// Its identity. Once it is reduced, that includes the faults that it needs, unless a crash message names the cause.
    pub(super) fn signature(&self) -> Signature {
        let Some(reduced) = self.reduced.filter(|_| !self.has_crash_message()) else {
            return self.main.signature.clone().without_crash_point();
        };
        let needs = BTreeSet::from_iter(self.causes.iter().copied().map(need_of));
        let needs = Some(needs.into_iter().map(|(_, name)| name.into()).collect());
        // A replica that first only seemed to lag may turn out to hold other data.
        let worse = self.violation_in(reduced).filter(|seen| seen.impact < self.main.impact);
        Signature { needs, ..worse.unwrap_or(self.main).signature.clone().without_crash_point() }
    }

    /// The worst impact of its violations. A cluster smaller than the user's stops serving when any
    /// node does, which says nothing about the availability of theirs.
    pub(super) fn impact(&self, store: &Store) -> Impact {
        let impacts = self.occurrences.iter().map(|(record, violation)| {
            if record.trial.config.nodes < store.clusters[0].nodes {
                return Impact::of_kind(&violation.signature.anomaly.as_str().into());
            }
            violation.impact
        });
        impacts.min().unwrap_or_default()
    }

    /// The simplest trial that has shown it. None of that trial's faults is known to be needless.
    pub(super) fn simplest(&self) -> &'a Record {
        self.reduced.unwrap_or(self.first)
    }

    /// The faults of the simplest trial up to the round that showed it. A bulk load is no fault.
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

    /// The injections that it needs or, until that is known, those that its occurrences share.
    pub(super) fn suspect_injections(&self) -> Vec<&'a Injected> {
        if self.reduced.is_some() {
            return self.causes.clone();
        }
        self.suspects_shared_with(self.later_occurrences())
    }

    /// The injections around its first occurrence that were also around some others. One that shares none is passed over.
    pub(super) fn suspects_shared_with<'r>(
        &self,
        others: impl Iterator<Item = (&'r Record, &'r FindingRecord)>,
    ) -> Vec<&'a Injected> {
        let mut suspects =
            self.first.played().map(|played| played.suspects(self.main)).unwrap_or_default();
        for (record, violation) in others {
            // A long walk has had nearly every fault, so only those around the violation say anything.
            let nearby =
                record.played().map(|played| played.suspects(violation)).unwrap_or_default();
            let is_shared = |own: &&Injected| nearby.iter().any(|other| are_alike(own, other));
            if suspects.iter().any(is_shared) {
                suspects.retain(is_shared);
            }
        }
        suspects
    }

    /// The families of the suspect injections.
    pub(super) fn suspects(&self) -> BTreeSet<Column> {
        columns_of(&self.suspect_injections())
    }

    /// Whether this very violation of a trial was counted for the finding.
    pub(super) fn has(&self, violation: &FindingRecord) -> bool {
        self.occurrences.iter().any(|(_, own)| std::ptr::eq(*own, violation))
    }

    /// The other trials of the search that had its main symptom, each with that violation. Reduction trials repeat the
    /// same faults, so they would distort a count.
    pub(super) fn later_occurrences(
        &self,
    ) -> impl Iterator<Item = (&'a Record, &'a FindingRecord)> {
        self.occurrences.iter().copied().filter(|(record, violation)| {
            record.number != self.key.trial
                && !is_reduction(record)
                && self.has_main_symptom(violation)
        })
    }

    fn has_main_symptom(&self, violation: &FindingRecord) -> bool {
        self.main.signature.has_symptom_of(&violation.signature)
    }

    /// The number of trials that showed it without being meant to.
    pub(super) fn occurrences_in_search(&self) -> usize {
        let trials = self.occurrences.iter().map(|(record, _)| record);
        let searching = trials.filter(|record| !is_reduction(record));
        BTreeSet::from_iter(searching.map(|record| record.number)).len()
    }
}
