//! The representation of a transaction in a history: a list of `[function, key, value]`
//! micro-operations.

use deposed_history::{Call, History, ValueRef};

/// A transaction's micro-operations, from its successful completion or else from its invocation.
pub(super) fn recorded_mops(history: &History, call: Call) -> ValueRef<'_> {
    let completed = call.acknowledgement().map(|position| history.op(position).value());
    completed.filter(|mops| !mops.is_nil()).unwrap_or(history.op(call.invocation()).value())
}

/// The function, key and value of a micro-operation. A missing value is nil.
pub(super) fn parse_mop(mop: ValueRef<'_>) -> Option<(&str, ValueRef<'_>, ValueRef<'_>)> {
    let parts = mop.as_list().filter(|parts| parts.len() <= 3)?;
    Some((parts.get(0)?.as_str()?, parts.get(1)?, parts.get(2).unwrap_or(ValueRef::Nil)))
}

/// The operations that are transactions. If the history has `txn` operations, others are ignored
/// unless their value is a list of reads and of writes, which are named `write`.
pub(super) fn transactions(history: &History, write: &str) -> impl Iterator<Item = Call> {
    let is_named_txn = |call: &Call| history.op(call.invocation()).f() == "txn";
    let has_txns = history.calls().iter().any(is_named_txn);
    let is_mop = move |mop: ValueRef<'_>| {
        let name = mop.as_list().and_then(|parts| parts.get(0)?.as_str());
        name == Some("r") || name == Some(crate::READ_RANGE) || name == Some(write)
    };
    let has_mops = move |call: &Call| {
        let mops = history.op(call.invocation()).value().as_list();
        mops.is_some_and(|mops| !mops.is_empty() && mops.iter().all(is_mop))
    };
    let calls = history.calls().iter().copied();
    calls.filter(move |call| !has_txns || is_named_txn(call) || has_mops(call))
}
