//! A solver for polygraphs: fixed edges plus choices between two edges (Papadimitriou, JACM 1979).
//!
//! Choices are generated lazily. Each round sorts the events topologically, close to completion
//! order, and collects the choices that this order violates. If one side would close a cycle, the
//! other is forced. When nothing is forced, the solver branches and backtracks, so it is complete.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::iter::successors;

use rustc_hash::FxHashMap;

use crate::budget::Steps;
use crate::budget::{Reservation, ReservedVec};
use crate::graph::{Graph, Stop};
use crate::interner::NONE;
use crate::{Budget, Exhausted};

/// An edge: the first event precedes the second.
pub(crate) type Before = (u32, u32);

/// Two edges of which one must hold. The first is the more likely.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Choice {
    pub(crate) one: Before,
    pub(crate) other: Before,
}

/// A lazy source of choices.
pub(crate) trait Choices {
    /// Adds choices violated by a total order, given as each event's position. Adds at least one
    /// unless the order is valid.
    fn violated(&mut self, place: &[u32], choices: &mut Violated<'_>) -> Result<(), Exhausted>;
}

/// Choices that an order violates.
pub(crate) struct Violated<'b> {
    list: ReservedVec<Choice>,
    /// The budget counter for finding them.
    pub(crate) steps: Steps<'b>,
}

impl<'b> Violated<'b> {
    fn new(budget: &'b Budget) -> Self {
        Self { list: ReservedVec::new(budget), steps: budget.steps() }
    }

    pub(crate) fn push(&mut self, choice: Choice) -> Result<(), Exhausted> {
        self.list.push(choice)
    }

    /// Collects the choices that an order violates.
    fn of(&mut self, from: &mut impl Choices, place: &[u32]) -> Result<&[Choice], Exhausted> {
        self.list.clear();
        from.violated(place, self)?;
        Ok(&self.list)
    }
}

/// Rounds of greedy guessing before the backtracking search starts.
const GUESSING_ROUNDS_MAX: usize = 24;

/// The solver's state.
pub(crate) struct Polygraph<'a, C> {
    graph: &'a Graph,
    /// The tie-breaker of the topological sort. Lower values come first.
    priority: &'a dyn Fn(u32) -> u32,
    choices: C,
    budget: &'a Budget,
    indegree: ReservedVec<u32>,
    /// The trail of added edges, for backtracking.
    added: ReservedVec<Added>,
    /// The index in `added` of each event's most recent outgoing edge.
    last_added: FxHashMap<u32, u32>,
    /// The reservation for `last_added`.
    memory: Reservation,
    visited: ReservedVec<u32>,
    visit: u32,
    steps: Steps<'a>,
}

/// The memory per entry of `last_added`, allowing for resizing.
const BYTES_PER_EVENT: usize = 2 * size_of::<(u32, u32)>();

/// An edge added by the solver.
#[derive(Debug, Clone, Copy)]
struct Added {
    edge: Before,
    /// The previous added edge with the same source, or [`NONE`].
    earlier: u32,
}

enum Propagated {
    Solved,
    Conflict,
    Open(Choice),
}

impl<'a, C: Choices> Polygraph<'a, C> {
    pub(crate) fn new(
        graph: &'a Graph,
        priority: &'a dyn Fn(u32) -> u32,
        choices: C,
        budget: &'a Budget,
    ) -> Result<Self, Exhausted> {
        let mut indegree = ReservedVec::filled(0, graph.nodes(), budget)?;
        for node in budget.pace(0..graph.nodes() as u32) {
            graph.out(node?).for_each(|(to, _)| indegree[to as usize] += 1);
        }
        Ok(Self {
            graph,
            priority,
            choices,
            budget,
            indegree,
            added: ReservedVec::new(budget),
            last_added: FxHashMap::default(),
            memory: Reservation::new(budget),
            visited: ReservedVec::filled(0, graph.nodes(), budget)?,
            visit: 0,
            steps: budget.steps(),
        })
    }

    /// Whether a valid order exists. Gives up after `conflicts_max` conflicts.
    pub(crate) fn solve(mut self, conflicts_max: usize) -> Result<bool, Stop> {
        if let Some(possible) = self.guess(GUESSING_ROUNDS_MAX)? {
            return Ok(possible);
        }
        // Each decision holds the trail length before it and its untried side.
        let mut decisions: Vec<(usize, Option<Before>)> = Vec::new();
        let mut conflicts = 0;
        loop {
            match self.propagate()? {
                Propagated::Solved => return Ok(true),
                Propagated::Open(choice) => {
                    decisions.push((self.added.len(), Some(choice.other)));
                    self.add(choice.one)?;
                }
                Propagated::Conflict => {
                    loop {
                        let Some((length, other)) = decisions.pop() else { return Ok(false) };
                        self.undo_to(length);
                        if let Some(other) = other {
                            decisions.push((length, None));
                            self.add(other)?;
                            break;
                        }
                    }
                    conflicts += 1;
                    if conflicts > conflicts_max {
                        return Err(Stop::Conflicts);
                    }
                }
            }
        }
    }

    /// Greedily takes the likely side of every choice. Returns `None` if that is inconclusive after
    /// `rounds_max` rounds.
    pub(crate) fn guess(&mut self, rounds_max: usize) -> Result<Option<bool>, Exhausted> {
        let possible = self.guess_on(rounds_max)?;
        self.undo_to(0);
        Ok(possible)
    }

    fn guess_on(&mut self, rounds_max: usize) -> Result<Option<bool>, Exhausted> {
        let mut guessed = false;
        let mut violated = Violated::new(self.budget);
        for _ in 0..rounds_max {
            self.budget.check()?;
            let Some(place) = self.sort()? else { return Ok((!guessed).then_some(false)) };
            let choices = violated.of(&mut self.choices, &place)?;
            if choices.is_empty() {
                return Ok(Some(true));
            }
            for &Choice { one, other } in choices {
                match (self.is_blocked(one, &place)?, self.is_blocked(other, &place)?) {
                    (true, true) => return Ok((!guessed).then_some(false)),
                    (true, false) => self.add(other)?,
                    (false, true) => self.add(one)?,
                    (false, false) => {
                        guessed = true;
                        self.add(one)?;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Adds forced edges until a fixed point or a conflict.
    fn propagate(&mut self) -> Result<Propagated, Exhausted> {
        let mut violated = Violated::new(self.budget);
        loop {
            self.budget.check()?;
            let Some(place) = self.sort()? else { return Ok(Propagated::Conflict) };
            let choices = violated.of(&mut self.choices, &place)?;
            if choices.is_empty() {
                return Ok(Propagated::Solved);
            }
            let (mut forced, mut open) = (false, None);
            for &choice in choices {
                let one = self.is_blocked(choice.one, &place)?;
                match (one, self.is_blocked(choice.other, &place)?) {
                    (true, true) => return Ok(Propagated::Conflict),
                    (true, false) => self.add(choice.other)?,
                    (false, true) => self.add(choice.one)?,
                    (false, false) => {
                        open = open.or(Some(choice));
                        continue;
                    }
                }
                forced = true;
            }
            if let (false, Some(open)) = (forced, open) {
                return Ok(Propagated::Open(open));
            }
        }
    }

    fn add(&mut self, edge: Before) -> Result<(), Exhausted> {
        let (from, to) = edge;
        let earlier = self.last_added.insert(from, self.added.len() as u32).unwrap_or(NONE);
        self.memory.hold((self.last_added.capacity() * BYTES_PER_EVENT) as u64)?;
        self.added.push(Added { edge, earlier })?;
        self.indegree[to as usize] += 1;
        Ok(())
    }

    fn undo_to(&mut self, length: usize) {
        while self.added.len() > length {
            let Some(Added { edge: (from, to), earlier }) = self.added.pop() else { return };
            self.last_added.insert(from, earlier);
            self.indegree[to as usize] -= 1;
        }
    }

    fn after(&self, node: u32) -> impl Iterator<Item = u32> + '_ {
        let added = |at: u32| self.added.get(at as usize);
        let last = self.last_added.get(&node).copied().unwrap_or(NONE);
        let added = successors(added(last), move |one| added(one.earlier));
        self.graph.out(node).map(|(to, _)| to).chain(added.map(|one| one.edge.1))
    }

    /// Each event's position in a topological order, or `None` if there is a cycle.
    fn sort(&mut self) -> Result<Option<ReservedVec<u32>>, Exhausted> {
        let nodes = self.graph.nodes();
        let _ready = self.budget.hold((nodes * size_of::<Reverse<(u32, u32)>>()) as u64)?;
        // Until an event is placed, its entry holds its remaining in-degree.
        let mut place = ReservedVec::of(self.indegree.iter().copied(), self.budget)?;
        let mut ready: BinaryHeap<Reverse<(u32, u32)>> = (0..nodes as u32)
            .filter(|&node| place[node as usize] == 0)
            .map(|node| Reverse(((self.priority)(node), node)))
            .collect();
        let mut count = 0;
        while let Some(Reverse((_, node))) = ready.pop() {
            self.steps.step()?;
            place[node as usize] = count;
            count += 1;
            for to in self.after(node) {
                let open = &mut place[to as usize];
                *open -= 1;
                if *open == 0 {
                    ready.push(Reverse(((self.priority)(to), to)));
                }
            }
        }
        Ok((count as usize == nodes).then_some(place))
    }

    /// Whether an edge would close a cycle. Paths through edges added since the last sort may be
    /// missed, but the next sort finds those cycles.
    fn is_blocked(&mut self, (from, to): Before, place: &[u32]) -> Result<bool, Exhausted> {
        let last = place[from as usize];
        if place[to as usize] > last {
            return Ok(false);
        }
        self.visit += 1;
        let mut next = vec![to];
        while let Some(node) = next.pop() {
            self.steps.step()?;
            if node == from {
                return Ok(true);
            }
            if std::mem::replace(&mut self.visited[node as usize], self.visit) == self.visit {
                continue;
            }
            let within = self.after(node).filter(|&to| place[to as usize] <= last);
            next.extend(within);
        }
        Ok(false)
    }
}
