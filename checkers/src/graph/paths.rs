//! Shortest paths and cycles, found with petgraph's A* search.

use petgraph::algo::astar;

use super::{Edge, Graph, Node, Relations};
use crate::Exhausted;
use crate::budget::Reservation;

/// Edges of which each begins where the previous one ends. In a cycle, so does the first.
pub(crate) type Path = Vec<Edge>;

/// An estimate of the memory that petgraph's heap and hash maps use per discovered node.
const BYTES_PER_NODE: usize = 96;

impl Graph {
    /// A non-empty path with the fewest edges that satisfy `is_counted`. If `from == to`, it is a
    /// cycle.
    pub(crate) fn cheapest_path(
        &self,
        from: Node,
        to: Node,
        relations: Relations,
        is_counted: impl Fn(Edge) -> bool,
    ) -> Result<Option<Path>, Exhausted> {
        let edge_between = |from, to| self.edges_from(from, relations).find(|edge| edge.to == to);
        let (mut steps, mut memory) = (self.budget.steps(), Reservation::new(&self.budget));
        let (mut discovered, mut within_budget) = (0, Ok(()));
        // The goal is a predecessor of `to`, which rules out the empty path. Reporting a goal is
        // also the only way to interrupt the search.
        let is_goal = |node| {
            discovered = self.node_count().min(discovered + self.out_degree(node));
            within_budget =
                steps.step().and_then(|()| memory.hold((discovered * BYTES_PER_NODE) as u64));
            within_budget.is_err() || edge_between(node, to).is_some()
        };
        let cost = |edge| u32::from(is_counted(edge));
        let found = astar(self.view(relations), from, is_goal, cost, |_| 0);
        within_budget?;
        let Some((_, mut nodes)) = found else { return Ok(None) };
        nodes.push(to);
        Ok(nodes.windows(2).map(|pair| edge_between(pair[0], pair[1])).collect())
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
    use crate::Budget;
    use crate::graph::Relation::{Rw, Wr, Ww};
    use crate::graph::Stop;
    use crate::id::Id;

    #[test]
    fn the_shortest_cycle_uses_only_the_given_relations() -> Result<(), Stop> {
        let edges = [(0, 1, Ww), (1, 2, Wr), (2, 0, Ww), (1, 0, Rw)];
        let graph = Graph::from_triples(3, edges, &Budget::unlimited())?;
        let cycle = |relations| -> Result<Vec<_>, Stop> {
            let cycle = graph.cheapest_path(Node::new(0), Node::new(0), relations, |_| true)?;
            Ok(cycle.iter().flatten().map(|e| (e.from.index(), e.to.index(), e.relation)).collect())
        };
        assert_eq!(cycle(Relations::WW)?, []);
        assert_eq!(cycle(Relations::FLOW)?, edges[..3]);
        assert_eq!(cycle(Relations::DATA)?, [edges[0], edges[3]]);
        Ok(())
    }
}
