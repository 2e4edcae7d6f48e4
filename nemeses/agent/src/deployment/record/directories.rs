//! The directories whose contents deposed may delete: those that it created, and those that the user
//! handed over.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::{Record, real_path};
use crate::deployment::data_disk::DATA_ROOT;
use crate::sys::process::{describe, user_of};
use crate::sys::{files, procfs};
use crate::{AgentError, Result};

/// The directory below which every log directory is deposed's own.
const LOG_ROOT: &str = "/var/log/deposed";

/// A directory that a setup needs to be empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// Its path, which may have links.
    pub path: PathBuf,
    /// Its use.
    pub kind: DirectoryKind,
    /// Whether the user allows its contents to be deleted even if deposed did not create it.
    pub is_handed_over: bool,
}

/// The use of a [`Directory`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DirectoryKind {
    /// It is deleted at the teardown.
    Data,
    /// It stays until the next setup.
    Log,
}

impl DirectoryKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Log => "log",
        }
    }
}

/// The entry for a directory in a record.
#[derive(Serialize, Deserialize)]
pub(in crate::deployment) struct OwnedDirectory {
    pub(in crate::deployment) real: PathBuf,
    identity: Identity,
    /// The owner and mode to restore, if the directory existed before.
    original: Option<Original>,
}

#[derive(Serialize, Deserialize)]
struct Original {
    uid: u32,
    gid: u32,
    mode: u32,
}

/// A value that changes when a directory is replaced by another one of the same name.
#[derive(PartialEq, Serialize, Deserialize)]
enum Identity {
    Birth(Duration),
    /// For a file system without birth times. The number may be reused.
    Inode(u64),
}

impl Identity {
    fn of(directory: &Path) -> Option<Self> {
        let found = fs::symlink_metadata(directory).ok().filter(fs::Metadata::is_dir)?;
        let birth = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Some(birth.filter(|birth| !birth.is_zero()).map_or(Self::Inode(found.ino()), Self::Birth))
    }
}

impl Directory {
    /// Returns the real path, or the reason why the directory cannot be taken over.
    pub(in crate::deployment) fn check(
        &self,
        record: &Record,
    ) -> std::result::Result<PathBuf, String> {
        let real = real_path(&self.path).map_err(|error| error.to_string())?;
        let shown = real.display();
        if !real.exists() {
            return Ok(real);
        }
        if !real.is_dir() {
            return Err(format!("{} is not a directory", self.path.display()));
        }
        let is_ours_by_name = match self.kind {
            DirectoryKind::Log => is_below(&real, LOG_ROOT),
            DirectoryKind::Data => is_below(&real, DATA_ROOT) && is_empty(&real),
        };
        if is_ours_by_name || owns(record, self.kind, &real) {
            return Ok(real);
        }
        if self.kind == DirectoryKind::Log {
            return Err(format!(
                "the log directory {shown} was not created by deposed and is left alone: name a new one"
            ));
        }
        check_not_system_directory(&real)?;
        check_no_mounts(&real)?;
        if let Some(pid) = user_of(&real) {
            return Err(format!("{shown} is in use by {} and is left alone", describe(pid)));
        }
        if !self.is_handed_over {
            return Err(format!(
                "{shown} was not created by deposed and is left alone: name a new data directory, or \
                 pass --allow-data-loss to have its contents deleted"
            ));
        }
        Ok(real)
    }

    /// Leaves an empty directory that is recorded as deposed's own.
    pub(super) fn take(&self, record: &Record) -> Result<()> {
        let real = self.check(record).map_err(AgentError::at("take over", &self.path))?;
        record.open()?;
        let create = || fs::create_dir_all(&real).map_err(AgentError::at("create", &real));
        if self.kind == DirectoryKind::Log && is_below(&real, LOG_ROOT) {
            create()?;
        } else if !owns(record, self.kind, &real) {
            let original = fs::metadata(&real).ok().map(|found| Original {
                uid: found.uid(),
                gid: found.gid(),
                mode: found.mode() & 0o7777,
            });
            record.make_parents(&real)?;
            create()?;
            files::sync(&real)?;
            let gone = || AgentError::at("create", &real)("it has vanished");
            let identity = Identity::of(&real).ok_or_else(gone)?;
            let owned = OwnedDirectory { real: real.clone(), identity, original };
            files::save(&record.entry(self.kind.name(), &real), &owned)?;
        }
        empty(&real)
    }
}

impl OwnedDirectory {
    /// Lists a record's data directories, each with the file of its entry.
    pub(in crate::deployment) fn all_data(record: &Record) -> Vec<(PathBuf, Self)> {
        let entries = files::entries(&record.path(DirectoryKind::Data.name())).into_iter();
        entries.filter_map(|entry| Some((entry.clone(), files::read_json(&entry)?))).collect()
    }

    /// Returns whether this very directory is still there, and no link leads to it.
    fn is_unchanged(&self) -> bool {
        self.real.canonicalize().is_ok_and(|real| real == self.real)
            && Identity::of(&self.real).as_ref() == Some(&self.identity)
    }

    /// Returns whether the directory is where nobody else keeps anything.
    pub(in crate::deployment) fn is_below_data_root(&self) -> bool {
        is_below(&self.real, DATA_ROOT)
    }

    /// Deletes the contents, and then the directory too unless it was handed over. One that has been
    /// replaced is left alone.
    pub(in crate::deployment) fn give_back(&self) -> Result<()> {
        if !self.is_unchanged() {
            return Ok(());
        }
        empty(&self.real)?;
        let given_back = match self.original {
            None => fs::remove_dir(&self.real),
            Some(Original { uid, gid, mode }) => chown(&self.real, Some(uid), Some(gid))
                .and_then(|()| fs::set_permissions(&self.real, Permissions::from_mode(mode))),
        };
        given_back.map_err(AgentError::at("give back", &self.real))
    }
}

/// Returns whether the real path is still the directory that was taken over.
pub(in crate::deployment) fn owns(record: &Record, kind: DirectoryKind, real: &Path) -> bool {
    let owned: Option<OwnedDirectory> = files::read_json(&record.entry(kind.name(), real));
    owned.is_some_and(|owned| owned.is_unchanged())
}

/// Returns the reason why the data of a run that was kept or killed may no longer be deleted: its
/// owner may have put the directory back to use. `is_leftover` tells that run's own processes.
pub(in crate::deployment) fn check_leftover_data(
    record: &Record,
    allows_data_loss: bool,
    is_leftover: impl Fn(u32) -> bool,
) -> std::result::Result<(), String> {
    for (entry, owned) in OwnedDirectory::all_data(record) {
        if !owned.is_unchanged() || owned.is_below_data_root() {
            continue;
        }
        let shown = owned.real.display();
        let keep = format!("to keep its contents, delete {}", entry.display());
        if let Some(pid) = user_of(&owned.real).filter(|&pid| !is_leftover(pid)) {
            return Err(format!(
                "{shown} remains from an earlier run, but is in use by {} and is left alone: stop that \
                 process or, {keep}",
                describe(pid)
            ));
        }
        if owned.original.is_some() && !allows_data_loss {
            return Err(format!(
                "{shown} was handed over to an earlier run, and is left alone: pass --allow-data-loss \
                 again to have it emptied or, {keep}"
            ));
        }
    }
    Ok(())
}

fn is_below(path: &Path, root: &str) -> bool {
    path.starts_with(root) && path != Path::new(root)
}

/// Returns whether a directory has nothing of a store's. One that cannot be listed, as under a disk
/// fault, is not empty.
pub(in crate::deployment) fn is_empty(directory: &Path) -> bool {
    let is_bookkeeping = |entry: fs::DirEntry| {
        let name = entry.file_name();
        name == "lost+found" || name.to_string_lossy().starts_with(".deposed")
    };
    match fs::read_dir(directory) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(is_bookkeeping)),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Refuses the real paths that cannot be handed over even with `--allow-data-loss`.
pub(in crate::deployment) fn check_not_system_directory(
    real: &Path,
) -> std::result::Result<(), String> {
    let text = real.to_string_lossy();
    let is_safe = match Vec::from_iter(text.split('/').skip(1))[..] {
        ["bin" | "boot" | "dev" | "etc" | "proc" | "sbin" | "sys" | "usr", ..] => false,
        [top, ..] if top.starts_with("lib") => false,
        ["var", "lib", name, ..] => name != "dpkg" && !name.starts_with("deposed-"),
        ["home" | "var", ref below @ ..] => below.len() >= 2,
        ref parts => parts.len() >= 2,
    };
    if is_safe {
        return Ok(());
    }
    Err(format!(
        "{text} is unsafe as a data directory, because its contents may be deleted: name a directory \
         that holds only the store's data"
    ))
}

/// Refuses a directory with a mount below it. Comparing devices is not enough: a bind mount of the
/// same file system has the same one.
pub(in crate::deployment) fn check_no_mounts(real: &Path) -> std::result::Result<(), String> {
    let mounts =
        procfs::mounts("self").map_err(|error| format!("cannot list the mounts: {error}"))?;
    if mounts.iter().any(|mount| mount.point.starts_with(real) && mount.point != real) {
        let shown = real.display();
        return Err(format!("refusing to empty {shown}: unmount the file systems below it first"));
    }
    Ok(())
}

/// Deletes the contents of a directory, without following links or entering another file system.
pub(in crate::deployment) fn empty(real: &Path) -> Result<()> {
    check_no_mounts(real).map_err(AgentError::at("empty", real))?;
    let delete_all = || {
        // A subvolume is no mount, but has a device of its own.
        let device = fs::metadata(real)?.dev();
        files::walk(real, &mut |path, found| match found.is_dir() && found.dev() != device {
            true => Err(io::Error::other(format!("{} is another file system", path.display()))),
            false => Ok(()),
        })?;
        for entry in fs::read_dir(real)? {
            let entry = entry?;
            let is_directory = entry.file_type()?.is_dir();
            let path = entry.path();
            let deleted =
                if is_directory { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            deleted.or_else(files::ignore_absence)?;
        }
        Ok(())
    };
    delete_all().map_err(AgentError::at::<io::Error>("empty", real))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_directory_of_the_system_and_no_home_is_safe() {
        let is_safe = |path: &str| check_not_system_directory(path.as_ref()).is_ok();
        let unsafe_paths = "/ /srv /bin/x /boot/x /dev/shm /etc/x /lib/x /lib64/x /proc/1 /sbin/x /sys/x \
                            /usr/local/x /home /home/ann /var /var/lib /var/log /var/lib/dpkg \
                            /var/lib/dpkg/info /var/lib/deposed-state /var/lib/deposed-agent/faults";
        unsafe_paths.split_whitespace().for_each(|path| assert!(!is_safe(path), "{path}"));
        for path in ["/srv/db", "/home/ann/db", "/var/lib/db", "/var/db/x", "/var/lib/deposed/x"] {
            assert!(is_safe(path), "{path}");
        }
    }

    #[test]
    fn a_directory_that_cannot_be_listed_is_not_empty() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("lost+found")).unwrap();
        fs::write(dir.path().join(".deposed-marker"), "").unwrap();
        assert!(is_empty(dir.path()) && is_empty(&dir.path().join("absent")));
        assert!(!is_empty(&dir.path().join(".deposed-marker")));
        fs::write(dir.path().join(".hidden"), "").unwrap();
        assert!(!is_empty(dir.path()));
    }

    #[test]
    fn emptying_follows_no_link() {
        let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::write(other.path().join("precious"), "").unwrap();
        fs::create_dir(dir.path().join("deep")).unwrap();
        for link in ["link", "deep/link"] {
            std::os::unix::fs::symlink(other.path(), dir.path().join(link)).unwrap();
        }
        empty(dir.path()).unwrap();
        assert!(files::entries(dir.path()).is_empty() && other.path().join("precious").exists());
    }
}
