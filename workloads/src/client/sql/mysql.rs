//! The wire protocol of MySQL and MariaDB.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use deposed_core::{ClientKind, Endpoint, EndpointConfig, SettingError};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, SslOpts, Value};

use super::dialect::Dialect;
use super::servers::{self, Protocol, Row, SETTINGS, SqlError, Wire};
use super::tables::OPERATIONS;
use crate::client::tls::Tls;

/// The client selected by `kind = "mysql"`.
pub(crate) const KIND: ClientKind = ClientKind {
    name: "mysql",
    supports: OPERATIONS,
    settings: SETTINGS,
    namespace: Some("table"),
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let login = OptsBuilder::default()
        // The driver would otherwise try the server's socket path on the client's machine.
        .prefer_socket(false)
        // It would also ask for these two variables, which not every such store has.
        .max_allowed_packet(Some(16 << 20))
        .wait_timeout(Some(28_800))
        .db_name(Some(config.required::<String>("database")?))
        .user(Some(config.required::<String>("user")?))
        .pass(config.optional("password"));
    servers::endpoint(MySql { login, tls: Tls::of(&config)? }, &config)
}

struct MySql {
    login: OptsBuilder,
    tls: Option<Tls>,
}

#[async_trait]
impl Protocol for MySql {
    const DIALECT: Dialect<&'static str> = Dialect {
        begin: "SET TRANSACTION ISOLATION LEVEL {isolation}; BEGIN",
        create_table: "CREATE TABLE IF NOT EXISTS {table} (k varchar(100) PRIMARY KEY, v mediumtext NOT NULL)",
        create_list_table: "CREATE TABLE IF NOT EXISTS {table} (id bigint PRIMARY KEY, sk bigint NOT NULL, \
                            v mediumtext NOT NULL, KEY (sk))",
        upsert: "INSERT INTO {table} ({columns}) VALUES ({values}) ON DUPLICATE KEY UPDATE v = {new}",
        concat: "CONCAT({table}.v, {suffix})",
        for_update: "FOR UPDATE",
    };
    /// A deadlock, which is also how Galera reports a conflict between nodes.
    const CONFLICTS: &'static [&'static str] = &["1213"];
    const IDENTITY: &'static str = "SELECT @@hostname";
    /// It also ends an idle session, but only after that has expired.
    const IDLE_LIMIT: &'static str = "SET SESSION wait_timeout = 4";
    const AUTOCOMMIT: Option<&'static str> = Some("SET autocommit = 1");

    async fn connect(&self, addr: SocketAddr) -> Result<Box<dyn Wire>, SqlError> {
        let tls = self.tls.as_ref().map(|tls| {
            SslOpts::default()
                .with_disable_built_in_roots(true)
                .with_root_certs(vec![tls.ca_pem.clone().into()])
                .with_danger_tls_hostname_override(Some(tls.name_of(addr)))
        });
        let login = self.login.clone().ip_or_hostname(addr.ip().to_string()).tcp_port(addr.port());
        Ok(Box::new(Conn::new(login.ssl_opts(tls)).await?))
    }
}

impl From<Error> for SqlError {
    fn from(error: Error) -> Self {
        match error {
            Error::Server(reply) => {
                Self { code: Some(reply.code.to_string()), message: reply.to_string() }
            }
            Error::Io(cause) => Self { code: None, message: cause.to_string() },
            other => Self { code: None, message: other.to_string() },
        }
    }
}

#[async_trait]
impl Wire for Conn {
    fn is_open(&self) -> bool {
        !self.is_disconnected()
    }

    async fn execute(&mut self, sql: &str) -> Result<Vec<Row>, SqlError> {
        // In the text protocol, every value but NULL arrives as bytes.
        let text = |value| match value {
            Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            _ => String::new(),
        };
        let rows: Vec<mysql_async::Row> = self.query(sql).await?;
        Ok(rows.into_iter().map(|row| row.unwrap().into_iter().map(text).collect()).collect())
    }
}
