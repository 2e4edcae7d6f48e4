//! The checker for registers that are overwritten and deleted, in a store that may promise no more
//! than convergence.
//!
//! A change is a write or a delete. It is *replaced* once it has been acknowledged, and another change
//! of its key has begun after that and been acknowledged too. One with an unknown outcome is never
//! replaced, because it may take effect at any time. A read is *outdated* if every change that could
//! have left its value was replaced before the read began: this is Lamport's regular register ("On
//! interprocess communication", 1986). The final reads wait for replication, so if those through
//! all nodes are outdated, the store has lost a change. That does not follow if the key *flaps*: a node
//! whose final reads go from outdated to current and back may well find the change again.
//!
//! A change with an unknown outcome is *rolled back* if it was read before the final phase, and every final read
//! of its key finds a state that it must have replaced.

use std::collections::BTreeMap;

use deposed_history::fencing::final_phase;
use deposed_history::{History, Outcome, Position, ValueRef};
use rustc_hash::{FxHashMap, FxHashSet};

use super::{LISTED_MAX, classify, verify};
use crate::AnomalyKind::{
    LostAckedWrite, ReadOfUnwrittenValue, ResurrectedValue, RolledBackRead, StaleRead,
};
use crate::analysis::{counted, introduction};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, Occurrences, Undecided, Waived,
};

/// Checks `read`, `write` and `delete` of `[key, value]`. Keys are absent at first, which reads as nil. A
/// `cas` of `[key, [old, new]]` counts as a write of `new`. [`Registers`](crate::Registers) also uses
/// the order that it proves.
///
/// A key that ends outdated has a `lost-acked-write`, or a `resurrected-value` if the change that it
/// lacks is a delete. An outdated read of any other key is a `stale-read`, and a value that nobody
/// wrote is a `read-of-unwritten-value`. A key that lacks only an unacknowledged change, which was read, has a
/// `rolled-back-read`.
#[derive(Debug, Clone, Copy, Default)]
pub struct LastWrite;

impl Checker for LastWrite {
    fn name(&self) -> &str {
        "last-write"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.check_without(&Waived::default(), history, budget)
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let may_be_stale = waived.contains(Guarantee::LinearizableReads);
        self.analyze(history, may_be_stale, budget).waive(&waived.for_rolled_back_reads())
    }
}

/// An acknowledged write, or a delete if `value` is nil.
#[derive(Clone, Copy)]
struct Change<'h> {
    invocation: Position,
    value: ValueRef<'h>,
}

/// A change that did not fail, and so may have left its value.
struct Source {
    invocation: Position,
    /// The acknowledgement, or [`Position::NEVER`].
    end: Position,
    /// The last `end` of this and the earlier sources of the value.
    last_end: Position,
}

/// The sources of each key and value, in order of invocation.
#[derive(Default)]
struct Sources<'h>(FxHashMap<(ValueRef<'h>, ValueRef<'h>), Vec<Source>>);

impl<'h> Sources<'h> {
    /// Returns the sources of a read's value that began before it returned.
    fn of(&self, read: &Read<'h>) -> &[Source] {
        let all = self.0.get(&(read.key, read.value)).map_or(&[][..], Vec::as_slice);
        &all[..all.partition_point(|source| source.invocation < read.completion)]
    }

    /// Returns whether a read has found a state that a change to another value replaces if it takes effect.
    fn is_older(&self, read: &Read<'h>, change: &Source) -> bool {
        match self.of(read) {
            [] => read.value.is_nil(),
            [.., last] => last.last_end < change.invocation,
        }
    }

    /// Returns the invocation of a change that a read has seen, if whichever it may have seen is unacknowledged and
    /// missing in all the `finals` of its key.
    fn rolled_back(
        &self,
        read: &Read<'h>,
        finals: &[Read<'h>],
        may_be_stale: bool,
    ) -> Option<Position> {
        let fresh_from = read.latest.filter(|_| !may_be_stale).map(|change| change.invocation);
        let may_be_initial = read.value.is_nil() && fresh_from.is_none();
        if may_be_initial || read.state != State::Current {
            return None;
        }
        let mut seen = None;
        for source in self.of(read).iter().rev().filter(|source| Some(source.end) > fresh_from) {
            let lacks_it =
                |last: &Read<'h>| last.value != read.value && self.is_older(last, source);
            if source.end != Position::NEVER || !finals.iter().all(lacks_it) {
                return None;
            }
            seen = Some(source.invocation);
        }
        seen
    }
}

/// A successful read.
#[derive(Clone, Copy)]
struct Read<'h> {
    invocation: Position,
    completion: Position,
    key: ValueRef<'h>,
    value: ValueRef<'h>,
    /// The change that began last, among those acknowledged before the read began.
    latest: Option<Change<'h>>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Current,
    Outdated,
    Unwritten,
}

/// Judges every successful read. Returns them in order of invocation, their sources, and the number of
/// acknowledged changes.
fn judge_reads<'h>(history: &'h History) -> (Vec<Read<'h>>, Sources<'h>, u64) {
    let mut sources = Sources::default();
    let mut unacknowledged = BTreeMap::new();
    let mut latest = FxHashMap::<_, Change<'_>>::default();
    let mut reads = Vec::new();
    let mut changes = 0;
    for call in history.calls() {
        let invocation = call.invocation();
        let acknowledged = call.acknowledgement();
        while let Some(entry) =
            unacknowledged.first_entry().filter(|entry| *entry.key() < invocation)
        {
            let (key, change): (ValueRef<'h>, Change<'h>) = entry.remove();
            let known = latest.entry(key).or_insert(change);
            if change.invocation > known.invocation {
                *known = change;
            }
        }
        let op = history.op(invocation);
        match (op.f(), op.value().as_pair(), acknowledged) {
            (f @ ("write" | "cas" | "delete"), Some((key, argument)), _)
                if call.outcome() != Outcome::Fail =>
            {
                let value = match (f, argument.as_pair()) {
                    ("write", _) => argument,
                    ("cas", Some((_, new))) => new,
                    _ => ValueRef::Nil,
                };
                let earlier = sources.0.entry((key, value)).or_default();
                let end = acknowledged.unwrap_or(Position::NEVER);
                let last_end = earlier.last().map_or(end, |last| last.last_end.max(end));
                earlier.push(Source { invocation, end, last_end });
                if let Some(at) = acknowledged {
                    let change = Change { invocation, value };
                    unacknowledged.insert(at, (key, change));
                    changes += 1;
                }
            }
            ("read", _, Some(completion)) => {
                if let Some((key, value)) = history.op(completion).value().as_pair() {
                    let latest = latest.get(&key).copied();
                    let state = State::Current;
                    reads.push(Read { invocation, completion, key, value, latest, state });
                }
            }
            _ => {}
        }
    }
    let mut judged = Vec::new();
    for read in reads {
        let begun = sources.of(&read);
        // `None` is the key's initial absence, which ends before everything.
        let end = begun.last().map(|source| source.last_end);
        let state = if end.is_none() && !read.value.is_nil() {
            State::Unwritten
        } else if end < read.latest.map(|change| change.invocation) {
            State::Outdated
        } else {
            State::Current
        };
        judged.push(Read { state, ..read });
    }
    (judged, sources, changes)
}

/// Returns the keys for which an outdated read after `start` is followed by a current one through the
/// same node.
fn flapping_keys<'h>(
    history: &'h History,
    reads: &[Read<'h>],
    start: Position,
) -> FxHashSet<ValueRef<'h>> {
    let mut missed = FxHashSet::default();
    let mut flapping = FxHashSet::default();
    for read in reads.iter().filter(|read| read.invocation > start) {
        let place = (read.key, history.op(read.invocation).node());
        if read.state == State::Outdated {
            missed.insert(place);
        } else if missed.contains(&place) {
            flapping.insert(read.key);
        }
    }
    flapping
}

impl LastWrite {
    /// Checks a history, and waives nothing.
    pub(crate) fn analyze(
        self,
        history: &History,
        may_be_stale: bool,
        budget: &Budget,
    ) -> Analysis {
        let (reads, sources, changes) = judge_reads(history);
        let start = final_phase(history).unwrap_or(Position::NEVER);
        let mut answered = FxHashSet::default();
        let mut last_reads = FxHashMap::default();
        // If one replica ends with a current value, the others merely lag or diverge.
        let mut intact = FxHashSet::default();
        for read in reads.iter().rev().take_while(|read| read.invocation > start) {
            if answered.insert((read.key, history.op(read.invocation).node())) {
                last_reads.entry(read.key).or_insert(*read);
                if read.state != State::Outdated {
                    intact.insert(read.key);
                }
            }
        }
        let outdated = last_reads.len() - intact.len();
        let mut flapping = flapping_keys(history, &reads, start);
        flapping.retain(|key| !intact.contains(key));
        last_reads.retain(|key, _| !flapping.contains(key));
        let mut counts = BTreeMap::new();
        let mut anomalies = Vec::new();
        let mut report = |kind: AnomalyKind, explain: &dyn Fn() -> Anomaly| {
            let count = counts.entry(kind).or_insert(0u64);
            *count += 1;
            anomalies.extend((*count <= LISTED_MAX as u64).then(explain));
        };
        let mut lost_writes = Vec::new();
        for read in &reads {
            let loss = last_reads.get(&read.key).filter(|_| !intact.contains(&read.key));
            let kind = match (read.state, read.latest, loss) {
                (State::Unwritten, ..) => ReadOfUnwrittenValue,
                (State::Outdated, _, None) => StaleRead,
                (_, Some(change), Some(last)) if last.invocation == read.invocation => {
                    if change.value.is_nil() {
                        ResurrectedValue
                    } else {
                        lost_writes.push(change.invocation);
                        LostAckedWrite
                    }
                }
                _ => continue,
            };
            report(kind.clone(), &|| explain(history, kind.clone(), read));
        }
        // A key that ends outdated has lost more than that.
        let mut finals = FxHashMap::<_, Vec<_>>::default();
        for read in
            reads.iter().filter(|read| read.completion > start && intact.contains(&read.key))
        {
            finals.entry(read.key).or_default().push(*read);
        }
        for read in &reads {
            if let Some(own) = finals.get(&read.key)
                && let Some(change) = sources.rolled_back(read, own, may_be_stale)
            {
                report(RolledBackRead, &|| {
                    explain_rollback(history, change, read, &last_reads[&read.key])
                });
                finals.remove(&read.key);
            }
        }
        let checked = last_reads.values().filter(|read| read.latest.is_some()).count();
        let mut undecided = Vec::new();
        if !flapping.is_empty() {
            let keys = counted(flapping.len(), "key");
            let reason = format!(
                "in the final reads, {keys} flapped between the last change and an older state"
            );
            undecided.push(Undecided::whole(history, reason));
        } else if checked == 0 {
            let missing = "no final read covers an acknowledged write";
            undecided.push(Undecided::unread(history, missing, changes > 0));
        }
        let summary = format!(
            "{} read back after {}, {outdated} outdated",
            counted(checked + flapping.len(), "key"),
            counted(changes as usize, "change"),
        );
        let analysis = Analysis::from_findings(self.name(), summary, anomalies, undecided);
        let mut analysis = Analysis { anomaly_count: counts.values().sum(), ..analysis }.verified(
            history,
            budget,
            |anomaly| verify::last_write(history, anomaly, may_be_stale),
        );
        // Registers can show a loss but cannot rule it out, so reports must not quote "0 lost".
        if analysis.anomalies.iter().any(|anomaly| anomaly.kind == LostAckedWrite) {
            lost_writes.sort_unstable();
            let figures = &mut analysis.figures;
            (figures.lost_writes, figures.acknowledged_writes) = (lost_writes, changes);
            figures.may_miss_losses = true;
        }
        for (kind, count) in counts {
            analysis = classify(analysis, kind, Occurrences { count, ..Default::default() }, false);
        }
        analysis
    }
}

fn found(value: ValueRef<'_>) -> String {
    if value.is_nil() { "found it absent".into() } else { format!("found {value}") }
}

fn explain_rollback(
    history: &History,
    change: Position,
    read: &Read<'_>,
    last: &Read<'_>,
) -> Anomaly {
    let Read { key, value, .. } = *read;
    let (new, old) = (found(value), found(last.value));
    let action =
        if value.is_nil() { format!("delete {key}") } else { format!("write {value} to {key}") };
    let sentences = vec![
        introduction(history, 1, change, &format!("tried to {action}, with an unknown outcome")),
        introduction(history, 2, read.invocation, &format!("read {key} and {new}")),
        introduction(history, 3, last.invocation, &format!("read {key} and {old}")),
        "Like every final read, T3 found an older state than T2: that change was rolled back."
            .into(),
    ];
    let summary =
        format!("a read of {key} {new} after an unacknowledged change, but the last read {old}");
    let witness = vec![change, read.invocation, last.invocation];
    Anomaly {
        key: Some(key.to_value().to_string()),
        ..Anomaly::new(RolledBackRead, summary, sentences, witness)
    }
}

fn explain(history: &History, kind: AnomalyKind, read: &Read<'_>) -> Anomaly {
    let Read { key, value, .. } = *read;
    let found = found(value);
    let introduce_read =
        |number| introduction(history, number, read.invocation, &format!("read {key} and {found}"));
    let anomaly = match read.latest.filter(|_| kind != ReadOfUnwrittenValue) {
        None => {
            let summary = format!("a read of {key} {found}, which nobody had written");
            let rule = "No write of that value to the key had begun, other than ones that failed.";
            Anomaly::new(kind, summary, vec![introduce_read(1), rule.into()], vec![read.invocation])
        }
        Some(change) => {
            let (did, what) = if change.value.is_nil() {
                (format!("deleted {key}"), "delete".into())
            } else {
                (format!("wrote {} to {key}", change.value), format!("write of {}", change.value))
            };
            let mut sentences = vec![
                introduction(history, 1, change.invocation, &did),
                introduce_read(2),
                "T2 began after T1 was acknowledged, and what it found is older than T1.".into(),
            ];
            let summary = if kind == StaleRead {
                format!("a read of {key} {found} after an acknowledged {what}")
            } else {
                sentences.push("No node ended with anything as new as T1: it was lost.".into());
                format!("the last read of {key} {found}, in spite of an acknowledged {what}")
            };
            Anomaly::new(kind, summary, sentences, vec![change.invocation, read.invocation])
        }
    };
    Anomaly { key: Some(key.to_value().to_string()), ..anomaly }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use deposed_history::fencing::LogEvent;
    use deposed_history::{Header, Op, OpType, Process, Value};

    use super::*;
    use crate::Verdict;
    use crate::random::{Random, rounds};

    const FINAL_PHASE: u64 = 100;

    /// An operation on one key. A change without a value is a delete, and one with an `old` value a `cas`.
    #[derive(Clone, Copy, Debug, PartialEq)]
    struct Timed {
        start: u64,
        end: u64,
        outcome: OpType,
        value: Option<i64>,
        old: Option<i64>,
    }

    /// Builds a history in which each read goes through a node of its own.
    fn history(changes: &[Timed], reads: &[Timed]) -> History {
        history_on(u32::MAX, changes, reads)
    }

    fn history_on(nodes: u32, changes: &[Timed], reads: &[Timed]) -> History {
        let changes =
            changes.iter().map(|c| (if c.value.is_some() { "write" } else { "delete" }, c));
        let mut ops = vec![Op { time: FINAL_PHASE, ..LogEvent::FinalPhase.to_op() }];
        for (process, (f, timed)) in (0..).zip(changes.chain(reads.iter().map(|r| ("read", r)))) {
            let f = if timed.old.is_some() { "cas" } else { f };
            let keyed = |value: Option<i64>| match timed.old {
                Some(old) => Value::pair("k", Value::pair(old, value)),
                None => Value::pair("k", value),
            };
            let op = |kind, time, value: Option<i64>| Op {
                time,
                node: Some(format!("n{}", process % nodes).into()),
                ..Op::new(kind, Process::Client(process), f, keyed(value))
            };
            ops.push(op(OpType::Invoke, timed.start, timed.value.filter(|_| f != "read")));
            ops.push(op(timed.outcome, timed.end, timed.value));
        }
        ops.sort_by_key(|op| (op.time, op.kind));
        (0..).zip(&mut ops).for_each(|(index, op)| op.index = index);
        History::from_ops(Header { keyed: true, ..Header::default() }, &ops)
    }

    /// Tries every order in which some of the `pending` changes can take effect after the `last` one and before a
    /// read. Returns the last change of each that leaves the read's value, or `None` for the initial state.
    fn oracle(pending: &[Timed], last: Option<Timed>, read: &Timed) -> Vec<Option<Timed>> {
        let may_be_next = |op: &Timed| {
            pending.iter().all(|other| other.outcome != OpType::Ok || other.end >= op.start)
        };
        let value = last.and_then(|last| last.value);
        let mut sources =
            Vec::from_iter((value == read.value && may_be_next(read)).then_some(last));
        for (at, change) in pending.iter().enumerate() {
            if change.outcome != OpType::Fail
                && change.start <= read.end
                && may_be_next(change)
                && (change.old.is_none() || change.old == value)
            {
                let rest = [&pending[..at], &pending[at + 1..]].concat();
                sources.extend(oracle(&rest, Some(*change), read));
            }
        }
        sources
    }

    fn is_regular(changes: &[Timed], read: &Timed) -> bool {
        !oracle(changes, None, read).is_empty()
    }

    /// Returns whether one of the `finals` is legal if one of the `sources` of a read took effect before them.
    fn is_committed(changes: &[Timed], sources: &[Option<Timed>], finals: &[Timed]) -> bool {
        sources.iter().any(|&source| {
            let settled = Vec::from_iter(changes.iter().map(|&change| match change.outcome {
                OpType::Info if Some(change) == source => {
                    Timed { outcome: OpType::Ok, end: FINAL_PHASE, ..change }
                }
                _ => change,
            }));
            finals.iter().any(|last| is_regular(&settled, last))
        })
    }

    /// Asserts that the verifier refuses every witness in a legal history.
    fn refuses_forgeries(history: &History) {
        let calls = || history.calls().iter().map(|call| call.invocation());
        let refuses = |kind, witness: &[Position]| {
            let forged = Anomaly::new(kind, String::new(), Vec::new(), witness.to_vec());
            assert!(!verify::last_write(history, &forged, false), "{forged:?}");
        };
        for (a, b) in calls().flat_map(|a| calls().map(move |b| (a, b))) {
            for kind in [LostAckedWrite, ReadOfUnwrittenValue, ResurrectedValue, StaleRead] {
                refuses(kind, &[a, b]);
            }
            calls().for_each(|c| refuses(RolledBackRead, &[a, b, c]));
        }
    }

    fn stale_reads() -> Waived {
        crate::Guarantees { linearizable_reads: false, ..Default::default() }.waived_always()
    }

    #[test]
    fn verdicts_agree_with_the_oracle() {
        let mut kinds = BTreeSet::new();
        for seed in 0..rounds(3000) {
            let mut random = Random::new(seed);
            let mut below = |bound: u64| random.next() % bound;
            let changes = [1, 2, 3, 4].map(|number| {
                let start = 3 * number + below(6);
                let outcome = [OpType::Fail, OpType::Info].get(below(10) as usize).copied();
                let value = (below(3) > 0).then_some(number as i64);
                Timed {
                    start,
                    end: start + 1 + below(3),
                    outcome: outcome.unwrap_or(OpType::Ok),
                    value,
                    old: None,
                }
            });
            let reads = [below(25), FINAL_PHASE + 1, FINAL_PHASE + 5].map(|start| {
                let value = changes[below(4).max(below(4)) as usize].value;
                Timed { start, end: start + 1 + below(3), outcome: OpType::Ok, value, old: None }
            });
            let keeps = |visible: &[Timed]| {
                is_committed(&changes, &oracle(visible, None, &reads[0]), &reads[1..])
            };
            let is_legal = reads.iter().all(|read| is_regular(&changes, read)) && keeps(&changes);
            // Without acknowledgements nothing is replaced, so any value that was sent is legal.
            let sent = changes.map(|change| match change.outcome {
                OpType::Ok => Timed { outcome: OpType::Info, ..change },
                _ => change,
            });
            let is_intact = reads.iter().all(|read| is_regular(&sent, read));
            let history = history(&changes, &reads);
            for (waived, expected) in
                [(Waived::default(), is_legal), (stale_reads(), is_intact && keeps(&sent))]
            {
                let analysis = LastWrite.check_without(&waived, &history, &Budget::unlimited());
                assert_eq!(analysis.verdict != Verdict::Invalid, expected, "{seed}: {analysis:?}");
                assert!(!format!("{analysis:?}").contains(crate::analysis::CHECKER_BUG), "{seed}");
                kinds.extend(analysis.anomalies.into_iter().map(|anomaly| anomaly.kind));
            }
            if is_legal {
                refuses_forgeries(&history);
            }
        }
        assert_eq!(kinds.len(), 5, "{kinds:?}");
    }

    /// Tries every order of the `pending` operations on a register that holds `value`.
    fn is_linearizable(pending: &[Timed], value: Option<i64>, read: Option<Timed>) -> bool {
        let due = || pending.iter().filter(|op| op.outcome == OpType::Ok).chain(&read);
        let may_be_next = |op: &Timed| due().all(|other| other.end >= op.start);
        let leads_on = |(at, op): (usize, &Timed)| {
            may_be_next(op)
                && (op.old.is_none() || op.old == value)
                && is_linearizable(&[&pending[..at], &pending[at + 1..]].concat(), op.value, read)
        };
        if read.is_some_and(|read| read.value == value && may_be_next(&read)) {
            return is_linearizable(pending, value, None);
        }
        due().next().is_none() || pending.iter().enumerate().any(leads_on)
    }

    #[test]
    fn weak_reads_of_a_register_agree_with_the_oracle() {
        let regular =
            crate::Guarantees { regular_reads: true, ..Default::default() }.waived_always();
        let budget = &Budget::unlimited();
        let mut uncommitted = regular.clone();
        uncommitted.lift("committed_reads", "committed_reads");
        let mut only_regular = 0;
        for seed in 0..rounds(8000) {
            let mut random = Random::new(seed);
            let mut below = |bound: u64| random.next() % bound;
            let writes = [1, 2, 3, 4].map(|value| {
                let start = 2 * value as u64 + below(8);
                let outcome = if below(2) == 0 { OpType::Info } else { OpType::Ok };
                let old = (value > 1 && below(2) == 0).then(|| 1 + below(value as u64 - 1) as i64);
                Timed { start, end: start + 1 + below(8), outcome, value: Some(value), old }
            });
            let reads = [6 + below(16), 6 + below(16), FINAL_PHASE + 1].map(|start| {
                let value = writes.get(below(5) as usize).and_then(|write| write.value);
                Timed { start, end: start + 1, outcome: OpType::Ok, value, old: None }
            });
            let committed = writes.map(|write| match write.outcome {
                OpType::Info if reads.iter().any(|read| read.value == write.value) => {
                    Timed { outcome: OpType::Ok, end: FINAL_PHASE, ..write }
                }
                _ => write,
            });
            let was_sent = |read: &Timed| {
                writes.iter().all(|write| write.value != read.value || write.start <= read.end)
            };
            let is_intact =
                reads.iter().all(was_sent) && is_linearizable(&committed, None, Some(reads[2]));
            let is_durable = is_linearizable(&writes, None, Some(reads[2]));
            let are_regular = reads.iter().all(|read| {
                let so_far = writes.map(|write| match write.end < read.start {
                    true => write,
                    false => Timed { outcome: OpType::Info, ..write },
                });
                is_regular(&so_far, read)
            });
            let is_legal = is_intact && are_regular;
            let history = history(&writes, &reads);
            for (waived, expected) in [
                (&regular, is_legal),
                (&uncommitted, is_durable && are_regular),
                (&stale_reads(), is_intact),
            ] {
                let analysis = crate::Registers.check_without(waived, &history, budget);
                assert_eq!(analysis.verdict != Verdict::Invalid, expected, "{seed}: {analysis:?}");
                assert!(!format!("{analysis:?}").contains(crate::analysis::CHECKER_BUG), "{seed}");
            }
            if is_legal && crate::Registers.check(&history, budget).verdict != Verdict::Valid {
                refuses_forgeries(&history);
                only_regular += 1;
            }
        }
        assert!(only_regular > 0);
    }

    #[test]
    fn a_key_that_flaps_is_neither_lost_nor_intact() {
        let write = Timed { start: 0, end: 1, outcome: OpType::Ok, value: Some(1), old: None };
        let verdict = |values: &[Option<i64>]| {
            let read = |(start, &value)| Timed { start, end: start + 1, value, ..write };
            let reads = Vec::from_iter((FINAL_PHASE + 1..).step_by(2).zip(values).map(read));
            let history = history_on(1, &[write], &reads);
            LastWrite.check_without(&stale_reads(), &history, &Budget::unlimited()).verdict
        };
        assert_eq!(verdict(&[None, Some(1), None]), Verdict::Unknown);
        assert_eq!(verdict(&[Some(1), None, None]), Verdict::Invalid);
        assert_eq!(verdict(&[None, None, Some(1)]), Verdict::Valid);
    }

    #[test]
    fn durability_needs_a_final_read() {
        let write = Timed { start: 0, end: 1, outcome: OpType::Ok, value: Some(1), old: None };
        let verdict = |start| {
            let history = history(&[write], &[Timed { start, end: start + 1, ..write }]);
            LastWrite.check(&history, &Budget::unlimited()).verdict
        };
        assert_eq!([2, FINAL_PHASE + 1].map(verdict), [Verdict::Unknown, Verdict::Valid]);
    }
}
