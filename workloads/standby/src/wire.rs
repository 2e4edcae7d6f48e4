//! The wire protocol: one JSON object per line over TCP, with one request in flight per connection.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::state::Op;

/// A longer line ends the connection.
const LINE_BYTES_MAX: u64 = 16 << 20;

/// One entry of the replicated log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The term in which the entry was appended.
    pub(crate) term: u64,
    #[serde(flatten)]
    pub(crate) op: Op,
}

/// A request to a component of the store.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "f", rename_all = "kebab-case")]
pub enum Request {
    /// Identifies the caller. It is the first message on a connection and has no reply.
    Hello {
        /// A node's name, or a client's.
        from: String,
    },
    /// Asks any process for its [`Reply::Status`].
    Status,

    /// Client to node: the value of a key.
    Read {
        /// The key.
        key: String,
    },
    /// Client to node: a replicated write.
    Write {
        /// The key.
        key: String,
        /// The new value.
        value: Value,
    },
    /// Client to node: a replicated write, if the key has the old value (null: is absent).
    Cas {
        /// The key.
        key: String,
        /// The expected value.
        old: Value,
        /// The new value.
        new: Value,
    },
    /// Client to node: adds to a replicated list.
    Append {
        /// The list.
        list: String,
        /// The element to append.
        value: Value,
    },
    /// Client to node: a whole replicated list.
    List {
        /// The list.
        list: String,
    },
    /// Client to node: takes a lock.
    Acquire {
        /// The lock.
        lock: String,
        /// The name of the client.
        owner: String,
        /// The length of the lease, in milliseconds.
        ttl_ms: u64,
    },
    /// Client to node: renews a lock's lease.
    Renew {
        /// The lock.
        lock: String,
        /// The token it was taken with.
        token: u64,
    },
    /// Client to node: releases a lock.
    Release {
        /// The lock.
        lock: String,
        /// The token it was taken with.
        token: u64,
    },
    /// Client to node: writes to the volume, under the leader's token.
    Put {
        /// The unique id of the write.
        id: String,
        /// The new content.
        value: Value,
    },
    /// Client to node: the id of the write that the leader would find on the volume, or null.
    Get,
    /// Client to node: calls the external service under the leader's token.
    Call {
        /// The request id, which retries keep.
        id: String,
        /// The payload.
        value: Value,
    },

    /// To the volume: a write.
    VolumeWrite {
        /// The writer's token.
        token: u64,
        /// The unique id of the write.
        id: String,
        /// The new content.
        value: Value,
        /// The register: a lock's name, or `leader`.
        grant: String,
    },
    /// To the volume: the id of the last write it accepted, or null.
    VolumeRead {
        /// The register: a lock's name, or `leader`.
        grant: String,
    },
    /// Observer to volume: revokes a client's access and resets its connections.
    Revoke {
        /// The name of the client.
        client: String,
    },
    /// Observer to volume: restores a client's access.
    Admit {
        /// The name of the client.
        client: String,
    },
    /// To the external service.
    Perform {
        /// The calling leader's token, which is logged but not checked.
        token: u64,
        /// The request id, which retries keep.
        id: String,
        /// The payload.
        value: Value,
    },

    /// Leader to follower: Raft's AppendEntries.
    Entries {
        /// The leader's term.
        term: u64,
        /// The leader.
        leader: String,
        /// The position before the first entry.
        prev_index: u64,
        /// The term of the entry there.
        prev_term: u64,
        /// The entries to append.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: u64,
    },
    /// Candidate to node: Raft's RequestVote.
    Vote {
        /// The term.
        term: u64,
        /// The name of the candidate.
        candidate: String,
        /// The index of the candidate's last entry.
        last_index: u64,
        /// The term of the entry there.
        last_term: u64,
        /// Whether this is a pre-vote, which changes no state.
        pre_vote: bool,
    },
    /// Follower to leader: requests a read lease.
    ReadLease {
        /// The name of the follower.
        node: String,
        /// The term it believes is current.
        term: u64,
    },
    /// Leader to observer: renews the leader lease.
    Renewal {
        /// The name of the leader.
        node: String,
        /// The leader's token.
        token: u64,
    },
    /// Observer to node: reject leaders with older tokens, and reply with the log's status.
    Prepare {
        /// The token of the next leader.
        token: u64,
    },
    /// Observer to node: become the leader.
    Promote {
        /// The new token. The lease must be requested separately.
        token: u64,
    },
}

/// A reply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Reply {
    /// The request succeeded.
    Ok {
        /// The result, or null.
        value: Value,
        /// The node that served the request.
        node: String,
        /// The node's leader token, or 0 if it is not the leader.
        token: u64,
    },
    /// The request definitely failed.
    Fail {
        /// The reason.
        error: String,
    },
    /// A comparison was made and was false.
    Precondition,
    /// The request may have taken effect, or may still do so.
    Info {
        /// The reason.
        error: String,
    },
    /// The request failed because this node is not the leader.
    NotLeader {
        /// The likely leader.
        leader: Option<String>,
    },
    /// The request failed because a newer token exists.
    Stale {
        /// The newer token.
        token: u64,
    },
    /// The status of a node.
    Status {
        /// The node's name.
        node: String,
        /// Whether it believes it leads.
        leads: bool,
        /// The current term, which is also a leader's token.
        term: u64,
        /// The index of the last entry.
        last_index: u64,
        /// The term of the entry there.
        last_term: u64,
        /// The commit index.
        commit: u64,
    },
    /// The reply to [`Request::Entries`].
    Position {
        /// Whether the previous entry matched.
        fits: bool,
        /// The last matching index, or the index to retry from.
        index: u64,
    },
    /// The reply to [`Request::Vote`].
    Voted {
        /// Whether it is granted.
        granted: bool,
        /// The voter's term.
        term: u64,
    },
    /// A lease was granted, a term from when the request was received.
    Granted {
        /// The expiry on the grantor's wall clock, in milliseconds since the Unix epoch.
        until_ms: u64,
    },
}

impl Reply {
    pub(crate) fn fail(error: impl Into<String>) -> Self {
        Self::Fail { error: error.into() }
    }

    pub(crate) fn info(error: impl Into<String>) -> Self {
        Self::Info { error: error.into() }
    }
}

/// The reason why a request got no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was not sent.
    #[error("{0}")]
    NotSent(String),
    /// The request may have arrived.
    #[error("{0}")]
    NoAnswer(String),
}

/// A lazily opened connection to a store process.
#[derive(Debug)]
pub struct Link {
    addr: SocketAddr,
    from: String,
    stream: Option<BufReader<TcpStream>>,
}

impl Link {
    /// Creates an unconnected link that identifies itself as `from`.
    pub fn new(addr: SocketAddr, from: impl Into<String>) -> Self {
        Self { addr, from: from.into(), stream: None }
    }

    /// Returns the remote address.
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Connects, unless it is connected.
    ///
    /// # Errors
    /// If nobody answers within the limit.
    pub async fn open(&mut self, limit: Duration) -> Result<(), CallError> {
        let closed = |stream: &BufReader<TcpStream>| {
            // Between requests, a readable socket means that the peer has closed it.
            !matches!(stream.get_ref().try_read(&mut [0]),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock)
        };
        if self.stream.as_ref().is_some_and(closed) {
            self.stream = None;
        }
        if self.stream.is_none() {
            let refused = |why: &dyn std::fmt::Display| {
                CallError::NotSent(format!("connect to {}: {why}", self.addr))
            };
            let connected = timeout(limit, TcpStream::connect(self.addr)).await;
            let connected =
                connected.map_err(|_| refused(&format_args!("timed out after {limit:?}")))?;
            let stream = connected.map_err(|e| refused(&e))?;
            stream.set_nodelay(true).map_err(|e| refused(&e))?;
            let mut stream = BufReader::new(stream);
            let hello = line(&Request::Hello { from: self.from.clone() });
            stream.get_mut().write_all(&hello).await.map_err(|e| refused(&e))?;
            self.stream = Some(stream);
        }
        Ok(())
    }

    /// Sends a request and waits for the reply. After an error the connection is closed.
    ///
    /// # Errors
    /// If there is no reply within the limit.
    pub async fn call(&mut self, request: &Request, limit: Duration) -> Result<Reply, CallError> {
        self.open(limit).await?;
        // Take the stream, so that cancellation cannot leave a half-used connection behind.
        let mut stream = self.stream.take().expect("it was just opened");
        let exchange = async {
            stream.get_mut().write_all(&line(request)).await?;
            let line = read_line(&mut stream).await?;
            let line = line.ok_or_else(|| io::Error::other("the connection was closed"))?;
            Ok::<Reply, io::Error>(serde_json::from_slice(&line)?)
        };
        let lost = |why: String| CallError::NoAnswer(format!("no reply from {}: {why}", self.addr));
        let reply = timeout(limit, exchange).await;
        let reply = reply.map_err(|_| lost(format!("timed out after {limit:?}")))?;
        let reply = reply.map_err(|e| lost(e.to_string()))?;
        self.stream = Some(stream);
        Ok(reply)
    }

    /// Ends the connection.
    pub fn close(&mut self) {
        self.stream = None;
    }
}

/// A message as a line.
pub(crate) fn line(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(message).expect("all map keys are strings");
    bytes.push(b'\n');
    bytes
}

/// The next line; `None` at the end.
pub(crate) async fn read_line(
    stream: &mut (impl AsyncBufRead + Unpin),
) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    stream.take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes).await?;
    match bytes.last() {
        None => Ok(None),
        Some(b'\n') => Ok(Some(bytes)),
        Some(_) => Err(io::Error::other("a line was cut short, or is too long")),
    }
}
