//! A full disk: a filler file takes all free space, including space that is freed later.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::filesystem::FileSystem;
use crate::deployment::Steps;
use crate::sys::files;
use crate::{AgentError, Observation, Primitive, Result, StateDir};

/// The disk counts as full when a write of this many bytes fails.
const TEST_BYTES: usize = 64 << 10;

/// The largest and the smallest allocation, in bytes.
const MAX_CHUNK: u64 = 1 << 30;
const MIN_CHUNK: u64 = 4 << 10;

const REFILL_INTERVAL: Duration = Duration::from_millis(50);

/// Fills the disk that holds a store's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskFull {
    /// The store's data directory.
    pub data: PathBuf,
    /// The store's other data directories. A file outside these and `data` prevents the fault.
    pub owned: Vec<PathBuf>,
    /// An idempotent shell script that starts the store, in case the full disk made it exit.
    pub start: Option<Steps>,
}

/// The undo record of a [`DiskFull`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskFullUndo {
    file_system: FileSystem,
    start: Option<Steps>,
}

impl DiskFullUndo {
    fn filler(&self) -> PathBuf {
        self.file_system.point.join(".deposed-full")
    }

    fn test_file(&self) -> PathBuf {
        self.file_system.point.join(".deposed-write-test")
    }

    /// Extends the filler file until no space is left.
    fn fill(&self) -> io::Result<()> {
        let file = File::options().create(true).append(true).open(self.filler())?;
        let mut chunk = MAX_CHUNK;
        let mut length = file.metadata()?.len();
        while chunk >= MIN_CHUNK {
            match fallocate(&file, FallocateFlags::empty(), length as i64, chunk as i64) {
                Ok(()) => length += chunk,
                Err(Errno::ENOSPC) => chunk /= 2,
                Err(Errno::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Writes and syncs a test file.
    fn try_write(&self) -> io::Result<()> {
        let written = File::create(self.test_file()).and_then(|mut file| {
            file.write_all(&[0x55; TEST_BYTES]).and_then(|()| file.sync_all())
        });
        let _ = fs::remove_file(self.test_file());
        written
    }
}

impl Primitive for DiskFull {
    type Undo = DiskFullUndo;

    const SURVIVES_REBOOT: bool = true;
    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<DiskFullUndo> {
        let file_system = FileSystem::dedicated(&self.data, &self.owned, state)
            .map_err(AgentError::at("fill the disk of", &self.data))?;
        Ok(DiskFullUndo { file_system, start: self.start.clone() })
    }

    fn apply(&self, undo: &DiskFullUndo) -> Result<()> {
        undo.fill().map_err(AgentError::at("fill", &undo.filler()))
    }

    fn hold(&self, undo: &DiskFullUndo, ready: &Path) -> Result<()> {
        File::create(ready).map_err(|error| AgentError::new("signal readiness", error))?;
        loop {
            self.apply(undo)?;
            std::thread::sleep(REFILL_INTERVAL);
        }
    }

    fn prove(&self, undo: &DiskFullUndo) -> Result<Observation> {
        // Space that was just freed is taken at the next refill.
        let mut written = undo.try_write();
        for _ in 0..20 {
            if written.is_err() {
                break;
            }
            std::thread::sleep(REFILL_INTERVAL);
            written = undo.try_write();
        }
        let taken = fs::metadata(undo.filler()).map_or(0, |found| found.len());
        let full = matches!(&written, Err(error) if error.raw_os_error() == Some(libc::ENOSPC));
        Ok(Observation {
            holds: full,
            summary: match written {
                Err(error) if !full => error.to_string(),
                Err(_) => {
                    format!("{} MiB taken, no room for {} KiB", taken >> 20, TEST_BYTES >> 10)
                }
                Ok(()) => format!("there still was room for {} KiB", TEST_BYTES >> 10),
            },
            figures: json!({ "taken": taken }),
        })
    }

    fn undo(undo: &DiskFullUndo) -> Result<()> {
        files::remove(&undo.filler())?;
        undo.start.as_ref().map_or(Ok(()), Steps::run)
    }

    fn prove_undone(undo: &DiskFullUndo) -> Result<Observation> {
        let written = undo.try_write();
        let holds = written.is_ok() && !undo.filler().exists();
        Ok(match written {
            Ok(()) if holds => Observation::new(true, "the disk accepts writes"),
            Ok(()) => Observation::new(false, "the filler file still exists"),
            Err(error) => Observation::new(false, error.to_string()),
        })
    }
}
