//! The controller's cache of fetched builds and pulled images.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use deposed_agent::store_build::BUILDS_DIR;

/// One build or image in the cache. It is fetched again when it is needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedBuild {
    /// Its directory, as [`StoreBuild::dir`](deposed_core::StoreBuild::dir) names it.
    pub dir: PathBuf,
    /// The last time that a run asked for it.
    pub used: SystemTime,
    /// The file beside it whose time says so.
    stamp: PathBuf,
}

/// The ending of the file beside a fetched build, which marks it as complete.
pub(super) const BUILD_STAMP: &str = "origin";
/// The ending of the file beside an image, which is locked while it is pulled.
pub(super) const IMAGE_STAMP: &str = "lock";

impl CachedBuild {
    /// Lists the entries of the cache, the least recently used first.
    pub fn all() -> Vec<Self> {
        let mut places = vec![(PathBuf::from(BUILDS_DIR), BUILD_STAMP)];
        if let Some(root) = user_cache() {
            places.extend([(root.join("stores"), BUILD_STAMP), (root.join("images"), IMAGE_STAMP)]);
        }
        let mut all = Vec::new();
        for (place, ending) in places {
            // A directory without its stamp is being fetched, or was deployed to this machine as a node.
            for entry in fs::read_dir(place).into_iter().flatten().flatten() {
                let dir = entry.path();
                let stamp = dir.with_added_extension(ending);
                let used = fs::metadata(&stamp).and_then(|file| file.modified());
                all.extend(used.ok().map(|used| Self { dir, used, stamp }));
            }
        }
        all.sort_by_key(|entry| entry.used);
        all
    }

    /// Returns whether this user may delete the entry. On a shared machine, it may be root's.
    pub fn is_deletable(&self) -> bool {
        // On a full disk the test fails for another reason, and deleting is what helps.
        let is_denied = |dir: &Path| {
            tempfile::tempfile_in(dir)
                .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
        };
        !self.dir.parent().is_some_and(is_denied)
    }

    /// Deletes the entry.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub fn delete(&self) -> io::Result<()> {
        // Under its own name, a part of it would pass for the whole.
        let doomed = self.dir.with_added_extension("part");
        fs::rename(&self.dir, &doomed)?;
        fs::remove_file(&self.stamp)?;
        fs::remove_dir_all(doomed)
    }
}

/// Makes `place`, which is below [`BUILDS_DIR`], an entry with a copy of `source`, unless it exists.
pub(super) fn add_copy(source: &Path, place: &Path) -> io::Result<()> {
    fs::create_dir_all(BUILDS_DIR)?;
    let lock = File::open(BUILDS_DIR)?;
    lock.lock()?;
    if place.exists() {
        touch(place, BUILD_STAMP);
        return Ok(());
    }
    let unfinished = place.with_added_extension("part");
    let _ = fs::remove_dir_all(&unfinished);
    // As on a node, the files belong to root, and any user can read them.
    let mut copy = Command::new("cp");
    copy.args(["-RT", "--preserve=mode", "--reflink=auto", "--"]).args([source, &unfinished]);
    if !copy.output()?.status.success()
        || !Command::new("chmod").args(["-R", "a+rX,ug-s"]).arg(&unfinished).status()?.success()
    {
        return fs::remove_dir_all(&unfinished);
    }
    fs::rename(unfinished, place)?;
    fs::write(place.with_added_extension(BUILD_STAMP), format!("a copy of {}\n", source.display()))
}

/// Returns the user's own part of the cache, if they have a home.
pub(super) fn user_cache() -> Option<PathBuf> {
    let base = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    std::path::absolute(
        base.or_else(|| Some(std::env::home_dir()?.join(".cache")))?.join("deposed"),
    )
    .ok()
}

/// Notes that an entry is used now, if this user may.
pub(super) fn touch(dir: &Path, ending: &str) {
    let stamp = File::options().append(true).open(dir.with_added_extension(ending));
    let _ = stamp.and_then(|file| file.set_modified(SystemTime::now()));
}
