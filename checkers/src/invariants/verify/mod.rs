//! Independent verifiers for the anomalies of the invariant checkers.
//!
//! Each one decodes the raw history for itself and applies the definition of the anomaly to the
//! witness, so that a mistake in a checker cannot confirm itself. They favor simplicity over speed,
//! because they run on a handful of anomalies.

mod bank;
mod collections;
mod durability;
mod last_write;
mod lease_expiry;
mod log_contents;
mod numbers;
mod queue_order;
mod watch;

pub(super) use bank::bank;
pub(super) use collections::{queue, regular_set, set};
pub(super) use durability::lost_transaction;
pub(super) use last_write::last_write;
pub(super) use lease_expiry::lease_expiry;
pub(super) use log_contents::log_contents;
pub(super) use numbers::{counter, duplicate_id};
pub(super) use queue_order::queue_order;
pub(super) use watch::watch;

use deposed_history::{History, Outcome, Position, ValueRef};

/// An operation that did not fail.
#[derive(Clone, Copy)]
struct Operation<'h> {
    invocation: Position,
    /// [`Position::NEVER`] if there is none.
    completion: Position,
    is_ok: bool,
    argument: ValueRef<'h>,
    /// Nil if there is no completion.
    result: ValueRef<'h>,
}

impl Operation<'_> {
    /// Returns whether the operation succeeded before a position.
    fn precedes(&self, position: Position) -> bool {
        self.is_ok && self.completion < position
    }
}

/// Returns the operations of a function that did not fail.
fn operations<'h>(history: &'h History, f: &'h str) -> impl Iterator<Item = Operation<'h>> + Clone {
    let calls = history.calls().iter();
    calls
        .filter(move |call| {
            call.outcome() != Outcome::Fail && history.op(call.invocation()).f() == f
        })
        .map(|call| Operation {
            invocation: call.invocation(),
            completion: call.completion().unwrap_or(Position::NEVER),
            is_ok: call.outcome() == Outcome::Ok,
            argument: history.op(call.invocation()).value(),
            result: call.completion().map_or(ValueRef::Nil, |at| history.op(at).value()),
        })
}

/// Returns the operations of a function that succeeded.
fn successes<'h>(history: &'h History, f: &'h str) -> impl Iterator<Item = Operation<'h>> + Clone {
    operations(history, f).filter(|operation| operation.is_ok)
}

/// Returns the operation invoked at a position, if it is a successful `f`.
fn success_at<'h>(history: &'h History, f: &'h str, invocation: Position) -> Option<Operation<'h>> {
    successes(history, f).find(|operation| operation.invocation == invocation)
}

/// Returns the elements of a list, and none for any other value.
fn elements(list: ValueRef<'_>) -> impl Iterator<Item = ValueRef<'_>> {
    list.items()
}

fn contains(list: ValueRef<'_>, element: ValueRef<'_>) -> bool {
    elements(list).any(|other| other == element)
}
