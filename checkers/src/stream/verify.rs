//! Checks a violation of a stream against the raw history, without the checker's indexes.
//!
//! Each function looks through the operations again. That is slow, but only a few violations are verified.

use std::ops::RangeInclusive;

use deposed_history::{Call, History, ListRef, Outcome, Position, ValueRef};

use super::violation::{Beyond, Committed, Dependency, Record, Sighting, Violation};

/// Returns whether the history has the given violation.
pub(super) fn verify(history: &History, violation: &Violation<'_>) -> bool {
    let raw = Raw(history);
    let has_aborted =
        |call: &Call| raw.f(call.invocation()) == "txn" && call.outcome() == Outcome::Fail;
    match *violation {
        Violation::Unwritten(delivery) => {
            let sent = raw.writer_of(delivery.record).unwrap_or(Position::NEVER);
            raw.delivers(delivery) && raw.end(delivery.call) < sent
        }
        Violation::Aborted { writer, delivery } => {
            let has_failed = raw.commit_of(writer).is_none_or(|end| end.outcome() == Outcome::Fail);
            raw.delivers(delivery) && raw.sends(writer, delivery.record) && has_failed
        }
        Violation::Uncommitted { writer, delivery } => {
            let asked = raw.commit_of(writer).map_or(Position::NEVER, Call::invocation);
            let is_early = writer == delivery.call || raw.end(delivery.call) < asked;
            raw.delivers(delivery) && raw.sends(writer, delivery.record) && is_early
        }
        Violation::Duplicated([one, other]) => {
            raw.shows(one)
                && raw.shows(other)
                && one.record == other.record
                && one.offset != other.offset
        }
        Violation::Conflicting([one, other]) => {
            raw.shows(one)
                && raw.shows(other)
                && is_same_place(one, other)
                && one.record != other.record
        }
        Violation::Reordered { first, second, evidence, .. } => {
            let came_first = raw.sends_in_order(evidence, first.record, second.record)
                || raw.was_written_before(first.record, evidence, second.record);
            raw.shows(first) && raw.shows(second) && is_below(second, first) && came_first
        }
        Violation::Lost { writer, reader, record, beyond } => {
            let own = raw.acknowledged(writer).into_iter().find(|own| own.record == record);
            let is_missing = match beyond {
                Beyond::ByOffset(last) => {
                    raw.lacks(last, record) && own.is_some_and(|own| own.offset <= last.offset)
                }
                Beyond::ByTime { later, evidence } => {
                    raw.lacks(later, record)
                        && raw.was_written_before(record, evidence, later.record)
                }
                Beyond::ByStep(later) => {
                    raw.lacks(later, record) && raw.sends_in_order(writer, record, later.record)
                }
                Beyond::InItsPlace(other) => {
                    own.is_some_and(|own| is_same_place(own, other))
                        && raw.delivers(other)
                        && !raw.is_delivered(record)
                }
            };
            raw.sends(writer, record) && raw.took_effect(writer, reader) && is_missing
        }
        Violation::LostOffset { commit, after } => {
            let ranges = |call| raw.consumed(call, after.record.partition);
            let may_undo_it = |call: &Call| {
                let own = call.invocation();
                (commit < raw.end(own) || call.outcome() == Outcome::Info)
                    && own < raw.end(after.call)
                    && !has_aborted(call)
                    && ranges(own).iter().any(|offsets| *offsets.end() < after.offset)
            };
            !ranges(commit).is_empty()
                && Some(raw.completion(commit)) < raw.gained_since(after)
                && !history.calls().iter().any(may_undo_it)
        }
        Violation::PassedOver { acknowledged, before, after, evidence } => {
            let writer = acknowledged.call;
            raw.took_effect(writer, evidence)
                && raw.acknowledged(writer).contains(&acknowledged)
                && raw.are_in_a_row(before, after)
                && is_below(before, acknowledged)
                && is_below(acknowledged, after)
                && !raw.is_delivered(acknowledged.record)
        }
        Violation::Skipped { before, after, missed } => {
            let starts_below = match before {
                Some(before) => raw.are_in_a_row(before, after) && is_below(before, missed),
                None => {
                    raw.f(after.call) == "read" && raw.delivered(after.call).first() == Some(&after)
                }
            };
            starts_below && raw.delivers(missed) && is_below(missed, after)
        }
        Violation::SkippedAtTakeover { after, missed } => {
            let may_have_committed = |call: &Call| {
                let ranges = raw.consumed(call.invocation(), missed.record.partition);
                call.invocation() < raw.end(after.call)
                    && !has_aborted(call)
                    && ranges.iter().any(|offsets| *offsets.end() >= missed.offset)
            };
            raw.delivers(after)
                && raw.delivers(missed)
                && is_below(missed, after)
                && !history.calls().iter().any(may_have_committed)
        }
        Violation::WentBack { before, after } => {
            raw.are_in_a_row(before, after) && after.offset <= before.offset
        }
        Violation::ReplacedProducer { begin: txn, successor, end } => {
            let begin = txn.writer;
            let identity = |call| history.op(call).value().as_pair().map(|(producer, _)| producer);
            [begin, successor].map(|call| raw.f(call)) == ["begin"; 2]
                && identity(begin) == identity(successor)
                && raw.completion(begin) < successor
                && raw.completion(successor) < end
                && raw.commit_of(begin).map(Call::invocation) == Some(end)
                && raw.proves(txn)
        }
        Violation::ConsumedTwice { txns, partition, offset, .. } => {
            let consumes = |txn: Committed| {
                let ranges = raw.consumed(txn.writer, partition);
                raw.proves(txn) && ranges.iter().any(|offsets| offsets.contains(&offset))
            };
            txns[0].writer != txns[1].writer && txns.into_iter().all(consumes)
        }
        Violation::Cycle(ref edges) => {
            let mut neighbours = edges.iter().zip(edges.iter().cycle().skip(1));
            let is_closed = neighbours.all(|(edge, next)| edge.ends()[1] == next.ends()[0]);
            edges.len() > 1 && is_closed && edges.iter().all(|edge| raw.has_dependency(edge))
        }
    }
}

fn is_same_place(one: Sighting<'_>, other: Sighting<'_>) -> bool {
    one.record.partition == other.record.partition && one.offset == other.offset
}

fn is_below(lower: Sighting<'_>, higher: Sighting<'_>) -> bool {
    lower.record.partition == higher.record.partition && lower.offset < higher.offset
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
    entries.items().filter_map(sighting).collect()
}

/// Returns the records in the result of one poll.
fn polled(call: Position, poll: ListRef<'_>) -> Vec<Sighting<'_>> {
    let partitions = poll.get(1).and_then(ValueRef::as_map).into_iter().flat_map(|map| map.iter());
    partitions.flat_map(|(partition, entries)| listed(call, partition, entries)).collect()
}

/// Returns whether a poll lists a partition as reassigned, if it has such a list.
fn is_reassigned(poll: ListRef<'_>, partition: ValueRef<'_>) -> Option<bool> {
    Some(poll.get(2)?.as_list()?.iter().any(|name| canonical(name) == partition))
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

    /// Returns the position of any completion, or else [`Position::NEVER`].
    fn end(self, call: Position) -> Position {
        self.0.call_at(call).and_then(Call::completion).unwrap_or(Position::NEVER)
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

    fn sends_in_order(self, call: Position, first: Record<'_>, second: Record<'_>) -> bool {
        self.sent_by(call)
            .into_iter()
            .skip_while(|&sent| sent != first)
            .skip(1)
            .any(|sent| sent == second)
    }

    fn writer_of(self, record: Record<'_>) -> Option<Position> {
        self.0.calls().iter().map(|call| call.invocation()).find(|&call| self.sends(call, record))
    }

    /// All calls of the process that made one.
    fn calls_of_process(self, call: Position) -> impl Iterator<Item = Call> {
        let process = self.0.op(call).process();
        let calls = self.0.calls().iter().copied();
        calls.filter(move |call| self.0.op(call.invocation()).process() == process)
    }

    /// Returns the operation that commits the sends of another.
    fn commit_of(self, writer: Position) -> Option<Call> {
        if self.f(writer) != "begin" {
            return self.0.call_at(writer);
        }
        let mut later = self.calls_of_process(writer).filter(|call| call.invocation() > writer);
        let next = later.find(|call| matches!(self.f(call.invocation()), "begin" | "end"));
        next.filter(|call| self.f(call.invocation()) == "end")
    }

    fn is_committed(self, writer: Position) -> bool {
        self.commit_of(writer).is_some_and(|commit| commit.outcome() == Outcome::Ok)
    }

    fn took_effect(self, writer: Position, reader: Option<Position>) -> bool {
        reader.map_or(self.is_committed(writer), |reader| self.got_from(reader, writer))
    }

    /// Returns the offsets that a writer was told, if it committed.
    fn acknowledged(self, call: Position) -> Vec<Sighting<'h>> {
        let offset = |step: &ListRef<'h>| step.get(2)?.as_pair()?.0.as_int();
        let results = self.steps(self.end(call), "send");
        let has_timed_out =
            self.commit_of(call).is_some_and(|commit| commit.outcome() == Outcome::Info);
        let is_committed = self.is_committed(call)
            || has_timed_out
                && self.0.calls().iter().any(|reader| self.got_from(reader.invocation(), call));
        let sends = self.sent_by(call).into_iter().zip(results).filter(|_| is_committed);
        sends
            .filter_map(|(record, step)| Some(Sighting { call, record, offset: offset(&step)? }))
            .collect()
    }

    /// Returns the records that an operation has polled or read.
    fn delivered(self, call: Position) -> Vec<Sighting<'h>> {
        let completion = self.completion(call);
        if self.f(call) != "read" {
            return self
                .steps(self.end(call), "poll")
                .into_iter()
                .flat_map(|poll| polled(call, poll))
                .collect();
        }
        let reply = self.0.get(completion).and_then(|reply| reply.value().as_pair());
        let Some((partition, result)) = reply else { return Vec::new() };
        listed(call, partition, result.get("values").unwrap_or(result))
    }

    fn delivers(self, sighting: Sighting<'_>) -> bool {
        self.delivered(sighting.call).contains(&sighting)
    }

    fn is_delivered(self, record: Record<'_>) -> bool {
        let mut all = self.0.calls().iter().flat_map(|call| self.delivered(call.invocation()));
        all.any(|got| got.record == record)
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
        let is_evidence = evidence == writer && self.completion(writer) != Position::NEVER
            || self.got_from(evidence, writer);
        is_evidence && self.writer_of(later).is_some_and(|sent| self.end(evidence) < sent)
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
        let partition = delivery.record.partition;
        let mut sequence = Vec::new();
        let mut is_subscribed = false;
        for call in self.calls_of_process(delivery.call) {
            let outcome = call.outcome();
            let is_ok = outcome == Outcome::Ok;
            let call = call.invocation();
            let f = self.f(call);
            let before = sequence.last().copied().flatten();
            let request = self.0.op(call).value();
            let names_it = request.items().any(|name| canonical(name) == partition);
            if f == "subscribe" || f == "assign" && !(is_ok && names_it && !is_subscribed) {
                sequence.push(None);
            }
            is_subscribed = f == "subscribe" || is_subscribed && !(f == "assign" && is_ok);
            let has_results = is_ok
                || self
                    .0
                    .get(self.end(call))
                    .is_some_and(|end| end.value().as_list().is_some() && end.value() != request);
            for poll in self.steps(if has_results { self.end(call) } else { call }, "poll") {
                let may_have_moved = if is_ok || poll.get(1).and_then(ValueRef::as_map).is_some() {
                    is_reassigned(poll, partition).unwrap_or(is_subscribed)
                } else {
                    outcome != Outcome::Fail || poll.len() == 1
                };
                if may_have_moved {
                    sequence.push(None);
                }
                let own =
                    polled(call, poll).into_iter().filter(|got| got.record.partition == partition);
                sequence.extend(own.map(Some));
            }
            // A transaction that aborts takes its consumer back.
            if has_results && !is_ok {
                sequence.extend([None, before.filter(|_| f == "txn")]);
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
        asked < self.end(reader) && self.got_from(reader, txn.writer)
    }

    fn got_from(self, reader: Position, writer: Position) -> bool {
        let sent = self.sent_by(writer);
        self.delivered(reader).iter().any(|got| sent.contains(&got.record))
    }

    /// Returns the earliest event at which a consumer can have gained the partition of a delivery, if that is its
    /// first since then.
    fn gained_since(self, delivery: Sighting<'_>) -> Option<Position> {
        let partition = delivery.record.partition;
        let (mut previous, mut gained) = (None, None);
        for call in self.calls_of_process(delivery.call).map(Call::invocation) {
            previous.get_or_insert(call);
            for poll in self.steps(self.completion(call), "poll") {
                if is_reassigned(poll, partition) == Some(true) {
                    gained = previous;
                }
                match polled(call, poll).into_iter().find(|got| got.record.partition == partition) {
                    Some(first) if first == delivery => return gained,
                    Some(_) => gained = None,
                    None => {}
                }
                previous = Some(call);
            }
        }
        None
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
