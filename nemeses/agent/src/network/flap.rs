//! Flapping links: a cut that is switched on and off periodically.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::network::cut::RuleSet;
use crate::{AgentError, Cut, Observation, Primitive, Result, StateDir};

/// Alternates between blocking and passing packets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flap {
    /// The rules. They stay installed and keep their counters; only the jumps into them change.
    pub cut: Cut,
    /// The blocking time per period, in milliseconds.
    pub cut_ms: u64,
    /// The passing time per period, in milliseconds.
    pub pass_ms: u64,
}

impl Primitive for Flap {
    type Undo = RuleSet;

    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<RuleSet> {
        self.cut.plan(state)
    }

    fn apply(&self, undo: &RuleSet) -> Result<()> {
        self.cut.apply(undo)
    }

    fn hold(&self, undo: &RuleSet, ready: &Path) -> Result<()> {
        let path = ready.display();
        fs::write(ready, "").map_err(|e| AgentError::new(format!("write {path}"), e))?;
        loop {
            std::thread::sleep(Duration::from_millis(self.cut_ms));
            undo.set_enabled(false)?;
            std::thread::sleep(Duration::from_millis(self.pass_ms));
            undo.set_enabled(true)?;
        }
    }

    fn prove(&self, undo: &RuleSet) -> Result<Observation> {
        self.cut.prove(undo)
    }

    fn undo(undo: &RuleSet) -> Result<()> {
        Cut::undo(undo)
    }

    fn prove_undone(undo: &RuleSet) -> Result<Observation> {
        Cut::prove_undone(undo)
    }
}
