//! Messages from workers and the executor to the interpreter thread.

use deposed_core::{ClientError, NemesisEvent, Thread};
use deposed_history::Value;

use super::{ExecutorEnd, Stamp};

/// A message to the interpreter. The queue needs no bound: each worker has at most one operation in
/// flight, and the executor waits for each of its events to be acknowledged.
#[derive(Debug)]
pub(super) enum Message {
    /// A worker's operation ended.
    Completed(Completion),
    /// A worker has started a client for the request with this ticket.
    ClientStarted { thread: Thread, ticket: u64 },
    /// The executor or the monitor wants an event recorded.
    Nemesis(NemesisEvent),
    /// The monitor has made its last observations.
    MonitorEnded,
    /// The executor has ended.
    ExecutorEnded(ExecutorEnd),
}

/// The result of dispatching an operation.
#[derive(Debug)]
pub(super) enum Reply {
    /// The client returned.
    Done(Result<Value, ClientError>),
    /// Connecting failed, so the operation definitely did not happen.
    NoClient(ClientError),
    /// The client panicked while performing it.
    Panicked(String),
}

/// The end of an operation.
#[derive(Debug)]
pub(super) struct Completion {
    pub(super) thread: Thread,
    /// The ticket of the request.
    pub(super) ticket: u64,
    /// Taken just after the client returned.
    pub(super) at: Stamp,
    pub(super) reply: Reply,
    /// The server that the reply names, as in [`deposed_history::Op::server`].
    pub(super) server: Value,
}
