//! The table of operations with the shapes of their requests and replies.
//!
//! Replies of client programs are validated against it, so that a bug in a client is not reported
//! as an anomaly of the store. Read from top to bottom, the examples are also a session with an
//! empty store, which [`super::exercise()`] replays.

use std::mem::discriminant;

use deposed_core::Invocation;
use deposed_history::{Server, Value};

use super::operation::{ClientOperation, split_key};

/// One row of the table.
pub(super) struct Shape {
    pub(super) name: &'static str,
    /// The `value` of an example request, as JSON.
    pub(super) request: &'static str,
    /// The `value` of its reply; empty if the reply needs none.
    pub(super) reply: &'static str,
    /// Checks a result against the request's argument, both without the key.
    fits: fn(&Value, &Value) -> bool,
}

const fn shape(
    name: &'static str,
    request: &'static str,
    reply: &'static str,
    fits: fn(&Value, &Value) -> bool,
) -> Shape {
    Shape { name, request, reply, fits }
}

const GRANT: &str = r#"["lock-0",{"token":7,"lease_ms":2000}]"#;

#[rustfmt::skip]
pub(super) static SHAPES: &[Shape] = &[
    shape("write", r#"["k0",3]"#, "", Value::eq),
    shape("read", r#"["k0",null]"#, r#"["k0",3]"#, |_, result| int_or_nil(result)),
    shape("watch", r#"["k0",{"after":0}]"#, r#"["k0",{"after":0,"events":[[2,3]]}]"#, events),
    shape("cas", r#"["k0",[3,4]]"#, "", Value::eq),
    shape("delete", r#"["k0",null]"#, "", Value::eq),
    shape("write-text", r#"["object-0","5-4-c0fe"]"#, "", Value::eq),
    shape("read-text", r#"["object-0",null]"#, r#"["object-0","5-4-c0fe"]"#,
        |_, result| result.is_nil() || text(result)),
    shape("append", r#"["log-0",{"id":"a1","value":1}]"#, "", acknowledgement),
    shape("read", r#"["log-0",null]"#, r#"["log-0",{"values":["a1"]}]"#, |_, result| log(result)),
    shape("acquire", r#"["lock-0",null]"#, GRANT, grant),
    shape("renew", r#"["lock-0",{"token":7}]"#, GRANT, grant),
    shape("fenced-write", r#"["lock-0",{"token":7,"id":"g1","value":1}]"#, "", acknowledgement),
    shape("release", r#"["lock-0",{"token":7}]"#, "", Value::eq),
    shape("fenced-write", r#"["volume",{"token":null,"id":"w1","value":1}]"#, "", acknowledgement),
    shape("read", r#"["volume",null]"#, r#"["volume",{"last":"w1"}]"#, |_, result| volume(result)),
    shape("put-leased", r#"["leased-0",{"lease_ms":3000}]"#, r#"["leased-0",{"lease_ms":3000}]"#,
        |_, result| result.get("lease_ms").is_some_and(int)),
    shape("list-txn", r#"[["r",1,null],["append",1,5],["r",1,null]]"#,
        r#"[["r",1,[]],["append",1,5],["r",1,[5]]]"#,
        list_transaction),
    shape("replica-txn", r#"[["r",1,null]]"#, r#"[["r",1,[5]]]"#, list_transaction),
    shape("rollback-txn", r#"[["append",3,7]]"#, "", Value::eq),
    shape("range-txn", r#"[["append",2,6],["rp",[1,3],null]]"#,
        r#"[["append",2,6],["rp",[1,3],[[1,[5]],[2,[6]]]]]"#,
        range_transaction),
    shape("remove-txn", r#"[["remove",2,6],["rp",[1,3],null]]"#, r#"[["remove",2,6],["rp",[1,3],[[1,[5]]]]]"#,
        range_transaction),
    shape("register-txn", r#"[["r",2,null],["w",2,5],["r",2,null]]"#,
        r#"[["r",2,null],["w",2,5],["r",2,5]]"#,
        |steps, result| transaction(steps, result, int_or_nil)),
    shape("bank-transfer", r#"{"from":0,"to":2,"amount":5}"#, "", Value::eq),
    shape("bank-read", r#"{"accounts":3}"#, "[-5,0,5]", balances),
    shape("set-add", "7", "", Value::eq),
    shape("set-read", "null", "[7]", |_, result| list_of(result, int)),
    shape("counter-add", "2", "", Value::eq),
    shape("counter-read", "null", "2", |_, result| int(result)),
    shape("enqueue", "9", "", Value::eq),
    shape("dequeue", "null", "9", |_, result| int_or_nil(result)),
    shape(Invocation::ACK, "9", "", Value::eq),
    shape("stream-send", r#"[["send","example-0",5]]"#, r#"[["send","example-0",[0,5]]]"#, stream_steps),
    shape("stream-poll", r#"[["poll","example"]]"#, r#"[["poll",{"example-0":[[0,5]]},["example-0"]]]"#,
        stream_steps),
    shape("stream-commit", r#"[["commit","example-0",[0,0]]]"#, "", Value::eq),
    shape("stream-txn", r#"[["send","example-1",6]]"#, r#"[["send","example-1",[0,6]]]"#, stream_steps),
    shape("stream-abort", r#"[["send","example-2",7]]"#, "", Value::eq),
    shape("stream-begin", r#"["example-producer",[["send","example-3",8]]]"#,
        r#"["example-producer",[["send","example-3",[0,8]]]]"#, stream_steps),
    shape("stream-end", r#"["example-producer",[["send","example-3",8]]]"#, "", Value::eq),
    shape("stream-read", r#"["example-0",null]"#, r#"["example-0",{"values":[[0,5]]}]"#,
        |_, result| result.get("values").is_some_and(|records| list_of(records, record))),
];

impl Shape {
    /// The example request.
    pub(super) fn example(&self) -> Invocation {
        Invocation::new(self.name, parse(self.request))
    }

    /// Finds the row of an operation. The name is not enough, because `read` has three.
    fn of(op: &Invocation) -> Option<&'static Self> {
        let operation = ClientOperation::parse(op).ok()?;
        SHAPES.iter().filter(|shape| shape.name == &*op.name).find(|shape| {
            ClientOperation::parse(&shape.example())
                .is_ok_and(|example| discriminant(&example) == discriminant(&operation))
        })
    }
}

/// Parses an example from the table.
pub(super) fn parse(json: &str) -> Value {
    serde_json::from_str::<serde_json::Value>(json).expect("the examples are JSON").into()
}

/// Validates the `value` of an `ok` reply and returns the completed value. The error describes the
/// expected shape. Operations that are not in the table belong to a custom workload, and pass.
pub(super) fn check_reply(op: &Invocation, value: Option<Value>) -> Result<Value, String> {
    let omitted = value.is_none();
    let value = value.unwrap_or_else(|| op.value.clone());
    let Some(shape) = Shape::of(op) else { return Ok(value) };
    let fits = match split_key(&op.value) {
        _ if omitted => shape.reply.is_empty(),
        _ if value.is_nil() && shape.reply.is_empty() => return Ok(op.value.clone()),
        Some((key, argument)) => split_key(&value)
            .is_some_and(|(same, result)| same == key && (shape.fits)(argument, result)),
        None => (shape.fits)(&op.value, &value),
    };
    let Shape { name, request, reply, .. } = shape;
    match (fits, reply.is_empty()) {
        (true, _) => Ok(value),
        (false, true) => Err(format!("a reply to `{name}` omits `value` or repeats the request's")),
        (false, false) => Err(format!("a reply to `{name}` {request} has a `value` like {reply}")),
    }
}

/// Adds the server to the result of an operation on a log or a volume, where the fencing checker
/// expects it. Other results, and those that name a server already, are returned unchanged.
pub(super) fn with_server(op: &Invocation, mut value: Value, server: Option<Server<'_>>) -> Value {
    use ClientOperation::{Append, FencedWrite, ReadLog, ReadVolume};
    if let Some(Value::Map(server)) = server.map(Server::to_value)
        && let Ok(Append { .. } | ReadLog { .. } | FencedWrite { .. } | ReadVolume) =
            ClientOperation::parse(op)
        && let Value::List(pair) = &mut value
        && let [_, Value::Map(result)] = &mut pair[..]
        && result.iter().all(|(field, _)| field.as_str() != Some("node"))
    {
        result.extend(server);
    }
    value
}

fn int(value: &Value) -> bool {
    value.as_int().is_some()
}

fn int_or_nil(value: &Value) -> bool {
    value.is_nil() || int(value)
}

fn text(value: &Value) -> bool {
    value.as_str().is_some()
}

fn list_of(value: &Value, item: fn(&Value) -> bool) -> bool {
    value.as_list().is_some_and(|items| items.iter().all(item))
}

fn optional(map: &Value, field: &str, fits: fn(&Value) -> bool) -> bool {
    map.get(field).is_none_or(|value| value.is_nil() || fits(value))
}

fn served_by(result: &Value) -> bool {
    optional(result, "node", text) && optional(result, "epoch", int)
}

fn acknowledgement(argument: &Value, result: &Value) -> bool {
    let same_id = result.get("id").is_none_or(|id| Some(id) == argument.get("id"));
    matches!(result, Value::Map(_)) && same_id && served_by(result)
}

fn log(result: &Value) -> bool {
    result.get("values").is_some_and(|ids| list_of(ids, text)) && served_by(result)
}

fn volume(result: &Value) -> bool {
    log(result) || result.get("last").is_some_and(|id| id.is_nil() || text(id)) && served_by(result)
}

fn grant(_: &Value, result: &Value) -> bool {
    result.get("token").is_some_and(int) && optional(result, "lease_ms", int)
}

fn events(argument: &Value, result: &Value) -> bool {
    let after = |value: &Value| value.get("after")?.as_int();
    let event = |event: &Value| {
        matches!(event.as_list(), Some([Value::Int(_), Value::Int(_) | Value::Nil]))
    };
    after(result) >= after(argument) && result.get("events").is_some_and(|all| list_of(all, event))
}

fn record(record: &Value) -> bool {
    matches!(record.as_list(), Some([Value::Int(_), Value::Int(_)]))
}

fn stream_steps(steps: &Value, result: &Value) -> bool {
    let (Some(steps), Some(done)) = (steps.as_list(), result.as_list()) else { return false };
    let fits = |(step, done): (&Value, &Value)| match (step.as_list(), done.as_list()) {
        (Some([_, _]), Some([name, Value::Map(polled), reassigned])) => {
            name.as_str() == Some("poll")
                && polled.iter().all(|(_, records)| list_of(records, record))
                && list_of(reassigned, text)
        }
        (Some([start @ .., value @ Value::Int(_)]), Some([same @ .., placed])) => {
            start == same
                && record(placed)
                && placed.as_list().and_then(<[Value]>::last) == Some(value)
        }
        (Some([_, _, Value::List(_)]), _) => step == done,
        _ => false,
    };
    steps.len() == done.len() && steps.iter().zip(done).all(fits)
}

fn balances(argument: &Value, result: &Value) -> bool {
    let count = result.as_list().map(|balances| balances.len() as i64);
    list_of(result, int) && count == argument.get("accounts").and_then(Value::as_int)
}

fn range_transaction(steps: &Value, result: &Value) -> bool {
    transaction(steps, result, |read| list_or_nil(read) || list_of(read, row))
}

fn list_transaction(steps: &Value, result: &Value) -> bool {
    transaction(steps, result, list_or_nil)
}

fn list_or_nil(read: &Value) -> bool {
    read.is_nil() || list_of(read, int)
}

fn row(row: &Value) -> bool {
    matches!(row.as_list(), Some([Value::Int(_), elements]) if list_of(elements, int))
}

fn transaction(steps: &Value, result: &Value, read: fn(&Value) -> bool) -> bool {
    let (Some(steps), Some(done)) = (steps.as_list(), result.as_list()) else { return false };
    let fits = |(step, done): (&Value, &Value)| match (step.as_list(), done.as_list()) {
        (Some([start @ .., Value::Nil]), Some([same @ .., seen])) => start == same && read(seen),
        _ => step == done,
    };
    steps.len() == done.len() && steps.iter().zip(done).all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_are_documented_and_fit_their_shapes() {
        for shape in SHAPES {
            let Shape { name, request, reply, .. } = shape;
            let row = format!("| `{name}` | `{request}` | `{reply}` |").replace(" `` ", " ");
            assert!(
                include_str!("../../../harness/docs/client-protocol.md").contains(&row),
                "{row}"
            );
            let op = shape.example();
            let reply = if shape.reply.is_empty() { shape.request } else { shape.reply };
            assert_eq!(check_reply(&op, Some(parse(reply))), Ok(parse(reply)));
            assert_eq!(check_reply(&op, None).is_ok(), shape.reply.is_empty(), "{op:?}");
            assert!(check_reply(&op, Some("junk".into())).is_err(), "{op:?}");
        }
    }

    #[test]
    fn the_server_joins_the_results_of_logs_only() {
        let server = Some(Server { node: "n2", epoch: Some(5), leader: true });
        for (name, request, epoch) in [
            ("append", r#"["log-0",{"id":"a1"}]"#, Some(5)),
            ("put-leased", r#"["leased-0",{"lease_ms":3000}]"#, None),
        ] {
            let value = with_server(&Invocation::new(name, parse(request)), parse(request), server);
            assert_eq!(value.as_list().unwrap()[1].get("epoch").and_then(Value::as_int), epoch);
        }
    }

    #[test]
    fn common_client_bugs_are_rejected() {
        for (name, request, reply) in [
            ("read", r#"["k0",null]"#, "3"),
            ("read", r#"["k0",null]"#, r#"["k0","3"]"#),
            ("read", r#"["k0",null]"#, r#"["k1",3]"#),
            ("read", r#"["log-0",null]"#, r#"["log-0",["a1"]]"#),
            ("read", r#"["log-0",null]"#, r#"["log-0",{"values":[1]}]"#),
            ("write", r#"["k0",3]"#, r#"["k0",true]"#),
            ("append", r#"["log-0",{"id":"a1"}]"#, r#"["log-0",{"id":"a1","epoch":"1"}]"#),
            ("acquire", r#"["lock-0",null]"#, r#"["lock-0",7]"#),
            ("list-txn", r#"[["append",1,5],["r",1,null]]"#, r#"[["r",1,[5]]]"#),
            ("register-txn", r#"[["r",1,null]]"#, r#"[["r","1",5]]"#),
            ("bank-read", r#"{"accounts":3}"#, "[-5,5]"),
            ("watch", r#"["k0",{"after":4}]"#, r#"["k0",{"events":[]}]"#),
        ] {
            let op = Invocation::new(name, parse(request));
            assert!(check_reply(&op, Some(parse(reply))).is_err(), "{name} {reply}");
        }
    }
}
