//! The interface for running commands and writing files on a node.

use std::time::Duration;

use async_trait::async_trait;

use crate::{MachineControl, Node};

/// A shell command to run on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// A script for `/bin/sh`, run as root (through sudo where the login user is not root).
    pub script: String,
    /// The command's standard input.
    pub stdin: Vec<u8>,
    /// The timeout, after which the command is killed.
    pub deadline: Duration,
    /// Whether it may be sent again after a lost connection.
    pub idempotent: bool,
}

impl Command {
    /// The default timeout.
    pub const DEADLINE: Duration = Duration::from_secs(30);

    /// Abbreviates a script for use in an error message.
    pub fn label(script: &str) -> String {
        const CHARS_MAX: usize = 80;
        match script.trim().split_once('\n') {
            Some((first, _)) if first.len() <= CHARS_MAX => format!("{first} …"),
            Some((first, _)) => crate::excerpt(first, CHARS_MAX),
            None => crate::excerpt(script.trim(), CHARS_MAX),
        }
    }

    /// Creates a command that is sent at most once, with the default timeout.
    pub fn new(script: impl Into<String>) -> Self {
        Self {
            script: script.into(),
            stdin: Vec::new(),
            deadline: Self::DEADLINE,
            idempotent: false,
        }
    }

    /// Sets the standard input.
    #[must_use]
    pub fn stdin(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.stdin = bytes.into();
        self
    }

    /// Sets the timeout.
    #[must_use]
    pub const fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Allows the command to be retried after a lost connection.
    #[must_use]
    pub const fn idempotent(mut self) -> Self {
        self.idempotent = true;
        self
    }
}

/// The result of a completed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// The exit status, or 128 plus the number of a fatal signal.
    pub status: i32,
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: Vec<u8>,
}

impl Output {
    /// Standard output as text, trimmed.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).trim().to_owned()
    }

    /// Whether it exited with 0.
    pub const fn success(&self) -> bool {
        self.status == 0
    }
}

/// A failed remote operation. The command may have run unless the variant says otherwise.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RemoteError {
    /// No connection could be made, so nothing ran.
    #[error("connect to {node} ({addr}): {reason}")]
    Connect {
        /// The node.
        node: String,
        /// The SSH destination.
        addr: String,
        /// The cause and a suggested fix.
        reason: String,
    },
    /// The deadline passed. The command was killed if the node could still be reached.
    #[error("{node}: `{command}` did not end within {deadline:?}")]
    Deadline {
        /// The node.
        node: String,
        /// The script, shortened.
        command: String,
        /// The limit.
        deadline: Duration,
    },
    /// The connection broke before an exit status came back: the command may have run.
    #[error("{node}: the connection was lost while running `{command}`: {reason}")]
    Lost {
        /// The node.
        node: String,
        /// The script, shortened.
        command: String,
        /// The transport's error.
        reason: String,
    },
    /// The command exited with a non-zero status.
    #[error("{node}: `{command}` exited with {status}: {stderr}")]
    Exit {
        /// The node.
        node: String,
        /// The script, shortened.
        command: String,
        /// The exit status.
        status: i32,
        /// The end of its standard error (or output, if that is all there is).
        stderr: String,
    },
    /// A file transfer failed.
    #[error("{node}: {action} {path}: {reason}")]
    Transfer {
        /// The node.
        node: String,
        /// The failed action, such as `upload`.
        action: &'static str,
        /// The file on the node.
        path: String,
        /// The cause.
        reason: String,
    },
}

impl RemoteError {
    /// Names the step that failed instead of its script, which may be long or contain secrets.
    #[must_use]
    pub fn in_step(mut self, step: &str) -> Self {
        if let Self::Deadline { command, .. }
        | Self::Lost { command, .. }
        | Self::Exit { command, .. } = &mut self
        {
            step.clone_into(command);
        }
        self
    }
}

/// A line-based request channel to a program on a node. Dropping it closes the program's stdin.
#[async_trait]
pub trait LineChannel: Send + Sync {
    /// Sends a line, given without its newline, and returns the response line. Requests are handled
    /// one at a time. After any error, further calls fail with [`RemoteError::Lost`].
    ///
    /// # Errors
    /// If no response arrives by the deadline, or the connection or the program ends.
    async fn ask(&self, line: &str, deadline: Duration) -> Result<String, RemoteError>;
}

/// A way to run commands on one node and to write files there.
#[async_trait]
pub trait Remote: Send + Sync {
    /// The node.
    fn node(&self) -> &Node;

    /// Returns the out-of-band control of the node's machine, which whole-machine faults need.
    fn machine_control(&self) -> Option<&dyn MachineControl> {
        None
    }

    /// Runs a command to its end, whatever its exit status.
    ///
    /// # Errors
    /// If the node cannot be reached, the deadline passes, or the connection is lost. In the last
    /// two cases the command may have run.
    async fn exec(&self, command: Command) -> Result<Output, RemoteError>;

    /// Writes a file atomically with the given mode, creating its parent directories.
    ///
    /// # Errors
    /// If the node cannot be reached, or the file cannot be written there.
    async fn upload(&self, bytes: &[u8], to: &str, mode: u32) -> Result<(), RemoteError>;

    /// Runs a shell script as root on a dedicated connection. A failure to start shows at the first
    /// request.
    ///
    /// # Errors
    /// If no connection can be made.
    async fn open_channel(&self, script: &str) -> Result<Box<dyn LineChannel>, RemoteError>;

    /// Runs a command that must exit with 0 and returns its trimmed standard output.
    ///
    /// # Errors
    /// [`RemoteError::Exit`] for any other status, and otherwise as for [`Self::exec`].
    async fn run(&self, command: Command) -> Result<String, RemoteError> {
        let script = command.script.clone();
        let output = self.exec(command).await?;
        if output.success() {
            return Ok(output.text());
        }
        let text = if output.stderr.is_empty() { &output.stdout } else { &output.stderr };
        let text = String::from_utf8_lossy(text);
        let tail: String = text.trim().chars().rev().take(2000).collect();
        Err(RemoteError::Exit {
            node: self.node().name.to_string(),
            command: Command::label(&script),
            status: output.status,
            stderr: tail.chars().rev().collect(),
        })
    }
}
