//! The checker for change notifications: events must be ordered, complete and not duplicated.
//!
//! A history is valid if the writes to each key can be arranged in one log that contains every
//! acknowledged write, respects their real-time order, and of which every watch returned a
//! contiguous slice. Revisions make that order explicit, so no search is needed.
//!
//! The checker merges all watches into that log, and then compares each watch with it. If one
//! watcher receives the revisions 1, 2, 3 and another 1, 3, the second has a `missing-event`. If the
//! write at revision 3 was acknowledged before that at 2 was invoked, it is a `reordered-event`.
//!
//! The event of a delete has no value, and deleting an absent key may have no event, so events cannot
//! be matched with deletes. They are compared between watches like any other. Beyond that, each event
//! needs some delete that can have caused it, and each acknowledged delete needs some event between
//! the writes around it. A delete that all watches get twice, or out of turn, may thus go unnoticed.

mod operations;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::fencing::final_phase;
use deposed_history::{History, Position};

use self::operations::{Batch, KeyHistory, Write, decode};
use super::verify;
use crate::AnomalyKind::{DuplicateEvent, MissingEvent, ReorderedEvent, UnexpectedEvent};
use crate::analysis::introduction;
use crate::{Analysis, Anomaly, AnomalyKind, Budget, Checker, Exhausted, Undecided};

/// Checks `write` of `[key, value]`, with unique integer values, and `delete` of `[key, nil]` against
/// `watch` operations that complete with `[key, {after, events: [[revision, value], ...]}]`. The value
/// of a delete is nil. A watch may begin at any revision.
///
/// The first anomaly of each key is reported: `reordered-event`, `duplicate-event`, `missing-event`
/// or `unexpected-event`. The verdict is `unknown` if the watchers had not caught up at the end.
#[derive(Debug, Clone, Copy, Default)]
pub struct Watch;

impl Checker for Watch {
    fn name(&self) -> &str {
        "watch"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let mut anomalies = Vec::new();
        let mut undecided = Vec::new();
        let keys = decode(history).unwrap_or_else(|reason| {
            undecided.push(Undecided::whole(history, reason));
            BTreeMap::new()
        });
        for (key, ops) in &keys {
            match check_key(history, ops, budget) {
                Ok(()) => {}
                Err(Stop::Unread(reason)) => {
                    undecided.push(Undecided::whole(history, reason).for_lack_of_reads());
                }
                Err(Stop::Exhausted(exhausted)) => {
                    undecided.push(Undecided::whole(history, exhausted.to_string()));
                }
                Err(Stop::Anomaly(kind, summary, witness)) => {
                    anomalies.push(explain(history, key, kind, summary, witness));
                }
            }
        }
        let events: usize =
            keys.values().flat_map(|ops| &ops.batches).map(|b| b.events.len()).sum();
        if events == 0 && undecided.is_empty() {
            let has_writes = super::has_succeeded(history, "write");
            undecided.push(Undecided::unread(history, "no watch delivered an event", has_writes));
        }
        let writes: usize = keys.values().map(|ops| ops.writes.len()).sum();
        let mut summary = format!("{events} events delivered for {writes} writes");
        let deletes: usize = keys.values().map(|ops| ops.deletes.len()).sum();
        if deletes > 0 {
            summary += &format!(" and {deletes} deletes");
        }
        let compacted: usize = keys.values().map(undelivered_writes).sum();
        if compacted > 0 && anomalies.is_empty() && undecided.is_empty() {
            summary += &format!("; {compacted} undelivered writes are excused by compaction");
        }
        Analysis::from_findings(self.name(), summary, anomalies, undecided).verified(
            history,
            budget,
            |anomaly| verify::watch(history, anomaly),
        )
    }
}

/// Counts the acknowledged writes that no watcher received.
fn undelivered_writes(ops: &KeyHistory) -> usize {
    let events = ops.batches.iter().flat_map(|batch| &batch.events);
    let delivered: BTreeSet<i64> = events.filter_map(|&(_, value)| value).collect();
    let acknowledged = ops.writes.iter().filter(|(_, write)| write.acknowledged.is_some());
    acknowledged.filter(|(value, _)| !delivered.contains(value)).count()
}

/// The reason why the check of a key ended early.
enum Stop {
    /// The anomaly's kind, its summary, and the invocations that prove it.
    Anomaly(AnomalyKind, String, Vec<Position>),
    /// A watcher did not get far enough to tell.
    Unread(String),
    Exhausted(Exhausted),
}

impl From<Exhausted> for Stop {
    fn from(exhausted: Exhausted) -> Self {
        Self::Exhausted(exhausted)
    }
}

/// The event of a write, with that write and the invocation of the first watch that delivered it.
#[derive(Clone, Copy)]
struct Delivered {
    revision: i64,
    value: i64,
    write: Write,
    watch: Position,
}

/// All delivered events of a key.
#[derive(Default)]
struct Log<'a> {
    /// The value at each revision, and the first watch that delivered it.
    events: BTreeMap<i64, (Option<i64>, &'a Batch)>,
    /// The events of writes.
    by_revision: BTreeMap<i64, Delivered>,
    by_value: BTreeMap<i64, Delivered>,
}

fn check_key(history: &History, ops: &KeyHistory, budget: &Budget) -> Result<(), Stop> {
    let mut log = Log::default();
    for batch in budget.pace(&ops.batches) {
        merge(&mut log, batch?, ops)?;
    }
    for batch in budget.pace(&ops.batches) {
        check_contiguous(&log, batch?)?;
    }
    check_real_time(&log)?;
    check_deletes_were_sent(&log, ops)?;
    check_undelivered(&log, ops, history.header().is_prefix, budget)?;
    if history.header().is_prefix {
        return Ok(());
    }
    let newest = log.by_revision.values().rfind(|event| event.write.acknowledged.is_some());
    newest.map_or(Ok(()), |newest| check_caught_up(history, ops, newest.revision))
}

/// Checks that the last watcher got to a revision, and so did those of every node that had delivered
/// events and was still asked in the final phase. A node that is down is not asked.
fn check_caught_up(history: &History, ops: &KeyHistory, revision: i64) -> Result<(), Stop> {
    let start = final_phase(history).unwrap_or(Position::NEVER);
    let finals = history.calls().iter().rev().take_while(|call| call.invocation() > start);
    let watches = finals.map(|call| history.op(call.invocation())).filter(|op| op.f() == "watch");
    let asked = BTreeSet::from_iter(watches.filter_map(|op| op.node()));
    let mut reached = BTreeMap::new();
    for batch in &ops.batches {
        if let Some(node) = history.op(batch.invocation).node().filter(|node| asked.contains(node))
        {
            let end = reached.entry(format!("the watchers on {node}")).or_insert(batch.end());
            *end = batch.end().max(*end);
        }
    }
    let last = ops.batches.last().map(|batch| ("the last watcher".to_owned(), batch.end()));
    match last.into_iter().chain(reached).find(|(_, end)| *end < revision) {
        Some((who, end)) => Err(Stop::Unread(format!(
            "{who} stopped at revision {end}, before revision {revision}"
        ))),
        None => Ok(()),
    }
}

/// Adds a batch to the log, checking that it is ordered and that its values were written once.
fn merge<'a>(log: &mut Log<'a>, batch: &'a Batch, ops: &KeyHistory) -> Result<(), Stop> {
    let mut previous = batch.after;
    let watch = batch.invocation;
    for (index, &(revision, value)) in batch.events.iter().enumerate() {
        if revision <= previous {
            let again =
                revision <= batch.after || batch.events[..index].contains(&(revision, value));
            let kind = if again { DuplicateEvent } else { ReorderedEvent };
            let summary = format!("revision {revision} was delivered after revision {previous}");
            return Err(Stop::Anomaly(kind, summary, vec![watch]));
        }
        previous = revision;
        log.events.entry(revision).or_insert((value, batch));
        let Some(value) = value else { continue };
        let Some(&write) =
            ops.writes.get(&value).filter(|write| write.invocation < batch.completion)
        else {
            let summary = format!("value {value} was delivered, but had not been written");
            return Err(Stop::Anomaly(UnexpectedEvent, summary, vec![watch]));
        };
        let event = Delivered { revision, value, write, watch };
        let first = log.by_value.entry(value).or_insert(event);
        if first.revision != revision {
            let summary = format!(
                "value {value} was delivered as revisions {} and {revision}",
                first.revision
            );
            return Err(Stop::Anomaly(DuplicateEvent, summary, vec![first.watch, watch]));
        }
        log.by_revision.entry(revision).or_insert(event);
    }
    Ok(())
}

/// Checks that a batch has every event of its range that any watch received.
fn check_contiguous(log: &Log<'_>, batch: &Batch) -> Result<(), Stop> {
    for ((&revision, &(value, other)), own) in
        log.events.range(batch.after.saturating_add(1)..).zip(&batch.events)
    {
        if (revision, value) != *own {
            let event = value.map_or_else(|| "a delete".into(), |value| format!("value {value}"));
            let summary = format!(
                "one watch received {event} at revision {revision}, and another skipped it"
            );
            let witness = vec![other.invocation, batch.invocation];
            return Err(Stop::Anomaly(MissingEvent, summary, witness));
        }
    }
    Ok(())
}

fn check_real_time(log: &Log<'_>) -> Result<(), Stop> {
    let mut events = log.by_revision.values();
    let Some(mut latest) = events.next() else { return Ok(()) };
    for event in events {
        if event.write.precedes(latest.write) {
            let summary = format!(
                "value {} was written before value {}, but delivered after it",
                event.value, latest.value
            );
            let witness =
                vec![event.write.invocation, latest.write.invocation, latest.watch, event.watch];
            return Err(Stop::Anomaly(ReorderedEvent, summary, witness));
        }
        if event.write.invocation > latest.write.invocation {
            latest = event;
        }
    }
    Ok(())
}

/// Checks that some delete can have caused each event without a value: one that began before the
/// delivery, and was not over before an earlier event's write began.
fn check_deletes_were_sent(log: &Log<'_>, ops: &KeyHistory) -> Result<(), Stop> {
    // For each delete, the last completion of it and of those that began earlier.
    let ends = Vec::from_iter(ops.deletes.iter().scan(Position::FIRST, |end, delete| {
        *end = delete.acknowledged.unwrap_or(Position::NEVER).max(*end);
        Some(*end)
    }));
    let mut latest: Option<&Delivered> = None;
    for (revision, &(_, batch)) in &log.events {
        if let Some(event) = log.by_revision.get(revision) {
            latest = latest.into_iter().chain([event]).max_by_key(|event| event.write.invocation);
            continue;
        }
        let begun = ops.deletes.partition_point(|delete| delete.invocation < batch.completion);
        if ends[..begun].last().copied() <= latest.map(|event| event.write.invocation) {
            let summary =
                format!("a delete was delivered at revision {revision}, but none was in progress");
            let witness = latest.iter().flat_map(|event| [event.write.invocation, event.watch]);
            let witness = witness.chain([batch.invocation]).collect();
            return Err(Stop::Anomaly(UnexpectedEvent, summary, witness));
        }
    }
    Ok(())
}

/// The delivered writes, indexed to find those between which real time puts another operation.
struct Neighbours {
    /// By acknowledgement: the greatest revision that was acknowledged by then.
    earlier: BTreeMap<Position, Delivered>,
    /// By invocation: the least revision that began from then on.
    later: BTreeMap<Position, Delivered>,
}

impl Neighbours {
    fn new(log: &Log<'_>) -> Self {
        let mut earlier = BTreeMap::new();
        let mut later = BTreeMap::new();
        for &event in log.by_revision.values().rev() {
            if let Some(at) = event.write.acknowledged
                && earlier.first_key_value().is_none_or(|(first, _)| at < *first)
            {
                earlier.insert(at, event);
            }
        }
        for &event in log.by_revision.values() {
            if later.last_key_value().is_none_or(|(last, _)| event.write.invocation > *last) {
                later.insert(event.write.invocation, event);
            }
        }
        Self { earlier, later }
    }

    /// Returns the last event whose write precedes an operation.
    fn previous(&self, write: Write) -> Option<&Delivered> {
        self.earlier.range(..write.invocation).next_back().map(|(_, event)| event)
    }

    /// Returns the first event whose write an operation precedes.
    fn next(&self, write: Write) -> Option<&Delivered> {
        self.later.range(write.acknowledged?..).next().map(|(_, event)| event)
    }
}

/// Checks the acknowledged writes and deletes that nobody received. Such a change is missing if the
/// watches cover every revision that it could have; it is excused if it may lie in a compacted range.
fn check_undelivered(
    log: &Log<'_>,
    ops: &KeyHistory,
    is_prefix: bool,
    budget: &Budget,
) -> Result<(), Stop> {
    let neighbours = Neighbours::new(log);
    let mut outcome = Ok(());
    for (value, &write) in &ops.writes {
        if write.acknowledged.is_none() || log.by_value.contains_key(value) {
            continue;
        }
        let Some(next) = neighbours.next(write) else {
            if !is_prefix {
                outcome = Err(Stop::Unread(format!(
                    "no watcher received value {value} or any later write"
                )));
            }
            continue;
        };
        if let Some(witness) = coverage(ops, neighbours.previous(write), write, next, budget)? {
            let summary = format!(
                "value {value} was acknowledged and never delivered, but the later value {} was",
                next.value
            );
            return Err(Stop::Anomaly(MissingEvent, summary, witness));
        }
    }
    for delete in budget.pace(&ops.deletes) {
        let delete = *delete?;
        // The key existed after `previous`, so this delete or another must have removed it.
        if let (Some(previous), Some(next)) = (neighbours.previous(delete), neighbours.next(delete))
            && log
                .events
                .range(previous.revision..next.revision)
                .all(|(_, sighting)| sighting.0.is_some())
            && let Some(witness) = coverage(ops, Some(previous), delete, next, budget)?
        {
            let summary = format!(
                "a delete was acknowledged between the values {} and {}, but none was delivered",
                previous.value, next.value
            );
            return Err(Stop::Anomaly(MissingEvent, summary, witness));
        }
    }
    outcome
}

/// Returns the witness that a change lies between two events and that the watches cover all revisions
/// between them, if they do.
fn coverage(
    ops: &KeyHistory,
    previous: Option<&Delivered>,
    change: Write,
    next: &Delivered,
    budget: &Budget,
) -> Result<Option<Vec<Position>>, Exhausted> {
    let events = previous.into_iter().chain([next]);
    let mut witness =
        Vec::from_iter(events.flat_map(|event| [event.write.invocation, event.watch]));
    witness.push(change.invocation);
    let mut covered = previous.map_or(0, |event| event.revision);
    while covered < next.revision {
        budget.check()?;
        let Some(batch) = ops.batches.iter().find(|b| b.after <= covered && covered < b.end())
        else {
            return Ok(None);
        };
        witness.push(batch.invocation);
        covered = batch.end();
    }
    Ok(Some(witness))
}

fn explain(
    history: &History,
    key: &str,
    kind: AnomalyKind,
    summary: String,
    mut witness: Vec<Position>,
) -> Anomaly {
    witness.sort_unstable();
    witness.dedup();
    let introduce = |(number, &invocation): (usize, &Position)| {
        let op =
            history.op(history.call_at(invocation).map_or(invocation, |call| call.last_event()));
        introduction(history, number, invocation, &format!("performed {} {}", op.f(), op.value()))
    };
    let sentences = (1..).zip(&witness).map(introduce).chain([format!("So {summary}.")]).collect();
    Anomaly { key: Some(key.into()), ..Anomaly::new(kind, summary, sentences, witness) }
}
