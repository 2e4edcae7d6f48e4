//! Presents the failures to recover for which the store is to blame as the anomalies of a checker.

use deposed_checkers::{Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, introduction};
use deposed_core::scenario::Duty;
use deposed_history::History;

use crate::SECOND;
use crate::recovery::{Failure, Recovery, RecoveryResult};

/// The checker for `no-recovery`, `unreadable-data`, and the other failures at a checkpoint.
pub(super) struct Violations(pub(super) Recovery);

impl Checker for Violations {
    fn name(&self) -> &str {
        "recovery"
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let violations = self.0.failures().filter(|(.., failure)| failure.doubt.is_none());
        let anomalies =
            violations.map(|(result, duty, failure)| anomaly(history, result, duty, failure));
        let summary = "a part of the store did not come back";
        let analysis = Analysis::from_findings(self.name(), summary, anomalies.collect(), vec![]);
        analysis.about(Guarantee::Recovery)
    }
}

fn anomaly(history: &History, result: &RecoveryResult, duty: &Duty, failure: &Failure) -> Anomaly {
    let (kind, key) = match duty {
        // Data that no node will read may still be there, unless the store says otherwise.
        Duty::ReadBack { node: None, keys } if failure.reports_damage() => {
            (AnomalyKind::UnreadableData, keys.first())
        }
        Duty::ReadBack { keys, .. } => (AnomalyKind::NoRecovery, keys.first()),
        Duty::Agree => (AnomalyKind::ReplicaDivergence, None),
        Duty::CatchUp { .. } => (AnomalyKind::NoCatchUp, None),
        Duty::Grant { lock } => (AnomalyKind::NoRecovery, Some(lock)),
        _ => (AnomalyKind::NoRecovery, None),
    };
    let mut sentences = Vec::new();
    let calls = Vec::from_iter(failure.witness.iter().filter(|&&at| history.call_at(at).is_some()));
    for (number, &&invocation) in (1..).zip(&calls) {
        let op = history.op(invocation);
        let did = format!(
            "tried to {} through {}",
            op.f(),
            crate::route::entrance_of(history, op.position())
        );
        sentences.push(introduction(history, number, invocation, &did));
    }
    if !calls.is_empty() && kind != AnomalyKind::ReplicaDivergence {
        let attempts = failure.attempts;
        sentences.push(format!("Every such attempt from T1 on failed, {attempts} in all."));
    }
    let seconds = failure.lasted_ns / SECOND;
    sentences.push(format!("That lasted for {seconds} s, in which no fault was active."));
    sentences.push(match failure.reports_damage() {
        true => "The store itself reports its data as damaged or missing.".into(),
        false => {
            "Even without the time spent waiting for a processor, that exceeds the recovery time."
                .into()
        }
    });
    let summary = format!("for {seconds} s with no fault active, {result}: {}", failure.error);
    Anomaly { key: key.cloned(), ..Anomaly::new(kind, summary, sentences, failure.witness.clone()) }
}
