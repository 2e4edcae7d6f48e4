//! A conformance check that performs every operation a client declares.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::{Client, ClientError, Invocation, OpSet, ROLLED_BACK};
use deposed_history::Value;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::operation::{ClientOperation, split_key};
use super::shapes::{SHAPES, check_reply, parse};

/// The time for which a read from a lagging replica is repeated.
const MAX_LAG: Duration = Duration::from_secs(3);

/// A reply that differs from the documented example.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{request} {problem}")]
pub struct Mismatch {
    /// The argument of the operation, as JSON.
    pub request: String,
    /// The deviation, such as `returned 1, but the store should hold 2`.
    pub problem: String,
}

/// Replays the documented example of each supported operation against a healthy store.
///
/// In `round` 0 the store must be empty. Each later round uses other keys, and allows for what the earlier
/// ones have left in the set, the counter, the bank and the queue.
///
/// Returns each step's operation name, with an explanation if the reply was not the expected one.
/// `on_step` gets the same as each step ends.
pub async fn exercise(
    client: &mut dyn Client,
    supports: &OpSet,
    op_timeout: Duration,
    round: u16,
    mut on_step: impl FnMut(&str, &Result<(), Mismatch>),
) -> Vec<(&'static str, Result<(), Mismatch>)> {
    let mut results = Vec::new();
    let mut token = 0;
    // A step has two operations, or one that is repeated.
    let limit = op_timeout.saturating_add(op_timeout.max(MAX_LAG));
    let mut earlier = BTreeMap::new();
    if round > 0 {
        earlier = timeout(limit, leftovers(client, supports)).await.unwrap_or_default();
    }
    for shape in SHAPES.iter().filter(|shape| applies(&shape.example(), supports)) {
        let request = for_round(shape.name, shape.request, round)
            .replace(r#""token":7"#, &format!(r#""token":{token}"#));
        let op = Invocation::new(shape.name, parse(&request));
        let mut reply = for_round(shape.name, shape.reply, round);
        if let Some(before) = earlier.get(shape.name) {
            reply = json!(on_top_of(before, parse(&reply), shape.name)).to_string();
        }
        let result = timeout(limit, step(client, &op, &reply)).await;
        let result = result.unwrap_or_else(|_| Err(format!("got no reply in {limit:?}")));
        let granted = |value| split_key(value)?.1.get("token")?.as_int();
        token = result.as_ref().ok().and_then(granted).unwrap_or(token);
        let result = result.map(drop).map_err(|problem| Mismatch { request, problem });
        on_step(shape.name, &result);
        results.push((shape.name, result));
    }
    results
}

/// Moves an example to keys that no run reaches, since a store may keep its data where setup does not empty
/// it, and that no earlier round has used.
fn for_round(name: &str, example: &str, round: u16) -> String {
    let round = i64::from(round);
    let mut text = example.to_owned();
    for prefix in ["k", "log-", "object-"] {
        text =
            text.replace(&format!(r#""{prefix}0""#), &format!(r#""{prefix}{}""#, 999_999 - round));
    }
    if round == 0 || text.is_empty() {
        return text;
    }
    if name.starts_with("stream-") {
        return text.replace("example", &format!("example{round}"));
    }
    let moved = match name {
        "set-add" | "set-read" => shifted(&parse(&text), round),
        _ if name.ends_with("-txn") => with_shifted_keys(&parse(&text), round * 10),
        _ => return text.replace(r#"-0""#, &format!(r#"-{round}""#)),
    };
    json!(moved).to_string()
}

/// Adds to a number, or to each number of a list.
fn shifted(numbers: &Value, offset: i64) -> Value {
    match numbers {
        Value::Int(number) => Value::Int(number + offset),
        Value::List(items) => Value::List(items.iter().map(|item| shifted(item, offset)).collect()),
        other => other.clone(),
    }
}

fn with_shifted_keys(txn: &Value, offset: i64) -> Value {
    let shift_row = |row: &Value| match row.as_list() {
        Some([key, elements]) => Value::pair(shifted(key, offset), elements.clone()),
        _ => row.clone(),
    };
    let shift_step = |step: &Value| {
        let Some([f, key, value]) = step.as_list() else { return step.clone() };
        let value = match (key, value) {
            (Value::List(_), Value::List(rows)) => {
                Value::List(rows.iter().map(shift_row).collect())
            }
            _ => value.clone(),
        };
        Value::List(vec![f.clone(), shifted(key, offset), value])
    };
    Value::List(txn.as_list().unwrap_or_default().iter().map(shift_step).collect())
}

/// Empties the queue, and returns the result of each read of an object that has no key.
async fn leftovers(client: &mut dyn Client, supports: &OpSet) -> BTreeMap<&'static str, Value> {
    let mut found = BTreeMap::new();
    for shape in SHAPES.iter().filter(|shape| supports.contains(shape.name)) {
        if ["set-read", "counter-read", "bank-read"].contains(&shape.name) {
            found.extend(
                client.invoke(&shape.example()).await.ok().map(|value| (shape.name, value)),
            );
        }
        while shape.name == "dequeue"
            && let Ok(element @ Value::Int(_)) = client.invoke(&shape.example()).await
        {
            if supports.contains(Invocation::ACK) {
                let _ = client.invoke(&Invocation::new(Invocation::ACK, element)).await;
            }
        }
    }
    found
}

/// Returns the result of the read `name` if the store has had `before` instead of nothing.
fn on_top_of(before: &Value, expected: Value, name: &str) -> Value {
    match (before, &expected) {
        (Value::List(old), Value::List(new)) if name == "set-read" => {
            sorted([&old[..], new].concat())
        }
        (Value::List(old), Value::List(new)) => Value::List(
            old.iter().zip(new).map(|(old, new)| on_top_of(old, new.clone(), name)).collect(),
        ),
        (Value::Int(old), Value::Int(new)) => Value::Int(old + new),
        _ => expected,
    }
}

fn sorted(mut elements: Vec<Value>) -> Value {
    elements.sort();
    Value::List(elements)
}

/// Whether a client supports an example and the earlier ones that it builds on.
fn applies(op: &Invocation, supports: &OpSet) -> bool {
    let has = |name: &str| supports.contains(name);
    has(&op.name)
        && match split_key(&op.value) {
            Some(("k0", _)) => has("write"),
            Some(("object-0", _)) => has("write-text"),
            None if ["replica-txn", "range-txn"].contains(&&*op.name) => has("list-txn"),
            None if &*op.name == "remove-txn" => has("list-txn") && has("range-txn"),
            Some(("log-0", _)) => has("append"),
            Some(("example-0", _)) => has("stream-send"),
            Some(("lock-0", _)) => has("acquire"),
            Some(("volume", _)) => has("fenced-write") && !has("acquire"),
            _ => true,
        }
}

async fn step(client: &mut dyn Client, op: &Invocation, expected: &str) -> Result<Value, String> {
    let deadline = Instant::now() + MAX_LAG;
    let operation = ClientOperation::parse(op);
    let repeatable = operation.as_ref().is_ok_and(may_lag);
    if let Ok(ClientOperation::RollbackTxn(_) | ClientOperation::StreamAbort(_)) = operation {
        return match client.invoke(op).await {
            Err(ClientError::Definite(error)) if error == ROLLED_BACK => Ok(Value::Nil),
            Err(error) => Err(format!("failed: {error}")),
            Ok(_) => Err(format!("must fail with the error `{ROLLED_BACK}`")),
        };
    }
    loop {
        let value = client.invoke(op).await.map_err(|error| format!("failed: {error}"))?;
        let shown = json!(value);
        let value = match check_reply(op, Some(value)) {
            Ok(Value::List(elements)) if &*op.name == "set-read" => sorted(elements),
            checked => checked.map_err(|why| format!("returned {shown}, but {why}"))?,
        };
        if matches!(operation, Ok(ClientOperation::Cas { .. }))
            && client.invoke(op).await != Err(ClientError::Precondition)
        {
            return Err("must fail with the error `precondition` when it is repeated".into());
        }
        let is_as_expected = match expected {
            "" => true,
            _ if op.name.starts_with("stream-") => {
                record_values(&parse(expected)) == record_values(&value)
            }
            _ => agrees(&parse(expected), &value),
        };
        if is_as_expected {
            return Ok(value);
        }
        if !repeatable || Instant::now() > deadline {
            return Err(format!("returned {shown}, but the store should hold {expected}"));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Whether an operation returns what earlier ones wrote, which a replica may not have yet.
fn may_lag(operation: &ClientOperation<'_>) -> bool {
    use ClientOperation::*;
    operation.is_single_read()
        || matches!(
            operation,
            ReplicaTxn(_) | ReadVolume | BankRead { .. } | Watch { .. } | Dequeue
        )
        || matches!(operation, StreamPoll { .. } | StreamRead { .. })
}

/// Returns the values of the records in a reply about a stream. The store chooses their offsets.
fn record_values(reply: &Value) -> Vec<i64> {
    match reply {
        Value::List(items) => match items[..] {
            [Value::Int(_), Value::Int(value)] => vec![value],
            _ => items.iter().flat_map(record_values).collect(),
        },
        Value::Map(fields) => fields.iter().flat_map(|(_, field)| record_values(field)).collect(),
        _ => Vec::new(),
    }
}

/// Compares a reply with the example, ignoring extra fields and numbers that the store chooses.
fn agrees(expected: &Value, actual: &Value) -> bool {
    let event_values = |events: &Value| -> Option<Vec<Value>> {
        events.as_list()?.iter().map(|event| event.as_list()?.last().cloned()).collect()
    };
    match (expected, actual) {
        (Value::Map(fields), _) => fields.iter().all(|(name, value)| match name.as_str() {
            Some("token" | "lease_ms" | "after") | None => true,
            Some("events") => actual.get("events").and_then(event_values) == event_values(value),
            Some(name) => actual.get(name) == Some(value),
        }),
        (Value::List(items), Value::List(others)) => {
            items.len() == others.len() && items.iter().zip(others).all(|(a, b)| agrees(a, b))
        }
        (Value::List(items), Value::Nil) => items.is_empty(),
        _ => expected == actual,
    }
}
