//! The verifier for registers that are overwritten and deleted.

use std::collections::BTreeMap;

use deposed_history::fencing::final_phase;
use deposed_history::{History, Position, ValueRef};

use super::{Operation, operations, success_at, successes};
use crate::Anomaly;
use crate::AnomalyKind::{
    LostAckedWrite, ReadOfUnwrittenValue, ResurrectedValue, RolledBackRead, StaleRead,
};

/// Verifies a witness that ends with a read. Unless the value is unwritten, it begins with the change
/// that the read lacks. A rolled-back change is followed by the read that saw it, which is fresh unless reads `may_be_stale`.
pub(in crate::invariants) fn last_write<'h>(
    history: &'h History,
    anomaly: &Anomaly,
    may_be_stale: bool,
) -> bool {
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
    // Whether a read found a state that a change has replaced, if that took effect.
    let is_older = |read: &Operation<'h>, change: &Operation<'h>| {
        sources(read).iter().all(|source| source.precedes(change.invocation))
    };
    let lacks = |read: &Operation<'h>, change: &Operation<'h>| {
        change.precedes(read.invocation) && is_older(read, change)
    };
    let start = final_phase(history).unwrap_or(Position::NEVER);
    let saw_rollback = |seen: Operation<'h>| {
        let Some(found) = of_key(seen.result) else { return false };
        let visible =
            changes.iter().filter(|(op, _)| !may_be_stale && op.precedes(seen.invocation));
        let visible = Vec::from_iter(visible.map(|(op, _)| op.invocation));
        let mut possible = sources(&seen);
        possible.retain(|source| !visible.iter().any(|&later| source.precedes(later)));
        let may_be_initial = found.is_nil() && visible.is_empty();
        let mut finals = successes(history, "read")
            .filter(|op| op.completion > start && of_key(op.result).is_some());
        seen.precedes(start)
            && !may_be_initial
            && possible.iter().any(|source| source.invocation == anomaly.witness[0])
            && finals
                .all(|last| possible.iter().all(|source| !source.is_ok && is_older(&last, source)))
    };
    let ends_outdated = || {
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
        (RolledBackRead, _) => {
            let seen = anomaly.witness.get(1).and_then(|&at| success_at(history, "read", at));
            read.invocation > start && seen.is_some_and(saw_rollback)
        }
        (StaleRead, Some(_)) => true,
        (LostAckedWrite, Some((_, left))) => !left.is_nil() && ends_outdated(),
        (ResurrectedValue, Some((_, left))) => left.is_nil() && ends_outdated(),
        _ => false,
    }
}
