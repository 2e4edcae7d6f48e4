//! The rules for consumers: each gets the records of a partition one after another, and a group misses none.
//!
//! Offsets may have gaps, so a consumer has skipped a record only if somebody else has got it. A consumer that
//! takes a partition over starts at the offset that its group has committed. It may thus get records again, but
//! must not start beyond one that the group has never asked to commit, nor at one that it is known to have committed.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;

use deposed_history::{Call, Position, Process, ValueRef};
use rustc_hash::FxHashMap;

use super::commits::Commits;
use super::findings::Findings;
use super::operations::{ConsumerEvent, RecordId};
use super::records::Records;
use super::violation::{Committed, Sighting, Violation};
use crate::Consistency;

/// The place from which a consumer goes on in one partition.
#[derive(Clone, Copy)]
enum Cursor<'h> {
    After(Sighting<'h>),
    /// The offset that its group has committed, as it was at some time after this event.
    Committed {
        since: Position,
    },
}

#[derive(Default)]
struct Consumer<'h> {
    cursors: FxHashMap<ValueRef<'h>, Cursor<'h>>,
    /// Those to which it returns if its transaction aborts.
    marked: FxHashMap<ValueRef<'h>, Cursor<'h>>,
    /// The invocation of its last poll, since which it may have gained partitions.
    polled_at: Option<Position>,
    /// Whether a group may reassign its partitions without a trace in the history.
    is_subscribed: bool,
    /// The poll that last reassigned each partition.
    assignments: FxHashMap<ValueRef<'h>, Position>,
}

/// The offsets that one transaction has committed as consumed, from the one under which this is stored.
struct Consumption {
    last: i64,
    txn: Committed,
    assignment: Option<Position>,
}

/// The facts about one partition.
#[derive(Default)]
struct Progress<'h> {
    /// A delivery of each offset that is not known to be lost.
    delivered: BTreeMap<i64, Sighting<'h>>,
    /// The committed records that nobody has got, and that are not known to be lost. One whose commit was not
    /// acknowledged has the operation that got another of its transaction.
    undelivered: BTreeMap<i64, (RecordId, Sighting<'h>, Option<Position>)>,
    commits: Commits,
    consumed: BTreeMap<i64, Consumption>,
}

struct Replay<'a, 'h> {
    partitions: FxHashMap<ValueRef<'h>, Progress<'h>>,
    level: Consistency,
    lost: Vec<RecordId>,
    findings: &'a mut Findings<'h>,
}

pub(super) fn check<'h>(
    records: &mut Records<'_, 'h>,
    level: Consistency,
    findings: &mut Findings<'h>,
) {
    let operations = records.operations;
    let mut replay = Replay { partitions: progress(records), level, lost: Vec::new(), findings };
    let mut consumers = FxHashMap::<Process, Consumer<'h>>::default();
    // A client joins its group at its first poll, which may have failed.
    for call in operations.history.calls() {
        let process = operations.history.op(call.invocation()).process();
        consumers.entry(process).or_default().polled_at.get_or_insert(call.invocation());
    }
    let mut commits = operations.offset_commits.iter().peekable();
    for (call, event) in &operations.events {
        while let Some(commit) =
            commits.next_if(|commit| commit.call.invocation() < call.last_event())
        {
            let progress = replay.partitions.entry(commit.partition).or_default();
            progress.commits.add(commit.call, commit.last);
        }
        let process = operations.history.op(call.invocation()).process();
        let consumer = consumers.entry(process).or_default();
        match event {
            ConsumerEvent::Moved { subscribes } => {
                consumer.cursors.clear();
                consumer.is_subscribed |= subscribes;
            }
            ConsumerEvent::Assigned(partitions) => {
                let was_subscribed = std::mem::take(&mut consumer.is_subscribed);
                consumer.cursors.retain(|own, _| !was_subscribed && partitions.contains(own));
            }
            ConsumerEvent::Marked => consumer.marked.clone_from(&consumer.cursors),
            ConsumerEvent::Rewound => consumer.cursors = std::mem::take(&mut consumer.marked),
            ConsumerEvent::Polled { deliveries, reassigned } => {
                if reassigned.is_none() && consumer.is_subscribed {
                    consumer.cursors.clear();
                }
                let since = consumer.polled_at.replace(call.invocation()).unwrap_or_default();
                for &partition in reassigned.iter().flatten() {
                    consumer.cursors.insert(partition, Cursor::Committed { since });
                    consumer.assignments.insert(partition, call.last_event());
                }
                replay.poll(consumer, &operations.deliveries[deliveries.clone()]);
            }
            ConsumerEvent::Read { deliveries, .. } => {
                let mut before = None;
                for &after in &operations.deliveries[deliveries.clone()] {
                    replay.step(before.replace(after), after);
                }
            }
            // A consumer that reads uncommitted does not wait for the open transaction of its predecessor.
            ConsumerEvent::Consumed { .. } if level.allows_dirty_reads() => {}
            ConsumerEvent::Consumed { txn, partition, offsets } => {
                if let Some(txn) = records.committed(&operations.txns[*txn], level) {
                    let assignment = consumer.assignments.get(partition).copied();
                    replay.consume(txn, *partition, offsets, assignment);
                }
            }
        }
    }
    for id in replay.lost {
        records.lives[id].is_lost = true;
    }
}

fn progress<'h>(records: &Records<'_, 'h>) -> FxHashMap<ValueRef<'h>, Progress<'h>> {
    let mut partitions = FxHashMap::default();
    for (&name, partition) in &records.partitions {
        let mut progress =
            Progress { delivered: partition.delivered.clone(), ..Progress::default() };
        for &id in &partition.records {
            let life = &records.lives[id];
            let Some(place) = life.place else { continue };
            if life.is_lost {
                progress.delivered.remove(&place.offset);
            } else if life.last_reader.is_none() {
                let evidence = records.proof_of_commit(id).map(Call::invocation);
                progress.undelivered.insert(place.offset, (id, place, evidence));
            }
        }
        partitions.insert(name, progress);
    }
    partitions
}

impl<'h> Replay<'_, 'h> {
    fn poll(&mut self, consumer: &mut Consumer<'h>, deliveries: &[Sighting<'h>]) {
        for &after in deliveries {
            let partition = after.record.partition;
            match consumer.cursors.insert(partition, Cursor::After(after)) {
                Some(Cursor::After(before)) => self.step(Some(before), after),
                Some(Cursor::Committed { since }) => self.take_over(after, since),
                None => {}
            }
        }
    }

    /// Checks two records that came in a row, or the first record of a read.
    fn step(&mut self, before: Option<Sighting<'h>>, after: Sighting<'h>) {
        if let Some(before) = before.filter(|before| before.offset >= after.offset) {
            return self.findings.add(Violation::WentBack { before, after });
        }
        if before.is_some_and(|before| before.offset + 1 == after.offset) {
            return;
        }
        let progress = self.partitions.entry(after.record.partition).or_default();
        let start = before.map_or(Unbounded, |before| Excluded(before.offset));
        let gap = (start, Excluded(after.offset));
        if let Some((_, &missed)) = progress.delivered.range(gap).next() {
            self.findings.add(Violation::Skipped { before, after, missed });
        }
        let Some(before) = before else { return };
        for (_, (id, acknowledged, evidence)) in progress.undelivered.extract_if(gap, |_, _| true) {
            self.findings.add(Violation::PassedOver { acknowledged, before, after, evidence });
            self.lost.push(id);
        }
    }

    /// Checks the first record that a consumer gets from a partition that it has taken over.
    fn take_over(&mut self, after: Sighting<'h>, since: Position) {
        let progress = self.partitions.entry(after.record.partition).or_default();
        let start = progress.commits.highest_asked().map_or(Unbounded, Excluded);
        let next = progress.delivered.range((start, Unbounded)).next();
        if let Some((_, &missed)) = next.filter(|(offset, _)| **offset < after.offset) {
            self.findings.add(Violation::SkippedAtTakeover { after, missed });
        }
        // A consumer that reads uncommitted does not wait for the offsets of a transaction to settle.
        if !self.level.allows_dirty_reads()
            && let Some(commit) = progress.commits.surely_covering(after.offset, since)
        {
            self.findings.add(Violation::LostOffset { commit, after });
        }
    }

    /// Checks that no earlier transaction has consumed any of these offsets.
    fn consume(
        &mut self,
        txn: Committed,
        partition: ValueRef<'h>,
        offsets: &RangeInclusive<i64>,
        assignment: Option<Position>,
    ) {
        let consumed = &mut self.partitions.entry(partition).or_default().consumed;
        let first = *offsets.start();
        let last = *offsets.end();
        let nearest = consumed.range(..=last).next_back();
        let Some((&other_first, other)) = nearest.filter(|(_, other)| other.last >= first) else {
            consumed.insert(first, Consumption { last, txn, assignment });
            return;
        };
        let is_replaced =
            other.txn.writer < txn.writer && assignment.is_some() && assignment < other.assignment;
        let offset = first.max(other_first);
        let txns = [other.txn, txn];
        self.findings.add(Violation::ConsumedTwice { txns, partition, offset, is_replaced });
    }
}
