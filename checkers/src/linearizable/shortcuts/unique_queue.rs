//! Checks the queue values that are enqueued only once, in O(n log n).
//!
//! Follows Henzinger, Sezgin and Vafeiadis, "Aspect-oriented linearizability proofs" (CONCUR 2013):
//! such a history is linearizable unless a value is dequeued without being enqueued, is dequeued
//! twice, overtakes another, or the queue is found empty while it certainly held a value.
//! Indeterminate dequeues are assumed to have removed the missing values in order (`PROOFS.md`,
//! Q2).

use deposed_history::Value;
use rustc_hash::{FxHashMap, FxHashSet};

use super::ShortcutResult;
use crate::Budget;
use crate::linearizable::NEVER;
use crate::linearizable::models::QueueOp;
use crate::linearizable::subhistory::TimedOp;

/// A value's way through the queue: its enqueue and its dequeue.
#[derive(Debug, Clone, Copy)]
struct Lifetime {
    enqueue: usize,
    dequeue: Option<usize>,
    /// Invocation and return times. Both are [`NEVER`] for a dequeue that did not happen.
    enqueued: (u32, u32),
    dequeued: (u32, u32),
}

/// Checks the projection of a queue onto its unique values. If some values repeat, this can refute
/// the history but not accept it.
pub(crate) fn check(ops: &[TimedOp<QueueOp>], _budget: &Budget) -> ShortcutResult {
    let (mut enqueued, mut repeated) = (FxHashSet::default(), FxHashSet::default());
    for call in ops {
        if let QueueOp::Enqueue(value) = &call.op
            && !enqueued.insert(value)
        {
            repeated.insert(value);
        }
    }
    drop(enqueued);
    match violation(ops, &repeated) {
        Some(violation) => violation.prove(ops),
        None if repeated.is_empty() => ShortcutResult::Legal,
        None => ShortcutResult::Undecided,
    }
}

/// A violation of one of the four queue properties.
struct Violation {
    name: &'static str,
    /// The indices of the operations involved.
    calls: Vec<usize>,
    /// The enqueues of values that no dequeue returned, ordered by return time.
    missing: Vec<usize>,
}

impl Violation {
    const fn of(name: &'static str, calls: Vec<usize>) -> Self {
        Self { name, calls, missing: Vec::new() }
    }

    /// Builds the witness, adding the indeterminate dequeues and the values they may have removed.
    fn prove(self, ops: &[TimedOp<QueueOp>]) -> ShortcutResult {
        let Self { name, mut calls, missing } = self;
        let last = |&at: &usize| if ops[at].is_optional() { ops[at].inv } else { ops[at].ret };
        let until = calls.iter().map(last).max().unwrap_or(NEVER);
        let enqueued = calls.iter().any(|&at| matches!(ops[at].op, QueueOp::Enqueue(_)));
        let may_take = |at: &usize| enqueued && ops[*at].inv < until;
        let unknown_dequeues: Vec<usize> = unknown_dequeues(ops).filter(may_take).collect();
        let ranks: FxHashMap<usize, usize> = missing.iter().copied().zip(0..).collect();
        if let Some(&rank) = calls.iter().filter_map(|at| ranks.get(at)).max() {
            // With one more value than there are indeterminate dequeues, one must remain.
            calls.retain(|at| !ranks.contains_key(at));
            calls.extend(&missing[..=rank.min(unknown_dequeues.len())]);
        }
        calls.extend(unknown_dequeues);
        calls.sort_unstable();
        calls.dedup();
        ShortcutResult::Illegal { name, until, calls }
    }
}

/// The indices of the indeterminate dequeues.
fn unknown_dequeues(ops: &[TimedOp<QueueOp>]) -> impl Iterator<Item = usize> {
    (0..ops.len()).filter(|&at| ops[at].op == QueueOp::DequeueUnknown)
}

/// The indices of the operations that enqueue or dequeue `value`.
fn calls_about(ops: &[TimedOp<QueueOp>], value: &Value) -> Vec<usize> {
    let is_about =
        |op: &QueueOp| matches!(op, QueueOp::Enqueue(v) | QueueOp::Dequeue(v) if v == value);
    (0..ops.len()).filter(|&at| is_about(&ops[at].op)).collect()
}

fn violation(ops: &[TimedOp<QueueOp>], ignored: &FxHashSet<&Value>) -> Option<Violation> {
    let mut lifetimes: Vec<Lifetime> = Vec::new();
    let mut by_value: FxHashMap<&Value, usize> = FxHashMap::default();
    for (index, call) in ops.iter().enumerate() {
        let QueueOp::Enqueue(v) = &call.op else { continue };
        if ignored.contains(v) {
            continue;
        }
        by_value.insert(v, lifetimes.len());
        let enqueued = (call.inv, call.ret);
        lifetimes.push(Lifetime {
            enqueue: index,
            dequeue: None,
            enqueued,
            dequeued: (NEVER, NEVER),
        });
    }
    for (index, call) in ops.iter().enumerate() {
        let QueueOp::Dequeue(v) = &call.op else { continue };
        if ignored.contains(v) {
            continue;
        }
        let about_it = |name| Some(Violation::of(name, calls_about(ops, v)));
        let Some(lifetime) = by_value.get(v).map(|at| &mut lifetimes[*at]) else {
            return about_it("dequeue-of-unknown-value");
        };
        if lifetime.dequeue.is_some() {
            return about_it("duplicate-dequeue");
        }
        if call.ret < lifetime.enqueued.0 {
            return about_it("future-dequeue");
        }
        lifetime.dequeue = Some(index);
        lifetime.dequeued = (call.inv, call.ret);
    }
    // An indeterminate enqueue whose value was never dequeued can be ignored (Q1).
    lifetimes.retain(|p| p.dequeue.is_some() || p.enqueued.1 != NEVER);
    // The oldest missing values are assigned to the earliest indeterminate dequeues (Q2).
    let mut missing: Vec<&mut Lifetime> =
        lifetimes.iter_mut().filter(|p| p.dequeue.is_none()).collect();
    missing.sort_unstable_by_key(|p| p.enqueued.1);
    for (lifetime, dequeue) in missing.iter_mut().zip(unknown_dequeues(ops)) {
        lifetime.dequeued.0 = ops[dequeue].inv;
    }
    let missing = missing.into_iter().map(|p| p.enqueue).collect();
    let find =
        |lifetimes: &[Lifetime]| overtaking(lifetimes).or_else(|| false_empty(ops, lifetimes));
    let found = find(&lifetimes)?;
    // A violation among dequeued values is preferable: its witness needs no indeterminate dequeues.
    lifetimes.retain(|p| p.dequeue.is_some());
    Some(find(&lifetimes).unwrap_or(Violation { missing, ..found }))
}

/// Finds a value that was enqueued strictly after another and dequeued strictly before it.
fn overtaking(lifetimes: &[Lifetime]) -> Option<Violation> {
    let mut by_return: Vec<&Lifetime> = lifetimes.iter().collect();
    by_return.sort_unstable_by_key(|p| p.enqueued.1);
    let mut earlier = by_return.into_iter().peekable();
    let mut last_out: Option<&Lifetime> = None;
    // `lifetimes` is sorted by enqueue invocation.
    for late in lifetimes.iter().filter(|p| p.dequeue.is_some()) {
        while let Some(p) = earlier.next_if(|p| p.enqueued.1 < late.enqueued.0) {
            if last_out.is_none_or(|last| p.dequeued.0 > last.dequeued.0) {
                last_out = Some(p);
            }
        }
        if let Some(early) = last_out.filter(|early| early.dequeued.0 > late.dequeued.1) {
            let calls = [Some(early.enqueue), Some(late.enqueue), late.dequeue, early.dequeue];
            return Some(Violation::of("out-of-order", calls.into_iter().flatten().collect()));
        }
    }
    None
}

/// Finds a dequeue that returned nil although, throughout its interval, some value had been
/// enqueued and its dequeue not yet invoked.
fn false_empty(ops: &[TimedOp<QueueOp>], lifetimes: &[Lifetime]) -> Option<Violation> {
    let mut inside: Vec<&Lifetime> =
        lifetimes.iter().filter(|p| p.enqueued.1 < p.dequeued.0).collect();
    inside.sort_unstable_by_key(|p| p.enqueued.1);
    // Maximal intervals in which the queue is non-empty: start, end and the range of `inside`.
    let mut merged: Vec<(u32, u32, std::ops::Range<usize>)> = Vec::new();
    for (at, p) in inside.iter().enumerate() {
        let (from, to) = (p.enqueued.1, p.dequeued.0);
        match merged.last_mut().filter(|last| from < last.1) {
            Some(last) => {
                last.1 = last.1.max(to);
                last.2.end = at + 1;
            }
            None => merged.push((from, to, at..at + 1)),
        }
    }
    for (index, call) in ops.iter().enumerate().filter(|(_, k)| k.op == QueueOp::DequeueEmpty) {
        let before = merged.partition_point(|stay| stay.0 < call.inv);
        let Some(stay) = before.checked_sub(1).map(|at| &merged[at]) else { continue };
        if stay.1 > call.ret {
            let mut calls = vec![index];
            // Cover the dequeue's interval greedily, to keep the witness small.
            let mut reached = call.inv;
            while reached < call.ret {
                let next = inside[stay.2.clone()]
                    .iter()
                    .filter(|p| p.enqueued.1 <= reached)
                    .max_by_key(|p| p.dequeued.0)?;
                calls.push(next.enqueue);
                calls.extend(next.dequeue);
                if next.dequeued.0 <= reached {
                    return None;
                }
                reached = next.dequeued.0;
            }
            return Some(Violation::of("false-empty", calls));
        }
    }
    None
}
