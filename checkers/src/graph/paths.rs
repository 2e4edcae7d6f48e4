//! Shortest paths and cycles, found with petgraph's A* search.

use petgraph::algo::astar;

use super::{Edge, Graph, Node, Relations};

/// Edges of which each begins where the previous one ends. In a cycle, so does the first.
pub(crate) type Path = Vec<Edge>;

impl Graph {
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
