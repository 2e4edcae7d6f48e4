//! Checks the queue values that are enqueued only once, in O(n log n).
//!
//! Henzinger, Sezgin and Vafeiadis ("Aspect-oriented linearizability proofs", CONCUR 2013) show
//! that no search is needed. Such a history is linearizable unless a value is dequeued before it is
//! enqueued, is dequeued twice, or overtakes another, or the queue is found empty while it
//! certainly held a value. Here 2 overtakes 1:
//!
//! ```text
//! |- enqueue 1 -|  |- enqueue 2 -|  |- dequeue 2 -|  |- dequeue 1 -|
//! ```
//!
//! A value that was enqueued and never returned is *missing*. It stays in the queue for ever,
//! unless an indeterminate dequeue removed it. The most favourable assumption is that the k-th
//! indeterminate dequeue removed the k-th missing value (`PROOFS.md`, Q2). So without `dequeue 1`
//! the example is still a violation, unless a dequeue that timed out began before `dequeue 2`
//! returned.

use std::ops::Range;

use deposed_history::Value;
use rustc_hash::{FxHashMap, FxHashSet};

use super::decide::{Decision, Method, certify, report};
use super::models::{FifoQueue, QueueOp};
use super::object::{CallId, Scope};
use super::operation::TimedOp;
use super::time::Time;
use super::witness::{Start, Witness};
use crate::AnomalyKind;
use crate::graph::{Graph, Node, Relation};

/// The fraction of the remaining time for verifying a witness. If that fails, the search decides.
const VERIFICATION_SHARE: f64 = 0.5;

type Operation = TimedOp<QueueOp>;

/// Decides a queue from its unique values. If some values repeat, this can refute the history but
/// not accept it.
pub(crate) fn decide(model: &FifoQueue, scope: Scope<'_>, ops: &[Operation]) -> Option<Decision> {
    let repeated = repeated_values(ops);
    let violation = match check(ops, &repeated) {
        Ok(_) if !repeated.is_empty() => return None,
        Ok(lifetimes) => {
            return Some(certify(model, scope, &linearize(ops, &lifetimes)?, Method::Direct));
        }
        Err(violation) => violation,
    };
    let scope = Scope { budget: &scope.budget.share(VERIFICATION_SHARE), ..scope };
    report(model, scope, &violation.witness(ops), |_| violation.kind).violation()
}

fn repeated_values(ops: &[Operation]) -> FxHashSet<&Value> {
    let mut seen = FxHashSet::default();
    let again = ops.iter().filter_map(|timed| match &timed.op {
        QueueOp::Enqueue(value) if !seen.insert(value) => Some(value),
        _ => None,
    });
    again.collect()
}

/// A value's way through the queue.
#[derive(Debug, Clone, Copy)]
struct Lifetime<'a> {
    enqueue: &'a Operation,
    /// The dequeue that returned the value.
    dequeue: Option<&'a Operation>,
    /// The earliest time at which the value can have left the queue.
    stays_until: Time,
}

/// A violation of one of the four queue properties.
struct Violation<'a> {
    kind: AnomalyKind,
    involved: Vec<&'a Operation>,
    /// The enqueues of the missing values by return time, if the violation depends on one.
    missing: Vec<&'a Operation>,
}

impl<'a> Violation<'a> {
    fn new(kind: AnomalyKind, involved: impl IntoIterator<Item = &'a Operation>) -> Self {
        Self { kind, involved: involved.into_iter().collect(), missing: Vec::new() }
    }

    /// Builds the witness, adding the indeterminate dequeues and the values they may have removed.
    fn witness(&self, ops: &'a [Operation]) -> Witness<QueueOp> {
        let mut kept = self.involved.clone();
        let end = |op: &&Operation| if op.is_optional() { op.invoked } else { op.returned };
        let until = kept.iter().map(end).max().unwrap_or(Time::NEVER);
        let has_enqueue = kept.iter().any(|timed| matches!(timed.op, QueueOp::Enqueue(_)));
        let indeterminate: Vec<&Operation> =
            indeterminate_dequeues(ops).filter(|op| has_enqueue && op.invoked < until).collect();
        let ranks: FxHashMap<CallId, usize> =
            self.missing.iter().map(|enqueue| enqueue.call).zip(0..).collect();
        if let Some(&rank) = kept.iter().filter_map(|op| ranks.get(&op.call)).max() {
            // With one more value than there are indeterminate dequeues, one must remain.
            kept.retain(|op| !ranks.contains_key(&op.call));
            kept.extend(&self.missing[..=rank.min(indeterminate.len())]);
        }
        kept.extend(indeterminate);
        kept.sort_unstable_by_key(|op| op.call);
        kept.dedup_by_key(|op| op.call);
        let cut = |op: &Operation| {
            let returned = if op.returned > until { Time::NEVER } else { op.returned };
            TimedOp { returned, ..op.clone() }
        };
        Witness { start: Start::Initial, until, ops: kept.into_iter().map(cut).collect() }
    }
}

fn indeterminate_dequeues(ops: &[Operation]) -> impl Iterator<Item = &Operation> {
    ops.iter().filter(|timed| timed.op == QueueOp::DequeueUnknown)
}

/// Checks the four properties for all values other than `ignored`.
fn check<'a>(
    ops: &'a [Operation],
    ignored: &FxHashSet<&Value>,
) -> Result<Vec<Lifetime<'a>>, Violation<'a>> {
    let mut lifetimes = match_dequeues(ops, ignored)?;
    // An indeterminate enqueue whose value was never dequeued can be ignored (Q1).
    lifetimes.retain(|value| value.dequeue.is_some() || !value.enqueue.is_optional());
    let mut missing: Vec<&mut Lifetime<'_>> =
        lifetimes.iter_mut().filter(|value| value.dequeue.is_none()).collect();
    missing.sort_unstable_by_key(|value| value.enqueue.returned);
    for (value, dequeue) in missing.iter_mut().zip(indeterminate_dequeues(ops)) {
        value.stays_until = dequeue.invoked;
    }
    let missing = missing.into_iter().map(|value| value.enqueue).collect();
    let find = |values: &[Lifetime<'a>]| overtaking(values).or_else(|| false_empty(ops, values));
    let Some(found) = find(&lifetimes) else { return Ok(lifetimes) };
    // A violation among dequeued values is preferable: its witness needs no indeterminate dequeues.
    lifetimes.retain(|value| value.dequeue.is_some());
    Err(find(&lifetimes).unwrap_or(Violation { missing, ..found }))
}

/// Matches each dequeue with the enqueue of its value. The result is in order of enqueue.
fn match_dequeues<'a>(
    ops: &'a [Operation],
    ignored: &FxHashSet<&Value>,
) -> Result<Vec<Lifetime<'a>>, Violation<'a>> {
    let mut lifetimes = Vec::new();
    let mut by_value: FxHashMap<&Value, usize> = FxHashMap::default();
    for enqueue in ops {
        if let QueueOp::Enqueue(value) = &enqueue.op
            && !ignored.contains(value)
        {
            by_value.insert(value, lifetimes.len());
            lifetimes.push(Lifetime { enqueue, dequeue: None, stays_until: Time::NEVER });
        }
    }
    for dequeue in ops {
        let QueueOp::Dequeue(value) = &dequeue.op else { continue };
        let kind = match by_value.get(value).map(|&index| &mut lifetimes[index]) {
            None if ignored.contains(value) => continue,
            None => AnomalyKind::DequeueOfUnknownValue,
            Some(Lifetime { dequeue: Some(_), .. }) => AnomalyKind::DuplicateDequeue,
            Some(lifetime) if dequeue.returned < lifetime.enqueue.invoked => {
                AnomalyKind::FutureDequeue
            }
            Some(lifetime) => {
                (lifetime.dequeue, lifetime.stays_until) = (Some(dequeue), dequeue.invoked);
                continue;
            }
        };
        let has_value = |timed: &&Operation| match &timed.op {
            QueueOp::Enqueue(other) | QueueOp::Dequeue(other) => other == value,
            QueueOp::DequeueUnknown | QueueOp::DequeueEmpty => false,
        };
        return Err(Violation::new(kind, ops.iter().filter(has_value)));
    }
    Ok(lifetimes)
}

/// Finds a value that was enqueued strictly after another and dequeued strictly before it.
fn overtaking<'a>(lifetimes: &[Lifetime<'a>]) -> Option<Violation<'a>> {
    let mut by_return: Vec<&Lifetime<'a>> = lifetimes.iter().collect();
    by_return.sort_unstable_by_key(|value| value.enqueue.returned);
    let mut by_return = by_return.into_iter().peekable();
    // Of the values enqueued before `late`, the one that stays longest.
    let mut slowest: Option<&Lifetime<'a>> = None;
    for late in lifetimes {
        let Some(dequeue) = late.dequeue else { continue };
        while let Some(early) =
            by_return.next_if(|other| other.enqueue.returned < late.enqueue.invoked)
        {
            if slowest.is_none_or(|slowest| early.stays_until > slowest.stays_until) {
                slowest = Some(early);
            }
        }
        if let Some(early) = slowest.filter(|early| early.stays_until > dequeue.returned) {
            let involved = [early.enqueue, late.enqueue, dequeue].into_iter().chain(early.dequeue);
            return Some(Violation::new(AnomalyKind::OutOfOrder, involved));
        }
    }
    None
}

/// A maximal period in which the queue is certainly not empty, and the values that are in it then.
type Occupied<'a> = (Range<Time>, Vec<Lifetime<'a>>);

fn occupied_periods<'a>(lifetimes: &[Lifetime<'a>]) -> Vec<Occupied<'a>> {
    let mut stays = lifetimes.to_vec();
    stays.retain(|value| value.enqueue.returned < value.stays_until);
    stays.sort_unstable_by_key(|value| value.enqueue.returned);
    let mut occupied: Vec<Occupied<'a>> = Vec::new();
    for value in stays {
        match occupied.last_mut() {
            Some((period, values)) if value.enqueue.returned < period.end => {
                period.end = period.end.max(value.stays_until);
                values.push(value);
            }
            _ => occupied.push((value.enqueue.returned..value.stays_until, vec![value])),
        }
    }
    occupied
}

/// Each dequeue that returned nil, with the occupied period in which it was invoked, if any.
fn empty_dequeues<'a, 'o>(
    ops: &'a [Operation],
    occupied: &'o [Occupied<'a>],
) -> impl Iterator<Item = (&'a Operation, Option<&'o Occupied<'a>>)> {
    ops.iter().filter(|timed| timed.op == QueueOp::DequeueEmpty).map(|empty| {
        let begun = occupied.partition_point(|(period, _)| period.start < empty.invoked);
        (empty, occupied[..begun].last().filter(|(period, _)| period.end > empty.invoked))
    })
}

/// Finds a dequeue that returned nil although, throughout its interval, some value had been
/// enqueued and its dequeue not yet invoked.
fn false_empty<'a>(ops: &'a [Operation], lifetimes: &[Lifetime<'a>]) -> Option<Violation<'a>> {
    let occupied = occupied_periods(lifetimes);
    let (empty, values) = empty_dequeues(ops, &occupied).find_map(|(empty, around)| {
        around.filter(|(period, _)| period.end > empty.returned).map(|(_, values)| (empty, values))
    })?;
    // Cover the dequeue's interval greedily, to keep the witness small.
    let mut involved = vec![empty];
    let mut covered = empty.invoked;
    while covered < empty.returned {
        let present = values.iter().filter(|value| value.enqueue.returned <= covered);
        let longest = present
            .max_by_key(|value| value.stays_until)
            .filter(|longest| longest.stays_until > covered)?;
        involved.extend([longest.enqueue].into_iter().chain(longest.dequeue));
        covered = longest.stays_until;
    }
    Some(Violation::new(AnomalyKind::FalseEmpty, involved))
}

/// Builds a linearization of a history that has the four properties (Q3).
fn linearize(ops: &[Operation], lifetimes: &[Lifetime<'_>]) -> Option<Vec<Time>> {
    // A passage through the queue has an interval for each end, and the invocations there. Finding the
    // queue empty is a passage of no duration, at the first moment at which it may be empty.
    let mut passages = Vec::from_iter(lifetimes.iter().map(|value| {
        let Operation { invoked, returned, .. } = *value.enqueue;
        let left_by = value.dequeue.map_or(Time::NEVER, |dequeue| dequeue.returned);
        let intervals = [(invoked, returned), (invoked.max(value.stays_until), left_by)];
        (intervals, [Some(invoked), Some(value.stays_until)])
    }));
    for (empty, around) in empty_dequeues(ops, &occupied_periods(lifetimes)) {
        let moment = around.map_or(empty.invoked, |(period, _)| period.end);
        passages.push(([(moment, moment); 2], [None, Some(empty.invoked)]));
    }
    let mut graph = Graph::new(passages.len());
    for end in 0..2 {
        let nodes = Node::range(passages.len()).zip(&passages);
        graph.add_order(Relation::Order, nodes.map(|(node, (at, _))| (node, at[end].0, at[end].1)));
    }
    let mut order = Vec::new();
    let mut moments = [Time::START; 2];
    for node in graph.topological_order()? {
        let (intervals, invocations) = passages[node.index()];
        moments[0] = moments[0].max(intervals[0].0);
        moments[1] = moments[1].max(intervals[1].0);
        order.extend((0..2).filter_map(|end| Some((moments[end], invocations[end]?))));
    }
    // What stays in the queue is never dequeued. The sort is stable.
    order.retain(|&(moment, _)| moment != Time::NEVER);
    order.sort_by_key(|&(moment, _)| moment);
    Some(order.into_iter().map(|(_, invoked)| invoked).collect())
}
