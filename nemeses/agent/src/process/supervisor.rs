//! Killing or stopping a service's supervisor process without touching its children.

use std::time::Duration;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::deployment::Steps;
use crate::sys::process::wait_until;
use crate::{AgentError, Observation, Primitive, Process, ProcessStatus, Result, StateDir};

/// The signal that the supervisor receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SupervisorAction {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Stop,
}

/// Signals only the supervisor of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supervisor {
    /// The supervisor.
    pub process: Process,
    /// The other processes of the service.
    pub children: Vec<Process>,
    /// The signal to send.
    pub action: SupervisorAction,
    /// The steps that kill the whole service.
    pub stop: Steps,
    /// The steps that start the service.
    pub start: Steps,
}

impl Primitive for Supervisor {
    type Undo = Self;

    fn plan(&self, _: &StateDir) -> Result<Self> {
        match self.process.is_alive() {
            true => Ok(self.clone()),
            false => Err(AgentError::new("signal the supervisor", "it has already exited")),
        }
    }

    fn apply(&self, _: &Self) -> Result<()> {
        self.process.signal_alone(match self.action {
            SupervisorAction::Kill => Signal::SIGKILL,
            SupervisorAction::Stop => Signal::SIGSTOP,
        })?;
        wait_until(Duration::from_secs(2), || self.process.status() != ProcessStatus::Running);
        Ok(())
    }

    fn prove(&self, _: &Self) -> Result<Observation> {
        let (holds, state) = match self.process.status() {
            ProcessStatus::Gone => (self.action == SupervisorAction::Kill, "dead"),
            ProcessStatus::Stopped => (self.action == SupervisorAction::Stop, "stopped"),
            ProcessStatus::Running => (false, "running"),
        };
        let running = self.children.iter().filter(|p| p.status() == ProcessStatus::Running).count();
        let summary =
            format!("supervisor {state}, {running} of {} children running", self.children.len());
        Ok(Observation {
            holds,
            summary,
            figures: json!({ "supervisor": self.process.pid, "running": running }),
        })
    }

    fn undo(undo: &Self) -> Result<()> {
        undo.process.signal_alone(Signal::SIGCONT)?;
        if !undo.process.is_alive() {
            // Like a service manager, restart the orphaned children together with the supervisor.
            undo.stop.run()?;
        }
        undo.start.run()
    }

    fn prove_undone(undo: &Self) -> Result<Observation> {
        let holds = !undo.process.is_stopped();
        let summary = if holds { "supervisor resumed" } else { "supervisor still stopped" };
        Ok(Observation::new(holds, summary))
    }
}
