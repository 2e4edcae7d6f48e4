//! An operation: an invocation paired with its completion.

use crate::Position;

/// The outcome of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The operation took effect.
    Ok,
    /// The operation did not take effect.
    Fail,
    /// The operation is indeterminate: it completed with `info`, or never completed.
    Info,
}

/// One client operation, as the positions of its invocation and completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call {
    invocation: Position,
    completion: Option<Position>,
    outcome: Outcome,
}

impl Call {
    /// An operation without a completion.
    pub const fn open(invocation: Position) -> Self {
        Self { invocation, completion: None, outcome: Outcome::Info }
    }

    /// A completed operation.
    pub const fn completed(invocation: Position, completion: Position, outcome: Outcome) -> Self {
        Self { invocation, completion: Some(completion), outcome }
    }

    /// The position of the invocation.
    #[inline]
    pub const fn invocation(self) -> Position {
        self.invocation
    }

    /// The position of the completion, if there is one.
    #[inline]
    pub const fn completion(self) -> Option<Position> {
        self.completion
    }

    /// The position of the completion, if the operation succeeded.
    #[inline]
    pub fn acknowledgement(self) -> Option<Position> {
        self.completion().filter(|_| self.outcome() == Outcome::Ok)
    }

    /// The position of the completion, or of the invocation if there is none.
    #[inline]
    pub fn last_event(self) -> Position {
        self.completion().unwrap_or(self.invocation)
    }

    /// The outcome; [`Outcome::Info`] if there is no completion.
    #[inline]
    pub const fn outcome(self) -> Outcome {
        self.outcome
    }
}
