//! The liveness of services, which the harness polls.
//!
//! A change is an `info` event of [`Process::Nemesis`] with the function `service` and the value
//! `{"node": "n1", "service": "db", "running": false, "within_ns": 1000}`. It lags reality by up to
//! one polling round.

use serde::Serialize;

use crate::{Op, OpRef, OpType, Process, ValueRef};

const SERVICE: &str = "service";

/// A service was found stopped, or running again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServiceChange {
    /// The node's name.
    pub node: String,
    /// The service's name.
    pub service: String,
    /// Whether the service now has any process.
    pub running: bool,
    /// The change happened at most this many nanoseconds before the event.
    pub within_ns: u64,
}

impl ServiceChange {
    /// Creates the event that records this change.
    pub fn to_op(&self) -> Op {
        event(SERVICE, self)
    }

    /// Decodes an event, or returns `None` if it is of another kind.
    pub fn parse(op: OpRef<'_>) -> Option<Self> {
        let map = payload(op, SERVICE)?.as_map()?;
        Some(Self {
            node: map.get("node")?.as_str()?.to_owned(),
            service: map.get("service")?.as_str()?.to_owned(),
            running: matches!(map.get("running")?, ValueRef::Bool(true)),
            within_ns: unsigned(map.get("within_ns")?)?,
        })
    }
}

pub(super) fn event(f: &str, value: impl Serialize) -> Op {
    Op::new(OpType::Info, Process::Nemesis, f, serde_json::json!(value).into())
}

pub(super) fn payload<'h>(op: OpRef<'h>, f: &str) -> Option<ValueRef<'h>> {
    (op.process() == Process::Nemesis && op.f() == f).then(|| op.value())
}

pub(super) fn unsigned(value: ValueRef<'_>) -> Option<u64> {
    value.as_int()?.try_into().ok()
}
