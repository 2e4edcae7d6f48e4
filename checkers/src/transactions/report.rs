//! Assembling the verdict, summary and details from the verified findings.

use std::collections::BTreeMap;
use std::fmt::Display;

use deposed_history::{History, Outcome};
use serde_json::json;

use super::levels::{self, Consistency};
use super::txns::{Ambiguous, Txns};
use super::verify::{Rejection, Workload, verify};
use super::witness::certificate::{Certificate, Findings};
use super::witness::explain;
use crate::analysis::{CHECKER_BUG, counted};
use crate::graph::Stop;
use crate::prefix::{Checked, PrefixViolation};
use crate::{Analysis, Anomaly, Budget, Figures, Occurrences, Undecided};

/// A reason why the history is undecided.
#[derive(Debug)]
pub(crate) struct OpenQuestion {
    pub(crate) reason: String,
    /// The position at which the undecided part begins.
    pub(crate) since: u32,
    /// A partial result, if there is one.
    pub(crate) known: Option<String>,
}

impl OpenQuestion {
    /// Leaves the whole history undecided.
    pub(crate) const fn all(reason: String) -> Self {
        Self { reason, since: 0, known: None }
    }

    /// The case in which multi-operation transactions violate a level defined only for single
    /// operations.
    pub(crate) fn single_object_level(level: impl Display) -> Self {
        Self::all(format!(
            "no order explains all transactions as if each were one operation, but {level} is defined for \
             operations on single objects: {level} does not require transactions to be atomic"
        ))
    }
}

/// Whether a violation in a prefix is final. At levels that allow reading a later write, the rest
/// of the history may explain it.
pub(crate) fn prefix_violation(consistency: Consistency) -> PrefixViolation {
    let forbids = Consistency::parse("strong-read-committed");
    let stands = forbids.is_ok_and(|forbids| consistency.implies(forbids));
    if stands { PrefixViolation::Final } else { PrefixViolation::Provisional }
}

/// A builder for a transaction checker's analysis.
pub(crate) struct Report {
    checker: String,
    consistency: Consistency,
    workload: Workload,
    undecided: Vec<OpenQuestion>,
}

impl Report {
    pub(crate) fn new(checker: &str, consistency: Consistency, workload: Workload) -> Self {
        Self { checker: checker.into(), consistency, workload, undecided: Vec::new() }
    }

    /// Records a reason why the history is undecided.
    pub(crate) fn undecided(&mut self, open: OpenQuestion) {
        self.undecided.push(open);
    }

    /// Records that the history is undecided from position `since`.
    fn open_since(&mut self, since: u32, reason: String) {
        self.undecided(OpenQuestion { reason, since, known: None });
    }

    /// The analysis of a history that could not be decoded within the limits.
    pub(crate) fn unread(self, history: &History, stop: Stop) -> Checked {
        let reason = format!("{stop} while decoding transactions");
        let summary =
            format!("{} operations, {} not decided", history.calls().len(), self.consistency);
        let undecided = undecided(history, OpenQuestion::all(reason));
        Analysis::from_findings(&self.checker, summary, vec![], vec![undecided]).into()
    }

    /// Verifies the certificates against the raw history, and reports only those that pass.
    pub(crate) fn conclude(
        mut self,
        txns: &Txns<'_>,
        found: Findings<'_>,
        budget: &Budget,
    ) -> Checked {
        let history = txns.history;
        let is_searched = self.undecided.is_empty();
        self.note_malformed_input(txns);
        let Findings { shown, counts } = found;
        let mut certificates: Vec<Certificate<'_>> = shown.into_values().flatten().collect();
        certificates.sort_by_key(|certificate| levels::severity(certificate.name));
        let dirty_reads = self.consistency.allows_dirty_reads();
        // The search may have used all the time, so verification gets the grace period.
        let verified = verify(history, self.workload, dirty_reads, &certificates, &budget.late());
        let verified = verified.unwrap_or_else(|stop| {
            // An unfinished search has already reported the budget.
            if is_searched {
                self.undecided(OpenQuestion::all(format!(
                    "{stop} before the anomalies were verified"
                )));
            }
            Vec::new()
        });
        let mut proven: BTreeMap<&'static str, Vec<Anomaly>> = BTreeMap::new();
        for (certificate, verified) in certificates.iter().zip(verified) {
            match verified {
                Ok(()) => {
                    let anomaly = explain::anomaly(history, certificate);
                    proven.entry(certificate.name).or_default().push(anomaly);
                }
                // A malformed transaction, which is already reported, may explain the rejection.
                Err(_) if txns.malformed_count > 0 => {}
                Err(Rejection::NotFinished(why)) => {
                    self.undecided(OpenQuestion::all(format!(
                        "a {} was found, but {why}",
                        certificate.name
                    )));
                }
                Err(refused) => {
                    // The prefix before the witness's last transaction is unaffected.
                    let last = certificate.proof.txns().into_iter().max().unwrap_or_default();
                    self.open_since(
                        last,
                        format!(
                            "a {} witness failed verification ({refused}): {CHECKER_BUG}",
                            certificate.name
                        ),
                    );
                }
            }
        }
        let counts: BTreeMap<&str, u64> =
            counts.into_iter().filter(|(name, _)| proven.contains_key(name)).collect();
        let unknown = txns.malformed.iter().map(|malformed| malformed.position).min();
        Checked { analysis: self.analysis(txns, &counts, proven), unknown }
    }

    fn note_malformed_input(&mut self, txns: &Txns<'_>) {
        for malformed in &txns.malformed {
            let index = txns.history.op(malformed.position).index();
            let reason = format!(
                "op {index} is not a valid transaction for this model: {}",
                malformed.problem
            );
            self.open_since(malformed.position, reason);
        }
        if txns.malformed_count > txns.malformed.len() as u64 {
            let last = txns.malformed.last().map_or(0, |malformed| malformed.position);
            self.open_since(
                last,
                format!("{} malformed transactions in total", txns.malformed_count),
            );
        }
        if let Some((Ambiguous { key, value, writers: (one, other) }, count)) = txns.ambiguous {
            let index = |txn| txns.history.op(txns.invoke(txn)).index();
            let writers = match (index(one), index(other)) {
                (one, other) if one == other => format!("op {one} writes"),
                (one, other) => format!("ops {one} and {other} both write"),
            };
            self.open_since(txns.invoke(other), format!(
                "{writers} {} to {}{}, so reads of it are ambiguous ({}): write each value once per key",
                txns.original_value(value),
                txns.key_value(key),
                if one == other { " twice" } else { "" },
                counted(count as usize, "such value"),
            ));
        }
    }

    fn analysis(
        self,
        txns: &Txns<'_>,
        counts: &BTreeMap<&str, u64>,
        proven: BTreeMap<&'static str, Vec<Anomaly>>,
    ) -> Analysis {
        let boundary = levels::boundary(counts.keys().copied());
        let is_ruled_out = |name: &&str| self.consistency.is_ruled_out_by(name);
        let mut ruling: Vec<&str> = counts.keys().copied().filter(is_ruled_out).collect();
        ruling.sort_by_key(|name| levels::severity(name));
        let count: u64 = ruling.iter().map(|name| counts[name]).sum();
        let mut anomalies = Vec::new();
        let mut others = Vec::new();
        let mut proven: Vec<(&str, Vec<Anomaly>)> = proven.into_iter().collect();
        proven.sort_by_key(|(name, _)| levels::severity(name));
        for (name, of_name) in proven {
            if ruling.contains(&name) { anomalies.extend(of_name) } else { others.extend(of_name) }
        }
        let history = txns.history;
        let mut undecided: Vec<Undecided> =
            self.undecided.into_iter().map(|open| undecided(history, open)).collect();
        let succeeded = txns.acknowledged().count();
        if succeeded == 0 && anomalies.is_empty() && undecided.is_empty() {
            let succeeded = history.calls().iter().any(|call| call.outcome() == Outcome::Ok);
            if !succeeded || txns.len() == 0 {
                undecided.push(Undecided::vacuous(history, "no transaction succeeded"));
            }
        }
        let committed = txns.committed().count();
        let of = format!(
            "{} on {}",
            counted(committed, "transaction"),
            counted(txns.key_count(), "key")
        );
        let summary = match (&ruling[..], &undecided[..]) {
            ([], []) => format!("{of}, {}", self.consistency),
            ([], _) => format!("{of}, {} not decided", self.consistency),
            _ => format!("{of}, not {}: {}", self.consistency, ruling.join(", ")),
        };
        let details = json!({
            "also-not": boundary.also_not,
            "anomaly-counts": counts,
            "anomaly-types": counts.keys().collect::<Vec<_>>(),
            "consistency": self.consistency.as_str(),
            "keys": txns.key_count(),
            "not": boundary.not,
            "other-anomalies": others,
            "transactions": committed,
        });
        let occurrences = |name| Occurrences { count: counts[name], ..Occurrences::default() };
        let violations = ruling.iter().map(|&name| (name.into(), occurrences(name))).collect();
        Analysis {
            details,
            figures: Figures { violations, ..Figures::default() },
            anomaly_count: count,
            ..Analysis::from_findings(&self.checker, summary, anomalies, undecided)
        }
    }
}

fn undecided(history: &History, open: OpenQuestion) -> Undecided {
    let OpenQuestion { reason, since, known } = open;
    Undecided { known, ..Undecided::since(history, since, reason) }
}
