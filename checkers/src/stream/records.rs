//! Follows each record from its send to its deliveries, and finds those that must not have been delivered, that
//! have two offsets, or that share one.

use std::collections::BTreeMap;

use deposed_history::{Call, Outcome, Position, ValueRef};
use index_vec::{IndexVec, index_vec};
use indexmap::IndexMap;
use rustc_hash::{FxBuildHasher, FxHashSet};

use super::findings::Findings;
use super::operations::{ConsumerEvent, Operations, RecordId, Txn, TxnId};
use super::violation::{Committed, Record, Sighting, Violation};
use crate::Consistency;

/// The facts about one record that was sent.
#[derive(Clone, Default)]
pub(super) struct Life<'h> {
    /// Its offset, as its acknowledgement shows it or else its first delivery.
    pub(super) place: Option<Sighting<'h>>,
    /// The latest poll or read that returned it.
    pub(super) last_reader: Option<Position>,
    pub(super) is_lost: bool,
}

/// The facts about one partition.
#[derive(Default)]
pub(super) struct Partition<'h> {
    /// The records that were sent to it, in the order of their sends.
    pub(super) records: Vec<RecordId>,
    /// The first delivery of each offset.
    pub(super) delivered: BTreeMap<i64, Sighting<'h>>,
    /// The last read of the whole partition, with its records.
    pub(super) last_read: Option<(Position, Vec<Sighting<'h>>)>,
}

/// The records of a history.
pub(super) struct Records<'a, 'h> {
    pub(super) operations: &'a Operations<'h>,
    pub(super) lives: IndexVec<RecordId, Life<'h>>,
    pub(super) partitions: IndexMap<ValueRef<'h>, Partition<'h>, FxBuildHasher>,
    /// For each transaction, the first operation that got one of its records, which shows that it has committed.
    /// A level that allows dirty reads has none.
    pub(super) first_readers: IndexVec<TxnId, Option<Call>>,
}

impl<'a, 'h> Records<'a, 'h> {
    pub(super) fn new(
        operations: &'a Operations<'h>,
        level: Consistency,
        findings: &mut Findings<'h>,
    ) -> Self {
        let mut records = Self {
            operations,
            lives: index_vec![Life::default(); operations.sends.len()],
            partitions: IndexMap::default(),
            first_readers: index_vec![None; operations.txns.len()],
        };
        for id in records.ids() {
            records.add_send(id);
        }
        // A record is reported once, however often it is delivered.
        let mut reported = FxHashSet::default();
        for (call, event) in &operations.events {
            let (ConsumerEvent::Polled { deliveries, .. } | ConsumerEvent::Read { deliveries, .. }) =
                event
            else {
                continue;
            };
            let deliveries = &operations.deliveries[deliveries.clone()];
            for &delivery in deliveries {
                for violation in records.add_delivery(*call, delivery, level) {
                    if reported.insert((std::mem::discriminant(&violation), delivery.record)) {
                        findings.add(violation);
                    }
                }
            }
            if let ConsumerEvent::Read { partition, .. } = event {
                let last_read = &mut records.partitions.entry(*partition).or_default().last_read;
                if last_read.as_ref().is_none_or(|(last, _)| *last < call.invocation()) {
                    *last_read = Some((call.invocation(), deliveries.to_vec()));
                }
            }
        }
        records.place_seen_transactions(findings);
        records.compare_acknowledged_offsets(findings);
        records
    }

    fn add_send(&mut self, id: RecordId) {
        let record = self.record(id);
        self.partitions.entry(record.partition).or_default().records.push(id);
        self.lives[id].place = self.told_place(id).filter(|_| self.is_acknowledged(id));
    }

    /// Notes a delivery, and returns what is wrong with it.
    fn add_delivery(
        &mut self,
        reader: Call,
        delivery: Sighting<'h>,
        level: Consistency,
    ) -> Vec<Violation<'h>> {
        let mut violations = Vec::new();
        let partition = self.partitions.entry(delivery.record.partition).or_default();
        let first_there = *partition.delivered.entry(delivery.offset).or_insert(delivery);
        if first_there.record != delivery.record {
            violations.push(Violation::Conflicting([first_there, delivery]));
        }
        let id = self.id_of(delivery.record);
        if let Some(id) = id {
            self.lives[id].last_reader = self.lives[id].last_reader.max(Some(delivery.call));
        }
        let was_sent = |id: &RecordId| self.writer(*id).call.invocation() < reader.last_event();
        let Some(id) = id.filter(was_sent) else {
            violations.push(Violation::Unwritten(delivery));
            return violations;
        };
        let place = *self.lives[id].place.get_or_insert(delivery);
        if place.offset != delivery.offset {
            violations.push(Violation::Duplicated([place, delivery]));
        }
        if !level.allows_dirty_reads() {
            violations.extend(dirty_read(self.writer(id), reader, delivery));
            let txn = self.txn_of(id);
            self.first_readers[txn].get_or_insert(reader);
        }
        violations
    }

    /// Holds a transaction that has timed out to the offsets that it was told, once it is seen to have committed.
    fn place_seen_transactions(&mut self, findings: &mut Findings<'h>) {
        for id in self.ids() {
            let Some(told) = self.proof_of_commit(id).and(self.told_place(id)) else { continue };
            if let Some(delivery) = self.lives[id].place.filter(|seen| seen.offset != told.offset) {
                findings.add(Violation::Duplicated([told, delivery]));
            }
            self.lives[id].place.get_or_insert(told);
        }
    }

    fn told_place(&self, id: RecordId) -> Option<Sighting<'h>> {
        let offset = self.operations.sends[id.index()].offset?;
        Some(Sighting { call: self.writer(id).call.invocation(), record: self.record(id), offset })
    }

    /// For a record whose commit has timed out, returns the first operation that got one of its transaction.
    pub(super) fn proof_of_commit(&self, id: RecordId) -> Option<Call> {
        self.first_readers[self.txn_of(id)].filter(|_| self.writer(id).outcome() == Outcome::Info)
    }

    /// Finds the acknowledged records that were never delivered, and whose offsets others have.
    fn compare_acknowledged_offsets(&self, findings: &mut Findings<'h>) {
        for partition in self.partitions.values() {
            let mut undelivered = BTreeMap::new();
            for place in partition.records.iter().filter_map(|&id| self.lives[id].place) {
                let other = match partition.delivered.get(&place.offset) {
                    Some(&delivery) => delivery,
                    None => *undelivered.entry(place.offset).or_insert(place),
                };
                let is_acknowledgement = self.id_of(place.record).is_some_and(|id| {
                    self.is_acknowledged(id) || self.told_place(id) == Some(place)
                });
                if is_acknowledgement && other.record != place.record {
                    findings.add(Violation::Conflicting([place, other]));
                }
            }
        }
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = RecordId> + use<> {
        RecordId::range(self.lives.len())
    }

    pub(super) fn id_of(&self, record: Record<'h>) -> Option<RecordId> {
        self.operations.sends.get_index_of(&record).map(RecordId::new)
    }

    pub(super) fn record(&self, id: RecordId) -> Record<'h> {
        *self.operations.sends.get_index(id.index()).expect("an id is an index").0
    }

    pub(super) fn txn_of(&self, id: RecordId) -> TxnId {
        self.operations.sends[id.index()].txn
    }

    pub(super) fn writer(&self, id: RecordId) -> &'a Txn<'h> {
        &self.operations.txns[self.txn_of(id)]
    }

    /// Returns the first operation whose completion shows that a record was written. It need not have committed.
    pub(super) fn evidence(&self, id: RecordId) -> Option<Call> {
        let writer = self.writer(id).call;
        let own_reply = writer.acknowledgement().map(|_| writer);
        own_reply
            .into_iter()
            .chain(self.first_readers[self.txn_of(id)])
            .min_by_key(|call| call.last_event())
    }

    pub(super) fn is_acknowledged(&self, id: RecordId) -> bool {
        self.writer(id).outcome() == Outcome::Ok
    }

    /// Returns the proof that a transaction has committed: its acknowledgement, or else the delivery of a record at
    /// a level that forbids dirty reads.
    pub(super) fn committed(&self, txn: &Txn<'_>, level: Consistency) -> Option<Committed> {
        let writer = txn.call.invocation();
        let commit = txn.commit?;
        if commit.outcome() == Outcome::Ok {
            return Some(Committed { writer, reader: None });
        }
        if commit.outcome() == Outcome::Fail || level.allows_dirty_reads() {
            return None;
        }
        let lives = txn.sends.clone().map(|index| &self.lives[RecordId::new(index)]);
        let reader = lives.filter_map(|life| life.last_reader).max()?;
        let is_after_commit =
            self.operations.history.call_at(reader)?.last_event() > commit.invocation();
        is_after_commit.then_some(Committed { writer, reader: Some(reader) })
    }

    /// Returns the invocations of the operations that acknowledged a lost record, ascending.
    pub(super) fn lost_writes(&self) -> Vec<Position> {
        let lost = self.ids().filter(|&id| self.lives[id].is_lost && self.is_acknowledged(id));
        let commits = lost.filter_map(|id| self.writer(id).commit);
        let mut invocations = Vec::from_iter(commits.map(Call::invocation));
        invocations.sort_unstable();
        invocations.dedup();
        invocations
    }
}

/// Returns the violation in a delivery of a record that its transaction had not committed.
fn dirty_read<'h>(txn: &Txn<'h>, reader: Call, delivery: Sighting<'h>) -> Option<Violation<'h>> {
    let writer = txn.call.invocation();
    let is_too_early = |commit: Call| commit == reader || reader.last_event() < commit.invocation();
    if txn.outcome() == Outcome::Fail {
        Some(Violation::Aborted { writer, delivery })
    } else if txn.commit.is_some_and(is_too_early) {
        Some(Violation::Uncommitted { writer, delivery })
    } else {
        None
    }
}
