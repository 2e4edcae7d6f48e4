//! Orders between intervals, such as real time, and topological orders.
//!
//! Real time orders almost every pair of operations, which would take a quadratic number of edges.
//! Instead, the invocations form a chain of auxiliary nodes, the *instants*. Each leads to its
//! operation, and each operation leads to the first instant after its completion. If T1 completes
//! after T2 is invoked and before T3 is, the edges are:
//!
//! ```text
//! i1 ---> i2 ---> i3 ---> i4
//! |       |      ^ |      |
//! v       v     /  v      v
//! T1      T2   /   T3     T4
//!  \__________/
//! ```
//!
//! So T1 reaches T3 and T4, but not T2. Tokens and the lines of a log are intervals of length zero.

use petgraph::algo::toposort;

use super::{Graph, Node, Relation, Relations};

impl Graph {
    /// Adds a path between two nodes wherever the interval of one ends before that of the other
    /// begins. Each is given as `(node, begin, end)`.
    pub(crate) fn add_order<T: Ord + Copy>(
        &mut self,
        relation: Relation,
        intervals: impl Iterator<Item = (Node, T, T)>,
    ) {
        let mut intervals = Vec::from_iter(intervals);
        intervals.sort_by_key(|&(_, begin, _)| begin);
        let instants = self.add_nodes(intervals.len());
        let instant = |at| instants.node(Node::new(at));
        for (at, &(node, _, end)) in intervals.iter().enumerate() {
            let first_later = intervals.partition_point(|&(_, begin, _)| begin <= end);
            if first_later < intervals.len() {
                self.add_edge(node, instant(first_later), relation);
            }
            self.add_edge(instant(at), node, relation);
        }
        for at in 1..intervals.len() {
            self.add_edge(instant(at - 1), instant(at), relation);
        }
    }

    /// The primary nodes in an order that all edges agree with, or `None` if there is a cycle.
    pub(crate) fn topological_order(&self) -> Option<Vec<Node>> {
        let order = toposort(&self.view(Relations::ALL), None).ok()?;
        Some(order.into_iter().map(Node::from).filter(|&node| self.is_primary(node)).collect())
    }
}
