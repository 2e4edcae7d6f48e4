//! Writes a synthetic, serializable history for benchmarks.
//!
//! ```text
//! cargo run --release -p deposed-history --example generate -- register 1000000
//! ```

use std::collections::BTreeMap;
use std::io::{self, Write};

use deposed_history::{Header, Op, OpType, Process, Value, jsonl};

const CLIENTS: u64 = 20;

const KINDS: [&str; 3] = ["register", "keyed-register", "list-append"];

fn write(out: &mut dyn Write, kind: &str, operations: u64) -> io::Result<()> {
    let mut line = Vec::new();
    let header = Header { keyed: kind == "keyed-register", ..Header::default() };
    jsonl::write_header(&mut line, &header);
    let mut store = Store {
        random: fastrand::Rng::with_seed(1),
        written: 0,
        last: BTreeMap::new(),
        lists: BTreeMap::new(),
    };
    let mut open: Vec<Option<(&str, Value)>> = (0..CLIENTS).map(|_| None).collect();
    let mut index = 0;
    let mut begun = 0;
    while begun < operations || open.iter().any(Option::is_some) {
        let client = store.random.u64(..CLIENTS) as usize;
        let (kind_of_event, f, value) = match open[client].take() {
            Some((f, result)) => (OpType::Ok, f, result),
            None if begun == operations => continue,
            None => {
                begun += 1;
                let call = match kind {
                    "register" => store.register(None),
                    "keyed-register" => {
                        let key = store.random.u64(..1000) as i64;
                        store.register(Some(key))
                    }
                    _ => store.transaction(),
                };
                open[client] = Some((call.f, call.result));
                (OpType::Invoke, call.f, call.argument)
            }
        };
        let op = Op {
            index,
            time: index * 2_500,
            ..Op::new(kind_of_event, Process::Client(client as u32), f, value)
        };
        index += 1;
        jsonl::write_op(&mut line, &op);
        if line.len() > 1 << 16 {
            out.write_all(&line)?;
            line.clear();
        }
    }
    out.write_all(&line)
}

struct Call {
    f: &'static str,
    argument: Value,
    result: Value,
}

struct Store {
    random: fastrand::Rng,
    written: i64,
    last: BTreeMap<i64, i64>,
    lists: BTreeMap<i64, Vec<Value>>,
}

impl Store {
    fn register(&mut self, key: Option<i64>) -> Call {
        let keyed = |value: Value| match key {
            Some(key) => Value::pair(key, value),
            None => value,
        };
        let place = key.unwrap_or(0);
        if self.random.u64(..2) == 0 {
            let last = self.last.get(&place).copied();
            return Call { f: "read", argument: keyed(Value::Nil), result: keyed(last.into()) };
        }
        self.written += 1;
        self.last.insert(place, self.written);
        let value = keyed(self.written.into());
        Call { f: "write", argument: value.clone(), result: value }
    }

    /// Reads and appends on ten keys at a time, each retired after 32 appends.
    fn transaction(&mut self) -> Call {
        let mut invoked = Vec::new();
        let mut completed = Vec::new();
        for _ in 0..=self.random.u64(..4) {
            let key = self.written / 32 + self.random.u64(..10) as i64;
            let list = self.lists.entry(key).or_default();
            let (request, response) = if self.random.bool() {
                (
                    [Value::str("r"), key.into(), Value::Nil],
                    [Value::str("r"), key.into(), Value::List(list.clone())],
                )
            } else {
                let element = list.len() as i64 + 1;
                list.push(element.into());
                self.written += 1;
                let request = [Value::str("append"), key.into(), element.into()];
                (request.clone(), request)
            };
            invoked.push(Value::List(request.into()));
            completed.push(Value::List(response.into()));
        }
        Call { f: "txn", argument: Value::List(invoked), result: Value::List(completed) }
    }
}

fn main() -> io::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let kind = arguments.next().unwrap_or_default();
    let operations = arguments.next().and_then(|operations| operations.parse().ok());
    let (true, Some(operations)) = (KINDS.contains(&kind.as_str()), operations) else {
        let usage = format!("usage: generate {} OPERATIONS", KINDS.join("|"));
        return Err(io::Error::other(usage));
    };
    let mut out = io::stdout().lock();
    write(&mut out, &kind, operations)?;
    out.flush()
}
