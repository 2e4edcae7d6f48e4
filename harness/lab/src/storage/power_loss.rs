//! Simulated power loss on a data disk.
//!
//! The file system is shut down without flushing its journal. Two canary files verify the effect:
//! the synced one must survive, and the unsynced one must not.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use deposed_core::Loss;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{EXT4_SUPER_MAGIC, fstatfs};

use crate::error::{Context, LabError};

const SYNCED: &str = ".deposed-synced";
const UNSYNCED: &str = ".deposed-unsynced";

const SYNCED_CONTENT: &[u8] = b"synced";

const UNSYNCED_BYTES: usize = 256 << 10;

/// `EXT4_IOC_SHUTDOWN` and `EXT4_GOING_FLAGS_NOLOGFLUSH` from `fs/ext4/ext4.h`.
const SHUTDOWN: libc::c_ulong = 0x8004_587D;
static NO_LOG_FLUSH: u32 = 2;

/// A file system that is about to lose its power.
#[derive(Debug)]
pub(crate) struct PowerLoss {
    dir: File,
}

impl PowerLoss {
    /// Opens the file system mounted at `point` and writes the canary files.
    pub(crate) fn prepare(point: &Path) -> Result<PowerLoss, LabError> {
        let failed = |error: io::Error| LabError::path("write to the disk at", point, error);
        let dir = File::open(point).map_err(failed)?;
        let found = fstatfs(&dir).map_err(|errno| failed(errno.into()))?;
        if found.filesystem_type() != EXT4_SUPER_MAGIC {
            return Err(failed(io::Error::other("something else is mounted over it")));
        }
        let loss = PowerLoss { dir };
        let mut synced = File::create(loss.path().join(SYNCED)).map_err(failed)?;
        synced.write_all(SYNCED_CONTENT).and_then(|()| synced.sync_all()).map_err(failed)?;
        loss.dir.sync_all().map_err(failed)?;
        fs::write(loss.path().join(UNSYNCED), vec![0x55; UNSYNCED_BYTES]).map_err(failed)?;
        Ok(loss)
    }

    /// Shuts the file system down. The node's processes must no longer be able to run.
    pub(crate) fn cut(self) -> Result<(), LabError> {
        // SAFETY: the request takes a pointer to a u32, which the kernel only reads and which outlives the call.
        #[expect(unsafe_code, reason = "a file system is shut down by ioctl only")]
        let result =
            unsafe { libc::ioctl(self.dir.as_raw_fd(), SHUTDOWN as _, &raw const NO_LOG_FLUSH) };
        Errno::result(result).map(drop).context("cut a disk off")
    }

    /// Returns a path to the file system that works from any mount namespace.
    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.dir.as_raw_fd()).into()
    }
}

/// Mounts the disk briefly at `point`, which replays its journal, and inspects the canary files. The
/// disk may be busy for a moment afterwards.
pub(crate) fn measure(device: &Path, point: &Path) -> Result<Loss, LabError> {
    let failed = |error: Errno| LabError::path("inspect the disk", device, error);
    fs::create_dir_all(point).context_at("create", point)?;
    mount(Some(device), point, Some("ext4"), MsFlags::MS_NOATIME, Some("noinit_itable"))
        .map_err(failed)?;
    let left = fs::metadata(point.join(UNSYNCED)).map_or(0, |found| found.len());
    let loss = Loss {
        synced: fs::read(point.join(SYNCED)).is_ok_and(|text| text == SYNCED_CONTENT),
        unsynced: UNSYNCED_BYTES as u64,
        lost: UNSYNCED_BYTES as u64 - left.min(UNSYNCED_BYTES as u64),
    };
    for name in [SYNCED, UNSYNCED] {
        let _ = fs::remove_file(point.join(name));
    }
    // A program that another thread is starting holds copies of our open files until it executes, which
    // keeps the file system busy for a moment.
    umount2(point, MntFlags::MNT_DETACH).map_err(failed)?;
    Ok(loss)
}
