//! The verifier for registers that are overwritten and deleted.

use std::collections::BTreeMap;

use deposed_history::fencing::final_phase;
use deposed_history::{History, Position, ValueRef};

use super::{Operation, operations, success_at, successes};
use crate::Anomaly;
use crate::AnomalyKind::{LostAckedWrite, ReadOfUnwrittenValue, ResurrectedValue, StaleRead};

/// Verifies a witness that ends with a read. Unless the value is unwritten, it begins with the change
/// that the read lacks.
pub(in crate::invariants) fn last_write<'h>(history: &'h History, anomaly: &Anomaly) -> bool {
    let read = anomaly.witness.last().and_then(|&at| success_at(history, "read", at));
    let Some((read, (key, value))) = read.and_then(|read| Some((read, read.result.as_pair()?)))
    else {
        return false;
    };
    let of_key =
        |pair: ValueRef<'h>| pair.as_pair().filter(|entry| entry.0 == key).map(|entry| entry.1);
    let writes = operations(history, "write").filter_map(|op| Some((op, of_key(op.argument)?)));
    let deletes = operations(history, "delete").filter(|op| of_key(op.argument).is_some());
    let swaps = operations(history, "cas");
    let swaps = swaps.filter_map(|op| Some((op, of_key(op.argument)?.as_pair()?.1)));
    let changes = Vec::from_iter(writes.chain(swaps).chain(deletes.map(|op| (op, ValueRef::Nil))));
    // The changes that can have left the value that a read found.
    let sources = |read: &Operation<'h>| -> Vec<Operation<'h>> {
        let found = of_key(read.result);
        let possible = changes
            .iter()
            .filter(|(op, left)| Some(*left) == found && op.invocation < read.completion);
        possible.map(|(op, _)| *op).collect()
    };
    let lacks = |read: &Operation<'h>, change: &Operation<'h>| {
        let sources = sources(read);
        let swap = of_key(change.argument).and_then(ValueRef::as_pair);
        let has_swapped_it = history.op(change.invocation).f() == "cas"
            && swap.is_some_and(|(old, new)| {
                Some(old) == of_key(read.result) && old != new && !old.is_nil()
            })
            && matches!(sources[..], [only] if !change.precedes(only.invocation));
        change.precedes(read.invocation)
            && (has_swapped_it || sources.iter().all(|source| source.precedes(change.invocation)))
    };
    let ends_outdated = || {
        let start = final_phase(history).unwrap_or(Position::NEVER);
        let finals = successes(history, "read")
            .filter(|op| op.invocation > start && of_key(op.result).is_some());
        let last_by_node =
            BTreeMap::from_iter(finals.map(|op| (history.op(op.invocation).node(), op)));
        last_by_node.values().any(|last| last.invocation == read.invocation)
            && last_by_node.values().all(|last| changes.iter().any(|(op, _)| lacks(last, op)))
    };
    let cited = changes.iter().find(|(op, _)| op.invocation == anomaly.witness[0]);
    match (&anomaly.kind, cited.filter(|(change, _)| lacks(&read, change))) {
        (ReadOfUnwrittenValue, _) => !value.is_nil() && sources(&read).is_empty(),
        (StaleRead, Some(_)) => true,
        (LostAckedWrite, Some((_, left))) => !left.is_nil() && ends_outdated(),
        (ResurrectedValue, Some((_, left))) => left.is_nil() && ends_outdated(),
        _ => false,
    }
}
