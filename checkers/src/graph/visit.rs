//! petgraph's visit traits for the compact graph, so that petgraph's algorithms run on it directly.

use std::iter::Map;
use std::slice;

use petgraph::visit::{
    Data, EdgeRef, GraphBase, GraphRef, IntoEdgeReferences, IntoEdges, IntoNeighbors, NodeCount,
    Visitable,
};
use rustc_hash::FxHashSet;

use super::csr::unpack;
use super::{Graph, Rel, Rels};

/// A graph restricted to some relations.
#[derive(Clone, Copy)]
pub(super) struct View<'g> {
    graph: &'g Graph,
    rels: Rels,
}

impl Graph {
    pub(super) const fn view(&self, rels: Rels) -> View<'_> {
        View { graph: self, rels }
    }
}

/// An edge of a [`View`]. It serves as its own identifier.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Dependency {
    from: u32,
    to: u32,
    rel: Rel,
}

/// An iterator over the outgoing edges of one node of a [`View`].
pub(super) struct Outgoing<'g> {
    from: u32,
    rels: Rels,
    row: slice::Iter<'g, u32>,
}

impl Iterator for Outgoing<'_> {
    type Item = Dependency;

    fn next(&mut self) -> Option<Dependency> {
        let (to, rel) =
            self.row.by_ref().copied().map(unpack).find(|&(_, rel)| self.rels.has(rel))?;
        Some(Dependency { from: self.from, to, rel })
    }
}

impl EdgeRef for Dependency {
    type NodeId = u32;
    type EdgeId = Self;
    type Weight = Rel;

    fn source(&self) -> u32 {
        self.from
    }

    fn target(&self) -> u32 {
        self.to
    }

    fn weight(&self) -> &Rel {
        &self.rel
    }

    fn id(&self) -> Self {
        *self
    }
}

impl GraphBase for View<'_> {
    type NodeId = u32;
    type EdgeId = Dependency;
}

impl GraphRef for View<'_> {}

impl Data for View<'_> {
    type NodeWeight = ();
    type EdgeWeight = Rel;
}

impl NodeCount for View<'_> {
    fn node_count(&self) -> usize {
        self.graph.nodes()
    }
}

impl<'g> IntoNeighbors for View<'g> {
    type Neighbors = Map<Outgoing<'g>, fn(Dependency) -> u32>;

    fn neighbors(self, node: u32) -> Self::Neighbors {
        self.edges(node).map(|edge| edge.to)
    }
}

impl<'g> IntoEdges for View<'g> {
    type Edges = Outgoing<'g>;

    fn edges(self, from: u32) -> Outgoing<'g> {
        Outgoing { from, rels: self.rels, row: self.graph.row(from).iter() }
    }
}

impl<'g> IntoEdgeReferences for View<'g> {
    type EdgeRef = Dependency;
    type EdgeReferences = Box<dyn Iterator<Item = Dependency> + 'g>;

    fn edge_references(self) -> Self::EdgeReferences {
        Box::new((0..self.node_count() as u32).flat_map(move |node| self.edges(node)))
    }
}

impl Visitable for View<'_> {
    type Map = FxHashSet<u32>;

    fn visit_map(&self) -> Self::Map {
        FxHashSet::default()
    }

    fn reset_map(&self, map: &mut Self::Map) {
        map.clear();
    }
}
