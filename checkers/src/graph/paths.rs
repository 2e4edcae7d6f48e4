//! Shortest paths and cycles, found with petgraph's A* search.

use petgraph::algo::astar;

use super::{Edge, Graph, Node, Relations};

/// Edges of which each begins where the previous one ends. In a cycle, so does the first.
pub(crate) type Path = Vec<Edge>;

/// The number of nodes that the searches for a short cycle may visit together, after the first.
const VISITS_MAX: usize = 1 << 18;

impl Graph {
    /// A cycle of primary nodes that has only `relations`, if there is one. It lies in the first
    /// strongly connected component, and is a shortest one there unless that has over 500 nodes.
    pub(crate) fn short_cycle(&self, relations: Relations) -> Option<Path> {
        let members = self.cyclic_components(relations).into_iter().next()?;
        let component = self.induced(&members);
        // Real time does not lead back from the latest operation, so that one is part of the anomaly.
        let starts =
            Node::range(component.primary_count()).rev().take(1 + VISITS_MAX / members.len());
        let mut best: Option<Path> = None;
        for start in starts {
            let cycle =
                component.cheapest_path(start, start, relations, |e| component.is_primary(e.from));
            best = best
                .into_iter()
                .chain(cycle.map(|edges| component.skip_auxiliary(edges)))
                .min_by_key(Vec::len);
            if best.as_ref().is_some_and(|best| best.len() <= 2) {
                break;
            }
        }
        let mut cycle = best?;
        for edge in &mut cycle {
            (edge.from, edge.to) = (members[edge.from.index()], members[edge.to.index()]);
        }
        let earliest = (0..cycle.len()).min_by_key(|&at| cycle[at].from)?;
        cycle.rotate_left(earliest);
        Some(cycle)
    }

    /// A non-empty path with the fewest edges that satisfy `is_counted`. If `from == to`, it is a
    /// cycle.
    pub(crate) fn cheapest_path(
        &self,
        from: Node,
        to: Node,
        relations: Relations,
        is_counted: impl Fn(Edge) -> bool,
    ) -> Option<Path> {
        // Of parallel edges, the least relation makes for the most severe kind of cycle.
        let edge_between =
            |from, to| self.edges_from(from, relations).filter(|edge| edge.to == to).min();
        // The goal is a predecessor of `to`, which rules out the empty path.
        let is_goal = |node| edge_between(Node::from(node), to).is_some();
        let cost = |edge| u32::from(is_counted(Edge::from(edge)));
        let (_, nodes) = astar(&self.view(relations), from.into(), is_goal, cost, |_| 0)?;
        let nodes = Vec::from_iter(nodes.into_iter().map(Node::from).chain([to]));
        nodes.windows(2).map(|pair| edge_between(pair[0], pair[1])).collect()
    }

    /// Shortens a path between primary nodes so that it has only primary nodes. For example,
    /// `a -rw-> auxiliary -aux-> b` becomes `a -rw-> b`.
    pub(crate) fn skip_auxiliary(&self, path: impl IntoIterator<Item = Edge>) -> Path {
        let mut direct = Path::new();
        for edge in path {
            match direct.last_mut() {
                Some(last) if !self.is_primary(edge.from) => last.to = edge.to,
                _ => direct.push(edge),
            }
        }
        direct
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::graph::Relation::{Rw, Wr, Ww};

    #[test]
    fn the_shortest_cycle_uses_only_the_given_relations() {
        let edges = [(0, 1, Ww), (1, 2, Wr), (2, 0, Ww), (1, 0, Rw)];
        let graph = Graph::from_triples(3, edges);
        let cycle = |relations| -> Vec<_> {
            let cycle = graph.cheapest_path(Node::new(0), Node::new(0), relations, |_| true);
            cycle.iter().flatten().map(|e| (e.from.index(), e.to.index(), e.relation)).collect()
        };
        assert_eq!(cycle(Relations::WW), []);
        assert_eq!(cycle(Relations::FLOW), edges[..3]);
        assert_eq!(cycle(Relations::DATA), [edges[0], edges[3]]);
    }
}
