//! The payloads of lock, lease and failover operations, and of the logs collected after a run.
//!
//! The value of a client operation is `[resource, payload]`:
//!
//! | f              | invocation                    | ok                                          |
//! |----------------|-------------------------------|---------------------------------------------|
//! | `acquire`      | nil                           | a [`Grant`]                                 |
//! | `renew`        | a [`Token`]                   | a [`Grant`]                                 |
//! | `release`      | a [`Token`]                   | the same                                    |
//! | `fenced-write` | a [`FencedWrite`]             | the same, or a [`Served`]                   |
//! | `append`       | `{"id", "value"}`             | a [`Served`] with that id                   |
//! | `read`         | nil                           | an [`Observation`]                          |
//!
//! A write rejected because of its token is a `fail` with the error [`STALE_TOKEN`].
//!
//! Each [`LogEvent`] is an `info` event of [`Process::Log`]. Collected logs follow the run in the
//! history, so the time at which an entry happened is a [`Stamp`] in its payload.

use crate::{History, Op, OpRef, OpType, Position, Process, Value, ValueRef};

/// An example value for each function, as JSON.
const SHAPES: &[(&str, &str)] = &[
    ("acquire", r#"["lock", null], answered by ["lock", {"token": 33, "lease_ms": 10000}]"#),
    ("renew", r#"["lock", {"token": 33}], answered by ["lock", {"token": 33, "lease_ms": 10000}]"#),
    ("release", r#"["lock", {"token": 33}]"#),
    ("fenced-write", r#"["file", {"token": 33, "id": "7-12", "value": 5}]"#),
    (
        "append",
        r#"["log", {"id": "7-12", "value": 5}], answered by ["log", {"id": "7-12", "node": "n2", "epoch": 5}]"#,
    ),
    ("read", r#"["file", null], answered by ["file", {"values": ["7-11", "7-12"]}]"#),
    (
        "resource-write",
        r#"{"resource": "file", "seq": 1, "token": 33, "id": "7-12", "accepted": true}"#,
    ),
    ("snapshot", r#"{"resource": "file", "applied": ["7-11", "7-12"]}"#),
    ("granted", r#"{"resource": "lock", "token": 33, "at_ns": 1000, "error_ns": 10}"#),
    ("expired", r#"{"resource": "lock", "token": 33, "at_ns": 1000, "error_ns": 10}"#),
    ("revoked", r#"{"resource": "lock", "token": 33, "at_ns": 1000, "error_ns": 10}"#),
    ("led", r#"{"node": "n1", "epoch": 5, "from_ns": 0, "to_ns": 1000, "error_ns": 10}"#),
];

/// Returns an example value for a fencing function, for error messages.
pub fn shape_of(f: &str) -> Option<&'static str> {
    SHAPES.iter().find(|(name, _)| *name == f).map(|(_, shape)| *shape)
}

/// The `error` of a write that the resource rejected because it had seen a newer token.
pub const STALE_TOKEN: &str = "stale-token";

/// A timestamp from another clock, converted to the run's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stamp {
    /// Nanoseconds since the start of the run.
    pub at_ns: u64,
    /// The maximum error in either direction, in nanoseconds.
    pub error_ns: u64,
}

impl Stamp {
    /// Returns the earliest possible true time.
    pub const fn earliest_ns(self) -> u64 {
        self.at_ns.saturating_sub(self.error_ns)
    }

    /// Returns the latest possible true time.
    pub const fn latest_ns(self) -> u64 {
        self.at_ns.saturating_add(self.error_ns)
    }
}

/// The result of an `acquire` or `renew`: `{"token": 33, "lease_ms": 10000, "valid_until_ns": …}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// The fencing token, greater than all before it.
    pub token: i64,
    /// The length of the lease on the grantor's clock. `None` means that the lock is held until
    /// released.
    pub lease_ms: Option<u64>,
    /// The time on the run's clock until which the client considers the lease valid, if it computes
    /// one.
    pub valid_until_ns: Option<u64>,
}

/// The argument of a `renew` and a `release`: `{"token": 33}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Token(
    /// The token of the grant.
    pub i64,
);

/// The argument of a `fenced-write`: `{"token": 33, "id": "7-12", "value": 5}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FencedWrite<'a> {
    /// The fencing token, if the client has one.
    pub token: Option<i64>,
    /// The unique id of the write, which retries keep.
    pub id: &'a str,
    /// The value written.
    pub value: Value,
    /// Whether the client had just checked its lease and considered it valid.
    pub believed_valid: bool,
}

/// The node that served an operation: `{"id": …, "node": "n2", "epoch": 5, "role": "leader"}`. It
/// shows that the node acted in that role between invocation and completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Served<'a> {
    /// The id of the write, for a write.
    pub id: Option<&'a str>,
    /// The node.
    pub node: &'a str,
    /// The node's term, generation or token, which is greater for each later leader.
    pub epoch: i64,
    /// Whether the node served as leader. True unless `role` says otherwise.
    pub leader: bool,
}

/// The writes that a `read` or [`LogEvent::Snapshot`] observed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen<'a> {
    /// The ids of all writes, in the order in which they took effect: `"values": ["7-12", …]`.
    Every(Vec<&'a str>),
    /// The id of the last write that took effect, or nil if none ever did: `"last": "7-12"`.
    Last(Option<&'a str>),
}

/// The result of a `read`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation<'a> {
    /// The writes observed.
    pub seen: Seen<'a>,
    /// The serving node, if the reply has both `node` and `epoch`.
    pub served: Option<Served<'a>>,
}

/// An event of [`Process::Log`]: an entry collected from the system's logs, or a phase marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogEvent<'a> {
    /// `final-phase`: all faults are healed and the store has had time to recover. Reads invoked
    /// after this event are *final reads*. Unlike the other events, it is recorded as it happens.
    FinalPhase,
    /// `resource-write`: a write reached a resource. A resource that logs any write must log them
    /// all.
    Write {
        /// The resource.
        resource: &'a str,
        /// The sequence number within the resource.
        seq: u64,
        /// The token. If absent, the token that the client sent with this id is used.
        token: Option<i64>,
        /// The id of the write.
        id: Option<&'a str>,
        /// The value written.
        value: Value,
        /// Whether it took effect, or was refused.
        accepted: bool,
        /// The time of the write.
        at: Option<Stamp>,
    },
    /// `snapshot`: the contents of one replica of a resource after recovery.
    Snapshot {
        /// The resource.
        resource: &'a str,
        /// The replica, if there are several.
        node: Option<&'a str>,
        /// The replica's epoch. Only snapshots of the greatest epoch count.
        epoch: Option<i64>,
        /// The writes in it, in the field `applied` or `last`.
        seen: Seen<'a>,
        /// The stored value.
        value: Value,
    },
    /// `granted`: the service granted or renewed a token. If one grant of a token is logged, all
    /// must be.
    Granted {
        /// The resource.
        resource: &'a str,
        /// The token.
        token: i64,
        /// The time of the grant.
        at: Option<Stamp>,
    },
    /// `expired` or `revoked`: the service ended a grant.
    Ended {
        /// The resource.
        resource: &'a str,
        /// The token.
        token: i64,
        /// Whether the grant was revoked rather than expired.
        revoked: bool,
        /// The time at which it ended.
        at: Option<Stamp>,
    },
    /// `led`: a period in which a node considered itself the leader.
    LeaderPeriod {
        /// The node.
        node: &'a str,
        /// The node's epoch.
        epoch: i64,
        /// The start, in nanoseconds since the run began.
        from_ns: u64,
        /// The end, in nanoseconds since the run began.
        to_ns: u64,
        /// The maximum error of both times, in nanoseconds.
        error_ns: u64,
    },
}

/// Returns the position of the first [`LogEvent::FinalPhase`] event, if there is one.
pub fn final_phase(history: &History) -> Option<Position> {
    history
        .ops()
        .find(|op| op.process() == Process::Log && op.f() == "final-phase")
        .map(OpRef::position)
}

/// Collects the pairs of a map.
#[derive(Debug, Default)]
struct Pairs(Vec<(Value, Value)>);

impl Pairs {
    fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.push((key.into(), value.into()));
        self
    }

    /// Leaves the pair out if there is no value.
    fn with_any<V: Into<Value>>(self, key: &str, value: Option<V>) -> Self {
        match value {
            Some(value) => self.with(key, value),
            None => self,
        }
    }

    fn with_ns(self, key: &str, ns: u64) -> Self {
        self.with(key, i64::try_from(ns).unwrap_or(i64::MAX))
    }

    fn with_stamp(self, at: Option<Stamp>) -> Self {
        match at {
            Some(at) => self.with_ns("at_ns", at.at_ns).with_ns("error_ns", at.error_ns),
            None => self,
        }
    }

    fn with_seen(self, seen: &Seen<'_>) -> Self {
        match seen {
            Seen::Every(ids) => {
                self.with("applied", ids.iter().map(|&id| id.into()).collect::<Vec<Value>>())
            }
            Seen::Last(id) => self.with("last", *id),
        }
    }

    fn map(self) -> Value {
        Value::Map(self.0)
    }
}

/// The fields of a map.
#[derive(Clone, Copy)]
struct Fields<'h>(crate::MapRef<'h>);

impl<'h> Fields<'h> {
    fn of(value: ValueRef<'h>) -> Option<Self> {
        value.as_map().map(Self)
    }

    fn int(self, key: &str) -> Option<i64> {
        self.0.get(key)?.as_int()
    }

    fn natural(self, key: &str) -> Option<u64> {
        self.int(key).and_then(|n| u64::try_from(n).ok())
    }

    /// Reads an optional field. The outer `None` means that it has the wrong type.
    fn any<T>(self, key: &str, read: impl Fn(Self, &str) -> Option<T>) -> Option<Option<T>> {
        match self.0.get(key) {
            None | Some(ValueRef::Nil) => Some(None),
            Some(_) => read(self, key).map(Some),
        }
    }

    fn text(self, key: &str) -> Option<&'h str> {
        self.0.get(key)?.as_str()
    }

    fn value(self, key: &str) -> Value {
        self.0.get(key).map_or(Value::Nil, ValueRef::to_value)
    }

    fn is_true(self, key: &str) -> bool {
        matches!(self.0.get(key), Some(ValueRef::Bool(true)))
    }

    fn stamp(self) -> Option<Stamp> {
        let at_ns = self.natural("at_ns")?;
        Some(Stamp { at_ns, error_ns: self.natural("error_ns").unwrap_or(0) })
    }

    fn seen(self, every: &str) -> Option<Seen<'h>> {
        if let Some(ids) = self.0.get(every).and_then(ValueRef::as_list) {
            return ids.iter().map(ValueRef::as_str).collect::<Option<_>>().map(Seen::Every);
        }
        match self.0.get("last")? {
            ValueRef::Nil => Some(Seen::Last(None)),
            id => id.as_str().map(|id| Seen::Last(Some(id))),
        }
    }
}

impl Grant {
    /// Decodes the payload. Returns `None` if it has the wrong shape.
    pub fn parse(value: ValueRef<'_>) -> Option<Self> {
        let fields = Fields::of(value)?;
        Some(Self {
            token: fields.int("token")?,
            lease_ms: fields.any("lease_ms", Fields::natural)?,
            valid_until_ns: fields.any("valid_until_ns", Fields::natural)?,
        })
    }
}

impl Token {
    /// Decodes the payload. Returns `None` if it has the wrong shape.
    pub fn parse(value: ValueRef<'_>) -> Option<Self> {
        Fields::of(value)?.int("token").map(Self)
    }
}

impl<'h> FencedWrite<'h> {
    /// Decodes the payload. Returns `None` if it has the wrong shape.
    pub fn parse(value: ValueRef<'h>) -> Option<Self> {
        let fields = Fields::of(value)?;
        Some(Self {
            token: fields.any("token", Fields::int)?,
            id: fields.text("id")?,
            value: fields.value("value"),
            believed_valid: fields.is_true("believed_valid"),
        })
    }
}

impl<'h> Served<'h> {
    /// Decodes the payload. Returns `None` if it has the wrong shape.
    pub fn parse(value: ValueRef<'h>) -> Option<Self> {
        let fields = Fields::of(value)?;
        Some(Self {
            id: fields.text("id"),
            node: fields.text("node")?,
            epoch: fields.int("epoch")?,
            leader: fields.text("role").is_none_or(|role| role == "leader"),
        })
    }
}

impl<'h> Observation<'h> {
    /// Decodes the payload. Returns `None` if it has the wrong shape.
    pub fn parse(value: ValueRef<'h>) -> Option<Self> {
        let seen = Fields::of(value)?.seen("values")?;
        Some(Self { seen, served: Served::parse(value) })
    }
}

impl<'h> LogEvent<'h> {
    /// Encodes the event as a history op.
    pub fn to_op(&self) -> Op {
        let pairs = Pairs::default();
        let (f, pairs) = match self {
            Self::FinalPhase => ("final-phase", pairs),
            Self::Write { resource, seq, token, id, value, accepted, at } => (
                "resource-write",
                pairs
                    .with("resource", *resource)
                    .with("seq", *seq as i64)
                    .with("token", *token)
                    .with("id", *id)
                    .with("value", value.clone())
                    .with("accepted", *accepted)
                    .with_stamp(*at),
            ),
            Self::Snapshot { resource, node, epoch, seen, value } => (
                "snapshot",
                pairs
                    .with("resource", *resource)
                    .with_any("node", *node)
                    .with_any("epoch", *epoch)
                    .with_seen(seen)
                    .with("value", value.clone()),
            ),
            Self::Granted { resource, token, at } => {
                ("granted", pairs.with("resource", *resource).with("token", *token).with_stamp(*at))
            }
            Self::Ended { resource, token, revoked, at } => (
                if *revoked { "revoked" } else { "expired" },
                pairs.with("resource", *resource).with("token", *token).with_stamp(*at),
            ),
            Self::LeaderPeriod { node, epoch, from_ns, to_ns, error_ns } => (
                "led",
                pairs
                    .with("node", *node)
                    .with("epoch", *epoch)
                    .with_ns("from_ns", *from_ns)
                    .with_ns("to_ns", *to_ns)
                    .with_ns("error_ns", *error_ns),
            ),
        };
        Op::new(OpType::Info, Process::Log, f, pairs.map())
    }

    /// Decodes an op. Returns `None` if it is not a well-formed log event.
    pub fn parse(op: OpRef<'h>) -> Option<Self> {
        if op.process() != Process::Log {
            return None;
        }
        if op.f() == "final-phase" {
            return Some(Self::FinalPhase);
        }
        let fields = Fields::of(op.value())?;
        Some(match op.f() {
            "resource-write" => Self::Write {
                resource: fields.text("resource")?,
                seq: fields.natural("seq")?,
                token: fields.any("token", Fields::int)?,
                id: fields.any("id", Fields::text)?,
                value: fields.value("value"),
                accepted: match fields.0.get("accepted")? {
                    ValueRef::Bool(accepted) => accepted,
                    _ => return None,
                },
                at: fields.stamp(),
            },
            "snapshot" => Self::Snapshot {
                resource: fields.text("resource")?,
                node: fields.text("node"),
                epoch: fields.int("epoch"),
                seen: fields.seen("applied")?,
                value: fields.value("value"),
            },
            "granted" => Self::Granted {
                resource: fields.text("resource")?,
                token: fields.int("token")?,
                at: fields.stamp(),
            },
            f @ ("expired" | "revoked") => Self::Ended {
                resource: fields.text("resource")?,
                token: fields.int("token")?,
                revoked: f == "revoked",
                at: fields.stamp(),
            },
            "led" => Self::LeaderPeriod {
                node: fields.text("node")?,
                epoch: fields.int("epoch")?,
                from_ns: fields.natural("from_ns")?,
                to_ns: fields.natural("to_ns")?,
                error_ns: fields.natural("error_ns").unwrap_or(0),
            },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Header, jsonl, read_str};

    fn events() -> Vec<LogEvent<'static>> {
        let at = Some(Stamp { at_ns: 5_000, error_ns: 20 });
        vec![
            LogEvent::FinalPhase,
            LogEvent::Write {
                resource: "volume",
                seq: 1,
                token: Some(33),
                id: Some("7-12"),
                value: Value::Int(5),
                accepted: true,
                at,
            },
            LogEvent::Write {
                resource: "mail",
                seq: 2,
                token: None,
                id: None,
                value: Value::Nil,
                accepted: false,
                at: None,
            },
            LogEvent::Snapshot {
                resource: "volume",
                node: Some("n1"),
                epoch: Some(6),
                seen: Seen::Every(vec!["7-12", "7-13"]),
                value: Value::Int(5),
            },
            LogEvent::Snapshot {
                resource: "volume",
                node: None,
                epoch: None,
                seen: Seen::Last(None),
                value: Value::Nil,
            },
            LogEvent::Granted { resource: "volume", token: 33, at },
            LogEvent::Ended { resource: "volume", token: 33, revoked: false, at },
            LogEvent::Ended { resource: "volume", token: 33, revoked: true, at: None },
            LogEvent::LeaderPeriod { node: "n1", epoch: 5, from_ns: 0, to_ns: 40, error_ns: 2 },
        ]
    }

    #[test]
    fn log_events_survive_a_history_and_a_file() {
        let events = events();
        let ops = (0..).zip(&events).map(|(index, event)| Op { index, ..event.to_op() });
        let ops: Vec<Op> = ops.collect();
        let history = History::from_ops(Header::default(), &ops);
        let read: Vec<LogEvent<'_>> = history.ops().filter_map(LogEvent::parse).collect();
        assert_eq!(read, events);
        assert!(history.calls().is_empty());

        let mut bytes = Vec::new();
        jsonl::write(&mut bytes, &history).unwrap();
        let loaded = read_str(std::str::from_utf8(&bytes).unwrap()).unwrap();
        let read: Vec<LogEvent<'_>> = loaded.history.ops().filter_map(LogEvent::parse).collect();
        assert_eq!(read, events);
    }

    /// Returns the JSON form of [`samples`], with a token after the grants.
    fn payloads() -> Vec<Value> {
        let values = [
            json!({"token": 33, "lease_ms": 10_000, "valid_until_ns": 7}),
            json!({"token": 34}),
            json!({"token": 33}),
            json!({"token": 33, "id": "a", "value": 1, "believed_valid": true}),
            json!({"token": null, "id": "a", "value": 1}),
            json!({"id": "a", "node": "n2", "epoch": 5}),
            json!({"values": ["a", "b"], "node": "n2", "epoch": 5, "role": "follower"}),
            json!({"last": "b"}),
        ];
        values.map(Value::from).into()
    }

    type Samples = (
        [Grant; 2],
        FencedWrite<'static>,
        FencedWrite<'static>,
        Served<'static>,
        [Observation<'static>; 2],
    );

    fn samples() -> Samples {
        let grants = [
            Grant { token: 33, lease_ms: Some(10_000), valid_until_ns: Some(7) },
            Grant { token: 34, lease_ms: None, valid_until_ns: None },
        ];
        let write =
            FencedWrite { token: Some(33), id: "a", value: Value::Int(1), believed_valid: true };
        let bare = FencedWrite { token: None, believed_valid: false, ..write.clone() };
        let leader = Served { id: Some("a"), node: "n2", epoch: 5, leader: true };
        let follower = Served { id: None, leader: false, ..leader };
        let reads = [
            Observation { seen: Seen::Every(vec!["a", "b"]), served: Some(follower) },
            Observation { seen: Seen::Last(Some("b")), served: None },
        ];
        (grants, write, bare, leader, reads)
    }

    #[test]
    fn payloads_are_decoded() {
        let (grants, write, bare, leader, reads) = samples();
        let op = |value| Op::new(OpType::Invoke, Process::Client(0), "x", value);
        let ops: Vec<Op> = payloads().into_iter().map(op).collect();
        let history = History::from_ops(Header::default(), &ops);
        let value = |at| history.op(Position::new(at)).value();
        assert_eq!([0, 1].map(|at| Grant::parse(value(at))), grants.map(Some));
        assert_eq!(Token::parse(value(2)), Some(Token(33)));
        assert_eq!(FencedWrite::parse(value(3)), Some(write));
        assert_eq!(FencedWrite::parse(value(4)), Some(bare));
        assert_eq!(Served::parse(value(5)), Some(leader));
        assert_eq!([6, 7].map(|at| Observation::parse(value(at))), reads.map(Some));
    }

    #[test]
    fn other_events_are_not_log_events() {
        let mut ops: Vec<Op> = events().iter().map(LogEvent::to_op).collect();
        for op in &mut ops {
            op.process = Process::Nemesis;
        }
        ops.push(Op::new(OpType::Info, Process::Log, "led", Value::Map(vec![])));
        ops.push(Op::new(OpType::Info, Process::Log, "rained", Value::Map(vec![])));
        ops.push(Op::new(OpType::Info, Process::Log, "granted", Value::Nil));
        let history = History::from_ops(Header::default(), &ops);
        assert_eq!(history.ops().filter_map(LogEvent::parse).count(), 0);
    }
}
