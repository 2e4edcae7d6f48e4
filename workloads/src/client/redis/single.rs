//! The client that sends everything to its own node, whatever role that has, or to a Kubernetes Service.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, ClientKind, Endpoint, EndpointConfig, PrimaryReport, ServiceRoute,
    SettingError, StatusError, StatusQuery,
};
use deposed_history::Server;
use redis::{FromRedisValue, cmd};

use super::connection::{Connection, Login, replica_count};
use super::operations::{OPERATIONS, RedisClient, Request, Route};
use crate::client::driver::REMOTE_LIFETIME;

/// The client selected by `kind = "redis"`.
pub(crate) const KIND: ClientKind = ClientKind {
    name: "redis",
    supports: OPERATIONS,
    settings: &["user", "password", "ca_file", "server_name", "certain_errors"],
    namespace: None,
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    Ok(Arc::new(Single {
        login: Login::of(&config)?,
        addr: config.addr,
        timeout: config.timeout,
        service: config.service,
    }))
}

#[derive(Clone)]
struct Single {
    login: Login,
    addr: SocketAddr,
    timeout: Duration,
    service: Option<ServiceRoute>,
}

#[async_trait]
impl Endpoint for Single {
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let mut route = Direct { server: self.clone(), connection: None, reached: None };
        route.connection = Some(route.connect().await?);
        Ok(RedisClient::boxed(route, None, process, self.timeout))
    }

    fn status_query(&self) -> Option<&dyn StatusQuery> {
        Some(self)
    }
}

#[async_trait]
impl StatusQuery for Single {
    async fn ready(&self) -> Result<(), StatusError> {
        self.login.ping(self.addr).await
    }

    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
        let (role,) = self.login.query(self.addr, &[&["ROLE"]]).await?;
        Ok(PrimaryReport::own(replica_count(role).is_some(), None))
    }
}

struct Direct {
    server: Single,
    connection: Option<Connection>,
    reached: Option<Reached>,
}

/// The member to which a Service has led the connection.
struct Reached {
    member: String,
    is_master: bool,
    /// `None` for the client's own member, since an old master goes on serving those on its own host.
    expires: Option<Instant>,
}

impl Direct {
    async fn connect(&mut self) -> Result<Connection, ClientError> {
        let Single { login, addr, timeout, service } = &self.server;
        let mut connection = login.connect(*addr).await.map_err(ClientError::Definite)?;
        if let Some(route) = service {
            self.reached = identify(&mut connection, route, *timeout / 4).await;
        }
        Ok(connection)
    }
}

/// Asks a server for its address and its role. `None` before Redis 6.2, or behind a proxy.
async fn identify(
    connection: &mut Connection,
    route: &ServiceRoute,
    timeout: Duration,
) -> Option<Reached> {
    let mut info = cmd("CLIENT");
    info.arg("INFO");
    let mut replies = connection.execute(&[info, cmd("ROLE")], timeout).await.ok()?;
    let is_master = replica_count(replies.pop()?).is_some();
    let fields = String::from_redis_value(replies.pop()?).ok()?;
    let local = fields.split(' ').find_map(|field| field.strip_prefix("laddr="))?;
    let member = route.names.find(&local.parse::<SocketAddr>().ok()?.ip().to_string())?;
    let expires = (member != route.member).then(|| Instant::now() + REMOTE_LIFETIME);
    Some(Reached { member, is_master, expires })
}

#[async_trait]
impl Route for Direct {
    async fn send(&mut self, request: Request<'_>) -> Result<Vec<redis::Value>, ClientError> {
        let expires = self.reached.as_ref().and_then(|reached| reached.expires);
        if expires.is_some_and(|end| end <= Instant::now()) {
            self.connection = None;
        }
        let mut connection = match self.connection.take().filter(|open| !open.is_closed()) {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let replies = connection.execute(&request.commands, request.timeout).await?;
        self.connection = Some(connection);
        Ok(replies)
    }

    fn server(&self) -> Option<Server<'_>> {
        let Reached { member, is_master, .. } = self.reached.as_ref()?;
        Some(Server { node: member, epoch: None, leader: *is_master })
    }
}
