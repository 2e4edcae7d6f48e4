//! The client for Redis with Sentinel.
//!
//! A client asks its own node's Sentinel for the master, and the others only if that one does not
//! answer. It sends each command once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, ClientKind, Endpoint, EndpointConfig, PrimaryReport, SettingError,
    StatusError, StatusQuery,
};
use deposed_history::Server;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::connection::{Connection, Login, node_at, replica_count};
use super::operations::{OPERATIONS, RedisClient, Request, Route};
use super::reader::Reader;
use crate::client::driver::{Destination, nodes};

/// The interval at which a client asks its Sentinel whether the master has changed.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// The client selected by `kind = "redis-sentinel"`. Its endpoint is the node's Sentinel.
#[rustfmt::skip]
pub(crate) const KIND: ClientKind = ClientKind {
    name: "redis-sentinel",
    supports: OPERATIONS,
    settings: &[
        "nodes", "port", "master", "user", "password", "sentinel_user", "sentinel_password", "ca_file",
        "server_name", "certain_errors", "reads",
    ],
    namespace: None,
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let login = Login::of(&config)?;
    let mut sentinel_login = login.clone();
    sentinel_login.user = config.optional("sentinel_user").map(String::from);
    sentinel_login.password = config.optional("sentinel_password").map(String::from);
    Ok(Arc::new(SentinelEndpoint {
        sentinels: Sentinels {
            nodes: nodes(&config)?,
            master_name: config.required("master")?,
            login: sentinel_login,
        },
        server: SocketAddr::new(config.addr.ip(), config.required("port")?),
        login,
        reads: Destination::of_reads(&config)?,
        timeout: config.timeout,
    }))
}

#[derive(Clone)]
struct SentinelEndpoint {
    sentinels: Sentinels,
    /// The Redis server on this node.
    server: SocketAddr,
    login: Login,
    reads: Destination,
    timeout: Duration,
}

#[async_trait]
impl Endpoint for SentinelEndpoint {
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let mut route = ToMaster { endpoint: self.clone(), link: None };
        route.link = Some(route.take_link().await.map_err(ClientError::Definite)?);
        let mut servers = self.sentinels.nodes.clone();
        servers.iter_mut().for_each(|(_, addr)| addr.set_port(self.server.port()));
        let reader = Reader::new(self.login.clone(), self.reads, servers);
        Ok(RedisClient::boxed(route, Some(reader), process, self.timeout))
    }

    fn status_query(&self) -> Option<&dyn StatusQuery> {
        Some(self)
    }
}

#[async_trait]
impl StatusQuery for SentinelEndpoint {
    /// A node is ready when the Sentinels agree on a master and its own Sentinel could fail over.
    /// A Sentinel learns about replicas only every ten seconds; until it has, every failover that it
    /// leads is aborted with `no-good-slave`.
    async fn ready(&self) -> Result<(), StatusError> {
        let majority = self.sentinels.nodes.len() / 2 + 1;
        let views = self.sentinels.ask_all().await.map_err(StatusError::NotReady)?;
        if views.len() < majority || views.iter().any(|view| *view != views[0]) {
            return Err(StatusError::NotReady(format!(
                "the Sentinels do not agree on a master: {views:?}"
            )));
        }
        let master = views[0].addr;
        let (role,) = self.login.query(master, &[&["ROLE"]]).await?;
        let replicas = replica_count(role)
            .ok_or_else(|| StatusError::NotReady(format!("{master} is not a master")))?;
        let promotable = self.sentinels.promotable_replicas().await?;
        let joined = master == self.server || promotable.contains(&self.server.ip().to_string());
        if !joined || promotable.len() < replicas.max(majority - 1) {
            return Err(StatusError::NotReady(format!(
                "the Sentinel knows only these healthy replicas: {promotable:?}"
            )));
        }
        self.login.ping(self.server).await
    }

    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
        let (role,) = self.login.query(self.server, &[&["ROLE"]]).await?;
        Ok(PrimaryReport::own(replica_count(role).is_some(), None))
    }
}

struct ToMaster {
    endpoint: SentinelEndpoint,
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
impl Route for ToMaster {
    async fn send(&mut self, request: Request<'_>) -> Result<Vec<redis::Value>, ClientError> {
        let Request { mut commands, writes, timeout, .. } = request;
        let mut link = self.take_link().await.map_err(ClientError::Definite)?;
        // A replica would answer a read too, so the role is read atomically with it.
        if !writes {
            commands.insert(0, redis::cmd("ROLE"));
        }
        let mut replies = link.connection.execute(&commands, timeout).await?;
        if !writes && replies.drain(..replies.len().min(1)).next().and_then(replica_count).is_none()
        {
            return Err(ClientError::Definite("not the master".into()));
        }
        self.link = Some(link);
        Ok(replies)
    }

    fn server(&self) -> Option<Server<'_>> {
        let link = self.link.as_ref()?;
        Some(Server { node: &link.node, epoch: link.master.epoch.try_into().ok(), leader: true })
    }
}

impl ToMaster {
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
        let connection = self.endpoint.login.connect(master.addr).await?;
        let node = node_at(&sentinels.nodes, master.addr);
        Ok(MasterLink { master, node, connection, refreshed: Instant::now() })
    }
}

type Fields = BTreeMap<String, String>;

/// A Sentinel's view of the master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Master {
    addr: SocketAddr,
    /// The configuration epoch, which grows with every promotion.
    epoch: i64,
}

/// The Sentinels of a cluster, as seen from one node.
#[derive(Clone)]
struct Sentinels {
    /// Node names and addresses, starting with this node's.
    nodes: Vec<(String, SocketAddr)>,
    master_name: String,
    login: Login,
}

impl Sentinels {
    fn own(&self) -> SocketAddr {
        self.nodes[0].1
    }

    /// Asks one Sentinel for the master.
    ///
    /// During a promotion `MASTER` pairs the new epoch with the old address, so the address comes
    /// from `GET-MASTER-ADDR-BY-NAME`. A Sentinel's state does not change within one batch.
    async fn ask(&self, sentinel: SocketAddr) -> Result<Master, String> {
        let name = &*self.master_name;
        let commands: [&[&str]; 2] =
            [&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name], &["SENTINEL", "MASTER", name]];
        let ((ip, port), fields): ((String, u16), Fields) =
            self.login.query(sentinel, &commands).await.map_err(|error| error.to_string())?;
        let master = || {
            let epoch = fields.get("config-epoch")?.parse().ok()?;
            Some(Master { addr: SocketAddr::new(ip.parse().ok()?, port), epoch })
        };
        master().ok_or_else(|| format!("unexpected reply from {sentinel}: {ip} {fields:?}"))
    }

    /// Collects the views of the Sentinels that answer, in order. It is an error if none does.
    async fn ask_all(&self) -> Result<Vec<Master>, String> {
        let answers = join_all(self.nodes.iter().map(|(_, addr)| self.ask(*addr))).await;
        match &answers[0] {
            Err(reason) if answers.iter().all(Result::is_err) => {
                Err(format!("no Sentinel answers: {reason}"))
            }
            _ => Ok(answers.into_iter().flatten().collect()),
        }
    }

    /// Returns the master named by the first Sentinel that answers, with the highest epoch that any
    /// reports for it: a partitioned Sentinel may have missed that the node was promoted again.
    async fn find_master(&self) -> Result<Master, String> {
        let views = self.ask_all().await?;
        let same = views.iter().filter(|view| view.addr == views[0].addr);
        Ok(*same.max_by_key(|view| view.epoch).unwrap_or(&views[0]))
    }

    /// Lists the IP addresses of the replicas that this node's Sentinel could promote right now.
    async fn promotable_replicas(&self) -> Result<Vec<String>, StatusError> {
        let name = &*self.master_name;
        let commands: [&[&str]; 2] =
            [&["SENTINEL", "CKQUORUM", name], &["SENTINEL", "REPLICAS", name]];
        let (_, mut replicas): (String, Vec<Fields>) =
            self.login.query(self.own(), &commands).await?;
        replicas.retain(|replica| {
            let field = |name: &str| replica.get(name).map(String::as_str);
            field("flags") == Some("slave") && field("master-link-status") == Some("ok")
        });
        Ok(replicas.into_iter().filter_map(|mut replica| replica.remove("ip")).collect())
    }
}
