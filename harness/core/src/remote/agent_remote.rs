//! The [`Remote`] that talks to a node's agent, and connects again when it has to.

use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::protocol::Rejection;
use serde_json::value::RawValue;
use tokio::time::{sleep, timeout};

use super::connection::{Connection, Outcome};
use super::{Call, Remote, RemoteError};
use crate::{MachineControl, Node};

/// The number of connections that one request may lose.
const ATTEMPTS: u32 = 5;
/// The pause before the second attempt. It grows with each.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A way to start the agent on a node.
pub trait Transport: Send + Sync {
    /// Names the way in error messages, such as `root@10.0.0.1:22`.
    fn address(&self) -> String;

    /// Starts `agent serve` as root, and returns a socket that leads to its standard input and output.
    /// This blocks, for a bounded time.
    ///
    /// # Errors
    /// The cause and a suggested fix.
    fn open(&self) -> Result<UnixStream, String>;
}

/// The agent of one node, behind a [`Transport`]. It connects with its first request, and dropping it
/// closes the connection.
pub struct AgentRemote {
    node: Node,
    transport: Arc<dyn Transport>,
    machine_control: Option<Box<dyn MachineControl>>,
    connection: Mutex<Option<Arc<Connection>>>,
}

impl AgentRemote {
    /// Refers to the agent of a node.
    pub fn new(
        node: Node,
        transport: Arc<dyn Transport>,
        machine_control: Option<Box<dyn MachineControl>>,
    ) -> Self {
        Self { node, transport, machine_control, connection: Mutex::default() }
    }

    fn latest(&self) -> MutexGuard<'_, Option<Arc<Connection>>> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connection(&self) -> Arc<Connection> {
        let mut latest = self.latest();
        match &*latest {
            Some(connection) if !connection.has_ended() => Arc::clone(connection),
            ended => {
                let previous = ended.as_ref().and_then(|connection| connection.session());
                Arc::clone(latest.insert(Connection::open(Arc::clone(&self.transport), previous)))
            }
        }
    }

    /// Sends a request until it is answered, unless that could carry it out twice.
    async fn send_until_answered(&self, call: &Call) -> Result<Box<RawValue>, RemoteError> {
        let node = self.node.name.to_string();
        let lost = |reason| RemoteError::Lost { node: node.clone(), command: call.label(), reason };
        let mut may_have_run = false;
        let mut last_reason = String::new();
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                sleep(RETRY_PAUSE * attempt).await;
            }
            let outcome = self.connection().submit(call.clone()).await;
            last_reason = match outcome.unwrap_or_else(|_| Outcome::Lost("its thread died".into()))
            {
                Outcome::Answered(Ok(reply)) => return Ok(reply),
                Outcome::Answered(Err(Rejection::Failed(error))) => {
                    return Err(RemoteError::Failed { node, error });
                }
                Outcome::Answered(Err(Rejection::Fenced(holder))) => {
                    return Err(RemoteError::Fenced { node, holder });
                }
                Outcome::Refused(reason) if may_have_run => {
                    return Err(lost(format!("{last_reason}; then {reason}")));
                }
                Outcome::Refused(reason) => {
                    return Err(RemoteError::Connect {
                        node,
                        addr: self.transport.address(),
                        reason,
                    });
                }
                Outcome::Lost(reason) if !call.is_idempotent => return Err(lost(reason)),
                Outcome::Lost(reason) => {
                    may_have_run = true;
                    reason
                }
                Outcome::NotSent(reason) => reason,
            };
        }
        Err(lost(last_reason))
    }
}

#[async_trait]
impl Remote for AgentRemote {
    fn node(&self) -> &Node {
        &self.node
    }

    fn machine_control(&self) -> Option<&dyn MachineControl> {
        self.machine_control.as_deref()
    }

    async fn send(&self, call: Call) -> Result<Box<RawValue>, RemoteError> {
        let late = |_| RemoteError::Deadline {
            node: self.node.name.to_string(),
            command: call.label(),
            deadline: call.time_limit,
        };
        timeout(call.time_limit, self.send_until_answered(&call)).await.map_err(late)?
    }

    fn disconnect(&self) {
        self.latest().iter().for_each(|connection| connection.close("the controller closed it"));
    }
}

impl Drop for AgentRemote {
    fn drop(&mut self) {
        self.disconnect();
    }
}
