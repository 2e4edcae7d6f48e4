//! Searching for a serial or snapshot order that explains all reads.
//!
//! In a serial order each transaction is one event. In a snapshot order it has a start and a
//! commit: reads see the last commit before the start, and writers of the same key do not overlap
//! (PROOFS.md, S1 to S4).

mod linear_extension;
pub(super) mod polygraph;

use self::linear_extension::Shape;
use self::polygraph::{Choice, Choices, Polygraph, Violated};
use super::dependencies::events::Events;
use super::dependencies::facts::{Facts, Read};
use super::dependencies::timing::OrderKind;
use crate::graph::{Graph, Rel, Rels, Stop};
use crate::interner::NONE;
use crate::{Budget, Exhausted};

/// The kind of order to search for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// Transactions run one at a time.
    Serial,
    /// Transactions read from a snapshot, and the first committer wins.
    Snapshot,
    /// Like `Snapshot`, but writers of the same key may overlap.
    Prefix,
    /// Like `Serial`, but only reads of keys that the transaction also writes must be current.
    Cursor,
    /// Like `Serial`, ignoring read-only transactions.
    Updates,
}

impl Isolation {
    /// Whether transactions have separate start and commit events.
    pub(crate) const fn has_snapshots(self) -> bool {
        matches!(self, Self::Snapshot | Self::Prefix)
    }
}

/// The number of intervening writers reported per read in one round.
const BETWEEN_MAX: usize = 32;

/// Rounds of greedy guessing before the real-time search starts.
const LIKELY_ROUNDS: usize = 4;

/// The conflict limit of a bounded search.
const CONFLICTS_MAX: usize = 100;

/// The share of the remaining time for [`exists_with_lagging_reads`].
const SHARE_OF_LAGGING_READS: f64 = 0.25;

/// Whether a valid order exists.
pub(crate) fn exists(
    facts: &Facts,
    isolation: Isolation,
    order: OrderKind,
    budget: &Budget,
) -> Result<bool, Stop> {
    search(facts, isolation, order, usize::MAX, budget)
}

/// Like [`exists`], but returns [`Stop::Conflicts`] instead of searching for long.
pub(crate) fn exists_bounded(
    facts: &Facts,
    isolation: Isolation,
    order: OrderKind,
    budget: &Budget,
) -> Result<bool, Stop> {
    search(facts, isolation, order, CONFLICTS_MAX, budget)
}

/// Whether an order exists in which only read-only transactions violate real time, as when
/// replicas serve them (PROOFS.md, S24). `false` proves nothing.
fn exists_with_lagging_reads(facts: &Facts, isolation: Isolation, budget: &Budget) -> bool {
    let Ok(facts) = facts.with_lagging_reads(budget) else { return false };
    let budget = budget.share(SHARE_OF_LAGGING_READS);
    let exists =
        |isolation| exists_bounded(&facts, isolation, OrderKind::RealTime, &budget) == Ok(true);
    isolation.has_snapshots() && exists(Isolation::Serial) || exists(isolation)
}

fn search(
    facts: &Facts,
    isolation: Isolation,
    order: OrderKind,
    conflicts_max: usize,
    budget: &Budget,
) -> Result<bool, Stop> {
    if isolation == Isolation::Cursor {
        let updates = facts.for_cursor_stability(budget)?;
        return search(&updates, Isolation::Serial, order, conflicts_max, budget);
    }
    if isolation == Isolation::Updates {
        let writing = facts.restrict(&facts.writers(budget)?, budget)?;
        return search(&writing, Isolation::Serial, order, conflicts_max, budget);
    }
    if order == OrderKind::Data && exists_with_lagging_reads(facts, isolation, budget) {
        return Ok(true);
    }
    let graph = facts.graph(order, budget)?;
    match isolation {
        Isolation::Serial | Isolation::Cursor | Isolation::Updates => {
            let shape = Shape { starts: 0, apart: false };
            let priority = |event| shape.when(&facts.spans, event);
            let choices = Serial { facts, order: Vec::new() };
            let polygraph = Polygraph::new(&graph, &priority, choices, budget)?;
            in_order(polygraph, (facts, &graph, shape), order, conflicts_max, budget)
        }
        Isolation::Snapshot | Isolation::Prefix => {
            let (txn_count, rels) = (facts.spans.len() as u32, Rels::DATA.with(Rel::ORDER));
            let overlapping = isolation == Isolation::Prefix;
            let events = Events::new(&graph, txn_count, rels, overlapping, budget)?;
            drop(graph);
            let shape = Shape { starts: events.start(0), apart: !overlapping };
            let priority = |event| shape.when(&facts.spans, event);
            let choices = Snapshot { facts, events: &events, overlapping, order: Vec::new() };
            let polygraph = Polygraph::new(&events.graph, &priority, choices, budget)?;
            in_order(polygraph, (facts, &events.graph, shape), order, conflicts_max, budget)
        }
    }
}

/// Whether the events have a valid order. Under real time, guessing and the linear-extension search
/// are tried before the general search.
fn in_order(
    mut polygraph: Polygraph<'_, impl Choices>,
    (facts, events, shape): (&Facts, &Graph, Shape),
    order: OrderKind,
    conflicts_max: usize,
    budget: &Budget,
) -> Result<bool, Stop> {
    if order == OrderKind::RealTime {
        if let Some(exists) = polygraph.guess(LIKELY_ROUNDS)? {
            return Ok(exists);
        }
        if let Some(exists) = linear_extension::exists(facts, events, shape, budget)? {
            return Ok(exists);
        }
    }
    polygraph.solve(conflicts_max)
}

/// Visits each key's unordered writers, sorted with `by`, and its reads.
fn each_key<'f>(
    facts: &'f Facts,
    order: &mut Vec<u32>,
    by: impl Fn(u32) -> u32,
    mut visit: impl FnMut(&[u32], &'f [Read]) -> Result<(), Exhausted>,
) -> Result<(), Exhausted> {
    for (_, writers, reads) in facts.by_key() {
        order.clear();
        order.extend_from_slice(writers.unordered);
        order.sort_unstable_by_key(|&writer| by(writer));
        visit(order, reads)?;
    }
    Ok(())
}

struct Serial<'a> {
    facts: &'a Facts,
    order: Vec<u32>,
}

impl Choices for Serial<'_> {
    /// A writer placed between a version and its reader must move before the version or after the
    /// reader.
    fn violated(&mut self, place: &[u32], choices: &mut Violated<'_>) -> Result<(), Exhausted> {
        let of = |txn: u32| place[txn as usize];
        each_key(self.facts, &mut self.order, of, |unordered, reads| {
            for read in reads {
                choices.steps.step()?;
                let Some(at) = position(unordered, read.writer, of) else { continue };
                let between = unordered[at + 1..].iter().take_while(|&&w| of(w) < of(read.reader));
                for &writer in between.filter(|&&w| w != read.reader).take(BETWEEN_MAX) {
                    choices.push(Choice {
                        one: (read.reader, writer),
                        other: (writer, read.writer),
                    })?;
                }
            }
            Ok(())
        })
    }
}

/// The index of `writer` in a list sorted by position.
fn position(unordered: &[u32], writer: u32, of: impl Fn(u32) -> u32) -> Option<usize> {
    if writer == NONE {
        return None;
    }
    let at = unordered.partition_point(|&w| of(w) < of(writer));
    (unordered.get(at) == Some(&writer)).then_some(at)
}

struct Snapshot<'a> {
    facts: &'a Facts,
    events: &'a Events,
    /// Writers of a key may be concurrent.
    overlapping: bool,
    order: Vec<u32>,
}

impl Choices for Snapshot<'_> {
    fn violated(&mut self, place: &[u32], choices: &mut Violated<'_>) -> Result<(), Exhausted> {
        let (events, overlapping) = (self.events, self.overlapping);
        let (start, commit) = (|txn| events.start(txn), |txn: u32| txn);
        // The later writer starts after the earlier one commits, unless writers may overlap.
        let earliest = |txn| if overlapping { commit(txn) } else { start(txn) };
        let started = |txn: u32| place[start(txn) as usize];
        let committed = |txn: u32| place[commit(txn) as usize];
        each_key(self.facts, &mut self.order, committed, |unordered, reads| {
            for pair in unordered.windows(2).filter(|_| !overlapping) {
                choices.steps.step()?;
                let (a, b) = (pair[0], pair[1]);
                if started(b) < committed(a) {
                    choices.push(Choice {
                        one: (commit(a), start(b)),
                        other: (commit(b), start(a)),
                    })?;
                }
            }
            for read in reads {
                choices.steps.step()?;
                let Some(at) = position(unordered, read.writer, committed) else { continue };
                let between = unordered[at + 1..]
                    .iter()
                    .take_while(|&&w| committed(w) < started(read.reader));
                for &writer in between.filter(|&&w| w != read.reader).take(BETWEEN_MAX) {
                    choices.push(Choice {
                        one: (start(read.reader), commit(writer)),
                        other: (commit(writer), earliest(read.writer)),
                    })?;
                }
            }
            Ok(())
        })
    }
}

/// Shrinks facts that have no valid order to a set of nodes from which none can be removed.
pub(crate) fn minimal_core(
    facts: &Facts,
    isolation: Isolation,
    order: OrderKind,
    budget: &Budget,
) -> Result<Vec<u32>, Stop> {
    let impossible =
        |part: &Facts| exists(part, isolation, order, budget).map(|possible| !possible);
    // Shrink with bounded searches first, so that unbounded ones run only on a small set.
    let impossible_bounded = |part: &Facts| match exists_bounded(part, isolation, order, budget) {
        Err(Stop::Conflicts) => Ok(false),
        possible => possible.map(|possible| !possible),
    };
    if !impossible_bounded(facts)? {
        return shrink(facts, impossible, budget);
    }
    let first = shrink(facts, impossible_bounded, budget)?;
    let rest = shrink(&facts.restrict(&first, budget)?, impossible, budget)?;
    Ok(rest.into_iter().map(|at| first[at as usize]).collect())
}

/// Finds a minimal set of nodes that satisfies `is_one`, given that the full set does.
fn shrink(
    facts: &Facts,
    is_one: impl Fn(&Facts) -> Result<bool, Stop>,
    budget: &Budget,
) -> Result<Vec<u32>, Stop> {
    let all: Vec<u32> = (0..facts.spans.len() as u32).collect();
    // Bisect for the shortest prefix, and then for its shortest suffix.
    let (mut low, mut high) = (0, all.len());
    while low + 1 < high {
        let middle = (low + high) / 2;
        if is_one(&facts.restrict(&all[..middle], budget)?)? { high = middle } else { low = middle }
    }
    let all = &all[..high];
    let (mut low, mut high) = (0, all.len());
    while low + 1 < high {
        let middle = (low + high) / 2;
        if is_one(&facts.restrict(&all[middle..], budget)?)? { low = middle } else { high = middle }
    }
    let window = all[low..].to_vec();
    let facts = facts.restrict(&window, budget)?;
    let mut kept: Vec<u32> = (0..window.len() as u32).collect();
    let mut size = kept.len().div_ceil(2);
    while size > 0 {
        let (mut at, mut shrink) = (0, false);
        while at < kept.len() {
            let mut without = kept.clone();
            without.drain(at..(at + size).min(kept.len()));
            if is_one(&facts.restrict(&without, budget)?)? {
                kept = without;
                shrink = true;
            } else {
                at += size;
            }
        }
        // Repeat the single-node pass until it removes nothing.
        if !(size == 1 && shrink) {
            size /= 2;
        }
    }
    Ok(kept.into_iter().map(|at| window[at as usize]).collect())
}
