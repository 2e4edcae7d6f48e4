//! The causal past of each micro-operation (PROOFS.md, S19).
//!
//! PRAM and causal consistency are defined for single operations, so transactions are treated here
//! as plain sequences of micro-operations. That is the weakest interpretation: a violation of it is
//! a violation of every other.

use super::sessions::Sessions;
use crate::Budget;
use crate::budget::ReservedVec;
use crate::graph::{Edges, Graph, Rel, Stop};
use crate::interner::NONE;
use crate::transactions::dependencies::timing::{OrderKind, add_order};
use crate::transactions::txns::{Mop, Txns};
use crate::transactions::witness::certificate::{EdgeReason, Proof, Step};

/// The number of violations compared to find a short proof.
pub(crate) const TRIED_MAX: usize = 8;

/// Graph nodes for all micro-operations, linked in session order.
///
/// Under PRAM, writes do not depend on earlier reads. Reads then lead into a second layer of nodes,
/// from which no edge returns.
pub(crate) struct CausalPast<'a, 'h> {
    txns: &'a Txns<'h>,
    /// Whether writes follow what their session has read.
    causes: bool,
    processes: Graph,
    /// The node that wrote each value, or [`NONE`].
    writes: ReservedVec<u32>,
    budget: &'a Budget,
}

impl<'a, 'h> CausalPast<'a, 'h> {
    pub(crate) fn of(txns: &'a Txns<'h>, causes: bool, budget: &'a Budget) -> Result<Self, Stop> {
        let processes = Graph::build(budget, |edges| {
            add_order(OrderKind::Process, txns, txns.len() as u32, edges)
        })?;
        let writes = ReservedVec::filled(NONE, txns.value_count(), budget)?;
        let mut past = Self { txns, causes, processes, writes, budget };
        for txn in budget.pace(txns.committed()) {
            let txn = txn?;
            for (at, mop) in txns.mops(txn).iter().enumerate().rev() {
                if mop.is_write() && txns.writer(mop.data) == Some(txn) {
                    past.writes[mop.data as usize] = past.done(txn, at);
                }
            }
        }
        Ok(past)
    }

    /// The number of nodes. Callers number their own nodes from here.
    pub(crate) const fn nodes(&self) -> u32 {
        if self.causes { self.layer() } else { 2 * self.layer() }
    }

    /// The size of a layer: one node per micro-operation and one per transaction end.
    const fn layer(&self) -> u32 {
        (self.txns.mop_count() + self.txns.len()) as u32
    }

    /// A micro-operation's node in the session-order layer.
    pub(crate) fn done(&self, txn: u32, at: usize) -> u32 {
        self.txns.first_mop(txn) + txn + at as u32
    }

    /// A micro-operation's node in the observing layer.
    pub(crate) fn sees(&self, txn: u32, at: usize) -> u32 {
        self.done(txn, at) + self.nodes() - self.layer()
    }

    /// The node that wrote a value, if known.
    pub(crate) fn wrote(&self, value: u32) -> Option<u32> {
        Some(self.writes[value as usize]).filter(|&node| node != NONE)
    }

    /// The reads of acknowledged transactions, with their transaction and index.
    pub(crate) fn reads(&self) -> impl Iterator<Item = (u32, usize, Mop)> + '_ {
        self.txns.acknowledged().flat_map(|txn| {
            let reads = self.txns.mops(txn).iter().enumerate().filter(|(_, mop)| !mop.is_write());
            reads.map(move |(at, mop)| (txn, at, *mop))
        })
    }

    /// Builds the session-order graph. `add_reads` adds further edges and returns the node count.
    pub(crate) fn graph(
        &self,
        mut add_reads: impl FnMut(&mut Edges) -> u32,
    ) -> Result<Graph, Stop> {
        let layers = [0, self.nodes() - self.layer()];
        let layers = &layers[..if self.causes { 1 } else { 2 }];
        Graph::build(self.budget, |edges| {
            for txn in 0..self.txns.len() as u32 {
                if edges.should_stop() {
                    break;
                }
                let (first, end) = (self.done(txn, 0), self.done(txn, self.txns.mops(txn).len()));
                let next = self.processes.out(txn).map(|(to, _)| (end, self.done(to, 0)));
                let within = (first..end).map(|node| (node, node + 1));
                for (from, to) in within.chain(next) {
                    layers.iter().for_each(|by| edges.push(from + by, to + by, Rel::ORDER));
                }
                if !self.causes {
                    (first..end).for_each(|node| edges.push(node, node + layers[1], Rel::AUX));
                }
            }
            add_reads(edges)
        })
    }

    /// The first write on a path between two nodes, and the steps from there. Returns `None` if the
    /// path needs a transaction to read its own later write.
    pub(crate) fn steps(
        &self,
        graph: &Graph,
        (from, to): (u32, u32),
    ) -> Result<Option<(Mop, Vec<Step<'h>>)>, Stop> {
        let txns = self.txns;
        let path = graph.path(from, to, Sessions::VISIBILITY, self.budget)?.unwrap_or_default();
        let path =
            path.into_iter().chain([(to, Rel::AUX)]).filter(|(node, _)| *node < self.nodes());
        let path: Vec<(u32, usize, Rel)> = path
            .map(|(node, rel)| {
                let (txn, at) = self.place(node % self.layer());
                (txn, at, rel)
            })
            .collect();
        let Some(&(first, at, _)) = path.first() else { return Ok(None) };
        let write = txns.mops(first)[at];
        let step =
            |from, to, because| Step { from: txns.invoke(from), to: txns.invoke(to), because };
        let mut steps = Vec::new();
        // The target of the last step.
        let mut reached = first;
        for (number, &(txn, at, rel)) in path.iter().enumerate() {
            let next = path.get(number + 1);
            if txn != reached && (rel == Rel::WR || next.is_none()) {
                steps.push(step(reached, txn, EdgeReason::Process));
                reached = txn;
            }
            let Some(&(reader, read, _)) = next.filter(|_| rel == Rel::WR) else { continue };
            if reader != txn {
                let mop = txns.mops(txn)[at];
                let (key, value) = (txns.key_value(mop.key()), txns.original_value(mop.data));
                steps.push(step(txn, reader, EdgeReason::ReadFrom { key, value }));
                reached = reader;
            } else if read < at {
                return Ok(None);
            }
        }
        Ok(Some((write, steps)))
    }

    /// A proof that some write causally precedes itself, if one does.
    pub(crate) fn cycle_proof(&self, graph: &Graph) -> Result<Option<Proof<'h>>, Stop> {
        let components = graph.components(Sessions::VISIBILITY, self.budget)?;
        if components.is_acyclic() {
            return Ok(None);
        }
        let write = components.cyclic(self.budget)?.iter().flatten().copied().find(|&node| {
            node < self.layer() && {
                let (txn, at) = self.place(node);
                self.txns.mops(txn).get(at).is_some_and(|mop| mop.is_write())
            }
        });
        let Some(write) = write else { return Ok(None) };
        let Some((_, mut steps)) = self.steps(graph, (write, write))? else { return Ok(None) };
        // The verifier expects the cycle to begin with a read.
        let saw = steps.iter().position(|step| matches!(step.because, EdgeReason::ReadFrom { .. }));
        steps.rotate_left(saw.unwrap_or(0));
        Ok((steps.len() > 1).then_some(Proof::Unseen { older: Vec::new(), steps }))
    }

    /// The micro-operation of a node of the first layer.
    fn place(&self, node: u32) -> (u32, usize) {
        let (mut txn, mut after) = (0, self.txns.len() as u32);
        while after - txn > 1 {
            let middle = txn + (after - txn) / 2;
            if self.done(middle, 0) <= node { txn = middle } else { after = middle }
        }
        (txn, (node - self.done(txn, 0)) as usize)
    }

    /// A proof that a read missed a write, given the steps from the write to the read.
    pub(crate) fn missed(
        &self,
        (write, mut steps): (Mop, Vec<Step<'h>>),
        (txn, at): (u32, usize),
        older: Vec<Step<'h>>,
    ) -> Proof<'h> {
        // With no steps, the reader missed its own write.
        let to = steps.first().map_or(self.txns.invoke(txn), |step| step.from);
        let key = self.txns.key_value(write.key());
        let after = self.txns.original_value(write.data);
        let because = EdgeReason::Missed { key, mop: at as u32, after };
        steps.push(Step { from: self.txns.invoke(txn), to, because });
        Proof::Unseen { older, steps }
    }

    /// The name of the anomaly to report.
    pub(crate) const fn anomaly(&self) -> &'static str {
        if self.causes { "causal-cycle-exists" } else { "PRAM-cycle-exists" }
    }
}

/// The proof with the fewest steps.
pub(crate) fn shortest<'h>(proofs: impl IntoIterator<Item = Proof<'h>>) -> Option<Proof<'h>> {
    proofs.into_iter().min_by_key(|proof| proof.steps().len())
}
