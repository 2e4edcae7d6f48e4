//! Searching for a serial or snapshot order that explains all reads.
//!
//! An acyclic dependency graph is not enough where version orders are unknown. If T1 writes 1 and
//! T2 writes 2 to both `x` and `y`, and T3 reads `x = 1, y = 2`, the graph has only two wr edges.
//! Yet whichever writer is second overwrites a value that T3 read.
//!
//! In a serial order each transaction is one event. In a snapshot order it has a start and a
//! commit: reads see the last commit before the start, and writers of the same key do not overlap
//! (PROOFS.md, S1 to S4). Deciding either is NP-complete, so there are two searches:
//!
//! - [`linear_extension`] is fast, but only finds orders that respect real time. Most stores
//!   produce those even if they do not promise to, so it is tried first at every level.
//! - [`polygraph`] is complete, but can take exponential time.

mod linear_extension;
mod polygraph;

use deposed_history::Position;

use self::linear_extension::Extension;
use self::polygraph::{Choice, Polygraph, Ranks};
use super::dependencies::events::Events;
use super::dependencies::facts::{Facts, KeyFacts};
use super::dependencies::timing::OrderKind;
use super::txns::TxnId;
use crate::graph::{Graph, Node, NodeRange, Relations};
use crate::{Budget, Exhausted};

/// The kind of order to search for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// Transactions run one at a time.
    Serial,
    /// Transactions read from a snapshot, and the first committer wins.
    Snapshot,
    /// Like `Serial`, but only reads of keys that the transaction also writes must be current.
    Cursor,
}

/// The number of intervening writers that one read turns into choices at a time.
const INTERVENING_MAX: usize = 32;

/// The share of the remaining time for trying a serial order in place of a snapshot order.
const SHARE_OF_SERIAL: f64 = 0.2;

/// Whether an order exists that explains all reads and includes `order`.
pub(crate) fn exists(
    facts: &Facts,
    isolation: Isolation,
    order: OrderKind,
    budget: &Budget,
) -> Result<bool, Exhausted> {
    if isolation == Isolation::Cursor {
        return exists(&facts.for_cursor_stability(), Isolation::Serial, order, budget);
    }
    let in_real_time = match order {
        // Replicas often serve read-only transactions from an older state (PROOFS.md, S12).
        OrderKind::Data => exists_in_real_time(&facts.with_lagging_reads(), isolation, budget),
        OrderKind::Process | OrderKind::RealTime => exists_in_real_time(facts, isolation, budget),
    };
    match in_real_time? {
        Some(true) => Ok(true),
        Some(false) if order == OrderKind::RealTime => Ok(false),
        _ => {
            let events = EventGraph::new(facts, isolation, order);
            let solver =
                Polygraph::new(events.graph.clone(), |event| events.likely_position(event), budget);
            solver.solve(|ranks| events.violated_choices(ranks))
        }
    }
}

/// Returns a serial order that respects real time and explains all reads, if the fast search finds one.
pub(crate) fn in_real_time(facts: &Facts, budget: &Budget) -> Option<Vec<TxnId>> {
    let events = EventGraph::new(facts, Isolation::Serial, OrderKind::RealTime);
    let Ok(Extension::Found(mut order)) = linear_extension::find(&events, budget) else {
        return None;
    };
    order.retain(|&node| events.graph.is_primary(node));
    Some(order.into_iter().map(TxnId::from_node).collect())
}

/// Whether a serial or snapshot order exists that respects real time. Returns `None`
/// instead of searching for long.
fn exists_in_real_time(
    facts: &Facts,
    isolation: Isolation,
    budget: &Budget,
) -> Result<Option<bool>, Exhausted> {
    let search = |isolation, budget: &Budget| -> Result<Option<bool>, Exhausted> {
        let events = EventGraph::new(facts, isolation, OrderKind::RealTime);
        Ok(match linear_extension::find(&events, budget)? {
            Extension::Found(_) => Some(true),
            Extension::Impossible => Some(false),
            Extension::GaveUp => None,
        })
    };
    // A serial order is also a snapshot order, and is much faster to find.
    let is_serial = || search(Isolation::Serial, &budget.share(SHARE_OF_SERIAL)) == Ok(Some(true));
    if isolation != Isolation::Serial && is_serial() {
        return Ok(Some(true));
    }
    search(isolation, budget)
}

/// The event that a node of an [`EventGraph`] stands for.
#[derive(Debug, Clone, Copy)]
enum Event {
    Start(TxnId),
    /// In a serial order, this is also the start.
    Commit(TxnId),
    Auxiliary,
}

/// The events to be ordered, with the edges that hold under every version order.
struct EventGraph<'f> {
    facts: &'f Facts,
    graph: Graph,
    /// The start events, unless the order is serial.
    starts: Option<NodeRange<TxnId>>,
}

impl<'f> EventGraph<'f> {
    fn new(facts: &'f Facts, isolation: Isolation, order: OrderKind) -> Self {
        let graph = facts.graph(order);
        if isolation == Isolation::Serial {
            return Self { facts, graph, starts: None };
        }
        let Events { graph, starts } = Events::new(&graph, Relations::ALL);
        Self { facts, graph, starts: Some(starts) }
    }

    /// The event at which a transaction reads. It writes at its own node.
    fn start(&self, txn: TxnId) -> Node {
        self.starts.map_or(txn.into(), |starts| starts.node(txn))
    }

    fn event(&self, node: Node) -> Event {
        match self.starts.and_then(|starts| starts.id(node)) {
            Some(txn) => Event::Start(txn),
            None if self.graph.is_primary(node) => Event::Commit(TxnId::from_node(node)),
            None => Event::Auxiliary,
        }
    }

    /// A guess at when an event happened. Both searches try earlier events first.
    fn likely_position(&self, node: Node) -> Position {
        match self.event(node) {
            Event::Start(txn) => self.facts.spans[txn].invocation,
            Event::Commit(txn) => self.facts.spans[txn].likely_commit(),
            Event::Auxiliary => Position::FIRST,
        }
    }

    /// The ways to repair a topological order of the graph. There are none if it is valid.
    fn violated_choices(&self, ranks: &Ranks) -> Vec<Choice> {
        let start = |txn| self.start(txn);
        let commit = Node::from;
        let mut choices = Vec::new();
        let mut writers = Vec::new();
        for KeyFacts { unordered, reads, .. } in self.facts.by_key() {
            unordered.clone_into(&mut writers);
            writers.sort_unstable_by_key(|&writer| ranks[commit(writer)]);
            // Of two writers that overlap, one must come first.
            for (&a, &b) in writers.iter().zip(writers.iter().skip(1)) {
                if ranks[start(b)] < ranks[commit(a)] {
                    choices.push(Choice {
                        likely: (commit(a), start(b)),
                        other: (commit(b), start(a)),
                    });
                }
            }
            // A writer between a version and its reader must move after the one or before the
            // other.
            for (source, reader) in
                reads.iter().filter_map(|read| Some((read.writer?, read.reader)))
            {
                let at =
                    writers.binary_search_by_key(&ranks[commit(source)], |&w| ranks[commit(w)]);
                let later = at.map_or(&[][..], |at| &writers[at + 1..]).iter().copied();
                let intervening = later.take_while(|&w| ranks[commit(w)] < ranks[start(reader)]);
                choices.extend(intervening.take(INTERVENING_MAX).map(|writer| Choice {
                    likely: (start(reader), commit(writer)),
                    other: (commit(writer), start(source)),
                }));
            }
        }
        choices
    }
}

/// Shrinks facts that have no valid order to those of a few transactions, none of which can be left
/// out. Bisection finds a short window of the history, and delta debugging thins it out.
pub(crate) fn minimal_core(
    facts: &Facts,
    isolation: Isolation,
    order: OrderKind,
    budget: &Budget,
) -> Result<Facts, Exhausted> {
    let has_order =
        |facts: &Facts, kept: &[TxnId]| exists(&facts.restrict(kept), isolation, order, budget);
    let all = Vec::from_iter(TxnId::range(facts.spans.len()));
    let end = shortest_failing(all.len(), |length| has_order(facts, &all[..length]))?;
    let length = shortest_failing(end, |length| has_order(facts, &all[end - length..end]))?;
    let window = facts.restrict(&all[end - length..end]);

    let mut kept: Vec<TxnId> = TxnId::range(length).collect();
    let mut chunk = length.div_ceil(2);
    while chunk > 0 {
        let mut at = 0;
        let count_before = kept.len();
        while at < kept.len() {
            let without = [&kept[..at], &kept[kept.len().min(at + chunk)..]].concat();
            if has_order(&window, &without)? { at += chunk } else { kept = without }
        }
        // Repeat the last pass until it removes nothing.
        if chunk > 1 || kept.len() == count_before {
            chunk /= 2;
        }
    }
    Ok(window.restrict(&kept))
}

/// The least length that does not pass a test, given that 0 does and `failing` does not.
fn shortest_failing(
    mut failing: usize,
    passes: impl Fn(usize) -> Result<bool, Exhausted>,
) -> Result<usize, Exhausted> {
    let mut passing = 0;
    while passing + 1 < failing {
        let middle = passing.midpoint(failing);
        if passes(middle)? { passing = middle } else { failing = middle }
    }
    Ok(failing)
}
