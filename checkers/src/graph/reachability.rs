//! Reachability queries for many pairs of nodes at once.
//!
//! One search per pair would take too long for a million pairs. Instead, each target gets one bit,
//! and each strongly connected component a bit set of the targets that it reaches: its own bit, and
//! the sets of its successors. With the edges `a -> b`, `a -> c` and the targets `b` and `c`:
//!
//! | node | reaches |
//! |---|---|
//! | `b` | `01` |
//! | `c` | `10` |
//! | `a` | `01 \| 10 = 11` |
//!
//! One pass in reverse topological order computes these sets for 512 targets, so all queries
//! together take O((nodes + edges) · targets / 512) steps.

use index_vec::{IndexVec, index_vec};

use super::scc::{ComponentId, Components};
use super::{Graph, Node, Relations};
use crate::{Budget, Exhausted};

/// The size of each component's bit set, in words.
const WORDS: usize = 8;
const TARGETS_PER_PASS: usize = 64 * WORDS;

impl Graph {
    /// The queries that have a possibly empty path between their `ends`, given as `(from, to)`.
    /// They keep their order. The search may stop once `enough` are found.
    pub(crate) fn filter_reachable<Query: Copy>(
        &self,
        relations: Relations,
        queries: &[Query],
        ends: impl Fn(Query) -> (Node, Node),
        enough: usize,
        budget: &Budget,
    ) -> Result<Vec<Query>, Exhausted> {
        if queries.is_empty() {
            return Ok(Vec::new());
        }
        let Components { members, containing } = self.components(relations);
        let target = |query: usize| containing[ends(queries[query]).1];
        let mut by_target = Vec::from_iter(0..queries.len());
        by_target.sort_by_key(|&query| target(query));
        let by_target = Vec::from_iter(by_target.chunk_by(|&a, &b| target(a) == target(b)));

        let mut found = Vec::new();
        for pass in by_target.chunks(TARGETS_PER_PASS) {
            budget.check()?;
            let mut reached: IndexVec<ComponentId, _> = index_vec![[0u64; WORDS]; members.len()];
            for (bit, same_target) in pass.iter().enumerate() {
                reached[target(same_target[0])][bit / 64] |= 1 << (bit % 64);
            }
            // Edges lead to lower components, so the sets of the successors are complete.
            for (component, nodes) in members.iter_enumerated() {
                for edge in nodes.iter().flat_map(|&node| self.edges_from(node, relations)) {
                    let successor = reached[containing[edge.to]];
                    let words = reached[component].iter_mut();
                    words.zip(successor).for_each(|(word, more)| *word |= more);
                }
            }
            for (bit, same_target) in pass.iter().enumerate() {
                found.extend(same_target.iter().copied().filter(|&query| {
                    let (from, _) = ends(queries[query]);
                    reached[containing[from]][bit / 64] & 1 << (bit % 64) != 0
                }));
            }
            if found.len() >= enough {
                break;
            }
        }
        found.sort_unstable();
        Ok(found.into_iter().map(|query| queries[query]).collect())
    }
}

#[cfg(test)]
mod tests {
    use petgraph::algo::has_path_connecting;

    use super::*;
    use crate::graph::Relation;

    /// The graph has cycles, and more targets than fit in one pass.
    #[test]
    fn reachability_matches_petgraph() -> Result<(), Exhausted> {
        const NODES: usize = 1500;
        let mut source = crate::random::Random::new(1);
        let mut random = |below: usize| source.below(below as u64) as usize;
        let edges = (0..2600).map(|_| {
            let relation = if random(5) == 0 { Relation::Rw } else { Relation::Ww };
            (random(NODES), random(NODES), relation)
        });
        let graph = Graph::from_triples(NODES, edges);
        let mut pairs: Vec<(Node, Node)> =
            (0..3000).map(|_| (Node::new(random(NODES)), Node::new(random(NODES)))).collect();
        let found = graph.filter_reachable(
            Relations::WW,
            &pairs,
            |pair| pair,
            usize::MAX,
            &Budget::unlimited(),
        )?;
        let view = graph.view(Relations::WW);
        pairs.retain(|&(from, to)| has_path_connecting(&view, from.into(), to.into(), None));
        assert!(pairs.len() > 100 && pairs.len() < 2900);
        assert_eq!(found, pairs);
        Ok(())
    }
}
