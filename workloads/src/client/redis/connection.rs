//! A connection to a Redis server or Sentinel that never reconnects or retries.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use deposed_core::{ClientError, EndpointConfig, SettingError, StatusError};
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, Pipeline, RedisConnectionInfo, RedisError,
};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

use crate::client::tls::Tls;

/// The time allowed for connecting, and for a status query.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// The error codes that Redis returns instead of executing a command. See `processCommand` in
/// `src/server.c` of <https://github.com/redis/redis>.
#[rustfmt::skip]
const REJECTIONS: [&str; 13] = [
    "READONLY", "NOREPLICAS", "LOADING", "MISCONF", "OOM", "WRONGTYPE", "NOAUTH", "NOPERM", "MASTERDOWN",
    "CLUSTERDOWN", "MOVED", "ASK", "TRYAGAIN",
];

/// The way to connect and log in.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) tls: Option<Tls>,
    certain_errors: Arc<[String]>,
}

/// The failure of a request that was sent.
pub(super) enum Failure {
    /// The server did not execute it. This is its answer.
    Rejected(RedisError),
    Unknown(String),
}

impl From<Failure> for ClientError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Rejected(error) => Self::Definite(error.to_string()),
            Failure::Unknown(reason) => Self::Indefinite(reason),
        }
    }
}

impl Login {
    pub(super) fn of(config: &EndpointConfig) -> Result<Self, SettingError> {
        let rejections = REJECTIONS.into_iter().map(String::from);
        Ok(Self {
            user: config.optional("user").map(String::from),
            password: config.optional("password").map(String::from),
            tls: Tls::of(config)?,
            certain_errors: rejections.chain(config.words("certain_errors")).collect(),
        })
    }

    pub(super) async fn connect(&self, addr: SocketAddr) -> Result<Connection, String> {
        let connect = async {
            let stream = TcpStream::connect(addr).await?;
            stream.set_nodelay(true)?;
            let Some(tls) = &self.tls else { return self.log_in(stream).await };
            let name = ServerName::try_from(tls.name_of(addr)).map_err(std::io::Error::other)?;
            self.log_in(TlsConnector::from(Arc::clone(&tls.config)).connect(name, stream).await?)
                .await
        };
        match tokio::time::timeout(STATUS_TIMEOUT, connect).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) => Err(format!("connect to {addr}: {error}")),
            Err(_) => Err(format!("connect to {addr}: timed out")),
        }
    }

    async fn log_in(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Connection, RedisError> {
        let mut account = RedisConnectionInfo::default().set_skip_set_lib_name();
        if let Some(user) = &self.user {
            account = account.set_username(user);
        }
        if let Some(password) = &self.password {
            account = account.set_password(password);
        }
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(STATUS_TIMEOUT));
        let (commands, driver) =
            MultiplexedConnection::new_with_config(&account, stream, config).await?;
        let certain_errors = Arc::clone(&self.certain_errors);
        Ok(Connection { commands, driver: tokio::spawn(driver), certain_errors })
    }

    pub(super) async fn ping(&self, addr: SocketAddr) -> Result<(), StatusError> {
        self.query::<(String,)>(addr, &[&["PING"]]).await.map(drop)
    }

    /// Sends status commands in one batch over a new connection, and returns a tuple of their replies.
    pub(super) async fn query<T: FromRedisValue>(
        &self,
        addr: SocketAddr,
        commands: &[&[&str]],
    ) -> Result<T, StatusError> {
        let mut pipeline = Pipeline::new();
        for command in commands {
            pipeline.cmd(command[0]).arg(&command[1..]);
        }
        let mut connection = self.connect(addr).await.map_err(StatusError::Failed)?;
        let replies = pipeline.query_async(&mut connection.commands).await;
        replies.map_err(|error| StatusError::Failed(format!("{addr}: {error}")))
    }
}

pub(super) struct Connection {
    commands: MultiplexedConnection,
    driver: JoinHandle<()>,
    certain_errors: Arc<[String]>,
}

impl Connection {
    /// Whether the server has closed the connection. Checking before a write avoids an `info`.
    pub(super) fn is_closed(&self) -> bool {
        self.driver.is_finished()
    }

    /// Executes commands atomically, and returns the reply to each.
    pub(super) async fn execute(
        &mut self,
        commands: &[Cmd],
        timeout: Duration,
    ) -> Result<Vec<redis::Value>, Failure> {
        self.commands.set_response_timeout(timeout);
        if let [command] = commands {
            let reply = command.query_async(&mut self.commands).await;
            return reply.map(|reply| vec![reply]).map_err(|error| self.classify(error));
        }
        let mut pipeline = Pipeline::new();
        pipeline.cmd("MULTI");
        for command in commands {
            pipeline.add_command(command.clone());
        }
        pipeline.cmd("EXEC");
        let replies = self.commands.req_packed_commands(&pipeline, 0, commands.len() + 2).await;
        let mut replies = replies.map_err(|error| Failure::Unknown(error.to_string()))?;
        let first_error = |replies: &[redis::Value]| {
            replies.iter().find_map(|reply| reply.clone().extract_error().err())
        };
        // If MULTI itself was refused, the other commands may have run one by one.
        let has_begun = first_error(&replies[..1]).is_none();
        match (first_error(&replies), replies.pop()) {
            (None, Some(redis::Value::Array(results))) => Ok(results),
            (Some(error), Some(redis::Value::ServerError(_))) if has_begun => {
                Err(self.classify(error))
            }
            (Some(error), _) => Err(Failure::Unknown(error.to_string())),
            (None, reply) => Err(Failure::Unknown(format!("unexpected reply to EXEC: {reply:?}"))),
        }
    }

    fn classify(&self, error: RedisError) -> Failure {
        let is_certain = self.certain_errors.iter().any(|code| error.code() == Some(code));
        if is_certain { Failure::Rejected(error) } else { Failure::Unknown(error.to_string()) }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Returns the number of replicas in a reply to `ROLE`, or `None` if the server is not a master.
pub(super) fn replica_count(role: redis::Value) -> Option<usize> {
    let (role, _, replicas): (String, i64, Vec<redis::Value>) =
        redis::from_redis_value(role).ok()?;
    (role == "master").then_some(replicas.len())
}

/// Returns the name of the node that has an address, or else the address.
pub(super) fn node_at(nodes: &[(String, SocketAddr)], addr: SocketAddr) -> String {
    let node = nodes.iter().find(|(_, known)| known.ip() == addr.ip());
    node.map_or_else(|| addr.to_string(), |(name, _)| name.clone())
}
