//! The check that remains if reads may be stale: the other operations must still be linearizable.
//!
//! If `cas 1→2` and `cas 1→3` both succeed, no lagging replica explains that. One that fails may have read
//! the old value from such a replica, so it is left out together with the reads.

use deposed_history::{Call, History, OpRef, Outcome, ValueRef};
use rustc_hash::FxHashSet;

use crate::{Analysis, AnomalyKind, Budget, Checker};

/// Checks a history without its reads and its failed operations.
pub(super) fn check_writes(checker: &impl Checker, history: &History, budget: &Budget) -> Analysis {
    let mut left_out = FxHashSet::default();
    for &call in history.calls() {
        if changes_nothing(history, call) {
            left_out.extend([call.invocation(), call.last_event()]);
        }
    }
    let writes = history.select(history.header().clone(), |op| !left_out.contains(&op.position()));
    let mut analysis = checker.check(&writes, budget);
    // It was a compare-and-set that saw the old value, and that is not waived.
    for anomaly in &mut analysis.anomalies {
        if anomaly.kind == AnomalyKind::StaleRead {
            anomaly.kind = AnomalyKind::NotLinearizable;
        }
    }
    analysis.figures.violations.remove(&AnomalyKind::StaleRead);
    analysis.summary += "; reads need not be linearizable, and were left out";
    analysis
}

/// Returns whether a call only reads, or has failed.
pub(crate) fn changes_nothing(history: &History, call: Call) -> bool {
    only_reads(history.op(call.invocation())) || call.outcome() == Outcome::Fail
}

fn only_reads(op: OpRef<'_>) -> bool {
    let is_read = |step: ValueRef<'_>| {
        matches!(
            step.as_list().and_then(|step| step.get(0)?.as_str()),
            Some("r" | "read" | crate::READ_RANGE)
        )
    };
    match op.f() {
        "read" | "get" => true,
        "txn" => op.value().as_list().is_some_and(|steps| steps.iter().all(is_read)),
        _ => false,
    }
}
