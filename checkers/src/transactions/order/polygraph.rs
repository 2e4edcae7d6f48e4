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
use std::iter::successors;

use deposed_history::Position;

use crate::Exhausted;
use crate::budget::{ReservedVec, Steps};
use crate::graph::{Graph, Node};
use crate::id::{Id, ReservedIdVec, id_type};

/// The rounds in which the solver takes the likely side of every choice, before it starts again to
/// decide them one at a time. Each round sorts the whole graph.
const GREEDY_ROUNDS_MAX: usize = 24;

/// Two edges, each as `(from, to)`, of which one must hold.
#[derive(Debug, Clone, Copy)]
pub(super) struct Choice {
    pub(super) likely: (Node, Node),
    pub(super) other: (Node, Node),
}

/// A total order, as the number of nodes before each node.
pub(super) type Ranks = ReservedIdVec<Node, u32>;

id_type! {
    /// An edge that the solver added.
    struct AddedId;
}

#[derive(Debug, Clone, Copy)]
struct AddedEdge {
    from: Node,
    to: Node,
    /// The previous added edge with the same source.
    previous: Option<AddedId>,
}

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
    graph: &'g Graph,
    priority: Priority,
    /// The added edges, in the order in which backtracking removes them from the end.
    added: ReservedIdVec<AddedId, AddedEdge>,
    /// Each node's latest added outgoing edge.
    last_added: ReservedIdVec<Node, Option<AddedId>>,
    /// The number of the last search for a cycle that visited each node.
    visited_in: ReservedIdVec<Node, u64>,
    search_count: u64,
    steps: Steps<'g>,
}

impl<'g, Priority: Fn(Node) -> Position> Polygraph<'g, Priority> {
    pub(super) fn new(graph: &'g Graph, priority: Priority) -> Result<Self, Exhausted> {
        let budget = &graph.budget;
        Ok(Self {
            graph,
            priority,
            added: ReservedIdVec::new(budget),
            last_added: ReservedIdVec::filled_within(None, graph.node_count(), budget)?,
            visited_in: ReservedIdVec::filled_within(0, graph.node_count(), budget)?,
            search_count: 0,
            steps: budget.steps(),
        })
    }

    /// Whether a valid order exists. `violated` returns choices that an order violates, and at
    /// least one unless the order is valid.
    pub(super) fn solve(
        mut self,
        violated: impl Fn(&Ranks) -> Result<ReservedVec<Choice>, Exhausted>,
    ) -> Result<bool, Exhausted> {
        for _ in 0..GREEDY_ROUNDS_MAX {
            match self.round(&violated, true)? {
                Round::Solved => return Ok(true),
                Round::Conflict => break,
                Round::AddedEdges | Round::Undecided(_) => {}
            }
        }
        self.undo_to(0);
        // For each decision, the number of edges added before it, and the side not yet tried.
        let mut untried: Vec<(usize, (Node, Node))> = Vec::new();
        loop {
            match self.round(&violated, false)? {
                Round::Solved => return Ok(true),
                Round::AddedEdges => {}
                Round::Undecided(choice) => {
                    untried.push((self.added.len(), choice.other));
                    self.add(choice.likely)?;
                }
                Round::Conflict => {
                    let Some((length, other)) = untried.pop() else { return Ok(false) };
                    self.undo_to(length);
                    self.add(other)?;
                }
            }
        }
    }

    /// Adds the forced side of each violated choice, or the likely side if the round `is_greedy`.
    fn round(
        &mut self,
        violated: impl Fn(&Ranks) -> Result<ReservedVec<Choice>, Exhausted>,
        is_greedy: bool,
    ) -> Result<Round, Exhausted> {
        self.graph.budget.check()?;
        let Some(ranks) = self.sort()? else { return Ok(Round::Conflict) };
        let (choices, added_before) = (violated(&ranks)?, self.added.len());
        for &Choice { likely, other } in choices.iter() {
            match (self.closes_cycle(likely, &ranks)?, self.closes_cycle(other, &ranks)?) {
                (true, true) => return Ok(Round::Conflict),
                (true, false) => self.add(other)?,
                (false, true) => self.add(likely)?,
                (false, false) if is_greedy => self.add(likely)?,
                (false, false) => {}
            }
        }
        Ok(match choices.first() {
            None => Round::Solved,
            Some(_) if self.added.len() > added_before => Round::AddedEdges,
            Some(&choice) => Round::Undecided(choice),
        })
    }

    fn add(&mut self, (from, to): (Node, Node)) -> Result<(), Exhausted> {
        let previous = self.last_added[from];
        self.last_added[from] = Some(self.added.push(AddedEdge { from, to, previous })?);
        Ok(())
    }

    /// Removes all but the first `length` added edges.
    fn undo_to(&mut self, length: usize) {
        for edge in self.added.raw.drain(length..).rev() {
            self.last_added[edge.from] = edge.previous;
        }
    }

    /// The targets of a node's fixed and added edges.
    fn successors(&self, node: Node) -> impl Iterator<Item = Node> {
        let added = successors(self.last_added[node], |&id| self.added[id].previous);
        self.graph.successors(node).chain(added.map(|id| self.added[id].to))
    }

    /// A topological order of the fixed and added edges, or `None` if they have a cycle.
    fn sort(&self) -> Result<Option<Ranks>, Exhausted> {
        let (count, budget) = (self.graph.node_count(), &self.graph.budget);
        let mut unsorted_predecessors = ReservedIdVec::filled_within(0u32, count, budget)?;
        for node in budget.pace(Node::range(count)) {
            self.successors(node?).for_each(|to| unsorted_predecessors[to] += 1);
        }
        let _heap = budget.hold((count * size_of::<(Position, Node)>()) as u64)?;
        let entry = |node| Reverse(((self.priority)(node), node));
        let sources = Node::range(count).filter(|&node| unsorted_predecessors[node] == 0);
        let mut ready: BinaryHeap<_> = sources.map(entry).collect();
        let mut ranks = Ranks::filled_within(0, count, budget)?;
        for rank in budget.pace(0..count as u32) {
            let Some(Reverse((_, node))) = ready.pop() else { return Ok(None) };
            ranks[node] = rank?;
            for to in self.successors(node) {
                unsorted_predecessors[to] -= 1;
                if unsorted_predecessors[to] == 0 {
                    ready.push(entry(to));
                }
            }
        }
        Ok(Some(ranks))
    }

    /// Whether an edge would close a cycle. Paths through edges added since `ranks` were computed
    /// may be missed, but the next sort finds those cycles.
    fn closes_cycle(&mut self, (from, to): (Node, Node), ranks: &Ranks) -> Result<bool, Exhausted> {
        self.search_count += 1;
        let mut next = vec![to];
        while let Some(node) = next.pop() {
            self.steps.step()?;
            if node == from {
                return Ok(true);
            }
            if ranks[node] < ranks[from] && self.visited_in[node] != self.search_count {
                self.visited_in[node] = self.search_count;
                next.extend(self.successors(node));
            }
        }
        Ok(false)
    }
}
