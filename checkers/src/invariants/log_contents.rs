//! The checker for what a read of a log or a volume lists: only writes that were sent, and in one order.
//!
//! Whether a read lists enough is for [`Fencing`](crate::Fencing) to decide. Say that `a` is acknowledged
//! before `b` is sent, and `c` overlaps both:
//!
//! | reads | anomaly |
//! |---|---|
//! | `[b, a]` | `reordered-log`, against real time |
//! | `[a, c]` and `[c, a, b]` | `reordered-log`, against each other |
//! | `[a, d]` | `unexpected-element` |
//!
//! Each read is compared with the longest one of its log, so the time is linear in the size of the history.
//! Writes that the longest read lacks are lost or stale, and their order is checked only against real time.
//! So is that of reads that may be uncommitted, but for the final ones: writes that are rolled back and retried
//! can change places.

use std::collections::BTreeMap;

use deposed_history::fencing::{FencedWrite, LogEvent, Observation, Seen, final_phase};
use deposed_history::{History, Outcome, Position};
use rustc_hash::{FxHashMap, FxHashSet};

use super::{LISTED_MAX, classify, verify};
use crate::AnomalyKind::{ReorderedLog, UnexpectedElement};
use crate::analysis::{counted, introduction};
use crate::{Analysis, Anomaly, Budget, Checker, Occurrences, Waived};

/// Checks `read [log, {values}]` and `read [volume, {last}]` against `append` and `fenced-write`.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogContents;

/// The attempts at one write that did not fail.
#[derive(Clone, Copy)]
struct Write {
    first_sent: Position,
    /// The last completion, after which it cannot take effect. [`Position::NEVER`] if one is indeterminate.
    settled: Position,
}

struct Read<'h> {
    invocation: Position,
    completion: Position,
    /// The ids in order, each at its first place.
    ids: Vec<&'h str>,
}

#[derive(Default)]
struct Log<'h> {
    writes: FxHashMap<&'h str, Write>,
    /// The writes that the resource's own log accepts, which need not come from a client.
    accepted: FxHashSet<&'h str>,
    reads: Vec<Read<'h>>,
}

impl Checker for LogContents {
    fn name(&self) -> &str {
        "log-contents"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.check_without(&Waived::default(), history, budget)
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let committed_from = match waived.permits_uncommitted_reads() {
            true => final_phase(history).unwrap_or(Position::NEVER),
            false => Position::FIRST,
        };
        let is_committed = |read: &Read<'_>| read.invocation >= committed_from;
        let logs = collect(history);
        let mut anomalies = Vec::new();
        let mut counts = BTreeMap::new();
        for (name, log) in &logs {
            let Some(longest) =
                log.reads.iter().max_by_key(|read| (is_committed(read), read.ids.len()))
            else {
                continue;
            };
            let places = FxHashMap::from_iter(longest.ids.iter().copied().zip(0..));
            for read in &log.reads {
                let anomaly = (log.unexpected(history, read))
                    .or_else(|| log.against_real_time(history, read))
                    .or_else(|| {
                        against_longest(history, read, longest, &places)
                            .filter(|_| is_committed(read))
                    });
                let Some(anomaly) = anomaly else { continue };
                let count = counts.entry(anomaly.kind.clone()).or_insert(0);
                *count += 1;
                if *count <= LISTED_MAX as u64 {
                    anomalies.push(Anomaly { key: Some((*name).into()), ..anomaly });
                }
            }
        }
        let reads = logs.values().map(|log| log.reads.len()).sum();
        let mut analysis =
            Analysis::from_findings(self.name(), counted(reads, "read"), anomalies, vec![])
                .counting(counts.values().sum())
                .verified(history, budget, |anomaly| verify::log_contents(history, anomaly));
        for (kind, count) in counts {
            analysis = classify(analysis, kind, Occurrences { count, ..Default::default() }, false);
        }
        analysis.waive(waived)
    }
}

impl Log<'_> {
    fn unexpected(&self, history: &History, read: &Read<'_>) -> Option<Anomaly> {
        let was_sent = |id: &str| {
            self.accepted.contains(id)
                || self.writes.get(id).is_some_and(|write| write.first_sent < read.completion)
        };
        let id = read.ids.iter().find(|id| !was_sent(id))?;
        let sentences = vec![
            introduction(history, 1, read.invocation, &format!("read the write {id}")),
            format!("When T1 completed, {id} had not been sent, or had failed: a contradiction."),
        ];
        let summary = format!("a read found {id}, which no client can have written");
        Some(Anomaly::new(UnexpectedElement, summary, sentences, vec![read.invocation]))
    }

    /// Finds a write that is listed after one that was sent when it had already been acknowledged.
    fn against_real_time(&self, history: &History, read: &Read<'_>) -> Option<Anomaly> {
        let mut latest: Option<(&str, Write)> = None;
        for &id in &read.ids {
            let Some(&write) = self.writes.get(id) else { continue };
            match latest {
                Some((later_id, later)) if write.settled < later.first_sent => {
                    let listed = format!("read {later_id} before {id}");
                    let sentences = vec![
                        introduction(history, 1, write.first_sent, &format!("appended {id}")),
                        introduction(history, 2, later.first_sent, &format!("appended {later_id}")),
                        introduction(history, 3, read.invocation, &listed),
                        "T1 had returned before T2 was invoked: a contradiction.".into(),
                    ];
                    let summary = format!("a read lists {later_id} before {id}, which came first");
                    let witness = vec![write.first_sent, later.first_sent, read.invocation];
                    return Some(Anomaly::new(ReorderedLog, summary, sentences, witness));
                }
                Some((_, later)) if write.first_sent < later.first_sent => {}
                _ => latest = Some((id, write)),
            }
        }
        None
    }
}

/// Finds two writes that a read lists in another order than the longest read, which has them at `places`.
fn against_longest(
    history: &History,
    read: &Read<'_>,
    longest: &Read<'_>,
    places: &FxHashMap<&str, usize>,
) -> Option<Anomaly> {
    let shared = Vec::from_iter(read.ids.iter().filter(|id| places.contains_key(**id)));
    let swapped = shared.windows(2).find(|two| places[*two[0]] > places[*two[1]])?;
    let first = swapped[0];
    let second = swapped[1];
    let sentences = vec![
        introduction(history, 1, read.invocation, &format!("read {first} before {second}")),
        introduction(history, 2, longest.invocation, &format!("read {second} before {first}")),
        "A log has one order: a contradiction.".into(),
    ];
    let summary = format!("two reads disagree about the order of {first} and {second}");
    Some(Anomaly::new(ReorderedLog, summary, sentences, vec![read.invocation, longest.invocation]))
}

/// Collects the writes and reads of each log. Malformed operations are left to [`Fencing`](crate::Fencing).
fn collect(history: &History) -> BTreeMap<&str, Log<'_>> {
    let mut logs = BTreeMap::<_, Log<'_>>::new();
    for call in history.calls().iter().filter(|call| call.outcome() != Outcome::Fail) {
        let invocation = call.invocation();
        let acknowledged = call.acknowledgement();
        let op = history.op(invocation);
        let Some((Some(name), request)) = op.pair().map(|(key, value)| (key.as_str(), value))
        else {
            continue;
        };
        let log = logs.entry(name).or_default();
        if matches!(op.f(), "append" | "fenced-write")
            && let Some(FencedWrite { id, .. }) = FencedWrite::parse(request)
        {
            let settled = acknowledged.unwrap_or(Position::NEVER);
            let write = log.writes.entry(id).or_insert(Write { first_sent: invocation, settled });
            write.settled = write.settled.max(settled);
        } else if op.f() == "read"
            && let Some(completion) = acknowledged
            && let Some((_, reply)) = history.op(completion).pair()
            && let Some(Observation { seen, .. }) = Observation::parse(reply)
        {
            let mut ids = match seen {
                Seen::Every(ids) => ids,
                Seen::Last(id) => Vec::from_iter(id),
            };
            let mut listed = FxHashSet::default();
            ids.retain(|&id| listed.insert(id));
            log.reads.push(Read { invocation, completion, ids });
        }
    }
    for event in history.ops().filter_map(LogEvent::parse) {
        if let LogEvent::Write { resource, id: Some(id), accepted: true, .. } = event {
            logs.entry(resource).or_default().accepted.insert(id);
        }
    }
    logs
}

#[cfg(test)]
mod tests {
    use deposed_history::{Header, Op, OpType, Process, Value};
    use serde_json::json;

    use super::*;
    use crate::Verdict;
    use crate::random::{Random, rounds};

    const IDS: [&str; 4] = ["a", "b", "c", "d"];

    /// Every read lists all writes in some order, so the history is valid if one order of them agrees with
    /// all reads and with real time.
    #[test]
    fn verdicts_agree_with_the_oracle() {
        let mut verdicts = std::collections::BTreeSet::new();
        for seed in 0..rounds(2000) {
            let mut random = Random::new(seed);
            let spans = IDS.map(|_| {
                let start = 2 * random.below(6);
                (start, start + 1 + 2 * random.below(6))
            });
            let mut order = [0, 1, 2, 3];
            order.sort_by_key(|&write| spans[write].0);
            let reads = [(); 2].map(|()| {
                let at = random.below(6) as usize;
                if at < 3 {
                    order.swap(at, at + 1);
                }
                order
            });
            let mut events = Vec::new();
            let mut add = |client, f, (from, to), request: Value, reply: Value| {
                let op = |kind, value| {
                    Op::new(kind, Process::Client(client), f, Value::pair("log", value))
                };
                events.extend([(from, op(OpType::Invoke, request)), (to, op(OpType::Ok, reply))]);
            };
            for (client, (id, span)) in (0..).zip(IDS.into_iter().zip(spans)) {
                let entry = Value::from(json!({ "id": id, "value": 1 }));
                add(client, "append", span, entry.clone(), entry);
            }
            for (client, read) in (4..).zip(reads) {
                add(
                    client,
                    "read",
                    (90, 91),
                    Value::Nil,
                    json!({ "values": read.map(|at| IDS[at]) }).into(),
                );
            }
            events.sort_by_key(|(time, _)| *time);
            let header = Header { keyed: true, ..Header::default() };
            let history = History::from_ops(header, events.iter().map(|(_, op)| op));

            let respects_time = |read: [usize; 4]| {
                (0..4).all(|later| {
                    (0..later).all(|earlier| spans[read[later]].1 > spans[read[earlier]].0)
                })
            };
            let is_valid = reads[0] == reads[1] && respects_time(reads[0]);
            let analysis = LogContents.check(&history, &Budget::unlimited());
            let expected = if is_valid { Verdict::Valid } else { Verdict::Invalid };
            assert_eq!(analysis.verdict, expected, "{seed}: {analysis:?}");
            verdicts.insert(expected);

            // Uncommitted reads need agree only with real time.
            let waived = crate::Guarantees::NONE.waived_always();
            let analysis = LogContents.check_without(&waived, &history, &Budget::unlimited());
            assert_eq!(analysis.verdict == Verdict::Valid, reads.into_iter().all(respects_time));
        }
        assert_eq!(verdicts.len(), 2);
    }
}
