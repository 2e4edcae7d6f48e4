//! The lab's control socket, which powers machines off and on.
//!
//! A powered-off node cannot heal itself, so every outage has a time to live: unless the
//! client renews it, the server boots the machine. The server runs in the process that owns the
//! lab. Each connection carries one JSON request line and one response line.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use deposed_core::Machine as MachineStatus;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::{Deserialize, Serialize};

use crate::error::{Context, LabError};
use crate::lifecycle::machine::Machine;
use crate::network::address::node_name;

/// The name of the socket in the lab's directory.
pub(crate) const SOCKET: &str = "control";

/// The interval between checks for expired outages.
const POLL_INTERVAL_MS: u16 = 200;

/// The timeout for a response; longer than the boot timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for reading a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// An action on one machine. Each is a method of [`deposed_core::MachineControl`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Action {
    /// Powers the machine off for at most this time. The next boot runs the shell script.
    PowerOff(Duration, String),
    /// Extends the outage to this time from now. Fails if it has already ended.
    Renew(Duration),
    /// Changes nothing.
    Status,
    /// Boots the machine if it is off, and waits for its sshd. Idempotent.
    Release,
}

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    node: String,
    action: Action,
}

/// The machine's status after the action, or an error message.
type Response = Result<MachineStatus, String>;

/// The owner of a lab's machines, with a thread that serves requests and ends expired outages.
#[derive(Debug)]
pub(crate) struct ControlServer {
    machines: Arc<Vec<Mutex<Machine>>>,
    socket: PathBuf,
    stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl ControlServer {
    /// Starts listening in `directory`.
    pub(crate) fn start(
        machines: Vec<Machine>,
        directory: &Path,
    ) -> Result<ControlServer, LabError> {
        let socket = directory.join(SOCKET);
        // An earlier lab may have used this directory.
        let _ = fs::remove_file(&socket);
        let failed = |error| LabError::path("listen at", &socket, error);
        let listener = UnixListener::bind(&socket).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let machines: Arc<Vec<_>> = Arc::new(machines.into_iter().map(Mutex::new).collect());
        let stopped = Arc::new(AtomicBool::new(false));
        let held = Arc::clone(&machines);
        let ended = Arc::clone(&stopped);
        let thread = thread::Builder::new()
            .name("control".into())
            .spawn(move || serve(&held, &listener, &ended))
            .context("start a thread")?;
        Ok(ControlServer { machines, socket, stopped, thread: Some(thread) })
    }

    /// Locks each machine in turn.
    pub(crate) fn machines(&self) -> impl Iterator<Item = MutexGuard<'_, Machine>> {
        self.machines.iter().map(lock)
    }
}

impl Drop for ControlServer {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        // Wake the thread now instead of at its next poll timeout.
        let _ = UnixStream::connect(&self.socket);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn lock(machine: &Mutex<Machine>) -> MutexGuard<'_, Machine> {
    machine.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Accepts connections and ends expired outages until `stopped` is set.
fn serve(machines: &Arc<Vec<Mutex<Machine>>>, listener: &UnixListener, stopped: &AtomicBool) {
    loop {
        let mut wanted = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
        let _ = poll(&mut wanted, PollTimeout::from(POLL_INTERVAL_MS));
        if stopped.load(Ordering::Relaxed) {
            return;
        }
        while let Ok((stream, _)) = listener.accept() {
            let machines = Arc::clone(machines);
            // If the thread cannot start, the client sees the connection close.
            let _ = thread::Builder::new()
                .name("control-answer".into())
                .spawn(move || handle_connection(&machines, &stream));
        }
        for (position, machine) in machines.iter().enumerate() {
            // A locked machine is being handled by another thread.
            if machine.try_lock().is_ok_and(|machine| machine.is_expired()) {
                let machines = Arc::clone(machines);
                let _ = thread::Builder::new().name("control-release".into()).spawn(move || {
                    lock(&machines[position]).release_if_expired();
                });
            }
        }
    }
}

fn handle_connection(machines: &[Mutex<Machine>], stream: &UnixStream) {
    let mut line = String::new();
    let read = stream
        .set_read_timeout(Some(REQUEST_TIMEOUT))
        .and_then(|()| BufReader::new(stream).read_line(&mut line));
    if !matches!(read, Ok(1..)) {
        return;
    }
    let response: Response = match serde_json::from_str::<Request>(&line) {
        Ok(request) => execute(machines, request).map_err(|error| error.to_string()),
        Err(error) => Err(format!("invalid request: {error}")),
    };
    let line = serde_json::to_string(&response).unwrap_or_default() + "\n";
    // If the client is gone, its outage expires by itself.
    let _ = (&*stream).write_all(line.as_bytes());
}

fn execute(machines: &[Mutex<Machine>], request: Request) -> Result<MachineStatus, LabError> {
    let Request { node, action } = request;
    let (machine, _) = machines
        .iter()
        .zip(1..)
        .find(|(_, index)| node_name(*index) == node)
        .ok_or_else(|| LabError::Failed(format!("this lab has no node {node:?}")))?;
    let mut machine = lock(machine);
    match action {
        Action::PowerOff(ttl, start) => machine.begin_outage(ttl, start)?,
        Action::Renew(ttl) => machine.renew(ttl)?,
        Action::Status => {}
        Action::Release => machine.release()?,
    }
    Ok(machine.status())
}

/// A blocking client that controls one node's machine.
#[derive(Debug, Clone)]
pub struct ControlClient {
    socket: PathBuf,
    node: String,
}

impl ControlClient {
    /// Creates a client without connecting.
    pub fn new(socket: impl Into<PathBuf>, node: impl Into<String>) -> ControlClient {
        ControlClient { socket: socket.into(), node: node.into() }
    }

    /// Performs an action, and returns the machine's status after it.
    ///
    /// # Errors
    /// If the action is unavailable or fails, or the lab does not answer.
    pub fn request(&self, action: Action) -> Result<MachineStatus, LabError> {
        let failed = |error| LabError::path("use the lab's control socket", &self.socket, error);
        let request = Request { node: self.node.clone(), action };
        let line = serde_json::to_string(&request).map_err(|error| failed(error.into()))? + "\n";
        let mut response = String::new();
        let mut stream = UnixStream::connect(&self.socket).map_err(failed)?;
        stream
            .set_read_timeout(Some(RESPONSE_TIMEOUT))
            .and_then(|()| stream.write_all(line.as_bytes()))
            .and_then(|()| BufReader::new(stream).read_line(&mut response))
            .map_err(failed)?;
        let response: Response = serde_json::from_str(&response)
            .map_err(|_| failed(io::Error::other("the connection closed without a response")))?;
        response.map_err(LabError::Failed)
    }
}
