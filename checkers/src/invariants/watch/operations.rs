//! The writes, deletes and watches of a history, decoded and grouped by key.

use std::collections::BTreeMap;

use deposed_history::{Call, History, Outcome, Position, Value};

#[derive(Default)]
pub(super) struct KeyHistory {
    /// The writes that did not fail, by value.
    pub(super) writes: BTreeMap<i64, Write>,
    /// The deletes that did not fail, in order of invocation.
    pub(super) deletes: Vec<Write>,
    /// The successful watches, in order of invocation.
    pub(super) batches: Vec<Batch>,
}

/// The history positions of the invocation and acknowledgement of a write or a delete.
#[derive(Clone, Copy)]
pub(super) struct Write {
    pub(super) invocation: Position,
    pub(super) acknowledged: Option<Position>,
}

impl Write {
    pub(super) fn precedes(self, other: Self) -> bool {
        self.acknowledged.is_some_and(|position| position < other.invocation)
    }
}

/// The result of one watch, which must hold every event in `(after, end]`.
pub(super) struct Batch {
    pub(super) invocation: Position,
    pub(super) completion: Position,
    pub(super) after: i64,
    /// Revisions and values, in order of delivery. A delete has no value.
    pub(super) events: Vec<(i64, Option<i64>)>,
}

impl Batch {
    pub(super) fn end(&self) -> i64 {
        self.events.last().map_or(self.after, |event| event.0)
    }
}

/// Decodes a history, or explains why it cannot be checked.
pub(super) fn decode(history: &History) -> Result<BTreeMap<String, KeyHistory>, String> {
    let mut keys = BTreeMap::new();
    for &call in history.calls() {
        add(&mut keys, history, call).ok_or_else(|| {
            let index = history.op(call.invocation()).index();
            format!(
                "op {index} is not a write of a unique integer, a delete or a well-formed watch"
            )
        })?;
    }
    Ok(keys)
}

fn add(keys: &mut BTreeMap<String, KeyHistory>, history: &History, call: Call) -> Option<()> {
    let invocation = call.invocation();
    let acknowledged = call.acknowledgement();
    let op = history.op(acknowledged.unwrap_or(invocation));
    let value = op.value().to_value();
    let [key, payload] = value.as_list()? else { return None };
    let ops = keys.entry(key.to_string()).or_default();
    match (op.f(), acknowledged) {
        ("write", _) if call.outcome() != Outcome::Fail => {
            let earlier = ops.writes.insert(payload.as_int()?, Write { invocation, acknowledged });
            earlier.is_none().then_some(())
        }
        ("delete", _) if call.outcome() != Outcome::Fail => {
            ops.deletes.push(Write { invocation, acknowledged });
            Some(())
        }
        ("watch", Some(completion)) => {
            let event = |event: &Value| match event.as_list()? {
                [Value::Int(revision), Value::Int(value)] => Some((*revision, Some(*value))),
                [Value::Int(revision), Value::Nil] => Some((*revision, None)),
                _ => None,
            };
            let events =
                payload.get("events")?.as_list()?.iter().map(event).collect::<Option<_>>()?;
            let after = payload.get("after")?.as_int()?;
            ops.batches.push(Batch { invocation, completion, after, events });
            Some(())
        }
        ("write" | "delete" | "watch", _) => Some(()),
        _ => None,
    }
}
