//! Out-of-band control of a node's machine: freezing it and switching its power.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// A kind of whole-machine outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Hold {
    /// All processes are frozen, but the kernel still answers pings.
    Frozen,
    /// The machine is powered off, and unsynced writes are lost.
    Off,
}

/// A machine's status as seen from outside.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The current outage, if any.
    pub held: Option<Hold>,
    /// The total context switches of each process, by host pid. Available only in a lab.
    pub processes: BTreeMap<u32, u64>,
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
    /// The failed action, such as `freeze`.
    pub action: &'static str,
    /// The cause and a suggested fix.
    pub reason: String,
}

/// Controls one node's machine from outside, since a frozen or powered-off node cannot heal itself.
#[async_trait]
pub trait MachineControl: Send + Sync {
    /// Checks that this kind of outage is available. Changes nothing.
    ///
    /// # Errors
    /// If the machine has no means of causing it, or its controller does not answer.
    async fn check(&self, how: Hold) -> Result<(), MachineError>;

    /// Starts an outage and waits for it to take effect. A lab ends it after `ttl` unless it is
    /// renewed, and runs the shell script `start` after the next boot; power commands support
    /// neither.
    ///
    /// # Errors
    /// If the outage is unavailable or does not take effect. It may have begun nevertheless.
    async fn hold(
        &self,
        how: Hold,
        ttl: Duration,
        start: Option<String>,
    ) -> Result<(), MachineError>;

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

    /// Thaws or boots the machine and waits for its SSH server. Idempotent.
    ///
    /// # Errors
    /// If the machine cannot be thawed or started, or its SSH server does not answer in time.
    async fn release(&self) -> Result<(), MachineError>;

    /// Returns the extra time that healing needs if booting the machine is slow.
    fn boot_timeout(&self) -> Duration {
        Duration::ZERO
    }
}
