//! I/O errors and slow syncs, injected by a FUSE pass-through mounted over the data directory.
//!
//! Open files bypass a new mount, so the store is restarted when the [`Layer`] is mounted and when
//! it is removed. In between, any number of [`IoFault`]s can be applied. If the FUSE server dies,
//! requests fail with `ENOTCONN` instead of hanging.

mod injector;
mod inodes;
mod pass_through;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::mount::{MntFlags, umount, umount2};
use nix::sys::stat::{Mode, umask};
use serde::{Deserialize, Serialize};
use serde_json::json;

pub use self::injector::IoKind;
use self::injector::{ControlFiles, Injector, Settings};
use self::inodes::Inodes;
use crate::sys::tool::run_script;
use crate::{AgentError, Observation, Primitive, Result, StateDir};

/// The file system type in `/proc/mounts`.
const KIND: &str = "fuse.deposed";

/// The timeout for the server to activate a requested fault.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Mounts the pass-through over a store's data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// The store's data directory.
    pub data: PathBuf,
    /// An idempotent script for `/bin/sh` that kills the store and returns when it is gone.
    pub stop: String,
    /// A script that starts the store without waiting for it.
    pub start: String,
    /// Whether the store is stopped, and is not to be started on the layer.
    pub is_stopped: bool,
}

/// The undo record of a [`Layer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerUndo {
    data: PathBuf,
    control: ControlFiles,
    stop: String,
    start: String,
}

fn control(state: &StateDir, data: &Path) -> ControlFiles {
    let name = data.to_string_lossy().trim_matches('/').replace('/', "-");
    ControlFiles(state.volatile().join("layers").join(name))
}

/// Counts the pass-through mounts on a directory.
fn layers(data: &Path) -> usize {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let is_one = |line: &&str| {
        let words: Vec<&str> = line.split(' ').collect();
        matches!(words[..], [_, point, KIND, ..] if Path::new(&point.replace("\\040", " ")) == data)
    };
    mounts.lines().filter(is_one).count()
}

impl Primitive for Layer {
    type Undo = LayerUndo;

    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<LayerUndo> {
        let failed = |reason: &dyn std::fmt::Display| {
            AgentError::new(format!("mount a FUSE layer over {}", self.data.display()), reason)
        };
        let data = fs::canonicalize(&self.data).map_err(|error| failed(&error))?;
        let device = File::options().read(true).write(true).open("/dev/fuse");
        device
            .map_err(|error| failed(&format!("/dev/fuse: {error}; is the module fuse loaded?")))?;
        if layers(&data) > 0 {
            return Err(failed(&"there is one already"));
        }
        if state.is_inside(&data) {
            return Err(failed(&"it contains the agent's state directory"));
        }
        let control = control(state, &data);
        Ok(LayerUndo { data, control, stop: self.stop.clone(), start: self.start.clone() })
    }

    fn apply(&self, undo: &LayerUndo) -> Result<()> {
        undo.control.remove()?;
        run_script(&undo.stop)
    }

    fn hold(&self, undo: &LayerUndo, ready: &Path) -> Result<()> {
        let failed = AgentError::at("serve a FUSE layer over", &undo.data);
        let inodes = Arc::new(Inodes::new(&undo.data).map_err(&failed)?);
        let injector = Arc::new(Injector::default());
        // The kernel has already applied the caller's umask to each request.
        let mask = umask(Mode::empty()).bits();
        let session = pass_through::mount(&undo.data, KIND, &inodes, &injector).map_err(&failed)?;
        if !self.is_stopped {
            run_script(&format!("umask {mask:04o}\n{}", undo.start))?;
        }
        fs::write(ready, "").map_err(&failed)?;
        let drop_caches = || {
            for inode in inodes.numbers() {
                // This fails for inodes that the kernel has not cached.
                let _ = session.notifier().inval_inode(inode, 0, 0);
            }
        };
        injector.watch(&undo.control, drop_caches).map_err(failed)
    }

    fn prove(&self, undo: &LayerUndo) -> Result<Observation> {
        let layers = layers(&undo.data);
        Ok(Observation {
            holds: layers == 1,
            summary: format!("{layers} FUSE layers over {}", undo.data.display()),
            figures: json!({}),
        })
    }

    /// The store must not see its disk vanish: it is killed first.
    fn release(undo: &LayerUndo) -> Result<()> {
        run_script(&undo.stop)?;
        umount(&undo.data)
            .map_err(|errno| AgentError::new(format!("unmount {}", undo.data.display()), errno))
    }

    fn undo(undo: &LayerUndo) -> Result<()> {
        if layers(&undo.data) > 0 {
            run_script(&undo.stop)?;
        }
        while layers(&undo.data) > 0 {
            // The server is gone, so a normal unmount could block forever.
            umount2(&undo.data, MntFlags::MNT_DETACH)
                .map_err(AgentError::at("unmount", &undo.data))?;
        }
        undo.control.remove()?;
        run_script(&undo.start)
    }

    fn prove_undone(undo: &LayerUndo) -> Result<Observation> {
        let layers = layers(&undo.data);
        Ok(Observation {
            holds: layers == 0,
            summary: format!("{layers} FUSE layers over {}", undo.data.display()),
            figures: json!({}),
        })
    }
}

/// Injects I/O errors or sync latency into a mounted [`Layer`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IoFault {
    /// The store's data directory.
    pub data: PathBuf,
    /// The operations that fail with `EIO`.
    pub fail: Vec<IoKind>,
    /// The delay added to each sync, in milliseconds.
    pub fsync_ms: u64,
}

/// The undo record of an [`IoFault`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IoFaultUndo {
    data: PathBuf,
    control: ControlFiles,
}

impl IoFaultUndo {
    fn probe(&self) -> PathBuf {
        self.data.join(".deposed-probe")
    }

    /// Returns whether the layer is mounted and its server is alive.
    fn is_served(&self) -> bool {
        let listed = fs::read_dir(&self.data);
        let dead = [Some(libc::ENOTCONN), Some(libc::ECONNABORTED)];
        let is_dead = listed.is_err_and(|error| dead.contains(&error.raw_os_error()));
        layers(&self.data) > 0 && !is_dead
    }

    /// Requests a fault and waits until the server has activated it.
    fn activate(&self, settings: &Settings) -> Result<()> {
        let failed = |reason: &dyn std::fmt::Display| {
            AgentError::new(
                format!("configure the FUSE layer over {}", self.data.display()),
                reason,
            )
        };
        self.control.request(settings).map_err(|error| failed(&error))?;
        let end = Instant::now() + ACTIVATION_TIMEOUT;
        while self.is_served() && self.control.status().settings != *settings {
            if Instant::now() > end {
                return Err(failed(&format!("it did not act within {ACTIVATION_TIMEOUT:?}")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Performs one operation on the probe file and times it.
    fn try_io(&self, kind: IoKind) -> (io::Result<()>, Duration) {
        let start = Instant::now();
        let done = match kind {
            IoKind::Read => fs::read(self.probe()).map(drop),
            IoKind::Write => File::options()
                .write(true)
                .open(self.probe())
                .and_then(|mut file| file.write_all(b"probe")),
            IoKind::Fsync => File::open(self.probe()).and_then(|file| file.sync_all()),
        };
        (done, start.elapsed())
    }
}

impl Primitive for IoFault {
    type Undo = IoFaultUndo;

    // The probe file is on the disk.
    const SURVIVES_REBOOT: bool = true;

    fn plan(&self, state: &StateDir) -> Result<IoFaultUndo> {
        let failed = |reason: &dyn std::fmt::Display| {
            AgentError::new(format!("inject I/O faults in {}", self.data.display()), reason)
        };
        let data = fs::canonicalize(&self.data).map_err(|error| failed(&error))?;
        if layers(&data) == 0 {
            return Err(failed(&"no FUSE layer is mounted there"));
        }
        let control = control(state, &data);
        Ok(IoFaultUndo { data, control })
    }

    fn apply(&self, undo: &IoFaultUndo) -> Result<()> {
        fs::write(undo.probe(), b"probe")
            .map_err(|error| AgentError::new(format!("write {}", undo.probe().display()), error))?;
        undo.activate(&Settings { fail: self.fail.clone(), fsync_ms: self.fsync_ms })
    }

    fn prove(&self, undo: &IoFaultUndo) -> Result<Observation> {
        let mut problems = Vec::new();
        for kind in &self.fail {
            match undo.try_io(*kind).0 {
                Err(error) if error.raw_os_error() == Some(libc::EIO) => {}
                Err(error) => problems.push(format!("{kind:?} fails otherwise: {error}")),
                Ok(()) => problems.push(format!("{kind:?} still works")),
            }
        }
        let mut took_ms = 0;
        if self.fsync_ms > 0 {
            let (done, took) = undo.try_io(IoKind::Fsync);
            took_ms = took.as_millis() as u64;
            if let Err(error) = done {
                problems.push(format!("a sync fails: {error}"));
            } else if took_ms < self.fsync_ms {
                problems.push(format!("a sync takes {took_ms} ms only"));
            }
        }
        let affected = undo.control.status().affected;
        let summary = match self.fsync_ms {
            0 => {
                let kinds: Vec<&str> = self.fail.iter().map(|kind| kind.as_str()).collect();
                format!(
                    "input/output errors on {}: {affected} requests of the store failed",
                    kinds.join(", ")
                )
            }
            _ => format!("a sync takes {took_ms} ms: {affected} syncs of the store were delayed"),
        };
        Ok(Observation {
            holds: problems.is_empty(),
            summary: if problems.is_empty() { summary } else { problems.join("; ") },
            figures: json!({ "affected": affected, "sync_ms": took_ms }),
        })
    }

    fn undo(undo: &IoFaultUndo) -> Result<()> {
        if undo.is_served() {
            undo.activate(&Settings::default())?;
        }
        match fs::remove_file(undo.probe()) {
            Err(error) if undo.is_served() && error.kind() != io::ErrorKind::NotFound => {
                Err(AgentError::new(format!("remove {}", undo.probe().display()), error))
            }
            _ => Ok(()),
        }
    }

    fn prove_undone(undo: &IoFaultUndo) -> Result<Observation> {
        let healed = !undo.is_served() || undo.control.status().settings == Settings::default();
        Ok(Observation {
            holds: healed,
            summary: if healed { "I/O works normally" } else { "the I/O fault is still active" }
                .into(),
            figures: json!({}),
        })
    }
}
