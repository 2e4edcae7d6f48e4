//! The directories in which the agent keeps its state on a node.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;

use serde::{Deserialize, Serialize};

use crate::sys::files;
use crate::{AgentError, Result};

/// A volatile directory, which a reboot empties, and a persistent one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDir {
    volatile: PathBuf,
    persistent: PathBuf,
}

impl Default for StateDir {
    fn default() -> Self {
        Self { volatile: "/run/deposed".into(), persistent: "/var/lib/deposed-agent".into() }
    }
}

impl StateDir {
    /// Uses the given directories instead of `/run/deposed` and `/var/lib/deposed-agent`.
    pub fn new(volatile: impl Into<PathBuf>, persistent: impl Into<PathBuf>) -> Self {
        Self { volatile: volatile.into(), persistent: persistent.into() }
    }

    /// Returns the directory for locks, the lease and records of faults that end with a reboot.
    pub fn volatile(&self) -> &Path {
        &self.volatile
    }

    /// Returns the directory for the executable and records of faults that survive a reboot.
    pub fn persistent(&self) -> &Path {
        &self.persistent
    }

    /// Returns whether any state is kept below `dir`, where a disk fault would disturb it.
    pub(crate) fn is_inside(&self, dir: &Path) -> bool {
        self.volatile.starts_with(dir) || self.persistent.starts_with(dir)
    }

    /// Waits for the lock that serializes all changes of the journal.
    pub(crate) fn lock_journal(&self) -> Result<files::Lock> {
        files::lock(&self.volatile.join("lock"))
    }

    /// Prepares another instance of this program on the same state.
    pub(crate) fn agent_command(&self, args: &[&str]) -> Result<Command> {
        let mut command = Command::new(own_program()?);
        command.arg("--home").args([&self.volatile, &self.persistent]).args(args).current_dir("/");
        Ok(command)
    }

    /// Starts such an instance, detached from the connection. Returns the thread that reaps it.
    pub(crate) fn spawn_agent(&self, args: &[&str]) -> Result<JoinHandle<()>> {
        let failed = |error| AgentError::new(format!("start the agent with {args:?}"), error);
        let mut command = self.agent_command(args)?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = command.spawn().map_err(failed)?;
        Ok(std::thread::spawn(move || drop(child.wait())))
    }
}

/// Returns the path of this program.
pub(crate) fn own_program() -> Result<PathBuf> {
    let program =
        std::env::current_exe().map_err(|error| AgentError::new("find the agent", error))?;
    // Two controllers may have installed the same program at once, the second replacing the first.
    Ok(program.to_string_lossy().trim_end_matches(" (deleted)").into())
}
