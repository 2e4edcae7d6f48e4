//! The Redis client's settings, status probe and operations.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, ClientKind, Endpoint, EndpointConfig, Invocation, PrimaryClaim, Probe,
    ProbeError, SettingError,
};
use deposed_history::{Server, Value};
use redis::{Cmd, FromRedisValue, cmd};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::connection::{Connection, query};
use super::errors::classify;
use super::sentinel::{Master, Sentinels};
use crate::client::driver::{decode, nodes};
use crate::client::operation::ClientOperation;

/// The interval at which a client asks its Sentinel whether the master has changed.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// The delay after a failure, so that a cluster without a master does not flood the history.
const FAILURE_DELAY: Duration = Duration::from_millis(50);

/// The client selected by `kind = "redis-sentinel"`. Its endpoint is the node's Sentinel.
#[rustfmt::skip]
pub(crate) const KIND: ClientKind = ClientKind {
    name: "redis-sentinel",
    supports: &[
        "append", "read", "set-add", "set-read", "counter-add", "counter-read", "enqueue", "dequeue",
        "write", "delete", "read-text", "write-text",
    ],
    settings: &["nodes", "port", "master"],
    namespace: None,
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let nodes = nodes(&config)?;
    Ok(Arc::new(RedisEndpoint {
        sentinels: Sentinels { nodes, master_name: config.required("master")? },
        server: SocketAddr::new(config.addr.ip(), config.required("port")?),
        timeout: config.timeout,
    }))
}

#[derive(Clone)]
struct RedisEndpoint {
    sentinels: Sentinels,
    /// The Redis server on this node.
    server: SocketAddr,
    timeout: Duration,
}

/// Returns the number of replicas in a reply to `ROLE`, or `None` if the server is not a master.
fn replica_count(role: redis::Value) -> Option<usize> {
    let (role, _, replicas): (String, i64, Vec<redis::Value>) =
        redis::from_redis_value(role).ok()?;
    (role == "master").then_some(replicas.len())
}

#[async_trait]
impl Endpoint for RedisEndpoint {
    async fn connect(&self, _process: u32) -> Result<Box<dyn Client>, ClientError> {
        let mut client = RedisClient { endpoint: self.clone(), link: None };
        client.link = Some(client.take_link().await.map_err(ClientError::Definite)?);
        Ok(Box::new(client))
    }

    fn probe(&self) -> Option<&dyn Probe> {
        Some(self)
    }
}

#[async_trait]
impl Probe for RedisEndpoint {
    /// A node is ready when the Sentinels agree on a master and its own Sentinel could fail over.
    /// A Sentinel learns about replicas only every ten seconds; until it has, every failover that it
    /// leads is aborted with `no-good-slave`.
    async fn ready(&self) -> Result<(), ProbeError> {
        let majority = self.sentinels.nodes.len() / 2 + 1;
        let views = self.sentinels.ask_all().await;
        if views.len() < majority || views.iter().any(|view| *view != views[0]) {
            return Err(ProbeError::NotReady(format!(
                "the Sentinels do not agree on a master: {views:?}"
            )));
        }
        let master = views[0].addr;
        let (role,) = query(master, &[&["ROLE"]]).await.map_err(ProbeError::Failed)?;
        let replicas = replica_count(role)
            .ok_or_else(|| ProbeError::NotReady(format!("{master} is not a master")))?;
        let promotable = self.sentinels.promotable_replicas().await.map_err(ProbeError::Failed)?;
        let joined = master == self.server || promotable.contains(&self.server.ip().to_string());
        if !joined || promotable.len() < replicas.max(majority - 1) {
            return Err(ProbeError::NotReady(format!(
                "the Sentinel knows only these healthy replicas: {promotable:?}"
            )));
        }
        query::<(String,)>(self.server, &[&["PING"]]).await.map(drop).map_err(ProbeError::Failed)
    }

    async fn primaries(&self) -> Result<Vec<PrimaryClaim>, ProbeError> {
        let (role,) = query(self.server, &[&["ROLE"]]).await.map_err(ProbeError::Failed)?;
        Ok(PrimaryClaim::own(replica_count(role).is_some(), None))
    }
}

struct RedisClient {
    endpoint: RedisEndpoint,
    link: Option<MasterLink>,
}

/// A connection to the master. Sentinel closes it when it demotes the server, so everything served
/// over it belongs to one epoch.
struct MasterLink {
    master: Master,
    node: String,
    connection: Connection,
    refreshed: Instant,
}

#[async_trait]
impl Client for RedisClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        let attempt = async {
            let mut link = self.take_link().await.map_err(ClientError::Definite)?;
            let timeout = op.patience.unwrap_or(self.endpoint.timeout);
            link.connection.commands.set_response_timeout(timeout);
            let result = link.perform(op).await?;
            self.link = Some(link);
            Ok(ClientOperation::complete(op, result.into()))
        };
        let result = attempt.await;
        if matches!(result, Err(ClientError::Definite(_))) {
            sleep(FAILURE_DELAY).await;
        }
        result
    }

    fn server(&self) -> Option<Server<'_>> {
        let link = self.link.as_ref()?;
        Some(Server { node: &link.node, epoch: link.master.epoch.try_into().ok(), leader: true })
    }
}

impl RedisClient {
    /// Takes the link to the current master, or opens one. It is put back only after a success.
    async fn take_link(&mut self) -> Result<MasterLink, String> {
        let sentinels = &self.endpoint.sentinels;
        if let Some(link) = self.link.take().filter(|link| !link.connection.is_closed()) {
            if link.refreshed.elapsed() < REFRESH_INTERVAL {
                return Ok(link);
            }
            // A silent Sentinel is no reason to leave a master that answers.
            let view = sentinels.ask(sentinels.own()).await.unwrap_or(link.master);
            if view.addr == link.master.addr && view.epoch <= link.master.epoch {
                return Ok(MasterLink { refreshed: Instant::now(), ..link });
            }
        }
        let master = sentinels.find_master().await?;
        let connection = Connection::open(master.addr, self.endpoint.timeout).await?;
        let node = sentinels.nodes.iter().find(|(_, addr)| addr.ip() == master.addr.ip());
        let node = node.map_or_else(|| master.addr.to_string(), |(name, _)| name.clone());
        Ok(MasterLink { master, node, connection, refreshed: Instant::now() })
    }
}

impl MasterLink {
    async fn perform(&mut self, op: &Invocation) -> Result<serde_json::Value, ClientError> {
        let none = |_: i64| serde_json::Value::Null;
        Ok(match ClientOperation::parse(op)? {
            ClientOperation::Read { key } => json!(self.get(key).await?.map(decode)),
            ClientOperation::ReadText { key } => self.get(key).await?.into(),
            ClientOperation::Write { key, value } => {
                self.write::<()>(cmd("SET").arg(key).arg(value)).await?.into()
            }
            ClientOperation::WriteText { key, text } => {
                self.write::<()>(cmd("SET").arg(key).arg(text)).await?.into()
            }
            ClientOperation::Delete { key } => none(self.write(cmd("DEL").arg(key)).await?),
            ClientOperation::Append { key, id } => {
                self.write::<i64>(cmd("RPUSH").arg(key).arg(id)).await?;
                json!({ "id": id, "node": self.node, "epoch": self.master.epoch })
            }
            ClientOperation::ReadLog { key } => {
                let ids: Vec<Vec<u8>> = self.read(cmd("LRANGE").arg(key).arg(0).arg(-1)).await?;
                let ids = Vec::from_iter(ids.iter().map(|id| String::from_utf8_lossy(id)));
                json!({ "values": ids, "node": self.node, "epoch": self.master.epoch })
            }
            ClientOperation::SetAdd(n) => none(self.write(cmd("SADD").arg("set").arg(n)).await?),
            ClientOperation::SetRead => {
                let members: Vec<Vec<u8>> = self.read(cmd("SMEMBERS").arg("set")).await?;
                json!(Vec::from_iter(members.iter().map(decode)))
            }
            ClientOperation::CounterAdd(n) => {
                none(self.write(cmd("INCRBY").arg("counter").arg(n)).await?)
            }
            ClientOperation::CounterRead => {
                let stored: Option<Vec<u8>> = self.read(cmd("GET").arg("counter")).await?;
                json!(stored.map_or(0.into(), decode))
            }
            ClientOperation::Enqueue(n) => {
                none(self.write(cmd("RPUSH").arg("queue").arg(n)).await?)
            }
            ClientOperation::Dequeue => {
                json!(self.write::<Option<Vec<u8>>>(cmd("LPOP").arg("queue")).await?.map(decode))
            }
            _ => return Err(ClientOperation::unsupported(op)),
        })
    }

    async fn get(&mut self, key: &str) -> Result<Option<String>, ClientError> {
        let stored: Option<Vec<u8>> = self.read(cmd("GET").arg(key)).await?;
        Ok(stored.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    async fn write<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, ClientError> {
        command.query_async(&mut self.connection.commands).await.map_err(|error| classify(&error))
    }

    /// Reads from the master. A replica would answer too, so the role is read atomically with it.
    async fn read<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, ClientError> {
        let mut pipeline = redis::pipe();
        pipeline.atomic().cmd("ROLE").add_command(command.clone());
        let replies = pipeline.query_async(&mut self.connection.commands).await;
        let (role, result) = replies.map_err(|error| ClientError::Definite(error.to_string()))?;
        replica_count(role).map(|_| result).ok_or(ClientError::Definite("not the master".into()))
    }
}
