//! Deciding a level when no cycle has ruled it out.
//!
//! If the version order is only partly known, an acyclic graph does not prove a level above read
//! committed: a valid order must also exist, and is searched for.

use crate::budget::Budget;
use crate::graph::{Edge, Relation};
use crate::transactions::dependencies::facts::{Facts, KeyFacts};
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::{self, Isolation};
use crate::transactions::txns::{TxnId, Txns};
use crate::transactions::witness::build::FindReason;
use crate::transactions::witness::certificate::{FoundAnomalies, Proof};
use crate::{Consistency, Exhausted, Undecided};

/// The order of transactions that a level requires.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequiredOrder {
    pub(crate) isolation: Isolation,
    order: OrderKind,
    /// The anomaly to report if no such order exists.
    anomaly: &'static str,
}

impl RequiredOrder {
    /// The order that `level` requires, or `None` if a graph alone decides it.
    pub(crate) const fn of(level: Consistency) -> Option<Self> {
        use Isolation::{Cursor, Serial, Snapshot};
        let (isolation, anomaly) = match level {
            Consistency::ReadUncommitted
            | Consistency::ReadCommitted
            | Consistency::MonotonicAtomicView
            | Consistency::ReadAtomic
            | Consistency::ReadYourWrites
            | Consistency::MonotonicReads
            | Consistency::Causal => return None,
            Consistency::CursorStability => (Cursor, "G-cursor"),
            Consistency::RepeatableRead => (Serial, "PL-2.99-cycle-exists"),
            Consistency::SnapshotIsolation => (Snapshot, "PL-SI-cycle-exists"),
            Consistency::StrongSessionSnapshotIsolation => {
                (Snapshot, "strong-session-snapshot-isolation-cycle-exists")
            }
            Consistency::StrongSnapshotIsolation => {
                (Snapshot, "strong-snapshot-isolation-cycle-exists")
            }
            Consistency::Serializable => (Serial, "PL-3-cycle-exists"),
            Consistency::StrongSessionSerializable => {
                (Serial, "strong-session-serializable-cycle-exists")
            }
            Consistency::StrictSerializable => (Serial, "PL-SS-cycle-exists"),
        };
        Some(Self { isolation, order: OrderKind::of(level), anomaly })
    }
}

/// The inputs of the search for an order.
pub(crate) struct Decider<'a, 'h, R> {
    pub(crate) txns: &'a Txns<'h, R>,
    pub(crate) facts: &'a Facts,
    pub(crate) find_reason: &'a FindReason<'a, 'h>,
    pub(crate) budget: &'a Budget,
}

impl<'h, R: Copy> Decider<'_, 'h, R> {
    /// Searches for the `required` order, and adds an anomaly if there is none. Returns the reason
    /// if that was not decided.
    pub(crate) fn decide(
        &self,
        required: RequiredOrder,
        found: &mut FoundAnomalies<'h>,
    ) -> Option<Undecided> {
        let RequiredOrder { isolation, order, anomaly } = required;
        let proof = match order::exists(self.facts, isolation, order, self.budget) {
            Ok(true) => return None,
            Ok(false) => self.no_order_proof(isolation, order),
            Err(stop) => {
                let reason =
                    format!("{stop} during the search for an order that explains all reads");
                return Some(Undecided::whole(self.txns.history, reason));
            }
        };
        match proof {
            Ok(proof) => {
                found.add(anomaly, || proof);
                None
            }
            Err(stop) => {
                let known = Some("the search found no order that explains all reads".into());
                let reason = format!("{stop} while minimizing a witness for verification");
                Some(Undecided { known, ..Undecided::whole(self.txns.history, reason) })
            }
        }
    }

    /// The proof that a level's order does not exist: a minimal set of transactions without one,
    /// and the dependencies between them.
    fn no_order_proof(
        &self,
        isolation: Isolation,
        order: OrderKind,
    ) -> Result<Proof<'h>, Exhausted> {
        let core = order::minimal_core(self.facts, isolation, order, self.budget)?;
        let spans = &core.spans;
        // The core has its own ids.
        let original = |txn: TxnId| self.txns.invoked_at(spans[txn].invocation);
        let step = |from, relation, to| {
            let edge = Edge { from: original(from)?.into(), to: original(to)?.into(), relation };
            self.txns.justify(edge, order, self.find_reason)
        };
        let reads = core.reads.iter();
        let mut known: Vec<_> =
            reads.filter_map(|read| step(read.writer?, Relation::Wr, read.reader)).collect();
        // Add the write order that other transactions' reads revealed.
        for KeyFacts { chain, unordered, .. } in core.by_key() {
            known.extend(chain.windows(2).filter_map(|two| step(two[0], Relation::Ww, two[1])));
            known.extend(unordered.iter().filter_map(|&to| step(*chain.last()?, Relation::Ww, to)));
        }
        let precedes = |a: TxnId, b: TxnId| match order {
            OrderKind::Data => false,
            OrderKind::Process => spans[a].client == spans[b].client && spans[a].precedes(spans[b]),
            OrderKind::RealTime => spans[a].precedes(spans[b]),
        };
        for (a, b) in spans.indices().flat_map(|a| spans.indices().map(move |b| (a, b))) {
            if precedes(a, b) && !spans.indices().any(|mid| precedes(a, mid) && precedes(mid, b)) {
                known.extend(step(a, Relation::Order, b));
            }
        }
        let txns = spans.iter().map(|span| span.invocation).collect();
        Ok(Proof::NoOrder { txns, isolation, order, known })
    }
}
