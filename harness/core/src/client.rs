//! The [`Client`] trait: one connection to the system under test, one operation at a time.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_history::{Server, Value};

use crate::Node;

/// An operation for a client to perform.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Invocation {
    /// The operation's name in the client protocol: `read`, `cas`, `set-add`, ...
    pub name: Arc<str>,
    /// The function recorded in the history. It differs from `name` where Jepsen's vocabulary is
    /// ambiguous to a client: `set-add` and `counter-add` are both recorded as `add`.
    pub f: Arc<str>,
    /// The argument. Keyed operations take `[key, argument]`.
    pub value: Value,
    /// If this operation succeeds, the client must then act like a stopped process until its next
    /// operation: no heartbeats or other background activity.
    pub then_suspend: bool,
    /// After this operation the client ends without a word to the store, and a new process takes its place.
    pub then_crash: bool,
    /// The operation only holds the value that it returns, until the same client gets an
    /// [`Invocation::ACK`] of it. That is sent before the client's next operation, and so only if
    /// the result was recorded. An operation with an unknown result is thus recorded as `fail`.
    pub then_ack: bool,
    /// The number of bytes by which a [text value](crate::text_value) is padded.
    pub padding: usize,
    /// The time for which to wait for an answer, if that is to be longer than usual.
    pub patience: Option<Duration>,
    /// Whether it is to show what each node holds. A client that reads from replicas then asks its own node, even a primary.
    pub is_read_back: bool,
}

impl Invocation {
    /// The name of the operation that acknowledges a value. It is not recorded in the history.
    pub const ACK: &'static str = "ack";

    /// Creates an invocation that is recorded under its own name.
    pub fn new(name: impl Into<Arc<str>>, value: Value) -> Self {
        let name = name.into();
        Self { f: name.clone(), name, value, ..Self::default() }
    }

    /// Sets the function recorded in the history.
    pub fn recorded_as(self, f: &str) -> Self {
        Self { f: f.into(), ..self }
    }
}

/// The ways an operation can end without a result.
///
/// There are deliberately no `From` conversions: a client must classify each failure, and anything
/// doubtful is `Indefinite`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The operation may have taken effect, or may yet. It is recorded as `info`; the client is
    /// closed and its process number is retired.
    #[error("{0}")]
    Indefinite(String),
    /// The operation did not take effect and never will. It is recorded as `fail`.
    #[error("{0}")]
    Definite(String),
    /// The store evaluated the operation's condition and found it false. It is recorded as `fail`
    /// with the error `precondition`, which checkers treat as an observation.
    #[error("precondition")]
    Precondition,
    /// The client is broken, for example because its reply has the wrong shape. The operation is
    /// recorded as `info` and the run stops. This says nothing about the store.
    #[error("client protocol error: {0}")]
    Protocol(String),
    /// The reply has a value of the wrong shape. If the operation has returned data earlier in the run, this is
    /// what the store answered, and is recorded as `garbled`. Otherwise it counts as [`Protocol`](Self::Protocol).
    #[error("client protocol error: {reason}")]
    WrongShape {
        /// The value, as JSON.
        value: String,
        /// The request, the reply and the shape that was expected.
        reason: String,
    },
}

/// One connection to one node.
#[async_trait]
pub trait Client: Send {
    /// Performs an operation and returns its completed value: `["k", 5]` for a read of
    /// `["k", nil]`, or the argument itself if the operation has no result.
    ///
    /// # Errors
    /// [`ClientError::Definite`] only if the operation certainly had no effect and never will, and
    /// [`ClientError::Indefinite`] in any doubt.
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError>;

    /// Returns the node that served the last operation, if that succeeded and the store says so.
    /// This shows two primaries at once, and which of them took the writes after a failover.
    fn server(&self) -> Option<Server<'_>> {
        None
    }

    /// Whether it is a session of a program that outlives it, so that its successor starts at once.
    fn is_session(&self) -> bool {
        false
    }

    /// Closes the connection. A client may also be dropped without being closed.
    async fn close(&mut self) {}
}

/// A factory of clients for all nodes of a cluster.
#[async_trait]
pub trait ClientFactory: Send + Sync {
    /// Connects a new client for a logical process. Must not change the data under test.
    ///
    /// # Errors
    /// If the node cannot be reached or refuses the client. [`ClientError::Protocol`] if the client
    /// itself is broken.
    async fn connect(&self, node: &Node, process: u32) -> Result<Box<dyn Client>, ClientError>;

    /// Connects a client for one of the [isolated threads](crate::Generators::isolated_threads). It may wait until
    /// the thread's last client has been dropped.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect).
    async fn connect_isolated(
        &self,
        node: &Node,
        process: u32,
        _thread: usize,
    ) -> Result<Box<dyn Client>, ClientError> {
        self.connect(node, process).await
    }
}
