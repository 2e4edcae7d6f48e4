//! The journaled undo of a fault that the controller applies and normally heals itself.

use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::deployment::Steps;
use crate::sys::files;
use crate::{AgentError, Observation, Primitive, Result, StateDir};

/// Takes some steps when the lease expires or on `deposed heal`. An undo request from the controller
/// means that the fault is healed already, and discards them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoSteps {
    /// The name of the injection.
    pub name: String,
    /// The steps.
    pub steps: Steps,
}

/// The undo record of an [`UndoSteps`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    steps: Steps,
    /// A file that exists for as long as the steps still have to be taken.
    marker: PathBuf,
}

impl Primitive for UndoSteps {
    type Undo = Pending;

    fn plan(&self, state: &StateDir) -> Result<Pending> {
        Ok(Pending {
            steps: self.steps.clone(),
            marker: state.volatile().join(format!("{}.pending", self.name)),
        })
    }

    fn apply(&self, undo: &Pending) -> Result<()> {
        fs::write(&undo.marker, "").map_err(AgentError::at("write", &undo.marker))
    }

    fn prove(&self, undo: &Pending) -> Result<Observation> {
        Ok(Observation::new(undo.marker.exists(), "undo steps"))
    }

    fn accept(undo: &Pending) -> Result<()> {
        files::remove(&undo.marker)
    }

    fn undo(undo: &Pending) -> Result<()> {
        if undo.marker.exists() {
            undo.steps.run().map_err(|error| {
                let hint =
                    format!("{}; to give up on it, delete {}", error.reason, undo.marker.display());
                AgentError::new("run the fault's heal command", hint)
            })?;
        }
        Self::accept(undo)
    }

    fn prove_undone(undo: &Pending) -> Result<Observation> {
        Ok(Observation::new(!undo.marker.exists(), "undo steps"))
    }
}
