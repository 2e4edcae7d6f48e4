//! Holder processes, which sustain faults that need continuous work. See [`crate::Primitive::hold`].

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::Deserialize;

use crate::sys::files::read_json;
use crate::sys::pid_file::PidFile;
use crate::{AgentError, Process, Result, Spec, StateDir, Undo};

/// The timeout for a holder to activate its fault.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// The holder of one injection.
pub struct Holder<'a> {
    state: &'a StateDir,
    name: &'a str,
}

impl<'a> Holder<'a> {
    /// Refers to the holder of the named injection, whether or not it is running.
    pub fn new(state: &'a StateDir, name: &'a str) -> Self {
        Self { state, name }
    }

    /// Acts as the holder until this process is killed.
    ///
    /// # Errors
    /// If the fault is not in the journal or cannot be sustained.
    pub fn run(&self) -> Result<()> {
        #[derive(Deserialize)]
        struct Record {
            spec: Spec,
            undo: Undo,
        }
        // Register before reading the record. An undo removes the record before its last check
        // for a holder, so at least one side notices the other.
        self.pid_file().register()?;
        let file = format!("faults/{}.json", self.name);
        let Record { spec, undo } = read_json(&self.state.volatile().join(&file))
            .or_else(|| read_json(&self.state.persistent().join(&file)))
            .ok_or_else(|| self.error("it is not in the journal"))?;
        spec.hold(&undo, &self.file("ready")).inspect_err(|error| {
            let _ = fs::write(self.file("failed"), error.to_string());
        })
    }

    /// Starts the holder and waits until its fault is active.
    pub(crate) fn start(&self) -> Result<()> {
        self.kill()?;
        let reaper = self.state.spawn_agent(&["hold", self.name])?;
        let deadline = Instant::now() + READY_TIMEOUT;
        while !self.file("ready").exists() {
            if reaper.is_finished() {
                let reason = fs::read_to_string(self.file("failed"));
                return Err(self.error(reason.as_deref().unwrap_or("the holder process exited")));
            }
            if Instant::now() > deadline {
                return Err(self.error(&format!("not active within {READY_TIMEOUT:?}")));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    pub(crate) fn process(&self) -> Option<Process> {
        self.pid_file().process()
    }

    /// Kills the holder, if it is running, and removes its files.
    pub(crate) fn kill(&self) -> Result<()> {
        self.pid_file().kill()?;
        for extension in ["holder", "ready", "failed"] {
            let _ = fs::remove_file(self.file(extension));
        }
        Ok(())
    }

    fn pid_file(&self) -> PidFile {
        PidFile(self.file("holder"))
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.state.volatile().join(format!("faults/{}.{extension}", self.name))
    }

    fn error(&self, reason: &str) -> AgentError {
        AgentError::new(format!("hold {}", self.name), reason)
    }
}
