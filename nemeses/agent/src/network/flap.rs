//! Flapping links: a cut that is switched on and off periodically.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::chain::Chain;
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
    type Undo = Chain;

    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<Chain> {
        self.cut.plan(state)
    }

    fn apply(&self, undo: &Chain) -> Result<()> {
        self.cut.apply(undo)
    }

    fn hold(&self, undo: &Chain, ready: &Path) -> Result<()> {
        let path = ready.display();
        fs::write(ready, "").map_err(|e| AgentError::new(format!("write {path}"), e))?;
        loop {
            std::thread::sleep(Duration::from_millis(self.cut_ms));
            undo.set_enabled(false)?;
            std::thread::sleep(Duration::from_millis(self.pass_ms));
            undo.set_enabled(true)?;
        }
    }

    fn prove(&self, undo: &Chain) -> Result<Observation> {
        self.cut.prove(undo)
    }

    fn undo(undo: &Chain) -> Result<()> {
        Cut::undo(undo)
    }

    fn prove_undone(undo: &Chain) -> Result<Observation> {
        Cut::prove_undone(undo)
    }
}
