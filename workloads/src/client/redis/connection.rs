//! A connection to a Redis server or Sentinel that never reconnects or retries.

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, FromRedisValue, Pipeline, RedisConnectionInfo};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

/// The time allowed for connecting, and for a status query.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

static NO_HANDSHAKE: LazyLock<RedisConnectionInfo> =
    LazyLock::new(|| RedisConnectionInfo::default().set_skip_set_lib_name());

pub(super) struct Connection {
    pub(super) commands: MultiplexedConnection,
    driver: JoinHandle<()>,
}

impl Connection {
    /// Connects. Each command may then take up to `timeout`.
    pub(super) async fn open(addr: SocketAddr, timeout: Duration) -> Result<Self, String> {
        let connect = async {
            let stream = TcpStream::connect(addr).await?;
            stream.set_nodelay(true)?;
            let config = AsyncConnectionConfig::new().set_response_timeout(Some(timeout));
            MultiplexedConnection::new_with_config(&NO_HANDSHAKE, stream, config).await
        };
        match tokio::time::timeout(STATUS_TIMEOUT, connect).await {
            Ok(Ok((commands, driver))) => Ok(Self { commands, driver: tokio::spawn(driver) }),
            Ok(Err(error)) => Err(format!("connect to {addr}: {error}")),
            Err(_) => Err(format!("connect to {addr}: timed out")),
        }
    }

    /// Whether the server has closed the connection. Checking before a write avoids an `info`.
    pub(super) fn is_closed(&self) -> bool {
        self.driver.is_finished()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Sends status commands in one batch over a new connection, and returns a tuple of their replies.
pub(super) async fn query<T: FromRedisValue>(
    addr: SocketAddr,
    commands: &[&[&str]],
) -> Result<T, String> {
    let mut pipeline = Pipeline::new();
    for command in commands {
        pipeline.cmd(command[0]).arg(&command[1..]);
    }
    let mut connection = Connection::open(addr, STATUS_TIMEOUT).await?;
    pipeline.query_async(&mut connection.commands).await.map_err(|error| format!("{addr}: {error}"))
}
