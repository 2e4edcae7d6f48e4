//! Pid files, by which the agent's processes find and stop each other.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::files::{read_json, save};
use crate::{AgentError, Process, Result};

const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A file with the pid and start time of a process.
pub(crate) struct PidFile(pub(crate) PathBuf);

impl PidFile {
    /// Records the current process.
    pub(crate) fn register(&self) -> Result<()> {
        save(&self.0, &Process::of(std::process::id()))
    }

    /// Returns the recorded process if it is still alive.
    pub(crate) fn process(&self) -> Option<Process> {
        read_json(&self.0).filter(|process: &Process| process.is_alive())
    }

    /// Kills the recorded process, but not its process group, and waits for it to exit.
    pub(crate) fn kill(&self) -> Result<()> {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while let Some(Process { pid, .. }) = self.process() {
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
            if Instant::now() > deadline {
                let reason = format!("still running after {EXIT_TIMEOUT:?}");
                return Err(AgentError::new(format!("kill pid {pid}"), reason));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }
}
