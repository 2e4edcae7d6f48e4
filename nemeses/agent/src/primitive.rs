//! The interface that every node-side fault implements.

use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Result, StateDir};

/// Evidence about a fault, as observed on the node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Observation {
    /// Whether the expected state was observed: active after [`Primitive::apply`], or gone after
    /// [`Primitive::undo`].
    pub holds: bool,
    /// A human-readable description of the evidence, or of the problem.
    pub summary: String,
    /// The measurements, as a JSON object.
    pub figures: serde_json::Value,
}

impl Observation {
    /// Creates an observation without measurements.
    pub fn new(holds: bool, summary: impl Into<String>) -> Self {
        Self { holds, summary: summary.into(), figures: serde_json::json!({}) }
    }
}

/// A node-side fault. A value of the type specifies one injection and is sent by the controller.
pub trait Primitive: Serialize + DeserializeOwned {
    /// Everything needed to undo the fault. It is journaled before the fault is applied.
    type Undo: Serialize + DeserializeOwned;

    /// Whether the fault survives a reboot, in which case its record is kept on disk.
    const SURVIVES_REBOOT: bool = false;

    /// Whether the fault needs a background process. See [`Primitive::hold`].
    const HELD: bool = false;

    /// Builds the undo record without changing anything.
    ///
    /// # Errors
    /// If the node cannot support the fault.
    fn plan(&self, state: &StateDir) -> Result<Self::Undo>;

    /// Applies the fault.
    ///
    /// # Errors
    /// If any step fails. The agent then undoes the fault.
    fn apply(&self, undo: &Self::Undo) -> Result<()>;

    /// Sets off a fault that must strike several nodes at the same moment. [`Primitive::apply`] then
    /// only does the preparation, whose duration differs from node to node.
    ///
    /// # Errors
    /// If the fault cannot be set off. It stays in the journal until it is undone.
    fn fire(&self, _undo: &Self::Undo) -> Result<()> {
        Ok(())
    }

    /// Sustains a [`Primitive::HELD`] fault. Runs after [`Primitive::apply`] in a *holder* process,
    /// which outlives the agent and is killed before [`Primitive::undo`]. It must create the file
    /// `ready` once the fault is active, and return only on failure.
    ///
    /// # Errors
    /// If the fault cannot be started or sustained.
    fn hold(&self, _undo: &Self::Undo, _ready: &Path) -> Result<()> {
        Ok(())
    }

    /// Prepares for the holder to be killed. [`Primitive::undo`] must work even if this fails.
    ///
    /// # Errors
    /// If the preparation fails. The holder is killed all the same.
    fn release(_undo: &Self::Undo) -> Result<()> {
        Ok(())
    }

    /// Observes the active fault. Counters are cumulative, so that two observations can be
    /// compared.
    ///
    /// # Errors
    /// If the node cannot be inspected. A fault without effect is an observation that does not
    /// hold.
    fn prove(&self, undo: &Self::Undo) -> Result<Observation>;

    /// Called before [`Primitive::undo`] when the controller requests the undo, but not when the
    /// watchdog does.
    ///
    /// # Errors
    /// If the request cannot be noted. The fault is then not undone.
    fn accept(_undo: &Self::Undo) -> Result<()> {
        Ok(())
    }

    /// Undoes the fault from its record alone. Must be idempotent, and must work in another process
    /// and after a partial or missing [`Primitive::apply`].
    ///
    /// # Errors
    /// If the fault may still be active. Its record then stays, and the watchdog tries again.
    fn undo(undo: &Self::Undo) -> Result<()>;

    /// Observes whether the fault is gone.
    ///
    /// # Errors
    /// If the node cannot be inspected. A fault that remains is an observation that does not hold.
    fn prove_undone(undo: &Self::Undo) -> Result<Observation>;
}
