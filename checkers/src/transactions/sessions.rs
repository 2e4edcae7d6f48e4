//! The levels of sessions: read your writes, monotonic reads and causal consistency.
//!
//! A session is a process. Each level obliges a transaction to see certain writes (Terry et al., "Session
//! guarantees for weakly consistent replicated data", PDIS 1994):
//!
//! | level | T must see the write of W if |
//! |---|---|
//! | read your writes | the same process ran W before T |
//! | monotonic reads | the same process has read that write before T |
//! | causal | a chain of reads and of processes leads from W to T |
//!
//! From there on it is as in [`visibility`](super::visibility). If T's read certainly lacks W's write, then
//! `T -rw-> W` closes a cycle. If it returns the write of V, then V overwrote W. The level holds if these
//! edges form no cycle with the ww and wr edges (Biswas and Enea, "On the complexity of checking transactional
//! consistency", OOPSLA 2019; PROOFS.md, S10).

use std::collections::hash_map::Entry;

use deposed_history::ClientId;
use index_vec::{IndexVec, index_vec};
use rustc_hash::FxHashMap;

use super::dependencies::timing::{OrderKind, add_order};
use super::txns::{KeyId, Read, TxnId, ValueId};
use super::visibility::{EDGE_BYTES, Visibility};
use super::witness::certificate::{EdgeReason, FoundAnomalies, Proof, Step};
use crate::budget::Reservation;
use crate::graph::{Edge, Graph, Relation, Relations};
use crate::{Budget, Consistency, Exhausted};

/// A write that a transaction must see.
#[derive(Clone, Copy)]
struct Obligation {
    writer: TxnId,
    value: ValueId,
    cause: Cause,
}

#[derive(Clone, Copy)]
enum Cause {
    /// The writer is of the reader's process.
    OwnWrite,
    /// This earlier transaction of the reader's process has read the write.
    ReadBy(TxnId),
    /// A path in [`Check::influence`] leads from the writer to the reader.
    Influence,
}

/// The reason for an inferred ww edge: `reader` read `after` in place of a write that it must see.
#[derive(Clone, Copy)]
struct Inference {
    reader: TxnId,
    obligation: Obligation,
    after: ValueId,
}

/// The state of the check of one level.
struct Check<'a, 'h, R> {
    visibility: &'a Visibility<'a, 'h, R>,
    anomaly: &'static str,
    found: &'a mut FoundAnomalies<'h>,
    budget: &'a Budget,
    /// The edges with which the order of commits must agree.
    order: Graph,
    inferred: FxHashMap<(TxnId, TxnId), Inference>,
    /// For causal consistency, process order and an edge from each write to every read that shows it.
    influence: Graph,
}

impl<'h, R: Copy> Visibility<'_, 'h, R> {
    /// Adds the violations of `level`, if that is a level of sessions and not ruled out yet.
    pub(crate) fn check_sessions(
        &self,
        level: Consistency,
        dependencies: &Graph,
        found: &mut FoundAnomalies<'h>,
        budget: &Budget,
    ) -> Result<(), Exhausted> {
        let anomaly = match level {
            _ if found.rules_out(level) => return Ok(()),
            Consistency::ReadYourWrites => "missed-session-write",
            Consistency::MonotonicReads => "non-monotonic-read",
            Consistency::Causal => "causality-violation",
            _ => return Ok(()),
        };
        let mut order = dependencies.without_edges();
        order.add_edges(dependencies.edges(Relations::FLOW));
        let mut check = Check {
            visibility: self,
            anomaly,
            found,
            budget,
            order,
            inferred: FxHashMap::default(),
            influence: Graph::new(self.txns.len()),
        };
        match level {
            Consistency::ReadYourWrites => check.own_writes()?,
            Consistency::MonotonicReads => check.earlier_reads()?,
            _ => check.causes()?,
        }
        check.report_cycle();
        Ok(())
    }

    /// The writes of other transactions that a read shows, the latest last.
    fn writes_shown(&self, reader: TxnId, read: Read<R>) -> Vec<(TxnId, ValueId)> {
        let with_writer = |value| Some((self.txns.writer(value)?, value));
        let shown = (self.shown)(read).into_iter().filter_map(with_writer);
        shown.filter(|&(writer, _)| writer != reader).collect()
    }
}

impl<'h, R: Copy> Check<'_, 'h, R> {
    /// Obliges each transaction to see, and to overwrite, the last write of its process to a key.
    fn own_writes(&mut self) -> Result<(), Exhausted> {
        let txns = self.visibility.txns;
        let mut steps = self.budget.steps();
        let mut last_writes: FxHashMap<(ClientId, KeyId), Obligation> = FxHashMap::default();
        for txn in txns.committed() {
            steps.step()?;
            let span = txns.spans[txn];
            for (index, read) in txns.indexed_reads(txn) {
                if let Some(&obligation) = last_writes.get(&(span.client, read.key)) {
                    self.demand(txn, index, read, obligation);
                }
            }
            for write in txns.final_writes(txn) {
                if let Some(earlier) = last_writes.get(&(span.client, write.key)) {
                    self.order.add_edge(earlier.writer, txn, Relation::Order);
                }
                if span.is_acknowledged() {
                    let own =
                        Obligation { writer: txn, value: write.value, cause: Cause::OwnWrite };
                    last_writes.insert((span.client, write.key), own);
                }
            }
        }
        Ok(())
    }

    /// Obliges each transaction to see what its process has last read of a key.
    fn earlier_reads(&mut self) -> Result<(), Exhausted> {
        let txns = self.visibility.txns;
        let mut steps = self.budget.steps();
        let mut seen: FxHashMap<(ClientId, KeyId), Vec<Obligation>> = FxHashMap::default();
        for txn in txns.acknowledged() {
            let client = txns.spans[txn].client;
            let mut newly_seen: FxHashMap<KeyId, Vec<Obligation>> = FxHashMap::default();
            for (index, read) in txns.indexed_reads(txn) {
                for &obligation in seen.get(&(client, read.key)).into_iter().flatten() {
                    steps.step()?;
                    self.demand(txn, index, read, obligation);
                }
                for (writer, value) in self.visibility.writes_shown(txn, read) {
                    let obligation = Obligation { writer, value, cause: Cause::ReadBy(txn) };
                    newly_seen.entry(read.key).or_default().push(obligation);
                }
            }
            // What was seen before now precedes these writes, unless this very transaction wrote it.
            for (key, obligations) in newly_seen {
                let kept = seen.entry((client, key)).or_default();
                // A write that the process has yet to make demands nothing of its own transaction, so it
                // cannot stand in for the others.
                let is_own_future = |obligation: &Obligation| {
                    obligation.writer > txn && txns.spans[obligation.writer].client == client
                };
                if !obligations.iter().any(is_own_future) {
                    kept.retain(|obligation| obligation.writer == txn);
                }
                kept.extend(obligations);
            }
        }
        Ok(())
    }

    /// Obliges each transaction to see the writes that lead to it. These are found with vector clocks.
    fn causes(&mut self) -> Result<(), Exhausted> {
        let txns = self.visibility.txns;
        let mut steps = self.budget.steps();
        let mut memory = Reservation::new(self.budget);
        add_order(&mut self.order, OrderKind::Process, &txns.spans);
        add_order(&mut self.influence, OrderKind::Process, &txns.spans);
        for reader in txns.acknowledged() {
            for read in txns.reads(reader) {
                for (writer, _) in self.visibility.writes_shown(reader, read) {
                    steps.step()?;
                    self.influence.add_edge(writer, reader, Relation::Wr);
                }
            }
            memory.hold(self.influence.edge_count() as u64 * EDGE_BYTES)?;
        }
        // A cycle among these edges is a G1c-process, which has been reported.
        let Some(sorted) = self.influence.topological_order() else { return Ok(()) };
        let chains = Chains::of(self.visibility);
        // Only a transaction that is still to come, and has a predecessor that is not, has a clock here.
        let mut clocks: FxHashMap<TxnId, Vec<u32>> = FxHashMap::default();
        for node in sorted {
            let txn = TxnId::from_node(node);
            let mut clock = clocks.remove(&txn).unwrap_or_else(|| vec![0; chains.count]);
            for (index, read) in txns.indexed_reads(txn) {
                for obligation in chains.last_writes(read.key, &clock) {
                    steps.step()?;
                    self.demand(txn, index, read, obligation);
                }
            }
            let Place { chain, number } = chains.places[txn];
            clock[chain] = number;
            for successor in self.influence.successors(node).map(TxnId::from_node) {
                steps.step()?;
                let known = clocks.entry(successor).or_insert_with(|| vec![0; chains.count]);
                if known[chain] < number {
                    known.iter_mut().zip(&clock).for_each(|(known, &own)| *known = own.max(*known));
                }
            }
            let edges = self.influence.edge_count() + self.inferred.len();
            memory.hold(
                edges as u64 * EDGE_BYTES + (clocks.len() * chains.count * size_of::<u32>()) as u64,
            )?;
        }
        Ok(())
    }

    /// Reports a read that lacks a write which it must see, or else orders that before the write that it saw.
    fn demand(&mut self, reader: TxnId, index: usize, read: Read<R>, obligation: Obligation) {
        let Self { visibility, influence, .. } = self;
        let Obligation { writer, value, .. } = obligation;
        if writer == reader {
            return;
        }
        if (visibility.lacks)(read, value) {
            self.found.add(self.anomaly, || {
                let txns = visibility.txns;
                let mut cycle = cause_of(visibility, influence, obligation, reader);
                cycle.push(txns.step(reader, writer, txns.because_missed(index, value)));
                Proof::SessionCycle { cycle, causes: Vec::new() }
            });
        } else if let Some((later, after)) = visibility.source(read)
            && later != writer
            && later != reader
            && let Entry::Vacant(entry) = self.inferred.entry((writer, later))
        {
            entry.insert(Inference { reader, obligation, after });
            self.order.add_edge(writer, later, Relation::Ww);
        }
    }

    fn report_cycle(&mut self) {
        let Some(edges) = self.order.short_cycle(Relations::FLOW.with(Relation::Order)) else {
            return;
        };
        let txns = self.visibility.txns;
        let mut cycle = Vec::new();
        let mut causes = Vec::new();
        for Edge { from, to, relation } in edges {
            let from = TxnId::from_node(from);
            let to = TxnId::from_node(to);
            let inference = self.inferred.get(&(from, to));
            let known = match relation {
                Relation::Order => Some(EdgeReason::Process),
                Relation::Ww if inference.is_some() => None,
                _ => (self.visibility.find_reason)(from, relation, to),
            };
            if let Some(because) = known {
                cycle.push(txns.step(from, to, because));
            } else if let Some(&Inference { reader, obligation, after }) = inference {
                let (key, before) = txns.recorded_pair(obligation.value);
                let after = txns.recorded_value(after);
                let because =
                    EdgeReason::Outdated { key, before, after, reader: txns.invocation(reader) };
                cycle.push(txns.step(from, to, because));
                causes.push(cause_of(self.visibility, &self.influence, obligation, reader));
            }
        }
        self.found.add(self.anomaly, || Proof::SessionCycle { cycle, causes });
    }
}

/// Returns the path from the writer to `reader` that obliges it to see the write.
fn cause_of<'h, R: Copy>(
    visibility: &Visibility<'_, 'h, R>,
    influence: &Graph,
    Obligation { writer, value, cause }: Obligation,
    reader: TxnId,
) -> Vec<Step<'h>> {
    let txns = visibility.txns;
    match cause {
        Cause::OwnWrite => vec![txns.step(writer, reader, EdgeReason::Process)],
        Cause::ReadBy(earlier) => vec![
            txns.step(writer, earlier, txns.because_read(value)),
            txns.step(earlier, reader, EdgeReason::Process),
        ],
        Cause::Influence => {
            let is_read = |edge: Edge| edge.relation == Relation::Wr;
            let path =
                influence.cheapest_path(writer.into(), reader.into(), Relations::ALL, is_read);
            let mut steps = Vec::new();
            // One step is enough for any number of transactions of one process.
            for edges in
                path.unwrap_or_default().chunk_by(|&one, &next| !is_read(one) && !is_read(next))
            {
                let from = TxnId::from_node(edges[0].from);
                let to = TxnId::from_node(edges[edges.len() - 1].to);
                let mut shown = txns.reads(to).flat_map(|read| visibility.writes_shown(to, read));
                let because = match shown.find(|&(writer, _)| is_read(edges[0]) && writer == from) {
                    Some((_, value)) => txns.because_read(value),
                    None => EdgeReason::Process,
                };
                steps.push(txns.step(from, to, because));
            }
            steps
        }
    }
}

/// The transactions, divided into chains in each of which one leads to the next. A vector clock has, for each
/// chain, the number of the last transaction that leads to its owner.
struct Chains {
    count: usize,
    places: IndexVec<TxnId, Place>,
    /// The last write of each transaction to a key, sorted by place.
    writes: FxHashMap<KeyId, Vec<(Place, Obligation)>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    chain: usize,
    /// The number within the chain, from 1.
    number: u32,
}

impl Chains {
    /// Makes a chain of each process. It ends with an indeterminate transaction, which leads to no later one.
    fn of<R: Copy>(visibility: &Visibility<'_, '_, R>) -> Self {
        let txns = visibility.txns;
        let mut places: IndexVec<TxnId, Place> = index_vec![];
        let mut ends: FxHashMap<ClientId, Place> = FxHashMap::default();
        let mut count = 0;
        for span in &txns.spans {
            let place = match ends.remove(&span.client) {
                Some(end) => Place { number: end.number + 1, ..end },
                None => Place { chain: count, number: 1 },
            };
            count = count.max(place.chain + 1);
            places.push(place);
            if span.is_acknowledged() {
                ends.insert(span.client, place);
            }
        }
        let mut writes: FxHashMap<KeyId, Vec<(Place, Obligation)>> = FxHashMap::default();
        for writer in txns.committed() {
            for write in txns.final_writes(writer) {
                let obligation = Obligation { writer, value: write.value, cause: Cause::Influence };
                writes.entry(write.key).or_default().push((places[writer], obligation));
            }
        }
        writes.values_mut().for_each(|writes| writes.sort_by_key(|&(place, _)| place));
        Self { count, places, writes }
    }

    /// Returns, for each chain, its last write to `key` that a clock covers. The earlier ones precede that.
    fn last_writes(&self, key: KeyId, clock: &[u32]) -> Vec<Obligation> {
        let mut last_writes = Vec::new();
        let mut rest = self.writes.get(&key).map_or(&[][..], Vec::as_slice);
        while let Some(&(Place { chain, .. }, _)) = rest.first() {
            let covered =
                rest.partition_point(|&(place, _)| place <= Place { chain, number: clock[chain] });
            last_writes.extend(rest[..covered].last().map(|&(_, obligation)| obligation));
            rest = &rest[rest.partition_point(|(place, _)| place.chain == chain)..];
        }
        last_writes
    }
}
