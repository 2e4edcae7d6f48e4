//! The SSH implementation of [`Remote`].

use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_agent::host::DescribeHost;
use deposed_core::{AgentRemote, Call, MachineControl, Node, Remote, RemoteError, Transport};
use rand::RngExt;
use serde_json::value::RawValue;

use super::error::ConnectError;
use super::host_key::Fingerprint;
use super::{command, connection, transport};
use crate::cluster::inventory::NodeSpec;
use crate::cluster::machine_control;

/// The time limit from the first packet to a running shell, including bastions.
const CONNECT_TIME: Duration = Duration::from_secs(20);
/// The number of attempts for a login that the server drops.
const LOGINS_MAX: u32 = 8;

/// Returns whether a node's SSH server greets, or its command gives a shell, within a few seconds.
pub(crate) async fn responds(spec: &NodeSpec) -> bool {
    let spec = spec.clone();
    let within = Duration::from_secs(5);
    let check = move || match &spec.command {
        Some(command) => command::responds(command, within),
        None => transport::responds(&spec.ssh, within),
    };
    tokio::task::spawn_blocking(check).await.unwrap_or(false)
}

/// The agent of one node, behind one SSH channel or its `command`. Dropping it closes the connection.
pub struct SshRemote {
    agent: AgentRemote,
    login: Arc<Login>,
}

impl SshRemote {
    /// Connects, logs in, and starts the agent, which is uploaded first if the node lacks it. Attaches the
    /// control of its machine, if the inventory provides one.
    ///
    /// # Errors
    /// [`RemoteError::Connect`], with a suggested fix.
    pub async fn connect(spec: &NodeSpec) -> Result<Self, RemoteError> {
        let remote = Self::new(spec, machine_control(spec));
        (&remote as &dyn Remote).ask(DescribeHost).await?;
        Ok(remote)
    }

    /// Refers to a node without connecting to it. The first request does that.
    pub(in crate::cluster) fn new(
        spec: &NodeSpec,
        machine_control: Option<Box<dyn MachineControl>>,
    ) -> Self {
        let login = Arc::new(Login { spec: spec.clone(), fingerprint: Mutex::default() });
        Self { agent: AgentRemote::new(spec.node.clone(), login.clone(), machine_control), login }
    }

    /// Returns the host key of the latest connection.
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        self.login.fingerprint.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[async_trait]
impl Remote for SshRemote {
    fn node(&self) -> &Node {
        self.agent.node()
    }

    fn machine_control(&self) -> Option<&dyn MachineControl> {
        self.agent.machine_control()
    }

    fn channel_command(&self) -> Option<&str> {
        let spec = &self.login.spec;
        match &spec.ssh.proxy {
            Some(crate::cluster::inventory::Proxy::Command(proxy)) if proxy.contains("kubectl") => {
                Some(proxy)
            }
            _ => spec.command.as_deref(),
        }
    }

    async fn send(&self, call: Call) -> Result<Box<RawValue>, RemoteError> {
        self.agent.send(call).await
    }

    fn disconnect(&self) {
        self.agent.disconnect();
    }
}

/// The way to a node's agent through its SSH server or its command.
struct Login {
    spec: NodeSpec,
    fingerprint: Mutex<Option<Fingerprint>>,
}

impl Transport for Login {
    fn address(&self) -> String {
        self.spec.route()
    }

    /// Tries again where a busy server drops logins.
    fn open(&self) -> Result<UnixStream, String> {
        if let Some(command) = &self.spec.command {
            return command::open(command, CONNECT_TIME);
        }
        let deadline = Instant::now() + CONNECT_TIME;
        let mut last_reason = String::new();
        for attempt in 0..LOGINS_MAX {
            std::thread::sleep(Duration::from_millis(rand::rng().random_range(50..150)) * attempt);
            match connection::open(&self.spec, deadline) {
                Ok((socket, fingerprint)) => {
                    *self.fingerprint.lock().unwrap_or_else(PoisonError::into_inner) =
                        Some(fingerprint);
                    return Ok(socket);
                }
                Err(ConnectError::Transient(reason)) => last_reason = reason,
                Err(ConnectError::Permanent(reason)) => return Err(reason),
                Err(ConnectError::TimedOut) => {
                    return Err(format!(
                        "no answer within {CONNECT_TIME:?}: is the node up, and `addr` and `port` right?"
                    ));
                }
            }
        }
        Err(format!("{last_reason} ({LOGINS_MAX} attempts); the SSH server may be overloaded"))
    }
}

#[cfg(test)]
mod tests {
    use deposed_core::Command;

    use super::*;

    #[tokio::test]
    async fn silent_server_causes_a_timeout() {
        let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut spec = NodeSpec::new("n1", "127.0.0.1".parse().unwrap());
        spec.ssh.port = mute.local_addr().unwrap().port();
        let remote = SshRemote::new(&spec, None);

        let call = remote.exec(Command::new(":").deadline(Duration::from_millis(300)));
        assert!(matches!(call.await, Err(RemoteError::Deadline { .. })));

        let call = remote.exec(Command::new(":").deadline(Duration::MAX));
        assert!(tokio::time::timeout(Duration::from_millis(100), call).await.is_err());
    }
}
