//! Suspending a service with SIGSTOP. The undo sends SIGCONT.

use std::time::Duration;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::deployment::{ServiceId, processes_of};
use crate::sys::process::{signal_all, wait_until};
use crate::sys::procfs::status_field;
use crate::{Observation, Primitive, Process, ProcessStatus, Result, StateDir};

/// The time that threads get to stop. A thread in a system call stops only when it returns.
const SETTLE_TIME: Duration = Duration::from_millis(500);
const ATTEMPTS: usize = 5;

/// Stops all processes of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// The known processes, parents first.
    pub processes: Vec<Process>,
    /// The services, whose processes are listed again to catch later forks.
    pub services: Vec<ServiceId>,
}

/// The undo record of a [`Stop`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopped {
    targets: Stop,
    /// Processes that were stopped beforehand, and must stay so.
    excluded: Vec<Process>,
}

impl Stopped {
    /// Returns the current processes. If listing fails, the known ones can still be resumed.
    fn processes(&self) -> Vec<Process> {
        let listed = processes_of(&self.targets.services).unwrap_or_default().into_iter();
        let mut all = self.targets.processes.clone();
        all.extend(listed.filter(|process| !self.targets.processes.contains(process)));
        all.retain(|process| !self.excluded.contains(process));
        all
    }
}

fn any_running(processes: &[Process]) -> bool {
    processes.iter().any(|process| process.status() == ProcessStatus::Running)
}

/// Whether only SIGCONT would let a process go on. One that a tracer holds looks stopped too.
fn is_suspended(process: &Process) -> bool {
    process.is_stopped() && status_field(process.pid, "TracerPid").is_some_and(|pid| pid == "0")
}

/// Sends SIGSTOP and waits, for a bounded time, until it has taken effect.
pub(crate) fn stop(processes: &[Process]) -> Result<()> {
    for attempt in 1..=ATTEMPTS {
        signal_all(processes, Signal::SIGSTOP)?;
        if wait_until(SETTLE_TIME, || !any_running(processes)) || attempt == ATTEMPTS {
            break;
        }
        // A parent cannot leave vfork(2) while its child is stopped before exec.
        resume(processes)?;
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Sends SIGCONT, children first: `su` stops itself again if it finds its child stopped.
fn resume(processes: &[Process]) -> Result<()> {
    signal_all(processes.iter().rev(), Signal::SIGCONT)
}

fn observe(processes: &[Process], holds: bool) -> Observation {
    let stopped = processes.iter().filter(|process| process.is_stopped()).count();
    let summary = format!("{stopped} of {} in state T", processes.len());
    Observation { holds, summary, figures: json!({ "stopped": stopped }) }
}

impl Primitive for Stop {
    type Undo = Stopped;

    fn plan(&self, _: &StateDir) -> Result<Stopped> {
        let excluded = self.processes.iter().copied().filter(is_suspended).collect();
        Ok(Stopped { targets: self.clone(), excluded })
    }

    fn apply(&self, undo: &Stopped) -> Result<()> {
        signal_all(&self.processes, Signal::SIGSTOP)?;
        // Stopped processes cannot fork, so the set soon stops growing.
        let mut previous = Vec::new();
        for _ in 0..ATTEMPTS {
            let processes = undo.processes();
            if processes == previous {
                break;
            }
            stop(&processes)?;
            previous = processes;
        }
        Ok(())
    }

    fn prove(&self, _: &Stopped) -> Result<Observation> {
        Ok(observe(&self.processes, !any_running(&self.processes)))
    }

    fn undo(undo: &Stopped) -> Result<()> {
        resume(&undo.processes())
    }

    fn prove_undone(undo: &Stopped) -> Result<Observation> {
        let processes = undo.processes();
        Ok(observe(&processes, wait_until(SETTLE_TIME, || !processes.iter().any(is_suspended))))
    }
}
