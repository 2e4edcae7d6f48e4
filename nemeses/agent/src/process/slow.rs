//! Throttling a service by alternating SIGSTOP and SIGCONT.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::stop::{Stop, Stopped, resume};
use crate::sys::process::signal_all;
use crate::{AgentError, Observation, Primitive, Result, StateDir};

/// The number of periods after which the processes are listed again.
const PERIODS_PER_LISTING: u32 = 10;

/// Lets a service run for only part of each period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slow {
    /// The processes.
    pub targets: Stop,
    /// The running time per period, in milliseconds.
    pub run_ms: u64,
    /// The stopped time per period, in milliseconds.
    pub stop_ms: u64,
}

impl Primitive for Slow {
    type Undo = Stopped;

    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<Stopped> {
        self.targets.plan(state)
    }

    fn apply(&self, undo: &Stopped) -> Result<()> {
        self.targets.apply(undo)
    }

    fn hold(&self, undo: &Stopped, ready: &Path) -> Result<()> {
        std::fs::write(ready, "").map_err(AgentError::at("write", ready))?;
        loop {
            let processes = undo.processes();
            for _ in 0..PERIODS_PER_LISTING {
                resume(&processes)?;
                sleep(Duration::from_millis(self.run_ms));
                signal_all(&processes, Signal::SIGSTOP)?;
                sleep(Duration::from_millis(self.stop_ms));
            }
        }
    }

    fn prove(&self, _: &Stopped) -> Result<Observation> {
        let alive = self.targets.processes.iter().filter(|process| process.is_alive()).count();
        Ok(Observation {
            holds: alive > 0,
            summary: format!("{alive} processes throttled"),
            figures: json!({}),
        })
    }

    fn undo(undo: &Stopped) -> Result<()> {
        Stop::undo(undo)
    }

    fn prove_undone(undo: &Stopped) -> Result<Observation> {
        Stop::prove_undone(undo)
    }
}
