//! The encoding of what the harness observes by polling: `info` events of [`Process::Nemesis`].

use serde::Serialize;

use crate::{Op, OpRef, OpType, Process, ValueRef};

pub(super) fn event(f: &str, value: impl Serialize) -> Op {
    Op::new(OpType::Info, Process::Nemesis, f, serde_json::json!(value).into())
}

pub(super) fn payload<'h>(op: OpRef<'h>, f: &str) -> Option<ValueRef<'h>> {
    (op.process() == Process::Nemesis && op.f() == f).then(|| op.value())
}

pub(super) fn unsigned(value: ValueRef<'_>) -> Option<u64> {
    value.as_int()?.try_into().ok()
}
