//! The verifier for the order of first deliveries.

use deposed_history::{History, Outcome, UNACKNOWLEDGED};
use rustc_hash::{FxHashMap, FxHashSet};

use super::{operations, success_at, successes};
use crate::Anomaly;

/// Verifies that an element was overtaken, and that more elements had been overtaken by then than
/// dequeues with unknown results can have received.
pub(in crate::invariants) fn queue_order(history: &History, anomaly: &Anomaly) -> bool {
    let [older, newer, early, late] = anomaly.witness[..] else { return false };
    let cited = [("enqueue", older), ("dequeue", early), ("dequeue", late)];
    let [Some(older), Some(early), Some(late)] = cited.map(|(f, at)| success_at(history, f, at))
    else {
        return false;
    };
    // `None` for an element that was enqueued more than once.
    let mut enqueues = FxHashMap::default();
    for op in operations(history, "enqueue") {
        enqueues.entry(op.argument).and_modify(|only| *only = None).or_insert(Some(op));
    }
    let enqueue_of = |element| enqueues.get(&element).copied().flatten();
    // Both ends of every delivery, in the order of the history.
    let mut events = Vec::new();
    for dequeue in successes(history, "dequeue") {
        let Some(enqueue) = enqueue_of(dequeue.result) else { continue };
        events.extend([(dequeue.invocation, false, enqueue), (dequeue.completion, true, enqueue)]);
    }
    events.sort_unstable_by_key(|&(at, ..)| at);
    let mut newest_delivered = None;
    let mut requested = FxHashSet::default();
    let mut overtaken = Vec::new();
    for (at, is_completion, enqueue) in events {
        if is_completion && at <= early.completion {
            newest_delivered = newest_delivered.max(Some(enqueue.invocation));
        } else if !is_completion
            && requested.insert(enqueue.invocation)
            && newest_delivered.is_some_and(|newest| enqueue.precedes(newest))
        {
            overtaken.push((enqueue.invocation, at));
        }
    }
    let unknown = history.calls().iter().filter(|call| {
        let reply = history.op(call.last_event());
        let is_unacknowledged =
            reply.error().as_str().is_some_and(|e| e.starts_with(UNACKNOWLEDGED));
        call.invocation() < early.completion
            && reply.f() == "dequeue"
            && (call.outcome() == Outcome::Info
                || call.outcome() == Outcome::Fail && is_unacknowledged)
    });
    enqueue_of(early.result).is_some_and(|enqueue| enqueue.invocation == newer)
        && late.result == older.argument
        && older.precedes(newer)
        && early.precedes(late.invocation)
        && overtaken.contains(&(older.invocation, late.invocation))
        && overtaken.len() > unknown.count()
}
