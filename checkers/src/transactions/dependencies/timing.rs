//! Real-time and process-order edges.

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
            Consistency::Causal
            | Consistency::StrongSessionSnapshotIsolation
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
        OrderKind::RealTime => {
            let spans = spans.iter_enumerated();
            let intervals = spans.map(|(txn, span)| (txn.into(), span.invocation, span.completion));
            graph.add_order(Relation::Order, intervals);
        }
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
