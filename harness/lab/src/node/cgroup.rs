//! The cgroup v2 that contains all processes of a node.
//!
//! It is the root of the node's cgroup namespace, so cgroups created on the node are nested in it,
//! freeze with it and are removed with it. Version 1 cannot serve: processes that it freezes cannot
//! be killed and would outlive the lab.

use std::path::{Path, PathBuf};
use std::{fs, io};

use deposed_agent::procfs;
use nix::mount::{MsFlags, mount};

use crate::error::{Context, LabError};
use crate::network::hub::PRIVATE_DIRECTORY;

/// A node's cgroup. The sweeper removes it when the lab ends.
#[derive(Debug)]
pub(crate) struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    pub(crate) fn make(path: PathBuf) -> Result<Cgroup, LabError> {
        let group = Cgroup { path };
        group.reset().map(|_| group)
    }

    /// Recreates the cgroup without the children and settings of a previous boot. Returns its path.
    pub(crate) fn reset(&self) -> Result<PathBuf, LabError> {
        remove_tree(&self.path)
            .and_then(|()| fs::create_dir(&self.path))
            .context_at("create", &self.path)?;
        Ok(self.path.clone())
    }

    /// Starts freezing or thawing, without waiting for system calls in progress.
    pub(crate) fn request_freeze(&self, frozen: bool) -> Result<(), LabError> {
        let file = self.path.join("cgroup.freeze");
        fs::write(&file, if frozen { "1" } else { "0" }).context_at("write", &file)
    }
}

/// Removes a cgroup and its descendants, if it exists. Fails while any of them has a process.
pub(crate) fn remove_tree(path: &Path) -> io::Result<()> {
    let Ok(entries) = fs::read_dir(path) else { return Ok(()) };
    for child in entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()) {
        remove_tree(&child)?;
    }
    fs::remove_dir(path)
}

/// Moves a process into the cgroup at `path`.
pub(crate) fn join(path: &Path, pid: i32) -> Result<(), LabError> {
    let file = path.join("cgroup.procs");
    fs::write(&file, pid.to_string()).context_at("write", &file)
}

/// Mounts the node's cgroup at `/sys/fs/cgroup` and moves init into a leaf, because a cgroup with
/// processes cannot pass controllers to its children. Called by init in its new namespaces.
pub(crate) fn mount_in_node() -> Result<(), LabError> {
    let root = Path::new("/sys/fs/cgroup");
    mount_v2(root)?;
    let leaf = Cgroup::make(root.join("init.scope"))?;
    join(&leaf.path, 1)
}

/// Returns the directory of this process's cgroup, if the host has a writable cgroup v2.
fn current() -> Option<PathBuf> {
    let mut mounts = procfs::mounts("thread-self").ok()?.into_iter();
    let root = mounts.find(|mount| mount.kind == "cgroup2" && !mount.has_option("ro"))?.point;
    let memberships = procfs::read("self", "cgroup");
    let own = memberships.lines().find_map(|line| Some(root.join(line.strip_prefix("0::/")?)));
    // A container may have only its own cgroup mounted.
    Some(own.filter(|path| path.is_dir()).unwrap_or(root))
}

/// Chooses the path of a node's cgroup, mounting cgroup v2 privately if the host has not.
///
/// It is below that of this process, so that the nodes stay within the limits of an enclosing
/// container or batch job.
pub(crate) fn choose_path(name: &str) -> Result<PathBuf, LabError> {
    let private = Path::new(PRIVATE_DIRECTORY).join("cgroup");
    if current().is_none() {
        mount_v2(&private)?;
    }
    Ok(current().unwrap_or(private).join(name))
}

fn mount_v2(path: &Path) -> Result<(), LabError> {
    fs::create_dir_all(path).context_at("create", path)?;
    mount(Some("none"), path, Some("cgroup2"), MsFlags::empty(), None::<&str>)
        .context_at("mount cgroup2 at", path)
}
