//! The active I/O fault of a FUSE server, and the files through which the agent changes it.

use std::io;
use std::path::PathBuf;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Result;
use crate::sys::files::{self, read_json, write_json};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A class of file system operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IoKind {
    /// Reads. The page cache is dropped when a read fault starts.
    Read,
    /// Any modification of a file or directory.
    Write,
    /// Syncs of a file or directory.
    Fsync,
}

impl IoKind {
    /// Returns `read`, `write` or `fsync`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Fsync => "fsync",
        }
    }
}

/// The operations to fail or delay. The default passes everything through.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) fail: Vec<IoKind>,
    pub(super) fsync_ms: u64,
}

/// The active settings, and the number of the store's requests that they have affected.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) settings: Settings,
    pub(super) affected: u64,
}

/// A directory in which the agent writes [`Settings`] and the server writes its [`Status`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ControlFiles(pub(super) PathBuf);

impl ControlFiles {
    pub(super) fn request(&self, settings: &Settings) -> io::Result<()> {
        write_json(&self.0.join("settings"), settings)
    }

    pub(super) fn status(&self) -> Status {
        read_json(&self.0.join("status")).unwrap_or_default()
    }

    pub(super) fn remove(&self) -> Result<()> {
        ["settings", "status"].iter().try_for_each(|name| files::remove(&self.0.join(name)))
    }
}

/// Decides for each request whether it fails, waits or passes.
#[derive(Default)]
pub(super) struct Injector {
    status: Mutex<Status>,
    changed: Condvar,
}

impl Injector {
    /// Activates requested settings and publishes the status. Returns only on an error.
    pub(super) fn watch(&self, control: &ControlFiles, drop_caches: impl Fn()) -> io::Result<()> {
        let mut published = Status::default();
        loop {
            let settings: Settings = read_json(&control.0.join("settings")).unwrap_or_default();
            if settings != published.settings {
                let fails_reads = settings.fail.contains(&IoKind::Read);
                *self.lock() = Status { settings, affected: 0 };
                self.changed.notify_all();
                if fails_reads {
                    drop_caches();
                }
            }
            let status = self.lock().clone();
            if status != published {
                write_json(&control.0.join("status"), &status)?;
                published = status;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Applies the active fault to one request. The agent's own probes are not counted.
    pub(super) fn intercept(&self, kind: IoKind, is_probe: bool) -> io::Result<()> {
        let mut status = self.lock();
        let fails = status.settings.fail.contains(&kind);
        let delay_ms = if kind == IoKind::Fsync { status.settings.fsync_ms } else { 0 };
        status.affected += u64::from((fails || delay_ms > 0) && !is_probe);
        if fails {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        let active = |status: &mut Status| delay_ms > 0 && status.settings.fsync_ms > 0;
        drop(self.changed.wait_timeout_while(status, Duration::from_millis(delay_ms), active));
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
