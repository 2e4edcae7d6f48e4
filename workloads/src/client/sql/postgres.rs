//! The client for PostgreSQL, alone or with standbys.
//!
//! Like libpq with `target_session_attrs=primary`, a client uses the first server that is not in
//! recovery, starting with its own node. The primary's timeline is its epoch. Only `replica-txn`
//! stays on the own node if that is a standby.
//!
//! | Error | Outcome |
//! |---|---|
//! | any error before `COMMIT` is sent | fail |
//! | `COMMIT` returns 40001 (serialization failure) or 40P01 (deadlock) | fail |
//! | `COMMIT` times out, loses its connection or returns anything else | **info** |
//!
//! Queries are never cancelled: a `COMMIT` that is cancelled while it waits for a synchronous standby
//! reports success without being replicated.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_core::{
    ClientKind, Endpoint, EndpointConfig, PrimaryClaim, Probe, ProbeError, SettingError,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;
use tokio::task::JoinSet;
use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::table::{OPERATIONS, Session, Table};
use crate::client::driver::{Connection, Driver, DriverEndpoint, DriverError, nodes, probe};

/// The age at which a connection to another node is replaced, as a pool would. Otherwise no client
/// would find a second primary while the first still answers.
const REMOTE_LIFETIME: Duration = Duration::from_secs(3);

/// The client selected by `kind = "postgres"`.
pub(crate) const KIND: ClientKind = ClientKind {
    name: "postgres",
    supports: OPERATIONS,
    settings: &[
        "nodes",
        "database",
        "table",
        "isolation",
        "replica_reads",
        "user",
        "password",
        "ca_file",
        "server_name",
    ],
    namespace: Some("table"),
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    let ca_file = config.optional("ca_file");
    let mut login = tokio_postgres::Config::new();
    login
        .application_name("deposed")
        .dbname(config.required::<String>("database")?)
        .user(config.required::<String>("user")?)
        .ssl_mode(if ca_file.is_some() { SslMode::Require } else { SslMode::Disable });
    if let Some(password) = config.optional("password") {
        login.password(password);
    }
    let driver = Postgres {
        addr: config.addr,
        nodes: nodes(&config)?,
        login,
        tls: tls(ca_file).map_err(|error| SettingError::unusable("ca_file", error))?,
        server_name: config.optional("server_name").map(String::from),
        reads_standbys: config
            .choice("replica_reads", &[("own-node", true), ("primary", false)])?,
        table: Table::new(&config)?,
    };
    Ok(DriverEndpoint::shared(driver, &config))
}

fn tls(ca_file: Option<&str>) -> Result<MakeRustlsConnect, Box<dyn Error>> {
    let mut roots = rustls::RootCertStore::empty();
    if let Some(path) = ca_file {
        for certificate in CertificateDer::pem_file_iter(path)? {
            roots.add(certificate?)?;
        }
    }
    #[allow(deprecated, reason = "ring is the provider that the other clients already link")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(MakeRustlsConnect::new(config))
}

impl From<tokio_postgres::Error> for DriverError {
    fn from(error: tokio_postgres::Error) -> Self {
        match (error.as_db_error(), error.source()) {
            (Some(reply), _) => {
                let code = reply.code().code();
                Self::new(matches!(code, "40001" | "40P01"), format!("{code}: {}", reply.message()))
            }
            (None, Some(cause)) => Self::Unknown(format!("{error}: {cause}")),
            (None, None) => Self::Unknown(error.to_string()),
        }
    }
}

struct Postgres {
    addr: SocketAddr,
    nodes: Vec<(String, SocketAddr)>,
    login: tokio_postgres::Config,
    tls: MakeRustlsConnect,
    server_name: Option<String>,
    /// Whether `replica-txn` goes to the own node, rather than to the primary.
    reads_standbys: bool,
    table: Table,
}

impl Postgres {
    async fn connect(&self, node: &str, addr: SocketAddr) -> Result<PostgresSession, DriverError> {
        let mut login = self.login.clone();
        let host = self.server_name.clone().unwrap_or_else(|| addr.ip().to_string());
        login.host(host).hostaddr(addr.ip()).port(addr.port());
        let (client, socket) = login.connect(self.tls.clone()).await?;
        let mut session = PostgresSession {
            client,
            _socket: JoinSet::from_iter([socket]),
            node: node.into(),
            timeline: None,
            expires: (addr != self.addr).then(|| Instant::now() + REMOTE_LIFETIME),
        };
        let sql =
            "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) WHERE NOT pg_is_in_recovery()";
        let timeline = session.execute(sql).await?.pop();
        session.timeline = timeline.and_then(|hex| u64::from_str_radix(&hex, 16).ok());
        Ok(session)
    }

    async fn find_primary(&self) -> Result<PostgresSession, DriverError> {
        let mut reasons = Vec::new();
        for (node, addr) in &self.nodes {
            match probe(self.connect(node, *addr)).await {
                Ok(session) if session.timeline.is_some() => return Ok(session),
                Ok(_) => reasons.push(format!("{node}: standby")),
                Err(reason) => reasons.push(format!("{node}: {reason}")),
            }
        }
        reasons.sort();
        Err(DriverError::Rejected(format!("no primary ({})", reasons.join("; "))))
    }
}

#[async_trait]
impl Driver for Postgres {
    async fn open(&self) -> Result<Box<dyn Connection>, DriverError> {
        let mut session = self.find_primary().await?;
        let table = &self.table.name;
        let create = format!(
            "SET client_min_messages = error; \
             CREATE TABLE IF NOT EXISTS {table} (k text PRIMARY KEY, v text NOT NULL)"
        );
        // Despite IF NOT EXISTS, this fails if another client is creating the table.
        if session.execute(&create).await.is_err() {
            session.execute(&create).await?;
        }
        Ok(self.table.through(session))
    }

    async fn open_replica(&self) -> Result<Box<dyn Connection>, DriverError> {
        if !self.reads_standbys {
            return self.open().await;
        }
        Ok(self.table.through(self.connect("", self.addr).await?))
    }
}

#[async_trait]
impl Probe for Postgres {
    async fn ready(&self) -> Result<(), ProbeError> {
        self.primaries().await.map(drop)
    }

    async fn primaries(&self) -> Result<Vec<PrimaryClaim>, ProbeError> {
        let epoch = probe(self.connect("", self.addr)).await?.timeline;
        Ok(PrimaryClaim::own(epoch.is_some(), epoch))
    }
}

struct PostgresSession {
    client: tokio_postgres::Client,
    /// The task that owns the socket. Dropping it disconnects even if a reply is outstanding.
    _socket: JoinSet<Result<(), tokio_postgres::Error>>,
    node: String,
    /// The timeline of a primary. It holds for the whole session, because demotion needs a restart.
    timeline: Option<u64>,
    expires: Option<Instant>,
}

#[async_trait]
impl Session for PostgresSession {
    const ON_CONFLICT: &'static str = "ON CONFLICT (k) DO UPDATE SET";

    fn begin(isolation: &str) -> Vec<String> {
        vec![format!("BEGIN ISOLATION LEVEL {isolation}")]
    }

    fn is_usable(&self) -> bool {
        !self.client.is_closed() && self.expires.is_none_or(|end| Instant::now() < end)
    }

    fn served_by(&self) -> serde_json::Value {
        json!({ "node": self.node, "epoch": self.timeline })
    }

    async fn execute(&mut self, sql: &str) -> Result<Vec<String>, DriverError> {
        let first_column = |message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(String::from),
            _ => None,
        };
        Ok(self.client.simple_query(sql).await?.into_iter().filter_map(first_column).collect())
    }
}
