//! Histories with too many indeterminate or concurrent operations for exhaustive search, which must
//! still be decided on a small budget.

use deposed_history::{Header, History, Op, OpType, Process, Value};

use super::oracle::{Spec as _, executed, history};
use super::other_models::KvSpec;
use crate::linearizable::models::Kv;
use crate::random::Random;
use crate::{Checker, Linearizable, ModelKind, Verdict};

/// Enough indeterminate operations that their subsets cannot be enumerated.
const CRASHED: i64 = 40;

fn verdict(model: ModelKind, ops: &[Op]) -> Verdict {
    verdict_on(model, &History::from_ops(Header::default(), ops))
}

fn verdict_on(model: ModelKind, history: &History) -> Verdict {
    let analysis = Linearizable::new(model).check(history, &super::small_budget(20_000));
    println!("{model:?}: {} {:?}", analysis.summary, analysis.undecided);
    analysis.verdict
}

/// Sequential operations, each by a new process. A result of `None` means indeterminate.
fn calls(calls: impl IntoIterator<Item = (&'static str, Value, Option<Value>)>) -> Vec<Op> {
    let op = |kind, process, f, value| Op::new(kind, Process::Client(process), f, value);
    let calls = (0..).zip(calls).flat_map(|(process, (f, value, result))| {
        let (kind, result) = match result {
            Some(result) => (OpType::Ok, result),
            None => (OpType::Info, value.clone()),
        };
        [op(OpType::Invoke, process, f, value), op(kind, process, f, result)]
    });
    calls.collect()
}

fn crashed(f: &'static str, value: impl Fn(i64) -> Value) -> Vec<Op> {
    calls((0..CRASHED).map(|at| (f, value(at), None)))
}

/// Concatenates two histories, renumbering the processes of the second.
fn then(mut before: Vec<Op>, after: Vec<Op>) -> Vec<Op> {
    before.extend(after.into_iter().map(|op| {
        let process = op.process.client_id().map_or(0, |id| id.0 + 1000);
        Op { process: Process::Client(process), ..op }
    }));
    before
}

const NIL: Value = Value::Nil;

fn done(f: &'static str, value: impl Into<Value>) -> (&'static str, Value, Option<Value>) {
    let value = value.into();
    (f, value.clone(), Some(value))
}

fn read(value: impl Into<Value>) -> (&'static str, Value, Option<Value>) {
    ("read", NIL, Some(value.into()))
}

/// Any of the writes may have changed the value between two reads, but none can have changed it back.
#[test]
fn a_wrongly_failed_cas() {
    let refused = |process: u32| {
        let cas = |kind| Op::new(kind, Process::Client(process), "cas", Value::pair(7, 8));
        let error = Value::str(deposed_history::PRECONDITION);
        vec![cas(OpType::Invoke), Op { error, ..cas(OpType::Fail) }]
    };
    let writes = crashed("write", |at| Value::Int(100 + at));
    let before = then(writes, calls([done("write", 7), read(7)]));
    let illegal = [before.clone(), refused(3000), then(Vec::new(), calls([read(7)]))].concat();
    assert_eq!(verdict(ModelKind::CasRegister, &illegal), Verdict::Invalid);
    assert_eq!(verdict(ModelKind::CasRegister, &[before, refused(3000)].concat()), Verdict::Valid);
}

/// Each indeterminate release permits one more acquire.
#[test]
fn too_many_mutex_acquires() {
    let acquired = |count| {
        let acquires = (0..count).map(|_| done("acquire", NIL)).collect::<Vec<_>>();
        then(crashed("release", |_| NIL), calls(acquires))
    };
    assert_eq!(verdict(ModelKind::Mutex, &acquired(1)), Verdict::Valid);
    assert_eq!(verdict(ModelKind::Mutex, &acquired(2 + CRASHED)), Verdict::Invalid);
}

#[test]
fn a_counter_that_counted_too_much() {
    let counted = |count: i64| then(crashed("add", |_| Value::Int(1)), calls([read(count)]));
    assert_eq!(verdict(ModelKind::Counter, &counted(CRASHED)), Verdict::Valid);
    assert_eq!(verdict(ModelKind::Counter, &counted(CRASHED + 1)), Verdict::Invalid);
}

#[test]
fn a_counter_does_not_overflow() {
    let adds = [done("add", i64::MAX), done("add", i64::MAX), done("add", -i64::MAX)];
    let read = |value: i64| calls(adds.iter().cloned().chain([read(value)]).collect::<Vec<_>>());
    assert_eq!(verdict(ModelKind::Counter, &read(i64::MAX)), Verdict::Valid);
    assert_eq!(verdict(ModelKind::Counter, &read(i64::MIN)), Verdict::Invalid);
}

/// An indeterminate dequeue may remove any value but cannot reorder the others.
#[test]
fn a_queue_out_of_order() {
    let lost = then(crashed("enqueue", Value::Int), calls([("dequeue", NIL, None)]));
    let taken = |order: [i64; 2]| {
        let dequeued = |value: i64| ("dequeue", NIL, Some(Value::Int(value)));
        let ops = calls([done("enqueue", 1000), done("enqueue", 1001)]);
        let ops = [ops, then(Vec::new(), calls(order.map(dequeued)))].concat();
        then(lost.clone(), then(Vec::new(), ops))
    };
    assert_eq!(verdict(ModelKind::FifoQueue, &taken([1000, 1001])), Verdict::Valid);
    assert_eq!(verdict(ModelKind::FifoQueue, &taken([1001, 1000])), Verdict::Invalid);
}

/// Each indeterminate dequeue removes at most one value.
#[test]
fn a_queue_that_was_emptied_too_soon() {
    let all = |kind| {
        let op = |at: u32| Op::new(kind, Process::Client(at), "enqueue", i64::from(at).into());
        (0..24).map(op).collect::<Vec<Op>>()
    };
    let found = |lost: usize, results: &[Value]| {
        let lost = (0..lost).map(|_| ("dequeue", NIL, None));
        let results = results.iter().map(|result| ("dequeue", NIL, Some(result.clone())));
        let dequeues = calls(lost.chain(results).collect::<Vec<_>>());
        let before = [all(OpType::Invoke), all(OpType::Ok)].concat();
        verdict(ModelKind::FifoQueue, &then(before, dequeues))
    };
    for (lost, expected) in [(1, Verdict::Invalid), (22, Verdict::Invalid), (23, Verdict::Valid)] {
        assert_eq!(found(lost, &[Value::Int(23), NIL]), expected, "{lost} lost");
    }
    assert_eq!(found(1, &[Value::Int(7), Value::Int(3)]), Verdict::Valid);
}

/// An enqueued nil would be indistinguishable from an empty dequeue.
#[test]
fn enqueueing_nil_is_malformed() {
    let ops = calls([done("enqueue", NIL), ("dequeue", NIL, Some(NIL))]);
    assert_eq!(verdict(ModelKind::FifoQueue, &ops), Verdict::Unknown);
}

#[test]
fn stale_reads_after_writes_that_crashed() {
    let at_k = |value: &str| Value::pair("k", value);
    let puts = crashed("put", |at| at_k(&format!("p{at}")));
    let got = |value: &str| {
        let ops = [done("put", at_k("a")), done("append", at_k("b")), done("get", at_k(value))];
        then(puts.clone(), calls(ops))
    };
    assert_eq!(verdict(ModelKind::Kv, &got("ab")), Verdict::Valid);
    assert_eq!(verdict(ModelKind::Kv, &got("a")), Verdict::Invalid);
}

#[test]
fn a_read_of_an_unwritten_value() {
    let op = |kind, at: u32| {
        let from = i64::from(at % 5);
        let to = i64::from(at * 7 % 4);
        let (f, value) = if at.is_multiple_of(2) {
            ("write", from.into())
        } else {
            ("cas", Value::pair(from, to))
        };
        Op::new(kind, Process::Client(at), f, value)
    };
    let all = |kind| (0..36).map(|at| op(kind, at)).collect::<Vec<Op>>();
    let seen = |value: i64, after: &[Op]| {
        let read = then(Vec::new(), calls([read(value)]));
        let ops = [all(OpType::Invoke), read, after.to_vec(), all(OpType::Ok)].concat();
        verdict(ModelKind::CasRegister, &ops)
    };
    let written = then(Vec::new(), then(Vec::new(), calls([done("write", 9), done("write", 9)])));
    assert_eq!(seen(9, &[]), Verdict::Invalid);
    assert_eq!(seen(9, &written), Verdict::Invalid);
}

/// An acquire may return a name, which the release may or may not repeat.
#[test]
fn lock_owners_named_by_acquire_results() {
    let check = |calls: &[(u32, &'static str, Value, Option<Value>)]| {
        let op = |kind, process, f, value| Op::new(kind, Process::Client(process), f, value);
        let ops = calls.iter().flat_map(|(process, f, argument, returned)| {
            let kind = if returned.is_some() { OpType::Ok } else { OpType::Info };
            let returned = returned.clone().unwrap_or(NIL);
            [op(OpType::Invoke, *process, *f, argument.clone()), op(kind, *process, *f, returned)]
        });
        verdict(ModelKind::Lock, &ops.collect::<Vec<Op>>())
    };
    let name = |name| Value::str(format!("lock/{name}"));
    let acquire = |process, returned| (process, "acquire", NIL, Some(name(returned)));
    let release = |process, argument| (process, "release", argument, Some(NIL));
    let [valid, invalid] = [Verdict::Valid, Verdict::Invalid];
    assert_eq!(check(&[acquire(0, "a"), release(0, name("a")), acquire(1, "b")]), valid);
    assert_eq!(check(&[acquire(0, "a"), release(7, name("a")), acquire(1, "b")]), valid);
    assert_eq!(check(&[acquire(0, "a"), release(0, NIL), acquire(1, "b")]), valid);
    assert_eq!(check(&[acquire(0, "a"), acquire(1, "b"), release(0, name("a"))]), invalid);
    let released = [acquire(0, "a"), release(0, name("a"))];
    let other = [acquire(1, "b"), release(0, name("a"))];
    assert_eq!(check(&[released.clone(), other].concat()), invalid);
    // A name belongs to one acquire, unless another returns it too.
    let again = [acquire(0, "c"), release(0, name("a"))];
    assert_eq!(check(&[released.clone(), again].concat()), invalid);
    let others = [acquire(1, "a"), release(0, NIL)];
    assert_eq!(check(&[released.clone(), others].concat()), invalid);
    let shared = [acquire(0, "a"), acquire(1, "a"), release(1, name("a"))];
    assert_eq!(check(&shared), invalid);
    let twice = [acquire(0, "a"), (0, "acquire", name("a"), Some(name("a")))];
    assert_eq!(check(&twice), invalid);
    // An indeterminate acquire may have been given a name that we never saw.
    let lost = (0, "acquire", NIL, None);
    assert_eq!(check(&[lost.clone(), release(1, name("c"))]), valid);
    assert_eq!(check(&[&released[..], &[lost.clone(), release(1, name("a"))]].concat()), valid);
    assert_eq!(
        check(&[acquire(1, "b"), lost, release(1, name("b")), release(1, name("b"))]),
        invalid
    );
}

/// Without rule R3, each order of the concurrent appends would be followed until the next get.
#[test]
fn strings_among_concurrent_appends() {
    let spec = KvSpec { unique: true, puts: false };
    let calls = executed(&spec, &mut Random::new(1), 10, 500, 0);
    let search = Linearizable::with_model(Kv).keyed(true);
    let analysis = search.check(&history(&spec, &calls), &super::small_budget(20_000));
    assert_eq!(analysis.verdict, Verdict::Valid);
}

#[test]
fn unique_appends_of_fifty_clients() {
    let spec = KvSpec { unique: true, puts: true };
    for info_percent in [0, 10, 50] {
        let calls = executed(&spec, &mut Random::new(1), 50, 2_000, info_percent);
        assert_eq!(verdict_on(ModelKind::Kv, &history(&spec, &calls)), Verdict::Valid);
    }
}

#[test]
fn wrong_gets_among_unique_appends_of_twenty_clients() {
    let spec = KvSpec { unique: true, puts: true };
    let mut violations = 0;
    for seed in 0..100 {
        let mut random = Random::new(seed);
        let mut calls = executed(&spec, &mut random, 20, 300, seed % 2 * 10);
        for call in &mut calls[200..] {
            if random.chance(5) {
                spec.corrupt(&mut call.op, &mut random);
            }
        }
        let verdict = verdict_on(ModelKind::Kv, &history(&spec, &calls));
        assert_ne!(verdict, Verdict::Unknown, "{seed}");
        violations += u32::from(verdict == Verdict::Invalid);
    }
    assert!(violations > 30, "{violations}");
}

/// Rule V3 must apply once the put is linearized, or the verifier tries each order of the appends.
#[test]
fn a_lost_put_before_many_appends() {
    let at_k = |text: &str| Value::pair("k", text);
    let texts = Vec::from_iter((0..CRASHED).map(|at| format!("<{at}>")));
    let appends = texts.iter().map(|text| ("append", at_k(text), None));
    let got = |put: &str| {
        let get = done("get", at_k(&format!("{put}{}", texts.concat())));
        calls([done("put", at_k("p"))].into_iter().chain(appends.clone()).chain([get]))
    };
    assert_eq!(verdict(ModelKind::Kv, &got("p")), Verdict::Valid);
    assert_eq!(verdict(ModelKind::Kv, &got("")), Verdict::Invalid);
}

/// The last get is a suspect too, because it shows the order of the appends.
#[test]
fn the_first_wrong_get_is_blamed() {
    let ops = [("append", "a"), ("append", "b"), ("get", "a"), ("get", "ab")];
    let ops = calls(ops.map(|(f, text)| done(f, Value::pair("k", text))));
    let history = History::from_ops(Header::default(), &ops);
    let analysis = Linearizable::new(ModelKind::Kv).check(&history, &super::small_budget(20_000));
    let anomaly = &analysis.anomalies[0];
    assert_eq!(anomaly.kind, "stale-read");
    assert!(anomaly.summary.contains(r#"got "a","#), "{anomaly:?}");
}

/// Here each text is written again in the next round, and one begins with another.
#[test]
fn texts_that_repeat_far_apart_need_no_search() {
    let at_k = |f, text: &str| done(f, Value::pair("k", text));
    let round = |put: &str, one: &str, other: &str| {
        let get = at_k("get", &[put, one, other].concat());
        [at_k("put", put), at_k("append", one), at_k("append", other), get]
    };
    let rounds = [round(",1", ",12", ",2"), round(",2", ",12", ",1"), round(",1", ",2", ",12")];
    let history = History::from_ops(Header::default(), &calls(rounds.concat()));
    let analysis = Linearizable::new(ModelKind::Kv).check(&history, &super::small_budget(20_000));
    assert_eq!(analysis.verdict, Verdict::Valid);
    assert_eq!(analysis.details["without_search"], 1);
}

#[test]
fn a_set_that_is_read_over_and_over() {
    let all = |count: i64| Value::List((0..count).map(Value::Int).collect());
    let ops = |last: i64| {
        let each = (0..500).flat_map(|at| [done("add", at), read(all(at + 1))]);
        calls(each.chain([read(all(last))]).collect::<Vec<_>>())
    };
    assert_eq!(verdict(ModelKind::Set, &ops(500)), Verdict::Valid);
    assert_eq!(verdict(ModelKind::Set, &ops(499)), Verdict::Invalid);
}

/// Each cas has a value only in its completion, so cutting the history at the malformed operation
/// cascades back to the start.
#[test]
fn cascading_prefix_cuts_do_not_overflow_the_stack() -> std::io::Result<()> {
    let op = |kind, process, f, value| Op::new(kind, Process::Client(process), f, value);
    let mut ops = vec![op(OpType::Invoke, 0, "cas", NIL)];
    for at in 1..30_000 {
        ops.push(op(OpType::Invoke, at % 2, "cas", NIL));
        ops.push(op(OpType::Ok, (at + 1) % 2, "cas", Value::pair(1, 1)));
    }
    ops.push(op(OpType::Invoke, 2, "nonsense", NIL));
    let check = move || verdict(ModelKind::CasRegister, &ops);
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(check)?;
    assert_eq!(thread.join().ok(), Some(Verdict::Unknown));
    Ok(())
}

#[test]
fn writes_that_timed_out_stay_out_of_the_witness_of_a_failed_cas() {
    let failed = [OpType::Invoke, OpType::Fail].map(|kind| Op {
        error: if kind == OpType::Fail { deposed_history::PRECONDITION.into() } else { NIL },
        ..Op::new(kind, Process::Client(0), "cas", Value::pair(-1, -2))
    });
    let lost = then(calls([done("write", -1)]), crashed("write", Value::Int));
    let ops = [lost, failed.into(), then(Vec::new(), calls([read(-1)]))].concat();
    assert_eq!(only_witness(&ops).len(), 3);
}

#[test]
fn a_long_chain_of_cas_that_timed_out_is_left_out_or_abridged() {
    let chain = || calls((0..500).map(|at| ("cas", Value::pair(at, at + 1), None)));
    let reads = || {
        Vec::from_iter(
            calls([read(500), read(0)])
                .into_iter()
                .map(|op| Op { process: Process::Client(5000), ..op }),
        )
    };
    let write = calls([done("write", 0)]);
    assert!(only_witness(&[then(write.clone(), chain()), reads()].concat()).len() <= 4);

    // If the first write may come at any time, only the whole chain shows that 500 is newer.
    let ops = [then(write[..1].to_vec(), chain()), reads()].concat();
    let history = History::from_ops(Header::default(), &ops);
    let analysis =
        Linearizable::new(ModelKind::CasRegister).check(&history, &crate::Budget::unlimited());
    assert!(
        analysis.anomalies[0].witness.len() > 500 && analysis.anomalies[0].argument().count() < 130
    );
}

fn only_witness(ops: &[Op]) -> Vec<deposed_history::Position> {
    let history = History::from_ops(Header::default(), ops);
    let analysis =
        Linearizable::new(ModelKind::CasRegister).check(&history, &crate::Budget::unlimited());
    analysis.anomalies[0].witness.clone()
}

#[test]
fn registers_with_unique_values_are_decided_without_a_search() {
    let step = |f: &str, register: i64, value: i64| {
        Value::List(vec![f.into(), register.into(), value.into()])
    };
    let writes =
        || crashed("txn", |at| vec![step("w", at % 5, at + 1), step("w", 5, at + 1)].into());
    let reads =
        |values: [i64; 3]| calls(values.map(|value| done("txn", vec![step("r", 5, value)])));
    for (values, expected) in [([7, 3, 9], Verdict::Valid), ([7, 3, 7], Verdict::Invalid)] {
        let history = History::from_ops(Header::default(), &then(writes(), reads(values)));
        let analysis = Linearizable::new(ModelKind::MultiRegister)
            .check(&history, &crate::Budget::unlimited());
        assert_eq!((analysis.verdict, &analysis.details["searched"]), (expected, &0.into()));
    }
}
