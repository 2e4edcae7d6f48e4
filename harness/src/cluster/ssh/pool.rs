//! A node's connection pool: a job queue served by threads that each own one connection.
//!
//! Threads start on demand, up to a limit below sshd's default `MaxStartups` of 10.

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use deposed_core::{Command, Output, RemoteError};
use nix::errno::Errno;
use rand::RngExt;
use tokio::sync::oneshot;

use super::connection::{self, Connection};
use super::error::ConnectError;
use super::host_key::Fingerprint;
use super::shell::{OUTPUT_BYTES_MAX, Shell, ShellError};
use super::transport::shut_down;
use crate::cluster::inventory::NodeSpec;

/// The timeout from the first packet to a running shell, including bastions.
const CONNECT_DEADLINE: Duration = Duration::from_secs(20);
const MAX_WORKERS: usize = 6;
const MAX_QUEUED: usize = 4096;
/// The interval between pings on an idle connection.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The idle time after which a connection is pinged before it is used.
const MAX_IDLE: Duration = Duration::from_secs(1);
const PING_DEADLINE: Duration = Duration::from_secs(5);
/// The number of attempts for an idempotent command whose connection breaks.
const TRIES_MAX: u32 = 5;
/// The number of attempts for a login that the server drops.
const LOGINS_MAX: u32 = 8;

/// A queued command.
pub(super) struct Job {
    pub(super) command: Command,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<Output, RemoteError>>,
}

/// The state shared by a node's workers.
pub(super) struct Pool {
    pub(super) spec: NodeSpec,
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Job>,
    workers: usize,
    idle: usize,
    started: usize,
    closed: bool,
    sockets: BTreeMap<usize, OwnedFd>,
    fingerprint: Option<Fingerprint>,
}

enum Next {
    Job(Box<Job>),
    Idle,
    Closed,
}

impl Pool {
    pub(super) fn new(spec: NodeSpec) -> Arc<Self> {
        Arc::new(Self { spec, state: Mutex::default(), wake: Condvar::new() })
    }

    /// Queues a job, starting another worker if all are busy.
    pub(super) fn submit(self: &Arc<Self>, job: Job) -> Result<(), RemoteError> {
        let mut state = self.state();
        let refused = |reason: String| RemoteError::Connect {
            node: self.spec.node.name.to_string(),
            addr: self.spec.ssh.to_string(),
            reason,
        };
        if state.waiting.len() >= MAX_QUEUED {
            return Err(refused(format!("{MAX_QUEUED} commands already wait for this node")));
        }
        state.waiting.push_back(job);
        if state.waiting.len() > state.idle && state.workers < MAX_WORKERS {
            state.started += 1;
            let (queue, number) = (Arc::clone(self), state.started);
            let name = format!("ssh {} {number}", self.spec.node.name);
            // The worker locks the state first, so it will already have been counted.
            let run = move || Worker::new(queue, number).run();
            match std::thread::Builder::new().name(name).spawn(run) {
                Ok(_) => state.workers += 1,
                Err(error) if state.workers == 0 => {
                    state.waiting.pop_back();
                    return Err(refused(format!("cannot start a thread: {error}")));
                }
                Err(_) => {}
            }
        }
        drop(state);
        self.wake.notify_one();
        Ok(())
    }

    /// Stops all workers and shuts their connections down.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.closed = true;
        state.waiting.clear();
        for socket in state.sockets.values() {
            shut_down(socket);
        }
        drop(state);
        self.wake.notify_all();
    }

    /// Returns the host key of the latest connection.
    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        self.state().fingerprint.clone()
    }

    fn next(&self) -> Next {
        let mut state = self.state();
        let until = Instant::now() + PING_INTERVAL;
        loop {
            if state.closed {
                return Next::Closed;
            }
            if let Some(job) = state.waiting.pop_front() {
                return Next::Job(Box::new(job));
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Next::Idle;
            }
            state.idle += 1;
            state = self.wake.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
            state.idle -= 1;
        }
    }

    fn opened(&self, id: usize, socket: &OwnedFd) {
        let mut state = self.state();
        if state.closed {
            shut_down(socket);
        }
        if let Ok(socket) = socket.try_clone() {
            state.sockets.insert(id, socket);
        }
    }

    /// Allocates an id for a connection outside the pool.
    pub(super) fn number(&self) -> usize {
        let mut state = self.state();
        state.started += 1;
        state.started
    }

    /// Connects and logs in, trying again where a busy server drops logins.
    pub(super) fn connect(
        &self,
        number: usize,
        orphan: Option<&str>,
        deadline: Instant,
    ) -> Result<Shell<Connection>, ConnectError> {
        let token = format!("{:032x}", rand::rng().random::<u128>());
        let opened = |socket: &OwnedFd| self.opened(number, socket);
        let within = Instant::now() + CONNECT_DEADLINE;
        let mut message = String::new();
        for attempt in 0..LOGINS_MAX {
            if attempt > 0 {
                back_off(attempt, deadline);
            }
            let spec = &self.spec;
            match connection::open(spec, &token, orphan, deadline.min(within), &opened) {
                Ok((shell, fingerprint)) => {
                    self.state().fingerprint = Some(fingerprint);
                    return Ok(shell);
                }
                Err(ConnectError::Transient(reason)) => message = reason,
                Err(ConnectError::TimedOut) if within < deadline => {
                    return Err(ConnectError::Permanent(format!(
                        "no answer within {CONNECT_DEADLINE:?}: is the node up, and `addr` and `port` \
                         right?"
                    )));
                }
                Err(refused) => return Err(refused),
            }
        }
        Err(ConnectError::Permanent(format!(
            "{message} ({LOGINS_MAX} attempts); the SSH server may be overloaded"
        )))
    }

    /// Forgets a closed connection.
    pub(super) fn closed(&self, number: usize) {
        self.state().sockets.remove(&number);
    }

    /// Converts a connection failure into the error for a command that never ran.
    pub(super) fn refused(&self, refused: ConnectError, command: &Command) -> RemoteError {
        let (node, addr) = (self.spec.node.name.to_string(), self.spec.ssh.to_string());
        match refused {
            ConnectError::TimedOut => timed_out(&self.spec, command),
            ConnectError::Transient(reason) | ConnectError::Permanent(reason) => {
                RemoteError::Connect { node, addr, reason }
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A pool thread and its connection.
struct Worker {
    queue: Arc<Pool>,
    number: usize,
    shell: Option<Shell<Connection>>,
    used: Instant,
    /// The directory of an abandoned shell, whose command the next shell must kill.
    orphan: Option<String>,
}

impl Drop for Worker {
    fn drop(&mut self) {
        let mut state = self.queue.state();
        state.workers -= 1;
        state.sockets.remove(&self.number);
    }
}

impl Worker {
    fn new(queue: Arc<Pool>, number: usize) -> Self {
        Self { queue, number, shell: None, used: Instant::now(), orphan: None }
    }

    fn run(mut self) {
        // Additional workers connect before taking a job, since an existing one may be free sooner.
        if self.queue.state().workers > 1 {
            match self.connect(Instant::now() + CONNECT_DEADLINE) {
                Ok(shell) => self.shell = Some(shell),
                Err(_) => return,
            }
            self.used = Instant::now();
        }
        loop {
            match self.queue.next() {
                Next::Closed => return,
                Next::Idle => self.refresh(Instant::now() + PING_DEADLINE),
                Next::Job(job) if job.reply.is_closed() => {}
                Next::Job(job) => {
                    let Job { command, deadline, reply } = *job;
                    let _ = reply.send(self.serve(&command, deadline));
                }
            }
        }
    }

    /// Runs a command, retrying after a lost connection only if it is idempotent.
    fn serve(&mut self, command: &Command, deadline: Instant) -> Result<Output, RemoteError> {
        let mut loss = None;
        for attempt in 0..TRIES_MAX {
            if attempt > 0 {
                back_off(attempt, deadline);
            }
            let shell = match self.connected(deadline) {
                Ok(shell) => shell,
                Err(refused) => return Err(self.refused(refused, command, loss)),
            };
            let result = shell.run(command, deadline);
            let dir = shell.dir().to_owned();
            self.used = Instant::now();
            let error = match result {
                Ok(output) => return Ok(output),
                Err(error) => error,
            };
            if error != ShellError::Killed {
                self.shell = None;
                self.orphan = Some(dir);
            }
            match error {
                ShellError::Killed | ShellError::TimedOut => {
                    return Err(timed_out(&self.queue.spec, command));
                }
                ShellError::TooLarge(length) => return Err(self.too_large(command, length)),
                ShellError::Lost(reason) => loss = Some(reason),
            }
            if !command.idempotent {
                break;
            }
        }
        Err(lost(&self.queue.spec, command, loss.unwrap_or_default()))
    }

    /// Returns a live shell, reconnecting if necessary.
    fn connected(&mut self, deadline: Instant) -> Result<&mut Shell<Connection>, ConnectError> {
        self.refresh(deadline.min(Instant::now() + PING_DEADLINE));
        if self.shell.is_none() {
            self.shell = Some(self.connect(deadline)?);
            self.used = Instant::now();
        }
        self.shell.as_mut().ok_or(ConnectError::TimedOut)
    }

    /// Drops a connection that has died unnoticed.
    fn refresh(&mut self, deadline: Instant) {
        let Some(shell) = &mut self.shell else { return };
        let alive = match shell.stream().transport.peek() {
            Err(Errno::EAGAIN) if self.used.elapsed() < MAX_IDLE => return,
            Err(Errno::EAGAIN) | Ok(1) => shell.ping(deadline).is_ok(),
            _ => false,
        };
        if !alive {
            self.shell = None;
        }
        self.used = Instant::now();
    }

    fn connect(&mut self, deadline: Instant) -> Result<Shell<Connection>, ConnectError> {
        let shell = self.queue.connect(self.number, self.orphan.as_deref(), deadline)?;
        self.orphan = None;
        Ok(shell)
    }

    fn refused(
        &self,
        refused: ConnectError,
        command: &Command,
        loss: Option<String>,
    ) -> RemoteError {
        match (loss, refused) {
            // The command was already sent once, so it may have run.
            (Some(loss), ConnectError::Transient(reason) | ConnectError::Permanent(reason)) => {
                lost(&self.queue.spec, command, format!("{loss}; then {reason}"))
            }
            (_, refused) => self.queue.refused(refused, command),
        }
    }

    fn too_large(&self, command: &Command, length: u64) -> RemoteError {
        RemoteError::Transfer {
            node: self.queue.spec.node.name.to_string(),
            action: "read the output of",
            path: Command::label(&command.script),
            reason: format!(
                "{length} bytes are more than {OUTPUT_BYTES_MAX}; redirect it to a file and download that"
            ),
        }
    }
}

pub(super) fn timed_out(spec: &NodeSpec, command: &Command) -> RemoteError {
    RemoteError::Deadline {
        node: spec.node.name.to_string(),
        command: Command::label(&command.script),
        deadline: command.deadline,
    }
}

/// The error of a command that may have run.
pub(super) fn lost(spec: &NodeSpec, command: &Command, reason: String) -> RemoteError {
    let node = spec.node.name.to_string();
    RemoteError::Lost { node, command: Command::label(&command.script), reason }
}

/// Sleeps for a growing, jittered delay.
fn back_off(attempt: u32, deadline: Instant) {
    let jittered = Duration::from_millis(rand::rng().random_range(50..150)) * attempt;
    std::thread::sleep(jittered.min(deadline.saturating_duration_since(Instant::now())));
}
