//! Checks queues with repeated values by pairing enqueues with dequeues.
//!
//! The general search tries every order of concurrent enqueues long before a dequeue reveals the
//! right one. This search orders an enqueue only when a dequeue needs its value: the k-th enqueue
//! is paired with the k-th dequeue, and unpaired enqueues come last (`PROOFS.md`, Q3).

use std::hash::{DefaultHasher, Hash, Hasher};

use deposed_history::Value;
use rustc_hash::{FxHashMap, FxHashSet};

use super::ShortcutResult;
use crate::budget::Reservation;
use crate::linearizable::NEVER;
use crate::linearizable::models::QueueOp;
use crate::linearizable::subhistory::TimedOp;
use crate::{Budget, Exhausted};

/// Searches for a pairing. If there is none, the witness is the shortest prefix without one.
pub(crate) fn check(ops: &[TimedOp<QueueOp>], budget: &Budget) -> ShortcutResult {
    let budget = budget.share(TIME_SHARE);
    let mut memory = Reservation::new(&budget);
    if let Err(exhausted) = memory.hold((ops.len() * BYTES_PER_OP) as u64) {
        return exhausted.into();
    }
    let none = FxHashSet::default();
    let has_order = |until: u32, without: &FxHashSet<&Value>| {
        Pairing::of(ops, until, without).has_order(&budget)
    };
    match has_order(NEVER, &none) {
        Ok(true) => return ShortcutResult::Legal,
        Ok(false) => {}
        Err(exhausted) => return exhausted.into(),
    }
    // Find the shortest prefix without a pairing.
    let mut returns: Vec<u32> =
        ops.iter().map(|call| call.ret).filter(|ret| *ret != NEVER).collect();
    returns.sort_unstable();
    let is_legal = |&until: &u32| has_order(until, &none).unwrap_or(true);
    let until = returns.get(returns.partition_point(is_legal)).copied().unwrap_or(NEVER);
    // Drop every value that the violation does not depend on.
    let mut values: Vec<&Value> = ops.iter().filter_map(|call| value(&call.op)).collect();
    values.sort_unstable();
    values.dedup();
    let mut without: FxHashSet<&Value> = FxHashSet::default();
    for value in values {
        without.insert(value);
        let found = has_order(until, &without);
        if found != Ok(false) {
            without.remove(value);
        }
        if found.is_err() {
            break;
        }
    }
    let matters = |call: &TimedOp<QueueOp>| {
        call.inv < until && value(&call.op).is_none_or(|value| !without.contains(value))
    };
    let calls = (0..ops.len()).filter(|&at| matters(&ops[at])).collect();
    ShortcutResult::Illegal { name: "not-linearizable", until, calls }
}

/// Approximate working memory per operation.
const BYTES_PER_OP: usize = 2 * size_of::<Call>() + 2 * size_of::<usize>() + 1;

/// The fraction of the remaining time to use; the general search gets the rest.
const TIME_SHARE: f64 = 0.4;

fn value(op: &QueueOp) -> Option<&Value> {
    match op {
        QueueOp::Enqueue(value) | QueueOp::Dequeue(value) => Some(value),
        QueueOp::DequeueUnknown | QueueOp::DequeueEmpty => None,
    }
}

/// The value of an indeterminate dequeue.
const ANY: u32 = u32::MAX;

/// An enqueue or a dequeue.
#[derive(Debug, Clone, Copy)]
struct Call {
    inv: u32,
    ret: u32,
    /// The interned value.
    value: u32,
}

/// All enqueues or all dequeues, with their pairing status.
#[derive(Debug, Default)]
struct Side {
    /// Sorted by invocation time.
    calls: Vec<Call>,
    paired: Vec<bool>,
    /// Every operation before this index is paired.
    first: usize,
    /// The definite operations by return time; `place` is the inverse mapping.
    due: Vec<usize>,
    place: Vec<usize>,
    /// Every element of `due` before this index is paired.
    first_due: usize,
}

impl Side {
    fn new(calls: Vec<Call>) -> Self {
        let mut due: Vec<usize> = (0..calls.len()).filter(|&at| calls[at].ret != NEVER).collect();
        due.sort_unstable_by_key(|&at| calls[at].ret);
        let mut place = vec![usize::MAX; calls.len()];
        due.iter().enumerate().for_each(|(rank, &at)| place[at] = rank);
        Self { paired: vec![false; calls.len()], calls, first: 0, due, place, first_due: 0 }
    }

    /// The earliest return of an unpaired definite operation. Nothing invoked later can be paired
    /// next.
    fn deadline(&mut self) -> u32 {
        while self.due.get(self.first_due).is_some_and(|&at| self.paired[at]) {
            self.first_due += 1;
        }
        self.due.get(self.first_due).map_or(NEVER, |&at| self.calls[at].ret)
    }

    /// The operations that can be paired next, by invocation time.
    fn next(&mut self) -> Vec<usize> {
        while self.paired.get(self.first).is_some_and(|paired| *paired) {
            self.first += 1;
        }
        let deadline = self.deadline();
        let open = (self.first..self.calls.len()).take_while(|&at| self.calls[at].inv < deadline);
        open.filter(|&at| !self.paired[at]).collect()
    }

    fn pair(&mut self, at: usize) {
        self.paired[at] = true;
    }

    fn unpair(&mut self, at: usize) {
        self.paired[at] = false;
        self.first = self.first.min(at);
        self.first_due = self.first_due.min(self.place[at]);
    }
}

/// A summary of a partial pairing that determines how it can continue.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    /// The latest invocation among the paired enqueues, and among the paired dequeues.
    enqueue: u32,
    dequeue: u32,
    /// The number of empty dequeues placed so far.
    empties: usize,
    /// A Zobrist hash of the set of paired operations.
    calls: u128,
}

/// A stack frame: the pair that led here and the pairs still to try.
struct Frame {
    pair: Option<(usize, usize)>,
    progress: Progress,
    next: Vec<(usize, usize)>,
}

/// The state of the search for a pairing.
struct Pairing {
    enqueues: Side,
    dequeues: Side,
    /// The intervals of dequeues that found the queue empty, by invocation time.
    empties: Vec<(u32, u32)>,
}

impl Pairing {
    /// Prepares a search of the prefix before `until`, ignoring the values in `without`.
    fn of(ops: &[TimedOp<QueueOp>], until: u32, without: &FxHashSet<&Value>) -> Self {
        let mut numbers: FxHashMap<&Value, u32> = FxHashMap::default();
        let (mut enqueues, mut dequeues, mut empties) = (Vec::new(), Vec::new(), Vec::new());
        for call in ops.iter().filter(|call| call.inv < until) {
            let ret = if call.ret > until { NEVER } else { call.ret };
            let mut of = |value| {
                let next = numbers.len() as u32;
                let value = *numbers.entry(value).or_insert(next);
                Call { inv: call.inv, ret, value }
            };
            match &call.op {
                QueueOp::Enqueue(value) | QueueOp::Dequeue(value) if without.contains(value) => {}
                QueueOp::Enqueue(value) => enqueues.push(of(value)),
                QueueOp::Dequeue(value) => dequeues.push(of(value)),
                QueueOp::DequeueUnknown => {
                    dequeues.push(Call { inv: call.inv, ret, value: ANY });
                }
                QueueOp::DequeueEmpty if ret != NEVER => empties.push((call.inv, ret)),
                QueueOp::DequeueEmpty => {}
            }
        }
        Self { enqueues: Side::new(enqueues), dequeues: Side::new(dequeues), empties }
    }

    /// Whether all dequeues can be paired.
    fn has_order(mut self, budget: &Budget) -> Result<bool, Exhausted> {
        let mut memory = Reservation::new(budget);
        let mut visited: FxHashSet<u128> = FxHashSet::default();
        let mut stack: Vec<Frame> = Vec::new();
        let mut arrived = Some((None, Progress::default()));
        loop {
            if let Some((pair, progress)) = arrived.take() {
                let progress = self.find_empty(progress);
                let done = self.dequeues.deadline() == NEVER;
                if progress.is_some_and(|progress| done && progress.empties == self.empties.len()) {
                    return Ok(true);
                }
                if visited.len().is_multiple_of(256) {
                    budget.check()?;
                    let frames = stack.len() * (size_of::<Frame>() + 64);
                    memory.hold((visited.capacity() * 20 + frames) as u64)?;
                }
                match progress.filter(|progress| visited.insert(progress.key())) {
                    Some(progress) => {
                        let next = self.next(&progress);
                        stack.push(Frame { pair, progress, next });
                    }
                    None => self.unpair(pair),
                }
            }
            let Some(frame) = stack.last_mut() else { return Ok(false) };
            if let Some((enqueue, dequeue)) = frame.next.pop() {
                let progress = frame.progress;
                self.enqueues.pair(enqueue);
                self.dequeues.pair(dequeue);
                arrived = Some((
                    Some((enqueue, dequeue)),
                    Progress {
                        enqueue: progress.enqueue.max(self.enqueues.calls[enqueue].inv),
                        dequeue: progress.dequeue.max(self.dequeues.calls[dequeue].inv),
                        calls: progress.calls
                            ^ zobrist_key(2 * enqueue)
                            ^ zobrist_key(2 * dequeue + 1),
                        ..progress
                    },
                ));
            } else {
                let pair = frame.pair;
                stack.pop();
                self.unpair(pair);
            }
        }
    }

    fn unpair(&mut self, pair: Option<(usize, usize)>) {
        if let Some((enqueue, dequeue)) = pair {
            self.enqueues.unpair(enqueue);
            self.dequeues.unpair(dequeue);
        }
    }

    /// Places as many empty dequeues as possible after the current pairs. Returns `None` if one can
    /// no longer be placed.
    fn find_empty(&mut self, mut progress: Progress) -> Option<Progress> {
        if progress.empties == self.empties.len() {
            return Some(progress);
        }
        let deadline = self.enqueues.deadline().min(self.dequeues.deadline());
        let last = progress.enqueue.max(progress.dequeue);
        let left = &self.empties[progress.empties..];
        let mut begun = left.iter().take_while(|(inv, _)| *inv < last);
        if begun.any(|(_, ret)| *ret < last) {
            return None;
        }
        if last < deadline {
            progress.empties += left.iter().take_while(|(inv, _)| *inv < deadline).count();
        }
        Some(progress)
    }

    /// The candidates for the next pair, with the most promising last.
    fn next(&mut self, progress: &Progress) -> Vec<(usize, usize)> {
        let finds = progress.empties < self.empties.len();
        let (enqueues, dequeues) = (self.enqueues.next(), self.dequeues.next());
        let enqueue = |at: usize| self.enqueues.calls[at];
        let dequeue = |at: usize| self.dequeues.calls[at];
        // Among equal operations, prefer the one that returns first, unless it delays the others.
        let better = |one: (usize, Call), other: (usize, Call), last: u32| {
            one.1.value == other.1.value
                && one.1.inv <= last.max(other.1.inv)
                && (one.1.ret, one.0) < (other.1.ret, other.0)
        };
        let best = |at: &usize| {
            let last = if finds { progress.dequeue } else { NEVER };
            !dequeues
                .iter()
                .any(|&other| better((other, dequeue(other)), (*at, dequeue(*at)), last))
        };
        let mut pairs = Vec::new();
        for &out in dequeues.iter().filter(|at| best(at)) {
            let Call { ret, value, .. } = dequeue(out);
            let fits = |at: usize| {
                let call = enqueue(at);
                let optional = call.ret == NEVER && ret == NEVER;
                (value == call.value || value == ANY)
                    && !optional
                    && call.inv.max(progress.enqueue) < ret
            };
            let fitting: Vec<usize> = enqueues.iter().copied().filter(|at| fits(*at)).collect();
            let best = |at: &usize| {
                let one = (*at, enqueue(*at));
                !fitting.iter().any(|&other| better((other, enqueue(other)), one, progress.enqueue))
            };
            pairs.extend(fitting.iter().filter(|at| best(at)).map(|&into| (into, out)));
        }
        pairs.sort_unstable_by_key(|&(into, out)| {
            std::cmp::Reverse((dequeue(out).ret, enqueue(into).ret, into))
        });
        pairs
    }
}

impl Progress {
    fn key(&self) -> u128 {
        self.calls ^ zobrist_key(usize::MAX - self.empties)
    }
}

/// The 128-bit Zobrist key of an operation.
fn zobrist_key(call: usize) -> u128 {
    let half = |salt: u8| {
        let mut hasher = DefaultHasher::new();
        (salt, call).hash(&mut hasher);
        hasher.finish()
    };
    u128::from(half(0)) << 64 | u128::from(half(1))
}
