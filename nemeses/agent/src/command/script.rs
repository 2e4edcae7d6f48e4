//! Running a shell command with a time limit.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::member::Container;
use crate::session::Session;
use crate::sys::process::shell_status;
use crate::{AgentError, Bytes, Request, Result};

/// The limit on a command's standard output and error together.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// A longer script is passed as a file, since the kernel limits an argument to 128 KiB.
const ARGUMENT_BYTES_MAX: usize = 100_000;
/// The time that the agent gets to report that it has killed a command.
const GRACE: Duration = Duration::from_millis(1500);

/// Runs a script in `/bin/sh`, with the request's input as its standard input. That of a member runs in its
/// container.
#[derive(Debug, Serialize, Deserialize)]
pub struct RunScript {
    /// The script.
    pub script: String,
    /// The time after which its process group is killed, even if the connection is gone.
    pub within: Duration,
    /// Whether it may run twice.
    pub is_idempotent: bool,
}

/// The way in which a script ended.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ScriptEnd {
    /// It ended in time.
    Exited {
        /// The exit status, or 128 plus the number of a fatal signal.
        status: u8,
        /// Standard output.
        stdout: Bytes,
        /// Standard error.
        stderr: Bytes,
    },
    /// It was killed at its time limit.
    TimedOut,
}

impl Request for RunScript {
    type Reply = ScriptEnd;

    fn time_limit(&self) -> Duration {
        self.within.saturating_add(GRACE)
    }

    fn is_idempotent(&self) -> bool {
        self.is_idempotent
    }

    fn execute(self, session: &Session, input: Vec<u8>) -> Result<ScriptEnd> {
        self.run(session, &input).map_err(|error| AgentError::new("run a command", error))
    }
}

impl RunScript {
    pub(crate) fn run(&self, session: &Session, input: &[u8]) -> io::Result<ScriptEnd> {
        // Unlike a pipe, a file is not kept open by a daemon that the script starts. It is in memory,
        // so that commands work on a full disk.
        let stdout = memory_file(b"")?;
        let stderr = memory_file(b"")?;
        let prepare = |command: &mut Command| {
            command
                .stdin(memory_file(input)?)
                .stdout(stdout.try_clone()?)
                .stderr(stderr.try_clone()?);
            Ok(())
        };
        let Some(status) = run_shell(Some(session), &self.script, self.within, prepare)? else {
            return Ok(ScriptEnd::TimedOut);
        };
        let length = stdout.metadata()?.len() + stderr.metadata()?.len();
        if length > OUTPUT_BYTES_MAX {
            return Err(io::Error::other(format!(
                "its output of {length} bytes is more than {OUTPUT_BYTES_MAX}; redirect it to a file"
            )));
        }
        Ok(ScriptEnd::Exited { status, stdout: contents(stdout)?, stderr: contents(stderr)? })
    }
}

/// Runs a script, after `prepare` has set its streams and environment. Returns its status as a shell
/// would, or `None` if its process group was killed after `limit`.
pub(crate) fn run_shell(
    session: Option<&Session>,
    script: &str,
    limit: Duration,
    prepare: impl FnOnce(&mut Command) -> io::Result<()>,
) -> io::Result<Option<u8>> {
    let is_long = script.len() > ARGUMENT_BYTES_MAX;
    let file = is_long.then(|| memory_file(script.as_bytes())).transpose()?;
    let mut command = match Container::current() {
        Some(container) => container.shell(script)?,
        None => host_shell(script, file.as_ref()),
    };
    prepare(command.process_group(0))?;
    let mut child = command.spawn()?;
    let pid = child.id();
    session.inspect(|session| session.remember(pid, None));
    let (is_running, exit) = mpsc::channel::<()>();
    let timer = std::thread::spawn(move || {
        let is_late = exit.recv_timeout(limit) == Err(RecvTimeoutError::Timeout);
        is_late && killpg(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).is_ok()
    });
    let status = child.wait();
    drop(is_running);
    session.inspect(|session| session.forget(&pid.to_string()));
    let was_killed = timer.join().unwrap_or(false);
    Ok(Some(shell_status(status?)).filter(|_| !was_killed))
}

fn host_shell(script: &str, file: Option<&File>) -> Command {
    let mut command = Command::new("/bin/sh");
    match file {
        Some(file) => command.arg(format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())),
        None => command.args(["-c", script]),
    };
    command
}

pub(crate) fn memory_file(bytes: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create("deposed", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file)
}

fn contents(file: File) -> io::Result<Bytes> {
    // Opening it anew leaves alone the position at which a daemon may still be writing.
    let reopened = File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
    let mut bytes = Vec::new();
    reopened.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Bytes(bytes))
}
