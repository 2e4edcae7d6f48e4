//! The agent's error type, which is sent to the controller.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The result of an agent operation.
pub type Result<T> = std::result::Result<T, AgentError>;

/// A failed action on the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{attempted}: {reason}")]
pub struct AgentError {
    /// The action, such as `stop pid 71`.
    pub attempted: String,
    /// The cause, with a suggested fix if one is known.
    pub reason: String,
}

impl AgentError {
    /// Creates an error from an action and its cause.
    pub fn new(attempted: impl Into<String>, reason: impl fmt::Display) -> Self {
        Self { attempted: attempted.into(), reason: reason.to_string() }
    }

    /// Returns a function for `map_err` that reports a failure to `verb` the file at `path`.
    pub(crate) fn at<E: fmt::Display>(verb: &str, path: &Path) -> impl Fn(E) -> Self {
        move |reason| Self::new(format!("{verb} {}", path.display()), reason)
    }
}
