//! A builder for small test histories. Times are in milliseconds.

use crate::{Analysis, Budget, Checker, Fencing, Guarantees};
use deposed_history::fencing::{
    FencedWrite, Grant, LogEvent, Observation, STALE_TOKEN, Seen, Served, Stamp, Token,
};
use deposed_history::{Header, History, Op, OpType, Process, Value};

use super::simulated::Payload as _;

pub(crate) const R: &str = "r";

pub(crate) const MS: u64 = 1_000_000;

#[derive(Default)]
pub(crate) struct Script {
    events: Vec<Op>,
    logs: Vec<Op>,
    resource: Option<&'static str>,
}

/// Returns a timestamp without error.
pub(crate) fn at(ms: u64) -> Option<Stamp> {
    Some(Stamp { at_ns: ms * MS, error_ns: 0 })
}

pub(crate) fn lease(token: i64, lease_ms: u64) -> Grant {
    Grant { token, lease_ms: Some(lease_ms), valid_until_ns: None }
}

pub(crate) fn lock(token: i64) -> Grant {
    Grant { token, lease_ms: None, valid_until_ns: None }
}

pub(crate) fn leader(node: &'static str, epoch: i64) -> Served<'static> {
    Served { id: None, node, epoch, leader: true }
}

impl Script {
    /// Adds an operation with the given invocation and completion times.
    pub(crate) fn call(
        mut self,
        process: u32,
        times: (u64, u64),
        f: &str,
        kind: OpType,
        request: Value,
        reply: Value,
    ) -> Self {
        for (time, kind, value) in [(times.0, OpType::Invoke, request), (times.1, kind, reply)] {
            let error = if kind == OpType::Fail { Value::str(STALE_TOKEN) } else { Value::Nil };
            let op = Op::new(
                kind,
                Process::Client(process),
                f,
                Value::pair(self.resource.unwrap_or(R), value),
            );
            self.events.push(Op { time: time * MS, error, ..op });
        }
        self
    }

    /// Directs the following operations at another resource.
    pub(crate) fn on(self, resource: &'static str) -> Self {
        Self { resource: Some(resource), ..self }
    }

    pub(crate) fn final_phase(mut self, ms: u64) -> Self {
        self.events.push(Op { time: ms * MS, ..LogEvent::FinalPhase.to_op() });
        self
    }

    pub(crate) fn acquire(self, process: u32, times: (u64, u64), grant: Grant) -> Self {
        self.call(process, times, "acquire", OpType::Ok, Value::Nil, grant.to_value())
    }

    /// An acquire of unknown outcome.
    pub(crate) fn indeterminate_acquire(self, process: u32, times: (u64, u64)) -> Self {
        self.call(process, times, "acquire", OpType::Info, Value::Nil, Value::Nil)
    }

    pub(crate) fn renew(self, process: u32, times: (u64, u64), grant: Grant) -> Self {
        let request = Token(grant.token).to_value();
        self.call(process, times, "renew", OpType::Ok, request, grant.to_value())
    }

    pub(crate) fn release(self, process: u32, times: (u64, u64), token: i64, kind: OpType) -> Self {
        let value = Token(token).to_value();
        self.call(process, times, "release", kind, value.clone(), value)
    }

    pub(crate) fn write(
        self,
        process: u32,
        times: (u64, u64),
        token: i64,
        id: &str,
        kind: OpType,
    ) -> Self {
        let write =
            FencedWrite { token: Some(token), id, value: Value::Int(1), believed_valid: false };
        self.call(process, times, "fenced-write", kind, write.to_value(), write.to_value())
    }

    /// Adds a write whose client considers its lease valid.
    pub(crate) fn trusting_write(self, process: u32, times: (u64, u64), token: i64) -> Self {
        let write =
            FencedWrite { token: Some(token), id: "w", value: Value::Int(1), believed_valid: true };
        self.call(process, times, "fenced-write", OpType::Ok, write.to_value(), write.to_value())
    }

    pub(crate) fn append(
        self,
        process: u32,
        times: (u64, u64),
        id: &str,
        served: Served<'static>,
    ) -> Self {
        let request = Value::Map(vec![("id".into(), id.into()), ("value".into(), 1.into())]);
        let served = Served { id: Some(id), ..served };
        self.call(process, times, "append", OpType::Ok, request, served.to_value())
    }

    pub(crate) fn read(
        self,
        process: u32,
        times: (u64, u64),
        seen: Seen<'_>,
        served: Option<Served<'static>>,
    ) -> Self {
        let value = Observation { seen, served }.to_value();
        self.call(process, times, "read", OpType::Ok, Value::Nil, value)
    }

    pub(crate) fn log(mut self, event: &LogEvent<'_>) -> Self {
        self.logs.push(event.to_op());
        self
    }

    /// A line of the resource's log.
    pub(crate) fn line(self, ms: u64, seq: u64, token: i64, id: &str, accepted: bool) -> Self {
        self.log(&LogEvent::Write {
            resource: R,
            seq,
            token: Some(token),
            id: Some(id),
            value: Value::Int(1),
            accepted,
            at: at(ms),
        })
    }

    pub(crate) fn snapshot(self, epoch: i64, seen: Seen<'_>) -> Self {
        let epoch = Some(epoch);
        self.log(&LogEvent::Snapshot { resource: R, node: None, epoch, seen, value: Value::Nil })
    }

    pub(crate) fn history(mut self) -> History {
        self.events.sort_by_key(|op| op.time);
        let end = self.events.last().map_or(0, |op| op.time);
        self.events.extend(self.logs.into_iter().map(|op| Op { time: end, ..op }));
        for (index, op) in (0..).zip(&mut self.events) {
            op.index = index;
        }
        History::from_ops(Header::default(), &self.events)
    }

    pub(crate) fn check(self, guarantees: Guarantees) -> Analysis {
        Fencing::new(&guarantees).check(&self.history(), &Budget::unlimited())
    }
}

/// Returns the distinct names of the violations, sorted.
pub(crate) fn names(analysis: &Analysis) -> Vec<&str> {
    let mut names: Vec<&str> = analysis.anomalies.iter().map(|a| a.kind.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Returns the names of the permitted anomalies.
pub(crate) fn permitted(analysis: &Analysis) -> Vec<&str> {
    analysis.figures.permitted.keys().map(crate::AnomalyKind::as_str).collect()
}
