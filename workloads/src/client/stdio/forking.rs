//! Programs that fork a copy of themselves for each client.
//!
//! A fault ends many clients at once. If each successor loads a heavy driver anew, they starve the store just
//! when it has to elect a leader. So a program may load its driver once, and answer in a child. To end a client,
//! deposed sends [`END_CLIENT`] to the program's group. The child dies of it; the parent drops any request that
//! is still unread, prints [`ENDED`], and forks the next client.

use std::sync::{Mutex, PoisonError, Weak};
use std::time::Duration;

use async_trait::async_trait;
use nix::sys::signal::Signal;

use super::local::ChildProgram;
use super::protocol::{NoReply, Program};

/// The signal that ends a client, but not the program that has forked it.
const END_CLIENT: Signal = Signal::SIGUSR1;
/// The line that separates a client's last output from its successor's first.
const ENDED: &str = r#"{"ended":true}"#;
/// The time that a program gets to print that line.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// The programs of one endpoint whose clients have been ended.
#[derive(Default)]
pub(super) struct IdlePrograms(Mutex<Vec<ChildProgram>>);

impl IdlePrograms {
    /// Returns a program that awaits a `hello`, if there is one.
    pub(super) async fn take(&self) -> Option<ChildProgram> {
        let mut program = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop()?;
        let has_ended = tokio::time::timeout(END_TIMEOUT, program.skip_through(ENDED)).await;
        (has_ended == Ok(true)).then_some(program)
    }
}

/// A program in use by one client. If it forks, dropping it ends only that client.
pub(super) struct BorrowedProgram {
    /// `None` only while it is dropped.
    program: Option<ChildProgram>,
    idle: Weak<IdlePrograms>,
    can_fork: bool,
    is_suspended: bool,
}

impl BorrowedProgram {
    pub(super) const fn new(program: ChildProgram, idle: Weak<IdlePrograms>) -> Self {
        Self { program: Some(program), idle, can_fork: false, is_suspended: false }
    }

    const fn program(&mut self) -> &mut ChildProgram {
        self.program.as_mut().expect("it has not been dropped")
    }
}

#[async_trait]
impl Program for BorrowedProgram {
    async fn exchange(&mut self, line: &str, timeout: Duration) -> Result<String, NoReply> {
        self.program().exchange(line, timeout).await
    }

    async fn set_suspended(&mut self, suspended: bool) {
        // It counts as suspended during either change, in case that is cancelled.
        self.is_suspended = true;
        self.program().set_suspended(suspended).await;
        self.is_suspended = suspended;
    }

    async fn stderr(&mut self) -> String {
        self.program().stderr().await
    }

    async fn close(&mut self) {
        self.can_fork = false;
        self.program().close().await;
    }

    fn allow_forks(&mut self) {
        self.can_fork = true;
    }
}

impl Drop for BorrowedProgram {
    fn drop(&mut self) {
        // A stopped process would not die of the signal.
        if self.can_fork
            && !self.is_suspended
            && let Some(idle) = self.idle.upgrade()
            && let Some(program) = self.program.take()
        {
            program.signal_group(END_CLIENT);
            idle.0.lock().unwrap_or_else(PoisonError::into_inner).push(program);
        }
    }
}
