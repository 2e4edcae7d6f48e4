//! Assembling the verdict, summary and details from the verified findings.

use std::collections::BTreeMap;

use deposed_history::{History, Outcome, Position};
use serde_json::json;

use super::dependencies::timing::OrderKind;
use super::predicates::AbsentRows;
use super::txns::{InputProblems, Txns};
use super::verify::{Rejection, Workload, verify};
use super::witness::certificate::{Certificate, FoundAnomalies};
use super::witness::explain;
use crate::analysis::{CHECKER_BUG, counted};
use crate::consistency::{self, Consistency};
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{Analysis, Anomaly, Budget, Exhausted, Figures, Occurrences, Undecided};

/// Checks a history with `analyze`, and a prefix of it if the whole is undecided.
pub(crate) fn check_with_prefixes(
    history: &History,
    consistency: Consistency,
    analyze: impl Fn(&History) -> Checked,
) -> Analysis {
    // At levels that allow reading a later write, the rest of the history may explain a violation.
    let is_final = OrderKind::of(consistency) == OrderKind::RealTime;
    let in_prefix = if is_final { PrefixViolation::Final } else { PrefixViolation::Provisional };
    with_prefix(history, in_prefix, analyze)
}

/// A builder for a transaction checker's analysis.
pub(crate) struct Report<'h> {
    history: &'h History,
    checker: String,
    consistency: Consistency,
    workload: Workload,
    /// The way in which the search has read the predicate reads of the history.
    pub(crate) absent_rows: AbsentRows,
    undecided: Vec<Undecided>,
}

impl<'h> Report<'h> {
    pub(crate) fn new(
        history: &'h History,
        checker: &str,
        consistency: Consistency,
        workload: Workload,
    ) -> Self {
        Self {
            history,
            checker: checker.into(),
            consistency,
            workload,
            absent_rows: AbsentRows::Ignored,
            undecided: Vec::new(),
        }
    }

    /// Records what the attempt to decide the level left undecided.
    pub(crate) fn record(&mut self, decision: Result<Option<Undecided>, Exhausted>) {
        match decision {
            Ok(open) => self.undecided.extend(open),
            Err(stop) => self.leave_open(format!("{stop} before {} was decided", self.consistency)),
        }
    }

    fn leave_open(&mut self, reason: String) {
        self.undecided.push(Undecided::whole(self.history, reason));
    }

    fn leave_open_since(&mut self, since: Position, reason: String) {
        self.undecided.push(Undecided::since(self.history, since, reason));
    }

    /// Verifies the certificates against the raw history, and reports only those that pass.
    pub(crate) fn conclude(
        mut self,
        txns: &Txns<'_, impl Copy>,
        found: FoundAnomalies<'_>,
        budget: &Budget,
    ) -> Checked {
        let history = self.history;
        self.note_input_problems(txns);
        let FoundAnomalies { shown, mut counts } = found;
        let mut certificates: Vec<Certificate<'_>> = shown.into_values().flatten().collect();
        certificates.sort_by_key(|certificate| consistency::severity(certificate.name));
        let dirty_reads = self.consistency.allows_dirty_reads();
        // The search may have used all the time, so verification gets the grace period.
        let verified = verify(
            history,
            self.workload,
            dirty_reads,
            self.absent_rows,
            &certificates,
            &budget.late(),
        );
        let mut proven = Vec::new();
        for (certificate, verified) in certificates.iter().zip(verified) {
            let name = certificate.name;
            match verified {
                Err(Rejection::Retried { first, second })
                    if self.consistency.is_ruled_out_by(name) =>
                {
                    let [one, other] = [first, second].map(|txn| history.op(txn).index());
                    self.leave_open_since(second, format!(
                        "ops {one} and {other} both append an element to one key, and one of them \
                         failed: a dirty read could have seen either append"
                    ));
                }
                // The levels that the anomaly rules out allow no dirty reads.
                Ok(()) | Err(Rejection::Retried { .. }) => {
                    proven.push(explain::anomaly(history, certificate, self.absent_rows));
                }
                // A malformed transaction, which is already reported, may explain the rejection.
                Err(_) if txns.problems.malformed_count > 0 => {}
                Err(Rejection::NotFinished(why)) => {
                    self.leave_open(format!("a {name} was found, but {why}"));
                }
                Err(Rejection::Wrong(why)) => {
                    // The prefix before the witness's last transaction is unaffected.
                    let last = certificate.proof.txns().into_iter().max().unwrap_or_default();
                    let reason =
                        format!("a {name} witness failed verification ({why}): {CHECKER_BUG}");
                    self.leave_open_since(last, reason);
                }
            }
        }
        counts.retain(|name, _| proven.iter().any(|anomaly| anomaly.kind == *name));
        let unknown = txns.problems.malformed.first().map(|(position, _)| *position);
        Checked { analysis: self.analysis(txns, &counts, proven), unknown }
    }

    fn note_input_problems(&mut self, txns: &Txns<'_, impl Copy>) {
        let InputProblems { malformed, malformed_count, repeated_write, repeated_write_count } =
            &txns.problems;
        let index = |position: Position| txns.history.op(position).index();
        for &(position, ref problem) in malformed {
            let index = index(position);
            let reason = format!("op {index} is not a valid transaction for this model: {problem}");
            self.leave_open_since(position, reason);
        }
        if let Some(&(last, _)) = malformed.last().filter(|_| *malformed_count > malformed.len()) {
            self.leave_open_since(
                last,
                format!("{malformed_count} malformed transactions in total"),
            );
        }
        if let Some((value, first, second)) = *repeated_write {
            let (key, value) = txns.recorded_pair(value);
            let [one, other] = [first, second].map(|txn| index(txns.invocation(txn)));
            let writes = match first == second {
                true => format!("op {one} writes {value} to {key} twice"),
                false => format!("ops {one} and {other} both write {value} to {key}"),
            };
            let count = counted(*repeated_write_count, "such value");
            let reason = format!(
                "{writes}, so reads of it are ambiguous ({count}): write each value once per key"
            );
            self.leave_open_since(txns.invocation(second), reason);
        }
    }

    fn analysis(
        self,
        txns: &Txns<'_, impl Copy>,
        counts: &BTreeMap<&str, u64>,
        proven: Vec<Anomaly>,
    ) -> Analysis {
        let names: Vec<&str> = counts.keys().copied().collect();
        let boundary = consistency::boundary(&names);
        let is_violation = |name: &&str| self.consistency.is_ruled_out_by(name);
        let mut violated: Vec<&str> = names.iter().copied().filter(is_violation).collect();
        violated.sort_by_key(|name| consistency::severity(name));
        let count: u64 = violated.iter().map(|name| counts[name]).sum();
        let (anomalies, others): (Vec<_>, Vec<_>) =
            proven.into_iter().partition(|anomaly| is_violation(&anomaly.kind.as_str()));
        let history = txns.history;
        let mut undecided = self.undecided;
        let succeeded = txns.acknowledged().count();
        if succeeded == 0 && anomalies.is_empty() && undecided.is_empty() {
            let succeeded = history.calls().iter().any(|call| call.outcome() == Outcome::Ok);
            if !succeeded || txns.len() == 0 {
                undecided.push(Undecided::vacuous(history, "no transaction succeeded"));
            }
        }
        let committed = txns.committed().count();
        let size = format!(
            "{} on {}",
            counted(committed, "transaction"),
            counted(txns.key_count(), "key")
        );
        let summary = match (&violated[..], &undecided[..]) {
            ([], []) => format!("{size}, {}", self.consistency),
            ([], _) => format!("{size}, {} not decided", self.consistency),
            _ => format!("{size}, not {}: {}", self.consistency, violated.join(", ")),
        };
        let details = json!({
            "also-not": boundary.also_not,
            "anomaly-counts": counts,
            "anomaly-types": names,
            "consistency": self.consistency.as_str(),
            "keys": txns.key_count(),
            "not": boundary.not,
            "other-anomalies": others,
            "transactions": committed,
        });
        let occurrences = |name| Occurrences { count: counts[name], ..Occurrences::default() };
        let violations = violated.iter().map(|&name| (name.into(), occurrences(name))).collect();
        Analysis {
            details,
            figures: Figures { violations, ..Figures::default() },
            anomaly_count: count,
            ..Analysis::from_findings(&self.checker, summary, anomalies, undecided)
        }
    }
}
