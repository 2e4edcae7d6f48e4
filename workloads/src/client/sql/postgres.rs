//! The wire protocol of PostgreSQL.
//!
//! Queries are never cancelled: a `COMMIT` that is cancelled while it waits for a synchronous standby
//! reports success without being replicated.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use deposed_core::{ClientKind, Endpoint, EndpointConfig, SettingError};
use tokio::task::JoinSet;
use tokio_postgres::config::SslMode;
use tokio_postgres::{NoTls, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::dialect::Dialect;
use super::servers::{self, Protocol, Row, SETTINGS, SqlError, Wire};
use super::tables::OPERATIONS;
use crate::client::tls::Tls;

/// The client selected by `kind = "postgres"`.
pub(crate) const KIND: ClientKind = ClientKind {
    name: "postgres",
    supports: OPERATIONS,
    settings: SETTINGS,
    namespace: Some("table"),
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let mut login = tokio_postgres::Config::new();
    login
        .application_name("deposed")
        .dbname(config.required::<String>("database")?)
        .user(config.required::<String>("user")?);
    if let Some(password) = config.optional("password") {
        login.password(password);
    }
    servers::endpoint(Postgres { login, tls: Tls::of(&config)? }, &config)
}

struct Postgres {
    login: tokio_postgres::Config,
    tls: Option<Tls>,
}

#[async_trait]
impl Protocol for Postgres {
    const DIALECT: Dialect<&'static str> = Dialect {
        begin: "BEGIN ISOLATION LEVEL {isolation}",
        create_table: "CREATE TABLE IF NOT EXISTS {table} (k text PRIMARY KEY, v text NOT NULL)",
        create_list_table: "CREATE TABLE IF NOT EXISTS {table} (id bigint PRIMARY KEY, sk bigint NOT NULL, \
                            v text NOT NULL); CREATE INDEX IF NOT EXISTS {table}_sk ON {table} (sk)",
        upsert: "INSERT INTO {table} ({columns}) VALUES ({values}) ON CONFLICT ({key}) DO UPDATE SET v = {new}",
        concat: "CONCAT({table}.v, {suffix})",
        for_update: "FOR UPDATE",
    };
    /// A serialization failure, and a deadlock.
    const CONFLICTS: &'static [&'static str] = &["40001", "40P01"];
    const IDENTITY: &'static str = "SELECT host(inet_server_addr())";
    const IDLE_LIMIT: &'static str = "SET idle_in_transaction_session_timeout = 1000";

    async fn connect(&self, addr: SocketAddr) -> Result<Box<dyn Wire>, SqlError> {
        let mut login = self.login.clone();
        login.hostaddr(addr.ip()).port(addr.port());
        let Some(tls) = &self.tls else {
            let (client, socket) = login.ssl_mode(SslMode::Disable).connect(NoTls).await?;
            return Ok(Box::new(PostgresWire { client, _socket: JoinSet::from_iter([socket]) }));
        };
        let connector = MakeRustlsConnect::new((*tls.config).clone());
        let (client, socket) =
            login.host(tls.name_of(addr)).ssl_mode(SslMode::Require).connect(connector).await?;
        Ok(Box::new(PostgresWire { client, _socket: JoinSet::from_iter([socket]) }))
    }
}

impl From<tokio_postgres::Error> for SqlError {
    fn from(error: tokio_postgres::Error) -> Self {
        let message = match (error.as_db_error(), error.source()) {
            (Some(reply), _) => format!("{}: {}", reply.code().code(), reply.message()),
            (None, Some(cause)) => format!("{error}: {cause}"),
            (None, None) => error.to_string(),
        };
        Self { code: error.code().map(|state| state.code().into()), message }
    }
}

struct PostgresWire {
    client: tokio_postgres::Client,
    /// The task that owns the socket. Dropping it disconnects even if a reply is outstanding.
    _socket: JoinSet<Result<(), tokio_postgres::Error>>,
}

#[async_trait]
impl Wire for PostgresWire {
    fn is_open(&self) -> bool {
        !self.client.is_closed()
    }

    async fn execute(&mut self, sql: &str) -> Result<Vec<Row>, SqlError> {
        let mut rows = Vec::new();
        for message in self.client.simple_query(sql).await? {
            if let SimpleQueryMessage::Row(row) = message {
                rows.push(
                    (0..row.len())
                        .map(|column| row.get(column).unwrap_or_default().into())
                        .collect(),
                );
            }
        }
        Ok(rows)
    }
}
