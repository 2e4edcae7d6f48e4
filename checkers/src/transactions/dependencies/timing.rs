//! Real-time and process-order edges.

use deposed_history::Process;
use rustc_hash::FxHashMap;

use crate::graph::{Edges, Rel};
use crate::interner::NONE;
use crate::transactions::txns::Txns;

/// The order that a level requires in addition to the data dependencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OrderKind {
    /// No additional order.
    Data,
    /// Each process's transactions take effect in order.
    Process,
    /// A transaction that ended before another began precedes it.
    RealTime,
}

/// The timing and process of each transaction.
pub(crate) trait Times {
    /// The number of transactions, which are numbered in invocation order.
    fn count(&self) -> u32;

    /// The position of the invocation.
    fn invoke(&self, txn: u32) -> u32;

    /// The position of the completion, or [`NONE`] if the transaction is indeterminate.
    fn ret(&self, txn: u32) -> u32;

    /// The process that ran the transaction.
    fn client(&self, txn: u32) -> u32;

    /// The approximate commit position: the completion, or the invocation if there is none.
    fn end(&self, txn: u32) -> u32 {
        Some(self.ret(txn)).filter(|&ret| ret != NONE).unwrap_or_else(|| self.invoke(txn))
    }
}

/// The timing and process of one transaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    pub(crate) invoke: u32,
    pub(crate) ret: u32,
    pub(crate) client: u32,
}

impl Span {
    pub(crate) fn of(times: &(impl Times + ?Sized), txn: u32) -> Self {
        Self { invoke: times.invoke(txn), ret: times.ret(txn), client: times.client(txn) }
    }
}

impl Times for [Span] {
    fn count(&self) -> u32 {
        self.len() as u32
    }

    fn invoke(&self, txn: u32) -> u32 {
        self[txn as usize].invoke
    }

    fn ret(&self, txn: u32) -> u32 {
        self[txn as usize].ret
    }

    fn client(&self, txn: u32) -> u32 {
        self[txn as usize].client
    }
}

impl Times for Txns<'_> {
    fn count(&self) -> u32 {
        self.len() as u32
    }

    fn invoke(&self, txn: u32) -> u32 {
        self.call(txn).invoke
    }

    fn ret(&self, txn: u32) -> u32 {
        let ends = self.is_acknowledged(txn);
        self.call(txn).complete().filter(|_| ends).unwrap_or(NONE)
    }

    fn client(&self, txn: u32) -> u32 {
        match self.history.op(self.call(txn).invoke).process() {
            Process::Client(client) => client,
            // Only clients run transactions.
            Process::Nemesis | Process::Log => NONE,
        }
    }
}

/// Adds order edges between transactions and returns the new node count. Auxiliary nodes are
/// numbered from `nodes`.
pub(crate) fn add_order(
    kind: OrderKind,
    times: &(impl Times + ?Sized),
    nodes: u32,
    edges: &mut Edges,
) -> u32 {
    match kind {
        OrderKind::Data => nodes,
        OrderKind::Process => {
            add_processes(times, edges);
            nodes
        }
        OrderKind::RealTime => add_real_time(times, nodes, edges),
    }
}

/// Chains each process's transactions. An indeterminate one may commit later, so it gets no
/// outgoing edge.
fn add_processes(times: &(impl Times + ?Sized), edges: &mut Edges) {
    // Each process's last acknowledged transaction.
    let mut last: FxHashMap<u32, u32> = FxHashMap::default();
    for txn in 0..times.count() {
        if edges.should_stop() {
            break;
        }
        let client = times.client(txn);
        if let Some(&before) = last.get(&client) {
            edges.push(before, txn, Rel::ORDER);
        }
        if times.ret(txn) != NONE {
            last.insert(client, txn);
        }
    }
}

/// Encodes real-time order in a linear number of edges. Invocations form a chain of auxiliary
/// nodes, and each transaction points to the first invocation after its completion.
fn add_real_time(times: &(impl Times + ?Sized), nodes: u32, edges: &mut Edges) -> u32 {
    let count = times.count();
    let last = count.checked_sub(1).map_or(0, |last| times.invoke(last));
    for txn in (0..count).filter(|&txn| times.ret(txn) < last) {
        if edges.should_stop() {
            break;
        }
        edges.push(txn, nodes + first_after(times, txn), Rel::ORDER);
    }
    edges.extend((0..count).map(|txn| (nodes + txn, txn, Rel::ORDER)));
    edges.extend((1..count).map(|txn| (nodes + txn - 1, nodes + txn, Rel::ORDER)));
    nodes + count
}

/// The first transaction invoked after `txn` completed, or the count if there is none. It is
/// usually close, so this uses exponential search.
fn first_after(times: &(impl Times + ?Sized), txn: u32) -> u32 {
    let (count, ret) = (times.count(), times.ret(txn));
    let is_before = |other: u32| other < count && times.invoke(other) < ret;
    let (mut before, mut step) = (txn, 1);
    while is_before(before + step) {
        before += step;
        step *= 2;
    }
    let mut after = (before + step).min(count);
    while after - before > 1 {
        let middle = before + (after - before) / 2;
        if is_before(middle) { before = middle } else { after = middle }
    }
    after
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_invocation_after_a_return() {
        for open in 1..40u32 {
            // Transaction `n` returns before the invocation of number `n + open`.
            let spans: Vec<Span> = (0..100)
                .map(|n| Span { invoke: 2 * n, ret: 2 * (n + open) - 1, client: n })
                .collect();
            for txn in 0..100 {
                assert_eq!(first_after(&spans[..], txn), (txn + open).min(100), "{open}");
            }
        }
    }
}
