//! A copy of a client program that does nothing but fork further copies.
//!
//! A fault ends many clients at once, and a final phase starts hundreds. If each loads a heavy driver anew,
//! they starve the store just when it has to elect a leader. A fork has the driver loaded already.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use deposed_agent::Process;
use serde::Deserialize;
use serde_json::json;
use tokio::process::{ChildStderr, ChildStdin, ChildStdout};
use tokio::sync::Mutex;

use super::pipes::path_of;
use super::protocol::{HELLO_TIMEOUT, Program};

/// The fork server of one endpoint. Dropping it kills every copy that it has forked.
#[derive(Default)]
pub(super) struct ForkServer {
    is_offered: AtomicBool,
    program: Mutex<Option<Box<dyn Program>>>,
}

/// A new copy of the program, which leads a process group and awaits its `hello`.
pub(super) struct Fork {
    pub(super) process: Process,
    pub(super) stdin: ChildStdin,
    pub(super) stdout: ChildStdout,
    pub(super) stderr: ChildStderr,
}

#[derive(Deserialize)]
struct Forked {
    pid: u32,
}

impl ForkServer {
    /// Notes that the program has said in a `hello` that it can fork.
    pub(super) fn offer(&self) {
        self.is_offered.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_offered(&self) -> bool {
        self.is_offered.load(Ordering::Relaxed)
    }

    /// Forks a copy. `spawn` starts the server if none is running.
    pub(super) async fn fork(
        self: Arc<Self>,
        spawn: impl FnOnce() -> io::Result<Box<dyn Program>> + Send + 'static,
    ) -> io::Result<Fork> {
        // The task goes on if the caller gives up, so that the server's replies stay in step.
        let exchange = tokio::spawn(async move {
            let mut slot = self.program.lock().await;
            let mut server = match slot.take() {
                Some(server) => server,
                None => spawn()?,
            };
            let fork = request_fork(&mut *server).await?;
            *slot = Some(server);
            Ok(fork)
        });
        exchange.await?
    }
}

async fn request_fork(server: &mut dyn Program) -> io::Result<Fork> {
    let (its_stdin, stdin) = io::pipe()?;
    let (stdout, its_stdout) = io::pipe()?;
    let (stderr, its_stderr) = io::pipe()?;
    let paths = [path_of(&its_stdin), path_of(&its_stdout), path_of(&its_stderr)];
    let request = json!({ "fork": paths }).to_string();
    let reply = match server.exchange(&request, HELLO_TIMEOUT).await {
        Ok(reply) => reply,
        Err(why) => {
            return Err(io::Error::other(format!("no fork: {why}\n{}", server.stderr().await)));
        }
    };
    let Forked { pid } = serde_json::from_str(&reply)?;
    Ok(Fork {
        process: Process::of(pid).ok_or_else(|| io::Error::other("the fork has ended"))?,
        stdin: ChildStdin::from_std(OwnedFd::from(stdin).into())?,
        stdout: ChildStdout::from_std(OwnedFd::from(stdout).into())?,
        stderr: ChildStderr::from_std(OwnedFd::from(stderr).into())?,
    })
}
