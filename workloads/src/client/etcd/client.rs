//! The etcd client's settings, status query and dispatch of operations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, ClientKind, Endpoint, EndpointConfig, Invocation, PrimaryReport,
    SettingError, StatusError, StatusQuery,
};
use deposed_history::Value;
use serde_json::json;

use super::connection::Connection;
use super::kv::{Keyspace, delivered_name};
use super::lock::{LockConfig, Locks};
use super::messages::{GrantLease, Status};
use super::watch::Watcher;
use crate::client::operation::{ClientOperation, MicroOp};

const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that a poll may spend on confirming a term. A leader that is cut off takes all of it.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(400);

/// The client selected by `kind = "etcd"`. All its settings are optional.
#[rustfmt::skip]
pub(crate) const KIND: ClientKind = ClientKind {
    name: "etcd",
    supports: &[
        "read", "write", "cas", "append", "acquire", "renew", "release", "fenced-write",
        "put-leased", "list-txn", "register-txn", "bank-transfer", "bank-read", "set-add",
        "set-read", "counter-add", "counter-read", "enqueue", "dequeue", "watch", "delete",
        "read-text", "write-text", "replica-txn", "ack",
    ],
    settings: &[
        "read", "token", "session", "lease_churn", "endpoints", "prefix", "ca_file", "cert_file",
        "key_file", "server_name", "user", "password",
    ],
    namespace: Some("prefix"),
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let flag = |name| config.choice(name, &[("false", false), ("true", true)]);
    let mut members = vec![Connection::new(config.addr, &config)?];
    for text in config.optional("endpoints").unwrap_or_default().split_terminator(',') {
        let addr = text
            .trim()
            .parse()
            .map_err(|e| SettingError::unusable("endpoints", format!("`{text}`: {e}")))?;
        if addr != config.addr {
            members.push(Connection::new(addr, &config)?);
        }
    }
    let kv = Keyspace {
        connection: members[0].clone(),
        prefix: config.optional("prefix").unwrap_or_default().into(),
        serializable: config.choice("read", &[("linearizable", false), ("serializable", true)])?,
    };
    let locks = LockConfig {
        check_tokens: config.choice("token", &[("revision", true), ("none", false)])?,
        sessions: flag("session")?,
        lease_churn: flag("lease_churn")?,
        members,
        held: Arc::default(),
    };
    let status_connection = kv.connection.clone().into();
    let (led_term, timeout) = (AtomicU64::new(0), config.timeout);
    Ok(Arc::new(EtcdEndpoint { kv, locks, status_connection, led_term, timeout }))
}

struct EtcdEndpoint {
    kv: Keyspace,
    locks: LockConfig,
    /// Kept open between status queries, because a login is slow and needs a quorum.
    status_connection: tokio::sync::Mutex<Connection>,
    /// The last term in which the member is known to have led, or 0.
    led_term: AtomicU64,
    timeout: Duration,
}

impl EtcdEndpoint {
    /// Returns whether a member that reports leading in a term has led in that one.
    ///
    /// A status has the term of the last entry that the member has applied. So a new leader reports its predecessor's
    /// term until it has committed an entry of its own. A linearizable read waits for that entry.
    async fn has_led_in(&self, term: u64, connection: Connection) -> bool {
        if term != 0 && self.led_term.load(Ordering::Relaxed) == term {
            return true;
        }
        let mut kv = Keyspace { connection, serializable: false, ..self.kv.clone() };
        kv.connection.allow(CONFIRMATION_TIMEOUT);
        let has_read = kv.get("ready").await.is_ok();
        let is_confirmed = has_read && term_as_leader(&mut kv.connection).await == Ok(Some(term));
        if is_confirmed {
            self.led_term.store(term, Ordering::Relaxed);
        }
        is_confirmed
    }
}

/// Returns the term in a member's status, if that names the member itself as the leader.
async fn term_as_leader(connection: &mut Connection) -> Result<Option<u64>, ClientError> {
    let status = connection.query(Status {}).await?;
    let leads = status.leader != 0 && status.leader == status.header.member_id;
    Ok(leads.then_some(status.raft_term))
}

#[async_trait]
impl Endpoint for EtcdEndpoint {
    async fn connect(&self, _process: u32) -> Result<Box<dyn Client>, ClientError> {
        let mut kv = self.kv.clone();
        let locks = Locks::new(self.locks.clone());
        kv.connection.allow(self.timeout).open().await?;
        Ok(Box::new(EtcdClient { kv, locks, watcher: Watcher::default(), timeout: self.timeout }))
    }

    fn status_query(&self) -> Option<&dyn StatusQuery> {
        Some(self)
    }
}

#[async_trait]
impl StatusQuery for EtcdEndpoint {
    /// A member is ready when it can read through a quorum.
    async fn ready(&self) -> Result<(), StatusError> {
        let mut kv = Keyspace { serializable: false, ..self.kv.clone() };
        kv.connection.allow(2 * STATUS_TIMEOUT);
        kv.get("ready").await.map(drop).map_err(StatusError::failed)
    }

    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
        let mut connection = self.status_connection.lock().await.clone();
        let term = term_as_leader(connection.allow(STATUS_TIMEOUT)).await;
        *self.status_connection.lock().await = connection.clone();
        let Some(term) = term.map_err(StatusError::failed)? else { return Ok(Vec::new()) };
        Ok(PrimaryReport::own(true, self.has_led_in(term, connection).await.then_some(term)))
    }
}

struct EtcdClient {
    kv: Keyspace,
    locks: Locks,
    watcher: Watcher,
    timeout: Duration,
}

#[async_trait]
impl Client for EtcdClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        self.kv.connection.allow(op.patience.unwrap_or(self.timeout));
        self.locks.start_heartbeats();
        let result = self.perform(op).await?;
        if op.then_suspend {
            self.locks.stop_heartbeats();
        }
        Ok(ClientOperation::complete(op, result))
    }
}

impl EtcdClient {
    async fn perform(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        let Self { kv, locks, watcher, .. } = self;
        let keys = |steps: &[MicroOp]| steps.iter().map(|step| step.key).collect();
        match ClientOperation::parse(op)? {
            ClientOperation::Read { key } | ClientOperation::ReadText { key } => kv.get(key).await,
            ClientOperation::Write { key, value } => kv.put(key, value.into(), 0).await,
            ClientOperation::WriteText { key, text } => kv.put(key, text.into(), 0).await,
            ClientOperation::Delete { key } => kv.delete(key).await,
            ClientOperation::Cas { key, old, new } => kv.cas(key, old, new).await,
            ClientOperation::Append { key, id } => {
                kv.put(&format!("{key}/{id}"), id.into(), 0).await
            }
            ClientOperation::ReadLog { key } => {
                Ok(Value::Map(vec![("values".into(), kv.elements(key).await?)]))
            }
            ClientOperation::Acquire { lock } => locks.acquire(kv, lock).await,
            ClientOperation::Renew { token, .. } => {
                locks.renew(kv, token).await.inspect_err(|_| locks.abandon_session())
            }
            ClientOperation::Release { token, .. } => {
                locks.release(kv, token).await.inspect_err(|_| locks.abandon_session())
            }
            ClientOperation::FencedWrite { key, token: Some(token), .. } => {
                locks.write(kv, key, token).await
            }
            ClientOperation::PutLeased { key, lease_ms } => {
                let lease =
                    kv.connection.query(GrantLease { ttl_seconds: lease_ms / 1000 }).await?;
                kv.put(key, 1.into(), lease.id).await?;
                Ok(json!({ "lease_ms": lease.ttl_seconds * 1000 }).into())
            }
            ClientOperation::ListTxn(steps) => {
                let append = |list: &Value, n: i64| {
                    [list.as_list().unwrap_or_default(), &[n.into()]].concat().into()
                };
                kv.transact("list", keys(&steps), |rows| apply(rows, &steps, append)).await
            }
            ClientOperation::ReplicaTxn(steps) => {
                let mut local = Keyspace { serializable: true, ..kv.clone() };
                let read = |rows: &mut Rows| apply(rows, &steps, |list, _| list.clone());
                let result = local.transact("list", keys(&steps), read).await;
                kv.connection = local.connection;
                result
            }
            ClientOperation::RegisterTxn(steps) => {
                kv.transact("register", keys(&steps), |rows| apply(rows, &steps, |_, n| n.into()))
                    .await
            }
            ClientOperation::BankTransfer { from, to, amount } => {
                kv.transact("bank", vec![from, to], |rows| {
                    add(rows, &[(from, -amount), (to, amount)])
                })
                .await
            }
            ClientOperation::BankRead { accounts } => {
                let balances =
                    |rows: &mut Rows| Value::List(rows.values().cloned().map(or_zero).collect());
                kv.transact("bank", (0..accounts).collect(), balances).await
            }
            ClientOperation::SetAdd(n) => kv.put(&format!("set/{n}"), n.into(), 0).await,
            ClientOperation::SetRead => kv.elements("set").await,
            ClientOperation::CounterAdd(n) => {
                kv.transact("counter", vec![0], |rows| add(rows, &[(0, n)])).await
            }
            ClientOperation::CounterRead => kv.get("counter/0").await.map(or_zero),
            ClientOperation::Enqueue(n) => kv.put(&format!("queue/{n:020}"), n.into(), 0).await,
            ClientOperation::Dequeue => kv.deliver("queue").await,
            ClientOperation::Ack(n) => kv.delete(&delivered_name("queue", &n.into())).await,
            ClientOperation::Watch { key, after } => watcher.poll(kv, key, after).await,
            _ => Err(ClientOperation::unsupported(op)),
        }
    }
}

type Rows = BTreeMap<i64, Value>;

/// Applies a transaction's steps to its snapshot and returns the results of the reads.
fn apply(rows: &mut Rows, steps: &[MicroOp], write: fn(&Value, i64) -> Value) -> Value {
    let mut reads = Vec::new();
    for step in steps {
        let row = rows.entry(step.key).or_default();
        match step.write {
            Some(value) => *row = write(row, value),
            None => reads.push(row.clone()),
        }
    }
    Value::List(reads)
}

fn add(rows: &mut Rows, amounts: &[(i64, i64)]) -> Value {
    for &(key, amount) in amounts {
        let row = rows.entry(key).or_default();
        *row = (row.as_int().unwrap_or(0) + amount).into();
    }
    Value::Nil
}

fn or_zero(value: Value) -> Value {
    if value.is_nil() { 0.into() } else { value }
}
