//! Generates linearizable register histories by simulating a single-copy store.

use deposed_history::{Header, History, HistoryBuilder, Op, OpType, Process, Value};

use crate::random::Random;

/// The parameters of a generated history.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) calls: usize,
    pub(crate) processes: usize,
    /// The number of keys; 0 for an unkeyed history.
    pub(crate) keys: usize,
    /// The number of distinct values; `None` makes every value unique.
    pub(crate) values: Option<u64>,
    /// Whether to generate cas operations.
    pub(crate) cas: bool,
    /// Indeterminate operations per 10,000.
    pub(crate) info: u64,
}

/// The progress of a process's current operation.
#[derive(Clone)]
enum Stage {
    Idle,
    Waiting(Call),
    Done(Call),
}

#[derive(Clone)]
struct Call {
    key: usize,
    f: &'static str,
    from: i64,
    to: i64,
    ok: bool,
}

/// Generates a register history.
pub(crate) fn registers(shape: Shape, seed: u64) -> History {
    let mut random = Random::new(seed);
    let keyed = shape.keys > 0;
    let mut builder = HistoryBuilder::new(Header { keyed, ..Header::default() });
    let mut state = vec![0i64; shape.keys.max(1)];
    let mut stages = vec![Stage::Idle; shape.processes];
    let mut ids: Vec<u32> = (0..shape.processes as u32).collect();
    let mut begun = 0;
    let mut serial = 0;
    let mut time = 0;
    let mut loose: Vec<Call> = Vec::new();
    let nil = |v: i64| if v == 0 { Value::Nil } else { Value::Int(v) };
    while begun < shape.calls || stages.iter().any(|stage| !matches!(stage, Stage::Idle)) {
        let who = random.below(shape.processes as u64) as usize;
        let mut record = |kind, id: u32, call: &Call| {
            let value = match call.f {
                "read" => nil(if kind == OpType::Ok { call.to } else { 0 }),
                "write" => nil(call.to),
                _ => Value::List(vec![nil(call.from), nil(call.to)]),
            };
            let value = if keyed { Value::pair(Value::Int(call.key as i64), value) } else { value };
            let op = Op::new(kind, Process::Client(id), call.f, value);
            builder.push(&Op { index: time / 1000, time, ..op });
            time += 1000;
        };
        if !loose.is_empty() && random.below(50) == 0 {
            let mut call = loose.swap_remove(0);
            execute(&mut state, &mut call);
        }
        // A process invokes its next operation immediately, for maximum concurrency.
        let mut stage = std::mem::replace(&mut stages[who], Stage::Idle);
        if let Stage::Done(call) = stage {
            let kind = if call.ok { OpType::Ok } else { OpType::Fail };
            record(kind, ids[who], &call);
            stage = Stage::Idle;
        }
        match stage {
            Stage::Idle if begun < shape.calls => {
                begun += 1;
                let key = random.below(state.len() as u64) as usize;
                let f =
                    ["read", "write", "cas"][random.below(if shape.cas { 3 } else { 2 }) as usize];
                let mut value = |random: &mut Random| match shape.values {
                    Some(n) => 1 + random.below(n) as i64,
                    None => {
                        serial += 1;
                        serial
                    }
                };
                let to = value(&mut random);
                let from = match shape.values {
                    Some(_) => value(&mut random),
                    None => state[key],
                };
                let call = Call { key, f, from, to, ok: true };
                record(OpType::Invoke, ids[who], &call);
                stages[who] = Stage::Waiting(call);
            }
            Stage::Idle | Stage::Done(_) => {}
            Stage::Waiting(mut call) => {
                if random.below(10_000) < shape.info {
                    record(OpType::Info, ids[who], &call);
                    ids[who] += shape.processes as u32;
                    if random.below(2) == 0 {
                        loose.push(call);
                    }
                } else {
                    execute(&mut state, &mut call);
                    stages[who] = Stage::Done(call);
                }
            }
        }
    }
    builder.finish()
}

fn execute(state: &mut [i64], call: &mut Call) {
    let value = &mut state[call.key];
    match call.f {
        "read" => call.to = *value,
        "write" => *value = call.to,
        _ if *value == call.from => *value = call.to,
        _ => call.ok = false,
    }
}
