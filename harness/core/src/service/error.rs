//! Errors in deploying and controlling a system.

use crate::{Command, Remote, RemoteError};

/// A failure to deploy, control or remove a system.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SystemError {
    /// A node could not be reached, or a command on it failed.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// A service exited or did not become ready in time.
    #[error("{service} on {node} is not ready: {reason}")]
    NotReady {
        /// The name of the service.
        service: String,
        /// The name of the node.
        node: String,
        /// The result of the last check and the end of the service's log.
        reason: String,
    },
    /// The system cannot run on a node as it is, for example because a port is taken.
    #[error("{node}: {reason}")]
    Refused {
        /// The name of the node.
        node: String,
        /// The problem and how to fix it.
        reason: String,
    },
    /// The system lacks a capability that the run needs.
    #[error("{0}")]
    Unsupported(String),
}

impl SystemError {
    /// Builds [`SystemError::Refused`] for the node of `remote`.
    pub fn refused(remote: &dyn Remote, reason: impl Into<String>) -> Self {
        Self::Refused { node: remote.node().name.to_string(), reason: reason.into() }
    }
}

/// Runs a script that must succeed, and returns its output. Errors show `step` instead
/// of the script, which may be long or contain secrets.
///
/// # Errors
/// [`SystemError::Remote`] if the node is unreachable, or the script fails or exceeds its deadline.
pub async fn run_step(
    remote: &dyn Remote,
    step: &str,
    command: Command,
) -> Result<String, SystemError> {
    remote.run(command).await.map_err(|error| error.in_step(step).into())
}
