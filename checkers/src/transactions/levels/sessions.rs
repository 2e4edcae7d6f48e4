//! Session guarantees (Terry et al., "Session guarantees for weakly consistent replicated data",
//! PDIS 1994).
//!
//! They are defined for single operations and extend to transactions in several ways. A history is
//! valid if it satisfies the strongest interpretation (transactions are atomically visible),
//! invalid if it violates the weakest (micro-operations are independent), and otherwise undecided
//! (PROOFS.md, "Sessions"). This module has the graph for the strongest.
//!
//! Its nodes stand for sets of writes, and an edge says that one set is contained in another. If a
//! session runs T1 and then T2, and T1 reads from W, there is an edge from the writes of W to those
//! visible to T1. Monotonic reads adds one from there to those visible to T2. So W is visible to
//! T2, and the guarantee fails if T2 misses a write of W.

use crate::Consistency;
use crate::budget::ReservedVec;
use crate::graph::{Graph, GraphBuilder, Node, NodeRange, Relation, Relations};
use crate::transactions::txns::{TxnId, Txns};
use crate::{Budget, Exhausted};

/// The relations along which writes become visible.
pub(crate) const VISIBILITY: Relations = Relations::WR.with(Relation::Order);

/// One of the four session guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionGuarantee {
    /// A write that a session has observed stays visible to it.
    MonotonicReads,
    /// A session's writes take effect in order.
    MonotonicWrites,
    /// A session observes its own writes.
    ReadYourWrites,
    /// A session's writes follow the writes it has observed.
    WritesFollowReads,
}

use SessionGuarantee::{MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads};

impl SessionGuarantee {
    /// The guarantees of `level`, if it is a model of single operations. Transactional levels have
    /// their own anomalies for these violations.
    pub(crate) fn promised_by(level: Consistency) -> Vec<Self> {
        let mut all = vec![MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads];
        let is_single_object = Consistency::named("linearizable").implies(level);
        all.retain(|one| is_single_object && level.implies(Consistency::named(one.names().0)));
        all
    }

    /// Whether `level` requires nothing but session guarantees.
    pub(crate) fn suffice_for(level: Consistency) -> bool {
        Consistency::named("causal").implies(level)
    }

    /// The names of the guarantee's level and of its anomaly.
    const fn names(self) -> (&'static str, &'static str) {
        match self {
            MonotonicReads => ("monotonic-reads", "monotonic-reads-cycle-exists"),
            MonotonicWrites => ("monotonic-writes", "monotonic-writes-cycle-exists"),
            ReadYourWrites => ("read-your-writes", "read-your-writes-cycle-exists"),
            WritesFollowReads => ("writes-follow-reads", "writes-follow-reads-cycle-exists"),
        }
    }

    /// The anomaly name for a violation of this guarantee.
    pub(crate) const fn anomaly(self) -> &'static str {
        self.names().1
    }

    /// The anomaly name for guarantees that cannot all hold.
    pub(crate) fn joint_anomaly(guarantees: &[Self]) -> &'static str {
        match guarantees {
            [first, rest @ ..] if rest.iter().all(|other| other == first) => first.anomaly(),
            _ if guarantees.contains(&WritesFollowReads) => "causal-cycle-exists",
            _ => "PRAM-cycle-exists",
        }
    }
}

/// Calls `visit` with the committed transactions of each session, in invocation order.
pub(crate) fn for_each_session(
    txns: &Txns<'_, impl Copy>,
    budget: &Budget,
    visit: impl FnMut(&[TxnId]) -> Result<(), Exhausted>,
) -> Result<(), Exhausted> {
    let client = |txn: TxnId| txns.spans[txn].client;
    let mut sorted = ReservedVec::of(txns.committed(), budget)?;
    sorted.sort_by(|&a, &b| (client(a), a).cmp(&(client(b), b)))?;
    sorted.chunk_by(|&a, &b| client(a) == client(b)).try_for_each(visit)
}

/// The nodes of the session graph (PROOFS.md, S13). A transaction's own node stands for its writes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SessionNodes {
    /// The writes visible to a transaction.
    pub(crate) visible: NodeRange<TxnId>,
    /// The writes that its session has made, up to and including it.
    written_so_far: NodeRange<TxnId>,
    has_monotonic_writes: bool,
}

impl SessionNodes {
    /// Starts the session graph, given a graph of the data dependencies and process order.
    ///
    /// [`VISIBILITY`] edges say that a set of writes is contained in another. Ww edges say only
    /// that it commits earlier.
    pub(crate) fn start_graph(
        txns: &Txns<'_, impl Copy>,
        dependencies: &Graph,
        guarantees: &[SessionGuarantee],
    ) -> Result<(GraphBuilder, Self), Exhausted> {
        use Relation::{Aux, Order, Wr, Ww};
        let has = |guarantee| guarantees.contains(&guarantee);
        let mut graph = GraphBuilder::new(txns.len(), &dependencies.budget);
        let [written_so_far, visible, seen_so_far] = [(); 3].map(|()| graph.add_nodes(txns.len()));
        for txn in txns.committed() {
            let writes = !txns.is_read_only(txn);
            if writes {
                graph.add_edge(txn, written_so_far.node(txn), Aux)?;
            }
            if has(WritesFollowReads) {
                graph.add_edge(visible.node(txn), seen_so_far.node(txn), Aux)?;
                if writes {
                    graph.add_edge(seen_so_far.node(txn), txn, Aux)?;
                }
            }
            graph.add_edge(visible.node(txn), txn, Ww)?;
            let edges = dependencies.edges_from(txn.into(), Relations::FLOW.with(Order));
            for edge in edges.filter(|edge| dependencies.is_primary(edge.to)) {
                let next = TxnId::from_node(edge.to);
                let mut add_if = |applies, from: Node, to: Node, relation| match applies {
                    true => graph.add_edge(from, to, relation),
                    false => Ok(()),
                };
                let written = written_so_far.node(txn);
                match edge.relation {
                    Wr => {
                        add_if(true, edge.from, visible.node(next), Wr)?;
                        add_if(has(MonotonicWrites), written, visible.node(next), Wr)?;
                    }
                    Order => {
                        add_if(true, written, written_so_far.node(next), Order)?;
                        add_if(has(ReadYourWrites), written, visible.node(next), Order)?;
                        add_if(has(MonotonicReads), visible.node(txn), visible.node(next), Order)?;
                        let (seen, next_seen) = (seen_so_far.node(txn), seen_so_far.node(next));
                        add_if(has(WritesFollowReads), seen, next_seen, Order)?;
                        let writes_in_order = has(MonotonicWrites) && !txns.is_read_only(next);
                        add_if(writes_in_order, written, edge.to, Ww)?;
                    }
                    relation => add_if(relation == Ww, edge.from, edge.to, Ww)?,
                }
            }
        }
        Ok((graph, Self { visible, written_so_far, has_monotonic_writes: has(MonotonicWrites) }))
    }

    /// The node for the writes that become visible together with those of `writer`.
    pub(crate) fn visible_with(self, writer: TxnId) -> Node {
        if self.has_monotonic_writes { self.written_so_far.node(writer) } else { writer.into() }
    }
}
