//! The long-fork checker: readers must not observe independent writes in contradictory orders.
//!
//! Snapshot isolation forbids long forks, while parallel snapshot isolation allows them. Each key
//! is written once. The checker builds a graph with edges from each write to the reads that saw it,
//! and from each read to the writes it missed. A cycle is a fork; without one, any topological
//! order explains all reads.

use deposed_history::{History, Outcome, ValueRef};
use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::json;

use super::dependencies::cycles::{self, Cycle, Cycles};
use super::witness::explain::Explainer;
use crate::budget::{Reservation, ReservedVec};
use crate::graph::{Graph, Rel, Stop};
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{Analysis, Anomaly, Budget, Checker, Edge, EdgeKind, Exhausted, Undecided};

/// The maximum number of reasons reported for an undecided history.
const SHOWN_MAX: usize = 8;

/// Checks transactions that write one key, `[["w", key, value]]`, or read a group of keys, `[["r",
/// key, value], ...]`, as in Jepsen's `long-fork` workload.
#[derive(Debug, Clone, Copy, Default)]
pub struct LongFork;

/// A node of the graph.
enum Node<'h> {
    /// The write of a key.
    Write {
        key: ValueRef<'h>,
        /// The writer's invocation position, if known.
        writer: Option<u32>,
        /// The value written, if known.
        value: Option<ValueRef<'h>>,
    },
    /// A read, identified by its invocation position.
    Read(u32),
}

impl Checker for LongFork {
    fn name(&self) -> &str {
        "long-fork"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        with_prefix(
            history,
            "contain no long fork",
            PrefixViolation::Final,
            budget,
            |history, budget| self.analyze(history, budget),
        )
    }
}

impl LongFork {
    fn analyze(&self, history: &History, budget: &Budget) -> Checked {
        let mut reads = Reads::new(history, budget);
        let cycles = reads.collect().and_then(|()| reads.cycles());
        let Reads { nodes, keys, reads, removed, mut undecided, .. } = reads;
        let cycles = cycles.unwrap_or_else(|stop| {
            undecided
                .push(Undecided::whole(history, format!("{stop} before all reads were compared")));
            Cycles::default()
        });
        if reads == 0 && undecided.is_empty() {
            undecided.push(Undecided::untested(history, "no read of a group succeeded"));
        }
        let forks: u64 = cycles.counts.values().sum();
        let anomalies = cycles.shown.iter().map(|cycle| fork(history, &nodes, cycle)).collect();
        let keys = keys.len();
        let analysis = Analysis {
            details: json!({ "forks": forks, "keys": keys, "reads": reads }),
            anomaly_count: forks,
            ..Analysis::from_findings(
                self.name(),
                format!("{reads} reads, {keys} keys, {forks} forks"),
                anomalies,
                undecided,
            )
        }
        .verified(history, budget, |anomaly| is_fork(history, anomaly));
        Checked { analysis, unknown: removed }
    }
}

/// The memory used per operation, excluding edges.
const BYTES_PER_CALL: u64 = 2 * (size_of::<Node<'_>>() + size_of::<(ValueRef<'_>, u32)>()) as u64;

/// The graph under construction.
struct Reads<'h, 'b> {
    history: &'h History,
    budget: &'b Budget,
    nodes: Vec<Node<'h>>,
    edges: ReservedVec<(u32, u32, Rel)>,
    /// The reservation for `nodes` and `keys`.
    memory: Reservation,
    /// The node of each key.
    keys: FxHashMap<ValueRef<'h>, u32>,
    reads: u64,
    /// The first operation that may have deleted a value.
    removed: Option<u32>,
    undecided: Vec<Undecided>,
}

impl<'h, 'b> Reads<'h, 'b> {
    fn new(history: &'h History, budget: &'b Budget) -> Self {
        Self {
            history,
            budget,
            nodes: Vec::new(),
            edges: ReservedVec::new(budget),
            memory: Reservation::new(budget),
            keys: FxHashMap::default(),
            reads: 0,
            removed: None,
            undecided: Vec::new(),
        }
    }

    fn collect(&mut self) -> Result<(), Stop> {
        let history = self.history;
        self.memory.hold(BYTES_PER_CALL * history.calls().len() as u64)?;
        for call in self.budget.pace(history.calls()) {
            let call = call?;
            let invoked = history.op(call.invoke).value();
            let completed =
                call.complete().map(|at| history.op(at).value()).filter(|v| !v.is_nil());
            let is_ok = call.outcome() == Outcome::Ok;
            let value = if is_ok { completed.unwrap_or(invoked) } else { invoked };
            if self.removed.is_none() && call.outcome() != Outcome::Fail && may_remove(value) {
                self.removed = Some(call.invoke);
            }
            if let Some(mops) = all(value, "r") {
                if is_ok {
                    self.read(call.invoke, &mops)?;
                }
            } else if let Some(&[(key, value)]) = all(value, "w").as_deref() {
                if call.outcome() != Outcome::Fail {
                    self.write(call.invoke, key, value);
                }
            } else {
                let index = self.index(call.invoke);
                self.open(
                    call.invoke,
                    format!("op {index} neither writes one key nor reads a group: {value}"),
                );
            }
        }
        Ok(())
    }

    /// The cycles of the graph.
    fn cycles(&mut self) -> Result<Cycles, Stop> {
        let nodes = self.nodes.len();
        let graph = Graph::build(self.budget, |edges| {
            edges.extend(self.edges.iter().copied());
            nodes as u32
        })?;
        cycles::of_data(&graph, nodes as u32, self.budget)
    }

    fn read(
        &mut self,
        invoke: u32,
        mops: &[(ValueRef<'h>, ValueRef<'h>)],
    ) -> Result<(), Exhausted> {
        self.reads += 1;
        let read = self.nodes.len() as u32;
        self.nodes.push(Node::Read(invoke));
        for &(key, value) in mops {
            let write = self.node_of(key);
            if value.is_nil() {
                self.edges.push((read, write, Rel::RW))?;
            } else {
                self.see(invoke, write, value);
                self.edges.push((write, read, Rel::WR))?;
            }
        }
        Ok(())
    }

    fn write(&mut self, invoke: u32, key: ValueRef<'h>, value: ValueRef<'h>) {
        let node = self.node_of(key);
        self.see(invoke, node, value);
        if let Node::Write { writer, .. } = &mut self.nodes[node as usize]
            && let Some(before) = writer.replace(invoke)
        {
            let (before, index) = (self.index(before), self.index(invoke));
            self.open(
                invoke,
                format!(
                    "ops {before} and {index} both write key {key}: each key must be written once"
                ),
            );
        }
    }

    fn node_of(&mut self, key: ValueRef<'h>) -> u32 {
        *self.keys.entry(key).or_insert_with(|| {
            self.nodes.push(Node::Write { key, writer: None, value: None });
            self.nodes.len() as u32 - 1
        })
    }

    /// Records that an operation wrote or read a value, which must be the key's only one.
    fn see(&mut self, invoke: u32, write: u32, seen: ValueRef<'h>) {
        if let Node::Write { key, value, .. } = &mut self.nodes[write as usize] {
            let (key, value) = (*key, *value.get_or_insert(seen));
            if value != seen {
                let index = self.index(invoke);
                self.open(invoke, format!(
                    "op {index} says that key {key} is {seen}, another one that it is {value}: each \
                     key must be written once"
                ));
            }
        }
    }

    fn index(&self, position: u32) -> u64 {
        self.history.op(position).index()
    }

    /// Marks the history as undecided from an operation onwards.
    fn open(&mut self, invoke: u32, reason: String) {
        if self.undecided.len() < SHOWN_MAX {
            self.undecided.push(Undecided::since(self.history, invoke, reason));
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
fn all<'h>(txn: ValueRef<'h>, f: &str) -> Option<Vec<(ValueRef<'h>, ValueRef<'h>)>> {
    let of = |mop: ValueRef<'h>| {
        let parts = mop.as_list()?;
        let (is, key) = (parts.get(0)?.as_str()? == f, parts.get(1)?);
        is.then(|| (key, parts.get(2).unwrap_or(ValueRef::Nil)))
    };
    txn.as_list()?.iter().map(of).collect::<Option<Vec<_>>>().filter(|mops| !mops.is_empty())
}

/// Explains a cycle of alternating writes and reads.
fn fork(history: &History, nodes: &[Node<'_>], cycle: &Cycle) -> Anomaly {
    let length = cycle.steps.len();
    let node = |at: usize| &nodes[cycle.steps[at % length].0 as usize];
    let key = |at: usize| match node(at) {
        Node::Write { key, .. } => key.to_string(),
        Node::Read(_) => String::new(),
    };
    let calls = cycle.steps.iter().filter_map(|&(node, _)| match &nodes[node as usize] {
        Node::Write { writer, .. } => *writer,
        Node::Read(invoke) => Some(*invoke),
    });
    let mut witness: Vec<u32> = calls.collect();
    witness.sort_unstable();
    let explainer = Explainer::of(history, &witness);
    let mut sentences: Vec<String> =
        witness.iter().map(|&txn| explainer.introduction(txn)).collect();
    let (mut readers, mut written, mut edges) = (Vec::new(), Vec::new(), Vec::new());
    for at in 0..length {
        let &Node::Read(invoke) = node(at) else { continue };
        let (op, reader) = (history.op(invoke), explainer.name(invoke));
        let (seen, missed) = (key(at + length - 1), key(at + 1));
        if let &Node::Write { writer: Some(from), .. } = node(at + length - 1) {
            let because = format!("{reader} saw {seen}, which {} wrote", explainer.name(from));
            edges.push(Edge { from, to: invoke, kind: EdgeKind::WriteRead, because });
        }
        if let &Node::Write { writer: Some(to), .. } = node(at + 1) {
            let because =
                format!("{reader} did not see {missed}, which {} wrote", explainer.name(to));
            edges.push(Edge { from: invoke, to, kind: EdgeKind::ReadWrite, because });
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
    let (readers, written) = (readers.join(" and "), written.join(" and "));
    Anomaly {
        kind: "long-fork".into(),
        key: None,
        summary: format!("{readers} saw the writes of {written} in {order}"),
        sentences,
        witness,
        edges,
    }
}

/// Verifies, independently of the graph, that no order of writes explains a witness's reads.
pub(super) fn is_fork(history: &History, anomaly: &Anomaly) -> bool {
    let calls = anomaly.witness.iter().map(|&at| {
        let call = history.call_at(at)?;
        let op = history.op(call.complete().unwrap_or(at));
        let txn = if op.value().is_nil() { history.op(at).value() } else { op.value() };
        Some((call.outcome() == Outcome::Ok, txn))
    });
    let Some(calls) = calls.collect::<Option<Vec<_>>>() else { return false };
    let reads = calls.into_iter().filter_map(|(is_ok, txn)| all(txn, "r").filter(|_| is_ok));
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
