//! Real-time and process-order edges.
//!
//! Real time orders almost every pair of transactions, which would take a quadratic number of
//! edges. Instead, the invocations form a chain of auxiliary nodes. Each leads to its transaction,
//! and each transaction leads to the first invocation after its completion. If T1 completes after
//! T2 is invoked and before T3 is, the edges are:
//!
//! ```text
//! i1 ---> i2 ---> i3 ---> i4
//! |       |      ^ |      |
//! v       v     /  v      v
//! T1      T2   /   T3     T4
//!  \__________/
//! ```
//!
//! So T1 reaches T3 and T4, but not T2.

use deposed_history::ClientId;
use rustc_hash::FxHashMap;

use crate::Consistency;
use crate::graph::{Graph, Relation};
use crate::transactions::txns::{Spans, TxnId};

/// The order that a level requires in addition to the data dependencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OrderKind {
    /// No additional order.
    Data,
    /// Each process's transactions take effect in order.
    Process,
    /// A transaction that completed before another was invoked precedes it.
    RealTime,
}

impl OrderKind {
    /// The order that `level` requires.
    pub(crate) const fn of(level: Consistency) -> Self {
        match level {
            Consistency::StrongSessionSnapshotIsolation
            | Consistency::StrongSessionSerializable => Self::Process,
            Consistency::StrongSnapshotIsolation | Consistency::StrictSerializable => {
                Self::RealTime
            }
            _ => Self::Data,
        }
    }
}

/// Adds the edges of an order to a graph of transactions. An indeterminate transaction may commit
/// at any later time, so it gets no outgoing edge.
pub(crate) fn add_order(graph: &mut Graph, order: OrderKind, spans: &Spans) {
    match order {
        OrderKind::Data => {}
        OrderKind::Process => add_process_order(graph, spans),
        OrderKind::RealTime => add_real_time_order(graph, spans),
    }
}

fn add_process_order(graph: &mut Graph, spans: &Spans) {
    let mut last_acknowledged: FxHashMap<ClientId, TxnId> = FxHashMap::default();
    for (txn, span) in spans.iter_enumerated() {
        if let Some(&previous) = last_acknowledged.get(&span.client) {
            graph.add_edge(previous, txn, Relation::Order);
        }
        if span.is_acknowledged() {
            last_acknowledged.insert(span.client, txn);
        }
    }
}

fn add_real_time_order(graph: &mut Graph, spans: &Spans) {
    let invocations = graph.add_nodes::<TxnId>(spans.len());
    for (txn, span) in spans.iter_enumerated() {
        let first_later = spans.raw.partition_point(|&other| !span.precedes(other));
        if first_later < spans.len() {
            graph.add_edge(txn, invocations.node(TxnId::new(first_later)), Relation::Order);
        }
        graph.add_edge(invocations.node(txn), txn, Relation::Order);
    }
    for (txn, next) in spans.indices().zip(spans.indices().skip(1)) {
        graph.add_edge(invocations.node(txn), invocations.node(next), Relation::Order);
    }
}
