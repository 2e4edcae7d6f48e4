//! A solver for polygraphs: fixed edges plus choices between two edges (Papadimitriou, JACM 1979).
//!
//! If R read the version that A wrote, and B also wrote the key, then B is not between them: either
//! `R -> B` or `B -> A`. That is a choice. An order is valid if it agrees with the fixed edges and
//! with one side of every choice.
//!
//! There are quadratically many choices, so they are generated lazily. Each round sorts the events
//! topologically, close to completion order, and collects the choices that this order violates. If
//! one side would close a cycle, the other is forced: given `A -> B`, the solver adds `R -> B`.
//! When nothing is forced, it branches and backtracks, so it is complete.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use deposed_history::Position;
use index_vec::{IndexVec, index_vec};

use crate::budget::Reservation;
use crate::graph::{Graph, Node, Relation};
use crate::{Budget, Exhausted};

/// The rounds in which the solver takes the likely side of every choice, before it starts again to
/// decide them one at a time. Each round sorts the whole graph.
const GREEDY_ROUNDS_MAX: usize = 24;

/// The memory of an edge, allowing for the growth of the graph.
const BYTES_PER_EDGE: usize = 40;

/// Two edges, each as `(from, to)`, of which one must hold.
#[derive(Debug, Clone, Copy)]
pub(super) struct Choice {
    pub(super) likely: (Node, Node),
    pub(super) other: (Node, Node),
}

/// A total order, as the number of nodes before each node.
pub(super) type Ranks = IndexVec<Node, u32>;

/// The result of sorting the graph and looking at the violated choices once.
enum Round {
    Solved,
    /// The edges added so far contradict each other.
    Conflict,
    AddedEdges,
    /// Nothing is forced, and this choice is violated.
    Undecided(Choice),
}

/// The solver's state. `Priority` breaks ties in the topological sort, lowest first.
pub(super) struct Polygraph<'g, Priority> {
    /// The fixed edges, and then the added ones, which backtracking removes from the end.
    graph: Graph,
    priority: Priority,
    /// The number of the last search for a cycle that visited each node.
    visited_in: IndexVec<Node, u64>,
    search_count: u64,
    budget: &'g Budget,
    /// The memory of the added edges.
    memory: Reservation,
    fixed_count: usize,
}

impl<'g, Priority: Fn(Node) -> Position> Polygraph<'g, Priority> {
    pub(super) fn new(graph: Graph, priority: Priority, budget: &'g Budget) -> Self {
        let visited_in = index_vec![0; graph.node_count()];
        let fixed_count = graph.edge_count();
        let memory = Reservation::new(budget);
        Self { graph, priority, visited_in, search_count: 0, budget, memory, fixed_count }
    }

    /// Whether a valid order exists. `violated` returns choices that an order violates, and at
    /// least one unless the order is valid.
    pub(super) fn solve(
        mut self,
        violated: impl Fn(&Ranks) -> Vec<Choice>,
    ) -> Result<bool, Exhausted> {
        for _ in 0..GREEDY_ROUNDS_MAX {
            match self.round(&violated, true)? {
                Round::Solved => return Ok(true),
                Round::Conflict => break,
                Round::AddedEdges | Round::Undecided(_) => {}
            }
        }
        self.graph.truncate_edges(self.fixed_count);
        // For each decision, the number of edges before it, and the side not yet tried.
        let mut untried: Vec<(usize, (Node, Node))> = Vec::new();
        loop {
            match self.round(&violated, false)? {
                Round::Solved => return Ok(true),
                Round::AddedEdges => {}
                Round::Undecided(choice) => {
                    untried.push((self.graph.edge_count(), choice.other));
                    self.add(choice.likely)?;
                }
                Round::Conflict => {
                    let Some((length, other)) = untried.pop() else { return Ok(false) };
                    self.graph.truncate_edges(length);
                    self.add(other)?;
                }
            }
        }
    }

    /// Adds the forced side of each violated choice, or the likely side if the round `is_greedy`.
    fn round(
        &mut self,
        violated: impl Fn(&Ranks) -> Vec<Choice>,
        is_greedy: bool,
    ) -> Result<Round, Exhausted> {
        self.budget.check()?;
        let Some(ranks) = self.sort() else { return Ok(Round::Conflict) };
        let choices = violated(&ranks);
        let added_before = self.graph.edge_count();
        for &Choice { likely, other } in &choices {
            self.budget.check()?;
            match (self.closes_cycle(likely, &ranks), self.closes_cycle(other, &ranks)) {
                (true, true) => return Ok(Round::Conflict),
                (true, false) => self.add(other)?,
                (false, true) => self.add(likely)?,
                (false, false) if is_greedy => self.add(likely)?,
                (false, false) => {}
            }
        }
        Ok(match choices.first() {
            None => Round::Solved,
            Some(_) if self.graph.edge_count() > added_before => Round::AddedEdges,
            Some(&choice) => Round::Undecided(choice),
        })
    }

    fn add(&mut self, (from, to): (Node, Node)) -> Result<(), Exhausted> {
        self.graph.add_edge(from, to, Relation::Guess);
        self.memory.hold(((self.graph.edge_count() - self.fixed_count) * BYTES_PER_EDGE) as u64)
    }

    /// A topological order of the fixed and added edges, or `None` if they have a cycle.
    fn sort(&self) -> Option<Ranks> {
        let count = self.graph.node_count();
        let mut unsorted_predecessors: IndexVec<Node, _> = index_vec![0u32; count];
        for node in Node::range(count) {
            self.graph.successors(node).for_each(|to| unsorted_predecessors[to] += 1);
        }
        let entry = |node| Reverse(((self.priority)(node), node));
        let sources = Node::range(count).filter(|&node| unsorted_predecessors[node] == 0);
        let mut ready: BinaryHeap<_> = sources.map(entry).collect();
        let mut ranks: Ranks = index_vec![0; count];
        for rank in 0..count as u32 {
            let Reverse((_, node)) = ready.pop()?;
            ranks[node] = rank;
            for to in self.graph.successors(node) {
                unsorted_predecessors[to] -= 1;
                if unsorted_predecessors[to] == 0 {
                    ready.push(entry(to));
                }
            }
        }
        Some(ranks)
    }

    /// Whether an edge would close a cycle. Paths through edges added since `ranks` were computed
    /// may be missed, but the next sort finds those cycles.
    fn closes_cycle(&mut self, (from, to): (Node, Node), ranks: &Ranks) -> bool {
        self.search_count += 1;
        let mut next = vec![to];
        while let Some(node) = next.pop() {
            if node == from {
                return true;
            }
            if ranks[node] < ranks[from] && self.visited_in[node] != self.search_count {
                self.visited_in[node] = self.search_count;
                next.extend(self.graph.successors(node));
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn added_edges_are_charged_to_the_memory_budget() {
        let [a, b] = [0, 1].map(Node::new);
        let violated = |ranks: &Ranks| {
            Vec::from_iter(
                (ranks[a] < ranks[b]).then_some(Choice { likely: (b, a), other: (b, a) }),
            )
        };
        for (bytes, expected) in [(0, Err(Exhausted::Memory(0))), (1 << 20, Ok(true))] {
            let budget = Budget::new(|| Duration::ZERO, Duration::MAX, bytes, 1);
            let solver = Polygraph::new(Graph::new(2), |_| Position::FIRST, &budget);
            assert_eq!(solver.solve(violated), expected);
        }
    }
}
