//! Finding, shutting down and remounting the file system that holds a store's data.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount, umount};
use serde::{Deserialize, Serialize};

use crate::StateDir;
use crate::sys::procfs::{self, Mount};

/// A mounted file system on a block device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileSystem {
    /// The mount point.
    pub(super) point: PathBuf,
    pub(super) kind: String,
    pub(super) device: PathBuf,
    /// Options of the mount and of the file system, as `/proc/self/mountinfo` has them.
    options: (String, String),
}

/// The directories searched for a device node.
const DEVICES: [&str; 3] = ["/dev", "/dev/mapper", "/dev/block"];

/// Finds the device node with the given major and minor number.
fn device_node(source: &str, number: (u64, u64)) -> Option<PathBuf> {
    let is = |path: &Path| {
        fs::metadata(path).is_ok_and(|found| {
            let rdev = found.rdev();
            found.file_type().is_block_device()
                && (nix::sys::stat::major(rdev), nix::sys::stat::minor(rdev)) == number
        })
    };
    let named = PathBuf::from(source);
    if is(&named) {
        return Some(named);
    }
    let entries = DEVICES.iter().filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
    entries.map(|entry| entry.path()).find(|path| is(path))
}

/// Finds a file below `dir` that belongs neither to the `owned` directories nor to deposed.
fn foreign_file(dir: &Path, owned: &[PathBuf]) -> io::Result<Option<PathBuf>> {
    if owned.iter().any(|owned| dir.starts_with(owned)) {
        return Ok(None);
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == "lost+found" || name.as_encoded_bytes().starts_with(b".deposed") {
            continue;
        }
        if !entry.file_type()?.is_dir() {
            return Ok(Some(entry.path()));
        }
        if let Some(file) = foreign_file(&entry.path(), owned)? {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

impl FileSystem {
    /// Finds the file system of `data`, which need not exist yet, and checks that a fault may
    /// disturb it: every file on it must be inside `data` or one of the `owned` directories.
    pub(super) fn dedicated(
        data: &Path,
        owned: &[PathBuf],
        state: &StateDir,
    ) -> Result<Self, String> {
        let file_system = Self::of(data)?;
        if state.is_inside(&file_system.point) {
            return Err("the agent's own state is on the same file system".into());
        }
        let owned = owned.iter().map(PathBuf::as_path).chain([data]);
        let owned: Vec<_> = owned.filter_map(|dir| dir.canonicalize().ok()).collect();
        match foreign_file(&file_system.point, &owned).map_err(|error| error.to_string())? {
            None => Ok(file_system),
            Some(file) => Err(format!(
                "{} is on the same file system and does not belong to the store; give the store a \
                 dedicated file system",
                file.display()
            )),
        }
    }

    fn of(path: &Path) -> Result<Self, String> {
        let path = path.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
        let mounts = procfs::mounts("self").map_err(|error| error.to_string())?;
        // Of several mounts at one point, the last is visible.
        let Mount { device, root, point, kind, source, options, super_options } = mounts
            .into_iter()
            .filter(|mount| path.starts_with(&mount.point))
            .max_by_key(|mount| mount.point.as_os_str().len())
            .ok_or("it is on no file system")?;
        if point == Path::new("/") || root != "/" {
            return Err(format!(
                "{} is on a shared file system; give the store a dedicated file system",
                path.display()
            ));
        }
        let shown = point.display();
        if !matches!(&*kind, "ext4" | "xfs") {
            return Err(format!("{shown} is {kind}, but only ext4 and xfs are supported"));
        }
        let device = device_node(&source, device)
            .ok_or_else(|| format!("no device node of {shown} is found below /dev"))?;
        Ok(Self { point, kind, device, options: (options, super_options) })
    }

    /// Returns whether anything is mounted at the mount point.
    pub(super) fn is_mounted(&self) -> bool {
        procfs::mounts("self").unwrap_or_default().iter().any(|mount| mount.point == self.point)
    }

    /// Returns whether the device is still claimed, as it is by a mount in any namespace.
    pub(super) fn is_device_busy(&self) -> bool {
        let opened = File::options().read(true).custom_flags(libc::O_EXCL).open(&self.device);
        opened.is_err_and(|error| error.raw_os_error() == Some(libc::EBUSY))
    }

    /// Returns whether a file can be created and synced.
    pub(super) fn is_writable(&self) -> bool {
        let test_file = self.point.join(".deposed-write-test");
        let written = File::create(&test_file).and_then(|file| file.sync_all());
        written.and_then(|()| fs::remove_file(&test_file)).is_ok()
    }

    /// Finds a process that uses the file system and is not `known`.
    pub(super) fn foreign_user(&self, known: impl Fn(u32) -> bool) -> Option<u32> {
        let own = fs::metadata(&self.point).ok()?.dev();
        let on_it = |path: PathBuf| fs::metadata(path).is_ok_and(|found| found.dev() == own);
        let uses = |pid: &u32| {
            let links = ["cwd", "exe"].map(|link| PathBuf::from(format!("/proc/{pid}/{link}")));
            links.into_iter().chain(procfs::descriptors(pid)).any(on_it)
        };
        // Evaluate `known` last, so that it covers children forked during the scan.
        procfs::pids().filter(uses).find(|pid| !known(*pid))
    }

    /// Shuts the file system down: pending writes are discarded, and all further I/O fails.
    pub(super) fn shut_down(&self) -> io::Result<()> {
        /// `_IOR('X', 125, __u32)`, the same for all file systems that have it.
        const SHUTDOWN: libc::c_ulong = 0x8004_587d;
        /// Do not flush the journal either.
        const NO_LOG_FLUSH: u32 = 2;
        let dir = File::open(&self.point)?;
        let how = NO_LOG_FLUSH;
        #[expect(unsafe_code, reason = "file systems are shut down by ioctl only")]
        // SAFETY: the request reads a number of 32 bits, which outlives the call.
        let result = unsafe { libc::ioctl(dir.as_raw_fd(), SHUTDOWN as _, &raw const how) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Unmounts the file system. Fails with `EBUSY` while it is in use.
    pub(super) fn unmount(&self) -> nix::Result<()> {
        umount(&self.point)
    }

    /// Mounts the file system with its original options.
    pub(super) fn mount(&self) -> nix::Result<()> {
        let mut flags = MsFlags::empty();
        for option in self.options.0.split(',') {
            flags |= match option {
                "ro" => MsFlags::MS_RDONLY,
                "nosuid" => MsFlags::MS_NOSUID,
                "nodev" => MsFlags::MS_NODEV,
                "noexec" => MsFlags::MS_NOEXEC,
                "noatime" => MsFlags::MS_NOATIME,
                "nodiratime" => MsFlags::MS_NODIRATIME,
                "relatime" => MsFlags::MS_RELATIME,
                "sync" => MsFlags::MS_SYNCHRONOUS,
                _ => MsFlags::empty(),
            };
        }
        let own = self.options.1.split(',').filter(|option| !matches!(*option, "rw" | "ro"));
        // "shutdown" is a status that the kernel reports, not a mount option.
        let own: Vec<&str> = own.filter(|option| !option.contains("shutdown")).collect();
        mount(Some(&self.device), &self.point, Some(&*self.kind), flags, Some(&*own.join(",")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_and_virtual_file_systems_are_refused() {
        assert!(FileSystem::of(Path::new("/etc")).is_err());
        assert!(FileSystem::of(Path::new("/proc/self")).is_err());
        assert!(FileSystem::of(Path::new("/nowhere")).is_err());
    }
}
