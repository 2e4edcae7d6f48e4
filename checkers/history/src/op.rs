//! One event of a history: an invocation or a completion.

use std::sync::Arc;

use strum::{Display, EnumString, IntoStaticStr};

use crate::{ClientId, Value};

/// The type of an event.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Display, EnumString, IntoStaticStr,
)]
#[strum(serialize_all = "lowercase")]
pub enum OpType {
    /// A process is about to perform an operation.
    Invoke,
    /// The operation happened, between its invocation and now.
    Ok,
    /// The operation certainly did not happen, and never will.
    Fail,
    /// The outcome is unknown: the operation may take effect once, at any time after its
    /// invocation, or never.
    Info,
}

impl OpType {
    /// The word used in every format: `invoke`, `ok`, `fail`, `info`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A logical thread that performs one operation at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Display)]
#[strum(serialize_all = "lowercase")]
pub enum Process {
    /// A client. After an indeterminate operation, its worker continues as `id + concurrency`.
    #[strum(transparent)]
    Client(u32),
    /// The fault injector.
    Nemesis,
    /// The source of observations that are not client operations, such as a
    /// [`LogEvent`](crate::LogEvent).
    Log,
}

impl Process {
    /// The client's number, if it is one.
    pub const fn client_id(self) -> Option<ClientId> {
        match self {
            Self::Client(id) => Some(ClientId(id)),
            Self::Nemesis | Self::Log => None,
        }
    }
}

/// An owned event.
#[derive(Debug, Clone, PartialEq)]
pub struct Op {
    /// Position in the history it was recorded in, from 0.
    pub index: u64,
    /// Nanoseconds of the controller's monotonic clock since the start of the run. Stamped by the
    /// worker just before (invocation) or just after (completion) the client call.
    pub time: u64,
    /// Wall-clock time in nanoseconds since the Unix epoch, for correlation with node logs.
    /// Checkers do not use it.
    pub wall: Option<i64>,
    /// Invocation or completion.
    pub kind: OpType,
    /// The process that performed the operation.
    pub process: Process,
    /// The function name: `read`, `write`, `cas`, ...
    pub f: Arc<str>,
    /// The argument of an invocation, or the result of a completion.
    pub value: Value,
    /// The reason for a `fail` or `info`, or `Nil`.
    ///
    /// A `fail` with the error [`PRECONDITION`] is also an observation: the store evaluated the
    /// comparison between invocation and completion and found it false.
    pub error: Value,
    /// The node the client was talking to.
    pub node: Option<Arc<str>>,
    /// The [`Server`](crate::Server) that the reply names, or `Nil`.
    pub server: Value,
}

/// The `error` of a `fail` whose comparison was evaluated and found false.
pub const PRECONDITION: &str = "precondition";

/// The beginning of the `error` of a dequeue whose result is unknown and was never acknowledged. It
/// is a `fail` because it removed nothing, but it may have received an element.
pub const UNACKNOWLEDGED: &str = "unacknowledged: ";

impl Op {
    /// An event with index and time 0 and no optional fields.
    pub fn new(kind: OpType, process: Process, f: &str, value: Value) -> Self {
        Self {
            index: 0,
            time: 0,
            wall: None,
            kind,
            process,
            f: f.into(),
            value,
            error: Value::Nil,
            node: None,
            server: Value::Nil,
        }
    }
}
