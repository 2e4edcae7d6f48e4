//! The directories in which the agent keeps its state on a node.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;

use crate::{AgentError, Result};

/// A volatile directory, which a reboot empties, and a persistent one.
#[derive(Debug, Clone, PartialEq, Eq)]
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

    /// Starts another instance of this program on the same state, detached from the connection.
    /// Returns the thread that reaps it.
    pub(crate) fn spawn_agent(&self, args: &[&str]) -> Result<JoinHandle<()>> {
        let failed = |error| AgentError::new(format!("start the agent with {args:?}"), error);
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        command.arg("--home").args([&self.volatile, &self.persistent]).args(args).current_dir("/");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = command.spawn().map_err(failed)?;
        Ok(std::thread::spawn(move || drop(child.wait())))
    }
}
