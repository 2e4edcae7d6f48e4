//! Gives what deposed writes as root to the user.

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{env, fs};

/// The variable in which the container's image names the directory that the user mounts.
const VOLUME_VARIABLE: &str = "DEPOSED_VOLUME";

/// A directory whose files are given to the user when this guard is dropped. That is the user who ran
/// sudo, or else the owner of the container's volume.
pub(crate) struct UserOwned {
    dir: PathBuf,
    since: SystemTime,
    /// Whether all its contents are ours, and not just those that root creates from now on.
    was_empty: bool,
}

impl UserOwned {
    /// Guards `dir`, which this process has just created or found empty.
    pub(crate) fn new(dir: &Path) -> Self {
        let guard = Self::from_now(dir.into(), true);
        // Even after a SIGKILL, the user can then check or delete the directory.
        guard.hand_over();
        guard
    }

    /// Guards whatever is created in the volume, if this is deposed's container. There, every command
    /// runs as root.
    pub(crate) fn volume() -> Option<Self> {
        env::var_os(VOLUME_VARIABLE).map(|dir| Self::from_now(dir.into(), false))
    }

    fn from_now(dir: PathBuf, was_empty: bool) -> Self {
        Self { dir, since: SystemTime::now() - Duration::from_secs(2), was_empty }
    }

    fn hand_over(&self) {
        let id = |name| env::var(name).ok()?.parse().ok();
        let volume = env::var_os(VOLUME_VARIABLE).and_then(|dir| fs::metadata(dir).ok());
        let owner = volume.map(|dir| (dir.uid(), dir.gid())).filter(|(uid, _)| *uid != 0);
        let Some((uid, gid)) = id("SUDO_UID").zip(id("SUDO_GID")).or(owner) else { return };
        // Failures are ignored, because some file systems have no owners.
        let chown = |path: &Path| drop(lchown(path, Some(uid), Some(gid)));
        let is_new =
            |file: fs::Metadata| file.uid() == 0 && file.created().is_ok_and(|at| at >= self.since);
        let parents = self.dir.ancestors().flat_map(|dir| [dir.into(), dir.join("latest")]);
        parents
            .filter(|path| path.symlink_metadata().is_ok_and(is_new))
            .for_each(|path| chown(&path));
        let mut pending = vec![self.dir.clone()];
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                if self.was_empty || entry.metadata().is_ok_and(is_new) {
                    chown(&entry.path());
                }
                pending.extend(
                    entry.file_type().is_ok_and(|kind| kind.is_dir()).then(|| entry.path()),
                );
            }
        }
    }
}

impl Drop for UserOwned {
    fn drop(&mut self) {
        self.hand_over();
    }
}
