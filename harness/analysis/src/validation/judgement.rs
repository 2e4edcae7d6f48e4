//! The rules that turn the results of trials into a table and a verdict.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{AnomalyKind, Guarantee, Verdict};
use deposed_core::FaultFamily;
use deposed_history::Effect;
use serde::{Deserialize, Serialize};

use super::doubts::{self, TrialGap};
use super::survivals::{PerGuarantee, Survivals};
use super::{Column, EntryResult, GuaranteeTable, Injected, Row};
use crate::assessment::NOT_PROMISED;
use crate::{FailOn, FindingRecord, Gap, GuaranteeResult, GuaranteeStatus, Impact, RunSummary};

/// The parts of the table that a validation has to test in order to be `valid`.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// The faults that can work on the store and its nodes.
    pub columns: BTreeSet<Column>,
    /// The faults that would apply to the store, but do not work on its nodes.
    pub unsupported: BTreeSet<Column>,
    /// The guarantees that its workloads exist to test.
    pub guarantees: BTreeSet<Guarantee>,
    /// The guarantees that the store does not promise with the user's settings.
    pub waived: BTreeSet<Guarantee>,
    /// The guarantees that it does not promise under some fault of a family.
    pub waived_under: BTreeMap<FaultFamily, BTreeSet<Guarantee>>,
    /// Whether the store takes writes without passing any crash point.
    pub writes_unseen: bool,
    /// The numbers of the baseline's experiments that were not played.
    pub baseline: UnplayedBaseline,
}

/// The numbers of the baseline's experiments that were not played. A full table does not make up for them: an entry
/// holds after any faults of its family, and these are the ones that outlast the store's timers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnplayedBaseline {
    /// Those that only need more time.
    pub open: u64,
    /// Those that were given up because their trials failed.
    pub failed: u64,
}

impl Scope {
    /// Returns whether a column's faults can challenge a guarantee on this store.
    pub fn applies(&self, guarantee: Guarantee, column: Column) -> bool {
        // Without locks only a leader has a token, and only a pause makes it use one that has expired.
        if guarantee == Guarantee::Fencing && !self.guarantees.contains(&Guarantee::MutualExclusion)
        {
            return matches!(column, Column::Family(FaultFamily::Pause | FaultFamily::Suspend));
        }
        if column == Column::CrashPoints && self.writes_unseen {
            return matches!(guarantee, Guarantee::Recovery | Guarantee::NoCrash);
        }
        column.can_challenge(guarantee)
    }

    /// Returns whether a guarantee is not promised under a column's faults, so that no trial has to challenge it.
    fn waives(&self, guarantee: Guarantee, column: Column) -> bool {
        let under = |family| {
            self.waived_under.get(&family).is_some_and(|waived| waived.contains(&guarantee))
        };
        let is_fillable =
            |other: &Column| matches!(*other, Column::Family(family) if !under(family));
        self.waived.contains(&guarantee)
            || match column {
                Column::NoFaults => false,
                Column::Family(family) => under(family),
                Column::CrashPoints => under(FaultFamily::Crash),
                Column::Mixes => {
                    self.waived_under.keys().copied().any(under)
                        && !self.columns.iter().any(is_fillable)
                }
            }
    }

    /// Marks the entries of some columns that no further trial could fill.
    fn mark_inapplicable(
        &self,
        table: &mut GuaranteeTable,
        columns: &BTreeSet<Column>,
        trials: &[CheckedTrial<'_>],
    ) {
        for Row { guarantee, entries } in table.rows.clone() {
            // Many stores show neither their replicas' data nor their leader, and a lock returns no data.
            let may_be_hidden = matches!(
                guarantee,
                Guarantee::Convergence | Guarantee::OneLeader | Guarantee::Integrity
            );
            let is_hidden = (may_be_hidden || is_incidental(guarantee, trials))
                && !self.guarantees.contains(&guarantee)
                && !entries.iter().any(|entry| {
                    matches!(entry, EntryResult::Held { .. } | EntryResult::Violated { .. })
                        || entry.lacks_instrument()
                });
            let why = entries.into_iter().find_map(|entry| match entry {
                EntryResult::NotChallenged { why } => why,
                _ => None,
            });
            for &column in columns {
                if !self.applies(guarantee, column) {
                    table.record(guarantee, column, EntryResult::NotApplicable { why: None });
                } else if self.waives(guarantee, column) {
                    table.record(guarantee, column, EntryResult::Waived { anomalies: 0 });
                } else if is_hidden {
                    table.record(
                        guarantee,
                        column,
                        EntryResult::NotApplicable { why: why.clone() },
                    );
                }
            }
        }
    }
}

/// The result of one trial that ran to its end or found a violation.
#[derive(Debug, Clone)]
pub struct CheckedTrial<'a> {
    /// The trial's number.
    pub number: usize,
    /// Its verdict.
    pub verdict: Verdict,
    /// Whether it ran a replicated store on one node. That can break a guarantee, but shows none to hold.
    pub is_unreplicated: bool,
    /// Whether its settings or its workload may waive what the store promises as the user has set it up.
    pub promises_less: bool,
    /// Whether no other trial ran beside it.
    pub was_alone: bool,
    /// The number of the trial that it plays again, if it is a replay.
    pub replay_of: Option<usize>,
    /// The position of the experiment of that trial which it is for. `None` if it plays them all.
    pub replayed_experiment: Option<usize>,
    /// The number of times that it got through what it plays again.
    pub rounds: usize,
    /// The summary of its run.
    pub run: &'a RunSummary,
    /// The id by which the scorecard refers to each of that run's findings.
    pub finding_ids: Vec<String>,
}

/// An entry that `valid` does not need, and that the search has tried in vain to fill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfilledEntry {
    /// The guarantee of its row.
    pub guarantee: Guarantee,
    /// The heading of its column.
    pub family: String,
    /// The condition that the faults missed.
    pub why: String,
}

/// Everything that is decided about a validation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judgement {
    /// The outcome for each guarantee under each family of faults.
    pub guarantees: GuaranteeTable,
    /// The gaps that leave a trial in doubt, one for each trial and reason, the worst first.
    pub doubts: Vec<TrialGap>,
    /// The oddities that did not recur when they were played again, and cannot hide a violation of safety. Their entries
    /// have not held, but they do not affect the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seen_once: Vec<TrialGap>,
    /// The entries without a challenge that do not affect the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfilled: Vec<UnfilledEntry>,
    /// The stalls of progress that may not be the store's doing. They do not affect the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalls: Vec<TrialGap>,
    /// The headings of the columns in the scope whose faults took effect in no trial that is evidence.
    pub untested_families: Vec<String>,
    /// The headings of the columns whose faults do not work on the nodes. They do not affect the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsupported_families: Vec<String>,
    /// The numbers of the baseline's experiments that were not played.
    #[serde(default)]
    pub unplayed_baseline: UnplayedBaseline,
    /// The number of trials with a violation.
    pub invalid_trials: u64,
    /// The reason why the validation ended before its budget did, such as `SIGINT`.
    pub interrupted: Option<String>,
}

/// Returns the verdict with which a run counts as a trial. One that is `unknown` only because deposed
/// left particular guarantees untested is `valid` evidence for the others. Other trials must test those.
pub fn verdict_of_trial(verdict: Verdict, gaps: &[Gap], unjudged: &[Gap]) -> Verdict {
    match verdict {
        Verdict::Unknown if unjudged.is_empty() && gaps.iter().all(is_local) => Verdict::Valid,
        _ => verdict,
    }
}

/// Returns whether a gap concerns only one guarantee.
fn is_local(gap: &Gap) -> bool {
    gap.guarantee.is_some()
}

impl Judgement {
    /// Judges a validation by its trials, reduction trials included, in whatever order they ended.
    pub fn new(scope: &Scope, trials: &[CheckedTrial<'_>], interrupted: Option<String>) -> Self {
        let mut table = GuaranteeTable::new(&scope.columns | &scope.unsupported);
        for &guarantee in &scope.guarantees {
            table.record(guarantee, Column::NoFaults, EntryResult::NotChallenged { why: None });
        }
        record_violations(&mut table, trials);
        let mut survivals = BTreeMap::<Column, Survivals<'_>>::new();
        for trial in trials {
            trial.record_waived(&mut table, scope);
            if trial.is_evidence() {
                for (column, injections) in trial.proven_by_column() {
                    let own = survivals.entry(column).or_default();
                    trial.record_evidence(&mut table, own, scope, column, &injections);
                }
            }
        }
        survivals.iter().for_each(|(&column, own)| own.record(&mut table, column));
        let tested = BTreeSet::from_iter(survivals.into_keys());
        let (columns, untested) = (&scope.columns | &tested, &scope.columns - &tested);
        let unsupported = &scope.unsupported - &columns;
        scope.mark_inapplicable(&mut table, &(&columns | &unsupported), trials);
        for guarantee in Vec::from_iter(table.rows.iter().map(|row| row.guarantee)) {
            for &column in &unsupported {
                table.record(guarantee, column, EntryResult::Unsupported);
            }
        }
        let invalid = trials.iter().filter(|trial| trial.verdict == Verdict::Invalid);
        let mut doubts = Vec::new();
        let mut seen_once = Vec::new();
        for trial in trials {
            let gaps = doubts::remaining(trial, trials);
            gaps.iter().for_each(|gap| trial.record_gap(&mut table, scope, gap));
            let (mut open, settled): (Vec<_>, Vec<_>) =
                gaps.into_iter().partition(TrialGap::is_doubt);
            open.sort_by_key(|doubt| doubt.gap.impact);
            let mut reasons = BTreeSet::new();
            doubts
                .extend(open.into_iter().filter(|doubt| reasons.insert(doubt.gap.reason.clone())));
            seen_once.extend(settled);
        }
        doubts.sort_by_key(|doubt| doubt.gap.impact);
        Self {
            unfilled: table.entries().filter_map(unfilled).collect(),
            guarantees: table,
            doubts,
            seen_once,
            stalls: trials.iter().flat_map(CheckedTrial::stalls).collect(),
            untested_families: untested.iter().map(|column| column.title().into()).collect(),
            unsupported_families: unsupported.iter().map(|column| column.title().into()).collect(),
            unplayed_baseline: scope.baseline,
            invalid_trials: invalid.count() as u64,
            interrupted,
        }
    }

    /// Returns `invalid` if any trial is. Otherwise the validation is `valid` if it ran to its end and played its
    /// baseline, no trial casts doubt on the store, and no entry [lacks a challenge](Self::unchallenged) that it needs.
    pub fn verdict(&self) -> Verdict {
        if self.invalid_trials > 0 {
            Verdict::Invalid
        } else {
            self.verdict_apart_from_findings(FailOn::Any)
        }
    }

    /// Returns `valid` or `unknown`: the verdict for a reader who accepts the violations that were found,
    /// and any doubt about something milder than `fail_on`.
    pub fn verdict_apart_from_findings(&self, fail_on: FailOn) -> Verdict {
        let has_evidence =
            self.guarantees.entries().any(|(.., entry)| matches!(entry, EntryResult::Held { .. }));
        let is_complete = self.interrupted.is_none()
            && self.unplayed_baseline == UnplayedBaseline::default()
            && self.untested_families.is_empty()
            && self.unchallenged().next().is_none();
        let is_in_doubt = self.doubts.iter().any(|doubt| fail_on.includes(doubt.gap.impact));
        if has_evidence && is_complete && !is_in_doubt { Verdict::Valid } else { Verdict::Unknown }
    }

    /// Returns the entries without a challenge that keep the verdict open, each as its guarantee, the heading of its
    /// column, and what was missing.
    pub fn unchallenged(&self) -> impl Iterator<Item = (Guarantee, &str, Option<&str>)> {
        self.guarantees.entries().filter_map(|(guarantee, family, entry)| match entry {
            EntryResult::NotChallenged { why } if !self.is_unfilled(guarantee, family) => {
                Some((guarantee, family, why.as_deref()))
            }
            _ => None,
        })
    }

    /// Returns whether an entry is among those that are [`unfilled`](Self::unfilled).
    pub fn is_unfilled(&self, guarantee: Guarantee, family: &str) -> bool {
        self.unfilled.iter().any(|entry| entry.guarantee == guarantee && entry.family == family)
    }
}

/// Returns whether a guarantee has a row only because waived anomalies break it. For example, a set that rolls a read
/// back after a power loss breaks linearizability, which only a workload with registers could challenge.
fn is_incidental(guarantee: Guarantee, trials: &[CheckedTrial<'_>]) -> bool {
    let results = trials.iter().flat_map(|trial| &trial.run.guarantees);
    let mut own = results.filter(|result| result.guarantee == guarantee);
    // Faults test damage, whatever the workload.
    guarantee != Guarantee::Damage
        && own.all(|result| {
            matches!(&result.status, GuaranteeStatus::Waived { anomalies, .. } if !anomalies.is_empty())
        })
}

/// Records each violation under the faults before it, and under those that all sightings of its finding share.
fn record_violations(table: &mut GuaranteeTable, trials: &[CheckedTrial<'_>]) {
    let mut sightings = BTreeMap::<_, Vec<_>>::new();
    for trial in trials {
        for GuaranteeResult { guarantee, status } in &trial.run.guarantees {
            let GuaranteeStatus::Violated { anomalies } = status else { continue };
            for (found, id) in trial.among(anomalies).filter(|(found, _)| found.is_violation()) {
                let causes = trial.run.applied().filter(|injection| injection.precedes(found));
                let causes = Vec::from_iter(causes);
                sightings.entry((*guarantee, id)).or_default().push(causes);
            }
        }
    }
    for ((guarantee, id), causes) in sightings {
        let columns = causes.iter().map(|own| own.iter().map(|cause| cause.column()).collect());
        let columns: Vec<BTreeSet<Column>> = columns.collect();
        let is_shared = |column: &Column| {
            let has_it = |cause: &&Injected| cause.possible_columns().contains(column);
            causes.iter().all(|own| own.iter().any(has_it))
        };
        let shared = BTreeSet::from_iter(columns.iter().flatten().copied().filter(is_shared));
        for column in columns.iter().chain((!shared.is_empty()).then_some(&shared)).map(column_of) {
            table.record(
                guarantee,
                column,
                EntryResult::Violated { findings: [id.clone()].into() },
            );
        }
    }
}

/// Returns the column for bad news that the faults of some columns may have caused. Several families of
/// faults do not show which of them is to blame; the reduction trials that leave some out do.
fn column_of(causes: &BTreeSet<Column>) -> Column {
    match causes.first() {
        None => Column::NoFaults,
        Some(&only) if causes.len() == 1 => only,
        Some(_) => Column::Mixes,
    }
}

/// An entry says what was missing only once a trial has had both its faults and a workload for its guarantee.
fn unfilled((guarantee, family, entry): (Guarantee, &str, &EntryResult)) -> Option<UnfilledEntry> {
    let EntryResult::NotChallenged { why: Some(why) } = entry else { return None };
    let is_needed = entry.lacks_instrument() || Column::is_required(family, guarantee);
    (!is_needed).then(|| UnfilledEntry { guarantee, family: family.into(), why: why.clone() })
}

impl CheckedTrial<'_> {
    /// Returns whether other trials took the processors that it needed. Only its violations count then.
    pub(super) fn counts_for_nothing(&self) -> bool {
        !self.was_alone && doubts::is_starved(self.run)
    }

    /// Returns whether its challenges count. A finding takes away only those of the guarantees whose checks it has
    /// ended, and those have not held in the run.
    fn is_evidence(&self) -> bool {
        self.run.gaps.iter().all(is_local) && !self.is_unreplicated && !self.counts_for_nothing()
    }

    /// Records the anomalies that would have broken a guarantee if it had been promised.
    fn record_waived(&self, table: &mut GuaranteeTable, scope: &Scope) {
        for GuaranteeResult { guarantee, status } in &self.run.guarantees {
            let GuaranteeStatus::Waived { anomalies, from_ms, .. } = status else { continue };
            let own = Vec::from_iter(self.among(anomalies));
            let is_probe = from_ms.is_some();
            let is_cause = |injection: &Injected| {
                (own.is_empty() || own.iter().any(|(found, _)| injection.precedes(found)))
                    && (!is_probe || scope.waives(*guarantee, injection.column()))
            };
            let column = column_of(&self.columns_of(is_cause));
            // What a clock beyond its bounds brings about says nothing about clocks within them.
            let is_beyond_bounds = is_probe && column == Column::NoFaults;
            let is_waived_by_trial = self.promises_less && !scope.waives(*guarantee, column);
            if !(anomalies.is_empty() || is_beyond_bounds || is_waived_by_trial) {
                let count: u64 = own.iter().map(|(found, _)| found.count).sum();
                table.record(*guarantee, column, EntryResult::Waived { anomalies: count.max(1) });
            }
        }
    }

    /// Records something that the trial could not judge, under the faults of the experiment in which it arose.
    fn record_gap(&self, table: &mut GuaranteeTable, scope: &Scope, open: &TrialGap) {
        let experiment = open.gap.at_ms.and_then(|time| self.run.experiment_at(time));
        let is_cause =
            |injection: &Injected| experiment.is_none_or(|own| injection.place.experiment == own);
        let causes = self.run.applied().filter(|injection| is_cause(injection));
        let mut columns = BTreeSet::from_iter(causes.flat_map(Injected::columns));
        columns.insert(column_of(&self.columns_of(is_cause)));
        let rows = self.run.guarantees.iter().map(|result| result.guarantee);
        for row in open.gap.guarantee.map_or(Vec::from_iter(rows), |only| vec![only]) {
            for &column in &columns {
                let trials = [self.number].into();
                match table.entry(row, column.title()) {
                    _ if !scope.applies(row, column) || scope.waives(row, column) => {}
                    Some(EntryResult::NotApplicable { .. }) if open.gap.guarantee.is_none() => {}
                    _ if open.is_doubt() => {
                        table.record(row, column, EntryResult::InDoubt { trials })
                    }
                    Some(EntryResult::Held { .. } | EntryResult::SeenOnce { .. }) => {
                        table.record(row, column, EntryResult::SeenOnce { trials })
                    }
                    _ => {}
                }
            }
        }
    }

    /// Records what a trial has shown with its `injections` in one column. The guarantees that held go to `survivals`.
    fn record_evidence<'a>(
        &self,
        table: &mut GuaranteeTable,
        survivals: &mut Survivals<'a>,
        scope: &Scope,
        column: Column,
        injections: &[&'a Injected],
    ) {
        let mut intact = PerGuarantee::default();
        for GuaranteeResult { guarantee, status } in &self.run.guarantees {
            intact[*guarantee as usize] = scope.applies(*guarantee, column)
                && matches!(status, GuaranteeStatus::Held { .. } | GuaranteeStatus::Waived { .. });
        }
        let is_challenged = survivals.count_challenges(injections, &intact);
        for GuaranteeResult { guarantee, status } in &self.run.guarantees {
            let needs_no_challenge =
                column == Column::NoFaults && matches!(status, GuaranteeStatus::Held { .. });
            let own = *guarantee as usize;
            if is_challenged[own] || intact[own] && needs_no_challenge {
                survivals.count_trial(*guarantee);
                continue;
            }
            let outcome = match status {
                _ if !scope.applies(*guarantee, column) => EntryResult::NotApplicable { why: None },
                GuaranteeStatus::Held { missed, .. }
                | GuaranteeStatus::NotChallenged { missed, .. } => {
                    let why = injections.iter().find_map(|injection| missed.get(&injection.fault));
                    match why.cloned() {
                        why if why.as_deref() == Some(NOT_PROMISED) => {
                            EntryResult::NotApplicable { why }
                        }
                        why => EntryResult::NotChallenged { why },
                    }
                }
                // A workload that did not get to work has not tried to fill the entry.
                GuaranteeStatus::NotTested { required: true, .. }
                    if !Column::is_required(column.title(), *guarantee) =>
                {
                    EntryResult::NotChallenged { why: None }
                }
                GuaranteeStatus::NotTested { reason, .. } => {
                    EntryResult::NotChallenged { why: Some(reason.clone()) }
                }
                GuaranteeStatus::Waived { .. } => EntryResult::NotChallenged { why: None },
                GuaranteeStatus::Violated { .. } => continue,
            };
            table.record(*guarantee, column, outcome);
        }
    }

    /// Returns the proven injections in each column that the trial had.
    fn proven_by_column(&self) -> BTreeMap<Column, Vec<&Injected>> {
        let mut columns = BTreeMap::<_, Vec<_>>::new();
        if self.run.applied().next().is_none() {
            columns.insert(Column::NoFaults, Vec::new());
        }
        for injection in self.run.applied().filter(|injection| injection.effect == Effect::Proven) {
            injection
                .columns()
                .for_each(|column| columns.entry(column).or_default().push(injection));
        }
        columns
    }

    fn columns_of(&self, is_cause: impl Fn(&Injected) -> bool) -> BTreeSet<Column> {
        self.run.applied().filter(|injection| is_cause(injection)).map(Injected::column).collect()
    }

    fn among(&self, kinds: &[AnomalyKind]) -> impl Iterator<Item = (&FindingRecord, &String)> {
        let names = Vec::from_iter(kinds.iter().map(ToString::to_string));
        self.run
            .findings
            .iter()
            .zip(&self.finding_ids)
            .filter(move |(found, _)| names.contains(&found.signature.anomaly))
    }

    fn stalls(&self) -> impl Iterator<Item = TrialGap> {
        self.run.stalls.iter().map(|stall| {
            let gap =
                Gap { impact: Impact::Availability, ..Gap::new(stall).of(Guarantee::Progress) };
            TrialGap { trial: self.number, gap, once_in: None }
        })
    }
}
