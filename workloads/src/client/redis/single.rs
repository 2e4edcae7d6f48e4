//! The client that sends everything to its own node, whatever role that has.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, ClientKind, Endpoint, EndpointConfig, PrimaryReport, SettingError,
    StatusError, StatusQuery,
};

use super::connection::{Connection, Login, replica_count};
use super::operations::{OPERATIONS, RedisClient, Request, Route};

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
    Ok(Arc::new(Single { login: Login::of(&config)?, addr: config.addr, timeout: config.timeout }))
}

#[derive(Clone)]
struct Single {
    login: Login,
    addr: SocketAddr,
    timeout: Duration,
}

#[async_trait]
impl Endpoint for Single {
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let connection = self.login.connect(self.addr).await.map_err(ClientError::Definite)?;
        let route = Direct { server: self.clone(), connection: Some(connection) };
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
}

#[async_trait]
impl Route for Direct {
    async fn send(&mut self, request: Request<'_>) -> Result<Vec<redis::Value>, ClientError> {
        let mut connection = match self.connection.take().filter(|open| !open.is_closed()) {
            Some(connection) => connection,
            None => {
                self.server.login.connect(self.server.addr).await.map_err(ClientError::Definite)?
            }
        };
        let replies = connection.execute(&request.commands, request.timeout).await?;
        self.connection = Some(connection);
        Ok(replies)
    }
}
