//! Killing a service with SIGKILL. The undo starts it again.

use std::time::Duration;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::deployment::Steps;
use crate::sys::process::{signal_all, wait_until};
use crate::{Observation, Primitive, Process, Result, StateDir};

/// The time that killed processes get to exit, so that `stop` need not list them repeatedly.
const EXIT_TIME: Duration = Duration::from_millis(20);

/// Kills all processes of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kill {
    /// The known processes.
    pub processes: Vec<Process>,
    /// The steps that keep the service manager from restarting the service until `start` runs.
    pub suppress_restart: Option<Steps>,
    /// The steps that kill any processes forked since `processes` was listed.
    pub stop: Steps,
    /// The steps that start the service.
    pub start: Steps,
}

impl Primitive for Kill {
    /// The steps that start the service.
    type Undo = Steps;

    fn plan(&self, _: &StateDir) -> Result<Steps> {
        Ok(self.start.clone())
    }

    fn apply(&self, _: &Steps) -> Result<()> {
        self.suppress_restart.as_ref().map_or(Ok(()), Steps::run)?;
        signal_all(&self.processes, Signal::SIGKILL)?;
        wait_until(EXIT_TIME, || self.processes.iter().all(|process| !process.is_alive()));
        self.stop.run()
    }

    fn prove(&self, _: &Steps) -> Result<Observation> {
        let pids = Vec::from_iter(self.processes.iter().map(|process| process.pid));
        let dead = self.processes.iter().filter(|process| !process.is_alive()).count();
        Ok(Observation {
            holds: dead == pids.len(),
            summary: format!("{dead} of {} processes killed", pids.len()),
            figures: json!({ "pids": pids }),
        })
    }

    fn undo(start: &Steps) -> Result<()> {
        start.run()
    }

    /// A kill leaves nothing behind. The controller checks whether the service becomes ready.
    fn prove_undone(_: &Steps) -> Result<Observation> {
        Ok(Observation::new(true, "started"))
    }
}
