//! Session guarantees for registers (PROOFS.md, S18).
//!
//! Two accesses to a key by one session order the versions involved. If it reads 1 and then 2,
//! monotonic reads puts 1 before 2. If another session reads 2 and then 1, the orders form a cycle,
//! which violates the guarantees that produced them.

use super::Registers;
use super::saturation::Saturation;
use crate::Exhausted;
use crate::budget::ReservedVec;
use crate::graph::{GraphBuilder, Node, Relation, Stop};
use crate::id::Id;
use crate::transactions::dependencies::cycles::find_data_cycles;
use crate::transactions::dependencies::facts::Facts;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::levels::sessions::SessionGuarantee::{
    self, MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads,
};
use crate::transactions::levels::sessions::{SessionNodes, VISIBILITY, for_each_session};
use crate::transactions::txns::{KeyId, KeyMap, Mop, TxnId, ValueId};
use crate::transactions::witness::certificate::{EdgeReason, FoundAnomalies, Proof, Step};

/// A read or write of a version, and its transaction.
type Access = (ValueId, TxnId);

/// A session's last accesses to a key.
#[derive(Debug, Clone, Copy, Default)]
struct SessionState {
    last_read: Option<Access>,
    last_write: Option<Access>,
}

/// Two versions that a session accessed in turn, in the transactions `first` and `second`.
#[derive(Debug, Clone, Copy)]
struct SessionOrder {
    key: KeyId,
    before: ValueId,
    /// `None` is the initial version, which is a violation by itself.
    after: Option<ValueId>,
    first: TxnId,
    second: TxnId,
    guarantee: SessionGuarantee,
}

impl<'h> Registers<'h> {
    /// Whether `guarantees` hold with atomically visible transactions. Every read must correspond
    /// to a version.
    pub(super) fn satisfies_sessions(
        &self,
        facts: &Facts,
        guarantees: &[SessionGuarantee],
    ) -> Result<bool, Stop> {
        let dependencies = facts.graph(OrderKind::Process, &self.budget)?;
        let start_graph = || SessionNodes::start_graph(&self.txns, &dependencies, guarantees);
        let (visibility, nodes) = start_graph()?;
        let saturation = Saturation { registers: self, facts };
        let visible = |txn| nodes.visible.node(txn);
        let pairs = saturation.infer_from_paths(&visibility.finish()?, VISIBILITY, visible)?;
        let (mut commits, _) = start_graph()?;
        for pair in pairs.iter() {
            let Some(after) = pair.after else { return Ok(false) };
            commits.add_edge(pair.before, after, Relation::Ww)?;
        }
        Ok(commits.finish()?.is_acyclic(VISIBILITY.with(Relation::Ww))?)
    }

    /// Reports sessions that together violate `guarantees` on a single key.
    pub(super) fn find_session_violations(
        &self,
        guarantees: &[SessionGuarantee],
        found: &mut FoundAnomalies<'h>,
    ) -> Result<(), Stop> {
        if guarantees.is_empty() {
            return Ok(());
        }
        let orders = self.session_orders(guarantees)?;
        // The nodes of this graph are values.
        let node = |value: ValueId| Node::new(value.index());
        let mut graph = GraphBuilder::new(self.txns.value_count(), &self.budget);
        for order in orders.iter() {
            match order.after {
                Some(after) => graph.add_edge(node(order.before), node(after), Relation::Ww)?,
                None => found.add(order.guarantee.anomaly(), || self.nil_read_proof(order)),
            }
        }
        for cycle in find_data_cycles(&graph.finish()?)?.shown {
            let orders = cycle.edges.iter().filter_map(|edge| {
                orders
                    .iter()
                    .find(|o| (node(o.before), o.after.map(node)) == (edge.from, Some(edge.to)))
            });
            let (broken, steps): (Vec<_>, Vec<_>) = orders
                .filter_map(|order| Some((order.guarantee, self.session_step(order)?)))
                .unzip();
            found.add(SessionGuarantee::joint_anomaly(&broken), || Proof::Cycle(steps));
        }
        Ok(())
    }

    /// The orders that `guarantees` impose on each access and its session's last read and write.
    fn session_orders(
        &self,
        guarantees: &[SessionGuarantee],
    ) -> Result<ReservedVec<SessionOrder>, Exhausted> {
        let Self { txns, budget, .. } = self;
        let mut states = KeyMap::<SessionState>::new(txns.key_count(), budget)?;
        let (mut orders, mut steps) = (ReservedVec::new(budget), budget.steps());
        for_each_session(txns, budget, |session| {
            states.clear();
            for &txn in session {
                steps.step()?;
                for &mop in txns.mops(txn) {
                    let (key, after, [follows_read, follows_write]) = match mop {
                        Mop::Write(w) => {
                            (w.key, Some(w.value), [WritesFollowReads, MonotonicWrites])
                        }
                        Mop::Read(r) => (r.key, r.result, [MonotonicReads, ReadYourWrites]),
                    };
                    let is_read = matches!(mop, Mop::Read(_));
                    let is_own_read = |value| is_read && txns.writer(value) == Some(txn);
                    if after.is_some_and(|value| !txns.is_final(value) || is_own_read(value)) {
                        continue;
                    }
                    let state = states.get(key).unwrap_or_default();
                    for (earlier, guarantee) in
                        [(state.last_read, follows_read), (state.last_write, follows_write)]
                    {
                        let Some((before, first)) = earlier else { continue };
                        // Overlapping transactions are not ordered. Within one transaction, only a
                        // write after a read is.
                        let is_ordered =
                            txns.spans[first].precedes(txns.spans[txn]) || first == txn && !is_read;
                        if is_ordered && Some(before) != after && guarantees.contains(&guarantee) {
                            let second = txn;
                            orders.push(SessionOrder {
                                key,
                                before,
                                after,
                                first,
                                second,
                                guarantee,
                            })?;
                        }
                    }
                    if let Some(value) = after.filter(|_| is_read) {
                        states.insert(key, SessionState { last_read: Some((value, txn)), ..state });
                    }
                }
                // A transaction's writes constrain its session only once it is acknowledged.
                for write in txns.final_writes(txn).filter(|_| txns.spans[txn].is_acknowledged()) {
                    let state = states.get(write.key).unwrap_or_default();
                    let last_write = Some((write.value, txn));
                    states.insert(write.key, SessionState { last_write, ..state });
                }
            }
            Ok(())
        })?;
        Ok(orders)
    }

    /// The step from the writer of an order's earlier version to that of its later one.
    fn session_step(&self, order: &SessionOrder) -> Option<Step<'h>> {
        let (txns, after) = (&self.txns, order.after?);
        let because = EdgeReason::InSession {
            key: txns.recorded_key(order.key),
            before: txns.recorded_value(order.before),
            after: txns.recorded_value(after),
            first: txns.invocation(order.first),
            second: txns.invocation(order.second),
        };
        Some(txns.step(txns.writer(order.before)?, txns.writer(after)?, because))
    }

    /// A proof that a session read the initial version after reading or writing a later one.
    fn nil_read_proof(&self, order: &SessionOrder) -> Proof<'h> {
        let (txns, &SessionOrder { key, before, first, second, .. }) = (&self.txns, order);
        let writer = txns.writer(before).unwrap_or(first);
        let nil_read = txns.indexed_reads(second).find(|(_, r)| r.key == key && r.result.is_none());
        let steps = [
            (writer != first).then(|| txns.step(writer, first, txns.because_read(before))),
            Some(txns.step(first, second, EdgeReason::Process)),
            nil_read
                .map(|(index, _)| txns.step(second, writer, txns.because_missed(index, before))),
        ];
        Proof::Cycle(steps.into_iter().flatten().collect())
    }
}
