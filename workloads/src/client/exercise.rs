//! A conformance check that performs every operation a client declares.

use std::time::Duration;

use deposed_core::{Client, ClientError, Invocation, OpSet};
use deposed_history::Value;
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

/// Replays the documented example of each supported operation against an empty, healthy store.
///
/// Returns each step's operation name, with an explanation if the reply was not the expected one.
pub async fn exercise(
    client: &mut dyn Client,
    supports: &OpSet,
    op_timeout: Duration,
) -> Vec<(&'static str, Result<(), Mismatch>)> {
    let mut results = Vec::new();
    let mut token = 0;
    // A step has two operations, or one that is repeated.
    let limit = op_timeout.saturating_add(op_timeout.max(MAX_LAG));
    for shape in SHAPES.iter().filter(|shape| applies(&shape.example(), supports)) {
        let request =
            with_unused_keys(shape.request).replace(r#""token":7"#, &format!(r#""token":{token}"#));
        let op = Invocation::new(shape.name, parse(&request));
        let reply = with_unused_keys(shape.reply);
        let result = timeout(limit, step(client, &op, &reply)).await;
        let result = result.unwrap_or_else(|_| Err(format!("got no reply in {limit:?}")));
        let granted = |value| split_key(value)?.1.get("token")?.as_int();
        token = result.as_ref().ok().and_then(granted).unwrap_or(token);
        results
            .push((shape.name, result.map(drop).map_err(|problem| Mismatch { request, problem })));
    }
    results
}

/// Moves an example to keys that no run reaches, since a store may keep its data
/// where setup does not empty it.
fn with_unused_keys(example: &str) -> String {
    ["k", "log-", "object-"].iter().fold(example.into(), |text: String, prefix| {
        text.replace(&format!(r#""{prefix}0""#), &format!(r#""{prefix}999999""#))
    })
}

/// Whether a client supports an example and the earlier ones that it builds on.
fn applies(op: &Invocation, supports: &OpSet) -> bool {
    let has = |name: &str| supports.contains(name);
    has(&op.name)
        && match split_key(&op.value) {
            Some(("k0", _)) => has("write"),
            Some(("object-0", _)) => has("write-text"),
            None if &*op.name == "replica-txn" => has("list-txn"),
            Some(("log-0", _)) => has("append"),
            Some(("lock-0", _)) => has("acquire"),
            Some(("volume", _)) => has("fenced-write") && !has("acquire"),
            _ => true,
        }
}

async fn step(client: &mut dyn Client, op: &Invocation, expected: &str) -> Result<Value, String> {
    let deadline = Instant::now() + MAX_LAG;
    let repeatable = ClientOperation::parse(op).is_ok_and(|operation| may_lag(&operation));
    loop {
        let value = client.invoke(op).await.map_err(|error| format!("failed: {error}"))?;
        let shown = serde_json::json!(value);
        let value =
            check_reply(op, Some(value)).map_err(|why| format!("returned {shown}, but {why}"))?;
        if matches!(ClientOperation::parse(op), Ok(ClientOperation::Cas { .. }))
            && client.invoke(op).await != Err(ClientError::Precondition)
        {
            return Err("must fail with the error `precondition` when it is repeated".into());
        }
        if expected.is_empty() || agrees(&parse(expected), &value) {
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
    matches!(
        operation,
        Read { .. }
            | ReadText { .. }
            | ReplicaTxn(_)
            | ReadLog { .. }
            | ReadVolume
            | BankRead { .. }
            | SetRead
            | CounterRead
            | Watch { .. }
            | Dequeue
    )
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
