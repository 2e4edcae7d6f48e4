//! Out-of-band control of the power of a node's machine.

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// The command on a node by which a store powers off a peer. Its argument is the peer's name.
pub const POWER_SWITCH: &str = "/var/lib/deposed-agent/power-switch";

/// A machine's status as seen from outside.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// Whether an outage is in progress.
    pub is_off: bool,
    /// The host pids of its processes. Available only in a lab.
    pub processes: Vec<u32>,
    /// The data lost in the last power-off. Available only in a lab.
    pub loss: Option<Loss>,
}

/// The state of two canary files after a power-off. Only one of them had been synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Whether the synced file is intact.
    pub synced: bool,
    /// Bytes that were written and not synced.
    pub unsynced: u64,
    /// The number of unsynced bytes that were lost.
    pub lost: u64,
}

/// A failed [`MachineControl`] operation.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{action} the machine of {node}: {reason}")]
pub struct MachineError {
    /// The node.
    pub node: String,
    /// The failed action, such as `power off`.
    pub action: &'static str,
    /// The cause and a suggested fix.
    pub reason: String,
}

/// Controls one node's machine from outside, since a powered-off node cannot heal itself.
#[async_trait]
pub trait MachineControl: Send + Sync {
    /// Starts an outage and waits for it to take effect. A lab ends it after `ttl` unless it is
    /// renewed, and runs the shell script `start` after the next boot; power commands support
    /// neither.
    ///
    /// # Errors
    /// If the outage does not take effect. It may have begun nevertheless.
    async fn power_off(&self, ttl: Duration, start: String) -> Result<(), MachineError>;

    /// Extends the outage to `ttl` from now.
    ///
    /// # Errors
    /// If the lab does not answer, or has already ended the outage.
    async fn renew(&self, ttl: Duration) -> Result<(), MachineError>;

    /// Returns the machine's current status.
    ///
    /// # Errors
    /// If the lab does not answer.
    async fn look(&self) -> Result<Machine, MachineError>;

    /// Boots the machine if it is off, and waits for its SSH server. Idempotent.
    ///
    /// # Errors
    /// If the machine cannot be started, or its SSH server does not answer in time.
    async fn release(&self) -> Result<(), MachineError>;

    /// Returns the extra time that healing needs if booting the machine is slow.
    fn boot_timeout(&self) -> Duration {
        Duration::ZERO
    }
}
