//! The SSH implementation of [`Remote`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_core::{Command, LineChannel, MachineControl, Node, Output, Remote, RemoteError};
use tokio::sync::oneshot;

use super::channel::SshChannel;
use super::host_key::Fingerprint;

use super::pool::{self, Job, Pool};
use super::shell::GRACE;
use super::transfer;
use crate::cluster::inventory::NodeSpec;

/// A cap that keeps deadline arithmetic from overflowing.
const DEADLINE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// The timeout for the first connection.
const FIRST_DEADLINE: Duration = Duration::from_secs(30);

/// Runs commands and transfers files on one node. Dropping it closes all its connections.
///
/// A command's deadline includes the wait for a free connection, and the call returns at most 1.5 s
/// after it. Dropping the future does not stop the command.
pub struct SshRemote {
    queue: Arc<Pool>,
    pub(in crate::cluster) machine_control: Option<Box<dyn MachineControl>>,
}

impl SshRemote {
    /// Connects and logs in.
    ///
    /// # Errors
    /// [`RemoteError::Connect`], with a suggested fix.
    pub async fn connect(spec: &NodeSpec) -> Result<Self, RemoteError> {
        let remote = Self { queue: Pool::new(spec.clone()), machine_control: None };
        let hello = Command::new(":").deadline(FIRST_DEADLINE).idempotent();
        remote.run(hello).await?;
        Ok(remote)
    }

    /// Returns the host key of the latest connection.
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        self.queue.fingerprint()
    }
}

impl Drop for SshRemote {
    fn drop(&mut self) {
        self.queue.close();
    }
}

#[async_trait]
impl Remote for SshRemote {
    fn node(&self) -> &Node {
        &self.queue.spec.node
    }

    fn machine_control(&self) -> Option<&dyn MachineControl> {
        self.machine_control.as_deref()
    }

    async fn exec(&self, command: Command) -> Result<Output, RemoteError> {
        let deadline = Instant::now() + command.deadline.min(DEADLINE_MAX);
        let timed_out = pool::timed_out(&self.queue.spec, &command);
        let lost = pool::lost(&self.queue.spec, &command, "its thread died".to_owned());
        let (reply, answer) = oneshot::channel();
        self.queue.submit(Job { command, deadline, reply })?;
        // The worker enforces the deadline, except while the job is queued or an SSH agent hangs.
        match tokio::time::timeout_at((deadline + GRACE * 3 / 2).into(), answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(lost),
            Err(_) => Err(timed_out),
        }
    }

    async fn upload(&self, bytes: &[u8], to: &str, mode: u32) -> Result<(), RemoteError> {
        transfer::upload(self, bytes, to, mode).await
    }

    async fn open_channel(&self, script: &str) -> Result<Box<dyn LineChannel>, RemoteError> {
        Ok(Box::new(SshChannel::start(&self.queue, script).await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn silent_server_causes_a_timeout() {
        let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut spec = NodeSpec::new("n1", "127.0.0.1".parse().unwrap());
        spec.ssh.port = mute.local_addr().unwrap().port();
        let remote = SshRemote { queue: Pool::new(spec), machine_control: None };

        let call = remote.exec(Command::new(":").deadline(Duration::from_millis(300)));
        assert!(matches!(call.await, Err(RemoteError::Deadline { .. })));

        let call = remote.exec(Command::new(":").deadline(Duration::MAX));
        assert!(tokio::time::timeout(Duration::from_millis(100), call).await.is_err());
    }
}
