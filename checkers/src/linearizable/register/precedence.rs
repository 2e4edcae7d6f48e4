//! The precedence graph, which decides a register whose values are written only once.
//!
//! Each operation is a node, and an edge says that one must take effect before another:
//!
//! | edge | from | to |
//! |---|---|---|
//! | real time | an operation | each that was invoked after it returned |
//! | wr | a write | the operations that saw its value |
//! | rw | a read | the write of the next value |
//! | ww | a write | the write of the next value |
//!
//! A topological order of this graph is a linearization, and with a cycle there is none.
//!
//! ```text
//! |- write 1 -|  |- write 2 -|  |- read 1 -|        write 2 --real time--> read 1 --rw--> write 2
//! ```
//!
//! That needs the order of the values. A cas names the value that it replaced, and so links values
//! into a *chain*. Between chains, [one order](Clusters::chains_in_order) works if any does. Its edges
//! are marked as a [guess](Relation::Guess), since a proof must justify them.
//!
//! This follows Gibbons and Korach, "Testing shared memories" (SIAM J. Comput., 1997), extended to
//! cas, failed cas and indeterminate operations. `PROOFS.md` proves lemmas R1 to R6.

use super::clusters::Clusters;
use super::failed_cas::{failed_without_change, with_failed_cas};
use super::operation::{OpId, Operation, RegisterHistory, ValueId};
use crate::graph::{Graph, Node, Relation};
use crate::linearizable::time::Time;

/// The result of checking a register by its precedence graph.
pub(crate) enum GraphOutcome {
    /// A linearization.
    Linearizable(Vec<OpId>),
    Violation(Violation),
    /// A relevant value may have been written twice, or a failed cas could not be placed.
    Undecided,
}

/// A reason that no linearization exists.
pub(crate) enum Violation {
    /// `observer` saw a value that was never written.
    Unwritten { observer: OpId },
    /// `observer` returned before any write of its value was invoked. This also applies when values
    /// repeat.
    NotYetWritten { observer: OpId },
    /// Two cas operations replaced the same value, so the values have no order.
    Fork { first: OpId, second: OpId },
    /// A cas failed, although its expected value was there at `before`, or from the start, and still at `after`.
    Unchanged { before: Option<OpId>, failed: OpId, after: OpId },
    /// The precedence graph, which has a cycle. Its primary nodes are the operations.
    Cycle(Graph),
}

/// Decides one register by its precedence graph, if it has one.
pub(crate) fn check_precedence(register: &RegisterHistory) -> GraphOutcome {
    let Some(clusters) = Clusters::new(register) else {
        return not_yet_written(register).map_or(GraphOutcome::Undecided, GraphOutcome::Violation);
    };
    if let Some(violation) = unwritten_or_forked(register, &clusters) {
        return GraphOutcome::Violation(violation);
    }
    let graph = precedence_graph(register, &clusters);
    let Some(order) = graph.topological_order() else {
        return GraphOutcome::Violation(Violation::Cycle(graph));
    };
    let order = order.into_iter().map(OpId::from);
    let order = order.filter(|&op| clusters.value_of(op, &register.ops[op]).is_some());
    match with_failed_cas(register, order) {
        Some(order) => GraphOutcome::Linearizable(order),
        None => failed_without_change(register, &clusters)
            .map_or(GraphOutcome::Undecided, GraphOutcome::Violation),
    }
}

fn precedence_graph(register: &RegisterHistory, clusters: &Clusters) -> Graph {
    // For the last value of each chain, the write that begins the next chain.
    let mut next_chain = register.per_value(None);
    for pair in clusters.chains_in_order().windows(2) {
        let last = clusters.chain(pair[0]).last().unwrap_or(pair[0]);
        next_chain[last] = clusters[pair[1]].writer;
    }
    let mut graph = Graph::new(register.ops.len());
    for (id, op, value) in clusters.members(register) {
        if let Some(writer) = op.action.observed().and_then(|seen| clusters[seen].writer) {
            graph.add_edge(writer, id, Relation::Wr);
        }
        if let Some(write) = next_chain[value] {
            graph.add_edge(id, write, Relation::Guess);
        } else if let Some(cas) = clusters.replacing_cas(value).filter(|_| op.action.is_read()) {
            graph.add_edge(id, cas, Relation::Rw);
        }
    }
    let intervals = clusters.members(register);
    let intervals = intervals.map(|(id, op, _)| (Node::from(id), op.invoked, op.returned));
    graph.add_order(Relation::Order, intervals);
    graph
}

/// Finds an operation that returned before any write of its value was invoked (R6).
fn not_yet_written(register: &RegisterHistory) -> Option<Violation> {
    let mut first_write = register.per_value(Time::NEVER);
    first_write[ValueId::INITIAL] = Time::START;
    for op in register.ops.iter() {
        if let Some(value) = op.action.written() {
            first_write[value] = first_write[value].min(op.invoked);
        }
    }
    let is_early =
        |op: &Operation| op.action.observed().is_some_and(|value| first_write[value] > op.returned);
    let (observer, _) = register.ops.iter_enumerated().find(|(_, op)| is_early(op))?;
    Some(Violation::NotYetWritten { observer })
}

/// Finds an observed value that nobody wrote, or that more than one cas replaced (R2).
fn unwritten_or_forked(register: &RegisterHistory, clusters: &Clusters) -> Option<Violation> {
    clusters.members(register).find_map(|(observer, op, _)| {
        let seen = op.action.observed()?;
        if seen != ValueId::INITIAL && clusters[seen].writer.is_none() {
            return Some(Violation::Unwritten { observer });
        }
        let first = clusters.replacing_cas(seen).filter(|_| op.action.is_cas())?;
        (first != observer).then_some(Violation::Fork { first, second: observer })
    })
}
