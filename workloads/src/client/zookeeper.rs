//! The client for ZooKeeper. Each client stays on its own node.
//!
//! A lock is an ephemeral znode in a session of its own, and the zxid that created it is its token.
//!
//! | Error | Outcome |
//! |---|---|
//! | any error while connecting or reading | fail |
//! | a write returns `NoNode`, `NodeExists` or `BadVersion` | fail |
//! | a write times out or returns anything else, such as `ConnectionLoss` or `SessionExpired` | **info** |

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    ClientError, ClientKind, Endpoint, EndpointConfig, Invocation, PrimaryReport, SettingError,
    StatusError, StatusQuery,
};
use deposed_history::Value;
use deposed_history::fencing::STALE_TOKEN;
use futures_util::TryFutureExt;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use zookeeper_client::{Acls, Client, CreateMode, Error, SessionInfo, SessionState};

use super::driver::{
    Attempt, Connection, Driver, DriverEndpoint, DriverError, decode, query_status,
};
use super::operation::ClientOperation;

const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// The client selected by `kind = "zookeeper"`.
#[rustfmt::skip]
pub(super) const KIND: ClientKind = ClientKind {
    name: "zookeeper",
    supports: &[
        "read", "write", "cas", "set-add", "set-read", "acquire", "renew", "release", "fenced-write",
        "delete", "read-text", "write-text",
    ],
    settings: &["read", "token"],
    namespace: None,
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let reads = [("quorum", Read::Quorum), ("sync", Read::Sync), ("local", Read::Local)];
    let driver = ZooKeeper {
        addr: config.addr,
        read: config.choice("read", &reads)?,
        check_tokens: config.choice("token", &[("zxid", true), ("none", false)])?,
    };
    Ok(DriverEndpoint::shared(driver, &config))
}

impl From<Error> for DriverError {
    fn from(error: Error) -> Self {
        Self::new(matches!(error, Error::NoNode | Error::NodeExists | Error::BadVersion), error)
    }
}

/// The way a server is brought up to date before a read.
#[derive(Clone, Copy)]
enum Read {
    Local,
    /// `sync` consults only the leader, which may have been deposed.
    Sync,
    /// A write in the same session goes through a quorum.
    Quorum,
}

#[derive(Clone, Copy)]
struct ZooKeeper {
    addr: SocketAddr,
    read: Read,
    check_tokens: bool,
}

impl ZooKeeper {
    /// Opens or resumes a lock's session, which outlives its connection. Both restart the timeout on
    /// the leader, whereas a follower reports heartbeats to the leader only later.
    async fn lock_session(self, resume: Option<SessionInfo>) -> Result<Client, Error> {
        let mut connector = Client::connector().with_session_timeout(LOCK_SESSION_TIMEOUT);
        if let Some(session) = resume {
            connector = connector.with_session(session);
        }
        connector.with_detached().with_fail_eagerly().connect(&self.addr.to_string()).await
    }

    async fn server_report(self) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(self.addr).await?;
        let mut report = String::new();
        stream.write_all(b"srvr").await?;
        stream.read_to_string(&mut report).await?;
        Ok(report)
    }
}

#[async_trait]
impl Driver for ZooKeeper {
    async fn open(&self) -> Result<Box<dyn Connection>, DriverError> {
        let connector = Client::connector().with_session_timeout(SESSION_TIMEOUT);
        let client = connector.with_fail_eagerly().connect(&self.addr.to_string()).await?;
        Ok(Box::new(Znodes { server: *self, client, lock: None }))
    }
}

#[async_trait]
impl StatusQuery for ZooKeeper {
    async fn ready(&self) -> Result<(), StatusError> {
        self.primaries().await.map(drop)
    }

    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
        let report =
            query_status(self.server_report().map_err(|e| DriverError::Unknown(e.to_string())))
                .await?;
        let field = |prefix: &str| report.lines().find_map(|line| line.strip_prefix(prefix));
        let mode =
            field("Mode: ").ok_or_else(|| StatusError::NotReady(report.trim().to_owned()))?;
        let zxid = field("Zxid: 0x").and_then(|hex| u64::from_str_radix(hex, 16).ok());
        Ok(PrimaryReport::own(matches!(mode, "leader" | "standalone"), zxid.map(|zxid| zxid >> 32)))
    }
}

struct Znodes {
    server: ZooKeeper,
    client: Client,
    lock: Option<HeldLock>,
}

struct HeldLock {
    token: i64,
    session: SessionInfo,
    /// The connection that sends heartbeats; `None` once the holder has been suspended.
    heartbeats: Option<Client>,
}

#[async_trait]
impl Connection for Znodes {
    fn is_usable(&self) -> bool {
        self.client.state() == SessionState::SyncConnected
    }

    async fn perform(
        &mut self,
        op: &Invocation,
        attempt: &mut Attempt,
    ) -> Result<Value, ClientError> {
        match ClientOperation::parse(op)? {
            ClientOperation::Read { key } => {
                Ok(attempt.query(self.get(key, self.server.read)).await?.0)
            }
            ClientOperation::Write { key, value } => attempt.mutate(self.put(key, value)).await,
            ClientOperation::ReadText { key } => {
                let found = attempt.query(self.get_bytes(key, self.server.read)).await?;
                Ok(found.map(|(data, _)| String::from_utf8_lossy(&data).into_owned()).into())
            }
            ClientOperation::WriteText { key, text } => attempt.mutate(self.put(key, text)).await,
            ClientOperation::Delete { key } => attempt.mutate(self.delete(key)).await,
            ClientOperation::Cas { key, old, new } => {
                let (found, version) = attempt.query(self.get(key, Read::Quorum)).await?;
                if found.as_int() != Some(old) {
                    return Err(ClientError::Precondition);
                }
                attempt.mutate(self.replace(key, version, new)).await
            }
            ClientOperation::SetAdd(n) => {
                attempt.mutate(self.replace(&format!("set-{n}"), None, n)).await
            }
            ClientOperation::SetRead => {
                attempt.query(catch_up(&self.client, self.server.read)).await?;
                let names = attempt.query(self.client.list_children("/")).await?;
                Ok(Value::List(
                    names.iter().filter_map(|n| n.strip_prefix("set-")).map(decode).collect(),
                ))
            }
            ClientOperation::Acquire { lock } => {
                let (session, token) = self.acquire(lock, attempt).await?;
                Ok(self.hold(session, token, op))
            }
            ClientOperation::Renew { token, .. } => {
                let session = attempt.query(self.resume(token)).await?;
                // The renewal counts only if the leader that accepted it still has a quorum.
                attempt.mutate(catch_up(&session, Read::Quorum)).await?;
                Ok(self.hold(session, token, op))
            }
            // An expired session cannot write, so this never deletes a successor's znode.
            ClientOperation::Release { lock, token } => {
                let session = attempt.query(self.resume(token)).await?;
                attempt.mutate(session.delete(&format!("/{lock}"), None)).await.map(|()| Value::Nil)
            }
            ClientOperation::FencedWrite { key, token: Some(token), .. } => {
                let key = format!("guarded-{key}");
                let (newest, version) = attempt.query(self.get(&key, Read::Local)).await?;
                if self.server.check_tokens && newest.as_int() > Some(token) {
                    return Err(ClientError::Definite(STALE_TOKEN.into()));
                }
                attempt.mutate(self.replace(&key, version, token)).await
            }
            _ => Err(ClientOperation::unsupported(op)),
        }
    }
}

impl Znodes {
    /// Returns a znode's value and version, or nil and `None`.
    async fn get(&self, key: &str, read: Read) -> Result<(Value, Option<i32>), Error> {
        let found = self.get_bytes(key, read).await?;
        Ok(found.map_or((Value::Nil, None), |(data, version)| (decode(data), Some(version))))
    }

    async fn get_bytes(&self, key: &str, read: Read) -> Result<Option<(Vec<u8>, i32)>, Error> {
        catch_up(&self.client, read).await?;
        match self.client.get_data(&format!("/{key}")).await {
            Err(Error::NoNode) => Ok(None),
            result => result.map(|(data, stat)| Some((data, stat.version))),
        }
    }

    async fn delete(&self, key: &str) -> Result<Value, Error> {
        match self.client.delete(&format!("/{key}"), None).await {
            Err(Error::NoNode) => Ok(Value::Nil),
            result => result.map(|()| Value::Nil),
        }
    }

    async fn put(&self, key: &str, value: impl ToString) -> Result<Value, Error> {
        match self.client.set_data(&format!("/{key}"), value.to_string().as_bytes(), None).await {
            Err(Error::NoNode) => self.replace(key, None, value).await,
            result => result.map(|_| Value::Nil),
        }
    }

    /// Writes a znode if it has this version or, for `None`, does not exist.
    async fn replace(
        &self,
        key: &str,
        version: Option<i32>,
        value: impl ToString,
    ) -> Result<Value, Error> {
        let path = format!("/{key}");
        let data = value.to_string().into_bytes();
        if version.is_some() {
            self.client.set_data(&path, &data, version).await?;
        } else {
            let mode = CreateMode::Persistent.with_acls(Acls::anyone_all());
            self.client.create(&path, &data, &mode).await?;
        }
        Ok(Value::Nil)
    }

    async fn acquire(
        &mut self,
        lock: &str,
        attempt: &mut Attempt,
    ) -> Result<(Client, i64), ClientError> {
        self.lock = None;
        let path = format!("/{lock}");
        if attempt.query(self.client.check_stat(&path)).await?.is_some() {
            return Err(ClientError::Definite(deposed_core::LOCKED.into()));
        }
        let session = attempt.query(self.server.lock_session(None)).await?;
        let mode = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
        let (stat, _) = attempt.mutate(session.create(&path, &[], &mode)).await?;
        Ok((session, stat.czxid))
    }

    /// Remembers a lock and returns its grant.
    fn hold(&mut self, client: Client, token: i64, op: &Invocation) -> Value {
        let lease_ms = client.session_timeout().as_millis() as u64;
        let session = client.session().clone();
        self.lock =
            Some(HeldLock { token, session, heartbeats: (!op.then_suspend).then_some(client) });
        json!({ "token": token, "lease_ms": lease_ms }).into()
    }

    /// Reconnects to a lock's session. It is left to expire unless it is passed to [`Self::hold`].
    async fn resume(&mut self, token: i64) -> Result<Client, Error> {
        let lock = self.lock.take_if(|lock| lock.token == token).ok_or(Error::SessionExpired)?;
        drop(lock.heartbeats);
        self.server.lock_session(Some(lock.session)).await
    }
}

async fn catch_up(client: &Client, read: Read) -> Result<(), Error> {
    match read {
        Read::Local => Ok(()),
        Read::Sync => client.sync("/").await,
        Read::Quorum => client.set_data("/", &[], None).await.map(drop),
    }
}
