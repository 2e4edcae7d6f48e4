//! The client for MySQL and MariaDB. Each client stays on its own node, as suits Galera.
//!
//! | Error | Outcome |
//! |---|---|
//! | any error before `COMMIT` is sent | fail |
//! | `COMMIT` returns 1213 (deadlock, or a certification conflict in Galera) | fail |
//! | `COMMIT` times out, loses its connection or returns anything else | **info** |

use std::sync::Arc;

use async_trait::async_trait;
use deposed_core::{
    ClientKind, Endpoint, EndpointConfig, PrimaryClaim, Probe, ProbeError, SettingError,
};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Opts, OptsBuilder};
use serde_json::json;

use super::table::{OPERATIONS, Session, Table};
use crate::client::driver::{Connection, Driver, DriverEndpoint, DriverError, probe};

const ER_LOCK_DEADLOCK: u16 = 1213;

/// The client selected by `kind = "mysql"`. Its table must exist, because in Galera even a redundant
/// `CREATE TABLE` aborts concurrent transactions on all nodes. Its `v` must hold a megabyte.
pub(crate) const KIND: ClientKind = ClientKind {
    name: "mysql",
    supports: OPERATIONS.split_at(1).1,
    settings: &["database", "table", "isolation", "user", "password"],
    namespace: Some("table"),
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let login = OptsBuilder::default()
        .ip_or_hostname(config.addr.ip().to_string())
        .tcp_port(config.addr.port())
        // The driver would otherwise try the server's socket path on the client's machine.
        .prefer_socket(false)
        .db_name(Some(config.required::<String>("database")?))
        .user(Some(config.required::<String>("user")?))
        .pass(config.optional("password"));
    Ok(DriverEndpoint::shared(MySql { login: login.into(), table: Table::new(&config)? }, &config))
}

impl From<Error> for DriverError {
    fn from(error: Error) -> Self {
        match error {
            Error::Server(reply) => Self::new(reply.code == ER_LOCK_DEADLOCK, reply),
            Error::Io(cause) => Self::Unknown(cause.to_string()),
            other => Self::Unknown(other.to_string()),
        }
    }
}

struct MySql {
    login: Opts,
    table: Table,
}

impl MySql {
    async fn query(&self, sql: &str) -> Result<Vec<String>, ProbeError> {
        probe(async { Conn::new(self.login.clone()).await?.execute(sql).await }).await
    }
}

#[async_trait]
impl Driver for MySql {
    async fn open(&self) -> Result<Box<dyn Connection>, DriverError> {
        Ok(self.table.through(Conn::new(self.login.clone()).await?))
    }
}

#[async_trait]
impl Probe for MySql {
    /// Galera refuses to read tables on a node outside the primary component.
    async fn ready(&self) -> Result<(), ProbeError> {
        self.query(&format!("SELECT k FROM {} LIMIT 1", self.table.name)).await.map(drop)
    }

    async fn primaries(&self) -> Result<Vec<PrimaryClaim>, ProbeError> {
        Ok(PrimaryClaim::own(self.query("SELECT @@read_only").await? == ["0"], None))
    }
}

#[async_trait]
impl Session for Conn {
    const ON_CONFLICT: &'static str = "ON DUPLICATE KEY UPDATE";

    fn begin(isolation: &str) -> Vec<String> {
        vec![format!("SET TRANSACTION ISOLATION LEVEL {isolation}"), "BEGIN".into()]
    }

    fn is_usable(&self) -> bool {
        !self.is_disconnected()
    }

    fn served_by(&self) -> serde_json::Value {
        json!({})
    }

    async fn execute(&mut self, sql: &str) -> Result<Vec<String>, DriverError> {
        Ok(self.query(sql).await?)
    }
}
