//! The streams of a client program on the controller.

use std::collections::VecDeque;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout};
use tokio::sync::watch;
use tokio::time::timeout;

use super::protocol::NoReply;

const MAX_REPLY_BYTES: u64 = 16 << 20;
const MAX_STDERR_LINE_BYTES: u64 = 4096;
const STDERR_TAIL_LINES: usize = 20;

/// Returns the path under which a program can open one end of a pipe of this process.
pub(super) fn path_of(end: &impl AsRawFd) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), end.as_raw_fd())
}

/// The input and the output of a program, or of one of its sessions.
pub(super) struct Pipes {
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Pipes {
    pub(super) fn new(input: ChildStdin, output: ChildStdout) -> Self {
        Self { input: Some(input), output: BufReader::new(output) }
    }

    /// Sends one line and waits for one in reply.
    pub(super) async fn exchange(
        &mut self,
        line: &str,
        limit: Duration,
    ) -> Result<String, NoReply> {
        let reply = timeout(limit, self.round_trip(line)).await;
        reply.unwrap_or_else(|_| Err(NoReply::Silent(format!("no reply within {limit:?}"))))
    }

    async fn round_trip(&mut self, line: &str) -> Result<String, NoReply> {
        let closed = || NoReply::Silent("the program was closed".into());
        let input = self.input.as_mut().ok_or_else(closed)?;
        // If the pipe is broken, the program's last output or exit status is the better explanation.
        let _ = input.write_all(format!("{line}\n").as_bytes()).await;
        let mut reply = Vec::new();
        let mut output = (&mut self.output).take(MAX_REPLY_BYTES);
        let read = output.read_until(b'\n', &mut reply).await;
        read.map_err(|error| NoReply::Silent(format!("read the reply: {error}")))?;
        if !reply.ends_with(b"\n") {
            return Err(NoReply::Ended("the program ended without a complete reply".into()));
        }
        Ok(String::from_utf8_lossy(&reply).into_owned())
    }

    /// Closes the input, and waits for the end of the output.
    pub(super) async fn close(&mut self) {
        self.input = None;
        let _ = tokio::io::copy(&mut self.output, &mut tokio::io::sink()).await;
    }
}

/// The last lines of a program's standard error.
#[derive(Clone)]
pub(super) struct StderrTail(watch::Receiver<VecDeque<String>>);

impl StderrTail {
    pub(super) fn follow(stderr: ChildStderr, node: Arc<str>, process: u32) -> Self {
        let (sender, lines) = watch::channel(VecDeque::new());
        tokio::spawn(log_stderr(stderr, sender, node, process));
        Self(lines)
    }

    pub(super) async fn text(&self) -> String {
        let mut lines = self.0.clone();
        // Let the logging task reach the end of the output of a program that has just exited.
        let end = async { while lines.changed().await.is_ok() {} };
        let _ = timeout(Duration::from_millis(200), end).await;
        self.0.borrow().iter().map(String::as_str).collect()
    }
}

/// Copies a program's standard error to the run log, keeping the last lines for error messages.
async fn log_stderr(
    stderr: ChildStderr,
    tail: watch::Sender<VecDeque<String>>,
    node: Arc<str>,
    process: u32,
) {
    let mut stderr = BufReader::new(stderr);
    let mut bytes = Vec::new();
    while let Ok(1..) =
        (&mut stderr).take(MAX_STDERR_LINE_BYTES).read_until(b'\n', &mut bytes).await
    {
        let line = String::from_utf8_lossy(&std::mem::take(&mut bytes)).into_owned();
        tracing::info!(%node, process, "client: {}", line.trim_end());
        tail.send_modify(|tail| {
            if tail.len() == STDERR_TAIL_LINES {
                tail.pop_front();
            }
            tail.push_back(line);
        });
    }
}
