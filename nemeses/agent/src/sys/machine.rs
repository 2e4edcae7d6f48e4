//! The machine's mounts and disks.

use std::path::{Path, PathBuf};

use nix::sys::statvfs::statvfs;
use serde::{Deserialize, Serialize};

use super::procfs::mounts;

pub(crate) fn is_mount_point(path: &Path) -> bool {
    let Ok(real) = path.canonicalize() else { return false };
    mounts("self").unwrap_or_default().iter().any(|mount| mount.point == real)
}

/// Returns the writable mount point of cgroup v2, or else of the v1 hierarchy with this option.
pub(crate) fn cgroup_mount(v1_option: &str) -> Option<PathBuf> {
    let mut writable = mounts("self").ok()?;
    writable.retain(|mount| !mount.has_option("ro"));
    let v2 = writable.iter().find(|mount| mount.kind == "cgroup2");
    let v1 = writable.iter().rfind(|mount| mount.kind == "cgroup" && mount.has_option(v1_option));
    Some(v2.or(v1)?.point.clone())
}

/// The space on one file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The directory at which it is mounted.
    pub mount_point: PathBuf,
    /// Its size in bytes.
    pub size_bytes: u64,
    /// The bytes that any user may still write.
    pub free_bytes: u64,
}

impl DiskSpace {
    /// Returns the bytes that any user may still write to the file system that holds `path`.
    pub(crate) fn free_bytes_at(path: &Path) -> Option<u64> {
        statvfs(path).ok().map(|disk| disk.blocks_available() * disk.fragment_size())
    }

    /// Measures the file system that holds `path`.
    pub(crate) fn at(path: &Path) -> Option<Self> {
        let real = path.canonicalize().ok()?;
        let disk = statvfs(&real).ok()?;
        // The table cannot be read from inside a container.
        let points = mounts("self").unwrap_or_default().into_iter().map(|mount| mount.point);
        let above = points.filter(|point| real.starts_with(point));
        Some(Self {
            mount_point: above.max_by_key(|point| point.as_os_str().len()).unwrap_or(real),
            size_bytes: disk.blocks() * disk.fragment_size(),
            free_bytes: disk.blocks_available() * disk.fragment_size(),
        })
    }
}
