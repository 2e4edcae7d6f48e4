//! Locks on etcd, and the writes they guard.
//!
//! A lock is a key attached to a lease, and the revision that created the key is its fencing token.
//! By default each lock is taken through etcd's lock service, under a lease of its own that only
//! `renew` extends. With sessions, a client holds all its locks under one lease that a background
//! task keeps alive, as most applications do.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use deposed_core::{ClientError, LOCKED};
use deposed_history::Value;
use deposed_history::fencing::STALE_TOKEN;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::connection::Connection;
use super::errors::definite;
use super::kv::Keyspace;
use super::messages::{
    Compare, Delete, GrantLease, KeepAlive, Lease, Lock, Put, Range, RequestOp, RevokeLease, Txn,
};

/// etcd grants no lease shorter than one and a half election timeouts.
const LOCK_LEASE: GrantLease = GrantLease { ttl_seconds: 2 };
const SESSION_LEASE: GrantLease = GrantLease { ttl_seconds: 3 };
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(400);
/// The time for which a client stays in the queue of a lock that another one holds.
const LOCK_WAIT: Duration = Duration::from_secs(1);

/// The key and lease of each held lock, by token.
type Held = BTreeMap<i64, (String, i64)>;

/// The settings for locks, and the state that the clients of a node share.
#[derive(Clone, Default)]
pub(super) struct LockConfig {
    /// Whether a guarded resource rejects tokens older than the newest it has seen.
    pub(super) check_tokens: bool,
    pub(super) sessions: bool,
    /// Whether each heartbeat also grants a lease and lets it expire, as other applications would.
    pub(super) lease_churn: bool,
    /// The members that heartbeats try in turn.
    pub(super) members: Vec<Connection>,
    /// Shared, so that the client that replaces one after a timeout can renew its lock.
    pub(super) held: Arc<Mutex<Held>>,
}

/// The locks of one client.
#[derive(Default)]
pub(super) struct Locks {
    config: LockConfig,
    session: Option<i64>,
    heartbeat: JoinSet<()>,
}

impl Locks {
    pub(super) fn new(config: LockConfig) -> Self {
        Self { config, ..Self::default() }
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.config.held.lock().expect("not poisoned")
    }

    pub(super) fn stop_heartbeats(&mut self) {
        self.heartbeat = JoinSet::new();
    }

    pub(super) fn start_heartbeats(&mut self) {
        if let Some(lease) = self.session.filter(|_| self.heartbeat.is_empty()) {
            self.heartbeat.spawn(send_heartbeats(self.config.clone(), lease));
        }
    }

    /// Lets the session expire, and with it any lock that could not be released.
    pub(super) fn abandon_session(&mut self) {
        self.session = None;
        self.stop_heartbeats();
    }

    pub(super) async fn acquire(
        &mut self,
        kv: &mut Keyspace,
        lock: &str,
    ) -> Result<Value, ClientError> {
        let name = kv.key(lock);
        let connection = &mut kv.connection;
        let lease = self.fresh_lease(connection).await?;
        let (key, token) = if self.config.sessions {
            let put = Put { key: name.clone(), value: String::new(), lease: lease.id };
            let done =
                connection.mutate(Txn::when(Compare::revision_is(&name, 0), put.into())).await?;
            (name, done.succeeded.then_some(done.header.revision).ok_or_else(|| definite(LOCKED))?)
        } else {
            let mut waiting = connection.clone();
            let request = Lock { name, lease: lease.id };
            let Ok(granted) = timeout(LOCK_WAIT, waiting.mutate(request)).await else {
                // Without its lease, the request can no longer obtain the lock.
                connection.mutate(RevokeLease { id: lease.id }).await?;
                return Err(definite(LOCKED));
            };
            let key = granted?.key;
            // etcd 3.4 also grants the lock to a waiter whose lease has expired
            // (https://github.com/etcd-io/etcd/issues/11456), so check that the key still exists.
            let found = connection.mutate(Range { key: key.clone(), ..Range::default() }).await?;
            // If it does not, others held the lock for as long as this client could wait.
            (key, found.kvs.first().ok_or_else(|| definite(LOCKED))?.mod_revision)
        };
        self.held().insert(token, (key, lease.id));
        Ok(grant(token, &lease))
    }

    /// Returns a lease whose full TTL lies ahead: the renewed session, or else a new lease.
    async fn fresh_lease(&mut self, connection: &mut Connection) -> Result<Lease, ClientError> {
        if !self.config.sessions {
            return connection.query(LOCK_LEASE).await;
        }
        if let Some(id) = self.session {
            let lease = connection.query(KeepAlive { id }).await?;
            if lease.ttl_seconds > 0 {
                return Ok(lease);
            }
            self.abandon_session();
        }
        let lease = connection.query(SESSION_LEASE).await?;
        self.session = Some(lease.id);
        self.start_heartbeats();
        Ok(lease)
    }

    pub(super) async fn renew(
        &mut self,
        kv: &mut Keyspace,
        token: i64,
    ) -> Result<Value, ClientError> {
        let (_, id) = self.held().get(&token).cloned().ok_or_else(expired)?;
        let lease = kv.connection.mutate(KeepAlive { id }).await?;
        if lease.ttl_seconds <= 0 {
            self.held().remove(&token);
            return Err(expired());
        }
        if self.config.sessions && self.session != Some(id) {
            self.stop_heartbeats();
            self.session = Some(id);
            self.start_heartbeats();
        }
        Ok(grant(token, &lease))
    }

    pub(super) async fn release(
        &mut self,
        kv: &mut Keyspace,
        token: i64,
    ) -> Result<Value, ClientError> {
        let (key, _) = self.held().remove(&token).ok_or_else(expired)?;
        let still_held = Compare::revision_is(&key, token);
        let delete = RequestOp { delete: Some(Delete { key }), ..RequestOp::default() };
        kv.connection.mutate(Txn::when(still_held, delete)).await.map(|_| Value::Nil)
    }

    /// Writes to the resource that a lock guards: a key that holds the token of its last write.
    pub(super) async fn write(
        &self,
        kv: &mut Keyspace,
        lock: &str,
        token: i64,
    ) -> Result<Value, ClientError> {
        let put = Put {
            key: kv.key(&format!("guarded/{lock}")),
            value: format!("{token:020}"),
            lease: 0,
        };
        if !self.config.check_tokens {
            return kv.connection.mutate(put).await.map(|()| Value::Nil);
        }
        let stale = Compare::value_exceeds(&put.key, put.value.clone());
        let txn = Txn { compare: vec![stale], success: Vec::new(), failure: vec![put.into()] };
        let stale = kv.connection.mutate(txn).await?.succeeded;
        if stale { Err(definite(STALE_TOKEN)) } else { Ok(Value::Nil) }
    }
}

async fn send_heartbeats(mut config: LockConfig, id: i64) {
    loop {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        let member = config.members[0].allow(HEARTBEAT_INTERVAL);
        if member.query(KeepAlive { id }).await.is_err() {
            config.members.rotate_left(1);
        } else if config.lease_churn {
            let _ = member.query(LOCK_LEASE).await;
        }
    }
}

fn grant(token: i64, lease: &Lease) -> Value {
    json!({ "token": token, "lease_ms": lease.ttl_seconds * 1000 }).into()
}

fn expired() -> ClientError {
    definite(STALE_TOKEN)
}
