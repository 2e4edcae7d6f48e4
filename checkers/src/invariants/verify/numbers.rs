//! The verifiers for counters and ids.

use deposed_history::{History, ValueRef};

use super::{operations, success_at};
use crate::Anomaly;
use crate::AnomalyKind::{CounterNotANumber, CounterOutOfBounds};

/// Verifies that two operations returned the same id.
pub(in crate::invariants) fn duplicate_id(history: &History, anomaly: &Anomaly) -> bool {
    let [one, other] = anomaly.witness[..] else { return false };
    let ids = [one, other].map(|at| success_at(history, "generate", at).map(|op| op.result));
    one != other && ids[0].is_some_and(|id| !id.is_nil()) && ids[0] == ids[1]
}

/// Verifies that a read is not a number, or is out of bounds.
pub(in crate::invariants) fn counter(history: &History, anomaly: &Anomaly) -> bool {
    let [read] = anomaly.witness[..] else { return false };
    let Some(read) = success_at(history, "read", read) else { return false };
    let integer = |value: ValueRef<'_>| value.as_int().map(i128::from);
    let mut lower = 0;
    let mut upper = 0;
    for add in operations(history, "add").filter(|add| add.invocation < read.completion) {
        let amount: Option<i128> = match add.argument {
            ValueRef::List(amounts) => amounts.iter().map(integer).sum(),
            amount => integer(amount),
        };
        let Some(amount) = amount else { return false };
        lower += if add.precedes(read.invocation) { amount } else { amount.min(0) };
        upper += if add.precedes(read.invocation) { amount } else { amount.max(0) };
    }
    match integer(read.result).or(read.result.is_nil().then_some(0)) {
        Some(number) => anomaly.kind == CounterOutOfBounds && !(lower..=upper).contains(&number),
        None => anomaly.kind == CounterNotANumber,
    }
}
