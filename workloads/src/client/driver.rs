//! Deadlines, reconnection and error classification for clients built on a third-party driver.
//!
//! A [`Driver`] opens [`Connection`]s, and a connection sends each request of an operation through
//! an [`Attempt`], which decides whether a failure is definite. [`DriverEndpoint::shared`] turns the
//! driver into the [`Endpoint`] of a [`ClientKind`](deposed_core::ClientKind).

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, Endpoint, EndpointConfig, Invocation, SettingError, StatusError,
    StatusQuery,
};
use deposed_history::{Server, Value};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::operation::ClientOperation;

/// The age at which a connection to another node is replaced, as a pool would. Otherwise no client
/// would find a second primary while the first still answers.
pub(super) const REMOTE_LIFETIME: Duration = Duration::from_secs(3);
/// The time allowed for a status query.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay after a connection failure, so that a node that is down does not flood the history.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// The server to which an operation is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// The one that takes the client's writes.
    Primary,
    /// The client's own node, whatever its role.
    OwnNode,
    /// One that is no primary, the own node first. If there is none, the primary.
    Replica,
}

impl Destination {
    /// A read-back must include the primary, or a write that only it has would seem lost.
    pub(super) fn unless_read_back(self, is_read_back: bool) -> Self {
        if self == Self::Replica && is_read_back { Self::OwnNode } else { self }
    }

    /// Parses the setting `reads`, which says where [single reads](ClientOperation::is_single_read) go.
    ///
    /// # Errors
    /// If it has an unknown value.
    pub fn of_reads(config: &EndpointConfig) -> Result<Self, SettingError> {
        config.choice(
            "reads",
            &[("primary", Self::Primary), ("own-node", Self::OwnNode), ("replicas", Self::Replica)],
        )
    }
}

/// A factory of connections for the clients of one node.
#[async_trait]
pub trait Driver: StatusQuery {
    /// Opens a connection, without changing the data under test. The caller limits the time.
    ///
    /// # Errors
    /// If the node cannot be reached or refuses the connection. Either way, the operation that
    /// needed the connection fails definitely.
    async fn open(&self) -> Result<Box<dyn Connection>, DriverError>;

    /// Says where an operation goes. A client keeps one connection for each destination.
    fn destination(&self, _op: &ClientOperation<'_>) -> Destination {
        Destination::Primary
    }

    /// Opens a connection to one of the driver's destinations.
    ///
    /// # Errors
    /// As for [`Self::open`].
    async fn open_to(&self, _destination: Destination) -> Result<Box<dyn Connection>, DriverError> {
        self.open().await
    }
}

/// An open connection to a store.
#[async_trait]
pub trait Connection: Send {
    /// Whether the next operation should use this connection rather than a new one.
    fn is_usable(&self) -> bool;

    /// Returns the node at the other end. A connection that may leave its client's own node must name it.
    fn server(&self) -> Option<Server<'_>> {
        None
    }

    /// Performs an operation and returns the result for [`ClientOperation::complete`].
    ///
    /// # Errors
    /// Those of `attempt`, [`ClientError::Precondition`] if the store found the condition false, or
    /// [`ClientOperation::unsupported`].
    async fn perform(
        &mut self,
        op: &Invocation,
        attempt: &mut Attempt,
    ) -> Result<Value, ClientError>;
}

/// The failure of one request. A client classifies each error of its driver as one of these.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The store refused or aborted the request, and the connection is intact.
    #[error("{0}")]
    Rejected(String),
    /// The outcome of the request and the state of the connection are unknown.
    #[error("{0}")]
    Unknown(String),
}

impl DriverError {
    /// Builds [`DriverError::Rejected`] if `rejected`, and otherwise [`DriverError::Unknown`].
    pub fn new(rejected: bool, message: impl Display) -> Self {
        let variant = if rejected { Self::Rejected } else { Self::Unknown };
        variant(message.to_string())
    }
}

/// The requests of one operation, which share a deadline.
pub struct Attempt {
    deadline: Instant,
    /// Whether the connection must be discarded afterwards.
    pub broken: bool,
}

impl Attempt {
    fn new(timeout: Duration) -> Self {
        Self { deadline: Instant::now() + timeout, broken: false }
    }

    /// Awaits a request that can make the operation take effect.
    ///
    /// # Errors
    /// [`ClientError::Definite`] if the store rejected it. [`ClientError::Indefinite`] after any
    /// other error or at the deadline, and the connection is then discarded.
    pub async fn mutate<T, E: Into<DriverError>>(
        &mut self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ClientError> {
        let reason = match timeout_at(self.deadline, request).await.map(|r| r.map_err(E::into)) {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(DriverError::Rejected(reason))) => return Err(ClientError::Definite(reason)),
            Ok(Err(DriverError::Unknown(reason))) => reason,
            Err(_) => "timed out".into(),
        };
        self.broken = true;
        Err(ClientError::Indefinite(reason))
    }

    /// Awaits a request that cannot make the operation take effect, so any failure is definite.
    /// That no longer holds once a [`Self::mutate`] of the same operation has taken effect.
    ///
    /// # Errors
    /// [`ClientError::Definite`] if the request fails or the deadline passes.
    pub async fn query<T, E: Into<DriverError>>(
        &mut self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ClientError> {
        self.mutate(request).await.map_err(|error| ClientError::Definite(error.to_string()))
    }
}

/// Awaits a status query for at most two seconds.
///
/// # Errors
/// [`StatusError::Failed`] if it fails or times out.
pub async fn query_status<T>(
    query: impl Future<Output = Result<T, DriverError>>,
) -> Result<T, StatusError> {
    Attempt::new(STATUS_TIMEOUT).query(query).await.map_err(StatusError::failed)
}

/// Parses the setting `nodes`, `NAME=ADDRESS:PORT,...`, and puts this endpoint's node first.
///
/// # Errors
/// If the setting is absent, or an entry has another form.
pub fn nodes(config: &EndpointConfig) -> Result<Vec<(String, SocketAddr)>, SettingError> {
    let parse = |text: &str| {
        let node =
            text.split_once('=').and_then(|(node, addr)| Some((node.into(), addr.parse().ok()?)));
        node.ok_or_else(|| {
            SettingError::unusable("nodes", format!("`{text}` is not NAME=ADDRESS:PORT"))
        })
    };
    let mut nodes: Vec<(String, SocketAddr)> = config
        .required::<String>("nodes")?
        .split_terminator(',')
        .map(parse)
        .collect::<Result<_, _>>()?;
    nodes.sort_by_key(|(_, addr)| *addr != config.addr);
    Ok(nodes)
}

/// Decodes a stored integer. Anything else stays a string, so that a checker sees it.
pub fn decode(stored: impl AsRef<[u8]>) -> Value {
    let text = String::from_utf8_lossy(stored.as_ref());
    text.parse::<i64>().map_or_else(|_| Value::from(&*text), Value::from)
}

/// Builds the result of an operation on a log from its one field, and names the server if that is known.
pub(super) fn log_reply(
    server: Option<Server<'_>>,
    field: &str,
    value: serde_json::Value,
) -> Value {
    let mut reply = server.map_or(json!({}), |server| json!(server.to_value()));
    reply[field] = value;
    reply.into()
}

/// An endpoint whose clients reconnect between operations, but never repeat a request.
#[derive(Clone)]
pub struct DriverEndpoint {
    driver: Arc<dyn Driver>,
    timeout: Duration,
}

impl DriverEndpoint {
    /// Creates the endpoint of `driver`, whose operations time out as `config` says.
    pub fn shared(driver: impl Driver + 'static, config: &EndpointConfig) -> Arc<dyn Endpoint> {
        Arc::new(Self { driver: Arc::new(driver), timeout: config.timeout })
    }
}

#[async_trait]
impl Endpoint for DriverEndpoint {
    async fn connect(&self, _process: u32) -> Result<Box<dyn Client>, ClientError> {
        let connection = Attempt::new(self.timeout).query(self.driver.open()).await?;
        Ok(Box::new(DriverClient {
            endpoint: self.clone(),
            connections: [(Destination::Primary, Some(connection))].into(),
            destination: Destination::Primary,
        }))
    }

    fn status_query(&self) -> Option<&dyn StatusQuery> {
        Some(&*self.driver)
    }
}

struct DriverClient {
    endpoint: DriverEndpoint,
    connections: BTreeMap<Destination, Option<Box<dyn Connection>>>,
    /// That of the last operation.
    destination: Destination,
}

#[async_trait]
impl Client for DriverClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        let timeout = op.patience.unwrap_or(self.endpoint.timeout);
        let driver = &self.endpoint.driver;
        let mut attempt = Attempt::new(timeout);
        let destination =
            ClientOperation::parse(op).map_or(Destination::Primary, |op| driver.destination(&op));
        let destination = destination.unless_read_back(op.is_read_back);
        self.destination = destination;
        let slot = self.connections.entry(destination).or_default();
        let perform = async {
            let mut connection = match slot.take().filter(|open| open.is_usable()) {
                Some(connection) => connection,
                None => attempt.query(driver.open_to(destination)).await?,
            };
            let result = connection.perform(op, &mut attempt).await;
            *slot = (!attempt.broken).then_some(connection);
            result
        };
        let result = perform.await;
        if slot.is_none() {
            sleep(FAILURE_DELAY).await;
        }
        Ok(ClientOperation::complete(op, result?))
    }

    fn server(&self) -> Option<Server<'_>> {
        self.connections.get(&self.destination)?.as_ref()?.server()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_write_fails_definitely_only_if_the_store_rejected_it() {
        let failing = |rejected| ready(Err::<(), _>(DriverError::new(rejected, "no")));
        let mut attempt = Attempt::new(Duration::ZERO);
        assert_eq!(attempt.mutate(failing(true)).await, Err(ClientError::Definite("no".into())));
        assert!(!attempt.broken);
        assert_eq!(attempt.query(failing(false)).await, Err(ClientError::Definite("no".into())));
        assert!(attempt.broken);
        assert_eq!(attempt.mutate(failing(false)).await, Err(ClientError::Indefinite("no".into())));
        let silent = attempt.mutate(pending::<Result<(), DriverError>>()).await;
        assert_eq!(silent, Err(ClientError::Indefinite("timed out".into())));
    }
}
