//! The `standby` client's settings, status query and operations.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, ClientKind, Endpoint, EndpointConfig, Invocation, PrimaryReport,
    SettingError, StatusError, StatusQuery,
};
use deposed_history::Value;
use deposed_history::fencing::STALE_TOKEN;
use deposed_standby::{CallError, Link, Peer, Reply, Request};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::operation::ClientOperation;

const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of nodes that one operation may be sent to.
const MAX_HOPS: usize = 3;
/// The delay after a failure, so that a cluster without a leader does not flood the history.
const FAILURE_DELAY: Duration = Duration::from_millis(50);
/// The time for which a client caches the leader before it asks its own node again. This spreads
/// clients over both leaders during a split brain.
const LEADER_CACHE_TIME: Duration = Duration::from_millis(500);
/// The resource that accepts every request without checking tokens.
const EXTERNAL: &str = "external";

/// The client selected by `kind = "standby"`.
pub(crate) const KIND: ClientKind = ClientKind {
    name: "standby",
    supports: &["read", "write", "cas", "append", "acquire", "renew", "release", "fenced-write"],
    settings: &["nodes", "volume", "lock_ms"],
    namespace: None,
    endpoint,
    records: Some(super::records::read),
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let nodes: String = config.required("nodes")?;
    Ok(Arc::new(StandbyEndpoint {
        addr: config.addr,
        nodes: (nodes.split(',').map(str::parse).collect::<Result<_, _>>())
            .map_err(|error| SettingError::unusable("nodes", error))?,
        volume: config.required("volume")?,
        lock_ms: config.required("lock_ms")?,
        timeout: config.timeout,
    }))
}

#[derive(Clone)]
struct StandbyEndpoint {
    addr: SocketAddr,
    nodes: Vec<Peer>,
    volume: SocketAddr,
    lock_ms: u64,
    timeout: Duration,
}

impl StandbyEndpoint {
    /// The store node that a client asks first: its own, or any if its node has another role.
    fn home(&self, process: u32) -> usize {
        let own = self.nodes.iter().position(|peer| peer.addr == self.addr);
        own.unwrap_or(process as usize % self.nodes.len())
    }

    async fn query_status(&self) -> Result<Reply, StatusError> {
        let mut link = Link::new(self.addr, "status");
        link.call(&Request::Status, STATUS_TIMEOUT).await.map_err(StatusError::failed)
    }
}

#[async_trait]
impl Endpoint for StandbyEndpoint {
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let home = self.home(process);
        let name = format!("client-{process}");
        let link = |addr| Link::new(addr, name.as_str());
        let mut client = StandbyClient {
            endpoint: self.clone(),
            links: self.nodes.iter().map(|peer| link(peer.addr)).collect(),
            volume: link(self.volume),
            name: name.clone(),
            home,
            leader: home,
            leader_since: Instant::now(),
            served_by: None,
        };
        let opened = client.links[home].open(self.timeout).await;
        opened.map_err(|error| ClientError::Definite(error.to_string()))?;
        Ok(Box::new(client))
    }

    fn status_query(&self) -> Option<&dyn StatusQuery> {
        Some(self)
    }
}

#[async_trait]
impl StatusQuery for StandbyEndpoint {
    /// A store node is ready when it knows a leader; a node in another role, when it answers.
    async fn ready(&self) -> Result<(), StatusError> {
        self.query_status().await?;
        if self.nodes.iter().all(|peer| peer.addr != self.addr) {
            return Ok(());
        }
        let mut link = Link::new(self.addr, "status");
        let read = link.call(&Request::Get, STATUS_TIMEOUT).await.map_err(StatusError::failed)?;
        match read {
            Reply::Ok { .. } | Reply::NotLeader { leader: Some(_) } => Ok(()),
            reply => Err(StatusError::NotReady(format!("no leader: {reply:?}"))),
        }
    }

    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
        Ok(match self.query_status().await? {
            Reply::Status { leads, term, .. } => PrimaryReport::own(leads, Some(term)),
            _ => Vec::new(),
        })
    }
}

struct StandbyClient {
    endpoint: StandbyEndpoint,
    /// One link per node, in the order of [`StandbyEndpoint::nodes`].
    links: Vec<Link>,
    volume: Link,
    name: String,
    /// The node to ask first.
    home: usize,
    /// The cached leader.
    leader: usize,
    leader_since: Instant,
    /// The store node that served the last operation.
    served_by: Option<Server>,
}

#[async_trait]
impl Client for StandbyClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        let operation = ClientOperation::parse(op)?;
        let request = self.request(&operation).ok_or_else(|| ClientOperation::unsupported(op))?;
        let leader = self.presumed_leader();
        let timeout = op.patience.unwrap_or(self.endpoint.timeout);
        let (value, server) = match request {
            // A lock holder writes to the volume directly.
            Request::VolumeWrite { .. } => {
                classify(self.volume.call(&request, timeout).await, Access::Write)?
            }
            Request::Read { .. } | Request::List { .. } => {
                self.send(self.home, &request, Access::Read, timeout).await?
            }
            Request::Get => self.send(leader, &request, Access::Read, timeout).await?,
            _ => self.send(leader, &request, Access::Write, timeout).await?,
        };
        let lease_ms = self.endpoint.lock_ms;
        let result = match operation {
            ClientOperation::Read { .. } => value,
            ClientOperation::ReadLog { .. } => {
                server.result("values", value.as_array().cloned().unwrap_or_default().into())
            }
            ClientOperation::ReadVolume => server.result("last", value.as_str().into()),
            ClientOperation::Append { id, .. }
            | ClientOperation::FencedWrite { token: None, id, .. } => {
                server.result("id", id.into())
            }
            ClientOperation::Acquire { .. } => json!({ "token": value, "lease_ms": lease_ms }),
            ClientOperation::Renew { token, .. } => json!({ "token": token, "lease_ms": lease_ms }),
            _ => serde_json::Value::Null,
        };
        // The volume is not a store node, and its replies carry the token of a lock.
        let is_store_node = !matches!(request, Request::VolumeWrite { .. });
        self.served_by = is_store_node.then_some(server);
        Ok(ClientOperation::complete(op, result.into()))
    }

    fn server(&self) -> Option<deposed_history::Server<'_>> {
        let Server { node, token } = self.served_by.as_ref()?;
        let leader = *token != 0;
        Some(deposed_history::Server { node, epoch: leader.then_some(*token), leader })
    }

    async fn close(&mut self) {
        self.links.iter_mut().for_each(Link::close);
    }
}

/// Whether a request changes data, which makes a missing reply indefinite.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

/// The node that served a request, and its fencing token (0 for a follower).
struct Server {
    node: String,
    token: u64,
}

impl Server {
    /// Builds a result with one field, and the identity of the server.
    fn result(&self, field: &str, value: serde_json::Value) -> serde_json::Value {
        let mut result = json!({ field: value, "node": self.node, "epoch": self.token });
        if self.token == 0 {
            result["role"] = "follower".into();
        }
        result
    }
}

impl StandbyClient {
    fn request(&self, operation: &ClientOperation<'_>) -> Option<Request> {
        let unsigned = |token: i64| u64::try_from(token).ok();
        Some(match *operation {
            ClientOperation::Read { key } => Request::Read { key: key.into() },
            ClientOperation::ReadLog { key } => Request::List { list: key.into() },
            ClientOperation::ReadVolume => Request::Get,
            ClientOperation::Write { key, value } => {
                Request::Write { key: key.into(), value: value.into() }
            }
            ClientOperation::Cas { key, old, new } => {
                Request::Cas { key: key.into(), old: old.into(), new: new.into() }
            }
            ClientOperation::Append { key, id } => {
                Request::Append { list: key.into(), value: id.into() }
            }
            ClientOperation::Acquire { lock } => {
                let owner = self.name.clone();
                let ttl_ms = self.endpoint.lock_ms;
                Request::Acquire { lock: lock.into(), owner, ttl_ms }
            }
            ClientOperation::Renew { lock, token } => {
                Request::Renew { lock: lock.into(), token: unsigned(token)? }
            }
            ClientOperation::Release { lock, token } => {
                Request::Release { lock: lock.into(), token: unsigned(token)? }
            }
            ClientOperation::FencedWrite { key, token, id, value } => {
                let id = id.into();
                let value = value.into();
                match token {
                    Some(token) => Request::VolumeWrite {
                        token: unsigned(token)?,
                        id,
                        value,
                        grant: key.into(),
                    },
                    None if key == EXTERNAL => Request::Call { id, value },
                    None => Request::Put { id, value },
                }
            }
            _ => return None,
        })
    }

    /// The node to which writes are sent first.
    fn presumed_leader(&mut self) -> usize {
        if self.leader_since.elapsed() > LEADER_CACHE_TIME {
            (self.leader, self.leader_since) = (self.home, Instant::now());
        }
        self.leader
    }

    /// Sends a request to the node `first` and follows its redirects.
    async fn send(
        &mut self,
        first: usize,
        request: &Request,
        access: Access,
        timeout: Duration,
    ) -> Result<(serde_json::Value, Server), ClientError> {
        let deadline = Instant::now() + timeout;
        let mut node = first;
        for _ in 0..MAX_HOPS {
            let left = deadline.saturating_duration_since(Instant::now());
            let reply = self.links[node].call(request, left).await;
            if let Ok(Reply::NotLeader { leader: Some(leader) }) = &reply {
                let named = self.endpoint.nodes.iter().position(|peer| peer.name == *leader);
                node = named.filter(|named| *named != node).unwrap_or(self.home);
                self.leader = node;
                continue;
            }
            if !matches!(reply, Ok(Reply::Ok { .. } | Reply::Precondition)) {
                // The cached leader may be gone, so start again from the home node.
                self.leader = self.home;
            }
            let result = classify(reply, access);
            if matches!(result, Err(ClientError::Definite(_))) {
                let _ = timeout_at(deadline, sleep(FAILURE_DELAY)).await;
            }
            return result;
        }
        sleep(FAILURE_DELAY).await;
        Err(ClientError::Definite("the nodes do not agree on the leader".into()))
    }
}

/// Classifies a reply. The store answers `Fail` only if the request had no effect.
fn classify(
    reply: Result<Reply, CallError>,
    access: Access,
) -> Result<(serde_json::Value, Server), ClientError> {
    let definite = |why: String| Err(ClientError::Definite(why));
    let indefinite = |why: String| match access {
        Access::Read => Err(ClientError::Definite(why)),
        Access::Write => Err(ClientError::Indefinite(why)),
    };
    match reply {
        Ok(Reply::Ok { value, node, token }) => Ok((value, Server { node, token })),
        Ok(Reply::Precondition) => Err(ClientError::Precondition),
        Ok(Reply::Fail { error }) => definite(error),
        Ok(Reply::NotLeader { .. }) => definite("no leader".into()),
        Ok(Reply::Stale { .. }) => definite(STALE_TOKEN.into()),
        Ok(Reply::Info { error }) => indefinite(error),
        Ok(other) => indefinite(format!("unexpected reply: {other:?}")),
        Err(CallError::NotSent(why)) => definite(why),
        Err(CallError::NoAnswer(why)) => indefinite(why),
    }
}
