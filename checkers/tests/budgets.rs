//! Searches respect their time and memory budgets, say so, and give deterministic results.
//!
//! Memory is the process's resident set. Time is simulated, unless `DEPOSED_FUZZ` is set: then it
//! is the thread's CPU time and histories are larger, which also finds loops that never poll the
//! clock.

#[path = "../benches/histories/mod.rs"]
mod histories;
#[path = "random/mod.rs"]
mod random;
#[path = "simulator/mod.rs"]
mod simulator;
#[path = "../benches/histories/strings.rs"]
mod strings;

use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use deposed_checkers::linearizable::models::Kv;
use deposed_checkers::{
    Analysis, Budget, Checker, Consistency, Linearizable, ListAppend, ModelKind, RwRegister,
    Staleness, Verdict,
};
use deposed_history::{Header, History, Op, OpType, Position, Process, Value};
use histories::{Shape, registers};
use simulator::{Isolation, Simulation};
use strings::strings;

fn is_soak() -> bool {
    std::env::var_os("DEPOSED_FUZZ").is_some()
}

/// The full size in a soak run, and a tenth of it otherwise.
fn scaled(size: usize) -> usize {
    if is_soak() { size } else { size / 10 }
}

/// Serializes the tests, because memory is measured per process.
fn exclusive() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A history in which all of `calls` are concurrent with one read.
fn hard(calls: &[(&str, Value)], read: (&str, Value), info: bool) -> History {
    let op = |process: usize, kind, f: &str, value: &Value| {
        Op::new(kind, Process::Client(process as u32), f, value.clone())
    };
    let reader = calls.len();
    let mut ops: Vec<Op> = (calls.iter().enumerate())
        .map(|(process, (f, value))| op(process, OpType::Invoke, f, value))
        .collect();
    ops.push(op(reader, OpType::Invoke, read.0, &Value::Nil));
    ops.push(op(reader, OpType::Ok, read.0, &read.1));
    let end = if info { OpType::Info } else { OpType::Ok };
    ops.extend(calls.iter().enumerate().map(|(process, (f, value))| op(process, end, f, value)));
    History::from_ops(Header::default(), &ops)
}

/// Many concurrent cas operations, and a read of a value that only an unreachable cycle of cas
/// operations writes. The cycle is too long for local refutation.
fn hard_register() -> History {
    let cas = |from: i64, to: i64| ("cas", Value::List(vec![Value::Int(from), Value::Int(to)]));
    let mut calls = vec![("write", Value::Int(0)), ("write", Value::Int(0))];
    calls.extend((0..36).map(|i| cas(i % 5, (i * 3 + 1 + i / 5) % 5)));
    calls.extend([cas(8, 7), cas(9, 8), cas(7, 9)]);
    calls.extend((0..5).map(|value| ("read", Value::Int(value))));
    hard(&calls, ("read", Value::Int(7)), false)
}

/// Adds of even numbers and a read of an odd sum.
fn hard_counter(info: bool) -> History {
    let calls: Vec<(&str, Value)> = (1..40).map(|i| ("add", Value::Int(1 << i))).collect();
    hard(&calls, ("read", Value::Int((1 << 39) + 1)), info)
}

/// Histories that no search finishes.
fn hard_histories() -> Vec<(&'static str, Box<dyn Checker>, History)> {
    let linearizable = |kind| -> Box<dyn Checker> { Box::new(Linearizable::new(kind)) };
    let staleness: Box<dyn Checker> = Box::new(Staleness::default());
    vec![
        ("register", linearizable(ModelKind::CasRegister), hard_register()),
        ("counter", linearizable(ModelKind::Counter), hard_counter(false)),
        ("counter, open calls", linearizable(ModelKind::Counter), hard_counter(true)),
        ("staleness", staleness, hard_register()),
    ]
}

/// Asserts that an analysis is undecided for exactly one reason, and returns it.
fn reason(analysis: &Analysis) -> &str {
    assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:?}");
    assert_eq!(analysis.undecided.len(), 1, "{analysis:?}");
    &analysis.undecided[0].reason
}

/// The CPU time that this thread has used.
fn thread_time() -> Duration {
    let text = fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
    let nanos = text.split(' ').next().and_then(|nanos| nanos.parse().ok()).expect("a number");
    Duration::from_nanos(nanos)
}

/// The resolution of the kernel's CPU accounting.
const TICK: Duration = Duration::from_millis(10);

/// The simulated time that passes with each poll of the clock.
const POLL: Duration = Duration::from_micros(100);

/// Runs a check with a time limit and returns the time it took.
fn check_timed(
    time_max: Duration,
    checker: &dyn Checker,
    history: &History,
) -> (Analysis, Duration) {
    let start = is_soak().then(thread_time);
    let polls = Arc::new(AtomicU32::new(0));
    let clock = move || match start {
        Some(start) => thread_time() - start,
        None => POLL * polls.fetch_add(1, Ordering::Relaxed),
    };
    let analysis = checker.check(history, &Budget::new(clock.clone(), time_max, u64::MAX, 1));
    (analysis, clock())
}

/// The attempts allowed, since CPU time is noisy on a busy machine.
const TRIES: usize = 4;

/// Runs a check and asserts that it overran its time limit by at most a tenth.
fn check_within_time(time_max: Duration, checker: &dyn Checker, history: &History) -> Analysis {
    let mut late = Vec::new();
    while late.len() < TRIES {
        let (analysis, took) = check_timed(time_max, checker, history);
        if took < time_max.mul_f64(1.1) + TICK {
            return analysis;
        }
        late.push(took);
    }
    panic!("{} took {late:?} of {time_max:?}", checker.name());
}

#[test]
fn time_limits_hold() {
    let _guard = exclusive();
    for (name, checker, history) in hard_histories() {
        let time_max = Duration::from_millis(400);
        let analysis = check_within_time(time_max, &*checker, &history);
        assert_eq!(reason(&analysis), "the time budget of 400ms ran out", "{name}");
    }
}

/// The peak resident set size in bytes.
fn peak() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a line");
    let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number");
    kib << 10
}

/// Memory that threads and the allocator use regardless of the budget.
const OVERHEAD: u64 = 4 << 20;

/// Runs a check and asserts that it overran its memory limit by at most a tenth and released every
/// reservation.
fn check_within_memory(
    memory_max: u64,
    threads: usize,
    checker: &dyn Checker,
    history: &History,
) -> Analysis {
    // Reset the peak.
    fs::write("/proc/self/clear_refs", "5").expect("Linux");
    let before = peak();
    let budget = Budget::new(|| Duration::ZERO, Duration::MAX, memory_max, threads);
    let analysis = checker.check(history, &budget);
    // The kernel counts in batches, so the peak can appear to shrink.
    let took = peak().saturating_sub(before);
    let name = checker.name();
    let most = memory_max + memory_max / 10 + OVERHEAD;
    assert!(took < most, "{name}: {took} of {memory_max} bytes on {threads} threads");
    assert_eq!(budget.reserve(memory_max), Ok(()), "{name}");
    analysis
}

/// The reason reported when memory runs out.
fn ran_out(memory_max: u64) -> String {
    format!("the memory budget of {} MiB would be exceeded", memory_max >> 20)
}

#[test]
fn memory_limits_hold() {
    let _guard = exclusive();
    for (name, checker, history) in hard_histories() {
        for (memory_max, threads) in [(scaled(60 << 20) as u64, 1), (scaled(120 << 20) as u64, 2)] {
            let analysis = check_within_memory(memory_max, threads, &*checker, &history);
            assert_eq!(reason(&analysis), ran_out(memory_max), "{name}");
        }
    }
}

/// The list-append or rw-register checker for a consistency level.
fn transactions(append: bool, level: &str) -> Box<dyn Checker> {
    let consistency = Consistency::parse(level).expect("a level");
    if append { Box::new(ListAppend { consistency }) } else { Box::new(RwRegister { consistency }) }
}

/// A transactional history from a simulated store.
fn simulated(isolation: Isolation, append: bool, invocations: usize) -> History {
    let invocations = scaled(invocations);
    Simulation { isolation, append, invocations, ..Simulation::default() }.run()
}

/// One transaction that writes many keys, a read of each key, and a final stale read.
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

/// One node of the graph has very many edges, which must not make the work quadratic.
#[test]
fn a_large_transaction_is_decided() {
    let _guard = exclusive();
    for append in [true, false] {
        let checker = transactions(append, "strict-serializable");
        let analysis = checker.check(&large_write(append), &Budget::unlimited());
        assert_eq!(analysis.verdict, Verdict::Invalid);
    }
}

/// Interrupts each checker at several fractions of the time it needs. It must not change its verdict
/// to the opposite one.
#[test]
fn checks_can_be_interrupted_in_every_phase() {
    let _guard = exclusive();
    let unique =
        Shape { calls: scaled(300_000), processes: 20, keys: 0, values: None, cas: true, info: 50 };
    let few = Shape { processes: 5, values: Some(5), info: 0, ..unique };
    let registers = |shape| registers(shape, 1);
    let cas_register = || Box::new(Linearizable::new(ModelKind::CasRegister));
    let of = |isolation, append| simulated(isolation, append, 200_000);
    let strict = Isolation::StrictSerializable;
    let snapshots = Isolation::Snapshot;
    // High contention on few registers exercises the search for version orders.
    let invocations = scaled(200_000);
    let processes = 20;
    let keys = 5;
    let append = false;
    let crowded = |isolation| {
        Simulation { isolation, append, invocations, processes, keys, ..Simulation::default() }
            .run()
    };
    let cases: Vec<(Box<dyn Checker>, History)> = vec![
        (cas_register(), registers(unique)),
        (cas_register(), registers(few)),
        (Box::new(Linearizable::new(ModelKind::Kv)), strings(scaled(200_000), 5, 1, 1)),
        // The search is exponential in the longest run of appends between two gets, which grows with the history.
        (Box::new(Linearizable::with_model(Kv)), strings(20_000, 5, 1, 1)),
        (Box::new(Staleness::default()), registers(unique)),
        (transactions(false, "strict-serializable"), of(strict, false)),
        (transactions(false, "snapshot-isolation"), of(strict, false)),
        (transactions(false, "strong-session-serializable"), of(strict, false)),
        (transactions(false, "serializable"), crowded(strict)),
        (transactions(false, "strong-snapshot-isolation"), crowded(snapshots)),
        (transactions(true, "snapshot-isolation"), of(snapshots, true)),
        (transactions(true, "strict-serializable"), of(snapshots, true)),
    ];
    for (checker, history) in cases {
        let (whole, enough) = check_timed(Duration::MAX, &*checker, &history);
        assert_ne!(whole.verdict, Verdict::Unknown, "{whole:?}");
        for tenths in 1..=10 {
            let analysis = check_timed(enough * tenths / 10, &*checker, &history).0;
            let fits = [Verdict::Unknown, whole.verdict].contains(&analysis.verdict);
            assert!(fits, "{analysis:?}");
        }
    }
}

/// A sequential history of successful `(function, argument, result)` operations.
fn history_of(calls: impl Iterator<Item = (&'static str, Value, Value)>) -> History {
    let op = |kind, f, value| Op::new(kind, Process::Client(0), f, value);
    let both =
        |(f, argument, reported)| [op(OpType::Invoke, f, argument), op(OpType::Ok, f, reported)];
    let ops = (0..).zip(calls.flat_map(both)).map(|(index, op)| Op { index, time: index, ..op });
    History::from_ops(Header::default(), &ops.collect::<Vec<Op>>())
}

/// Objects whose state grows with every operation and that need a search.
fn growing_histories() -> Vec<(ModelKind, History)> {
    let adds = (0..50_000).map(|n| ("add", Value::Int(n), Value::Int(n)));
    let few = || (0..100_000).map(|n| Value::Int(n % 50));
    let enqueues = few().map(|n| ("enqueue", n.clone(), n));
    let dequeues = few().map(|n| ("dequeue", Value::Nil, n));
    vec![
        (ModelKind::Set, history_of(adds)),
        (ModelKind::FifoQueue, history_of(enqueues.chain(dequeues))),
    ]
}

/// These histories fit in memory only because states share structure.
#[test]
fn limits_hold_for_growing_states() {
    let _guard = exclusive();
    for (kind, history) in growing_histories() {
        let checker = Linearizable::new(kind);
        let analysis = check_within_memory(16 << 20, 1, &checker, &history);
        assert_eq!(reason(&analysis), ran_out(16 << 20), "{kind:?}");
        let analysis = check_within_memory(200 << 20, 1, &checker, &history);
        assert_eq!(analysis.verdict, Verdict::Valid, "{analysis:?}");
        let (_, enough) = check_timed(Duration::MAX, &checker, &history);
        let analysis = check_within_time(enough / 2, &checker, &history);
        assert!(reason(&analysis).starts_with("the time budget"), "{analysis:?}");
    }
}

#[test]
fn tiny_budgets_are_respected() {
    let _guard = exclusive();
    let shape =
        Shape { calls: 200_000, processes: 5, keys: 0, values: Some(5), cas: true, info: 50 };
    let history = registers(shape, 1);
    let checker = Linearizable::new(ModelKind::CasRegister);
    for threads in [1, 2] {
        let little = Budget::new(|| Duration::ZERO, Duration::MAX, 1 << 20, threads);
        let analysis = checker.check(&history, &little);
        assert_eq!(reason(&analysis), "the memory budget of 1 MiB would be exceeded");
        let last = history.last_position();
        assert_eq!(analysis.undecided[0].window, (Position::FIRST, last));
        let late = Duration::from_secs(1);
        let short = Budget::new(move || late, Duration::from_millis(1), u64::MAX, threads);
        assert_eq!(reason(&checker.check(&history, &short)), "the time budget of 1ms ran out");
    }
}

#[test]
fn an_undecided_search_reports_its_linearizable_prefix() {
    let _guard = exclusive();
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
    assert_eq!(reason(&analysis), "the memory budget of 8 MiB would be exceeded");
    let undecided = &analysis.undecided[0];
    assert_eq!(undecided.window, (Position::new(147), history.last_position()));
    let known = "the 50 operations that returned before op 147 have a legal order";
    assert_eq!(undecided.known.as_deref(), Some(known));
}

#[test]
fn results_are_deterministic() {
    let _guard = exclusive();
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
        let analyses: Vec<String> = [1, 2, 3]
            .into_iter()
            .map(|threads| {
                let budget = Budget::new(|| Duration::ZERO, Duration::MAX, u64::MAX, threads);
                let analysis = Linearizable::new(ModelKind::CasRegister).check(&history, &budget);
                let expected = if wrong { Verdict::Invalid } else { Verdict::Valid };
                assert_eq!(analysis.verdict, expected);
                serde_json::to_string(&analysis).expect("JSON")
            })
            .collect();
        assert!(analyses.iter().all(|analysis| *analysis == analyses[0]), "{analyses:#?}");
    }
}

/// Runs on a stack of 2 MiB.
fn on_a_small_stack(check: impl FnOnce() -> Analysis + Send + 'static) -> Analysis {
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(check);
    thread.expect("a thread").join().expect("no panic")
}

#[test]
fn long_chains_need_no_stack() {
    let _guard = exclusive();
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
    // Unique values: the precedence graph.
    let analysis = on_a_small_stack(move || {
        let history = chain(scaled(1_000_000) as i64, i64::MAX);
        Linearizable::new(ModelKind::CasRegister).check(&history, &unlimited())
    });
    assert_eq!(analysis.verdict, Verdict::Valid);
    assert_eq!(analysis.details["without_search"], 1);
    // Repeated values: the search.
    let analysis = on_a_small_stack(move || {
        let history = chain(scaled(1_000_000) as i64 / 4, 3);
        Linearizable::new(ModelKind::CasRegister).check(&history, &unlimited())
    });
    assert_eq!(analysis.verdict, Verdict::Valid);
    assert_eq!(analysis.details["searched"], 1);
}
