//! Building certificates from search results, by translating ids into the terms of the history.

use deposed_history::Position;

use super::certificate::{Certificate, CommitEvidence, EdgeReason, FoundAnomalies, Proof, Step};
use crate::graph::{Edge, Relation};
use crate::transactions::dependencies::cycles::Cycles;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::txns::{TxnId, Txns, ValueId, Write};

/// A function that finds the reads and writes behind a data dependency between two transactions.
pub(crate) type FindReason<'a, 'h> = dyn Fn(TxnId, Relation, TxnId) -> Option<EdgeReason<'h>> + 'a;

impl<'h, R: Copy> Txns<'h, R> {
    pub(crate) fn step(&self, from: TxnId, to: TxnId, because: EdgeReason<'h>) -> Step<'h> {
        Step { from: self.invocation(from), to: self.invocation(to), because }
    }

    /// Justifies an edge of a graph whose edges of order are of the kind `order`.
    pub(crate) fn justify(
        &self,
        Edge { from, to, relation }: Edge,
        order: OrderKind,
        find_reason: &FindReason<'_, 'h>,
    ) -> Option<Step<'h>> {
        let [from, to] = [from, to].map(TxnId::from_node);
        let because = match (relation, order) {
            (Relation::Order, OrderKind::Process) => EdgeReason::Process,
            (Relation::Order, _) => EdgeReason::RealTime,
            _ => find_reason(from, relation, to)?,
        };
        Some(self.step(from, to, because))
    }

    /// The reason for a wr edge to a transaction that read `value`.
    pub(crate) fn because_read(&self, value: ValueId) -> EdgeReason<'h> {
        let (key, value) = self.recorded_pair(value);
        EdgeReason::ReadFrom { key, value }
    }

    /// The reason for an rw edge from a transaction whose micro-operation `mop` missed `value`.
    pub(crate) fn because_missed(&self, mop: usize, value: ValueId) -> EdgeReason<'h> {
        let (key, after) = self.recorded_pair(value);
        EdgeReason::Missed { key, mop, after }
    }
}

impl<'h> FoundAnomalies<'h> {
    /// Adds the cycles of a dependency graph.
    pub(crate) fn add_cycles(
        &mut self,
        cycles: Cycles,
        txns: &Txns<'h, impl Copy>,
        find_reason: &FindReason<'_, 'h>,
    ) {
        for (name, count) in cycles.counts {
            *self.counts.entry(name).or_default() += count;
        }
        for cycle in cycles.shown {
            // An edge without a reason is omitted, which makes verification fail.
            let step = |&edge| txns.justify(edge, cycle.order, find_reason);
            let proof = Proof::Cycle(cycle.edges.iter().filter_map(step).collect());
            let certificate = Certificate { name: cycle.name, proof, commit_evidence: Vec::new() };
            self.shown.entry(cycle.name).or_default().push(certificate);
        }
    }

    /// Adds evidence that each certificate's indeterminate transactions committed. `observer`
    /// returns a transaction that read a write.
    pub(crate) fn add_commit_evidence(
        &mut self,
        txns: &Txns<'h, impl Copy>,
        observer: impl Fn(Write) -> Option<TxnId>,
    ) {
        let evidence = |position: Position| {
            let txn =
                txns.invoked_at(position).filter(|&txn| !txns.spans[txn].is_acknowledged())?;
            txns.unique_writes(txn).find_map(|write| {
                let (key, value) = txns.recorded_pair(write.value);
                let reader = txns.invocation(observer(write)?);
                Some(CommitEvidence { txn: position, key, value, reader })
            })
        };
        for certificate in self.shown.values_mut().flatten() {
            let txns = certificate.proof.txns().into_iter();
            certificate.commit_evidence = txns.filter_map(evidence).collect();
        }
    }
}
