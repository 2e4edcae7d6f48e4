//! Budgets hold, and say so; output does not depend on chance. Time is the thread's own processor
//! time, and memory is that of the process as the kernel counts it, so that a busy machine changes
//! nothing.

#[path = "../benches/histories/mod.rs"]
mod histories;
#[path = "../src/random.rs"]
mod random;
#[path = "simulator/mod.rs"]
mod simulator;
#[path = "../benches/histories/strings.rs"]
mod strings;

use std::fs;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use deposed_checkers::{
    Analysis, Availability, Bank, Budget, Checker, Consistency, CounterBounds, LeaseExpiry,
    Linearizable, ListAppend, LongFork, ModelKind, RwRegister, SetFull, Staleness, Stats,
    TotalQueue, Undecided, UniqueIds, Verdict,
};
use deposed_history::{Header, History, Op, OpType, Process, Value};
use histories::{Shape, registers};
use simulator::{Isolation, Simulation};
use strings::strings;

/// One test at a time: memory is that of the whole process.
fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Calls that are all open at once while one looks, and finds what none of their orders explains.
fn hard(calls: &[(&str, Value)], look: (&str, Value), info: bool) -> History {
    let op = |process: usize, kind, f: &str, value: &Value| {
        Op::new(kind, Process::Client(process as u32), f, value.clone())
    };
    let looker = calls.len();
    let mut ops: Vec<Op> = (calls.iter().enumerate())
        .map(|(process, (f, value))| op(process, OpType::Invoke, f, value))
        .collect();
    ops.push(op(looker, OpType::Invoke, look.0, &Value::Nil));
    ops.push(op(looker, OpType::Ok, look.0, &look.1));
    let end = if info { OpType::Info } else { OpType::Ok };
    ops.extend(calls.iter().enumerate().map(|(process, (f, value))| op(process, end, f, value)));
    History::from_ops(Header::default(), &ops)
}

/// Compare-and-sets in circles, and a read of what one more writes, but from a value that needs it.
/// Later reads see what the others write, so that they matter.
fn hard_register() -> History {
    let cas = |from: i64, to: i64| ("cas", Value::List(vec![Value::Int(from), Value::Int(to)]));
    let mut calls = vec![("write", Value::Int(0)), ("write", Value::Int(0))];
    calls.extend((0..36).map(|i| cas(i % 5, (i * 3 + 1 + i / 5) % 5)));
    calls.extend([cas(8, 7), cas(7, 8)]);
    let history = hard(&calls, ("read", Value::Int(7)), false);
    let mut ops: Vec<Op> = history.ops().map(|op| op.to_op()).collect();
    for value in 0..5 {
        for kind in [OpType::Invoke, OpType::Ok] {
            ops.push(Op::new(kind, Process::Client(99), "read", Value::Int(value)));
        }
    }
    History::from_ops(Header::default(), &ops)
}

/// Even numbers, and an odd sum.
fn hard_counter(info: bool) -> History {
    let calls: Vec<(&str, Value)> = (1..40).map(|i| ("add", Value::Int(1 << i))).collect();
    hard(&calls, ("read", Value::Int((1 << 39) + 1)), info)
}

/// Histories that no search is done with in any time.
fn hard_ones() -> Vec<(&'static str, Box<dyn Checker>, History)> {
    let linearizable = |kind| -> Box<dyn Checker> { Box::new(Linearizable::new(kind)) };
    let staleness: Box<dyn Checker> = Box::new(Staleness::default());
    vec![
        ("register", linearizable(ModelKind::CasRegister), hard_register()),
        ("counter", linearizable(ModelKind::Counter), hard_counter(false)),
        ("counter, open calls", linearizable(ModelKind::Counter), hard_counter(true)),
        ("staleness", staleness, hard_register()),
    ]
}

/// What an undecided history is said to be, and nothing else of it.
fn reason(analysis: &Analysis) -> &str {
    assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:?}");
    assert_eq!(analysis.undecided.len(), 1, "{analysis:?}");
    &analysis.undecided[0].reason
}

/// The processor time this thread has used.
fn thread_time() -> Duration {
    let text = fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
    let nanos = text.split(' ').next().and_then(|nanos| nanos.parse().ok()).expect("a number");
    Duration::from_nanos(nanos)
}

/// The kernel's count is behind by a tick, at most.
const TICK: Duration = Duration::from_millis(10);

/// Judges within some time, and tells how much it took.
fn judge_in(time_max: Duration, checker: &dyn Checker, history: &History) -> (Analysis, Duration) {
    let start = thread_time();
    let budget = Budget::new(move || thread_time() - start, time_max, u64::MAX, 1);
    let analysis = checker.check(history, &budget);
    (analysis, thread_time() - start)
}

/// How often it may take too long: now and then a busy machine is slow, but not every time.
const TRIES: usize = 4;

/// Judges, and makes sure that it took no longer than it may, by a tenth.
fn judge_in_time(time_max: Duration, checker: &dyn Checker, history: &History) -> Analysis {
    let mut late = Vec::new();
    while late.len() < TRIES {
        let (analysis, took) = judge_in(time_max, checker, history);
        if took < time_max.mul_f64(1.1) + TICK {
            return analysis;
        }
        late.push(took);
    }
    panic!("{} took {late:?} of {time_max:?}", checker.name());
}

/// A search ends within a tenth of its time after the time is up.
#[test]
fn time_limits_hold() {
    let _alone = alone();
    for (name, checker, history) in hard_ones() {
        let time_max = Duration::from_millis(400);
        let analysis = judge_in_time(time_max, &*checker, &history);
        assert_eq!(reason(&analysis), "the time budget of 400ms ran out", "{name}");
    }
}

/// The most memory that this process has had in memory, in bytes.
fn peak() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a line");
    let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number");
    kib << 10
}

/// What threads and the allocator take, whatever the budget.
const OVERHEAD: u64 = 4 << 20;

/// Judges a history, and makes sure that no more than the memory was taken, by a tenth, and all of it given
/// back.
fn judge_within(
    memory_max: u64,
    threads: usize,
    checker: &dyn Checker,
    history: &History,
) -> Analysis {
    // From here on the peak is that of what follows.
    fs::write("/proc/self/clear_refs", "5").expect("Linux");
    let before = peak();
    let budget = Budget::new(|| Duration::ZERO, Duration::MAX, memory_max, threads);
    let analysis = checker.check(history, &budget);
    // The kernel counts in batches: what looks like less than before is nothing.
    let took = peak().saturating_sub(before);
    let (name, most) = (checker.name(), memory_max + memory_max / 10 + OVERHEAD);
    assert!(took < most, "{name}: {took} of {memory_max} bytes on {threads} threads");
    assert_eq!(budget.reserve(memory_max), Ok(()), "{name}");
    analysis
}

/// What is said where the memory runs out.
fn ran_out(memory_max: u64) -> String {
    format!("the memory budget of {} MiB ran out", memory_max >> 20)
}

/// A search takes no more than its memory, by a tenth, and does not give up long before.
#[test]
fn memory_limits_hold() {
    let _alone = alone();
    for (name, checker, history) in hard_ones() {
        for (memory_max, threads) in [(48 << 20, 1), (96 << 20, 2)] {
            let analysis = judge_within(memory_max, threads, &*checker, &history);
            assert_eq!(reason(&analysis), ran_out(memory_max), "{name}");
        }
    }
}

/// The checker of lists, or of registers, at a level.
fn transactions(append: bool, level: &str) -> Box<dyn Checker> {
    let consistency = Consistency::parse(level).expect("a level");
    if append { Box::new(ListAppend { consistency }) } else { Box::new(RwRegister { consistency }) }
}

/// Transactions of a store.
fn simulated(isolation: Isolation, append: bool, invocations: usize) -> History {
    Simulation { isolation, append, invocations, ..Simulation::default() }.run()
}

/// Transactions under way in twos. The second appends to a key of its own, which the first sees; both append
/// to one that nobody reads, and so not in the order in which they return. A last read comes too late for what it
/// shows.
fn returning_early(pairs: i64) -> History {
    let mop = |f: &str, key: i64, value| Value::List(vec![f.into(), Value::Int(key), value]);
    let ops = (0..pairs).flat_map(|pair| {
        let (own, unread) = (2 * pair, 2 * pair + 1);
        let first = |read| vec![mop("append", unread, Value::Int(1)), mop("r", own, read)];
        let second =
            || vec![mop("append", unread, Value::Int(2)), mop("append", own, Value::Int(3))];
        let seen = Value::List(vec![Value::Int(3)]);
        [
            (OpType::Invoke, 0, first(Value::Nil)),
            (OpType::Invoke, 1, second()),
            (OpType::Ok, 0, first(seen)),
            (OpType::Ok, 1, second()),
        ]
    });
    let nothing = || vec![mop("r", 0, Value::List(Vec::new()))];
    let late = [(OpType::Invoke, 0, nothing()), (OpType::Ok, 0, nothing())];
    let op = |(index, (kind, process, mops))| {
        let op = Op::new(kind, Process::Client(process), "txn", Value::List(mops));
        Op { index, time: index, ..op }
    };
    History::from_ops(Header::default(), &(0..).zip(ops.chain(late)).map(op).collect::<Vec<Op>>())
}

/// Transactions take no more than their memory either, whether it is enough or not.
#[test]
fn memory_limits_of_transactions_hold() {
    let _alone = alone();
    let invocations = 200_000;
    for (history, append, name) in [
        (simulated(Isolation::StrictSerializable, true, invocations), true, "strict-serializable"),
        (simulated(Isolation::Snapshot, true, invocations), true, "snapshot-isolation"),
        (simulated(Isolation::ReadCommitted, true, invocations), true, "read-committed"),
        (simulated(Isolation::ReadUncommitted, true, invocations), true, "read-committed"),
        (returning_early(40_000), true, "serializable"),
        (
            simulated(Isolation::StrictSerializable, false, invocations),
            false,
            "strict-serializable",
        ),
        (simulated(Isolation::Snapshot, false, invocations), false, "cursor-stability"),
        (simulated(Isolation::Snapshot, false, 60_000), false, "update-serializable"),
    ] {
        let checker = transactions(append, name);
        let is_enough = |memory_max, threads| {
            let analysis = judge_within(memory_max, threads, &*checker, &history);
            let enough = analysis.verdict != Verdict::Unknown;
            assert!(enough || reason(&analysis).starts_with(&ran_out(memory_max)), "{analysis:?}");
            enough
        };
        // What is not counted shows where there is just enough.
        let (mut little, mut enough) = (1 << 20, 256 << 20);
        assert!(!is_enough(little, 2) && is_enough(enough, 2), "{name}");
        while enough - little > enough / 16 {
            let between = little + (enough - little) / 2;
            if is_enough(between, 1) { enough = between } else { little = between }
        }
    }
}

/// One transaction writes very many keys, and then it is read very often; the last read comes too late for what it
/// shows.
fn large_write(append: bool) -> History {
    let mop = |f: &str, key: i64, value| Value::List(vec![f.into(), Value::Int(key), value]);
    let list = |mops: Vec<Value>| Value::List(mops);
    let (write, seen, nothing) = match append {
        true => ("append", Value::List(vec![Value::Int(1)]), Value::List(Vec::new())),
        false => ("w", Value::Int(1), Value::Nil),
    };
    let written = list((0..50_000).map(|key| mop(write, key, Value::Int(1))).collect());
    let read = |key, value| list(vec![mop("r", key, value)]);
    let reads = (0..50_000).map(|key| ("txn", read(key, Value::Nil), read(key, seen.clone())));
    let late = ("txn", read(0, Value::Nil), read(0, nothing));
    history_of([("txn", written.clone(), written)].into_iter().chain(reads).chain([late]))
}

/// Transactions are looked at no longer than they may be.
#[test]
fn time_limits_of_transactions_hold() {
    let _alone = alone();
    let time_max = Duration::from_millis(500);
    for (history, append, name) in [
        (large_write(true), true, "monotonic-atomic-view"),
        (large_write(true), true, "read-atomic"),
        (large_write(false), false, "monotonic-atomic-view"),
        (large_write(false), false, "read-atomic"),
        (simulated(Isolation::Snapshot, true, 100_000), true, "causal"),
        (simulated(Isolation::ReadCommitted, true, 100_000), true, "PRAM"),
        (simulated(Isolation::ReadCommitted, false, 100_000), false, "causal"),
        (simulated(Isolation::Snapshot, false, 200_000), false, "update-serializable"),
    ] {
        let analysis = judge_in_time(time_max, &*transactions(append, name), &history);
        let said = "the time budget of 500ms ran out";
        assert!(reason(&analysis).starts_with(said), "{name}: {analysis:?}");
    }
}

/// Whatever a checker is at when the time is up, it soon ends, and mostly tells that a beginning is fine: the time
/// is cut into parts, from a tenth of what it takes to all of it.
#[test]
fn time_limits_hold_wherever_they_end() {
    let _alone = alone();
    let unique =
        Shape { calls: 300_000, processes: 20, keys: 0, values: None, cas: true, info: 50 };
    let few = Shape { processes: 5, values: Some(5), info: 0, ..unique };
    let registers = |shape| registers(shape, 1);
    let cas_register = || Box::new(Linearizable::new(ModelKind::CasRegister));
    let of = |isolation, append| simulated(isolation, append, 200_000);
    let (strict, snapshots) = (Isolation::StrictSerializable, Isolation::Snapshot);
    // Many clients write few registers: orders of versions are found as they come about.
    let (invocations, processes, keys, append) = (200_000, 20, 5, false);
    let crowded = |isolation| {
        Simulation { isolation, append, invocations, processes, keys, ..Simulation::default() }
            .run()
    };
    let cases: Vec<(Box<dyn Checker>, History)> = vec![
        (cas_register(), registers(unique)),
        (cas_register(), registers(few)),
        (Box::new(Linearizable::new(ModelKind::Kv)), strings(200_000, 50, 1, 1)),
        (Box::new(Staleness::default()), registers(unique)),
        (transactions(false, "strict-serializable"), of(strict, false)),
        (transactions(false, "snapshot-isolation"), of(strict, false)),
        (transactions(false, "causal"), of(strict, false)),
        (transactions(false, "serializable"), crowded(strict)),
        (transactions(false, "strong-snapshot-isolation"), crowded(snapshots)),
        (transactions(true, "snapshot-isolation"), of(snapshots, true)),
        (transactions(true, "strict-serializable"), of(snapshots, true)),
    ];
    for (checker, history) in cases {
        let (whole, enough) = judge_in(Duration::MAX, &*checker, &history);
        assert_ne!(whole.verdict, Verdict::Unknown, "{whole:?}");
        let mut told = 0;
        for tenths in 1..=10 {
            let analysis = judge_in_time(enough * tenths / 10, &*checker, &history);
            let fits = [Verdict::Unknown, whole.verdict].contains(&analysis.verdict);
            assert!(fits, "{analysis:?}");
            let tells =
                |open: &Undecided| open.known.as_ref().is_some_and(|k| k.contains(" before op "));
            told += usize::from(analysis.undecided.iter().all(tells));
        }
        assert!(told > 2, "{}: what is known of a beginning is told {told} times", checker.name());
    }
}

/// Calls that succeed one after the other: what they do, ask for, and are told.
fn history_of(calls: impl Iterator<Item = (&'static str, Value, Value)>) -> History {
    let op = |kind, f, value| Op::new(kind, Process::Client(0), f, value);
    let both = |(f, asked, told)| [op(OpType::Invoke, f, asked), op(OpType::Ok, f, told)];
    let ops = (0..).zip(calls.flat_map(both)).map(|(index, op)| Op { index, time: index, ..op });
    History::from_ops(Header::default(), &ops.collect::<Vec<Op>>())
}

/// Objects whose state grows with every call, although its parts are not unique.
fn growing_ones() -> Vec<(ModelKind, History)> {
    let txn = |n: i64| Value::List(vec![Value::List(vec!["w".into(), n.into(), 1.into()])]);
    let writes = (0..100_000).map(|n| ("txn", txn(n), txn(n)));
    let few = || (0..100_000).map(|n| Value::Int(n % 50));
    let enqueues = few().map(|n| ("enqueue", n.clone(), n));
    let dequeues = few().map(|n| ("dequeue", Value::Nil, n));
    vec![
        (ModelKind::MultiRegister, history_of(writes)),
        (ModelKind::FifoQueue, history_of(enqueues.chain(dequeues))),
    ]
}

/// States share what they have in common, so there is enough memory for them; where there is not, no more is taken.
#[test]
fn limits_hold_for_what_grows() {
    let _alone = alone();
    for (kind, history) in growing_ones() {
        let checker = Linearizable::new(kind);
        let analysis = judge_within(16 << 20, 1, &checker, &history);
        assert_eq!(reason(&analysis), ran_out(16 << 20), "{kind:?}");
        let analysis = judge_within(200 << 20, 1, &checker, &history);
        assert_eq!(analysis.verdict, Verdict::Valid, "{analysis:?}");
        let (_, enough) = judge_in(Duration::MAX, &checker, &history);
        let analysis = judge_in_time(enough / 2, &checker, &history);
        assert!(reason(&analysis).starts_with("the time budget"), "{analysis:?}");
    }
}

/// Histories that are looked at from one end to the other, and how they are judged.
fn long_ones() -> Vec<(Box<dyn Checker>, History)> {
    let numbers = || (0..100_000).map(Value::Int);
    let list = |values: &[Value]| Value::List(values.to_vec());
    let up_to = |last: i64| Value::List((0..last).map(Value::Int).collect());
    let mop = |f: &str, key: i64, value| list(&[f.into(), Value::Int(key), value]);
    let added = |f| numbers().map(move |n| (f, n.clone(), n));
    // Large ones have to be hashed.
    let ids = (0..100_000).map(|n| ("generate", Value::Nil, Value::Int(n << 40)));
    let taken = numbers().map(|n| ("dequeue", Value::Nil, n));
    let sums = (1..100_000).map(|n| ("read", Value::Nil, Value::Int(n)));
    let counted = sums.flat_map(|sum| [("add", Value::Int(1), Value::Int(1)), sum]);
    let sets = (0..5_000).flat_map(|n| {
        let add = ("add", Value::Int(n), Value::Int(n));
        let read = ("read", Value::Nil, up_to(n + 1));
        [Some(add), (n % 20 == 0).then_some(read)]
    });
    let balances = || Value::Map([("a".into(), Value::Int(1))].into());
    let read = || ("read", Value::Nil, balances());
    let lease = || Value::Map([("lease_ms".into(), Value::Int(0))].into());
    let leases = numbers().flat_map(|key| {
        let (put, gone) = (list(&[key.clone(), lease()]), list(&[key, Value::Nil]));
        [("put-leased", put.clone(), put), ("read", gone.clone(), gone)]
    });
    let forks = (0..50_000).flat_map(|key| {
        let of = |f, value: Value| list(&[mop(f, key, value)]);
        let (write, read) = (of("w", Value::Int(1)), of("r", Value::Int(1)));
        [("txn", write.clone(), write), ("txn", of("r", Value::Nil), read)]
    });
    let long = Shape { calls: 500_000, processes: 5, keys: 0, values: None, cas: false, info: 0 };
    vec![
        (Box::new(UniqueIds), history_of(ids)),
        (Box::new(TotalQueue::default()), history_of(added("enqueue").chain(taken))),
        (Box::new(CounterBounds), history_of(counted)),
        (Box::new(SetFull::default()), history_of(sets.flatten())),
        (Box::new(Bank::default()), history_of((0..100_000).map(|_| read()))),
        (Box::new(LeaseExpiry { late_max_ns: 0 }), history_of(leases)),
        (Box::new(LongFork), history_of(forks)),
        (Box::new(Stats::default()), registers(long, 1)),
        (Box::new(Availability { goal: 0.0 }), registers(long, 1)),
    ]
}

/// What does not search keeps to its time and memory too, and says so.
#[test]
fn limits_hold_where_nothing_is_searched() {
    let _alone = alone();
    for (checker, history) in long_ones() {
        let name = checker.name();
        let mut verdicts = Vec::new();
        for memory_max in [1 << 10, 2 << 20, 8 << 20, 256 << 20] {
            let analysis = judge_within(memory_max, 1, &*checker, &history);
            if analysis.verdict == Verdict::Unknown && memory_max < 256 << 20 {
                assert!(reason(&analysis).starts_with(&ran_out(memory_max)), "{analysis:?}");
            }
            verdicts.push(analysis.verdict);
        }
        // A bank has one total, and others only count: they need no memory.
        let needs_none = ["bank", "stats", "availability"].contains(&name);
        let least = if needs_none { Verdict::Valid } else { Verdict::Unknown };
        assert_eq!((verdicts[0], verdicts[3]), (least, Verdict::Valid), "{name}");

        let time_max = Duration::from_millis(1);
        let analysis = judge_in_time(time_max, &*checker, &history);
        assert!(reason(&analysis).starts_with("the time budget of 1ms ran out"), "{analysis:?}");
    }
}

/// However small a budget is, it is kept: large histories are not even begun with.
#[test]
fn tiny_budgets_are_kept() {
    let _alone = alone();
    let shape = Shape { calls: 200_000, processes: 20, keys: 0, values: None, cas: true, info: 50 };
    let history = registers(shape, 1);
    let checker = Linearizable::new(ModelKind::CasRegister);
    for threads in [1, 2] {
        let little = Budget::new(|| Duration::ZERO, Duration::MAX, 1 << 20, threads);
        let analysis = checker.check(&history, &little);
        assert_eq!(reason(&analysis), "the memory budget of 1 MiB ran out");
        let last = history.len() as u32 - 1;
        assert_eq!(analysis.undecided[0].window, (0, last));
        let late = Duration::from_secs(1);
        let short = Budget::new(move || late, Duration::from_millis(1), u64::MAX, threads);
        assert_eq!(reason(&checker.check(&history, &short)), "the time budget of 1ms ran out");
    }
}

/// What is fine is told of a history that was not decided: how far a search came.
#[test]
fn a_prefix_is_known_to_be_fine() {
    let _alone = alone();
    let op = |kind, f, value| Op::new(kind, Process::Client(100), f, value);
    let mut ops = Vec::new();
    for _ in 0..50 {
        ops.push(op(OpType::Invoke, "write", Value::Int(3)));
        ops.push(op(OpType::Ok, "write", Value::Int(3)));
    }
    let hard: Vec<Op> = hard_register().ops().map(|op| op.to_op()).collect();
    ops.extend(hard);
    let ops: Vec<Op> = (0..).zip(ops).map(|(index, op)| Op { index, ..op }).collect();
    let history = History::from_ops(Header::default(), &ops);
    let budget = Budget::new(|| Duration::ZERO, Duration::MAX, 8 << 20, 1);
    let analysis = Linearizable::new(ModelKind::CasRegister).check(&history, &budget);
    assert_eq!(reason(&analysis), "the memory budget of 8 MiB ran out");
    let undecided = &analysis.undecided[0];
    assert_eq!(undecided.window, (141, history.len() as u32 - 1));
    let known = "the 50 calls that returned before op 141 have a legal order";
    assert_eq!(undecided.known.as_deref(), Some(known));
}

/// The same history has the same analysis, to the letter, however often and on however many threads.
#[test]
fn output_does_not_depend_on_chance() {
    let _alone = alone();
    let few = |calls, processes, keys| Shape {
        calls,
        processes,
        keys,
        values: Some(5),
        cas: true,
        info: 20,
    };
    for (shape, wrong) in
        [(few(1_000, 15, 0), false), (few(800, 12, 0), true), (few(2_400, 10, 4), true)]
    {
        let mut ops: Vec<Op> = registers(shape, 3).ops().map(|op| op.to_op()).collect();
        if wrong {
            let read = |op: &&mut Op| op.kind == OpType::Ok && &*op.f == "read";
            let keyed = shape.keys > 0;
            for op in ops.iter_mut().filter(read).skip(60).step_by(2) {
                let value = Value::Int(1 + (op.index as i64) % 5);
                op.value = match &op.value {
                    Value::List(pair) if keyed => Value::List(vec![pair[0].clone(), value]),
                    _ => value,
                };
            }
        }
        let header = Header { keyed: shape.keys > 0, ..Header::default() };
        let history = History::from_ops(header, &ops);
        let analyses: Vec<String> = [1, 2, 2, 3, 2]
            .into_iter()
            .map(|threads| {
                let budget = Budget::new(|| Duration::ZERO, Duration::MAX, u64::MAX, threads);
                let analysis = Linearizable::new(ModelKind::CasRegister).check(&history, &budget);
                let expected = if wrong { Verdict::Invalid } else { Verdict::Valid };
                assert_eq!(analysis.verdict, expected);
                serde_json::to_string(&analysis).expect("JSON")
            })
            .collect();
        for other in &analyses[2..] {
            assert_eq!(*other, analyses[1]);
        }
        // With one thread searches take turns instead of racing; the evidence is the same.
        let evidence = |text: &str| {
            let analysis: Analysis = serde_json::from_str(text).expect("JSON");
            (analysis.verdict, analysis.summary, analysis.anomalies)
        };
        assert_eq!(evidence(&analyses[0]), evidence(&analyses[1]));
    }
}

/// How long a chain is: `DEPOSED_CHAIN`, or a million calls.
fn chain_len() -> i64 {
    let len = std::env::var("DEPOSED_CHAIN").ok().and_then(|n| n.parse().ok());
    len.unwrap_or(1_000_000)
}

/// Runs on a stack of 2 MiB.
fn on_a_small_stack(judge: impl FnOnce() -> Analysis + Send + 'static) -> Analysis {
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(judge);
    thread.expect("a thread").join().expect("no panic")
}

/// A chain of compare-and-sets, each needing the one before, of any length.
#[test]
fn long_chains_need_no_stack() {
    let _alone = alone();
    let chain = |len: i64, values: i64| {
        let mut builder = deposed_history::HistoryBuilder::new(Header::default());
        for i in 0..len {
            let from = if i == 0 { Value::Nil } else { Value::Int(i % values) };
            let value = Value::List(vec![from, Value::Int((i + 1) % values)]);
            let process = Process::Client((i % 5) as u32);
            for kind in [OpType::Invoke, OpType::Ok] {
                builder.push(&Op::new(kind, process, "cas", value.clone()));
            }
        }
        builder.finish()
    };
    let unlimited = || Budget::new(|| Duration::ZERO, Duration::MAX, u64::MAX, 2);
    // One chain of values.
    let analysis = on_a_small_stack(move || {
        let history = chain(chain_len(), i64::MAX);
        Linearizable::new(ModelKind::CasRegister).check(&history, &unlimited())
    });
    assert_eq!(analysis.verdict, Verdict::Valid);
    assert_eq!(analysis.details["without_search"], 1);
    // One path through a search.
    let analysis = on_a_small_stack(move || {
        let history = chain(chain_len() / 4, 3);
        Linearizable::new(ModelKind::CasRegister).check(&history, &unlimited())
    });
    assert_eq!(analysis.verdict, Verdict::Valid);
    assert_eq!(analysis.details["searched"], 1);
}
