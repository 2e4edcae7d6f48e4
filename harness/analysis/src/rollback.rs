//! Decides which findings can follow from a rollback, in which a store forgets its latest writes.
//!
//! A store that waives durability may roll back after a failure. A log shows that as lost writes, but
//! a register shows it as a stale read, and transactions as a cycle: T1 appends 1, the primary fails,
//! and T2 appends 2 to the list without it. Such anomalies are waived with durability if each witness
//! reaches into a fault or the recovery from it. Elsewhere they remain violations.

use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_core::FaultFamily;
use deposed_core::plan::Plan;
use deposed_history::Injection;

use crate::{Finding, Interval, Status, acts_as};

/// Returns whether a rollback can cause this kind of anomaly. It returns the store to an earlier state,
/// so it cannot make up a value, show a part of a transaction, or apply a write twice.
pub fn can_follow_from_rollback(kind: &AnomalyKind) -> bool {
    use AnomalyKind as Kind;
    match kind {
        Kind::Transactional(name) => {
            !["garbage-read", "dirty-update", "G1a", "G1b", "internal"].contains(name)
        }
        Kind::LostAckedWrite
        | Kind::RolledBackRead
        | Kind::StaleRead
        | Kind::StaleReadUnderLease
        | Kind::StaleElement
        | Kind::NotLinearizable
        | Kind::LostUpdate
        | Kind::IncompatibleOrder
        | Kind::MissingEvent => true,
        _ => false,
    }
}

/// Waives a violation if the system may roll back, and that can explain all its examples.
pub(crate) fn attribute(finding: &mut Finding<'_>, plan: &Plan, faults: &[Injection]) {
    if finding.status != Status::Violation
        || !plan.system.guarantees.waives(Guarantee::Durability)
        || !can_follow_from_rollback(finding.kind)
        || finding.spans.is_empty()
    {
        return;
    }
    let recovery_ns = plan.limits.recovery_time().as_nanos() as u64;
    // An administrative operation is no failure.
    let failures = faults.iter().filter(|fault| !acts_as(fault, FaultFamily::Operation));
    let failures = Vec::from_iter(failures.map(Interval::of_fault));
    let is_explained = |span: &Interval| {
        failures
            .iter()
            .any(|it| it.from <= span.to && span.from <= it.to.saturating_add(recovery_ns))
    };
    match finding.spans.iter().position(|span| !is_explained(span)) {
        None => finding.status = Status::Waived("durability"),
        // The report shows the first example.
        Some(position) if finding.spans.len() == finding.examples.len() => {
            finding.spans[..=position].rotate_right(1);
            finding.examples[..=position].rotate_right(1);
        }
        Some(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use deposed_checkers::{Analysis, Anomaly, Verdict};

    use super::*;
    use crate::script::{NO_CRASHES, history};
    use crate::{Assessment, Check, Run, RunRecord};

    /// Returns whether a run is `invalid` in which the reads through `n2` witness an anomaly.
    fn is_invalid(script: &str, kind: AnomalyKind, setting: &str) -> bool {
        let (history, mut plan) = (history(script), Plan::default());
        plan.system.guarantees.apply(setting).unwrap();
        let reads = history.calls().iter().map(|call| call.invocation());
        let witness = reads.filter(|&at| history.op(at).node() == Some("n2")).collect();
        let (summary, sentences, edges) = Default::default();
        let anomaly = Anomaly { kind, key: None, summary, sentences, witness, edges };
        let analysis = Analysis::from_findings("workload", "", vec![anomaly], vec![]);
        let (checks, record) = (&[Check { analysis, elapsed_ms: 0 }], &RunRecord::default());
        let run = Run { plan: &plan, record, history: &history, crashes: &NO_CRASHES, checks };
        Assessment::new(run).verdict() == Verdict::Invalid
    }

    #[test]
    fn only_what_a_rollback_after_a_failure_explains_is_waived_with_durability() {
        use AnomalyKind::{LostAckedWrite, ReadOfUnwrittenValue, StaleRead, Transactional};
        let long_after = format!("kill:n1 heal:n1 {}ok:n2", "ok:n1 ".repeat(100));
        for (script, kind, is_waived) in [
            ("ok:n2 kill:n1 heal:n1 ok:n2", LostAckedWrite, true),
            ("partition:n1 heal:n1 ok:n2 ok:n2", Transactional("G2-item"), true),
            ("ok:n2 kill:n1 heal:n1 ok:n2", Transactional("G1a"), false),
            ("ok:n2 kill:n1 heal:n1 ok:n2", ReadOfUnwrittenValue, false),
            ("ok:n2 ok:n2 kill:n1 heal:n1", Transactional("G2-item"), false),
            (&long_after, StaleRead, false),
        ] {
            assert!(is_invalid(script, kind.clone(), "durability=true"), "{script}");
            assert_eq!(is_invalid(script, kind, "durability=false"), !is_waived, "{script}");
        }
    }
}
