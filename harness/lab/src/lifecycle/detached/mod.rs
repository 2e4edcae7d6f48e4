//! Labs that outlive the command that started them.
//!
//! A detached lab is owned by a background process. Its subdirectory of [`DIRECTORY`] holds keys,
//! logs, `cluster.toml` and the state file `lab.json`. Stopping it kills that process, which
//! releases everything else just as a crash would.

mod commands;
pub(crate) mod daemon;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, setns};
use serde::{Deserialize, Serialize};

use crate::error::{Context, LabError, require_root};
use crate::process::Process;

pub use commands::{exec, ssh};
pub use daemon::{down, up};

/// The directory with one subdirectory per detached lab.
pub const DIRECTORY: &str = "/run/deposed/labs";

/// The default lab name.
pub const DEFAULT_NAME: &str = "default";

/// The environment variable in which [`exec`] passes the path of `cluster.toml`.
pub const CLUSTER_VARIABLE: &str = "DEPOSED_CLUSTER";

/// Longest name of a lab.
const NAME_MAX: usize = 32;

/// The saved state of a detached lab.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DetachedLab {
    /// The lab's name.
    pub name: String,
    /// The number of nodes.
    pub nodes: u8,
    hub: Process,
    /// The process that outlives all nodes. `None` until they have booted.
    sweeper: Option<Process>,
    /// The variables of [`crate::Lab::command`].
    #[serde(default)]
    environment: Vec<(String, String)>,
}

/// The condition of a detached lab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// The nodes have booted.
    Up,
    /// The nodes are booting.
    Starting,
    /// The background process is gone; [`down`] removes the remaining files.
    Crashed,
}

impl DetachedLab {
    /// Checks which of the lab's processes are alive.
    pub fn health(&self) -> Health {
        if !self.hub.alive() {
            Health::Crashed
        } else if self.sweeper.is_none() {
            Health::Starting
        } else {
            Health::Up
        }
    }

    /// Returns the path of `cluster.toml`.
    pub fn nodes_file(&self) -> PathBuf {
        self.directory().join("cluster.toml")
    }

    /// The directory of keys, inventory and logs.
    pub fn directory(&self) -> PathBuf {
        Path::new(DIRECTORY).join(&self.name)
    }

    /// Moves this thread, and those that it will start, into the lab's network.
    ///
    /// # Errors
    /// If the lab's process is gone, or this one lacks root.
    pub fn enter(&self) -> Result<(), LabError> {
        require_root()?;
        if !self.hub.alive() {
            return Err(LabError::Failed(format!(
                "the lab named {:?} has crashed: `lab down` clears what is left of it",
                self.name
            )));
        }
        let path = format!("/proc/{}/ns/net", self.hub.pid);
        let network = File::open(&path).context_at("open", &path)?;
        setns(network, CloneFlags::CLONE_NEWNET).context_at("enter", &path)
    }

    fn save(&self) -> Result<(), LabError> {
        let path = self.directory().join("lab.json");
        let partial = path.with_extension("partial");
        let text = serde_json::to_string_pretty(self).context_at("write", &path)?;
        fs::write(&partial, text).context_at("write", &partial)?;
        fs::rename(&partial, &path).context_at("write", &path)
    }
}

/// Loads a lab's state by name, even if it has crashed.
///
/// # Errors
/// [`LabError::Usage`] if there is no such lab, or an error if the name is invalid or the state
/// file cannot be read.
pub fn find(name: &str) -> Result<DetachedLab, LabError> {
    check_name(name)?;
    let path = Path::new(DIRECTORY).join(name).join("lab.json");
    let text = fs::read_to_string(&path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            LabError::Usage(format!("no lab named {name:?} is up: `lab up` makes one"))
        }
        _ => LabError::path("read", &path, error),
    })?;
    serde_json::from_str(&text).context_at("read", &path)
}

/// Lists all detached labs, sorted by name.
///
/// # Errors
/// If the directory of labs cannot be listed. A lab whose state cannot be read is left out.
pub fn list() -> Result<Vec<DetachedLab>, LabError> {
    let entries = match fs::read_dir(DIRECTORY) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(LabError::path("list", DIRECTORY, error)),
    };
    let mut labs: Vec<DetachedLab> = entries
        .flatten()
        .filter_map(|entry| find(&entry.file_name().to_string_lossy()).ok())
        .collect();
    labs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(labs)
}

fn check_name(name: &str) -> Result<(), LabError> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if name.is_empty() || name.len() > NAME_MAX || !name.chars().all(allowed) {
        return Err(LabError::Usage(format!(
            "{name:?} is not a valid lab name: use at most {NAME_MAX} characters from a-z, 0-9 and -"
        )));
    }
    Ok(())
}
