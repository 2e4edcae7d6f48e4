//! Copies of a client program that serve many sessions, each on a pair of pipes of its own.
//!
//! To the rest of deposed a session looks like a program. Where a program would be killed, the session's input is
//! closed instead. It confirms that it has stopped by closing its output, or else the program is killed after all.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::Thread;
use serde_json::json;
use tokio::process::{ChildStdin, ChildStdout};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

use super::pipes::{Pipes, StderrTail, path_of};
use super::protocol::{NoReply, Program, ask};

/// The operation that a program lists if it serves sessions.
pub(super) const OPEN_SESSION: &str = "open-session";
/// The time in which a program must open a session, or close one that was dropped.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);

type Slot = Option<Arc<SessionServer>>;

/// The copies for one node: one for each isolated thread, and one that all others share.
#[derive(Default)]
pub(super) struct SessionServers(std::sync::Mutex<BTreeMap<Option<Thread>, Arc<Mutex<Slot>>>>);

impl SessionServers {
    /// Waits until nobody is starting that copy and, for an isolated thread, until its last session is closed.
    pub(super) async fn reserve(&self, isolated: Option<Thread>) -> OwnedMutexGuard<Slot> {
        let slot = {
            let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(slots.entry(isolated).or_default())
        };
        slot.lock_owned().await
    }
}

/// A copy of a program that has been warmed up. Dropping it kills the program.
pub(super) struct SessionServer {
    program: Mutex<Option<Box<dyn Program>>>,
    stderr: StderrTail,
    /// Whether deposed has killed it for being late. Its end then says nothing about the store's replies.
    was_late: AtomicBool,
}

impl SessionServer {
    pub(super) fn new(program: Box<dyn Program>, stderr: StderrTail) -> Arc<Self> {
        Arc::new(Self { program: Mutex::new(Some(program)), stderr, was_late: false.into() })
    }

    /// Opens a session, which awaits its `hello`. A program that does not answer is killed.
    pub(super) async fn open(self: Arc<Self>) -> io::Result<Session> {
        // The task goes on if the caller gives up, so that the program's replies stay in step.
        let exchange = tokio::spawn(async move {
            let (its_input, input) = io::pipe()?;
            let (output, its_output) = io::pipe()?;
            self.request_session([path_of(&its_input), path_of(&its_output)]).await?;
            let input = ChildStdin::from_std(OwnedFd::from(input).into())?;
            let output = ChildStdout::from_std(OwnedFd::from(output).into())?;
            let pipes = Some(Pipes::new(input, output));
            Ok(Session { server: self, pipes, reservation: None, is_suspended: false })
        });
        exchange.await?
    }

    async fn request_session(&self, paths: [String; 2]) -> io::Result<()> {
        let mut slot = self.program.lock().await;
        let program = slot.as_mut().ok_or_else(|| io::Error::other("the program has ended"))?;
        let why = match ask(&mut **program, OPEN_SESSION, json!(paths), SESSION_TIMEOUT).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(refusal)) => refusal.to_string(),
            Err(no_reply) => {
                self.was_late.fetch_or(matches!(no_reply, NoReply::Silent(_)), Ordering::SeqCst);
                *slot = None;
                no_reply.to_string()
            }
        };
        Err(io::Error::other(format!("`{OPEN_SESSION}`: {why}\n{}", self.stderr.text().await)))
    }

    async fn kill(&self) {
        *self.program.lock().await = None;
    }
}

/// One of the sessions of a program.
pub(super) struct Session {
    server: Arc<SessionServer>,
    /// `None` only while it is being dropped.
    pipes: Option<Pipes>,
    /// Keeps other sessions out of the program, if this one is isolated.
    pub(super) reservation: Option<OwnedMutexGuard<Slot>>,
    is_suspended: bool,
}

#[async_trait]
impl Program for Session {
    async fn exchange(&mut self, line: &str, limit: Duration) -> Result<String, NoReply> {
        let pipes = self.pipes.as_mut().expect("the session has not been dropped");
        match pipes.exchange(line, limit).await {
            Err(NoReply::Ended(_)) if self.server.was_late.load(Ordering::SeqCst) => {
                let why =
                    "the program was killed, since it did not open or close a session in time";
                Err(NoReply::Silent(why.into()))
            }
            reply => reply,
        }
    }

    async fn set_suspended(&mut self, suspended: bool) {
        if let Some(program) = &mut *self.server.program.lock().await {
            self.is_suspended = suspended;
            program.set_suspended(suspended).await;
        }
    }

    async fn stderr(&mut self) -> String {
        self.server.stderr.text().await
    }

    async fn close(&mut self) {
        if let Some(pipes) = &mut self.pipes {
            let _ = timeout(SESSION_TIMEOUT, pipes.close()).await;
        }
    }

    async fn crash(self: Box<Self>) {
        self.server.kill().await;
    }

    fn is_session(&self) -> bool {
        true
    }

    fn is_shared(&self) -> bool {
        self.reservation.is_none()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let Some(mut pipes) = self.pipes.take() else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let server = Arc::clone(&self.server);
        let (reservation, is_suspended) = (self.reservation.take(), self.is_suspended);
        runtime.spawn(async move {
            if is_suspended {
                // If it were resumed, it might renew a lease before it closes.
                server.kill().await;
            } else if timeout(SESSION_TIMEOUT, pipes.close()).await.is_err() {
                tracing::warn!(
                    "a client program is killed, since it has not closed a session within {SESSION_TIMEOUT:?}"
                );
                server.was_late.store(true, Ordering::SeqCst);
                server.kill().await;
            }
            drop(reservation);
        });
    }
}
