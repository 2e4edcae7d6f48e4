//! The record that the faults `corrupt` and `wipe` leave in a history.

use deposed_history::{Disturbance, Injection};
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
    /// The store ran, but set the damaged file aside, or was not seen to get all the data again.
    Kept,
}

impl DamageOutcome {
    /// Returns the outcome of an injection on a node. `None` if the fault damages no data, was not
    /// healed, or left the store unable to start.
    pub fn of(injection: &Injection, node: &str) -> Option<Self> {
        let healing =
            injection.healing.as_ref().filter(|_| injection.has(Disturbance::damages_data))?;
        Self::deserialize(serde_json::json!(healing.figures.get(node)?)).ok()
    }

    /// Returns whether the node no longer counts as damaged.
    pub const fn ends_damage(self) -> bool {
        !matches!(self, Self::Kept)
    }
}

/// A lasting difference between a node that ran on damage and a peer, seen before the healing: the
/// figure `difference` of that node in the evidence of healing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestDifference {
    /// The position of both nodes.
    pub position: u64,
    /// The digest of the damaged node.
    pub digest: String,
    /// The peer's name.
    pub peer: String,
    /// The peer's digest.
    pub peer_digest: String,
}

impl DigestDifference {
    /// Returns the difference that an injection saw on a node, if it saw one.
    pub fn of(injection: &Injection, node: &str) -> Option<Self> {
        let figure = injection.healing.as_ref()?.figures.get(node)?.get("difference")?;
        Self::deserialize(serde_json::json!(figure)).ok()
    }
}

/// Returns the option with which `corrupt` repeats an injection on the same kind of file, such as
/// `flip=wal/#.log`. `None` for any other fault.
pub fn corruption_of(injection: &Injection) -> Option<&str> {
    let evidence =
        injection.evidence.as_ref().filter(|_| injection.has(Disturbance::damages_data))?;
    evidence.figures.get(injection.nodes.first()?.as_str())?.get("option")?.as_str()
}
