//! Groups the operations of a register by value, and puts the values in order.
//!
//! An optional write counts only if it is *needed* (R1): a definite operation observed its value,
//! or a needed cas replaced it. If `write 1`, `cas 1→2` and `write 3` all time out and a read
//! returns 2, the first two took effect and the third can be ignored.

use std::iter::successors;
use std::ops::Index;

use index_vec::IndexVec;

use super::operation::{Action, OpId, Operation, RegisterHistory, ValueId};
use crate::linearizable::time::Time;

/// A summary of one value's writer and readers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cluster {
    /// The only operation that can have written the value.
    pub(super) writer: Option<OpId>,
    /// The value that the first cas to observe this one replaced it with.
    successor: Option<ValueId>,
    /// The earliest return among the writer and the readers.
    first_return: Time,
    /// The latest invocation among them.
    last_invocation: Time,
    is_written_by_cas: bool,
}

impl Cluster {
    const EMPTY: Self = Self {
        writer: None,
        successor: None,
        first_return: Time::NEVER,
        last_invocation: Time::START,
        is_written_by_cas: false,
    };

    /// Whether the value is neither written, nor read, nor the initial value.
    fn is_empty(&self) -> bool {
        self.first_return == Time::NEVER && self.last_invocation == Time::START
    }
}

/// The cluster of each value.
pub(super) struct Clusters(IndexVec<ValueId, Cluster>);

impl Index<ValueId> for Clusters {
    type Output = Cluster;

    fn index(&self, value: ValueId) -> &Cluster {
        &self.0[value]
    }
}

impl Clusters {
    /// Returns `None` if a value that matters may have been written twice.
    pub(super) fn new(register: &RegisterHistory) -> Option<Self> {
        let mut clusters = Self(register.per_value(Cluster::EMPTY));
        if !clusters.assign_writers(register) {
            return None;
        }
        clusters.0[ValueId::INITIAL].first_return = Time::START;
        for (id, op) in register.ops.iter_enumerated() {
            let Some(value) = clusters.value_of(id, op) else { continue };
            let cluster = &mut clusters.0[value];
            cluster.first_return = cluster.first_return.min(op.returned);
            cluster.last_invocation = cluster.last_invocation.max(op.invoked);
            if let Action::Cas { from, to } = op.action {
                cluster.is_written_by_cas = true;
                clusters.0[from].successor.get_or_insert(to);
            }
        }
        Some(clusters)
    }

    /// Assigns the definite writers and the needed optional ones. Returns false if they are not
    /// unique.
    fn assign_writers(&mut self, register: &RegisterHistory) -> bool {
        let mut is_needed = register.per_value(false);
        let mut optional_writers = Vec::new();
        for (id, op) in register.ops.iter_enumerated() {
            if op.is_optional() {
                optional_writers.extend(op.action.written().map(|value| (value, id)));
                continue;
            }
            if op.action.written().is_some_and(|value| !self.assign(value, id)) {
                return false;
            }
            if let Some(value) = op.action.observed() {
                is_needed[value] = true;
            }
        }
        optional_writers.sort_unstable();
        let mut needed: Vec<(ValueId, OpId)> =
            optional_writers.iter().copied().filter(|&(value, _)| is_needed[value]).collect();
        while let Some((value, writer)) = needed.pop() {
            if !self.assign(value, writer) {
                return false;
            }
            if let Some(replaced) = register.ops[writer].action.observed()
                && !std::mem::replace(&mut is_needed[replaced], true)
            {
                let lower = optional_writers.partition_point(|&(value, _)| value < replaced);
                let from_replaced = optional_writers[lower..].iter();
                needed.extend(from_replaced.take_while(|&&(value, _)| value == replaced));
            }
        }
        true
    }

    /// Records the writer of a value. Returns false if the value already has a source.
    fn assign(&mut self, value: ValueId, writer: OpId) -> bool {
        value != ValueId::INITIAL && self.0[value].writer.replace(writer).is_none()
    }

    /// The value whose cluster an operation is in. A failed cas is in none, nor is a write that is not
    /// needed.
    pub(super) fn value_of(&self, id: OpId, op: &Operation) -> Option<ValueId> {
        op.action.resulting().filter(|&value| !op.is_optional() || self[value].writer == Some(id))
    }

    /// The operations of all clusters, each with its value.
    pub(super) fn members<'r>(
        &self,
        register: &'r RegisterHistory,
    ) -> impl Iterator<Item = (OpId, &'r Operation, ValueId)> {
        register.ops.iter_enumerated().filter_map(|(id, op)| Some((id, op, self.value_of(id, op)?)))
    }

    /// The first cas that replaced a value.
    pub(super) fn replacing_cas(&self, value: ValueId) -> Option<OpId> {
        self[self[value].successor?].writer
    }

    /// The first value of each chain, in an order that real time allows if it allows any (R3).
    pub(super) fn chains_in_order(&self) -> Vec<ValueId> {
        let is_head = |value: &ValueId| !self[*value].is_empty() && !self[*value].is_written_by_cas;
        let mut heads = Vec::from_iter(self.0.indices().filter(is_head));
        heads.sort_by_cached_key(|&head| self.moment(head));
        heads
    }

    /// The moment by which chains are sorted: the first return in one or, if that is earlier, its last
    /// invocation.
    pub(super) fn moment(&self, head: ValueId) -> Time {
        let first_return = self.chain(head).map(|value| self[value].first_return).min();
        let last_invocation = self.chain(head).map(|value| self[value].last_invocation).max();
        first_return.min(last_invocation).unwrap_or(Time::START)
    }

    /// `value` and its successors. The sequence is endless if `value` lies on a cycle.
    pub(super) fn chain(&self, value: ValueId) -> impl Iterator<Item = ValueId> {
        successors(Some(value), |&value| self[value].successor)
    }
}
