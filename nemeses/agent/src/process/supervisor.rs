//! The process that supervises a store is killed or stopped, alone: what it supervises is not touched.

use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::sys::tool::run_script;
use crate::{AgentError, Observation, Primitive, Process, ProcessStatus, Result, StateDir};

/// How long it may take to stop or to end, and how often that is looked at.
const SETTLED_WITHIN: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// What is done to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SupervisorAction {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Stop,
}

/// Hits a supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supervisor {
    /// Whom.
    pub process: Process,
    /// What it supervises.
    pub others: Vec<Process>,
    /// How.
    pub blow: SupervisorAction,
    /// An idempotent script for `/bin/sh` that kills the store, its supervisor too, and returns when they
    /// are gone.
    pub stop: String,
    /// One that starts them and does not wait for them.
    pub start: String,
}

/// Whom to let go on, or to start anew.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsupervised {
    process: Process,
    stop: String,
    start: String,
}

/// Sends a signal to one process, not to its group; none to one that has ended.
fn signal(process: Process, signal: Signal) -> Result<()> {
    if !process.lives() {
        return Ok(());
    }
    match kill(Pid::from_raw(process.pid.cast_signed()), signal) {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(errno) => Err(AgentError::new(format!("send {signal} to pid {}", process.pid), errno)),
    }
}

impl Primitive for Supervisor {
    type Undo = Unsupervised;

    fn plan(&self, _home: &StateDir) -> Result<Unsupervised> {
        if !self.process.lives() {
            return Err(AgentError::new("hit the supervisor", "it is gone already"));
        }
        let (stop, start) = (self.stop.clone(), self.start.clone());
        Ok(Unsupervised { process: self.process, stop, start })
    }

    fn apply(&self, undo: &Unsupervised) -> Result<()> {
        let blow =
            if self.blow == SupervisorAction::Kill { Signal::SIGKILL } else { Signal::SIGSTOP };
        signal(undo.process, blow)?;
        let end = Instant::now() + SETTLED_WITHIN;
        while undo.process.look() == ProcessStatus::Running && Instant::now() < end {
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }

    fn prove(&self, undo: &Unsupervised) -> Result<Observation> {
        let look = undo.process.look();
        let hit = match self.blow {
            SupervisorAction::Kill => look == ProcessStatus::Gone,
            SupervisorAction::Stop => matches!(look, ProcessStatus::Stopped { .. }),
        };
        let run = self.others.iter().filter(|other| other.look() == ProcessStatus::Running).count();
        let word = match look {
            ProcessStatus::Gone => "is gone",
            ProcessStatus::Stopped { .. } => "is stopped",
            ProcessStatus::Running => "runs",
        };
        let others = self.others.len();
        Ok(Observation {
            holds: hit,
            summary: format!("the supervisor {word}, {run} of {others} it supervises run"),
            figures: json!({ "supervisor": undo.process, "others": others, "run": run }),
        })
    }

    fn undo(undo: &Unsupervised) -> Result<()> {
        signal(undo.process, Signal::SIGCONT)?;
        if !undo.process.lives() {
            // What it supervised has nobody: it is started anew with another, as an init does.
            run_script(&undo.stop)?;
        }
        run_script(&undo.start)
    }

    fn prove_undone(undo: &Unsupervised) -> Result<Observation> {
        let stopped = matches!(undo.process.look(), ProcessStatus::Stopped { .. });
        Ok(Observation {
            holds: !stopped,
            summary: if stopped { "it is still stopped" } else { "it runs again" }.into(),
            figures: json!({}),
        })
    }
}
