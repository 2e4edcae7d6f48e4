//! The verifiers for sets and queues.

use deposed_history::{History, Outcome, Position, ValueRef};
use rustc_hash::{FxHashMap, FxHashSet};

use super::{Operation, contains, elements, operations, successes};
use crate::Anomaly;
use crate::AnomalyKind::{
    DuplicateDelivery, DuplicateElements, LostElement, RolledBackRead, StaleElement,
    UnexpectedElement,
};

fn is_list(value: ValueRef<'_>) -> bool {
    value.is_nil() || value.as_list().is_some()
}

/// Returns the arguments of the operations of a function that were invoked before a position.
fn sent_before<'h>(history: &'h History, f: &'h str, end: Position) -> FxHashSet<ValueRef<'h>> {
    operations(history, f).filter(|op| op.invocation < end).map(|op| op.argument).collect()
}

/// Verifies that a read has a duplicate or unexpected element, or misses a known one.
pub(in crate::invariants) fn set(history: &History, anomaly: &Anomaly) -> bool {
    let is_cited = |op: &Operation<'_>| anomaly.witness.contains(&op.invocation);
    let reads = successes(history, "read");
    let mut cited_reads = reads.clone().filter(is_cited);
    match anomaly.kind {
        DuplicateElements => cited_reads.any(|read| {
            let mut seen = FxHashSet::default();
            !elements(read.result).all(|element| seen.insert(element))
        }),
        UnexpectedElement => cited_reads.any(|read| {
            let added = sent_before(history, "add", read.completion);
            elements(read.result).any(|element| !added.contains(&element))
        }),
        LostElement | RolledBackRead | StaleElement => {
            let Some(cited_add) = operations(history, "add").find(is_cited) else { return false };
            let element = cited_add.argument;
            let lacks =
                |read: &Operation<'_>| is_list(read.result) && !contains(read.result, element);
            let Some(miss) = cited_reads.find(lacks) else { return false };
            let mut adds = operations(history, "add").filter(|add| add.argument == element);
            let first_add = adds.clone().next().map(|add| add.invocation);
            let observers = reads
                .clone()
                .filter(|read| contains(read.result, element) && Some(read.completion) > first_add);
            let was_known = adds.clone().chain(observers).any(|op| op.precedes(miss.invocation));
            let stays_missing =
                reads.filter(|read| read.completion > miss.invocation).all(|read| lacks(&read));
            let is_acknowledged = adds.any(|add| add.is_ok);
            was_known
                && (anomaly.kind == StaleElement
                    || stays_missing && is_acknowledged == (anomaly.kind == LostElement))
        }
        _ => false,
    }
}

/// Like [`set`], but a read owes an element only once its add has been acknowledged.
pub(in crate::invariants) fn regular_set(history: &History, anomaly: &Anomaly) -> bool {
    let cited = |f| successes(history, f).filter(|op| anomaly.witness.contains(&op.invocation));
    let is_owed = cited("add").any(|add| {
        cited("read")
            .any(|read| add.precedes(read.invocation) && !contains(read.result, add.argument))
    });
    set(history, anomaly) && (is_owed || !matches!(anomaly.kind, StaleElement | LostElement))
}

/// Verifies that an element was dequeued without being enqueued, dequeued too often, or lost.
pub(in crate::invariants) fn queue(history: &History, anomaly: &Anomaly) -> bool {
    let dequeued = successes(history, "dequeue").map(|dequeue| (dequeue, dequeue.result));
    let drained = operations(history, "drain");
    let drained = drained.flat_map(|drain| elements(drain.result).map(move |value| (drain, value)));
    let mut deliveries = dequeued.chain(drained).filter(|(_, element)| !element.is_nil());
    // For each element, the number of deliveries minus the number of enqueues.
    let mut surplus: FxHashMap<ValueRef<'_>, i64> = FxHashMap::default();
    match (&anomaly.kind, &anomaly.witness[..]) {
        (UnexpectedElement, &[at]) => {
            let Some(end) = history.call_at(at).and_then(|call| call.completion()) else {
                return false;
            };
            let enqueued = sent_before(history, "enqueue", end);
            deliveries.any(|(op, element)| op.invocation == at && !enqueued.contains(&element))
        }
        (DuplicateDelivery, &[first, ..]) => {
            let deliveries =
                Vec::from_iter(deliveries.map(|(op, element)| (op.invocation, element)));
            deliveries.iter().for_each(|&(_, element)| *surplus.entry(element).or_default() += 1);
            operations(history, "enqueue")
                .for_each(|op| *surplus.entry(op.argument).or_default() -= 1);
            deliveries.iter().any(|&(at, element)| {
                at == first
                    && surplus[&element] > 0
                    && anomaly.witness.iter().all(|&at| deliveries.contains(&(at, element)))
            })
        }
        (LostElement, &[enqueue, emptied]) if left_queue_empty(history, emptied) => {
            let mut due = operations(history, "enqueue").filter(|op| op.precedes(emptied));
            deliveries.for_each(|(_, element)| *surplus.entry(element).or_default() += 1);
            due.clone().for_each(|op| *surplus.entry(op.argument).or_default() -= 1);
            let missing: i64 = surplus.values().map(|&surplus| (-surplus).max(0)).sum();
            // An indeterminate dequeue may have taken one element, and such a drain all of them.
            let indeterminate = operations(history, "dequeue").filter(|dequeue| !dequeue.is_ok);
            due.any(|op| op.invocation == enqueue && surplus[&op.argument] < 0)
                && operations(history, "drain").all(|drain| drain.is_ok && is_list(drain.result))
                && missing > indeterminate.count() as i64
        }
        _ => false,
    }
}

/// Returns whether an operation is a drain, or a dequeue that says that the queue was empty.
fn left_queue_empty(history: &History, invocation: Position) -> bool {
    let Some(call) = history.call_at(invocation) else { return false };
    let reply = history.op(call.last_event());
    let says_empty = |why: ValueRef<'_>| matches!(why.as_str(), Some("empty" | "exhausted"));
    match (reply.f(), call.outcome()) {
        ("drain", outcome) => outcome != Outcome::Fail,
        ("dequeue", Outcome::Ok) => reply.value().is_nil(),
        ("dequeue", Outcome::Fail) => says_empty(reply.error()) || says_empty(reply.value()),
        _ => false,
    }
}
