//! The graph of start and commit events, which decides snapshot isolation (PROOFS.md, S1 to S3).
//!
//! Under snapshot isolation a transaction reads at its start and writes at its commit, so each
//! dependency orders two of these events:
//!
//! | dependency from a to b | edge |
//! |---|---|
//! | none (a = b) | start(a) -> commit(a) |
//! | ww, wr, order | commit(a) -> start(b) |
//! | rw | start(a) -> commit(b) |
//!
//! Write skew, `a -rw-> b -rw-> a`, only says that both start before both commit, which is
//! possible. But `a -rw-> b -wr-> a` gives `start(a) -> commit(b) -> start(a)`, which is not. In
//! general, a cycle of events is a cycle of transactions without two adjacent rw edges.

use crate::graph::{Edge, Graph, Node, NodeRange, Path, Relation, Relations};
use crate::transactions::txns::TxnId;

/// The event graph of a dependency graph.
pub(crate) struct Events {
    /// The events. A transaction's node stands for its commit, and an auxiliary node of the
    /// dependency graph remains a single event.
    pub(crate) graph: Graph,
    pub(crate) starts: NodeRange<TxnId>,
}

impl Events {
    /// Builds the event graph of the dependencies that have one of `relations`.
    pub(crate) fn new(dependencies: &Graph, relations: Relations) -> Self {
        let mut graph = dependencies.without_edges();
        let starts = graph.add_nodes(dependencies.primary_count());
        let start = |node| match dependencies.is_primary(node) {
            true => starts.node(TxnId::from_node(node)),
            false => node,
        };
        graph.add_edges(dependencies.edges(relations).map(|edge| match edge.relation {
            Relation::Rw => Edge { from: start(edge.from), ..edge },
            Relation::Aux => edge,
            _ => Edge { to: start(edge.to), ..edge },
        }));
        for txn in TxnId::range(dependencies.primary_count()) {
            graph.add_edge(starts.node(txn), txn, Relation::Aux);
        }
        Self { graph, starts }
    }

    /// The node of the dependency graph that an event belongs to.
    fn owner(&self, event: Node) -> Node {
        self.starts.id(event).map_or(event, Node::from)
    }

    /// The rw edges of the dependency graph that lie on a cycle of events.
    pub(crate) fn cyclic_rw_edges(&self) -> Vec<Edge> {
        let mut edges = self.graph.cyclic_rw_edges(Relations::ALL);
        edges.iter_mut().for_each(|edge| edge.from = self.owner(edge.from));
        edges
    }

    /// A short closed walk of transactions that begins with an rw edge of the dependency graph. It
    /// may visit a transaction twice, once per event.
    pub(crate) fn closed_walk_through(&self, rw: Edge) -> Option<Path> {
        let is_own_commit =
            |edge: &Edge| edge.relation == Relation::Aux && self.starts.id(edge.from).is_some();
        let is_dependency =
            |edge: Edge| !is_own_commit(&edge) && self.graph.is_primary(self.owner(edge.from));
        let start = self.starts.node(TxnId::from_node(rw.from));
        let back = self.graph.cheapest_path(rw.to, start, Relations::ALL, is_dependency)?;
        let back = back.into_iter().filter(|edge| !is_own_commit(edge));
        let back =
            back.map(|edge| Edge { from: self.owner(edge.from), to: self.owner(edge.to), ..edge });
        Some(self.graph.skip_auxiliary([rw].into_iter().chain(back)))
    }
}
