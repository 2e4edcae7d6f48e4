//! Tests of the invariant checkers on small histories with known verdicts.

use deposed_history::fencing::LogEvent;
use deposed_history::{Header, History, Op, OpType, Position, Process, Value, read_str};

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::random::rounds;
use crate::{
    Analysis, Budget, Checker, CounterBounds, LeaseExpiry, SetFull, TotalQueue, UniqueIds, Verdict,
};

mod leases;
mod oracle;

/// `(process, kind, f, value)`: time is ten times the position.
type Event = (u32, OpType, &'static str, Value);

const INVOKE: OpType = OpType::Invoke;
const OK: OpType = OpType::Ok;
const FAIL: OpType = OpType::Fail;
const INFO: OpType = OpType::Info;

/// Checks a history in which durability is not promised.
fn check_without_durability(checker: &dyn Checker, events: &[Event]) -> Analysis {
    let mut waived = crate::Waived::default();
    waived.insert(crate::Guarantee::Durability, "durability");
    checker.check_without(&waived, &history(events), &Budget::unlimited())
}

fn history(events: &[Event]) -> History {
    let ops: Vec<Op> = events
        .iter()
        .enumerate()
        .map(|(i, (process, kind, f, value))| Op {
            index: i as u64,
            time: i as u64 * 10,
            ..Op::new(*kind, Process::Client(*process), f, value.clone())
        })
        .collect();
    History::from_ops(Header::default(), &ops)
}

fn ints(items: &[i64]) -> Value {
    Value::List(items.iter().map(|&n| Value::Int(n)).collect())
}

/// Returns the two events of an operation.
fn call(process: u32, f: &'static str, kind: OpType, argument: Value, result: Value) -> [Event; 2] {
    [(process, INVOKE, f, argument), (process, kind, f, result)]
}

fn check(checker: &dyn Checker, events: &[Event]) -> Analysis {
    checker.check(&history(events), &Budget::unlimited())
}

fn names(analysis: &Analysis) -> Vec<&str> {
    analysis.anomalies.iter().map(|a| a.kind.as_str()).collect()
}

#[test]
fn an_empty_history_proves_nothing() {
    let checkers: [&dyn Checker; 4] =
        [&SetFull::default(), &TotalQueue::default(), &CounterBounds, &UniqueIds];
    for checker in checkers {
        let analysis = check(checker, &[]);
        assert_eq!(analysis.verdict, Verdict::Unknown, "{}", checker.name());
        assert!(analysis.undecided[0].reason.starts_with("vacuous"), "{}", checker.name());
    }
}

#[test]
fn an_acknowledged_element_that_no_later_read_sees_is_lost() {
    let events = [
        call(0, "add", OK, 1.into(), 1.into()),
        call(0, "add", OK, 2.into(), 2.into()),
        call(1, "read", OK, Value::Nil, ints(&[1])),
    ]
    .concat();
    let analysis = check(&SetFull::default(), &events);
    assert_eq!(names(&analysis), ["lost-element"]);
    assert_eq!(analysis.anomalies[0].witness, [2, 4].map(Position::new));
}

#[test]
fn a_loss_is_dated_by_the_reads_around_it() {
    let read = |seen| call(1, "read", OK, Value::Nil, ints(seen));
    let events =
        [call(0, "add", OK, 1.into(), 1.into()), read(&[1]), read(&[1]), read(&[]), read(&[])];
    assert_eq!(
        check(&SetFull { linearizable: true }, &events.concat()).figures.loss_windows,
        [(40, 70)].into()
    );
}

#[test]
fn a_lost_append_is_dated_by_a_read_that_cannot_be_stale() {
    let txn = |f: &str, value| {
        let steps = Value::List(vec![Value::List(vec![f.into(), 0.into(), value])]);
        call(0, "txn", OK, steps.clone(), steps)
    };
    let read = |elements| txn("r", ints(elements));
    let events = [
        txn("append", 1.into()),
        read(&[1]),
        read(&[]),
        txn("append", 2.into()),
        read(&[2]),
        read(&[2]),
    ];
    let mut ops = Vec::from_iter(history(&events.concat()).ops().map(|op| op.to_op()));
    ops.insert(10, Op { time: 95, ..LogEvent::FinalPhase.to_op() });
    let analysis = crate::TxnDurability
        .check(&History::from_ops(Header::default(), &ops), &Budget::unlimited());
    assert_eq!(analysis.figures.loss_windows, [(20, 90)].into());
}

#[test]
fn a_slow_read_does_not_vouch_for_what_the_last_one_misses() {
    let [asked, answered] = call(1, "read", OK, Value::Nil, ints(&[1]));
    let mut events = call(0, "add", OK, 1.into(), 1.into()).to_vec();
    events.push(asked);
    events.extend(call(2, "read", OK, Value::Nil, ints(&[])));
    events.push(answered);
    let analysis = check(&SetFull::default(), &events);
    assert_eq!(analysis.verdict, Verdict::Unknown);
    assert!(analysis.undecided[0].reason.starts_with("1 may be lost"), "{analysis:#?}");
    events.extend(call(2, "read", OK, Value::Nil, ints(&[1])));
    assert_eq!(check(&SetFull::default(), &events).verdict, Verdict::Valid);
}

#[test]
fn the_witness_of_a_loss_has_the_call_that_found_the_queue_empty() {
    let events =
        [call(0, "enqueue", OK, 1.into(), 1.into()), call(1, "drain", OK, Value::Nil, ints(&[]))];
    let analysis = check(&TotalQueue::default(), &events.concat());
    let lost = &analysis.anomalies[0];
    assert_eq!(lost.witness, [0, 2].map(Position::new));
    assert_eq!(lost.sentences[1], "Let T2 = process 1 left the queue empty (ops 2 to 3).");
}

#[test]
fn a_stale_element_violates_only_linearizability() {
    let events = [
        call(0, "add", OK, 1.into(), 1.into()),
        call(1, "read", OK, Value::Nil, ints(&[])),
        call(1, "read", OK, Value::Nil, ints(&[1])),
    ]
    .concat();
    let lenient = check(&SetFull::default(), &events);
    assert_eq!(lenient.verdict, Verdict::Valid);
    assert_eq!(lenient.details["stale"], 1);
    assert_eq!(lenient.details["worst_stale_ns"], 10);
    let strict = check(&SetFull { linearizable: true }, &events);
    assert_eq!(names(&strict), ["stale-element"]);
}

#[test]
fn duplicates_and_elements_nobody_added_are_violations() {
    let events = [
        call(0, "add", OK, 1.into(), 1.into()),
        call(0, "add", FAIL, 2.into(), 2.into()),
        call(1, "read", OK, Value::Nil, ints(&[1, 2, 1])),
    ]
    .concat();
    assert_eq!(
        names(&check(&SetFull::default(), &events)),
        ["duplicate-elements", "unexpected-element"]
    );
}

#[test]
fn an_indeterminate_add_may_be_seen_or_not() {
    for seen in [&[][..], &[1][..]] {
        let events = [
            call(0, "add", INFO, 1.into(), 1.into()),
            call(2, "add", OK, 5.into(), 5.into()),
            call(1, "read", OK, Value::Nil, ints(&[seen, &[5]].concat())),
        ]
        .concat();
        assert_eq!(check(&SetFull::default(), &events).verdict, Verdict::Valid, "{seen:?}");
    }
}

/// An add that timed out was not acknowledged, even if a read proves that it took effect.
#[test]
fn an_indeterminate_add_is_never_reported_as_acknowledged() {
    let mut events = [
        call(0, "add", OK, 1.into(), 1.into()),
        call(1, "add", INFO, 2.into(), 2.into()),
        call(2, "read", OK, Value::Nil, ints(&[1, 2])),
    ]
    .concat();
    let kept = check(&SetFull::default(), &events);
    assert_eq!((kept.verdict, kept.figures.acknowledged_writes), (Verdict::Valid, 1));

    events.extend(call(2, "read", OK, Value::Nil, ints(&[1])));
    let gone = check(&SetFull::default(), &events);
    assert_eq!((gone.verdict, names(&gone)), (Verdict::Invalid, vec!["rolled-back-read"]));
    assert_eq!((gone.figures.acknowledged_writes, gone.figures.lost_writes.len()), (1, 0));
    let waived = check_without_durability(&SetFull::default(), &events);
    assert_eq!(waived.verdict, Verdict::Valid);
    assert_eq!(waived.figures.waived(), ["1 rolled-back-read anomaly; durability is waived"]);
}

#[test]
fn uncommitted_reads_excuse_only_an_element_that_was_never_acknowledged() {
    for (added, linearizable_reads, committed_reads, verdict) in [
        (INFO, false, false, Verdict::Valid),
        (INFO, false, true, Verdict::Invalid),
        (INFO, true, false, Verdict::Invalid),
        (OK, false, false, Verdict::Invalid),
    ] {
        let events = [
            call(0, "add", OK, 1.into(), 1.into()),
            call(1, "add", added, 2.into(), 2.into()),
            call(2, "read", OK, Value::Nil, ints(&[1, 2])),
            call(2, "read", OK, Value::Nil, ints(&[1])),
        ];
        let settings =
            crate::Guarantees { linearizable_reads, committed_reads, ..Default::default() };
        let (waived, history) = (&settings.waived_always(), &history(&events.concat()));
        let analysis = SetFull::new(&settings).check_without(waived, history, &Budget::unlimited());
        assert_eq!(analysis.verdict, verdict, "{analysis:?}");
    }
}

#[test]
fn a_queue_that_loses_an_element_is_caught_unless_a_crash_may_have_taken_it() {
    let lost = [
        call(0, "enqueue", OK, 1.into(), 1.into()),
        call(0, "enqueue", OK, 2.into(), 2.into()),
        call(1, "dequeue", OK, Value::Nil, 1.into()),
    ]
    .concat();
    // The element may still be in the queue.
    let analysis = check(&TotalQueue::default(), &lost);
    assert_eq!(analysis.verdict, Verdict::Unknown);
    let reason = &analysis.undecided[0].reason;
    assert!(reason.starts_with("1 acknowledged element never dequeued"), "{reason}");
    let lost = [lost, call(1, "dequeue", OK, Value::Nil, Value::Nil).to_vec()].concat();
    assert_eq!(names(&check(&TotalQueue::default(), &lost)), ["lost-element"]);

    let crashed =
        [lost.clone(), call(2, "dequeue", INFO, Value::Nil, Value::Nil).to_vec()].concat();
    assert_eq!(check(&TotalQueue::default(), &crashed).verdict, Verdict::Unknown);

    let reported = [lost.clone(), call(2, "drain", INFO, Value::Nil, ints(&[2])).to_vec()].concat();
    assert_eq!(check(&TotalQueue::default(), &reported).verdict, Verdict::Valid);

    // Two are missing, and one crashed dequeue cannot have taken both.
    let two = [
        call(0, "enqueue", OK, 1.into(), 1.into()),
        call(0, "enqueue", OK, 2.into(), 2.into()),
        call(1, "dequeue", INFO, Value::Nil, Value::Nil),
        call(2, "dequeue", OK, Value::Nil, Value::Nil),
    ]
    .concat();
    let analysis = check(&TotalQueue::default(), &two);
    assert_eq!((analysis.verdict, analysis.anomaly_count), (Verdict::Invalid, 1));
}

/// A dequeue that did not reach the queue says nothing of what is in it.
#[test]
fn only_an_explicit_error_means_an_empty_queue() {
    for (error, verdict) in [
        (":exhausted", Verdict::Invalid),
        ("\"empty\"", Verdict::Invalid),
        (":connection-refused", Verdict::Unknown),
        ("nil", Verdict::Unknown),
    ] {
        let text = format!(
            "{{:process 0, :type :invoke, :f :enqueue, :value 1}}\n\
             {{:process 0, :type :ok, :f :enqueue, :value 1}}\n\
             {{:process 1, :type :invoke, :f :dequeue}}\n\
             {{:process 1, :type :fail, :f :dequeue, :error {error}}}\n"
        );
        let history = read_str(&text).expect("a history").history;
        let analysis = TotalQueue::default().check(&history, &Budget::unlimited());
        assert_eq!(analysis.verdict, verdict, "{error}");
    }
}

#[test]
fn an_element_that_was_never_put_in_is_unexpected() {
    let events = [
        call(0, "enqueue", FAIL, 1.into(), 1.into()),
        call(1, "dequeue", OK, Value::Nil, 1.into()),
    ]
    .concat();
    assert_eq!(names(&check(&TotalQueue::default(), &events)), ["unexpected-element"]);
}

#[test]
fn duplicate_ids_are_reported() {
    let events = [
        call(0, "generate", OK, Value::Nil, "a".into()),
        call(1, "generate", OK, Value::Nil, "b".into()),
        call(2, "generate", OK, Value::Nil, "a".into()),
    ]
    .concat();
    let analysis = check(&UniqueIds, &events);
    assert_eq!(analysis.anomalies[0].witness, [0, 4].map(Position::new));
    assert_eq!(check(&UniqueIds, &events[..4]).verdict, Verdict::Valid);
}

#[test]
fn counter_bounds_handle_failed_batched_and_negative_adds() {
    let base = [
        call(0, "add", OK, ints(&[2, 3]), ints(&[2, 3])),
        call(0, "add", FAIL, 100.into(), 100.into()),
        call(1, "add", INFO, Value::Int(-4), Value::Int(-4)),
    ]
    .concat();
    for (value, verdict) in [
        (5, Verdict::Valid),
        (1, Verdict::Valid),
        (6, Verdict::Invalid),
        (0, Verdict::Invalid),
        (105, Verdict::Invalid),
    ] {
        let events =
            [base.clone(), call(2, "read", OK, Value::Nil, value.into()).to_vec()].concat();
        assert_eq!(check(&CounterBounds, &events).verdict, verdict, "read {value}");
    }
}

#[test]
fn a_counter_with_stale_reads_is_convicted_only_by_a_final_read() {
    let mut waived = crate::Waived::default();
    waived.insert(crate::Guarantee::LinearizableReads, "linearizable_reads");
    let events =
        [call(0, "add", OK, 1.into(), 1.into()), call(0, "read", OK, Value::Nil, 0.into())];
    for (index, expected) in [(2, Verdict::Invalid), (4, Verdict::Unknown)] {
        let mut ops = Vec::from_iter(history(&events.concat()).ops().map(|op| op.to_op()));
        ops.insert(index, LogEvent::FinalPhase.to_op());
        for (index, op) in (0..).zip(&mut ops) {
            (op.index, op.time) = (index, index);
        }
        let history = History::from_ops(Header::default(), &ops);
        let analysis = CounterBounds.check_without(&waived, &history, &Budget::unlimited());
        assert_eq!(analysis.verdict, expected, "final phase at {index}");
    }
}

/// An unknown function may explain anything after its invocation, but nothing before.
#[test]
fn unknown_functions_leave_open_what_they_may_explain() {
    let call = |f, argument: Value, result: Value| call(0, f, OK, argument, result);
    let verdict =
        |checker: &dyn Checker, calls: &[[Event; 2]]| check(checker, &calls.concat()).verdict;
    let increment = call("increment", 5.into(), 5.into());
    let read = |value: Value| call("read", Value::Nil, value);
    assert_eq!(verdict(&CounterBounds, &[increment.clone(), read(5.into())]), Verdict::Unknown);
    assert_eq!(verdict(&CounterBounds, &[increment.clone(), read(0.into())]), Verdict::Valid);
    assert_eq!(verdict(&CounterBounds, &[read(5.into()), increment]), Verdict::Invalid);
    let add = call("add", 1.into(), 1.into());
    let remove = call("remove", 1.into(), 1.into());
    let removed = [add, remove, read(ints(&[]))];
    assert_eq!(verdict(&SetFull::default(), &removed), Verdict::Unknown);
    let purged = [call("enqueue", 1.into(), 1.into()), call("purge", Value::Nil, Value::Nil)];
    assert_eq!(verdict(&TotalQueue::default(), &purged), Verdict::Unknown);
}

#[test]
fn only_violations_before_an_unknown_operation_are_reported() {
    let events = [
        call(0, "read", OK, Value::Nil, 7.into()),
        call(0, "increment", OK, 5.into(), 5.into()),
        call(0, "read", OK, Value::Nil, 5.into()),
    ];
    let both = check(&CounterBounds, &events.concat());
    assert_eq!(
        (both.anomaly_count, &both.anomalies[0].witness[..]),
        (1, &[Position::FIRST][..]),
        "{both:#?}"
    );
    let later = check(&CounterBounds, &events[1..].concat());
    assert_eq!(later.verdict, Verdict::Unknown, "{later:#?}");
}

/// A read concurrent with a malformed add may have observed it.
#[test]
fn a_read_concurrent_with_a_malformed_add_is_undecided() {
    let events = [
        (0, INVOKE, "read", Value::Nil),
        (1, INVOKE, "add", "x".into()),
        (0, OK, "read", "foo".into()),
        (1, OK, "add", "x".into()),
    ];
    let analysis = check(&CounterBounds, &events);
    let reasons: Vec<&str> = analysis.undecided.iter().map(|open| &*open.reason).collect();
    assert_eq!(reasons, ["op 1: expected an integer amount, found \"x\""]);
}

#[test]
fn an_element_seen_too_early_is_not_lost_as_well() {
    let events = [
        call(0, "read", OK, Value::Nil, ints(&[1])),
        call(0, "read", OK, Value::Nil, ints(&[])),
        call(0, "add", INFO, 1.into(), 1.into()),
    ];
    assert_eq!(names(&check(&SetFull::default(), &events.concat())), ["unexpected-element"]);
}

#[test]
fn malformed_operations_leave_later_anomalies_undecided() {
    let call = |f, argument: Value, result: Value| call(0, f, OK, argument, result);
    let read = |value: Value| call("read", Value::Nil, value);
    let analyze = |checker: &dyn Checker, calls: &[[Event; 2]]| {
        let analysis = check(checker, &calls.concat());
        let reasons: Vec<String> = analysis.undecided.iter().map(|o| o.reason.clone()).collect();
        (analysis.verdict, reasons.join("; "))
    };
    let one = call("add", 1.into(), 1.into());
    let malformed = call("add", "x".into(), "x".into());
    let open = |reason: &str| (Verdict::Unknown, reason.to_owned());
    let bounds = &CounterBounds;
    let set = &SetFull::default();
    let seven = read(7.into());
    let malformed_read = read("x".into());
    let added = open("op 2: expected an integer amount, found \"x\"");
    assert_eq!(analyze(bounds, &[one.clone(), malformed.clone(), seven.clone()]), added);
    assert_eq!(analyze(bounds, &[seven, malformed.clone()]).0, Verdict::Invalid);
    assert_eq!(analyze(bounds, std::slice::from_ref(&one)).0, Verdict::Unknown);
    let frobnicated = call("frobnicate", 1.into(), 1.into());
    assert_eq!(analyze(bounds, &[frobnicated]), open("no read succeeded"));
    let unreported = open("the read of op 4 did not return a list");
    assert_eq!(analyze(set, &[one.clone(), read(ints(&[])), malformed_read.clone()]), unreported);
    // The undecided window begins with the malformed operation.
    let known = |checker: &dyn Checker, calls: &[[Event; 2]]| {
        let undecided = check(checker, &calls.concat()).undecided.remove(0);
        ((undecided.window.0.index(), undecided.window.1.index()), undecided.known)
    };
    let sum = read(1.into());
    let seen = read(ints(&[1]));
    assert_eq!(known(bounds, &[one.clone(), sum.clone(), malformed.clone(), sum]), ((4, 7), None));
    assert_eq!(known(set, &[one.clone(), seen, malformed_read.clone()]), ((4, 5), None));
    // An element missing from a prefix may be seen later.
    let missed = [one.clone(), read(ints(&[])), malformed_read.clone()];
    assert_eq!(known(set, &missed), ((4, 5), None));
    assert_eq!(analyze(set, &[one, malformed_read, read(ints(&[]))]).0, Verdict::Invalid);
    let put = |n: i64| call("enqueue", n.into(), n.into());
    let take = call("dequeue", Value::Nil, 1.into());
    let drain = call("drain", Value::Nil, 5.into());
    assert_eq!(analyze(&TotalQueue::default(), &[put(1), drain.clone()]).0, Verdict::Unknown);
    let kept = "the other 1 acknowledged elements were dequeued, and nothing that was not enqueued";
    assert_eq!(
        known(&TotalQueue::default(), &[put(1), put(2), take, drain]),
        ((0, 7), Some(kept.into()))
    );
}

#[test]
fn durability_is_in_doubt_only_if_a_write_was_acknowledged() {
    let pair = |value: Value| Value::List(vec![1.into(), value]);
    let txn = |f: &str, value| Value::List(vec![Value::List(vec![f.into(), 1.into(), value])]);
    let last_write: &dyn Checker = &crate::LastWrite;
    for (checker, (read, nothing), (write, value)) in [
        (last_write, ("read", pair(Value::Nil)), ("write", pair(2.into()))),
        (&crate::TxnDurability, ("txn", txn("r", Value::Nil)), ("txn", txn("append", 2.into()))),
    ] {
        for kind in [OK, INFO] {
            let events = [
                call(0, read, OK, nothing.clone(), nothing.clone()),
                call(0, write, kind, value.clone(), value.clone()),
            ];
            assert_eq!(check(checker, &events.concat()).undecided[0].is_vacuous(), kind == INFO);
        }
    }
}

/// A history is vacuous only if nothing succeeded that could be lost; otherwise the reason names the missing evidence.
#[test]
fn a_history_with_an_acknowledged_write_is_not_vacuous() {
    let nil = || Value::Nil;
    let lease = || Value::List(vec!["k".into(), Value::Nil]);
    let unread = "no element was both acknowledged and read afterwards";
    let unwritten = format!("vacuous: {unread}");
    let unended = "no key was seen to expire after the end of its lease";
    let unleased = format!("vacuous: {unended}");
    let set: &dyn Checker = &SetFull::default();
    let cases = [
        (set, "add", 1.into(), 1.into(), Some(unread)),
        (set, "read", nil(), ints(&[]), Some(unwritten.as_str())),
        (&TotalQueue::default(), "dequeue", nil(), nil(), Some("vacuous: no enqueue succeeded")),
        (&CounterBounds, "add", 1.into(), 1.into(), Some("no read succeeded")),
        (&CounterBounds, "read", nil(), 0.into(), None),
        (&UniqueIds, "generate", nil(), 1.into(), None),
        (&LeaseExpiry { late_max_ns: 0 }, "put-leased", lease(), lease(), Some(unended)),
        (&LeaseExpiry { late_max_ns: 0 }, "read", lease(), lease(), Some(unleased.as_str())),
    ];
    for (checker, f, asked, reported, missing) in cases {
        let analyze = |kind| check(checker, &call(0, f, kind, asked.clone(), reported.clone()));
        let failed = analyze(FAIL);
        assert_eq!(failed.verdict, Verdict::Unknown, "{failed:?}");
        assert!(failed.undecided[0].reason.starts_with("vacuous: no "), "{failed:?}");
        let succeeded = analyze(OK);
        let reason = succeeded.undecided.first().map(|open| open.reason.as_str());
        assert_eq!(reason, missing, "{succeeded:?}");
    }
}

/// Returns a budget whose clock advances by a second at each reading, starting at three.
fn ticking_budget(seconds: u64) -> Budget {
    let looks = AtomicU64::new(3);
    let clock = move || Duration::from_secs(looks.fetch_add(1, Ordering::Relaxed));
    Budget::new(clock, Duration::from_secs(seconds), u64::MAX, 1)
}

#[test]
fn a_waived_anomaly_does_not_hide_one_that_was_not_verified_in_time() {
    let lost_and_made_up =
        [call(0, "add", OK, 1.into(), 1.into()), call(0, "read", OK, Value::Nil, ints(&[9]))];
    let history = history(&lost_and_made_up.concat());
    let mut waived = crate::Waived::default();
    waived.insert(crate::Guarantee::Durability, "durability");
    for seconds in 2..9 {
        let analysis =
            SetFull::default().check_without(&waived, &history, &ticking_budget(seconds));
        assert_ne!(analysis.verdict, Verdict::Valid, "{seconds} s");
    }
}

/// Anomalies are reported only if they were verified before the budget ran out.
#[test]
fn unverified_anomalies_are_not_reported() {
    let ids: Vec<_> = (0..4).map(|_| call(0, "generate", OK, Value::Nil, 7.into())).collect();
    let history = history(&ids.concat());
    let analyze = |seconds| UniqueIds.check(&history, &ticking_budget(seconds));
    let none = analyze(2);
    let some = analyze(3);
    let all = analyze(9);
    let reason = "the time budget of 2s ran out before a possible duplicate-id was verified";
    assert_eq!((none.verdict, none.undecided[0].reason.as_str()), (Verdict::Unknown, reason));
    assert_eq!((some.verdict, some.anomalies.len()), (Verdict::Invalid, 1));
    assert_eq!((all.verdict, all.anomalies.len()), (Verdict::Invalid, 3));
    assert_eq!((some.anomaly_count, all.anomaly_count), (3, 3));
}

/// Maps are the same whatever order they are written in.
#[test]
fn maps_have_no_order() {
    let map = |keys: [&str; 2]| Value::Map(keys.map(|key| (key.into(), 1.into())).into());
    let one = map(["a", "b"]);
    let other = map(["b", "a"]);
    let set = [
        call(0, "add", OK, one.clone(), one.clone()),
        call(0, "read", OK, Value::Nil, Value::List(vec![other.clone()])),
    ];
    assert_eq!(check(&SetFull::default(), &set.concat()).verdict, Verdict::Valid);
    let ids = [one, other].map(|id| call(0, "generate", OK, Value::Nil, id));
    assert_eq!(check(&UniqueIds, &ids.concat()).verdict, Verdict::Invalid);
}

/// Returns the number of random histories to check.
fn fuzz() -> u64 {
    rounds(4_000)
}

#[test]
fn a_set_without_a_final_read_is_unknown() {
    let add = |n: i64| call(0, "add", OK, n.into(), n.into());
    let events = [add(1), call(0, "read", OK, Value::Nil, ints(&[1])), add(2)].concat();
    assert_eq!(check(&SetFull::default(), &events[..4]).verdict, Verdict::Valid);
    assert_eq!(check(&SetFull::default(), &events).verdict, Verdict::Unknown);
    let mut ops: Vec<Op> = history(&events[..4]).ops().map(|op| op.to_op()).collect();
    ops.push(LogEvent::FinalPhase.to_op());
    let unread = History::from_ops(Header::default(), &ops);
    assert_eq!(SetFull::default().check(&unread, &Budget::unlimited()).verdict, Verdict::Unknown);
}

#[test]
fn waived_loss_is_counted_and_hides_no_violation() {
    let waived = crate::Guarantees::NONE;
    let cases: [(&dyn Checker, _, _); 2] =
        [(&SetFull::new(&waived), "add", "read"), (&TotalQueue::new(&waived), "enqueue", "drain")];
    for (checker, write, read) in cases {
        for (seen, verdict) in [(&[0][..], Verdict::Valid), (&[0, 99], Verdict::Invalid)] {
            let writes = (0..40).flat_map(|n: i64| call(0, write, OK, n.into(), n.into()));
            let events: Vec<_> = writes.chain(call(0, read, OK, Value::Nil, ints(seen))).collect();
            let Analysis { verdict: found, figures, .. } =
                check_without_durability(checker, &events);
            assert_eq!(
                (found, figures.acknowledged_writes, figures.lost_writes[0]),
                (verdict, 40, Position::new(2))
            );
            assert_eq!(figures.waived(), ["39 acknowledged writes lost; durability is waived"]);
        }
    }
}

#[test]
fn a_second_delivery_is_a_violation_only_if_writes_once_is_declared() {
    let history = |calls: &[(&str, Value)]| {
        let ops = calls.iter().flat_map(|(f, value)| {
            [OpType::Invoke, OpType::Ok]
                .map(|kind| Op::new(kind, Process::Client(0), f, value.clone()))
        });
        History::from_ops(Header::default(), &Vec::from_iter(ops))
    };
    let [enqueue, dequeue] = ["enqueue", "dequeue"].map(|f| (f, Value::Int(1)));
    let twice = history(&[enqueue.clone(), dequeue.clone(), dequeue.clone()]);
    let check = |delivers_once| TotalQueue { delivers_once }.check(&twice, &Budget::unlimited());
    let declared = check(Some(true));
    assert_eq!(
        (names(&declared), &*declared.anomalies[0].witness),
        (vec!["duplicate-delivery"], &[2, 4].map(Position::new)[..])
    );
    for undeclared in [None, Some(false)].map(check) {
        assert_eq!(undeclared.verdict, Verdict::Valid);
        assert_eq!(undeclared.figures.permitted["duplicate-delivery"].count, 1);
    }
    let each_once = history(&[enqueue.clone(), dequeue.clone(), dequeue, enqueue]);
    assert!(!super::verify::queue(&each_once, &declared.anomalies[0]));
}

#[test]
fn a_queue_may_both_repeat_and_lose_elements_if_that_is_waived() {
    let mut calls = Vec::from_iter((1..=4).map(|n| call(0, "enqueue", OK, n.into(), n.into())));
    calls.push(call(2, "dequeue", INFO, Value::Nil, Value::Nil));
    calls.extend(
        [1.into(), 1.into(), Value::Nil].map(|element| call(1, "dequeue", OK, Value::Nil, element)),
    );
    assert_eq!(
        check_without_durability(&TotalQueue::default(), &calls.concat()).verdict,
        Verdict::Valid
    );
}
