//! The client for Redis Cluster.
//!
//! A client asks its own node where a key lives, follows `MOVED`, and remembers the answer until it is wrong.
//! So some clients still reach a replaced primary while others have found its successor.
//!
//! With `retries`, the driver's own cluster client does all that instead. It also repeats a command after a
//! lost connection, as it does for an application, and does not tell which server has answered.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, ClientKind, Endpoint, EndpointConfig, PrimaryReport, RETRIES_SETTING,
    SettingError, StatusError, StatusQuery,
};
use deposed_history::Server;
use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::{ErrorKind, ServerErrorKind, TlsCertificates, TlsMode};
use tokio::time::timeout;

use super::connection::{Connection, Failure, Login, node_at};
use super::operations::{OPERATIONS, RedisClient, Request, Route};
use super::reader::Reader;
use crate::client::driver::{Destination, nodes};

const PARTS: i64 = 16;
const REDIRECTIONS_MAX: usize = 3;
/// The number of keys whose servers a client remembers. Workloads move on to new keys all the time.
const REMEMBERED_MAX: usize = 4096;

/// The client selected by `kind = "redis-cluster"`.
pub(crate) const KIND: ClientKind = ClientKind {
    name: "redis-cluster",
    supports: OPERATIONS,
    settings: &[
        "nodes",
        "user",
        "password",
        "ca_file",
        "server_name",
        "certain_errors",
        "reads",
        RETRIES_SETTING,
    ],
    namespace: None,
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let login = Login::of(&config)?;
    let nodes = nodes(&config)?;
    let has_retries = config.choice(RETRIES_SETTING, &[("false", false), ("true", true)])?;
    let driver = has_retries.then(|| driver(&login, &nodes)).transpose()?;
    let reads = Destination::of_reads(&config)?;
    Ok(Arc::new(Cluster {
        login,
        home: config.addr,
        nodes,
        driver,
        reads,
        timeout: config.timeout,
    }))
}

/// Returns the driver's cluster client, with its default retries.
fn driver(login: &Login, nodes: &[(String, SocketAddr)]) -> Result<ClusterClient, SettingError> {
    let mut builder =
        ClusterClient::builder(nodes.iter().map(|(_, addr)| format!("redis://{addr}")));
    if let Some(user) = &login.user {
        builder = builder.username(user);
    }
    if let Some(password) = &login.password {
        builder = builder.password(password);
    }
    if let Some(tls) = &login.tls {
        if tls.server_name.is_some() {
            let reason =
                "with `retries`, the driver expects each server's address in its certificate";
            return Err(SettingError::unusable("server_name", reason));
        }
        let certificates =
            TlsCertificates { client_tls: None, root_cert: Some(tls.ca_pem.clone()) };
        builder = builder.tls(TlsMode::Secure).certs(certificates);
    }
    builder.build().map_err(|error| SettingError::unusable(RETRIES_SETTING, error))
}

#[derive(Clone)]
struct Cluster {
    login: Login,
    home: SocketAddr,
    nodes: Vec<(String, SocketAddr)>,
    driver: Option<ClusterClient>,
    reads: Destination,
    timeout: Duration,
}

#[async_trait]
impl Endpoint for Cluster {
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let mut reader = Reader::new(self.login.clone(), self.reads, self.nodes.clone());
        reader.needs_readonly = true;
        let Some(driver) = &self.driver else {
            let route = ByRedirection {
                cluster: self.clone(),
                connections: HashMap::new(),
                owners: HashMap::new(),
                server: None,
            };
            return Ok(RedisClient::boxed(route, Some(reader), process, self.timeout));
        };
        match timeout(self.timeout, driver.get_async_connection()).await {
            Ok(Ok(connection)) => {
                Ok(RedisClient::boxed(ByDriver(connection), Some(reader), process, self.timeout))
            }
            Ok(Err(error)) => Err(ClientError::Definite(format!("connect: {error}"))),
            Err(_) => Err(ClientError::Definite("connect: timed out".into())),
        }
    }

    fn status_query(&self) -> Option<&dyn StatusQuery> {
        Some(self)
    }
}

#[async_trait]
impl StatusQuery for Cluster {
    async fn ready(&self) -> Result<(), StatusError> {
        self.login.ping(self.home).await
    }

    /// The node's own line has its epoch and, if it leads a shard, the slots that name the shard.
    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
        let (table,): (String,) = self.login.query(self.home, &[&["CLUSTER", "NODES"]]).await?;
        let own = table.lines().find(|line| line.contains("myself")).unwrap_or_default();
        let fields = Vec::from_iter(own.split_whitespace());
        let report = fields.get(8).map(|slots| PrimaryReport {
            node: None,
            epoch: fields[6].parse().ok(),
            group: Some(format!("slots-{slots}")),
        });
        Ok(Vec::from_iter(report))
    }
}

struct ByRedirection {
    cluster: Cluster,
    connections: HashMap<SocketAddr, Connection>,
    owners: HashMap<String, SocketAddr>,
    /// The name and the epoch of the primary that answered last.
    server: Option<(String, Option<u64>)>,
}

#[async_trait]
impl Route for ByRedirection {
    const PARTS: i64 = PARTS;

    async fn send(&mut self, request: Request<'_>) -> Result<Vec<redis::Value>, ClientError> {
        let Request { key, mut commands, timeout, .. } = request;
        // The transaction ties the epoch to the commands.
        commands.push(redis::cmd("CLUSTER").arg("INFO").clone());
        let mut addr = self.owners.remove(key).unwrap_or(self.cluster.home);
        for _ in 0..REDIRECTIONS_MAX {
            // It is put back only after a whole exchange, so that no reply is read late.
            let mut connection =
                match self.connections.remove(&addr).filter(|open| !open.is_closed()) {
                    Some(connection) => connection,
                    None => {
                        self.cluster.login.connect(addr).await.map_err(ClientError::Definite)?
                    }
                };
            match connection.execute(&commands, timeout).await {
                Ok(mut replies) => {
                    self.connections.insert(addr, connection);
                    self.remember(key, addr);
                    self.server = Some((
                        node_at(&self.cluster.nodes, addr),
                        replies.pop().and_then(own_epoch),
                    ));
                    return Ok(replies);
                }
                Err(Failure::Rejected(error)) => {
                    self.connections.insert(addr, connection);
                    addr = moved_to(&error).ok_or(Failure::Rejected(error))?;
                }
                Err(unknown) => return Err(unknown.into()),
            }
        }
        Err(ClientError::Definite("too many redirections".into()))
    }

    fn server(&self) -> Option<Server<'_>> {
        let (node, epoch) = self.server.as_ref()?;
        Some(Server { node, epoch: *epoch, leader: true })
    }
}

impl ByRedirection {
    fn remember(&mut self, key: &str, owner: SocketAddr) {
        if self.owners.len() == REMEMBERED_MAX {
            self.owners.clear();
        }
        self.owners.insert(key.into(), owner);
    }
}

/// Returns the address in a `MOVED` error, in which one of IPv6 has no brackets.
fn moved_to(error: &redis::RedisError) -> Option<SocketAddr> {
    let is_moved = error.kind() == ErrorKind::Server(ServerErrorKind::Moved);
    let (host, port) = error.redirect_node().filter(|_| is_moved)?.0.rsplit_once(':')?;
    Some(SocketAddr::new(host.parse().ok()?, port.parse().ok()?))
}

/// Returns a server's epoch from its reply to `CLUSTER INFO`.
fn own_epoch(info: redis::Value) -> Option<u64> {
    let info: String = redis::from_redis_value(info).ok()?;
    info.lines().find_map(|line| line.strip_prefix("cluster_my_epoch:")?.parse().ok())
}

struct ByDriver(ClusterConnection);

#[async_trait]
impl Route for ByDriver {
    const PARTS: i64 = PARTS;

    /// No error is certain, since it may be the answer to a second attempt.
    async fn send(&mut self, request: Request<'_>) -> Result<Vec<redis::Value>, ClientError> {
        let exchange = async {
            if let [command] = &request.commands[..] {
                return command.query_async(&mut self.0).await.map(|reply| vec![reply]);
            }
            let mut transaction = redis::pipe();
            for command in request.commands {
                transaction.atomic().add_command(command);
            }
            transaction.query_async(&mut self.0).await
        };
        let replies = timeout(request.timeout, exchange).await;
        let replies = replies.map_err(|_| ClientError::Indefinite("timed out".into()))?;
        replies.map_err(|error| ClientError::Indefinite(error.to_string()))
    }
}
