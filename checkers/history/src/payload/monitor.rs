//! The encoding of what the harness observes by polling: `info` events of [`Process::Nemesis`].

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Op, OpRef, OpType, Process, Value};

pub(super) fn event(f: &str, value: impl Serialize) -> Op {
    Op::new(OpType::Info, Process::Nemesis, f, serde_json::json!(value).into())
}

/// The payload of an event, if it has the function `f` and the right shape.
pub(super) fn payload<T: DeserializeOwned>(op: OpRef<'_>, f: &str) -> Option<T> {
    (op.process() == Process::Nemesis && op.f() == f).then(|| decode(&op.value().to_value()))?
}

/// Converts a value to a type with the same form in JSON.
pub(super) fn decode<T: DeserializeOwned>(value: &Value) -> Option<T> {
    serde_json::from_value(serde_json::to_value(value).ok()?).ok()
}
