//! The long-fork checker: readers must not observe independent writes in contradictory orders.
//!
//! Snapshot isolation forbids long forks, while parallel snapshot isolation allows them. Each key
//! is written once. The checker builds a graph with edges from each write to the reads that saw it,
//! and from each read to the writes it missed. A cycle is a fork; without one, any topological
//! order explains all reads. If one reader sees `x` but not `y`, and another `y` but not `x`, the
//! cycle is `w(x) -> first reader -> w(y) -> second reader -> w(x)`.

use deposed_history::{History, Outcome, Position, ValueRef};
use index_vec::IndexVec;
use rustc_hash::{FxHashMap, FxHashSet};

use super::dependencies::cycles::{Cycle, Cycles, find_cycles};
use super::dependencies::timing::OrderKind;
use super::txns::Spans;
use super::witness::explain::Explainer;
use crate::graph::{Graph, Node, Relation};
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{Analysis, Anomaly, Budget, Checker, Edge, EdgeKind, Exhausted, Undecided};

/// The maximum number of reasons reported for an undecided history.
const SHOWN_MAX: usize = 8;

/// Checks transactions that write one key, `[["w", key, value]]`, or read a group of keys, `[["r",
/// key, value], ...]`, as in Jepsen's `long-fork` workload.
#[derive(Debug, Clone, Copy, Default)]
pub struct LongFork;

/// The access that a node of the graph stands for.
enum Access<'h> {
    /// The write of a key.
    Write {
        key: ValueRef<'h>,
        /// The writer's invocation position, if known.
        writer: Option<Position>,
        /// The value written, if known.
        value: Option<ValueRef<'h>>,
    },
    /// A read, identified by its invocation position.
    Read(Position),
}

impl Checker for LongFork {
    fn name(&self) -> &str {
        "long-fork"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        with_prefix(history, PrefixViolation::Final, |history| self.analyze(history, budget))
    }
}

impl LongFork {
    fn analyze(&self, history: &History, budget: &Budget) -> Checked {
        let mut graph = ForkGraph::new(history);
        graph.add_calls();
        let cycles = graph.cycles(budget);
        let ForkGraph { nodes, keys, reads, removed, mut undecided, .. } = graph;
        let cycles = cycles.unwrap_or_else(|stop| {
            undecided
                .push(Undecided::whole(history, format!("{stop} before all reads were compared")));
            Cycles::default()
        });
        if reads == 0 && undecided.is_empty() {
            undecided.push(Undecided::untested(history, "no read of a group succeeded"));
        }
        let forks: u64 = cycles.counts.values().sum();
        let anomalies =
            cycles.shown.iter().map(|cycle| explain_fork(history, &nodes, cycle)).collect();
        let keys = keys.len();
        let summary = format!("{reads} reads, {keys} keys, {forks} forks");
        let analysis = Analysis::from_findings(self.name(), summary, anomalies, undecided)
            .counting(forks)
            .verified(history, budget, |anomaly| is_fork(history, anomaly));
        Checked { analysis, unknown: removed }
    }
}

/// The graph under construction.
struct ForkGraph<'h> {
    history: &'h History,
    nodes: IndexVec<Node, Access<'h>>,
    edges: Vec<(Node, Node, Relation)>,
    /// The node of each key.
    keys: FxHashMap<ValueRef<'h>, Node>,
    reads: u64,
    /// The first operation that may have deleted a value.
    removed: Option<Position>,
    undecided: Vec<Undecided>,
}

impl<'h> ForkGraph<'h> {
    fn new(history: &'h History) -> Self {
        Self {
            history,
            nodes: IndexVec::default(),
            edges: Vec::new(),
            keys: FxHashMap::default(),
            reads: 0,
            removed: None,
            undecided: Vec::new(),
        }
    }

    fn add_calls(&mut self) {
        let history = self.history;
        for call in history.calls() {
            let invoked = history.op(call.invocation()).value();
            let completed =
                call.completion().map(|at| history.op(at).value()).filter(|v| !v.is_nil());
            let is_ok = call.outcome() == Outcome::Ok;
            let value = if is_ok { completed.unwrap_or(invoked) } else { invoked };
            if self.removed.is_none() && call.outcome() != Outcome::Fail && may_remove(value) {
                self.removed = Some(call.invocation());
            }
            if let Some(mops) = uniform_mops(value, "r") {
                if is_ok {
                    self.add_read(call.invocation(), &mops);
                }
            } else if let Some(&[(key, value)]) = uniform_mops(value, "w").as_deref() {
                if call.outcome() != Outcome::Fail {
                    self.add_write(call.invocation(), key, value);
                }
            } else {
                let index = self.index(call.invocation());
                self.leave_open(
                    call.invocation(),
                    format!("op {index} neither writes one key nor reads a group: {value}"),
                );
            }
        }
    }

    /// The cycles of the graph.
    fn cycles(&self, budget: &Budget) -> Result<Cycles, Exhausted> {
        let mut graph = Graph::new(self.nodes.len());
        for &(from, to, relation) in self.edges.iter() {
            graph.add_edge(from, to, relation);
        }
        find_cycles(&graph, OrderKind::Data, &Spans::new(), budget)
    }

    fn add_read(&mut self, invocation: Position, mops: &[(ValueRef<'h>, ValueRef<'h>)]) {
        self.reads += 1;
        let read = self.nodes.push(Access::Read(invocation));
        for &(key, value) in mops {
            let write = self.write_node(key);
            if value.is_nil() {
                self.edges.push((read, write, Relation::Rw));
            } else {
                self.record_value(invocation, write, value);
                self.edges.push((write, read, Relation::Wr));
            }
        }
    }

    fn add_write(&mut self, invocation: Position, key: ValueRef<'h>, value: ValueRef<'h>) {
        let node = self.write_node(key);
        self.record_value(invocation, node, value);
        if let Access::Write { writer, .. } = &mut self.nodes[node]
            && let Some(before) = writer.replace(invocation)
        {
            let before = self.index(before);
            let index = self.index(invocation);
            self.leave_open(
                invocation,
                format!(
                    "ops {before} and {index} both write key {key}: each key must be written once"
                ),
            );
        }
    }

    /// The node of the write of a key.
    fn write_node(&mut self, key: ValueRef<'h>) -> Node {
        *self
            .keys
            .entry(key)
            .or_insert_with(|| self.nodes.push(Access::Write { key, writer: None, value: None }))
    }

    /// Records that an operation wrote or read a value, which must be the key's only one.
    fn record_value(&mut self, invocation: Position, write: Node, seen: ValueRef<'h>) {
        if let Access::Write { key, value, .. } = &mut self.nodes[write] {
            let key = *key;
            let value = *value.get_or_insert(seen);
            if value != seen {
                let index = self.index(invocation);
                self.leave_open(invocation, format!(
                    "op {index} says that key {key} is {seen}, another one that it is {value}: each \
                     key must be written once"
                ));
            }
        }
    }

    fn index(&self, position: Position) -> u64 {
        self.history.op(position).index()
    }

    /// Marks the history as undecided from an operation onwards.
    fn leave_open(&mut self, invocation: Position, reason: String) {
        if self.undecided.len() < SHOWN_MAX {
            self.undecided.push(Undecided::since(self.history, invocation, reason));
        }
    }
}

/// Whether a transaction may delete a value, by writing nil or through an unknown micro-operation.
fn may_remove(txn: ValueRef<'_>) -> bool {
    let keeps = |mop: ValueRef<'_>| {
        let parts = mop.as_list();
        let part = |at| parts.and_then(|parts| parts.get(at));
        match part(0).and_then(ValueRef::as_str) {
            Some("r") => true,
            Some("w") => part(2).is_some_and(|value| !value.is_nil()),
            _ => false,
        }
    };
    !txn.as_list().is_some_and(|mops| mops.iter().all(keeps))
}

/// The keys and values of a transaction in which every micro-operation has the same function.
fn uniform_mops<'h>(txn: ValueRef<'h>, f: &str) -> Option<Vec<(ValueRef<'h>, ValueRef<'h>)>> {
    let key_and_value = |mop: ValueRef<'h>| {
        let parts = mop.as_list()?;
        let has_function = parts.get(0)?.as_str()? == f;
        let key = parts.get(1)?;
        has_function.then(|| (key, parts.get(2).unwrap_or(ValueRef::Nil)))
    };
    txn.as_list()?
        .iter()
        .map(key_and_value)
        .collect::<Option<Vec<_>>>()
        .filter(|mops| !mops.is_empty())
}

/// Explains a cycle of alternating writes and reads.
fn explain_fork(history: &History, nodes: &IndexVec<Node, Access<'_>>, cycle: &Cycle) -> Anomaly {
    let length = cycle.edges.len();
    let node = |at: usize| &nodes[cycle.edges[at % length].from];
    let key = |at: usize| match node(at) {
        Access::Write { key, .. } => key.to_string(),
        Access::Read(_) => String::new(),
    };
    let calls = cycle.edges.iter().filter_map(|edge| match &nodes[edge.from] {
        Access::Write { writer, .. } => *writer,
        Access::Read(invocation) => Some(*invocation),
    });
    let mut witness: Vec<Position> = calls.collect();
    witness.sort_unstable();
    let explainer = Explainer::new(history, &witness);
    let mut sentences: Vec<String> =
        witness.iter().map(|&txn| explainer.introduction(txn)).collect();
    let mut readers = Vec::new();
    let mut written = Vec::new();
    let mut edges = Vec::new();
    for at in 0..length {
        let &Access::Read(invocation) = node(at) else { continue };
        let op = history.op(invocation);
        let reader = explainer.name(invocation);
        let seen = key(at + length - 1);
        let missed = key(at + 1);
        if let &Access::Write { writer: Some(from), .. } = node(at + length - 1) {
            let because = format!("{reader} saw {seen}, which {} wrote", explainer.name(from));
            edges.push(Edge { from, to: invocation, kind: EdgeKind::WriteRead, because });
        }
        if let &Access::Write { writer: Some(to), .. } = node(at + 1) {
            let because =
                format!("{reader} did not see {missed}, which {} wrote", explainer.name(to));
            edges.push(Edge { from: invocation, to, kind: EdgeKind::ReadWrite, because });
        }
        sentences.push(format!(
            "To {reader}, {seen} was written and {missed} was not, so {seen} was written first."
        ));
        readers.push(format!("process {} (op {})", op.process(), op.index()));
        written.push(missed);
    }
    if let Some(last) = sentences.last_mut() {
        last.push_str(" A contradiction!");
    }
    let order = if readers.len() > 2 { "orders that contradict" } else { "opposite orders" };
    let readers = readers.join(" and ");
    let written = written.join(" and ");
    let summary = format!("{readers} saw the writes of {written} in {order}");
    Anomaly { edges, ..Anomaly::new("long-fork".into(), summary, sentences, witness) }
}

/// Verifies, independently of the graph, that no order of writes explains a witness's reads.
pub(super) fn is_fork(history: &History, anomaly: &Anomaly) -> bool {
    let calls = anomaly.witness.iter().map(|&at| {
        let call = history.call_at(at)?;
        let op = history.op(call.completion().unwrap_or(at));
        let txn = if op.value().is_nil() { history.op(at).value() } else { op.value() };
        Some((call.outcome() == Outcome::Ok, txn))
    });
    let Some(calls) = calls.collect::<Option<Vec<_>>>() else { return false };
    let reads =
        calls.into_iter().filter_map(|(is_ok, txn)| uniform_mops(txn, "r").filter(|_| is_ok));
    // The keys of each read, and whether it saw them written.
    let reads: Vec<Vec<(ValueRef<'_>, bool)>> = reads
        .map(|mops| mops.into_iter().map(|(key, value)| (key, !value.is_nil())).collect())
        .collect();
    let mut left: FxHashSet<ValueRef<'_>> = reads.iter().flatten().map(|&(key, _)| key).collect();
    loop {
        let contradicts = |read: &Vec<(ValueRef<'_>, bool)>, key: ValueRef<'_>| {
            let saw_another = read.iter().any(|&(other, seen)| seen && left.contains(&other));
            saw_another && read.contains(&(key, false))
        };
        // A key can be written first unless some read missed it and saw another remaining key.
        let first =
            left.iter().copied().find(|&key| !reads.iter().any(|read| contradicts(read, key)));
        let Some(first) = first else { return !left.is_empty() };
        left.remove(&first);
    }
}
