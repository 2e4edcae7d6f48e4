//! Client programs that run on the node, and answer the controller line by line.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use crate::session::{CLIENT_MARKER, ClientPipes, Session, signal_client};
use crate::sys::timekeeper::{CLIENTS_TIMEKEEPER, join_timekeeper};
use crate::{AgentError, Request, Result, StateDir};

/// The limit on the length of an answer.
const LINE_BYTES_MAX: u64 = 4 << 20;
/// The time that the agent gets to report that a client is silent.
const GRACE: Duration = Duration::from_secs(1);

/// Starts a client program. It lives no longer than the connection. A failure to execute it shows
/// in its log.
#[derive(Debug, Serialize, Deserialize)]
pub struct StartClient {
    /// A name that no other client has. All its processes have it in their environment.
    pub marker: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The file to which its standard error is appended.
    pub log: PathBuf,
}

impl Request for StartClient {
    type Reply = ();

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        let failed = |error| AgentError::new("start a client", error);
        let log = File::options().create(true).append(true).open(&self.log);
        let mut command = session.state().agent_command(&["client"])?;
        command.args(&self.command).env(CLIENT_MARKER, &self.marker).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(log.map_err(AgentError::at("open", &self.log))?);
        let mut child = command.spawn().map_err(failed)?;
        session.remember(child.id(), Some(&self.marker));
        let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            unreachable!("both are pipes");
        };
        let (sender, lines) = mpsc::sync_channel(1);
        std::thread::spawn(move || {
            let mut output = BufReader::new(output);
            while let Some(line) = read_line(&mut output)
                && sender.send(line).is_ok()
            {}
            drop((sender, output));
            let _ = child.wait();
        });
        session.clients().insert(self.marker, Arc::new(Mutex::new(ClientPipes { input, lines })));
        Ok(())
    }
}

/// Reads a whole line, and returns it without its end.
fn read_line(output: &mut impl BufRead) -> Option<String> {
    let mut line = Vec::new();
    output.take(LINE_BYTES_MAX).read_until(b'\n', &mut line).ok()?;
    Some(String::from_utf8_lossy(line.strip_suffix(b"\n")?).into_owned())
}

/// Replaces this process with a client program, which gets the clocks of the node's clients. Returns
/// only the reason why it could not.
pub fn become_client(state: &StateDir, program: &str, arguments: &[&str]) -> AgentError {
    join_timekeeper(state.volatile(), CLIENTS_TIMEKEEPER);
    AgentError::new(format!("run {program}"), Command::new(program).args(arguments).exec())
}

/// Sends a line to a client, and waits for the next line from it.
#[derive(Debug, Serialize, Deserialize)]
pub struct AskClient {
    /// The [`StartClient::marker`].
    pub marker: String,
    /// The line, without its end.
    pub line: String,
    /// The time for which to wait.
    pub within: Duration,
}

/// The reply to [`AskClient`]. After any but a line, the client cannot be asked again.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientAnswer {
    /// The next line, without its end.
    Line(String),
    /// No line came in time.
    Silent,
    /// The client has exited or closed its output.
    Ended,
}

impl Request for AskClient {
    type Reply = ClientAnswer;

    fn time_limit(&self) -> Duration {
        self.within.saturating_add(GRACE)
    }

    fn is_idempotent(&self) -> bool {
        false
    }

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<ClientAnswer> {
        let pipes = session.clients().get(&self.marker).cloned();
        let Some(pipes) = pipes else { return Ok(ClientAnswer::Ended) };
        let mut pipes = pipes.lock().unwrap_or_else(PoisonError::into_inner);
        // A client that has exited may have said why.
        let _ = pipes.input.write_all((self.line + "\n").as_bytes());
        let answer = match pipes.lines.recv_timeout(self.within) {
            Ok(line) => return Ok(ClientAnswer::Line(line)),
            Err(RecvTimeoutError::Timeout) => ClientAnswer::Silent,
            Err(RecvTimeoutError::Disconnected) => ClientAnswer::Ended,
        };
        session.clients().remove(&self.marker);
        Ok(answer)
    }
}

/// Closes the standard input of a client, which asks it to exit.
#[derive(Debug, Serialize, Deserialize)]
pub struct CloseClient {
    /// The [`StartClient::marker`].
    pub marker: String,
}

impl Request for CloseClient {
    type Reply = ();

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        session.clients().remove(&self.marker);
        Ok(())
    }
}

/// Sends a signal to all processes of a client.
#[derive(Debug, Serialize, Deserialize)]
pub struct SignalClient {
    /// The [`StartClient::marker`].
    pub marker: String,
    /// The signal.
    pub signal: ClientSignal,
}

/// A signal for a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientSignal {
    /// SIGSTOP.
    Stop,
    /// SIGCONT.
    Continue,
    /// SIGKILL.
    Kill,
}

impl Request for SignalClient {
    type Reply = ();

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        let signal = match self.signal {
            ClientSignal::Stop => Signal::SIGSTOP,
            ClientSignal::Continue => Signal::SIGCONT,
            ClientSignal::Kill => {
                session.clients().remove(&self.marker);
                session.forget(&self.marker);
                Signal::SIGKILL
            }
        };
        signal_client(&self.marker, signal);
        Ok(())
    }
}
