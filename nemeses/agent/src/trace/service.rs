//! A traced service, and catching it when it starts.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::deployment::{ServiceId, processes_of};
use crate::image::Mount;
use crate::{AgentError, Process, Result};

/// A service to trace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedService {
    /// The known processes; none if the service is stopped. Their descendants are traced too.
    pub processes: Vec<Process>,
    /// The data directory, to which paths are made relative.
    pub data: Option<PathBuf>,
    /// Patterns of the log files.
    pub logs: Vec<String>,
    /// The directories that the service sees under other paths, because it runs in an image.
    pub mounts: Vec<Mount>,
    /// The way to notice that the service has started.
    pub restarts: Restarts,
}

/// The way in which a tracer notices that a service has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Restarts {
    /// The service waits for the tracer. In this directory, its main process opens the file `gate`,
    /// writes `PID START_TICKS` to the file `main`, and locks `gate` before it runs its command.
    Gated(PathBuf),
    /// The processes of this service are polled. Its first moments are missed.
    Polled(ServiceId),
}

impl Restarts {
    /// Makes the next start wait until the returned file is closed. A lock ends with its owner, so
    /// a tracer that dies blocks nothing.
    pub(super) fn close_gate(&self) -> Result<Option<File>> {
        let Self::Gated(directory) = self else { return Ok(None) };
        // A new file, because a start that waits at the previous one must get through.
        let close = |gate: &Path| {
            fs::create_dir_all(directory)?;
            let new = gate.with_extension("new");
            let file = File::create(&new)?;
            file.try_lock()?;
            fs::rename(new, gate).map(|()| Some(file))
        };
        let gate = directory.join("gate");
        close(&gate).map_err(AgentError::at::<std::io::Error>("lock", &gate))
    }

    /// Returns live processes from which all others of the service descend, or none after a pause.
    pub(super) fn poll(&self) -> Vec<Process> {
        let (mut processes, pause_ms) = match self {
            Self::Gated(directory) => {
                let main = fs::read_to_string(directory.join("main")).unwrap_or_default();
                (Vec::from_iter(Process::parse(&main)), 3)
            }
            Self::Polled(service) => {
                (processes_of(std::slice::from_ref(service)).unwrap_or_default(), 50)
            }
        };
        processes.retain(|process| process.is_alive());
        if processes.is_empty() {
            std::thread::sleep(Duration::from_millis(pause_ms));
        }
        processes
    }
}
