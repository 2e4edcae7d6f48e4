//! A write whose effect can be looked for later, made of whatever operations a client has.

use deposed_core::{Invocation, OpSet};
use deposed_history::Value;
use serde_json::json;

use super::operation::{VOLUME, split_key};

/// A number that no workload uses as a key or as an element.
const UNUSED: u32 = 900_000_000;

/// A write of something new, and the read that shows it.
#[derive(Debug, Clone)]
pub struct Marker {
    /// The write.
    pub write: Invocation,
    /// The read. For a queue it removes what it finds.
    pub read: Invocation,
    /// A large number that the write stores, as a key or as a value.
    pub number: u32,
    /// The value that the result of the read contains.
    trace: Value,
}

impl Marker {
    /// Returns a marker that differs from those of any other `number`, unless the operations allow none.
    pub fn new(supports: &OpSet, number: u32) -> Option<Self> {
        let number = UNUSED + number;
        let n = i64::from(number);
        let key = format!("k{n}");
        let log = format!("log-{n}");
        let id = format!("m{n}");
        let entry = json!({ "id": id, "value": n });
        let fenced = json!({ "token": null, "id": id, "value": n });
        let txn = |name, f| (name, json!([[f, n, -n]]), name, json!([["r", n, null]]), json!(-n));
        let send = json!([["send", "marker-0", n]]);
        let choices = [
            ("write", json!([key, n]), "read", json!([key, null]), json!(n)),
            ("append", json!([log, entry]), "read", json!([log, null]), json!(id)),
            ("set-add", json!(n), "set-read", json!(null), json!(n)),
            txn("list-txn", "append"),
            txn("register-txn", "w"),
            ("stream-send", send, "stream-read", json!(["marker-0", null]), json!(n)),
            ("enqueue", json!(n), "dequeue", json!(null), json!(n)),
            ("fenced-write", json!([VOLUME, fenced]), "read", json!([VOLUME, null]), json!(id)),
        ];
        // A client with locks writes to what they guard, and has no volume.
        let mut choices = choices
            .into_iter()
            .filter(|(write, ..)| *write != "fenced-write" || !supports.contains("acquire"));
        let (write, argument, read, query, trace) = choices
            .find(|(write, _, read, ..)| supports.contains(*write) && supports.contains(*read))?;
        Some(Self {
            write: Invocation::new(write, argument.into()),
            read: Invocation::new(read, query.into()),
            number,
            trace: trace.into(),
        })
    }

    /// Returns whether the read takes one element from a queue, which may be that of another marker.
    pub fn is_queued(&self) -> bool {
        &*self.read.name == "dequeue"
    }

    /// Returns whether the write of another marker replaces this one.
    pub fn is_overwritten(&self) -> bool {
        &*self.write.name == "fenced-write"
    }

    /// Returns whether the result of the read shows the write.
    pub fn is_in(&self, result: &Value) -> bool {
        contains(split_key(result).map_or(result, |(_, found)| found), &self.trace)
    }
}

fn contains(value: &Value, part: &Value) -> bool {
    match value {
        Value::List(items) => items.iter().any(|item| contains(item, part)),
        Value::Map(fields) => fields.iter().any(|(_, field)| contains(field, part)),
        _ => value == part,
    }
}
