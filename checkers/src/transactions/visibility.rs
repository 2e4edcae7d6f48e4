//! Monotonic atomic view and read atomic, which say whose writes a transaction must see.
//!
//! A transaction that reads one write of another must see all of them: from then on under monotonic
//! atomic view, and in all its reads under read atomic (Bailis et al., "Highly available transactions",
//! VLDB 2013). Say that W writes `x` and `y`, and R reads W's `x` and then `y`:
//!
//! - If that read certainly lacks W's write, `R -rw-> W -wr-> R` is a cycle.
//! - If it returns the write of V, then V overwrote W: `W -ww-> V`.
//!
//! The level holds if these edges and the wr edges form no cycle (Biswas and Enea, "On the complexity of
//! checking transactional consistency", OOPSLA 2019; PROOFS.md, S7).

use std::collections::hash_map::Entry;

use rustc_hash::{FxHashMap, FxHashSet};

use super::txns::{KeyId, Read, TxnId, Txns, ValueId};
use super::witness::build::FindReason;
use super::witness::certificate::{EdgeReason, FoundAnomalies, Proof};
use crate::budget::Reservation;
use crate::graph::{Edge, Graph, Relation, Relations};
use crate::{Budget, Consistency, Exhausted};

/// The bytes that an inferred edge takes in the graph and in the table of reasons.
pub(super) const EDGE_BYTES: u64 = 96;

/// A history, and what its reads mean.
pub(crate) struct Visibility<'a, 'h, R> {
    pub(crate) txns: &'a Txns<'h, R>,
    /// The writes that a read shows, the latest last: all elements of a list, or the value of a register.
    pub(crate) shown: &'a dyn Fn(Read<R>) -> Vec<ValueId>,
    /// Whether a read certainly returned a version from before a write to its key.
    pub(crate) lacks: &'a dyn Fn(Read<R>, ValueId) -> bool,
    pub(crate) find_reason: &'a FindReason<'a, 'h>,
}

/// A write that a transaction must see, because it has `seen` another by the same writer.
#[derive(Clone, Copy)]
struct Visible {
    writer: TxnId,
    value: ValueId,
    seen: ValueId,
}

/// The writes that one transaction must see so far.
#[derive(Default)]
struct View {
    sources: FxHashSet<TxnId>,
    by_key: FxHashMap<KeyId, Vec<Visible>>,
}

impl<'h, R: Copy> Visibility<'_, 'h, R> {
    /// Adds the violations of `level`, if that is one of these two and not ruled out yet.
    pub(crate) fn check(
        &self,
        level: Consistency,
        found: &mut FoundAnomalies<'h>,
        budget: &Budget,
    ) -> Result<(), Exhausted> {
        let anomaly = match level {
            _ if found.rules_out(level) => return Ok(()),
            Consistency::MonotonicAtomicView => "OTV",
            Consistency::ReadAtomic => "fractured-read",
            _ => return Ok(()),
        };
        let txns = self.txns;
        let mut steps = budget.steps();
        let mut memory = Reservation::new(budget);
        let mut graph = Graph::new(txns.len());
        let mut inferred = FxHashMap::default();
        'readers: for reader in txns.acknowledged() {
            let mut view = View::default();
            for read in txns.reads(reader).filter(|_| level == Consistency::ReadAtomic) {
                steps.step()?;
                self.extend(&mut view, reader, read, &mut graph);
            }
            for (index, read) in txns.indexed_reads(reader) {
                memory.hold(inferred.len() as u64 * EDGE_BYTES)?;
                let source = self.source(read);
                let is_own = source.is_some_and(|(writer, _)| writer == reader);
                for &visible in view.by_key.get(&read.key).filter(|_| !is_own).into_iter().flatten()
                {
                    steps.step()?;
                    let Visible { writer, value, seen } = visible;
                    if (self.lacks)(read, value) {
                        let missed = txns.step(reader, writer, txns.because_missed(index, value));
                        let saw = txns.step(writer, reader, txns.because_read(seen));
                        found.add(anomaly, || Proof::Cycle(vec![missed, saw]));
                        continue 'readers;
                    }
                    if let Some((later, after)) = source.filter(|&(later, _)| later != writer)
                        && let Entry::Vacant(reason) = inferred.entry((writer, later))
                    {
                        reason.insert((reader, visible, after));
                        graph.add_edge(writer, later, Relation::Ww);
                    }
                }
                self.extend(&mut view, reader, read, &mut graph);
            }
        }
        let step = |edge: Edge| {
            let from = TxnId::from_node(edge.from);
            let to = TxnId::from_node(edge.to);
            let because = match edge.relation {
                Relation::Ww => self.because_superseded(inferred[&(from, to)]),
                relation => (self.find_reason)(from, relation, to)?,
            };
            Some(txns.step(from, to, because))
        };
        if let Some(cycle) = graph.short_cycle(Relations::FLOW) {
            found.add(anomaly, || Proof::Cycle(cycle.into_iter().filter_map(step).collect()));
        }
        Ok(())
    }

    /// The write that a read returned, with its transaction.
    pub(super) fn source(&self, read: Read<R>) -> Option<(TxnId, ValueId)> {
        let value = (self.shown)(read).pop()?;
        Some((self.txns.writer(value)?, value))
    }

    /// Makes all writes of the transactions behind a read visible to the reader.
    fn extend(&self, view: &mut View, reader: TxnId, read: Read<R>, graph: &mut Graph) {
        // The writers of a list's earlier elements precede that of its newest, which has the edge.
        if let Some((writer, _)) = self.source(read).filter(|&(writer, _)| writer != reader) {
            graph.add_edge(writer, reader, Relation::Wr);
        }
        for seen in (self.shown)(read).into_iter().rev() {
            let Some(writer) = self.txns.writer(seen) else { continue };
            if writer != reader && view.sources.insert(writer) {
                for write in self.txns.final_writes(writer) {
                    let visible = Visible { writer, value: write.value, seen };
                    view.by_key.entry(write.key).or_default().push(visible);
                }
            }
        }
    }

    fn because_superseded(
        &self,
        (reader, visible, after): (TxnId, Visible, ValueId),
    ) -> EdgeReason<'h> {
        let (key, before) = self.txns.recorded_pair(visible.value);
        EdgeReason::Superseded {
            key,
            before,
            after: self.txns.recorded_value(after),
            reader: self.txns.invocation(reader),
            seen: self.txns.recorded_pair(visible.seen),
        }
    }
}
