//! The verifier for change notifications.
//!
//! A watch must hold every event of its key in a range of revisions. Writes have unique values, so an event
//! names its write. A delete has no value, and is recognized only by its place among the writes.

use std::ops::Range;

use deposed_history::{History, ValueRef};
use rustc_hash::FxHashSet;

use super::{Operation, elements, operations, successes};
use crate::Anomaly;
use crate::AnomalyKind::{DuplicateEvent, MissingEvent, ReorderedEvent, UnexpectedEvent};

/// Verifies that the writes, deletes and watches of a witness show an anomaly on its key.
pub(in crate::invariants) fn watch(history: &History, anomaly: &Anomaly) -> bool {
    let key = Key::read(history, anomaly);
    match anomaly.kind {
        UnexpectedEvent => key.watches.iter().any(|watch| key.has_event_without_cause(watch)),
        DuplicateEvent => {
            key.watches.iter().any(Watch::repeats_event) || key.has_value_at_two_revisions()
        }
        ReorderedEvent => key.watches.iter().any(Watch::goes_back) || key.has_writes_out_of_order(),
        MissingEvent => key.watches_disagree() || key.has_missed_write() || key.has_missed_delete(),
        _ => false,
    }
}

#[derive(Clone, Copy, PartialEq)]
struct Event {
    revision: i64,
    /// A delete has none.
    value: Option<i64>,
}

/// A successful watch, which must hold every event with a revision in `(after, end]`.
struct Watch<'h> {
    op: Operation<'h>,
    after: i64,
    end: i64,
    events: Vec<Event>,
}

/// A write or a delete, whatever its outcome.
struct Change<'h> {
    op: Operation<'h>,
    /// A delete has none.
    value: Option<i64>,
    is_cited: bool,
}

/// A write of the witness, and a revision at which one of its watches has delivered it.
struct Delivered<'h> {
    write: Operation<'h>,
    revision: i64,
}

/// The operations on the key of an anomaly.
#[derive(Default)]
struct Key<'h> {
    /// Only those of the witness.
    watches: Vec<Watch<'h>>,
    writes: Vec<Change<'h>>,
    deletes: Vec<Change<'h>>,
    delivered: Vec<Delivered<'h>>,
}

impl<'h> Watch<'h> {
    fn parse(op: Operation<'h>, payload: ValueRef<'h>) -> Option<Self> {
        let mut events = Vec::new();
        for event in elements(payload.get("events")?) {
            let (revision, value) = event.as_pair()?;
            events.push(Event { revision: revision.as_int()?, value: value.as_int() });
        }
        let after = payload.get("after")?.as_int()?;
        let end = events.last().map_or(after, |event| event.revision);
        Some(Self { op, after, end, events })
    }

    fn covers(&self, revision: i64) -> bool {
        self.after < revision && revision <= self.end
    }

    /// Returns whether it has an event twice, or one from before the revision at which it resumed.
    fn repeats_event(&self) -> bool {
        let mut numbered = self.events.iter().enumerate();
        numbered.any(|(index, event)| {
            event.revision <= self.after || self.events[..index].contains(event)
        })
    }

    fn goes_back(&self) -> bool {
        !self.events.is_sorted_by(|earlier, later| earlier.revision < later.revision)
    }
}

impl<'h> Key<'h> {
    fn read(history: &'h History, anomaly: &Anomaly) -> Self {
        let is_cited = |op: &Operation<'_>| anomaly.witness.contains(&op.invocation);
        let payload_on_key = |op: &Operation<'h>| {
            let (key, payload) = if op.is_ok { op.result } else { op.argument }.as_pair()?;
            (Some(key.to_value().to_string()) == anomaly.key).then_some(payload)
        };
        let mut key = Self::default();
        for op in successes(history, "watch").filter(is_cited) {
            key.watches.extend(payload_on_key(&op).and_then(|payload| Watch::parse(op, payload)));
        }
        for op in operations(history, "delete").filter(|op| payload_on_key(op).is_some()) {
            key.deletes.push(Change { op, value: None, is_cited: is_cited(&op) });
        }
        for op in operations(history, "write") {
            let Some(value) = payload_on_key(&op).and_then(ValueRef::as_int) else { continue };
            key.writes.push(Change { op, value: Some(value), is_cited: is_cited(&op) });
            if is_cited(&op) {
                let events =
                    Vec::from_iter(key.events().filter(|event| event.value == Some(value)));
                key.delivered.extend(
                    events.iter().map(|event| Delivered { write: op, revision: event.revision }),
                );
            }
        }
        key
    }

    fn events(&self) -> impl Iterator<Item = Event> {
        self.watches.iter().flat_map(|watch| watch.events.iter().copied())
    }

    /// Returns whether a watch has an event that no change can have caused by the time that the watch returned.
    fn has_event_without_cause(&self, watch: &Watch<'_>) -> bool {
        let was_invoked = |change: &&Change<'_>| change.op.invocation < watch.op.completion;
        let written =
            FxHashSet::from_iter(self.writes.iter().filter(was_invoked).map(|write| write.value));
        watch.events.iter().any(|event| match event.value {
            Some(_) => !written.contains(&event.value),
            None => self
                .deletes
                .iter()
                .filter(was_invoked)
                .all(|delete| self.is_below(delete, event.revision)),
        })
    }

    /// Returns whether a change is known to have a lower revision, since it preceded a write that has.
    fn is_below(&self, change: &Change<'_>, revision: i64) -> bool {
        self.delivered
            .iter()
            .any(|later| change.op.precedes(later.write.invocation) && later.revision < revision)
    }

    fn has_value_at_two_revisions(&self) -> bool {
        let has_twin = |event: Event| {
            self.events()
                .any(|other| other.value == event.value && other.revision != event.revision)
        };
        self.events().filter(|event| event.value.is_some()).any(has_twin)
    }

    /// Returns whether a write has a higher revision than one that began after it had returned.
    fn has_writes_out_of_order(&self) -> bool {
        let is_overtaken = |earlier: &Delivered<'_>| {
            let mut later = self
                .delivered
                .iter()
                .filter(|other| earlier.write.precedes(other.write.invocation));
            later.any(|other| other.revision < earlier.revision)
        };
        self.delivered.iter().any(is_overtaken)
    }

    /// Returns whether one watch has an event that another lacks, although that covers its revision.
    fn watches_disagree(&self) -> bool {
        let lacks = |watch: &Watch<'_>| {
            self.events()
                .any(|event| watch.covers(event.revision) && !watch.events.contains(&event))
        };
        self.watches.iter().any(lacks)
    }

    fn has_missed_write(&self) -> bool {
        let is_missed = |write: &Change<'_>| {
            self.watched_revisions(write).is_some()
                && self.events().all(|event| event.value != write.value)
        };
        self.writes.iter().filter(|write| write.is_cited).any(is_missed)
    }

    fn has_missed_delete(&self) -> bool {
        let is_missed = |delete: &Change<'_>| {
            let Some(revisions) = self.watched_revisions(delete) else { return false };
            // A delete of a key that has never been written has no event.
            let follows_write = revisions.start > 0;
            follows_write
                && !self
                    .events()
                    .any(|event| event.value.is_none() && revisions.contains(&event.revision))
        };
        self.deletes.iter().filter(|delete| delete.is_cited).any(is_missed)
    }

    /// Returns the revisions from the last write before a change to the first write after it, if the watches cover
    /// them without a gap.
    fn watched_revisions(&self, change: &Change<'_>) -> Option<Range<i64>> {
        let earlier =
            self.delivered.iter().filter(|other| other.write.precedes(change.op.invocation));
        let later =
            self.delivered.iter().filter(|other| change.op.precedes(other.write.invocation));
        let low = earlier.map(|other| other.revision).max().unwrap_or(0);
        let high = later.map(|other| other.revision).min()?;

        // A gap would start right after `low`, or right after the end of a watch.
        let ends = self.watches.iter().map(|watch| watch.end).chain([low]);
        for end in ends.filter(|end| (low..high).contains(end)) {
            if !self.watches.iter().any(|watch| watch.covers(end + 1)) {
                return None;
            }
        }
        Some(low..high)
    }
}
