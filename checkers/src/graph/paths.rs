//! Shortest paths and cycles, found with petgraph's A* search.

use petgraph::algo::astar;
use petgraph::visit::{EdgeRef, IntoEdges};

use super::{Graph, Rel, Rels, Stop};
use crate::Budget;
use crate::budget::Reservation;

/// A path or cycle, as the source and relation of each edge. The final target is not listed.
pub(crate) type Path = Vec<(u32, Rel)>;

/// An estimate of the memory that petgraph's heap and hash maps use per discovered node.
const BYTES_PER_NODE: usize = 96;

impl Graph {
    /// A non-empty path with the fewest edges over `rels`. If `from == to`, it is a cycle.
    pub(crate) fn path(
        &self,
        from: u32,
        to: u32,
        rels: Rels,
        budget: &Budget,
    ) -> Result<Option<Path>, Stop> {
        self.cheapest_path(from, to, rels, |_, _| true, budget)
    }

    /// Like [`Self::path`], but only edges that satisfy `counts(source, relation)` add to the length.
    pub(crate) fn cheapest_path(
        &self,
        from: u32,
        to: u32,
        rels: Rels,
        counts: impl Fn(u32, Rel) -> bool,
        budget: &Budget,
    ) -> Result<Option<Path>, Stop> {
        let view = self.view(rels);
        let step = |from, to| {
            view.edges(from).find(|edge| edge.target() == to).map(|edge| (from, *edge.weight()))
        };
        let (mut steps, mut memory) = (budget.steps(), Reservation::new(budget));
        let (mut discovered, mut within_budget) = (0, Ok(()));
        // The goal is a predecessor of `to`, which rules out the empty path. Reporting a goal is
        // also the only way to interrupt the search.
        let is_goal = |node| {
            discovered = self.nodes().min(discovered + self.row(node).len());
            within_budget =
                steps.step().and_then(|()| memory.hold((discovered * BYTES_PER_NODE) as u64));
            within_budget.is_err() || step(node, to).is_some()
        };
        let found = astar(
            view,
            from,
            is_goal,
            |edge| u32::from(counts(edge.source(), *edge.weight())),
            |_| 0,
        );
        within_budget?;
        let Some((_, mut nodes)) = found else { return Ok(None) };
        nodes.push(to);
        Ok(nodes.windows(2).map(|pair| step(pair[0], pair[1])).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_cycle_uses_only_the_given_relations() -> Result<(), Stop> {
        let budget = Budget::unlimited();
        let graph = Graph::build(&budget, |edges| {
            edges.extend([(0, 1, Rel::WW), (1, 2, Rel::WR), (2, 0, Rel::WW), (1, 0, Rel::RW)]);
            3
        })?;
        let cycle = |rels| graph.path(0, 0, rels, &budget);
        assert_eq!(cycle(Rels::WW)?, None);
        assert_eq!(cycle(Rels::FLOW)?, Some(vec![(0, Rel::WW), (1, Rel::WR), (2, Rel::WW)]));
        assert_eq!(cycle(Rels::DATA)?, Some(vec![(0, Rel::WW), (1, Rel::RW)]));
        Ok(())
    }
}
