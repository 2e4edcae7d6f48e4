//! The choice of a server for a SQL client, and the status queries.
//!
//! A client stays on its own node, unless the description has a `primary_query`. Then, like libpq with
//! `target_session_attrs=primary`, it uses the first server that answers that query with a row, starting
//! with its own node. Single reads and `replica-txn` go where `reads` and `replica_reads` say.
//! A Kubernetes Service takes the place of the search for the primary.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use deposed_core::{
    CONFLICT, Endpoint, EndpointConfig, PrimaryReport, ServiceRoute, SettingError, StatusError,
    StatusQuery,
};
use deposed_history::Server;

use super::dialect::{Dialect, statements};
use super::tables::{TableConnection, Tables};
use crate::client::ClientOperation;
use crate::client::driver::{
    Connection, Destination, Driver, DriverEndpoint, DriverError, REMOTE_LIFETIME, nodes,
    query_status,
};

/// The settings of both clients.
#[rustfmt::skip]
pub(super) const SETTINGS: &[&str] = &[
    "database", "user", "password", "ca_file", "server_name", "table", "isolation", "nodes", "primary_query",
    "ready_query", "replica_reads", "certain_errors", "on_connect", "begin", "create_table", "create_list_table",
    "upsert", "concat", "for_update", "reads", "short_locks",
];

/// A row as text. `NULL` is empty.
pub(super) type Row = Vec<String>;

/// The way to connect to the servers of one wire protocol.
#[async_trait]
pub(super) trait Protocol: Send + Sync + 'static {
    const DIALECT: Dialect<&'static str>;
    /// The codes of the errors with which every such server aborts a transaction, and asks for a retry.
    const CONFLICTS: &'static [&'static str];
    /// The query for the server's own address or host name.
    const IDENTITY: &'static str;
    /// The statement after which the server soon ends a transaction whose client is silent.
    const IDLE_LIMIT: &'static str;
    /// The statement that turns autocommit on, if a server can have it off.
    const AUTOCOMMIT: Option<&'static str> = None;

    async fn connect(&self, addr: SocketAddr) -> Result<Box<dyn Wire>, SqlError>;
}

/// A driver's connection.
#[async_trait]
pub(super) trait Wire: Send {
    fn is_open(&self) -> bool;

    /// Runs one statement.
    async fn execute(&mut self, sql: &str) -> Result<Vec<Row>, SqlError>;
}

/// The failure of a statement.
pub(super) struct SqlError {
    /// The code, if it is the server's answer.
    pub(super) code: Option<String>,
    pub(super) message: String,
}

/// A connection to one server, with what is known of that server.
pub(super) struct Session {
    wire: Box<dyn Wire>,
    conflicts: &'static [&'static str],
    certain_errors: Arc<[String]>,
    /// The server's answer to `primary_query`, if the description has one.
    role: Option<Role>,
    expires: Option<Instant>,
}

/// A server's role when a session began. It holds for the session, since a demotion closes connections.
struct Role {
    /// `None` for a server behind a Service that is not known as a member.
    node: Option<String>,
    is_primary: bool,
    epoch: Option<u64>,
}

impl Session {
    pub(super) fn is_usable(&self) -> bool {
        self.wire.is_open() && self.expires.is_none_or(|end| Instant::now() < end)
    }

    pub(super) fn server(&self) -> Option<Server<'_>> {
        let role = self.role.as_ref()?;
        Some(Server { node: role.node.as_ref()?, epoch: role.epoch, leader: role.is_primary })
    }

    pub(super) async fn execute(&mut self, sql: &str) -> Result<Vec<Row>, DriverError> {
        self.wire.execute(sql).await.map_err(|error| {
            let code = error.code.unwrap_or_default();
            if self.conflicts.contains(&&*code) {
                return DriverError::Rejected(format!("{CONFLICT}: {}", error.message));
            }
            DriverError::new(self.certain_errors.contains(&code), error.message)
        })
    }
}

struct Servers<P> {
    protocol: P,
    /// The names and addresses of the servers, starting with the client's own.
    nodes: Vec<(String, SocketAddr)>,
    own: SocketAddr,
    /// The address of the Service that leads to the primary, if there is one.
    service: Option<(SocketAddr, ServiceRoute)>,
    on_connect: String,
    primary_query: Option<String>,
    ready_query: String,
    certain_errors: Arc<[String]>,
    single_reads: Destination,
    replica_txns: Destination,
    tables: Arc<Tables>,
}

pub(super) fn endpoint<P: Protocol>(
    protocol: P,
    config: &EndpointConfig,
) -> Result<Arc<dyn Endpoint>, SettingError> {
    let own = config.service.as_ref().map_or(config.addr, |route| route.member_addr);
    let servers = Servers {
        protocol,
        nodes: nodes(&EndpointConfig { addr: own, ..config.clone() })?,
        own,
        service: config.service.clone().map(|route| (config.addr, route)),
        on_connect: config.optional("on_connect").unwrap_or_default().into(),
        primary_query: config.optional("primary_query").map(String::from),
        ready_query: config.optional("ready_query").unwrap_or("SELECT 1").into(),
        certain_errors: config.words("certain_errors").into_iter().collect(),
        single_reads: Destination::of_reads(config)?,
        replica_txns: config.choice(
            "replica_reads",
            &[("own-node", Destination::OwnNode), ("primary", Destination::Primary)],
        )?,
        tables: Arc::new(Tables::new(config, Dialect::new(config, &P::DIALECT)?)?),
    };
    if servers.single_reads == Destination::Replica && servers.primary_query.is_none() {
        return Err(SettingError::unusable(
            "reads",
            "`replicas` needs `primary_query`, which tells them from the primary",
        ));
    }
    Ok(DriverEndpoint::shared(servers, config))
}

impl<P: Protocol> Servers<P> {
    async fn connect(&self, addr: SocketAddr) -> Result<Session, DriverError> {
        let wire = self.protocol.connect(addr).await;
        let mut session = Session {
            wire: wire.map_err(|error| DriverError::Unknown(error.message))?,
            conflicts: P::CONFLICTS,
            certain_errors: Arc::clone(&self.certain_errors),
            role: None,
            expires: (addr != self.own).then(|| Instant::now() + REMOTE_LIFETIME),
        };
        for statement in statements(&self.on_connect) {
            session.execute(statement).await?;
        }
        if let Some(query) = &self.primary_query {
            let row = session.execute(query).await?.pop();
            let node = self.nodes.iter().find(|(_, known)| *known == addr);
            session.role = Some(Role {
                node: Some(node.map_or_else(|| addr.ip().to_string(), |(name, _)| name.clone())),
                is_primary: row.is_some(),
                epoch: row.and_then(|row| row.first()?.parse().ok()),
            });
        }
        Ok(session)
    }

    /// Connects through a Service. A session that has reached the client's own member stays open, since an
    /// old primary goes on serving those on its own host.
    async fn connect_through(
        &self,
        addr: SocketAddr,
        route: &ServiceRoute,
    ) -> Result<Session, DriverError> {
        let mut session = self.connect(addr).await?;
        // Not every server of the protocol knows the query.
        let identity = session.execute(P::IDENTITY).await.unwrap_or_default().concat().concat();
        let member = route.names.find(&identity);
        if member.as_ref().is_none_or(|member| *member == route.member) {
            session.expires = None;
        }
        if let Some(role) = &mut session.role {
            if !role.is_primary {
                return Err(DriverError::Rejected("the Service leads to a standby".into()));
            }
            role.node = member;
        }
        Ok(session)
    }

    /// Connects to the first standby, or else to a primary. The session expires, since a promotion does not end it.
    async fn find_standby(&self) -> Result<Session, DriverError> {
        let expires = Some(Instant::now() + REMOTE_LIFETIME);
        let mut found = Err(DriverError::Rejected("no server".into()));
        for (node, addr) in &self.nodes {
            match query_status(self.connect(*addr)).await {
                Ok(session) if session.server().is_some_and(|server| !server.leader) => {
                    return Ok(Session { expires, ..session });
                }
                _ if found.is_ok() => {}
                Ok(primary) => found = Ok(Session { expires, ..primary }),
                Err(reason) => found = Err(DriverError::Rejected(format!("{node}: {reason}"))),
            }
        }
        found
    }

    async fn find_primary(&self) -> Result<Session, DriverError> {
        let mut reasons = Vec::new();
        for (node, addr) in &self.nodes {
            match query_status(self.connect(*addr)).await {
                Ok(session) if session.server().is_some_and(|server| server.leader) => {
                    return Ok(session);
                }
                Ok(_) => reasons.push(format!("{node}: standby")),
                Err(reason) => reasons.push(format!("{node}: {reason}")),
            }
        }
        reasons.sort();
        Err(DriverError::Rejected(format!("no primary ({})", reasons.join("; "))))
    }
}

#[async_trait]
impl<P: Protocol> Driver for Servers<P> {
    async fn open(&self) -> Result<Box<dyn Connection>, DriverError> {
        self.open_to(Destination::Primary).await
    }

    fn destination(&self, op: &ClientOperation<'_>) -> Destination {
        match op {
            ClientOperation::ReplicaTxn(_) => self.replica_txns,
            _ if op.is_single_read() => self.single_reads,
            _ => Destination::Primary,
        }
    }

    async fn open_to(&self, destination: Destination) -> Result<Box<dyn Connection>, DriverError> {
        let mut session = match destination {
            Destination::Primary if let Some((addr, route)) = &self.service => {
                // The Service may still lead to a member that is cut off.
                let session = query_status(self.connect_through(*addr, route)).await;
                session.map_err(|error| DriverError::Rejected(error.to_string()))?
            }
            Destination::Primary if self.primary_query.is_some() => self.find_primary().await?,
            Destination::Primary | Destination::OwnNode => self.connect(self.own).await?,
            Destination::Replica => self.find_standby().await?,
        };
        // Otherwise a single write would never commit, and single reads would share one snapshot.
        if let Some(statement) = P::AUTOCOMMIT
            && let Err(error) = session.execute(statement).await
            && self.tables.uses_autocommit()
        {
            if !session.is_usable() {
                return Err(error);
            }
            let advice = "a server without it needs the setting `short_locks = \"false\"`";
            return Err(DriverError::Rejected(format!("`{statement}`: {error}; {advice}")));
        }
        // Only a session with another node can be cut off.
        if self.tables.needs_short_locks && session.expires.is_some() {
            // Not every server of the protocol knows the setting.
            let _ = session.execute(P::IDLE_LIMIT).await;
        }
        match destination {
            Destination::Primary => self.tables.create_missing(&mut session).await?,
            _ => self.tables.await_creation(&mut session).await,
        }
        Ok(Box::new(TableConnection { tables: self.tables.clone(), session, used_index: false }))
    }
}

#[async_trait]
impl<P: Protocol> StatusQuery for Servers<P> {
    async fn ready(&self) -> Result<(), StatusError> {
        let query = async { self.connect(self.own).await?.execute(&self.ready_query).await };
        query_status(query).await.map(drop)
    }

    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
        if self.primary_query.is_none() {
            return Err(StatusError::Broken(
                "[primaries] asks the client, which needs the setting `primary_query` for that"
                    .into(),
            ));
        }
        let role = query_status(self.connect(self.own)).await?.role;
        Ok(role.map_or_else(Vec::new, |role| PrimaryReport::own(role.is_primary, role.epoch)))
    }
}
