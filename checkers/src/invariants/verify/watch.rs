//! The verifier for change notifications.

use deposed_history::{History, ValueRef};
use rustc_hash::FxHashSet;

use super::{Operation, elements, operations, successes};
use crate::Anomaly;
use crate::AnomalyKind::{DuplicateEvent, MissingEvent, ReorderedEvent, UnexpectedEvent};

/// A successful watch, which claims to hold every event with a revision in `(after, end]`.
struct Watch<'h> {
    op: Operation<'h>,
    after: i64,
    end: i64,
    /// Revisions and values. A delete has no value.
    events: Vec<(i64, Option<i64>)>,
}

impl<'h> Watch<'h> {
    fn parse(op: Operation<'h>, payload: ValueRef<'h>) -> Option<Self> {
        let payload = payload.as_map()?;
        let event = |event: ValueRef<'_>| {
            event.as_pair().and_then(|(r, v)| Some((r.as_int()?, v.as_int())))
        };
        let events: Vec<_> = elements(payload.get("events")?).map(event).collect::<Option<_>>()?;
        let after = payload.get("after")?.as_int()?;
        Some(Self { op, after, end: events.last().map_or(after, |event| event.0), events })
    }
}

/// Verifies that the writes, deletes and watches of a witness show an anomaly on its key.
pub(in crate::invariants) fn watch<'h>(history: &'h History, anomaly: &Anomaly) -> bool {
    let is_cited = |op: &Operation<'_>| anomaly.witness.contains(&op.invocation);
    let payload = |op: &Operation<'h>| {
        let (key, payload) = if op.is_ok { op.result } else { op.argument }.as_pair()?;
        (Some(key.to_value().to_string()) == anomaly.key).then_some(payload)
    };
    let watches = successes(history, "watch").filter(is_cited);
    let watches = Vec::from_iter(watches.filter_map(|op| Watch::parse(op, payload(&op)?)));
    let writes = operations(history, "write").filter_map(|op| Some((op, payload(&op)?.as_int()?)));
    let cited_writes = Vec::from_iter(writes.clone().filter(|(op, _)| is_cited(op)));
    let deletes = Vec::from_iter(operations(history, "delete").filter(|op| payload(op).is_some()));
    let events = || watches.iter().flat_map(|watch| watch.events.iter().copied());
    // The cited writes that were delivered, each with its revision.
    let delivered = Vec::from_iter(cited_writes.iter().flat_map(|&(write, value)| {
        events()
            .filter(move |event| event.1 == Some(value))
            .map(move |(revision, _)| (write, revision))
    }));
    match anomaly.kind {
        UnexpectedEvent => watches.iter().any(|watch| {
            let sent = writes.clone().filter(|(write, _)| write.invocation < watch.op.completion);
            let sent = FxHashSet::from_iter(sent.map(|(_, value)| value));
            let may_cause = |delete: &Operation<'_>, revision: i64| {
                let mut earlier = delivered.iter().filter(|(_, other)| *other < revision);
                delete.invocation < watch.op.completion
                    && !earlier.any(|(write, _)| delete.precedes(write.invocation))
            };
            watch.events.iter().any(|&(revision, value)| match value {
                Some(value) => !sent.contains(&value),
                None => !deletes.iter().any(|delete| may_cause(delete, revision)),
            })
        }),
        DuplicateEvent => {
            let repeats = |Watch { after, events, .. }: &Watch<'_>| {
                (0..events.len())
                    .any(|at| events[at].0 <= *after || events[..at].contains(&events[at]))
            };
            watches.iter().any(repeats)
                || events().any(|a| events().any(|b| a.1.is_some() && a.1 == b.1 && a.0 != b.0))
        }
        ReorderedEvent => {
            watches.iter().any(|watch| !watch.events.is_sorted_by(|a, b| a.0 < b.0))
                || delivered.iter().any(|(a, a_revision)| {
                    delivered
                        .iter()
                        .any(|(b, revision)| a.precedes(b.invocation) && a_revision > revision)
                })
        }
        MissingEvent => {
            let covering =
                |revision| watches.iter().filter(move |w| w.after < revision && revision <= w.end);
            // The revisions between which real time puts a change, if the watches cover all of them.
            let covered_bounds = |change: &Operation<'_>| {
                let earlier =
                    delivered.iter().filter(|(other, _)| other.precedes(change.invocation));
                let later = delivered.iter().filter(|(other, _)| change.precedes(other.invocation));
                let low = earlier.map(|&(_, revision)| revision).max().unwrap_or(0);
                let high = later.map(|&(_, revision)| revision).min()?;
                // A gap would start right after `low` or after the end of a watch.
                let ends = watches.iter().map(|watch| watch.end).chain([low]);
                ends.filter(|end| (low..high).contains(end))
                    .all(|end| covering(end + 1).next().is_some())
                    .then_some(low..high)
            };
            events().any(|event| covering(event.0).any(|watch| !watch.events.contains(&event)))
                || cited_writes.iter().any(|(write, value)| {
                    events().all(|e| e.1 != Some(*value)) && covered_bounds(write).is_some()
                })
                || deletes.iter().filter(|op| is_cited(op)).filter_map(covered_bounds).any(
                    |bounds| {
                        bounds.start > 0
                            && events().all(|e| e.1.is_some() || !bounds.contains(&e.0))
                    },
                )
        }
        _ => false,
    }
}
