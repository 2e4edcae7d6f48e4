//! The rules that turn the results of trials into a table and a verdict.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{AnomalyKind, Guarantee, Verdict};
use deposed_core::FaultFamily;
use deposed_history::Effect;
use serde::{Deserialize, Serialize};

use super::{Cell, Column, GuaranteeTable, Injected};
use crate::{FindingRecord, Gap, GapCause, GuaranteeResult, Standing};

/// The parts of the table that a validation has to test in order to be `valid`.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// The faults that can work on the store and its nodes.
    pub columns: BTreeSet<Column>,
    /// The guarantees that its workloads exist to test.
    pub guarantees: BTreeSet<Guarantee>,
}

impl Scope {
    /// Returns whether a column's faults can challenge a guarantee on this store.
    pub fn applies(&self, guarantee: Guarantee, column: Column) -> bool {
        // Without locks only a leader has a token, and only a pause makes it use one that has expired.
        if guarantee == Guarantee::Fencing && !self.guarantees.contains(&Guarantee::MutualExclusion)
        {
            return column == Column::Family(FaultFamily::Pause);
        }
        column.can_challenge(guarantee)
    }
}

/// The result of one trial that ran to its end or found a violation.
#[derive(Debug, Clone)]
pub struct TrialResult<'a> {
    /// The trial's number.
    pub number: usize,
    /// Its verdict.
    pub verdict: Verdict,
    /// Its result for each guarantee.
    pub guarantees: &'a [GuaranteeResult],
    /// Its anomalies, each with the id by which the scorecard refers to it.
    pub findings: Vec<(&'a FindingRecord, String)>,
    /// The reasons why it is not `valid`.
    pub gaps: &'a [Gap],
    /// Its lapses of progress that are no violations, each as a clause.
    pub lapses: &'a [String],
    /// Its faults.
    pub injections: &'a [Injected],
}

/// Something suspicious that the store did in a trial, short of a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspicion {
    /// The trial's number.
    pub trial: usize,
    /// The store's behaviour, as a clause without a full stop.
    pub reason: String,
}

/// Everything that is decided about a validation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judgement {
    /// The outcome for each guarantee under each family of faults.
    pub guarantees: GuaranteeTable,
    /// The trials that are `unknown` because of something that the store did.
    pub doubts: Vec<Suspicion>,
    /// The lapses of progress that were no violations. They do not affect the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lapses: Vec<Suspicion>,
    /// The headings of the columns in the scope that no `valid` trial has tested.
    pub untested_families: Vec<String>,
    /// The guarantees in the scope that no `valid` trial has tested.
    pub untested_guarantees: Vec<Guarantee>,
    /// The number of trials with a violation.
    pub invalid_trials: u64,
    /// The reason why the validation ended before its budget did, such as `SIGINT`.
    pub interrupted: Option<String>,
}

/// Returns the verdict with which a run counts as a trial. One that is `unknown` only because it left
/// particular guarantees untested is `valid` evidence for the others. Other trials must test those.
pub fn verdict_of_trial(verdict: Verdict, gaps: &[Gap]) -> Verdict {
    let is_local = |gap: &Gap| gap.cause == GapCause::Test && gap.guarantee.is_some();
    match verdict {
        Verdict::Unknown if !gaps.is_empty() && gaps.iter().all(is_local) => Verdict::Valid,
        _ => verdict,
    }
}

impl Judgement {
    /// Judges a validation by its trials, follow-ups included, in whatever order they ended.
    pub fn new(scope: &Scope, trials: &[TrialResult<'_>], interrupted: Option<String>) -> Self {
        let mut table = GuaranteeTable::new(scope.columns.iter().copied());
        for &guarantee in &scope.guarantees {
            table.record(guarantee, Column::NoFaults, Cell::NotTested { why: None });
        }
        let mut untested = scope.clone();
        for trial in trials {
            trial.record_bad_news(&mut table);
            if trial.verdict == Verdict::Valid {
                trial.record_evidence(&mut table, &mut untested);
            }
        }
        let invalid = trials.iter().filter(|trial| trial.verdict == Verdict::Invalid);
        Self {
            guarantees: table,
            doubts: trials.iter().filter_map(TrialResult::doubt).collect(),
            lapses: trials.iter().flat_map(TrialResult::lapses).collect(),
            untested_families: untested.columns.iter().map(|it| it.title().into()).collect(),
            untested_guarantees: untested.guarantees.into_iter().collect(),
            invalid_trials: invalid.count() as u64,
            interrupted,
        }
    }

    /// Returns `invalid` if any trial is. Otherwise the validation is `valid` if it ran to its end,
    /// no trial casts doubt on the store, and its whole scope was tested.
    pub fn verdict(&self) -> Verdict {
        let has_evidence =
            self.guarantees.cells().any(|(.., cell)| matches!(cell, Cell::Held { .. }));
        let is_complete = self.interrupted.is_none()
            && self.untested_families.is_empty()
            && self.untested_guarantees.is_empty();
        if self.invalid_trials > 0 {
            Verdict::Invalid
        } else if has_evidence && is_complete && self.doubts.is_empty() {
            Verdict::Valid
        } else {
            Verdict::Unknown
        }
    }
}

impl TrialResult<'_> {
    /// Records the guarantees that the trial broke or put in doubt.
    fn record_bad_news(&self, table: &mut GuaranteeTable) {
        let column = self.blamed_column();
        for GuaranteeResult { guarantee, standing } in self.guarantees {
            let outcome = match standing {
                Standing::Violated { anomalies } => {
                    let violations = self.among(anomalies).filter(|(it, _)| it.is_violation());
                    Cell::Violated { findings: violations.map(|(_, id)| id.clone()).collect() }
                }
                Standing::Waived { anomalies } if !anomalies.is_empty() => {
                    let count: u64 = self.among(anomalies).map(|(found, _)| found.count).sum();
                    Cell::Waived { anomalies: count.max(1) }
                }
                _ => continue,
            };
            table.record(*guarantee, column, outcome);
        }
        for gap in self.store_gaps() {
            let guarantee = gap.guarantee.unwrap_or(Guarantee::Recovery);
            table.record(guarantee, column, Cell::InDoubt { trials: [self.number].into() });
        }
    }

    /// Records what a `valid` trial has shown, and removes that from `untested`.
    fn record_evidence(&self, table: &mut GuaranteeTable, untested: &mut Scope) {
        for (column, injections) in self.proven_by_column() {
            untested.columns.remove(&column);
            for GuaranteeResult { guarantee, standing } in self.guarantees {
                let outcome = match standing {
                    // Other faults do not put it to the test.
                    _ if *guarantee == Guarantee::Damage
                        && column != Column::Family(FaultFamily::Damage) =>
                    {
                        continue;
                    }
                    &Standing::Held { operations, .. } => {
                        Cell::Held { trials: 1, operations, injections: injections.clone() }
                    }
                    // Any of the trial's faults may have caused the anomalies.
                    Standing::Waived { anomalies } if !anomalies.is_empty() => {
                        Cell::NotTested { why: Some("it is waived, and broke in a trial".into()) }
                    }
                    Standing::Waived { .. } => Cell::Waived { anomalies: 0 },
                    Standing::NotTested { reason, .. } => {
                        Cell::NotTested { why: Some(reason.clone()) }
                    }
                    Standing::Violated { .. } => continue,
                };
                table.record(*guarantee, column, outcome);
            }
        }
        let tested =
            self.guarantees.iter().filter(|it| !matches!(it.standing, Standing::NotTested { .. }));
        tested.for_each(|result| _ = untested.guarantees.remove(&result.guarantee));
    }

    /// Counts the proven injections by column and fault.
    fn proven_by_column(&self) -> BTreeMap<Column, BTreeMap<String, u64>> {
        let mut counts = BTreeMap::<Column, BTreeMap<String, u64>>::new();
        if self.blamed_column() == Column::NoFaults {
            counts.insert(Column::NoFaults, BTreeMap::new());
        }
        for injection in self.injections.iter().filter(|it| it.effect == Effect::Proven) {
            let mut count = |column| {
                *counts.entry(column).or_default().entry(injection.fault.clone()).or_default() += 1;
            };
            count(injection.column());
            if injection.overlapped {
                count(Column::Mixes);
            }
        }
        counts
    }

    /// Returns the column in which the trial's bad news goes. A trial with several families of faults
    /// does not show which of them is to blame; the follow-ups that leave some out do.
    fn blamed_column(&self) -> Column {
        let applied = self.injections.iter().filter(|it| it.effect != Effect::Skipped);
        let mut columns = BTreeSet::from_iter(applied.map(Injected::column));
        match (columns.pop_first(), columns.is_empty()) {
            (None, _) => Column::NoFaults,
            (Some(only), true) => only,
            (Some(_), false) => Column::Mixes,
        }
    }

    fn among(&self, kinds: &[AnomalyKind]) -> impl Iterator<Item = &(&FindingRecord, String)> {
        let names = Vec::from_iter(kinds.iter().map(ToString::to_string));
        self.findings.iter().filter(move |(found, _)| names.contains(&found.signature.anomaly))
    }

    /// Returns the gaps that the store caused, unless a violation accounts for them.
    fn store_gaps(&self) -> impl Iterator<Item = &Gap> {
        let is_unknown = self.verdict == Verdict::Unknown;
        self.gaps.iter().filter(move |gap| is_unknown && gap.cause == GapCause::Store)
    }

    fn lapses(&self) -> impl Iterator<Item = Suspicion> {
        self.lapses.iter().map(|lapse| Suspicion { trial: self.number, reason: lapse.clone() })
    }

    fn doubt(&self) -> Option<Suspicion> {
        Some(Suspicion { trial: self.number, reason: self.store_gaps().next()?.reason.clone() })
    }
}
