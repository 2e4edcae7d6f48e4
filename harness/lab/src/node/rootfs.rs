//! A node's root file system: an overlay of the host's root that hides private data.
//!
//! Writes go to the node's own disk. Top-level directories that are not part of the operating
//! system, and the host's logs and caches in `/var`, appear empty.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::pivot_root;
use serde::{Deserialize, Serialize};

use crate::error::{Context, LabError};
use crate::spec::{DATA_DEVICE, DATA_DIR};

/// Top-level directories of the host that nodes see.
const SHOWN: &[&str] =
    &["bin", "sbin", "lib", "lib32", "lib64", "libx32", "usr", "etc", "opt", "var"];

/// Top-level directories that get a new mount.
const FRESH: &[&str] = &["dev", "proc", "run", "sys", "tmp"];

/// Other hidden directories. Some keep their subdirectories, which daemons expect.
const HIDDEN: &[(&str, Keep)] = &[
    ("/etc/ssh", Keep::Nothing),
    ("/var/backups", Keep::Nothing),
    ("/var/cache", Keep::Directories),
    ("/var/crash", Keep::Nothing),
    ("/var/log", Keep::Directories),
    ("/var/mail", Keep::Nothing),
    ("/var/spool", Keep::Directories),
    ("/var/tmp", Keep::Nothing),
];

/// Devices of the host that a node shares.
const DEVICES: &[&str] = &["full", "fuse", "net/tun", "null", "random", "tty", "urandom", "zero"];

/// Host-wide entries of `/proc`, mounted read-only. `/proc/sys/net` is namespaced and stays
/// writable.
const READ_ONLY: &[&str] = &["acpi", "bus", "fs", "irq", "sys", "sysrq-trigger"];

/// The maximum number of subdirectories kept per hidden tree.
const DIRECTORIES_MAX: usize = 10_000;

/// The part of a hidden directory that stays visible.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keep {
    Nothing,
    /// Subdirectories, with their owners and modes.
    Directories,
}

/// A file or directory of the machine that a node sees.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SharedPath {
    pub(crate) from: PathBuf,
    /// The absolute path on the node.
    pub(crate) to: PathBuf,
    pub(crate) is_writable: bool,
}

/// Builds the tree under `base` (any existing directory, used as a place to mount things) in this process's own
/// mount namespace. Returns the new root, which [`enter`] moves to.
pub(crate) fn build(
    base: &Path,
    root_device: &Path,
    data_device: &Path,
    shared: &[SharedPath],
) -> Result<PathBuf, LabError> {
    // Those below `base` are about to be covered.
    let open = |path: &SharedPath| File::open(&path.from).context_at("open", &path.from);
    let sources: Vec<File> = shared.iter().map(open).collect::<Result<_, _>>()?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)
        .context("make mounts private")?;
    mount_fs("tmpfs", "tmpfs", base, MsFlags::empty(), "mode=0700,size=1m")?;
    let disk = base.join("disk");
    let root = base.join("root");
    directory(&disk)?;
    directory(&root)?;
    mount_fs(root_device, "ext4", &disk, MsFlags::MS_NOATIME, "noinit_itable")?;
    let upper = disk.join("upper");
    let work = disk.join("work");
    let blank = disk.join("blank");
    let is_first_boot = !upper.exists();
    for path in [&upper, &work, &blank] {
        directory(path)?;
    }
    let layers = format!("lowerdir=/,upperdir={},workdir={}", upper.display(), work.display());
    mount_fs("overlay", "overlay", &root, MsFlags::empty(), &layers)?;

    hide_private(&root, &blank)?;
    if is_first_boot {
        // If the host is a node itself, its claim and its faults are not this node's.
        let _ = fs::remove_dir_all(root.join("var/lib/deposed-agent"));
    }
    let data = root.join(&DATA_DIR[1..]);
    fs::create_dir_all(&data).context_at("create", &data)?;
    // By default ext4 flushes a file that replaces another, which would hide a missing fsync.
    mount_fs(data_device, "ext4", &data, MsFlags::MS_NOATIME, "noinit_itable,noauto_da_alloc")?;
    for name in FRESH {
        directory(&root.join(name))?;
    }
    mount_proc_and_sys(&root)?;
    mount_dev(&root.join("dev"), data_device)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount_fs("run", "tmpfs", &root.join("run"), flags, "mode=0755")?;
    mount_fs("tmp", "tmpfs", &root.join("tmp"), flags, "mode=1777")?;
    for (name, mode) in [("run/sshd", 0o755), ("run/lock", 0o1777)] {
        directory(&root.join(name))?;
        set_mode(&root.join(name), mode)?;
    }
    for (path, source) in shared.iter().zip(&sources) {
        share(&root, path, source)?;
    }
    Ok(root)
}

/// Mounts `source`, which is the open `path.from`, below `root`.
fn share(root: &Path, path: &SharedPath, source: &File) -> Result<(), LabError> {
    let from = PathBuf::from(format!("/proc/self/fd/{}", source.as_raw_fd()));
    let to = root.join(path.to.strip_prefix("/").unwrap_or(&path.to));
    fs::create_dir_all(to.parent().unwrap_or(root)).context_at("create", &to)?;
    if from.is_dir() {
        directory(&to)?;
    } else {
        fs::write(&to, "").context_at("create", &to)?;
    }
    bind(&from, &to)?;
    if path.is_writable { Ok(()) } else { make_read_only(&to, MsFlags::empty()) }
}

/// Makes a bind mount read-only. It keeps only these other `flags`.
fn make_read_only(path: &Path, flags: MsFlags) -> Result<(), LabError> {
    let flags = flags | MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
    mount(None::<&str>, path, None::<&str>, flags, None::<&str>).context_at("make read-only", path)
}

/// Pivots to `root` and detaches the old root.
pub(crate) fn enter(root: &Path) -> Result<(), LabError> {
    let failed = |error: Errno| LabError::path("enter", root, error);
    std::env::set_current_dir(root).context_at("enter", root)?;
    // The old root is stacked under the new one, then taken away from below it.
    pivot_root(".", ".").map_err(failed)?;
    umount2(".", MntFlags::MNT_DETACH).map_err(failed)?;
    std::env::set_current_dir("/").context_at("enter", "/")
}

/// Hides everything outside [`SHOWN`], and the directories in [`HIDDEN`].
fn hide_private(root: &Path, blank: &Path) -> Result<(), LabError> {
    let entries = fs::read_dir(root).context_at("list", root)?;
    for entry in entries {
        let entry = entry.context_at("list", root)?;
        let name = entry.file_name();
        let known = |names: &[&str]| names.iter().any(|known| name == *known);
        let kind = entry.file_type().context_at("stat", entry.path())?;
        if known(SHOWN) || known(FRESH) || kind.is_symlink() {
            continue;
        }
        if kind.is_dir() {
            hide(root, blank, Path::new(&name), Keep::Nothing)?;
        } else {
            // Swap files and the like; this removes the node's view of it only.
            fs::remove_file(entry.path()).context_at("hide", entry.path())?;
        }
    }
    for &(path, keep) in HIDDEN {
        let relative = Path::new(&path[1..]);
        if fs::symlink_metadata(root.join(relative)).is_ok_and(|found| found.is_dir()) {
            hide(root, blank, relative, keep)?;
        }
    }
    Ok(())
}

/// Covers `root/path` by an empty directory of the same owner and mode, on the node's disk.
fn hide(root: &Path, blank: &Path, path: &Path, keep: Keep) -> Result<(), LabError> {
    let original = root.join(path);
    let cover = blank.join(path.to_string_lossy().replace('/', "-"));
    copy_directory(&original, &cover)?;
    if keep == Keep::Directories {
        let mut pending = vec![(original.clone(), cover.clone())];
        let mut made = 0;
        while let Some((from, to)) = pending.pop() {
            let entries = fs::read_dir(&from).context_at("list", &from)?;
            for entry in entries.flatten() {
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) && made < DIRECTORIES_MAX {
                    made += 1;
                    let below = to.join(entry.file_name());
                    copy_directory(&entry.path(), &below)?;
                    pending.push((entry.path(), below));
                }
            }
        }
    }
    bind(&cover, &original)
}

/// Makes an empty directory with the owner and mode of another.
fn copy_directory(from: &Path, to: &Path) -> Result<(), LabError> {
    let found = fs::metadata(from).context_at("stat", from)?;
    directory(to)?;
    chown(to, Some(found.uid()), Some(found.gid())).context_at("set the owner of", to)?;
    set_mode(to, found.mode() & 0o7777)
}

/// Mounts `/proc` and `/sys`, with host-wide settings read-only.
fn mount_proc_and_sys(root: &Path) -> Result<(), LabError> {
    let strict = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let proc = root.join("proc");
    mount_fs("proc", "proc", &proc, strict, "")?;
    mount_fs("sysfs", "sysfs", &root.join("sys"), strict | MsFlags::MS_RDONLY, "")?;
    bind(&proc.join("sys/net"), &proc.join("sys/net"))?;
    for name in READ_ONLY {
        let path = proc.join(name);
        if !path.exists() {
            continue;
        }
        bind(&path, &path)?;
        make_read_only(&path, strict)?;
    }
    Ok(())
}

/// Mounts a minimal `/dev` whose only block device is the node's data disk.
fn mount_dev(dev: &Path, data_device: &Path) -> Result<(), LabError> {
    mount_fs("dev", "tmpfs", dev, MsFlags::MS_NOSUID, "mode=0755,size=1m")?;
    for name in ["net", "pts", "shm"] {
        directory(&dev.join(name))?;
    }
    let shared = DEVICES.iter().map(|name| (Path::new("/dev").join(name), dev.join(name)));
    let disk = (
        data_device.to_path_buf(),
        dev.join(Path::new(DATA_DEVICE).file_name().unwrap_or_default()),
    );
    for (from, to) in shared.chain([disk]).filter(|(from, _)| from.exists()) {
        fs::write(&to, "").context_at("create", &to)?;
        bind(&from, &to)?;
    }
    let pts = MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
    mount_fs(
        "devpts",
        "devpts",
        &dev.join("pts"),
        pts,
        "newinstance,ptmxmode=0666,mode=0620,gid=5",
    )?;
    let shm = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount_fs("shm", "tmpfs", &dev.join("shm"), shm, "mode=1777")?;
    for (target, name) in [
        ("pts/ptmx", "ptmx"),
        ("/proc/self/fd", "fd"),
        ("/proc/self/fd/0", "stdin"),
        ("/proc/self/fd/1", "stdout"),
        ("/proc/self/fd/2", "stderr"),
    ] {
        symlink(target, dev.join(name)).context_at("create", dev.join(name))?;
    }
    Ok(())
}

fn mount_fs(
    source: impl AsRef<Path>,
    kind: &str,
    target: &Path,
    flags: MsFlags,
    options: &str,
) -> Result<(), LabError> {
    let options = (!options.is_empty()).then_some(options);
    mount(Some(source.as_ref()), target, Some(kind), flags, options).map_err(|errno| match errno {
        Errno::ENODEV => {
            let fix = format!("load the module (`modprobe {kind}`) or use a kernel that has it");
            LabError::kernel(&format!("mount {kind}"), &fix, errno)
        }
        other => LabError::path(&format!("mount {kind} at"), target, other),
    })
}

/// Bind-mounts `from` recursively at `to`.
fn bind(from: &Path, to: &Path) -> Result<(), LabError> {
    mount(Some(from), to, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)
        .context_at(&format!("bind-mount {} at", from.display()), to)
}

fn directory(path: &Path) -> Result<(), LabError> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
            Err(LabError::path("create", path, error))
        }
        _ => Ok(()),
    }
}

fn set_mode(path: &Path, mode: u32) -> Result<(), LabError> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).context_at("set the mode of", path)
}
