//! The causal past of each micro-operation: the writes that it must see (PROOFS.md, S19).
//!
//! A micro-operation follows the earlier ones of its session, and a read follows the write that it
//! returned. A write is in a read's causal past if a path of such edges leads from one to the
//! other:
//!
//! ```text
//! session 1:  w(x, 1)
//!               |
//! session 2:  r(x) = 1 -> w(y, 1)
//!                           |
//! session 3:              r(y) = 1 -> r(x) = nil
//! ```
//!
//! The last read misses `w(x, 1)`, which violates causal consistency. It does not violate PRAM,
//! under which a write does not depend on what its session has read. For PRAM, each micro-operation
//! therefore has two nodes. Writes leave from the *issued* node, reads arrive at the *observed*
//! node, and no edge leads back from the second kind to the first.
//!
//! Both levels are defined for single operations, so transactions are treated here as plain
//! sequences of micro-operations. That is the weakest interpretation: a violation of it is a
//! violation of every other.

use deposed_history::ClientId;
use rustc_hash::FxHashMap;

use super::sessions::VISIBILITY;
use crate::Consistency;
use crate::graph::{Graph, GraphBuilder, Node, NodeRange, Relation};
use crate::id::ReservedIdVec;
use crate::transactions::txns::{Mop, MopId, Read, TxnId, Txns, ValueId};
use crate::transactions::witness::certificate::{EdgeReason, Proof, Step};
use crate::{Budget, Exhausted};

/// The number of violations compared to find a short proof.
pub(crate) const CANDIDATES_MAX: usize = 8;

/// A level that is defined by a causal past.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CausalLevel {
    /// A write depends on the earlier writes of its session.
    Pram,
    /// A write also depends on the writes that its session has read.
    Causal,
}

impl CausalLevel {
    /// The stronger of these levels that `level` implies, if it implies any.
    pub(crate) fn implied_by(level: Consistency) -> Option<Self> {
        let levels = [(Self::Causal, "causal"), (Self::Pram, "PRAM")];
        let implied = levels.into_iter().find(|(_, name)| level.implies(Consistency::named(name)));
        implied.map(|(level, _)| level)
    }

    pub(crate) const fn anomaly(self) -> &'static str {
        match self {
            Self::Pram => "PRAM-cycle-exists",
            Self::Causal => "causal-cycle-exists",
        }
    }
}

/// A write in the causal past of a micro-operation.
pub(crate) struct CausalChain<'h> {
    pub(crate) value: ValueId,
    /// The steps from the write's transaction to that of the micro-operation.
    pub(crate) steps: Vec<Step<'h>>,
}

/// The nodes of the graph of micro-operations.
pub(crate) struct CausalPast<'a, 'h, R> {
    txns: &'a Txns<'h, R>,
    issued: NodeRange<MopId>,
    /// The same nodes as `issued`, except under PRAM.
    observed: NodeRange<MopId>,
    /// The micro-operation that wrote each value, if it is unique and committed.
    writes: ReservedIdVec<ValueId, Option<MopId>>,
}

impl<'a, 'h, R: Copy> CausalPast<'a, 'h, R> {
    /// Starts the graph with the edges of session order. The caller adds a wr edge from the
    /// [write](Self::write_node) of each value to the [reads](Self::read_node) that returned it.
    pub(crate) fn start_graph(
        txns: &'a Txns<'h, R>,
        level: CausalLevel,
        budget: &Budget,
    ) -> Result<(GraphBuilder, Self), Exhausted> {
        let mut graph = GraphBuilder::new(0, budget);
        let issued = graph.add_nodes(txns.mop_count());
        let is_pram = level == CausalLevel::Pram;
        let observed = if is_pram { graph.add_nodes(txns.mop_count()) } else { issued };
        let mut writes = ReservedIdVec::filled_within(None, txns.value_count(), budget)?;
        // An indeterminate transaction may commit later, so it does not precede the next one.
        let mut last_acknowledged: FxHashMap<ClientId, Option<MopId>> = FxHashMap::default();
        for txn in txns.committed() {
            let span = txns.spans[txn];
            let last = last_acknowledged.entry(span.client).or_default();
            let mut previous = *last;
            for (index, mop) in txns.mops(txn).iter().enumerate() {
                let id = txns.mop_id(txn, index);
                if let Some(previous) = previous.replace(id) {
                    graph.add_edge(issued.node(previous), issued.node(id), Relation::Order)?;
                    if is_pram {
                        graph.add_edge(
                            observed.node(previous),
                            observed.node(id),
                            Relation::Order,
                        )?;
                    }
                }
                if is_pram {
                    graph.add_edge(issued.node(id), observed.node(id), Relation::Aux)?;
                }
                if let Mop::Write(write) = mop {
                    writes[write.value] = txns.writer(write.value).map(|_| id);
                }
            }
            if span.is_acknowledged() {
                *last = previous;
            }
        }
        Ok((graph, Self { txns, issued, observed, writes }))
    }

    /// The node of a value's write, which is reached by the writes that precede it.
    pub(crate) fn write_node(&self, value: ValueId) -> Option<Node> {
        self.writes[value].map(|write| self.issued.node(write))
    }

    /// The node of a read, which is reached by the writes that it must see.
    pub(crate) fn read_node(&self, read: MopId) -> Node {
        self.observed.node(read)
    }

    /// The reads of acknowledged transactions.
    pub(crate) fn reads(&self) -> impl Iterator<Item = (TxnId, MopId, Read<R>)> {
        self.txns.acknowledged().flat_map(move |txn| {
            let reads = self.txns.indexed_reads(txn);
            reads.map(move |(index, read)| (txn, self.txns.mop_id(txn, index), read))
        })
    }

    /// The first write on a shortest path between two nodes, and the steps from there. Returns
    /// `None` if the path needs a transaction to read its own later write.
    pub(crate) fn chain(
        &self,
        graph: &Graph,
        from: Node,
        to: Node,
    ) -> Result<Option<CausalChain<'h>>, Exhausted> {
        let txns = self.txns;
        let path = graph.shortest_path(from, to, VISIBILITY)?.unwrap_or_default();
        // The micro-operations on the path, each with whether the next one read from it.
        let nodes = path.iter().map(|edge| (edge.from, edge.relation == Relation::Wr));
        let mops = nodes.chain([(to, false)]).filter_map(|(node, is_read_by_next)| {
            Some((self.issued.id(node).or(self.observed.id(node))?, is_read_by_next))
        });
        let mops: Vec<(MopId, bool)> = mops.collect();
        let written = |mop| txns.mop(mop).into_write().map(|write| write.value);
        let Some(value) = mops.first().and_then(|&(first, _)| written(first)) else {
            return Ok(None);
        };
        let mut steps = Vec::new();
        let (mut reached, _) = txns.locate(mops[0].0);
        for (at, &(mop, is_read_by_next)) in mops.iter().enumerate() {
            let (txn, _) = txns.locate(mop);
            let next = mops.get(at + 1);
            // A run of session-order edges becomes one step.
            if txn != reached && (is_read_by_next || next.is_none()) {
                steps.push(txns.step(reached, txn, EdgeReason::Process));
                reached = txn;
            }
            if let (true, Some(value), Some(&(read, _))) = (is_read_by_next, written(mop), next) {
                (reached, _) = txns.locate(read);
                if reached != txn {
                    steps.push(txns.step(txn, reached, txns.because_read(value)));
                } else if read < mop {
                    return Ok(None);
                }
            }
        }
        Ok(Some(CausalChain { value, steps }))
    }

    /// A proof that some write is in its own causal past, if one is.
    pub(crate) fn cycle_proof(&self, graph: &Graph) -> Result<Option<Proof<'h>>, Exhausted> {
        let cyclic = graph.components(VISIBILITY)?.cyclic(&graph.budget)?;
        let is_write = |mop| self.txns.mop(mop).into_write().is_some();
        let write =
            cyclic.iter().flatten().find(|&&node| self.issued.id(node).is_some_and(is_write));
        let Some(&write) = write else { return Ok(None) };
        let Some(CausalChain { mut steps, .. }) = self.chain(graph, write, write)? else {
            return Ok(None);
        };
        // The verifier expects the cycle to begin with a read.
        let read =
            steps.iter().position(|step| matches!(step.because, EdgeReason::ReadFrom { .. }));
        steps.rotate_left(read.unwrap_or(0));
        Ok((steps.len() > 1).then_some(Proof::CausalPast { older: Vec::new(), steps }))
    }

    /// A proof that `read` missed the write that `chain` leads from. For a register, `older` leads
    /// from the write that it returned to the one that it missed.
    pub(crate) fn missed_write_proof(
        &self,
        chain: CausalChain<'h>,
        read: MopId,
        older: Vec<Step<'h>>,
    ) -> Proof<'h> {
        let CausalChain { value, mut steps } = chain;
        let (reader, index) = self.txns.locate(read);
        let writer = self.txns.writer(value).unwrap_or(reader);
        steps.push(self.txns.step(reader, writer, self.txns.because_missed(index, value)));
        Proof::CausalPast { older, steps }
    }
}

/// The proof with the fewest steps.
pub(crate) fn shortest_proof(proofs: Vec<Proof<'_>>) -> Option<Proof<'_>> {
    proofs.into_iter().min_by_key(|proof| proof.steps().len())
}
