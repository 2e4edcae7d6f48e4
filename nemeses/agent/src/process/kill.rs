//! Killing a service with SIGKILL. The undo starts it again.

use std::time::Duration;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::sys::process::{signal_all, wait_until};
use crate::sys::tool::run_script;
use crate::{Observation, Primitive, Process, Result, StateDir};

/// The time that killed processes get to exit, so that the stop script need not list them repeatedly.
const EXIT_TIME: Duration = Duration::from_millis(20);

/// Kills all processes of a service. The scripts are idempotent and run in `/bin/sh`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kill {
    /// The known processes.
    pub processes: Vec<Process>,
    /// A script that keeps the service manager from restarting the service until `start` runs.
    pub suppress_restart: Option<String>,
    /// A script that kills any processes forked since `processes` was listed.
    pub stop: String,
    /// A script that starts the service.
    pub start: String,
}

impl Primitive for Kill {
    /// The start script.
    type Undo = String;

    fn plan(&self, _: &StateDir) -> Result<String> {
        Ok(self.start.clone())
    }

    fn apply(&self, _: &String) -> Result<()> {
        self.suppress_restart.as_deref().map_or(Ok(()), run_script)?;
        signal_all(&self.processes, Signal::SIGKILL)?;
        wait_until(EXIT_TIME, || self.processes.iter().all(|process| !process.is_alive()));
        run_script(&self.stop)
    }

    fn prove(&self, _: &String) -> Result<Observation> {
        let pids = Vec::from_iter(self.processes.iter().map(|process| process.pid));
        let dead = self.processes.iter().filter(|process| !process.is_alive()).count();
        Ok(Observation {
            holds: dead == pids.len(),
            summary: format!("{dead} of {} processes killed", pids.len()),
            figures: json!({ "pids": pids }),
        })
    }

    fn undo(start: &String) -> Result<()> {
        run_script(start)
    }

    /// A kill leaves nothing behind. The controller checks whether the service becomes ready.
    fn prove_undone(_: &String) -> Result<Observation> {
        Ok(Observation { holds: true, summary: "started".into(), figures: json!({}) })
    }
}
