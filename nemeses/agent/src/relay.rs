//! TCP connections that the controller makes from this host's network, for clients that stand on the host.
//!
//! A connection ends with its session. No request is sent twice, since that could repeat or lose bytes.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::session::Session;
use crate::{AgentError, Bytes, Request, Result};

/// The longest wait of a read or a write, which is well within the time limit of its request.
const WAIT: Duration = Duration::from_secs(10);
/// The most bytes in one request or reply.
pub const CHUNK_BYTES: usize = 64 << 10;

/// Opens a connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct Connect {
    /// A number that no other connection has had, also in earlier sessions.
    pub id: u64,
    /// The server.
    pub to: SocketAddr,
    /// The time for which its answer is awaited.
    pub within: Duration,
}

/// The result of a [`Connect`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Connected {
    /// The connection is open.
    Yes,
    /// Nothing listens there, or there is no route.
    Refused,
    /// There was no answer.
    TimedOut,
}

impl Request for Connect {
    type Reply = Connected;

    fn is_idempotent(&self) -> bool {
        false
    }

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Connected> {
        let stream = match TcpStream::connect_timeout(&self.to, self.within) {
            Ok(stream) => stream,
            Err(error) if error.kind() == ErrorKind::TimedOut => return Ok(Connected::TimedOut),
            Err(_) => return Ok(Connected::Refused),
        };
        stream.set_nodelay(true).map_err(failed)?;
        stream.set_read_timeout(Some(WAIT)).map_err(failed)?;
        stream.set_write_timeout(Some(WAIT)).map_err(failed)?;
        session.relayed().insert(self.id, Arc::new(stream));
        Ok(Connected::Yes)
    }
}

/// Writes some of the request's input to a connection. No input ends that direction.
#[derive(Debug, Serialize, Deserialize)]
pub struct Transmit(pub u64);

impl Request for Transmit {
    /// The number of bytes that were written.
    type Reply = usize;

    fn is_idempotent(&self) -> bool {
        false
    }

    fn execute(self, session: &Session, input: Vec<u8>) -> Result<usize> {
        let stream = find(session, self.0)?;
        if input.is_empty() {
            return stream.shutdown(Shutdown::Write).map(|()| 0).map_err(failed);
        }
        match (&*stream).write(&input) {
            Err(error) if is_transient(&error) => Ok(0),
            written => written.map_err(failed),
        }
    }
}

/// Waits a while for bytes from a connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct Receive(pub u64);

impl Request for Receive {
    /// The bytes, which may be none so far. `None` if the server has ended its direction.
    type Reply = Option<Bytes>;

    fn is_idempotent(&self) -> bool {
        false
    }

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Option<Bytes>> {
        let mut buffer = vec![0; CHUNK_BYTES];
        match (&*find(session, self.0)?).read(&mut buffer) {
            Ok(0) => return Ok(None),
            Ok(count) => buffer.truncate(count),
            Err(error) if is_transient(&error) => buffer.clear(),
            Err(error) => return Err(failed(error)),
        }
        Ok(Some(Bytes(buffer)))
    }
}

/// Closes a connection, if it is open.
#[derive(Debug, Serialize, Deserialize)]
pub struct Disconnect(pub u64);

impl Request for Disconnect {
    type Reply = ();

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        if let Some(stream) = session.relayed().remove(&self.0) {
            let _ = stream.shutdown(Shutdown::Both);
        }
        Ok(())
    }
}

/// Closes the connections of a session, which ends the requests that wait for them.
pub(crate) fn disconnect_all(session: &Session) {
    for stream in std::mem::take(&mut *session.relayed()).into_values() {
        let _ = stream.shutdown(Shutdown::Both);
    }
}

fn find(session: &Session, id: u64) -> Result<Arc<TcpStream>> {
    session.relayed().get(&id).cloned().ok_or_else(|| failed(ErrorKind::NotConnected.into()))
}

fn is_transient(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

fn failed(error: std::io::Error) -> AgentError {
    AgentError::new("relay a connection", error)
}
