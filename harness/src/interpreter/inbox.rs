//! Messages from workers and lanes to the interpreter thread.

use deposed_core::{FaultError, NemesisEvent};

use super::worker::Completion;

/// A message to the interpreter. The queue needs no bound: each worker has at most one operation in
/// flight, and a lane waits for each of its events to be acknowledged.
#[derive(Debug)]
pub(super) enum Message {
    /// A worker's operation ended.
    Completed(Completion),
    /// A lane wants an event recorded.
    Nemesis(NemesisEvent),
    /// The recovery step finished. The outer error is a panic.
    Recovered(Result<Result<(), String>, String>),
    /// A lane ended. The outer error is a panic.
    LaneEnded { lane: usize, result: Result<Result<(), FaultError>, String> },
}
