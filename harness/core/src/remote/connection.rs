//! One connection to a node's agent, which carries any number of requests at once.
//!
//! Two threads serve it, so that it depends on no runtime and a busy one cannot stall it.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

use deposed_agent::protocol::{Envelope, HEARTBEAT_INTERVAL, Message, Rejection};
use deposed_agent::{EndSession, Listed, Process};
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::oneshot;

use super::{Call, Transport};
use crate::excerpt;

/// The number of heartbeats that may be missed in a row. They are counted rather than timed, so that a
/// controller that was itself stopped does not blame the node.
const MISSED_HEARTBEATS_MAX: u32 = 15;
/// The id of the request that ends the previous connection's session. All others count from 1.
const END_OF_PREVIOUS: u64 = 0;

/// The way in which a request ended.
pub(super) enum Outcome {
    Answered(Result<Box<RawValue>, Rejection>),
    /// No connection could be made, for this reason.
    Refused(String),
    /// The connection ended before the request was sent.
    NotSent(String),
    /// The connection ended afterwards, so the request may have been carried out.
    Lost(String),
}

/// A connection, from the attempt to make it until its end.
pub(super) struct Connection {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The queue of the thread that writes, until the connection has ended.
    queue: Option<mpsc::Sender<(u64, Call)>>,
    socket: Option<UnixStream>,
    waiting: HashMap<u64, Waiter>,
    last_id: u64,
    /// The latest session on the node, whether of this connection or of an earlier one.
    session: Option<Process>,
}

struct Waiter {
    outcome: oneshot::Sender<Outcome>,
    is_sent: bool,
}

impl Connection {
    /// Begins to connect. `previous` is the [session](Self::session) of the connection that it replaces.
    pub(super) fn open(transport: Arc<dyn Transport>, previous: Option<Process>) -> Arc<Self> {
        let (queue, calls) = mpsc::channel();
        let state = State { queue: Some(queue), session: previous, ..State::default() };
        let connection = Arc::new(Self { state: Mutex::new(state) });
        let own = Arc::clone(&connection);
        let serve = move || match transport.open() {
            Ok(socket) => own.close(&own.serve(&socket, calls).to_string()),
            Err(reason) => own.refuse(&reason),
        };
        if let Err(error) = std::thread::Builder::new().name("agent replies".into()).spawn(serve) {
            connection.refuse(&format!("cannot start a thread: {error}"));
        }
        connection
    }

    /// Queues a request. It is not sent if the receiver has been dropped by then.
    pub(super) fn submit(&self, call: Call) -> oneshot::Receiver<Outcome> {
        let (outcome, receiver) = oneshot::channel();
        let mut state = self.state();
        state.last_id += 1;
        let id = state.last_id;
        if state.queue.as_ref().is_some_and(|queue| queue.send((id, call)).is_ok()) {
            state.waiting.insert(id, Waiter { outcome, is_sent: false });
        } else {
            let _ = outcome.send(Outcome::NotSent("the connection has ended".into()));
        }
        receiver
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state().queue.is_none()
    }

    pub(super) fn session(&self) -> Option<Process> {
        self.state().session
    }

    /// Ends the connection, and with it every request that waits.
    pub(super) fn close(&self, reason: &str) {
        self.end(|is_sent| {
            if is_sent { Outcome::Lost(reason.into()) } else { Outcome::NotSent(reason.into()) }
        });
    }

    fn refuse(&self, reason: &str) {
        self.end(|_| Outcome::Refused(reason.into()));
    }

    fn end(&self, outcome: impl Fn(bool) -> Outcome) {
        let mut state = self.state();
        state.queue = None;
        if let Some(socket) = state.socket.take() {
            let _ = socket.shutdown(Shutdown::Both);
        }
        for (_, waiter) in state.waiting.drain() {
            let _ = waiter.outcome.send(outcome(waiter.is_sent));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes replies on until the connection ends, and returns the reason why it did.
    fn serve(
        self: &Arc<Self>,
        socket: &UnixStream,
        calls: mpsc::Receiver<(u64, Call)>,
    ) -> io::Error {
        let mut replies = BufReader::with_capacity(64 << 10, socket);
        if let Err(error) = self.begin(socket, &mut replies, calls) {
            return error;
        }
        loop {
            match read_message(&mut replies) {
                Ok(Message::Reply { id, result }) => {
                    let waiter = self.state().waiting.remove(&id);
                    let _ = waiter.map(|waiter| waiter.outcome.send(Outcome::Answered(result)));
                }
                Ok(Message::Heartbeat | Message::Greeting { .. }) => {}
                Err(error) => return error,
            }
        }
    }

    /// Reads the greeting, ends the previous session, and only then lets requests through.
    fn begin(
        self: &Arc<Self>,
        socket: &UnixStream,
        replies: &mut impl BufRead,
        calls: mpsc::Receiver<(u64, Call)>,
    ) -> io::Result<()> {
        socket.set_read_timeout(Some(HEARTBEAT_INTERVAL))?;
        self.state().socket = Some(socket.try_clone()?);
        if self.has_ended() {
            return Err(ErrorKind::ConnectionAborted.into());
        }
        let Message::Greeting { process, uid } = read_message(replies)? else {
            return Err(io::Error::other("the agent did not greet"));
        };
        if uid != 0 {
            self.refuse(&format!(
                "commands run as uid {uid}: log in as root, or let the user use sudo"
            ));
            return Err(ErrorKind::PermissionDenied.into());
        }
        if let Some(previous) = self.session() {
            let body = to_raw_value(&EndSession { process: previous })?;
            let name = EndSession::NAME.into();
            let end = Envelope {
                id: END_OF_PREVIOUS,
                token: None,
                member: None,
                name,
                body,
                input_length: 0,
            };
            write_line(socket, &end)?;
            while !matches!(read_message(replies)?, Message::Reply { .. }) {}
        }
        self.state().session = Some(process);
        let own = Arc::clone(self);
        let socket = socket.try_clone()?;
        let write_all = move || {
            if let Err(error) = calls.iter().try_for_each(|(id, call)| own.write(&socket, id, call))
            {
                own.close(&error.to_string());
            }
        };
        std::thread::Builder::new().name("agent requests".into()).spawn(write_all).map(drop)
    }

    fn write(&self, mut socket: &UnixStream, id: u64, call: Call) -> io::Result<()> {
        // An empty write fails if the other end has closed, which the reader may not have seen yet. The
        // request is then known not to have run, and goes to the next connection.
        socket.write(&[]).map(drop)?;
        let mut state = self.state();
        match state.waiting.get_mut(&id) {
            Some(waiter) if !waiter.outcome.is_closed() => waiter.is_sent = true,
            _ => {
                state.waiting.remove(&id);
                return Ok(());
            }
        }
        drop(state);
        let Call { name, body, input, token, member, .. } = call;
        let envelope =
            Envelope { id, token, member, name: name.into(), body, input_length: input.len() };
        write_line(socket, &envelope)?;
        socket.write_all(&input)
    }
}

fn write_line(mut socket: &UnixStream, envelope: &Envelope) -> io::Result<()> {
    let mut line = serde_json::to_vec(envelope)?;
    line.push(b'\n');
    socket.write_all(&line)
}

/// Reads a line from a socket whose reads time out with each heartbeat that is missed.
fn read_message(replies: &mut impl BufRead) -> io::Result<Message> {
    let mut line = Vec::new();
    let mut missed = 0;
    loop {
        let known = line.len();
        match replies.read_until(b'\n', &mut line) {
            Ok(_) if line.ends_with(b"\n") => break,
            Ok(_) => return Err(io::Error::other("the node closed it")),
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            Err(_) if line.len() > known => missed = 0,
            Err(_) if missed < MISSED_HEARTBEATS_MAX => missed += 1,
            Err(_) => return Err(io::Error::other("the agent has fallen silent")),
        }
    }
    let unexpected = |_| {
        let text = String::from_utf8_lossy(&line);
        io::Error::other(format!("the agent printed `{}`", excerpt(text.trim(), 200)))
    };
    serde_json::from_slice(&line).map_err(unexpected)
}
