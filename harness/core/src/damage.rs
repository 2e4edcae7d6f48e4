//! The record that the faults `corrupt` and `wipe` leave in a history.

use deposed_history::{FaultImpact, Injection};
use serde::{Deserialize, Serialize};

/// The way in which the damage to one node ended: that node's figures in the evidence of healing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub enum DamageOutcome {
    /// The store was never started on the damage, and got its original data back.
    Untried,
    /// The store exited or was not ready, and got its original data back.
    Refused,
    /// The store ran and left the damaged bytes alone. They were put right, and it was restarted.
    Reverted,
    /// The store ran, wrote over the damage, and reached the position of its peers.
    CaughtUp,
    /// The store ran and wrote over the damage, but nothing shows that it has all the data again.
    Kept,
}

impl DamageOutcome {
    /// Returns the outcome of an injection on a node. `None` if the fault damages no data, was not
    /// healed, or left the store unable to start.
    pub fn of(injection: &Injection, node: &str) -> Option<Self> {
        let healing = injection.healing.as_ref().filter(|_| damages_data(injection))?;
        Self::deserialize(serde_json::json!(healing.figures.get(node)?)).ok()
    }

    /// Returns whether the node no longer counts as damaged.
    pub const fn ends_damage(self) -> bool {
        !matches!(self, Self::Kept)
    }
}

/// Returns whether an injection changed or deleted a store's files.
pub fn damages_data(injection: &Injection) -> bool {
    injection.impact == FaultImpact::CorruptsData
}

/// Returns the option with which `corrupt` repeats an injection on the same kind of file, such as
/// `flip=wal/#.log`. `None` for any other fault.
pub fn corruption_of(injection: &Injection) -> Option<&str> {
    let evidence = injection.evidence.as_ref().filter(|_| damages_data(injection))?;
    evidence.figures.get(injection.nodes.first()?.as_str())?.get("option")?.as_str()
}
