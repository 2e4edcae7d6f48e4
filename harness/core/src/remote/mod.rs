//! The interface for sending requests to the agent of a node.

mod agent_remote;
mod connection;

use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use agent_remote::{AgentRemote, Transport};
use async_trait::async_trait;
use deposed_agent::command::{RunScript, ScriptEnd};
use deposed_agent::files::{ChangeFile, FileChange, ReadFile};
use deposed_agent::member::Member;
use deposed_agent::{AgentError, Request, RequestKind};
use serde_json::value::{RawValue, to_raw_value};

use crate::{MachineControl, Node};

/// The size of the parts of a file. Other requests on the connection wait behind one.
const PART_BYTES: usize = 1 << 20;

/// A [`Request`] as it is sent. [`ask`](trait.Remote.html#method.ask) builds it.
#[derive(Debug, Clone)]
pub struct Call {
    /// The name of the request's type.
    pub name: &'static str,
    /// The request's effect on the node.
    pub kind: RequestKind,
    /// The request.
    pub body: Box<RawValue>,
    /// The binary data that goes with it.
    pub input: Vec<u8>,
    /// The token of the claim under which it is sent.
    pub token: Option<u64>,
    /// The member that it is for, unless it is for the host itself.
    pub member: Option<Member>,
    /// The time for which the reply is awaited, which includes the time to connect.
    pub time_limit: Duration,
    /// Whether it may be sent again after a lost connection.
    pub is_idempotent: bool,
}

impl Call {
    /// Names the request in an error message: `list processes`.
    fn label(&self) -> String {
        let mut label = String::new();
        for letter in self.name.rsplit(':').next().unwrap_or_default().trim().chars() {
            label.extend((letter.is_uppercase() && !label.is_empty()).then_some(' '));
            label.push(letter.to_ascii_lowercase());
        }
        label
    }
}

/// A shell command to run on a node: one of a description, or of the package manager.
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
    /// The agent could not carry a request out.
    #[error("{node}: {error}")]
    Failed {
        /// The node.
        node: String,
        /// The agent's account.
        error: AgentError,
    },
    /// The agent refused a request, because somebody else has claimed the node. Nothing ran.
    #[error("{node} has been claimed by {holder}")]
    Fenced {
        /// The node.
        node: String,
        /// The command that has it.
        holder: String,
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

/// A way to reach the agent of one node. Typed requests go through
/// [`ask`](trait.Remote.html#method.ask).
#[async_trait]
pub trait Remote: Send + Sync {
    /// The node.
    fn node(&self) -> &Node;

    /// Returns the out-of-band control of the node's machine, which whole-machine faults need.
    fn machine_control(&self) -> Option<&dyn MachineControl> {
        None
    }

    /// Returns the command that carries the channel to the node, if that is not SSH, or is SSH through kubectl.
    /// It may contain credentials.
    fn channel_command(&self) -> Option<&str> {
        None
    }

    /// Sends a request and returns its reply. Dropping the future does not stop a request that has been sent.
    ///
    /// # Errors
    /// If the node cannot be reached, the time limit passes, the connection is lost, or the agent fails or
    /// refuses.
    async fn send(&self, call: Call) -> Result<Box<RawValue>, RemoteError>;

    /// Gives up the present connection, which a machine that has lost its power cannot close.
    fn disconnect(&self);

    /// Runs a command to its end, whatever its exit status.
    ///
    /// # Errors
    /// If the node cannot be reached, the deadline passes, or the connection is lost. In the last
    /// two cases the command may have run.
    async fn exec(&self, command: Command) -> Result<Output, RemoteError> {
        let Command { script, stdin, deadline, idempotent } = command;
        let label = Command::label(&script);
        let request = RunScript { script, within: deadline, is_idempotent: idempotent };
        match ask_with_input(self, request, stdin).await {
            Ok(ScriptEnd::Exited { status, stdout, stderr }) => {
                Ok(Output { status: status.into(), stdout: stdout.0, stderr: stderr.0 })
            }
            Ok(ScriptEnd::TimedOut) | Err(RemoteError::Deadline { .. }) => {
                Err(RemoteError::Deadline {
                    node: self.node().name.to_string(),
                    command: label,
                    deadline,
                })
            }
            Err(error) => Err(error.in_step(&label)),
        }
    }

    /// Writes a file atomically and durably with the given mode, creating its parent directories.
    ///
    /// # Errors
    /// If the node cannot be reached, or the file cannot be written there.
    async fn upload(&self, bytes: &[u8], to: &str, mode: u32) -> Result<(), RemoteError> {
        upload_from(self, &mut { bytes }, to, mode).await
    }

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

impl dyn Remote + '_ {
    /// Sends a request to the node's agent, and returns its reply.
    ///
    /// # Errors
    /// As for [`Remote::send`].
    pub async fn ask<R: Request>(&self, request: R) -> Result<R::Reply, RemoteError> {
        ask_with_input(self, request, Vec::new()).await
    }

    /// Likewise sends a request with binary data.
    ///
    /// # Errors
    /// As for [`Remote::send`].
    pub async fn ask_with_input<R: Request>(
        &self,
        request: R,
        input: Vec<u8>,
    ) -> Result<R::Reply, RemoteError> {
        ask_with_input(self, request, input).await
    }

    /// Like [`Remote::upload`], for contents that need not fit into memory.
    ///
    /// # Errors
    /// Also if they cannot be read.
    pub async fn upload_from(
        &self,
        source: &mut (dyn Read + Send),
        to: &str,
        mode: u32,
    ) -> Result<(), RemoteError> {
        upload_from(self, source, to, mode).await
    }

    /// Reads a whole file.
    ///
    /// # Errors
    /// If the node cannot be reached, or the file cannot be read there.
    pub async fn download(&self, path: &Path) -> Result<Vec<u8>, RemoteError> {
        let mut bytes = Vec::new();
        loop {
            let read = ReadFile {
                path: path.into(),
                offset: Some(bytes.len() as u64),
                length: PART_BYTES as u64,
            };
            match self.ask(read).await?.0 {
                part if part.is_empty() => return Ok(bytes),
                part => bytes.extend(part),
            }
        }
    }
}

async fn ask_with_input<R: Request>(
    remote: &(impl Remote + ?Sized),
    request: R,
    input: Vec<u8>,
) -> Result<R::Reply, RemoteError> {
    let malformed =
        |error: serde_json::Error| failure(remote, &format!("exchange {}", R::NAME), error);
    let call = Call {
        name: R::NAME,
        kind: R::KIND,
        body: to_raw_value(&request).map_err(malformed)?,
        input,
        token: None,
        member: None,
        time_limit: request.time_limit(),
        is_idempotent: request.is_idempotent(),
    };
    serde_json::from_str(remote.send(call).await?.get()).map_err(malformed)
}

async fn upload_from(
    remote: &(impl Remote + ?Sized),
    source: &mut (dyn Read + Send),
    to: &str,
    mode: u32,
) -> Result<(), RemoteError> {
    let parts = PathBuf::from(format!("{to}.{:016x}.part", RandomState::new().hash_one(to)));
    let change = |path: &Path, change, input| {
        ask_with_input(remote, ChangeFile { path: path.into(), change }, input)
    };
    let write_all = async {
        let mut length = 0;
        loop {
            let mut part = Vec::new();
            let read = source.take(PART_BYTES as u64).read_to_end(&mut part);
            let count = read
                .map_err(|error| failure(remote, &format!("read the contents of {to}"), error))?;
            change(&parts, FileChange::WritePart { offset: length }, part).await?;
            length += count as u64;
            if count < PART_BYTES {
                let replacement = FileChange::ReplaceWith { parts: parts.clone(), length, mode };
                return change(to.as_ref(), replacement, Vec::new()).await;
            }
        }
    };
    let written = write_all.await;
    if matches!(written, Err(RemoteError::Failed { .. })) {
        let _ = change(&parts, FileChange::Remove, Vec::new()).await;
    }
    written
}

fn failure(remote: &(impl Remote + ?Sized), attempted: &str, reason: impl Display) -> RemoteError {
    RemoteError::Failed {
        node: remote.node().name.to_string(),
        error: AgentError::new(attempted, reason),
    }
}
