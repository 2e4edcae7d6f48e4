//! The undo journal: one file per injection, synced before the fault is applied and removed only
//! after the undo has been verified.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::sys::files;
use crate::{AgentError, Holder, Observation, Result, Spec, StateDir, Undo};

/// An injection that may be active.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Unique among the injections of a run: `pause-3`.
    pub name: String,
    /// The requested fault.
    pub spec: Spec,
    /// The data needed to undo it.
    pub undo: Undo,
}

/// Exclusive access to a node's journal, which serializes the agent, the watchdog and `heal`.
pub struct Journal {
    state: StateDir,
    _lock: files::Lock,
}

impl Journal {
    /// Waits for the journal's lock.
    ///
    /// # Errors
    /// If the lock file cannot be created or locked.
    pub fn lock(state: &StateDir) -> Result<Self> {
        Ok(Self { state: state.clone(), _lock: state.lock_journal()? })
    }

    /// Lists the injections that may be active, oldest first.
    ///
    /// # Errors
    /// If a record cannot be read.
    pub fn records(&self) -> Result<Vec<Record>> {
        let mut found = Vec::new();
        for dir in [self.state.volatile(), self.state.persistent()].map(faults) {
            let read = |error: &dyn std::fmt::Display| {
                AgentError::new(format!("read the journal {}", dir.display()), error)
            };
            let entries = match fs::read_dir(&dir) {
                Ok(entries) => entries,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(read(&error)),
            };
            for entry in entries {
                let path = entry.map_err(|error| read(&error))?.path();
                if path.extension().is_none_or(|extension| extension != "json") {
                    continue;
                }
                let text = fs::read(&path).map_err(|error| read(&error))?;
                let written = fs::metadata(&path).and_then(|data| data.modified()).ok();
                let record: Record = serde_json::from_slice(&text).map_err(|error| {
                    read(&format!("{} is not a valid record: {error}", path.display()))
                })?;
                found.push((written, record));
            }
        }
        found.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| a.1.name.cmp(&b.1.name)));
        Ok(found.into_iter().map(|(_, record)| record).collect())
    }

    /// Durably records an injection.
    ///
    /// # Errors
    /// If the write fails, in which case the fault must not be applied.
    pub fn write(&self, record: &Record) -> Result<()> {
        files::save(&self.path(record), record)
    }

    /// Undoes one fault, and removes its record if it is verifiably gone.
    pub(crate) fn undo(&self, record: &Record) -> Result<Observation> {
        self.state.act(|| self.undo_here(record))
    }

    fn undo_here(&self, record: &Record) -> Result<Observation> {
        let holder = Holder::new(&self.state, &record.name);
        // Best effort: the undo does not depend on it.
        let _ = record.undo.release();
        holder.kill()?;
        record.undo.undo()?;
        let observation = record.undo.prove_undone()?;
        if !observation.holds {
            return Err(AgentError::new(format!("undo {}", record.name), observation.summary));
        }
        files::remove(&self.path(record))?;
        holder.kill()?;
        Ok(observation)
    }

    /// Tries to undo every fault, newest first, and returns the first error.
    pub(crate) fn undo_all(&self) -> Result<()> {
        self.undo_where(|_| true)
    }

    /// Like [`Self::undo_all`], for the faults that are `selected`.
    pub(crate) fn undo_where(&self, selected: impl Fn(&Spec) -> bool) -> Result<()> {
        let mut records = self.records()?;
        records.retain(|record| selected(&record.spec));
        let results: Vec<_> = records.iter().rev().map(|record| self.undo(record)).collect();
        results.into_iter().try_for_each(|result| result.map(drop))
    }

    /// Returns the journal's directories.
    pub fn state(&self) -> &StateDir {
        &self.state
    }

    fn path(&self, record: &Record) -> PathBuf {
        let survives = record.spec.survives_reboot();
        let dir = if survives { self.state.persistent() } else { self.state.volatile() };
        faults(dir).join(format!("{}.json", record.name))
    }
}

fn faults(dir: &Path) -> PathBuf {
    dir.join("faults")
}
