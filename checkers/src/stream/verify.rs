//! Checks a claim about a stream against the raw history, without the checker's indexes.
//!
//! Each function looks through the operations again. That is slow, but only a few claims are verified.

use std::ops::RangeInclusive;

use deposed_history::{Call, History, ListRef, Outcome, Position, ValueRef};

use super::claim::{Beyond, Claim, Committed, Dependency, Record, Sighting};

/// Returns whether the history has the violation that a claim describes.
pub(super) fn verify(history: &History, claim: &Claim<'_>) -> bool {
    let raw = Raw(history);
    match *claim {
        Claim::Unwritten(delivery) => {
            let sent = raw.writer_of(delivery.record).unwrap_or(Position::NEVER);
            raw.delivers(delivery) && raw.completion(delivery.call) < sent
        }
        Claim::Aborted { writer, delivery } => {
            let has_failed = raw.commit_of(writer).is_none_or(|end| end.outcome() == Outcome::Fail);
            raw.delivers(delivery) && raw.sends(writer, delivery.record) && has_failed
        }
        Claim::Uncommitted { writer, delivery } => {
            let asked = raw.commit_of(writer).map_or(Position::NEVER, Call::invocation);
            let is_early = writer == delivery.call || raw.completion(delivery.call) < asked;
            raw.delivers(delivery) && raw.sends(writer, delivery.record) && is_early
        }
        Claim::Duplicated([one, other]) => {
            raw.shows(one)
                && raw.shows(other)
                && one.record == other.record
                && one.offset != other.offset
        }
        Claim::Conflicting([one, other]) => {
            let is_same_place = is_same_partition(one, other) && one.offset == other.offset;
            raw.shows(one) && raw.shows(other) && is_same_place && one.record != other.record
        }
        Claim::Reordered { first, second, evidence, .. } => {
            let sends = raw.sent_by(evidence);
            let step =
                |sighting: Sighting<'_>| sends.iter().position(|sent| *sent == sighting.record);
            let is_earlier_step = step(first).is_some() && step(first) < step(second);
            let came_first =
                is_earlier_step || raw.was_written_before(first.record, evidence, second.record);
            raw.shows(first) && raw.shows(second) && is_below(second, first) && came_first
        }
        Claim::Lost { writer, record, beyond } => {
            let (found, is_beyond) = match beyond {
                Beyond::ByOffset(last) => {
                    let own = raw.acknowledged(writer).into_iter().find(|own| own.record == record);
                    (last, own.is_some_and(|own| own.offset <= last.offset))
                }
                Beyond::ByTime { later, evidence } => {
                    (later, raw.was_written_before(record, evidence, later.record))
                }
            };
            raw.sends(writer, record)
                && raw.is_committed(writer)
                && raw.lacks(found, record)
                && is_beyond
        }
        Claim::PassedOver { acknowledged, before, after } => {
            let mut calls = history.calls().iter().map(|call| call.invocation());
            let is_delivered = calls.any(|call| {
                raw.delivered(call).iter().any(|got| got.record == acknowledged.record)
            });
            raw.acknowledged(acknowledged.call).contains(&acknowledged)
                && raw.are_in_a_row(before, after)
                && is_below(before, acknowledged)
                && is_below(acknowledged, after)
                && !is_delivered
        }
        Claim::Torn { writer, record, later, evidence } => {
            raw.sends(writer, record)
                && evidence != writer
                && raw.was_written_before(record, evidence, later.record)
                && raw.lacks(later, record)
        }
        Claim::Skipped { before, after, missed } => {
            let starts_below = match before {
                Some(before) => raw.are_in_a_row(before, after) && is_below(before, missed),
                None => {
                    raw.f(after.call) == "read" && raw.delivered(after.call).first() == Some(&after)
                }
            };
            starts_below && raw.delivers(missed) && is_below(missed, after)
        }
        Claim::SkippedAtTakeover { after, missed } => {
            let may_have_committed = |call: &Call| {
                let has_aborted =
                    raw.f(call.invocation()) == "txn" && call.outcome() == Outcome::Fail;
                let ranges = raw.consumed(call.invocation(), missed.record.partition);
                call.invocation() < raw.completion(after.call)
                    && !has_aborted
                    && ranges.iter().any(|offsets| *offsets.end() >= missed.offset)
            };
            raw.delivers(after)
                && raw.delivers(missed)
                && is_below(missed, after)
                && !history.calls().iter().any(may_have_committed)
        }
        Claim::WentBack { before, after } => {
            raw.are_in_a_row(before, after) && after.offset <= before.offset
        }
        Claim::ReplacedProducer { begin: txn, successor, end } => {
            let begin = txn.writer;
            let identity = |call| history.op(call).value().as_pair().map(|(producer, _)| producer);
            [begin, successor].map(|call| raw.f(call)) == ["begin"; 2]
                && identity(begin) == identity(successor)
                && raw.completion(begin) < successor
                && raw.completion(successor) < end
                && raw.commit_of(begin).map(Call::invocation) == Some(end)
                && raw.proves(txn)
        }
        Claim::ConsumedTwice { txns, partition, offset, .. } => {
            let consumes = |txn: Committed| {
                let ranges = raw.consumed(txn.writer, partition);
                raw.proves(txn) && ranges.iter().any(|offsets| offsets.contains(&offset))
            };
            txns[0].writer != txns[1].writer && txns.into_iter().all(consumes)
        }
        Claim::Cycle(ref edges) => {
            let mut neighbours = edges.iter().zip(edges.iter().cycle().skip(1));
            let is_closed = neighbours.all(|(edge, next)| edge.ends()[1] == next.ends()[0]);
            edges.len() > 1 && is_closed && edges.iter().all(|edge| raw.has_dependency(edge))
        }
    }
}

fn is_same_partition(one: Sighting<'_>, other: Sighting<'_>) -> bool {
    one.record.partition == other.record.partition
}

fn is_below(lower: Sighting<'_>, higher: Sighting<'_>) -> bool {
    is_same_partition(lower, higher) && lower.offset < higher.offset
}

/// Returns a partition's name in one form, whether it is a number or a number in a string.
fn canonical(partition: ValueRef<'_>) -> ValueRef<'_> {
    partition.as_str().and_then(|text| text.parse().ok()).map_or(partition, ValueRef::Int)
}

/// Returns the records in a list of `[offset value]`.
fn listed<'h>(call: Position, partition: ValueRef<'h>, entries: ValueRef<'h>) -> Vec<Sighting<'h>> {
    let sighting = |entry: ValueRef<'h>| {
        let (offset, value) = entry.as_pair()?;
        let record = Record { partition: canonical(partition), value };
        Some(Sighting { call, record, offset: offset.as_int()? })
    };
    entries.as_list().into_iter().flat_map(ListRef::iter).filter_map(sighting).collect()
}

/// Returns the records in the result of one poll.
fn polled(call: Position, poll: ListRef<'_>) -> Vec<Sighting<'_>> {
    let partitions = poll.get(1).and_then(ValueRef::as_map).into_iter().flat_map(|map| map.iter());
    partitions.flat_map(|(partition, entries)| listed(call, partition, entries)).collect()
}

/// The history. Its operations are named by the positions of their invocations.
#[derive(Clone, Copy)]
struct Raw<'h>(&'h History);

impl<'h> Raw<'h> {
    fn f(self, call: Position) -> &'h str {
        self.0.op(call).f()
    }

    /// Returns the position of a successful completion, or else [`Position::NEVER`].
    fn completion(self, call: Position) -> Position {
        self.0.call_at(call).and_then(Call::acknowledgement).unwrap_or(Position::NEVER)
    }

    /// Returns the steps with one name in the request or the reply at a position, if there is one.
    fn steps(self, event: Position, name: &str) -> Vec<ListRef<'h>> {
        let Some(op) = self.0.get(event) else { return Vec::new() };
        let steps = match op.f() {
            "begin" => op.value().as_pair().and_then(|(_, steps)| steps.as_list()),
            "send" | "poll" | "commit" | "txn" => op.value().as_list(),
            _ => None,
        };
        let steps = steps.into_iter().flat_map(ListRef::iter).filter_map(ValueRef::as_list);
        steps.filter(|step| step.get(0).and_then(ValueRef::as_str) == Some(name)).collect()
    }

    fn sent_by(self, call: Position) -> Vec<Record<'h>> {
        let record = |step: ListRef<'h>| {
            Some(Record { partition: canonical(step.get(1)?), value: step.get(2)? })
        };
        self.steps(call, "send").into_iter().filter_map(record).collect()
    }

    fn sends(self, call: Position, record: Record<'_>) -> bool {
        self.sent_by(call).contains(&record)
    }

    fn writer_of(self, record: Record<'_>) -> Option<Position> {
        self.0.calls().iter().map(|call| call.invocation()).find(|&call| self.sends(call, record))
    }

    /// Returns the operation that commits the sends of another.
    fn commit_of(self, writer: Position) -> Option<Call> {
        if self.f(writer) != "begin" {
            return self.0.call_at(writer);
        }
        let process = self.0.op(writer).process();
        let next = self.0.calls().iter().find(|call| {
            let op = self.0.op(call.invocation());
            call.invocation() > writer
                && op.process() == process
                && matches!(op.f(), "begin" | "end")
        });
        next.copied().filter(|call| self.f(call.invocation()) == "end")
    }

    fn is_committed(self, writer: Position) -> bool {
        self.commit_of(writer).is_some_and(|commit| commit.outcome() == Outcome::Ok)
    }

    /// Returns the offsets that a writer was told, if it committed.
    fn acknowledged(self, call: Position) -> Vec<Sighting<'h>> {
        let offset = |step: &ListRef<'h>| step.get(2)?.as_pair()?.0.as_int();
        let results = self.steps(self.completion(call), "send");
        let sends = self.sent_by(call).into_iter().zip(results).filter(|_| self.is_committed(call));
        sends
            .filter_map(|(record, step)| Some(Sighting { call, record, offset: offset(&step)? }))
            .collect()
    }

    /// Returns the records that an operation has polled or read.
    fn delivered(self, call: Position) -> Vec<Sighting<'h>> {
        let completion = self.completion(call);
        if self.f(call) != "read" {
            return self
                .steps(completion, "poll")
                .into_iter()
                .flat_map(|poll| polled(call, poll))
                .collect();
        }
        let reply = self.0.get(completion).and_then(|reply| reply.value().as_pair());
        let Some((partition, result)) = reply else { return Vec::new() };
        listed(
            call,
            partition,
            result.as_map().and_then(|fields| fields.get("values")).unwrap_or(result),
        )
    }

    fn delivers(self, sighting: Sighting<'_>) -> bool {
        self.delivered(sighting.call).contains(&sighting)
    }

    fn shows(self, sighting: Sighting<'_>) -> bool {
        self.delivers(sighting) || self.acknowledged(sighting.call).contains(&sighting)
    }

    /// Returns whether a read of the partition of `missing` has `found`, but not `missing`.
    fn lacks(self, found: Sighting<'_>, missing: Record<'_>) -> bool {
        let contents = self.delivered(found.call);
        self.f(found.call) == "read"
            && found.record.partition == missing.partition
            && contents.contains(&found)
            && contents.iter().all(|other| other.record != missing)
    }

    /// Returns whether `evidence` is the writer of `earlier` or got one of its records, and completed before
    /// `later` was sent.
    fn was_written_before(
        self,
        earlier: Record<'_>,
        evidence: Position,
        later: Record<'_>,
    ) -> bool {
        let Some(writer) = self.writer_of(earlier) else { return false };
        let siblings = self.sent_by(writer);
        let is_evidence = evidence == writer
            || self.delivered(evidence).iter().any(|got| siblings.contains(&got.record));
        is_evidence && self.writer_of(later).is_some_and(|sent| self.completion(evidence) < sent)
    }

    /// Returns whether one consumer, or one read, got two records of a partition in a row.
    fn are_in_a_row(self, before: Sighting<'_>, after: Sighting<'_>) -> bool {
        let sequence = match self.f(after.call) {
            "read" => self.delivered(after.call).into_iter().map(Some).collect(),
            _ => self.polled_by_process(after),
        };
        sequence.windows(2).any(|pair| pair == [Some(before), Some(after)])
    }

    /// Returns all that the process of a delivery has polled from its partition, with `None` wherever the
    /// consumer may have been moved.
    fn polled_by_process(self, delivery: Sighting<'_>) -> Vec<Option<Sighting<'h>>> {
        let process = self.0.op(delivery.call).process();
        let partition = delivery.record.partition;
        let mut sequence = Vec::new();
        let mut is_subscribed = false;
        for call in
            self.0.calls().iter().filter(|call| self.0.op(call.invocation()).process() == process)
        {
            let outcome = call.outcome();
            let is_ok = outcome == Outcome::Ok;
            let call = call.invocation();
            let f = self.f(call);
            is_subscribed = f == "subscribe" || is_subscribed && !(f == "assign" && is_ok);
            let stays = |poll: &ListRef<'_>| outcome == Outcome::Fail && poll.len() > 1;
            let may_have_got_more = !is_ok && !self.steps(call, "poll").iter().all(stays);
            if matches!(f, "assign" | "subscribe") || may_have_got_more {
                sequence.push(None);
            }
            for poll in self.steps(self.completion(call), "poll") {
                let may_have_moved = match poll.get(2).and_then(ValueRef::as_list) {
                    Some(reassigned) => reassigned.iter().any(|name| canonical(name) == partition),
                    None => is_subscribed,
                };
                if may_have_moved {
                    sequence.push(None);
                }
                let own =
                    polled(call, poll).into_iter().filter(|got| got.record.partition == partition);
                sequence.extend(own.map(Some));
            }
        }
        sequence
    }

    /// Returns the offsets of a partition that an operation asks to commit as consumed.
    fn consumed(self, call: Position, partition: ValueRef<'_>) -> Vec<RangeInclusive<i64>> {
        let mut ranges = Vec::new();
        for step in self.steps(call, "commit") {
            let offsets = step.get(2).and_then(ValueRef::as_pair);
            if let Some((ValueRef::Int(first), ValueRef::Int(last))) = offsets
                && step.get(1).map(canonical) == Some(partition)
            {
                ranges.push(first..=last);
            }
        }
        ranges
    }

    /// Returns whether a transaction was acknowledged, or its reader got one of its records after it asked to commit.
    fn proves(self, txn: Committed) -> bool {
        let Some(reader) = txn.reader else { return self.is_committed(txn.writer) };
        let asked = self.commit_of(txn.writer).map_or(Position::NEVER, Call::invocation);
        asked < self.completion(reader)
            && self.delivered(reader).iter().any(|got| self.sends(txn.writer, got.record))
    }

    fn has_dependency(self, dependency: &Dependency<'_>) -> bool {
        match *dependency {
            Dependency::WriteRead { writer, delivery } => {
                self.sends(writer, delivery.record) && self.delivers(delivery)
            }
            Dependency::WriteWrite { writers, records: [lower, higher] } => {
                let is_own = |writer, place: Sighting<'_>| {
                    self.sends(writer, place.record) && self.shows(place)
                };
                is_own(writers[0], lower) && is_own(writers[1], higher) && is_below(lower, higher)
            }
        }
    }
}
