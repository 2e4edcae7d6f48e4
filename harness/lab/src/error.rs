//! The lab's error type.

use std::fmt::Display;
use std::io;
use std::path::Path;

/// An error in starting, finding or using a lab. The message says what to do about it, if that is known.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// The caller asked for something invalid, such as a lab or a node that does not exist.
    #[error("{0}")]
    Usage(String),
    /// This machine cannot run a lab, or a step has failed.
    #[error("{0}")]
    Failed(String),
}

impl LabError {
    /// Wraps the error of a system call.
    pub(crate) fn io(attempted: impl Display, source: impl Into<io::Error>) -> LabError {
        LabError::Failed(format!("failed to {attempted}: {}", source.into()))
    }

    /// Wraps the error of a file operation.
    pub(crate) fn path(
        verb: &str,
        path: impl AsRef<Path>,
        source: impl Into<io::Error>,
    ) -> LabError {
        LabError::io(format!("{verb} {}", path.as_ref().display()), source)
    }

    /// Reports a feature that the kernel lacks. `fix` names the module or the option.
    pub(crate) fn kernel(attempted: &str, fix: &str, source: impl Display) -> LabError {
        LabError::Failed(format!("this kernel cannot {attempted}: {fix}: {source}"))
    }

    /// Reports a program that has failed, with its error output.
    pub(crate) fn command(command: &str, stderr: &[u8]) -> LabError {
        let output = String::from_utf8_lossy(stderr).trim().replace('\n', "; ");
        LabError::Failed(format!("`{command}` failed: {output}"))
    }
}

/// Adds what was attempted to the error of a system call.
pub(crate) trait Context<T>: Sized {
    fn context(self, attempted: impl Display) -> Result<T, LabError>;

    fn context_at(self, verb: &str, path: impl AsRef<Path>) -> Result<T, LabError> {
        self.context(format_args!("{verb} {}", path.as_ref().display()))
    }
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, attempted: impl Display) -> Result<T, LabError> {
        self.map_err(|error| LabError::io(attempted, error))
    }
}

/// Fails unless this process is root.
pub(crate) fn require_root() -> Result<(), LabError> {
    if nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    Err(LabError::Failed(
        "the lab needs root (namespaces, mounts, links): run it with sudo, or point at a cluster \
         over SSH"
            .into(),
    ))
}
