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

/// A node-side fault. A value of the type specifies one injection and is sent by the controller.
pub trait Primitive: Serialize + DeserializeOwned {
    /// Everything needed to undo the fault. It is journaled before the fault is applied.
    type Undo: Serialize + DeserializeOwned;

    /// Whether the fault survives a reboot, in which case its record is kept on disk.
    const SURVIVES_REBOOT: bool = false;

    /// Whether the fault needs a background process. See [`Primitive::hold`].
    const HELD: bool = false;

    /// Builds the undo record without changing anything. Fails if the node cannot support the
    /// fault.
    fn plan(&self, state: &StateDir) -> Result<Self::Undo>;

    /// Applies the fault. If this fails halfway, the agent undoes it.
    fn apply(&self, undo: &Self::Undo) -> Result<()>;

    /// Sets off a fault that must strike several nodes at the same moment. [`Primitive::apply`] then
    /// only does the preparation, whose duration differs from node to node.
    fn fire(&self, _undo: &Self::Undo) -> Result<()> {
        Ok(())
    }

    /// Sustains a [`Primitive::HELD`] fault. Runs after [`Primitive::apply`] in a *holder* process,
    /// which outlives the agent and is killed before [`Primitive::undo`]. It must create the file
    /// `ready` once the fault is active, and return only on failure.
    fn hold(&self, _undo: &Self::Undo, _ready: &Path) -> Result<()> {
        Ok(())
    }

    /// Prepares for the holder to be killed. [`Primitive::undo`] must work even if this fails.
    fn release(_undo: &Self::Undo) -> Result<()> {
        Ok(())
    }

    /// Observes the active fault. Counters are cumulative, so that two observations can be
    /// compared.
    fn prove(&self, undo: &Self::Undo) -> Result<Observation>;

    /// Called before [`Primitive::undo`] when the controller requests the undo, but not when the
    /// watchdog does.
    fn accept(_undo: &Self::Undo) -> Result<()> {
        Ok(())
    }

    /// Undoes the fault from its record alone. Must be idempotent, and must work in another process
    /// and after a partial or missing [`Primitive::apply`].
    fn undo(undo: &Self::Undo) -> Result<()>;

    /// Observes whether the fault is gone.
    fn prove_undone(undo: &Self::Undo) -> Result<Observation>;
}
