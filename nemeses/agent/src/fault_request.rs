//! The requests that apply, observe and undo faults.

use serde::{Deserialize, Serialize};

use crate::disk::{Footprint, Reach};
use crate::{AgentError, Observation, Spec};

/// A request about a fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum FaultRequest {
    /// Renews the lease.
    Renew {
        /// The time until expiry, in milliseconds.
        ttl_ms: u64,
    },
    /// Checks whether a fault could be applied, changing nothing.
    Check {
        /// The fault.
        spec: Spec,
    },
    /// Journals and applies a fault, first undoing any active fault of the same name.
    Apply {
        /// Unique among the injections of a run, safe as a file name: `pause-3`.
        name: String,
        /// The fault.
        spec: Spec,
    },
    /// Sets off a fault that `Apply` has only prepared. See [`Primitive::fire`](crate::Primitive::fire).
    Fire {
        /// The injection's name.
        name: String,
    },
    /// Observes whether a store uses its data directory.
    Footprint(Footprint),
    /// Observes whether a store keeps all its data there.
    Reach(Reach),
    /// Observes an active fault.
    Prove {
        /// The injection's name.
        name: String,
    },
    /// Undoes a fault and observes the result.
    Undo {
        /// The injection's name.
        name: String,
    },
}

/// The agent's reply to a [`FaultRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultReply {
    /// The request succeeded.
    Done,
    /// The result of `Footprint`, `Reach`, `Prove` or `Undo`.
    Observed(Observation),
    /// The request failed, possibly after taking partial effect.
    Failed(AgentError),
}
