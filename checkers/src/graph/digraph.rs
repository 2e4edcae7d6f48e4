//! A directed multigraph whose edges are labelled with a [`Relation`].
//!
//! A graph's first nodes are *primary*: they stand for the things that it is about, usually
//! transactions. The *auxiliary* nodes after them save edges. For example, 100 readers that each
//! precede 100 writers take 10,000 edges directly, but 200 through one auxiliary node.

use std::marker::PhantomData;

use index_vec::Idx;
use petgraph::graph::{DiGraph, EdgeIndex, EdgeReference, NodeIndex};
use petgraph::visit::{EdgeFiltered, EdgeRef};

use super::relation::{Relation, Relations};
use crate::id::id_type;

id_type! {
    /// A node of a [`Graph`].
    pub(crate) struct Node;
}

impl From<Node> for NodeIndex {
    fn from(node: Node) -> Self {
        Self::new(node.index())
    }
}

impl From<NodeIndex> for Node {
    fn from(node: NodeIndex) -> Self {
        Self::new(node.index())
    }
}

/// An edge of a [`Graph`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Edge {
    pub(crate) from: Node,
    pub(crate) to: Node,
    pub(crate) relation: Relation,
}

impl From<EdgeReference<'_, Relation>> for Edge {
    fn from(edge: EdgeReference<'_, Relation>) -> Self {
        Self { from: edge.source().into(), to: edge.target().into(), relation: *edge.weight() }
    }
}

/// Consecutive nodes, one for each id of type `I`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeRange<I> {
    first: usize,
    len: usize,
    id: PhantomData<I>,
}

impl<I: Idx> NodeRange<I> {
    pub(crate) fn node(self, id: I) -> Node {
        assert!(id.index() < self.len);
        Node::new(self.first + id.index())
    }

    /// The id that a node stands for, if the node is in this range.
    pub(crate) fn id(self, node: Node) -> Option<I> {
        node.index().checked_sub(self.first).filter(|&index| index < self.len).map(I::from_usize)
    }
}

/// The weight of a node is its out-degree, which petgraph would have to count each time.
type Storage = DiGraph<u32, Relation>;

/// A graph of primary and auxiliary nodes.
#[derive(Clone)]
pub(crate) struct Graph {
    storage: Storage,
    primary_count: usize,
}

impl Graph {
    /// Creates a graph that has `primary_count` primary nodes.
    pub(crate) fn new(primary_count: usize) -> Self {
        let mut graph = Self { storage: Storage::new(), primary_count };
        graph.add_nodes::<Node>(primary_count);
        graph
    }

    /// A graph with the same nodes and no edges.
    pub(crate) fn without_edges(&self) -> Self {
        let mut graph = Self::new(self.primary_count);
        graph.add_nodes::<Node>(self.node_count() - self.primary_count);
        graph
    }

    /// Adds an auxiliary node.
    pub(crate) fn add_node(&mut self) -> Node {
        self.storage.add_node(0).into()
    }

    /// Adds an auxiliary node for each of the first `count` ids.
    pub(crate) fn add_nodes<I>(&mut self, count: usize) -> NodeRange<I> {
        let first = self.node_count();
        for _ in 0..count {
            self.add_node();
        }
        NodeRange { first, len: count, id: PhantomData }
    }

    pub(crate) fn add_edge(
        &mut self,
        from: impl Into<Node>,
        to: impl Into<Node>,
        relation: Relation,
    ) {
        let [from, to] = [from.into(), to.into()].map(NodeIndex::from);
        self.storage.add_edge(from, to, relation);
        self.storage[from] += 1;
    }

    pub(crate) fn add_edges(&mut self, edges: impl Iterator<Item = Edge>) {
        edges.for_each(|edge| self.add_edge(edge.from, edge.to, edge.relation));
    }

    /// Removes all but the first `count` edges that were added.
    pub(crate) fn truncate_edges(&mut self, count: usize) {
        for edge in (count..self.edge_count()).rev() {
            let from = self.storage.raw_edges()[edge].source();
            self.storage[from] -= 1;
            self.storage.remove_edge(EdgeIndex::new(edge));
        }
    }

    pub(crate) fn node_count(&self) -> usize {
        self.storage.node_count()
    }

    pub(crate) fn edge_count(&self) -> usize {
        self.storage.edge_count()
    }

    pub(crate) const fn primary_count(&self) -> usize {
        self.primary_count
    }

    pub(crate) fn is_primary(&self, node: Node) -> bool {
        node.index() < self.primary_count
    }

    /// The number of edges that leave a node.
    pub(crate) fn out_degree(&self, node: Node) -> u32 {
        self.storage[NodeIndex::from(node)]
    }

    /// The edges that leave a node and have one of `relations`.
    pub(crate) fn edges_from(
        &self,
        from: Node,
        relations: Relations,
    ) -> impl Iterator<Item = Edge> {
        let edges = self.storage.edges(from.into()).map(Edge::from);
        edges.filter(move |edge| relations.contains(edge.relation))
    }

    /// The target of each edge that leaves a node.
    pub(crate) fn successors(&self, node: Node) -> impl Iterator<Item = Node> {
        self.storage.neighbors(node.into()).map(Node::from)
    }

    /// All edges that have one of `relations`.
    pub(crate) fn edges(&self, relations: Relations) -> impl Iterator<Item = Edge> {
        let edges = self.storage.edge_references().map(Edge::from);
        edges.filter(move |edge| relations.contains(edge.relation))
    }

    /// The graph restricted to `relations`, for petgraph's algorithms.
    pub(super) fn view(
        &self,
        relations: Relations,
    ) -> EdgeFiltered<&Storage, impl Fn(EdgeReference<'_, Relation>) -> bool> {
        let has_relation =
            move |edge: EdgeReference<'_, Relation>| relations.contains(*edge.weight());
        EdgeFiltered(&self.storage, has_relation)
    }

    /// The subgraph induced by `members`, which must be sorted. Its node `i` is `members[i]`.
    pub(crate) fn induced(&self, members: &[Node]) -> Self {
        let mut subgraph = Self::new(members.partition_point(|&node| self.is_primary(node)));
        subgraph.add_nodes::<Node>(members.len() - subgraph.primary_count);
        for (from, &member) in Node::range(members.len()).zip(members) {
            for edge in self.edges_from(member, Relations::ALL) {
                if let Ok(to) = members.binary_search(&edge.to) {
                    subgraph.add_edge(from, Node::new(to), edge.relation);
                }
            }
        }
        subgraph
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Graph {
        /// A graph of primary nodes, from `(from, to, relation)` triples.
        pub(in crate::graph) fn from_triples(
            node_count: usize,
            edges: impl IntoIterator<Item = (usize, usize, Relation)>,
        ) -> Self {
            let mut graph = Self::new(node_count);
            for (from, to, relation) in edges {
                graph.add_edge(Node::new(from), Node::new(to), relation);
            }
            graph
        }
    }

    #[test]
    fn truncation_removes_the_latest_edges() {
        let mut graph = Graph::from_triples(4, (1..4).map(|to| (0, to, Relation::Ww)));
        graph.truncate_edges(1);
        assert!(graph.successors(Node::new(0)).eq([Node::new(1)]));
        assert_eq!(graph.out_degree(Node::new(0)), 1);
    }
}
