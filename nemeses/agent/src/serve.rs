//! The request loop on the agent's stdin and stdout.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;

use serde_json::value::RawValue;

use crate::dispatch::{self, Handler};
use crate::protocol::{Envelope, HEARTBEAT_INTERVAL, Message, Rejection};
use crate::session::Session;
use crate::{AgentError, Heal, Listed, RequestKind, StateDir, claim};

/// A request that has been read.
struct Job {
    envelope: Envelope,
    input: Vec<u8>,
    kind: RequestKind,
    handler: Handler,
}

/// A cell that is set when a request has been answered.
type End = Arc<OnceLock<()>>;

/// The end of the latest request about faults, for the host and for each member by its name. Members do not wait
/// for each other, so a fault strikes them together, and a slow undo lets no other's lease run out.
#[derive(Default)]
struct FaultOrder(BTreeMap<Option<String>, End>);

impl FaultOrder {
    /// Returns the ends for which a request must wait, and its own.
    fn append(&mut self, envelope: &Envelope) -> (Vec<End>, End) {
        let own = End::default();
        let member = envelope.member.as_ref().map(|member| member.name.clone());
        let mut earlier = Vec::new();
        if member.is_none() && envelope.name == Heal::NAME {
            earlier.extend(self.0.values().cloned());
        }
        earlier.extend(self.0.insert(member, own.clone()));
        (earlier, own)
    }
}

/// Serves requests until end-of-file, each in a thread of its own. Those that are under way then
/// run to their end, and active faults remain until their lease expires.
///
/// # Errors
/// If the connection breaks, or a line is not an [`Envelope`] with a known request.
pub fn serve(
    state: &StateDir,
    mut requests: impl BufRead,
    replies: impl Write + Send,
) -> io::Result<()> {
    let session = Session::new(state.clone());
    let replies = Mutex::new(replies);
    let send = |message: &Message| {
        let mut line = serde_json::to_vec(message).unwrap_or_default();
        line.push(b'\n');
        let mut replies = replies.lock().unwrap_or_else(PoisonError::into_inner);
        // The reading side notices a broken connection.
        let _ = replies.write_all(&line).and_then(|()| replies.flush());
    };
    let answer = |job: Job| {
        let id = job.envelope.id;
        send(&Message::Reply { id, result: carry_out(job, &session) });
    };
    send(&Message::Greeting { process: session.process(), uid: nix::unistd::geteuid().as_raw() });
    let served = thread::scope(|scope| {
        let (_is_connected, disconnection) = mpsc::channel::<()>();
        scope.spawn(move || {
            while disconnection.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                send(&Message::Heartbeat);
            }
        });
        let mut faults = FaultOrder::default();
        let mut accept_all = || {
            while let Some(job) = read_job(&mut requests)? {
                if job.kind == RequestKind::Fault {
                    let (earlier, own) = faults.append(&job.envelope);
                    scope.spawn(move || {
                        earlier.iter().for_each(|end| *end.wait());
                        answer(job);
                        let _ = own.set(());
                    });
                } else {
                    scope.spawn(move || answer(job));
                }
            }
            Ok(())
        };
        let accepted = accept_all();
        session.end_clients();
        crate::relay::disconnect_all(&session);
        accepted
    });
    session.unregister();
    served
}

fn read_job(requests: &mut impl BufRead) -> io::Result<Option<Job>> {
    let mut line = Vec::new();
    if requests.read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    let envelope: Envelope = serde_json::from_slice(&line)?;
    let mut input = vec![0; envelope.input_length];
    requests.read_exact(&mut input)?;
    let unknown = || io::Error::other(AgentError::new("read a request", &envelope.name));
    let (kind, handler) = dispatch::find(&envelope.name).ok_or_else(unknown)?;
    Ok(Some(Job { envelope, input, kind, handler }))
}

fn carry_out(job: Job, session: &Session) -> Result<Box<RawValue>, Rejection> {
    let Job { envelope, input, kind, handler } = job;
    let is_change = matches!(kind, RequestKind::Change | RequestKind::Fault);
    if is_change {
        // This comes before the check. So a request either sees the token of a successor, or is
        // seen by the successor and ended.
        session.register(envelope.token).map_err(Rejection::Failed)?;
    }
    claim::admit(session.state(), envelope.token, is_change)?;
    let handle = || handler(&envelope.body, session, input);
    let reply = match envelope.member {
        Some(member) => session.state().open_member(member).and_then(|state| state.act(handle)),
        None => handle(),
    };
    reply.map_err(Rejection::Failed)
}
