//! Strongly connected components, computed without recursion.
//!
//! This is Pearce's variant of Tarjan's algorithm ("A space-efficient algorithm for finding
//! strongly connected components", IPL 116, 2016). One word per node holds 0, its visit number, or
//! its component counted down from the node count. petgraph's implementation recurses, which
//! overflows the stack on long histories, and cannot be interrupted.

use petgraph::visit::{EdgeRef, IntoEdges, NodeCount};

use crate::budget::ReservedVec;
use crate::{Budget, Exhausted};

/// The component of each node. Components are numbered in reverse topological order, so no edge
/// leads to a higher number.
#[derive(Debug)]
pub(crate) struct Components {
    pub(crate) of: ReservedVec<u32>,
    count: u32,
}

/// The components with more than one node, ordered by their first member.
pub(crate) struct Cyclic {
    /// The sorted members of each component, concatenated.
    members: ReservedVec<u32>,
    /// Each component's offset in `members`, followed by the total length.
    starts: ReservedVec<u32>,
}

impl Cyclic {
    /// The members of each component.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u32]> {
        self.starts.windows(2).map(|bounds| &self.members[bounds[0] as usize..bounds[1] as usize])
    }
}

/// A stack frame of the depth-first search.
struct Visit<E> {
    node: u32,
    edges: E,
    /// The lowest visit number known to be reachable from the node.
    low: u32,
}

/// Computes the components of a graph whose nodes are numbered from 0.
pub(crate) fn find<G: IntoEdges<NodeId = u32> + NodeCount>(
    graph: G,
    budget: &Budget,
) -> Result<Components, Exhausted> {
    const UNSEEN: u32 = 0;
    let nodes = graph.node_count();
    let mut mark = ReservedVec::filled(UNSEEN, nodes, budget)?;
    let (mut path, mut visits) = (ReservedVec::new(budget), ReservedVec::new(budget));
    // The next visit number: one more than the number of unfinished nodes.
    let mut next = 1u32;
    let mut component = nodes as u32;
    let mut steps = budget.steps();
    let visit = |node: u32, number: u32| Visit { node, edges: graph.edges(node), low: number };
    // Most edges lead to later transactions, so starting from the end keeps the stacks short.
    for root in (0..nodes as u32).rev() {
        if mark[root as usize] != UNSEEN {
            continue;
        }
        mark[root as usize] = next;
        steps.step()?;
        visits.push(visit(root, next))?;
        next += 1;
        'visits: while let Some(Visit { node, edges, low }) = visits.last_mut() {
            for edge in edges.by_ref() {
                let to = edge.target();
                let reached = &mut mark[to as usize];
                if *reached == UNSEEN {
                    *reached = next;
                    visits.push(visit(to, next))?;
                    next += 1;
                    steps.step()?;
                    continue 'visits;
                }
                *low = (*low).min(*reached);
            }
            let (node, low) = (*node, *low);
            visits.pop();
            if low < mark[node as usize] {
                mark[node as usize] = low;
                path.push(node)?;
            } else {
                next -= 1;
                while let Some(member) = path.pop_if(|member| mark[*member as usize] >= low) {
                    mark[member as usize] = component;
                    next -= 1;
                }
                mark[node as usize] = component;
                component -= 1;
            }
            if let Some(caller) = visits.last_mut() {
                caller.low = caller.low.min(mark[node as usize]);
            }
        }
    }
    for mark in mark.iter_mut() {
        *mark = nodes as u32 - *mark;
    }
    Ok(Components { of: mark, count: nodes as u32 - component })
}

impl Components {
    pub(crate) fn same(&self, a: u32, b: u32) -> bool {
        self.of[a as usize] == self.of[b as usize]
    }

    /// The components of more than one node.
    pub(crate) fn cyclic(&self, budget: &Budget) -> Result<Cyclic, Exhausted> {
        let mut sizes = ReservedVec::filled(0u32, self.count(), budget)?;
        for component in budget.pace(self.of.iter()) {
            sizes[*component? as usize] += 1;
        }
        let all: u32 = sizes.iter().filter(|&&size| size > 1).sum();
        let mut members = ReservedVec::filled(0u32, all as usize, budget)?;
        let mut starts = ReservedVec::new(budget);
        // The next free slot of each component.
        const NOWHERE: u32 = u32::MAX;
        let mut next = ReservedVec::filled(NOWHERE, self.count(), budget)?;
        let mut end = 0;
        for (node, component) in (0..).zip(budget.pace(self.of.iter())) {
            let component = *component?;
            let (size, next) = (sizes[component as usize], &mut next[component as usize]);
            if size < 2 {
                continue;
            }
            if *next == NOWHERE {
                *next = end;
                starts.push(end)?;
                end += size;
            }
            members[*next as usize] = node;
            *next += 1;
        }
        starts.push(end)?;
        Ok(Cyclic { members, starts })
    }

    /// Whether no component has more than one node.
    pub(crate) fn is_acyclic(&self) -> bool {
        self.count as usize == self.of.len()
    }

    pub(crate) const fn count(&self) -> usize {
        self.count as usize
    }
}

#[cfg(test)]
mod tests {
    use petgraph::algo::kosaraju_scc;
    use petgraph::graph::DiGraph;
    use petgraph::visit::IntoEdgeReferences;

    use super::*;
    use crate::graph::{Graph, Rel, Rels, Stop};
    use crate::random::Random;

    #[test]
    fn components_match_petgraphs_and_are_in_reverse_topological_order() -> Result<(), Stop> {
        let (mut random, budget) = (Random::new(7), Budget::unlimited());
        for _ in 0..2_000 {
            let nodes = 1 + random.below(20);
            let mut reference = DiGraph::<(), ()>::new();
            for _ in 0..nodes {
                reference.add_node(());
            }
            let graph = Graph::build(&budget, |edges| {
                for _ in 0..random.below(3 * nodes) {
                    let [from, to] = [(); 2].map(|()| random.below(nodes) as u32);
                    edges.push(from, to, Rel::WW);
                    edges.push(to, from, Rel::RW);
                    reference.add_edge(from.into(), to.into(), ());
                }
                nodes as u32
            })?;
            let (found, expected) =
                (graph.components(Rels::WW, &budget)?, kosaraju_scc(&reference));
            assert_eq!(found.count(), expected.len());
            let mut numbers = Vec::new();
            for members in expected {
                let number = found.of[members[0].index()];
                assert!(
                    members.iter().all(|node| found.of[node.index()] == number),
                    "{reference:?}"
                );
                numbers.push(number as usize);
            }
            numbers.sort_unstable();
            assert!(numbers.into_iter().eq(0..found.count()));
            for edge in graph.view(Rels::WW).edge_references() {
                assert!(found.of[edge.target() as usize] <= found.of[edge.source() as usize]);
            }
        }
        Ok(())
    }

    #[test]
    fn a_long_cycle_does_not_overflow_the_stack() {
        const NODES: u32 = 200_000;
        let work = || -> Result<usize, Stop> {
            let budget = Budget::unlimited();
            let ring = Graph::build(&budget, |edges| {
                (0..NODES).for_each(|n| edges.push(n, (n + 1) % NODES, Rel::WW));
                NODES
            })?;
            Ok(ring.components(Rels::WW, &budget)?.count())
        };
        let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(work);
        assert_eq!(thread.map(|t| t.join().ok()).ok().flatten(), Some(Ok(1)));
    }
}
