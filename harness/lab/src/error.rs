//! The lab's error type.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::packages::PackagesError;

/// An error in starting, finding or using a lab.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// The caller is not root.
    #[error(
        "the lab needs root (namespaces, mounts, links): run it with sudo, or point at a cluster over SSH"
    )]
    NotRoot,

    /// The caller is root but cannot create namespaces, as in an unprivileged container.
    #[error(
        "not allowed to {attempted}: root here lacks CAP_SYS_ADMIN (in a container, run it privileged)"
    )]
    NotPermitted {
        /// The refused action.
        attempted: String,
    },

    /// The kernel lacks a feature.
    #[error("this kernel cannot {attempted}: {fix}")]
    Kernel {
        /// The failed action.
        attempted: String,
        /// The module to load or the option to enable.
        fix: String,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },

    /// The lab's name or [`crate::LabSpec`] is invalid.
    #[error("{0}")]
    Spec(String),

    /// A system call failed.
    #[error("failed to {attempted}")]
    Io {
        /// The failed action.
        attempted: String,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },

    /// A program the lab runs failed.
    #[error("`{command}` failed: {output}")]
    Command {
        /// The command line.
        command: String,
        /// The program's error output.
        output: String,
    },

    /// A node did not boot.
    #[error("node {node} did not boot: {message}")]
    Boot {
        /// The node.
        node: String,
        /// The error from the node's init process, and the end of its log.
        message: String,
    },

    /// A node took too long.
    #[error("node {node}: timed out after {limit:?} waiting for {waited_for}")]
    Timeout {
        /// The node.
        node: String,
        /// The awaited event.
        waited_for: String,
        /// The timeout.
        limit: Duration,
    },

    /// No detached lab of that name.
    #[error("no lab named {name:?} is up: `lab up` makes one")]
    NotUp {
        /// The name asked for.
        name: String,
    },

    /// A detached lab of that name already exists.
    #[error(
        "a lab named {name:?} is already up: `lab down` removes it, another --name makes a second one"
    )]
    AlreadyUp {
        /// The name asked for.
        name: String,
    },

    /// The lab's state file exists, but its processes are gone.
    #[error("the lab named {name:?} has crashed: `lab down` clears what is left of it")]
    Crashed {
        /// The name asked for.
        name: String,
    },

    /// The lab has no such node.
    #[error("lab {lab:?} has no node {node:?}: it has {}", known.join(", "))]
    NoSuchNode {
        /// The lab.
        lab: String,
        /// The node asked for.
        node: String,
        /// The nodes it has.
        known: Vec<String>,
    },

    /// The background process of a detached lab failed.
    #[error("{0}")]
    Hub(String),

    /// A machine could not be frozen, powered off or resumed.
    #[error("{0}")]
    Machine(String),

    /// Packages are missing or could not be installed.
    #[error(transparent)]
    Packages(#[from] PackagesError),
}

impl LabError {
    /// Wraps the error of a system call.
    pub(crate) fn io(attempted: impl Into<String>, source: impl Into<io::Error>) -> LabError {
        LabError::Io { attempted: attempted.into(), source: source.into() }
    }

    /// Wraps the error of a file operation.
    pub(crate) fn path(
        verb: &str,
        path: impl AsRef<Path>,
        source: impl Into<io::Error>,
    ) -> LabError {
        let path: PathBuf = path.as_ref().into();
        LabError::io(format!("{verb} {}", path.display()), source)
    }
}

/// Formats an error and its causes on one line.
pub fn chain(error: &dyn Error) -> String {
    let mut line = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        line.push_str(": ");
        line.push_str(&error.to_string());
        cause = error.source();
    }
    line
}
