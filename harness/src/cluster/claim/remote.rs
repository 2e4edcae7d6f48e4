//! A node under a claim: its requests carry the token, and its power is switched only for the holder.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Call, Machine, MachineControl, MachineError, Node, Remote, RemoteError};
use serde_json::value::RawValue;

use super::standing::{MAY_HAVE_EXPIRED, Standing};

pub(super) struct ClaimedRemote {
    standing: Arc<Standing>,
    /// The node's position in the cluster.
    index: usize,
    /// Whether this run has begun an outage of the machine, and has not ended it.
    is_off: AtomicBool,
}

impl ClaimedRemote {
    pub(super) fn new(standing: Arc<Standing>, index: usize) -> Self {
        Self { standing, index, is_off: false.into() }
    }

    fn unclaimed(&self) -> &dyn Remote {
        &*self.standing.nodes[self.index].0
    }

    fn error(&self, action: &'static str, reason: impl ToString) -> MachineError {
        MachineError { node: self.node().name.to_string(), action, reason: reason.to_string() }
    }

    fn control(&self) -> Result<&dyn MachineControl, MachineError> {
        self.unclaimed()
            .machine_control()
            .ok_or_else(|| self.error("control", "there is no way to"))
    }

    /// Fails if the claim is lost. Returns whether it is confirmed, which it cannot be if all nodes are off.
    async fn check(&self, action: &'static str) -> Result<bool, MachineError> {
        if !self.standing.is_confirmed() {
            self.standing.renew().await.map_err(|loss| self.error(action, loss))?;
        }
        if self.standing.may_have_expired() {
            return Err(self.error(action, MAY_HAVE_EXPIRED));
        }
        Ok(self.standing.is_confirmed())
    }
}

#[async_trait]
impl Remote for ClaimedRemote {
    fn node(&self) -> &Node {
        self.unclaimed().node()
    }

    fn machine_control(&self) -> Option<&dyn MachineControl> {
        self.unclaimed().machine_control().map(|_| self as &dyn MachineControl)
    }

    fn channel_command(&self) -> Option<&str> {
        self.unclaimed().channel_command()
    }

    async fn send(&self, call: Call) -> Result<Box<RawValue>, RemoteError> {
        self.standing.send(self.index, call).await
    }

    fn disconnect(&self) {
        self.unclaimed().disconnect();
    }
}

#[async_trait]
impl MachineControl for ClaimedRemote {
    async fn power_off(&self, ttl: Duration, start: String) -> Result<(), MachineError> {
        if !self.check("power off").await? {
            return Err(
                self.error("power off", "no node confirms that this run still has its claim")
            );
        }
        self.is_off.store(true, Ordering::Relaxed);
        let switched = self.control()?.power_off(ttl, start).await;
        self.disconnect();
        switched
    }

    async fn renew(&self, ttl: Duration) -> Result<(), MachineError> {
        self.standing.loss().map_or(Ok(()), |loss| Err(self.error("renew the outage of", loss)))?;
        self.control()?.renew(ttl).await
    }

    async fn look(&self) -> Result<Machine, MachineError> {
        self.control()?.look().await
    }

    async fn release(&self) -> Result<(), MachineError> {
        self.check("power on").await?;
        self.control()?.release().await?;
        if self.is_off.swap(false, Ordering::Relaxed) {
            // An attempt to connect that began during the outage may wait for seconds between its packets.
            self.disconnect();
        }
        Ok(())
    }

    fn boot_timeout(&self) -> Duration {
        self.control().map_or(Duration::ZERO, MachineControl::boot_timeout)
    }
}
