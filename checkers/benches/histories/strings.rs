//! Generates linearizable `kv` histories of unique appends, gets and occasional puts.

use deposed_history::{Header, History, Op, OpType, Process, Value};

use crate::random::Random;

/// The progress of a client's current operation.
enum Stage {
    Idle,
    Waiting(Call),
    Done(Call),
}

struct Call {
    f: &'static str,
    key: usize,
    text: String,
}

/// Generates a history of `calls` operations.
pub(crate) fn strings(calls: usize, clients: usize, keys: usize, seed: u64) -> History {
    let mut random = Random::new(seed);
    let mut store = vec![String::new(); keys];
    let mut stages: Vec<Stage> = (0..clients).map(|_| Stage::Idle).collect();
    let mut ops: Vec<Op> = Vec::with_capacity(2 * calls);
    let mut begun = 0;
    let mut done = 0;
    while done < calls {
        let client = random.below(clients as u64) as usize;
        let mut record = |kind, call: &Call| {
            let silent = call.f == "get" && kind == OpType::Invoke;
            let text = if silent { Value::Nil } else { Value::str(call.text.as_str()) };
            let value = Value::pair(call.key as i64, text);
            let op = Op::new(kind, Process::Client(client as u32), call.f, value);
            ops.push(Op { index: ops.len() as u64, ..op });
        };
        stages[client] = match std::mem::replace(&mut stages[client], Stage::Idle) {
            Stage::Idle if begun == calls => Stage::Idle,
            Stage::Idle => {
                let f = match random.below(20) {
                    0 => "put",
                    1..=10 => "append",
                    _ => "get",
                };
                let key = random.below(keys as u64) as usize;
                let call = Call { f, key, text: format!("x {client} {begun} y") };
                begun += 1;
                record(OpType::Invoke, &call);
                Stage::Waiting(call)
            }
            Stage::Waiting(mut call) => {
                match call.f {
                    "put" => store[call.key].clone_from(&call.text),
                    "append" => store[call.key].push_str(&call.text),
                    _ => call.text.clone_from(&store[call.key]),
                }
                Stage::Done(call)
            }
            Stage::Done(call) => {
                record(OpType::Ok, &call);
                done += 1;
                Stage::Idle
            }
        };
    }
    History::from_ops(Header { keyed: true, ..Header::default() }, &ops)
}
