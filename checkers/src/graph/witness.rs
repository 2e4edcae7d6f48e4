//! Witnesses as petgraph graphs: whether their edges form a cycle, and which parts to highlight.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::{Call, History, Outcome, Position};
use petgraph::algo::{kosaraju_scc, toposort};
use petgraph::graph::DiGraph;

use crate::{Anomaly, Edge, EdgeKind};

/// Builds a graph whose node weights are the given ids. Edge indices follow the input order.
fn digraph<N: Copy + Ord, W>(edges: impl IntoIterator<Item = (N, N, W)>) -> DiGraph<N, W> {
    let mut graph = DiGraph::new();
    let mut nodes = BTreeMap::new();
    for (from, to, weight) in edges {
        let [from, to] =
            [from, to].map(|at| *nodes.entry(at).or_insert_with(|| graph.add_node(at)));
        graph.add_edge(from, to, weight);
    }
    graph
}

/// Whether `(before, after)` constraints contain a cycle, so that no total order satisfies them.
pub(crate) fn has_cycle<N: Copy + Ord>(edges: impl IntoIterator<Item = (N, N)>) -> bool {
    let edges = edges.into_iter().map(|(from, to)| (from, to, ()));
    // Unlike `is_cyclic_directed`, `toposort` does not recurse, and witnesses can be long.
    toposort(&digraph(edges), None).is_err()
}

impl Edge {
    /// Whether the edge's target completed before its source was invoked.
    pub fn contradicts_real_time(&self, history: &History) -> bool {
        let end = match history.call_at(self.to) {
            Some(call) if call.outcome() == Outcome::Info => None,
            call => call.and_then(Call::completion).or(Some(self.to)),
        };
        history.get(self.from).is_some() && end.is_some_and(|end| end < self.from)
    }
}

impl Anomaly {
    /// The witness as a graph. Node weights are history positions, and edge `i` is `self.edges[i]`.
    pub fn graph(&self) -> DiGraph<Position, &Edge> {
        digraph(self.edges.iter().map(|edge| (edge.from, edge.to, edge)))
    }

    /// Whether the witness's edges contain a cycle.
    pub fn has_cycle(&self) -> bool {
        has_cycle(self.edges.iter().map(|edge| (edge.from, edge.to)))
    }

    /// For each edge, whether a report should mark it as the contradiction.
    ///
    /// Dead ends and edges that contradict real time are marked. If there are none, the least
    /// directly observed edges on a cycle are: inferred ones, else reads, else timing.
    pub fn contradictory_edges(&self, history: &History) -> Vec<bool> {
        let is_direct =
            |edge: &Edge| edge.kind == EdgeKind::DeadEnd || edge.contradicts_real_time(history);
        let direct: Vec<bool> = self.edges.iter().map(is_direct).collect();
        if direct.contains(&true) {
            return direct;
        }
        let graph = self.graph();
        let mut component = BTreeMap::new();
        for (number, members) in kosaraju_scc(&graph).into_iter().enumerate() {
            component.extend(members.into_iter().map(|node| (graph[node], number)));
        }
        let rank = |edge: &Edge| {
            (component[&edge.from] == component[&edge.to]).then_some(match edge.kind {
                EdgeKind::RealTime | EdgeKind::Process => 0,
                EdgeKind::WriteRead => 1,
                _ => 2,
            })
        };
        let highest = self.edges.iter().filter_map(rank).max();
        self.edges.iter().map(|edge| highest.is_some() && rank(edge) == highest).collect()
    }

    /// Positions of the operations whose results are impossible, where the witness singles them
    /// out: those that fit no order, and those that observed a stale or future value.
    pub fn offending_ops(&self, history: &History) -> BTreeSet<Position> {
        if let ([only], []) = (&self.witness[..], &self.edges[..]) {
            return [*only].into();
        }
        let offending = self.edges.iter().filter_map(|edge| match edge.kind {
            EdgeKind::DeadEnd => Some(edge.to),
            _ if !edge.contradicts_real_time(history) => None,
            EdgeKind::WriteRead => Some(edge.to),
            _ => Some(edge.from),
        });
        offending.collect()
    }

    /// Positions of the `max` operations that matter most to the witness, in history order.
    pub fn most_relevant_ops(&self, history: &History, max: usize) -> Vec<Position> {
        let contradictory = self.contradictory_edges(history);
        let ends = |marked: bool| {
            let edges = self.edges.iter().zip(&contradictory).filter(move |(_, is)| **is == marked);
            edges.flat_map(|(edge, _)| [edge.from, edge.to])
        };
        let all = self.offending_ops(history).into_iter().chain(ends(true)).chain(ends(false));
        let mut seen = BTreeSet::new();
        let mut positions: Vec<Position> = all
            .chain(self.witness.iter().copied())
            .filter(|&at| history.get(at).is_some() && seen.insert(at))
            .take(max)
            .collect();
        positions.sort_unstable();
        positions
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::{Header, Op, OpType, Process, Value};

    use super::*;

    #[test]
    fn only_closed_paths_are_cycles() {
        let edge = |(from, to)| (Position::new(from), Position::new(to));
        assert!(has_cycle([(4, 9), (9, 2), (2, 4)].map(edge)));
        assert!(!has_cycle([(4, 9), (9, 2), (4, 2)].map(edge)));
    }

    #[test]
    fn a_truncated_witness_keeps_its_offending_operations() {
        let call = |process| {
            let op = |kind| Op::new(kind, Process::Client(process), "read", Value::Nil);
            [op(OpType::Invoke), op(OpType::Ok)]
        };
        let ops: Vec<Op> = (0..100).flat_map(call).collect();
        let history = History::from_ops(Header::default(), &ops);
        let kind = EdgeKind::DeadEnd;
        let anomaly = Anomaly {
            kind: "stale-read".into(),
            key: None,
            summary: String::new(),
            sentences: Vec::new(),
            witness: (0..200).step_by(2).map(Position::new).collect(),
            edges: vec![Edge {
                from: Position::new(190),
                to: Position::new(194),
                kind,
                because: String::new(),
            }],
        };
        assert_eq!(anomaly.most_relevant_ops(&history, 3), [0, 190, 194].map(Position::new));
        assert_eq!(anomaly.offending_ops(&history), [Position::new(194)].into());
    }
}
