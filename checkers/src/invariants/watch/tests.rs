//! Tests of the watch checker against a brute-force oracle.

use std::collections::BTreeSet;

use deposed_history::fencing::LogEvent;
use deposed_history::{Header, Op, OpType, Process};
use serde_json::json;

use super::*;
use crate::Verdict;
use crate::random::{Random, rounds};

/// An operation, with the times of its invocation and completion.
struct Timed<T>(u64, u64, T);
/// A watch's `after` and events.
type Events = (i64, Vec<(i64, i64)>);

/// Builds a history in which write `n` has the value `n`, except that one of them may be a `delete`.
fn history(writes: &[Timed<OpType>], delete: Option<i64>, watches: &[Timed<Events>]) -> History {
    let value = |n: i64| Some(n).filter(|_| Some(n) != delete);
    let f = |n| if Some(n) == delete { "delete" } else { "write" };
    let writes = writes.iter().zip(0..).map(|(w, n)| (w.0, w.1, w.2, f(n), json!(value(n))));
    let watches = watches.iter().map(|Timed(start, end, (after, events))| {
        let events = Vec::from_iter(events.iter().map(|&(revision, n)| (revision, value(n))));
        (*start, *end, OpType::Ok, "watch", json!({ "after": after, "events": events }))
    });
    let mut ops = Vec::new();
    for (process, (start, end, kind, f, value)) in (0..).zip(writes.chain(watches)) {
        let op = |kind| Op::new(kind, Process::Client(process), f, json!(["k", value]).into());
        ops.extend([Op { time: start, ..op(OpType::Invoke) }, Op { time: end, ..op(kind) }]);
    }
    ops.sort_by_key(|op| (op.time, op.kind));
    (0..).zip(&mut ops).for_each(|(index, op)| op.index = index);
    History::from_ops(Header::default(), &ops)
}

/// Tries every assignment of revisions to writes; 0 means that a write had no effect. Delivered
/// revisions are multiples of 4, which leaves room between them for all other writes. A
/// delete before which no write took effect may have no event.
fn oracle(writes: &[Timed<OpType>], delete: Option<i64>, watches: &[Timed<Events>]) -> bool {
    (0..20_i64.pow(3)).any(|code| {
        let revision = [code % 20, code / 20 % 20, code / 400];
        let legal = |a: usize| match (writes[a].2, revision[a]) {
            (kind, 0) => kind != OpType::Ok,
            (OpType::Fail, _) => false,
            (kind, own) => (0..3).filter(|&b| b != a && revision[b] > 0).all(|b| {
                own < revision[b]
                    || own > revision[b] && (kind != OpType::Ok || writes[a].1 >= writes[b].0)
            }),
        };
        let is_first = |&n: &i64| revision.iter().all(|&r| r == 0 || r >= revision[n as usize]);
        let explains = |silent: Option<i64>| {
            watches.iter().all(|Timed(_, end, (after, events))| {
                let range = after + 1..=events.last().map_or(*after, |event| event.0);
                let mut slice: Vec<_> =
                    revision.into_iter().zip(0..).filter(|e| range.contains(&e.0)).collect();
                slice.retain(|event| Some(event.1) != silent);
                slice.sort_unstable();
                slice == *events && events.iter().all(|event| writes[event.1 as usize].0 <= *end)
            })
        };
        (0..3).all(legal) && [None, delete.filter(is_first)].into_iter().any(explains)
    })
}

#[test]
fn verdicts_agree_with_the_oracle() {
    let mut names = BTreeSet::new();
    let mut verdicts = BTreeSet::new();
    for seed in 0..rounds(3000) {
        let mut random = Random::new(seed);
        let mut below = |bound: u64| random.next() % bound;
        let writes = [0, 3, 6].map(|base| {
            let start = base + below(6);
            let kinds = [OpType::Fail, OpType::Info, OpType::Info];
            Timed(
                start,
                start + 1 + below(3),
                *kinds.get(below(12) as usize).unwrap_or(&OpType::Ok),
            )
        });
        let watches = [5, 12].map(|start| {
            let skipped = below(4).saturating_sub(1) as i64;
            let mut events = Vec::new();
            for n in skipped..3 {
                match below(12) {
                    0..3 => {}
                    3 => events.push((4 + 4 * below(4) as i64, below(3) as i64)),
                    _ => events.push((4 + 4 * n, n)),
                }
            }
            Timed(start, start + 1 + below(20), (4 * skipped, events))
        });
        let delete = (seed % 2 == 1).then(|| below(3) as i64);
        let history = history(&writes, delete, &watches);
        let analysis = Watch.check(&history, &Budget::unlimited());
        let is_legal = oracle(&writes, delete, &watches);
        // Events do not say which delete caused them, so the checker may then accept too much.
        if is_legal || delete.is_none() {
            assert_eq!(analysis.verdict != Verdict::Invalid, is_legal, "{seed}: {analysis:?}");
        }
        assert!(!format!("{analysis:?}").contains(crate::analysis::CHECKER_BUG), "{seed}");
        if is_legal {
            for kind in [DuplicateEvent, MissingEvent, ReorderedEvent, UnexpectedEvent] {
                let everything = history.calls().iter().map(|call| call.invocation()).collect();
                let forged = explain(&history, "\"k\"", kind, String::new(), everything);
                assert!(!verify::watch(&history, &forged), "{seed}: {forged:?}");
            }
        }
        assert!(analysis.anomalies.iter().all(|anomaly| anomaly.key.as_deref() == Some("\"k\"")));
        verdicts.insert(analysis.verdict);
        names.extend(analysis.anomalies.into_iter().map(|anomaly| anomaly.kind.to_string()));
    }
    assert_eq!((names.len(), verdicts.len()), (4, 3), "{names:?} {verdicts:?}");
}

#[test]
fn a_delete_is_missing_unless_its_revision_was_refused() {
    let kinds = |outcome, watches: &[Events]| {
        let writes = [Timed(0, 1, OpType::Ok), Timed(2, 3, outcome), Timed(4, 5, OpType::Ok)];
        let watches = Vec::from_iter(watches.iter().map(|events| Timed(6, 7, events.clone())));
        let analysis = Watch.check(&history(&writes, Some(1), &watches), &Budget::unlimited());
        assert_eq!(analysis.anomalies.is_empty(), oracle(&writes, Some(1), &watches));
        Vec::from_iter(analysis.anomalies.into_iter().map(|anomaly| anomaly.kind))
    };
    let first = (4, 0);
    let delete = (8, 1);
    let last = (12, 2);
    let all = || (0, vec![first, delete, last]);
    assert!(kinds(OpType::Ok, &[all(), (7, vec![delete, last]), (8, vec![last])]).is_empty());
    assert!(kinds(OpType::Ok, &[(0, vec![first]), (8, vec![last])]).is_empty());
    assert!(kinds(OpType::Info, &[(0, vec![first, last])]).is_empty());
    assert_eq!(kinds(OpType::Info, &[all(), (7, vec![last])]), [MissingEvent]);
    assert_eq!(kinds(OpType::Ok, &[(0, vec![first, last])]), [MissingEvent]);
    assert_eq!(kinds(OpType::Fail, &[all()]), [UnexpectedEvent]);
    assert_eq!(kinds(OpType::Ok, &[(0, vec![first, last, (16, 1)])]), [UnexpectedEvent]);
}

#[test]
fn watchers_that_never_catch_up_prevent_valid() {
    let writes = [Timed(0, 1, OpType::Ok), Timed(2, 3, OpType::Ok)];
    let verdict =
        |watches: &[_]| Watch.check(&history(&writes, None, watches), &Budget::unlimited()).verdict;
    let complete = || Timed(4, 5, (0, vec![(1, 0), (2, 1)]));
    let behind = || Timed(6, 7, (0, vec![(1, 0)]));
    assert_eq!(verdict(&[complete()]), Verdict::Valid);
    assert_eq!(verdict(&[behind()]), Verdict::Unknown);
    assert_eq!(verdict(&[complete(), behind()]), Verdict::Unknown);
    assert_eq!(verdict(&[]), Verdict::Unknown);
}

#[test]
fn the_watchers_of_one_node_do_not_stand_in_for_those_of_another() {
    let writes = [Timed(0, 1, OpType::Ok), Timed(2, 3, OpType::Ok)];
    let verdict = |on_n1: Vec<(i64, i64)>| {
        let watches = [Timed(4, 5, (0, on_n1)), Timed(6, 7, (0, vec![(1, 0), (2, 1)]))];
        let mut ops = Vec::from_iter(history(&writes, None, &watches).ops().map(|op| op.to_op()));
        for op in &mut ops {
            op.node = Some(if op.time < 6 { "n1" } else { "n2" }.into());
        }
        ops.insert(4, Op { time: 3, ..LogEvent::FinalPhase.to_op() });
        (0..).zip(&mut ops).for_each(|(index, op)| op.index = index);
        Watch.check(&History::from_ops(Header::default(), &ops), &Budget::unlimited()).verdict
    };
    assert_eq!(verdict(vec![(1, 0), (2, 1)]), Verdict::Valid);
    assert_eq!(verdict(vec![(1, 0)]), Verdict::Unknown);
}
