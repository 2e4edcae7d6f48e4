//! Prints the table in `BENCHMARKS.md`:
//!
//! `cargo run --release -p deposed-checkers --example benchmarks [FILTER]`
//!
//! Each history is generated, written to a file, and then read and checked once by a child process,
//! so that peak memory is measured in isolation. `FILTER` selects rows by a part of their name.

#![expect(clippy::print_stdout, reason = "this is a command-line program")]

#[path = "../benches/histories/mod.rs"]
mod histories;
#[path = "../tests/random/mod.rs"]
mod random;
#[path = "../tests/simulator/mod.rs"]
mod simulator;
#[path = "../benches/histories/strings.rs"]
mod strings;

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::process::Command;
use std::time::{Duration, Instant};

use deposed_checkers::{Budget, ModelOptions, Verdict, checker};
use deposed_history::{Header, History, Op, OpType, Process, ReadOptions, Value, jsonl, read};
use histories::{Shape, registers};
use random::Random;
use simulator::{Isolation, Simulation};
use strings::strings;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// One benchmark: a generated history and the verdict it must get.
struct Row {
    name: &'static str,
    model: &'static str,
    /// The consistency level. Rows that have one are written as EDN, like Elle's input.
    level: Option<&'static str>,
    verdict: Verdict,
    generate: Box<dyn Fn() -> History>,
}

fn row(model: &'static str, name: &'static str, generate: impl Fn() -> History + 'static) -> Row {
    Row { name, model, level: None, verdict: Verdict::Valid, generate: Box::new(generate) }
}

fn rows() -> Vec<Row> {
    use Isolation::{ReadCommitted, Snapshot, StrictSerializable};
    let invalid = |row| Row { verdict: Verdict::Invalid, ..row };
    let register = |name, shape| row("cas-register", name, move || registers(shape, 42));
    let unique =
        Shape { calls: 1_000_000, processes: 20, keys: 0, values: None, cas: true, info: 50 };
    let few = Shape { calls: 10_000, values: Some(5), ..unique };
    let store = |model, name, isolation, level, invocations| {
        let append = model == "list-append";
        let run = move || Simulation { isolation, append, invocations, ..Default::default() }.run();
        Row { level: Some(level), ..row(model, name, run) }
    };
    let replicated = |isolation, level| {
        let simulation = Simulation {
            isolation,
            append: false,
            invocations: 10_000,
            writes_per_key: usize::MAX,
            lag_max: 5,
            ..Default::default()
        };
        Row {
            level: Some(level),
            ..row("rw-register", "reads lag by up to 5 commits", move || simulation.run())
        }
    };
    let strict = "strict-serializable";
    vec![
        register("unique values, 20 clients, 0.5% info", unique),
        register("unique values, 100 keys", Shape { keys: 100, cas: false, info: 0, ..unique }),
        register("5 values, 5 clients", Shape { calls: 1_000_000, processes: 5, info: 0, ..few }),
        register("5 values, 20 clients, 0.1% info", Shape { info: 10, ..few }),
        register("5 values, 30 clients, 0.5% info", Shape { processes: 30, ..few }),
        invalid(row("cas-register", "5 values, 20% info, late stale read", move || {
            let history = registers(Shape { processes: 5, info: 2_000, ..few }, 42);
            let ops = history.ops().map(|op| op.to_op()).collect();
            ending_with(ops, &[("write", 7), ("write", 1), ("read", 7)])
        })),
        invalid(row("fifo-queue", "5 values, 20% info, late reordering", || {
            ending_with(
                queue(10_000),
                &[("enqueue", 7), ("enqueue", 8), ("dequeue", 8), ("dequeue", 7)],
            )
        })),
        row("kv", "unique appends, 50 clients, 10 keys", || strings(100_000, 50, 10, 42)),
        store("list-append", "serializable store", StrictSerializable, strict, 1_000_000),
        store("list-append", "snapshot store", Snapshot, "snapshot-isolation", 100_000),
        invalid(store("list-append", "snapshot store", Snapshot, strict, 100_000)),
        store("list-append", "read-committed store", ReadCommitted, "read-committed", 100_000),
        store("rw-register", "serializable store", StrictSerializable, strict, 100_000),
        replicated(StrictSerializable, "serializable"),
        replicated(Snapshot, "snapshot-isolation"),
        row("stream", "transactions that send twice and poll", || stream(1_000_000)),
    ]
}

/// Transactions of eight clients. Each sends to two partitions, and polls the one that is its own.
fn stream(operations: u32) -> History {
    let mut random = Random::new(42);
    let mut lengths = [0; 8];
    let mut unpolled = [const { Vec::new() }; 8];
    let mut builder = deposed_history::HistoryBuilder::new(Header::default());
    for number in 0..i64::from(operations) {
        let own = random.below(8) as usize;
        let polled =
            Value::Map(vec![(format!("p{own}").into(), std::mem::take(&mut unpolled[own]).into())]);
        let mut request = vec![Value::List(vec!["poll".into()])];
        let mut reply = vec![Value::pair("poll", polled)];
        // The last transactions only poll, so that every record is delivered.
        let sends = if number + 1000 < i64::from(operations) { 2 } else { 0 };
        for value in (2 * number..).take(sends) {
            let partition = random.below(8) as usize;
            let record = Value::pair(lengths[partition], value);
            let send =
                |value| Value::List(vec!["send".into(), format!("p{partition}").into(), value]);
            request.push(send(value.into()));
            reply.push(send(record.clone()));
            unpolled[partition].push(record);
            lengths[partition] += 1;
        }
        for (kind, steps) in [(OpType::Invoke, request), (OpType::Ok, reply)] {
            let op = Op::new(kind, Process::Client(own as u32), "txn", steps.into());
            builder.push(&Op { index: 2 * number as u64 + u64::from(kind == OpType::Ok), ..op });
        }
    }
    builder.finish()
}

/// Linearizable queue operations over five values, five at a time, 20% of them indeterminate.
fn queue(operations: u32) -> Vec<Op> {
    let mut random = Random::new(42);
    let mut queue = VecDeque::new();
    let mut ops = Vec::new();
    let mut completions = Vec::new();
    for process in (0..operations).map(Process::Client) {
        let (f, argument, result) = if random.chance(50) {
            let value = Value::Int(random.below(5) as i64);
            queue.push_back(value.clone());
            ("enqueue", value.clone(), value)
        } else {
            ("dequeue", Value::Nil, queue.pop_front().unwrap_or_default())
        };
        ops.push(Op::new(OpType::Invoke, process, f, argument));
        let outcome = if random.chance(20) { OpType::Info } else { OpType::Ok };
        completions.push(Op::new(outcome, process, f, result));
        if completions.len() == 5 {
            ops.push(completions.swap_remove(random.below(5) as usize));
        }
    }
    [ops, completions].concat()
}

/// Builds a history from `ops` followed by the successful, sequential operations `tail`.
fn ending_with(mut ops: Vec<Op>, tail: &[(&str, i64)]) -> History {
    for &(f, value) in tail {
        let op = |kind| Op::new(kind, Process::Client(999_999), f, Value::Int(value));
        ops.extend([op(OpType::Invoke), op(OpType::Ok)]);
    }
    let ops: Vec<Op> = (0..).zip(ops).map(|(index, op)| Op { index, time: index, ..op }).collect();
    History::from_ops(Header::default(), &ops)
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let filter = match &args[..] {
        [] => "",
        [filter] => filter,
        [flag, index, path] if flag == "--measure" => {
            return measure(rows().get(index.parse::<usize>()?).ok_or("no such row")?, path);
        }
        _ => return Err("usage: benchmarks [FILTER]".into()),
    };
    println!("| model | history | operations | file MB | read s | check s | peak MiB | verdict |");
    println!("|---|---|---:|---:|---:|---:|---:|---|");
    let path = std::env::temp_dir().join(format!("deposed-benchmark-{}", std::process::id()));
    let mut all_passed = true;
    for (index, row) in rows().iter().enumerate().filter(|(_, row)| row.name.contains(filter)) {
        let mut file = BufWriter::new(File::create(&path)?);
        jsonl::write(&mut file, &(row.generate)())?;
        file.flush()?;
        let mut child = Command::new(std::env::current_exe()?);
        let status = child.args(["--measure", &index.to_string()]).arg(&path).status();
        fs::remove_file(&path)?;
        all_passed &= status?.success();
    }
    if all_passed { Ok(()) } else { Err("some rows failed".into()) }
}

/// Reads and checks one file on all cores, and prints its table row.
fn measure(row: &Row, path: &str) -> Result<()> {
    let options = ModelOptions { consistency: row.level.map(String::from), ..Default::default() };
    let checker = checker(row.model, &options)?;
    let threads = std::thread::available_parallelism()?.get();
    let start = Instant::now();
    let history = read(File::open(path)?, &ReadOptions::default())?.history;
    let read_time = start.elapsed();
    let start = Instant::now();
    let budget = Budget::new(move || start.elapsed(), Duration::from_secs(60), 4 << 30, threads);
    let verdict = checker.check(&history, &budget).verdict;
    println!(
        "| {}{} | {} | {} | {:.1} | {:.2} | {:.2} | {} | {verdict} |",
        row.model,
        row.level.map(|level| format!(", {level}")).unwrap_or_default(),
        row.name,
        history.calls().len(),
        fs::metadata(path)?.len() as f64 / 1e6,
        read_time.as_secs_f64(),
        start.elapsed().as_secs_f64(),
        peak_memory_kib()? >> 10
    );
    if verdict == row.verdict { Ok(()) } else { Err(format!("expected {}", row.verdict).into()) }
}

/// The peak resident set size of this process.
fn peak_memory_kib() -> Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("no VmHWM")?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}
