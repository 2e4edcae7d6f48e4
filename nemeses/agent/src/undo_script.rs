//! A journaled undo script for a fault that the controller applies and normally heals itself.

use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::sys::tool::run_script;
use crate::{AgentError, Observation, Primitive, Result, StateDir};

/// Runs a script when the lease expires or on `deposed heal`. An undo request from the controller
/// means that the fault is healed already, and discards the script.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoScript {
    /// The name of the injection.
    pub name: String,
    /// The script for `/bin/sh`.
    pub script: String,
}

/// The undo record of an [`UndoScript`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    script: String,
    /// A file that exists for as long as the script still has to run.
    marker: PathBuf,
}

impl Primitive for UndoScript {
    type Undo = Pending;

    fn plan(&self, state: &StateDir) -> Result<Pending> {
        Ok(Pending {
            script: self.script.clone(),
            marker: state.volatile().join(format!("{}.pending", self.name)),
        })
    }

    fn apply(&self, undo: &Pending) -> Result<()> {
        fs::write(&undo.marker, "").map_err(AgentError::at("write", &undo.marker))
    }

    fn prove(&self, undo: &Pending) -> Result<Observation> {
        Ok(Observation {
            holds: undo.marker.exists(),
            summary: "undo script".into(),
            figures: json!({}),
        })
    }

    fn accept(undo: &Pending) -> Result<()> {
        if undo.marker.exists() {
            fs::remove_file(&undo.marker).map_err(AgentError::at("remove", &undo.marker))?;
        }
        Ok(())
    }

    fn undo(undo: &Pending) -> Result<()> {
        if undo.marker.exists() {
            run_script(&undo.script).map_err(|error| {
                let hint =
                    format!("{}; to give up on it, delete {}", error.reason, undo.marker.display());
                AgentError::new("run the fault's heal command", hint)
            })?;
        }
        Self::accept(undo)
    }

    fn prove_undone(undo: &Pending) -> Result<Observation> {
        Ok(Observation {
            holds: !undo.marker.exists(),
            summary: "undo script".into(),
            figures: json!({}),
        })
    }
}
