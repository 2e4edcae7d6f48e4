//! The builds and image layers that are copied to a node once, and then serve all its runs.
//!
//! They lie in [`BUILDS_DIR`]. A file `NAME.deployed` says that deposed has put `NAME` there, and its
//! time is that of the last use. Other entries, such as those that a lab sees of its host, are only read.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::session::Session;
use crate::sys::files::{self, sha256};
use crate::{AgentError, Request, Result, StateDir};

/// The place of builds on nodes.
pub const BUILDS_DIR: &str = "/opt/deposed/stores";
/// The time without use after which a build is deleted.
const UNUSED_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// The time limit for reading or unpacking a build, which may have gigabytes.
const TIME_LIMIT: Duration = Duration::from_secs(300);
const STAMP: &str = "deployed";

/// Returns the checksum of a directory: the SHA-256 of a sorted list, which has the SHA-256 of each
/// regular file and the target of each link.
///
/// # Errors
/// If a file cannot be read.
pub fn checksum(dir: &Path) -> io::Result<String> {
    summarize(dir, |path, _| sha256(File::open(path)?))
}

/// Returns a value that changes when a file below `dir` does, without reading any.
fn fingerprint(dir: &Path) -> io::Result<String> {
    summarize(dir, |_, file| Ok(format!("{} {} {}", file.len(), file.ctime(), file.ctime_nsec())))
}

fn summarize(
    dir: &Path,
    describe: impl Fn(&Path, &fs::Metadata) -> io::Result<String>,
) -> io::Result<String> {
    let dir = dir.canonicalize()?;
    let mut lines = Vec::new();
    files::walk(&dir, &mut |path, found| {
        let name = path.strip_prefix(&dir).unwrap_or(path).display();
        if found.is_file() {
            lines.push(format!("{}  ./{name}\n", describe(path, found)?));
        } else if found.is_symlink() {
            lines.push(format!("./{name} {}\n", fs::read_link(path)?.display()));
        }
        Ok(())
    })?;
    lines.sort();
    sha256(lines.concat().as_bytes())
}

/// Returns whether `dir` has a checksum. The files are read only if they have changed since the last time.
fn has_checksum(state: &StateDir, dir: &Path, expected: &str) -> bool {
    let Ok(fingerprint) = fingerprint(dir) else { return false };
    let verified = state.volatile().join("builds").join(expected);
    if files::read_json(&verified) == Some((dir.to_owned(), fingerprint.clone())) {
        return true;
    }
    let is_intact = checksum(dir).is_ok_and(|found| found == expected);
    if is_intact {
        let _ = files::save(&verified, &(dir, fingerprint));
    }
    is_intact
}

fn stamp_of(path: &Path) -> PathBuf {
    path.with_added_extension(STAMP)
}

/// Records that an entry is deposed's own, and is used now.
fn stamp(path: &Path) -> Result<()> {
    files::save(&stamp_of(path), &())
}

fn note_use(path: &Path) -> Result<()> {
    if stamp_of(path).exists() { stamp(path) } else { Ok(()) }
}

/// Deletes the entries that deposed has put on the node, and that no run has used for a week.
pub(crate) fn remove_unused() -> Result<()> {
    for stamp in files::entries(BUILDS_DIR.as_ref()) {
        let used = fs::metadata(&stamp).and_then(|file| file.modified());
        let is_old = used.is_ok_and(|used| used.elapsed().is_ok_and(|age| age > UNUSED_MAX));
        if is_old && stamp.extension().is_some_and(|extension| extension == STAMP) {
            files::remove_tree(&stamp.with_extension(""))?;
            files::remove(&stamp)?;
        }
    }
    Ok(())
}

/// Asks whether the node has a build.
#[derive(Debug, Serialize, Deserialize)]
pub struct FindBuild {
    /// Its directory.
    pub dir: PathBuf,
    /// Its [`checksum`].
    pub sha256: String,
}

impl Request for FindBuild {
    type Reply = bool;
    const TIME_LIMIT: Duration = TIME_LIMIT;

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<bool> {
        note_use(&self.dir)?;
        Ok(has_checksum(session.state(), &self.dir, &self.sha256))
    }
}

/// Unpacks a build from an archive that has been uploaded, and deletes the archive.
#[derive(Debug, Serialize, Deserialize)]
pub struct InstallBuild {
    /// The build.
    pub build: FindBuild,
    /// The tar archive.
    pub archive: PathBuf,
}

impl Request for InstallBuild {
    type Reply = ();
    const TIME_LIMIT: Duration = TIME_LIMIT;

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        let installed = self.install(session.state());
        files::remove(&self.archive).and(installed)
    }
}

impl InstallBuild {
    fn install(&self, state: &StateDir) -> Result<()> {
        let FindBuild { dir, sha256 } = &self.build;
        // Nodes that share a machine install the same build at once.
        let _lock = files::lock(&state.volatile().join("builds.lock"))?;
        if has_checksum(state, dir, sha256) {
            return Ok(());
        }
        let refuse = |reason| Err(AgentError::at("install the build in", dir)(reason));
        if dir.exists() && !stamp_of(dir).exists() {
            return refuse("it holds other files, which deposed has not put there");
        }
        stamp(dir)?;
        files::remove_tree(dir)?;
        unpack(&self.archive, dir).map_err(AgentError::at("unpack", &self.archive))?;
        files::sync_file_system(dir)?;
        if !has_checksum(state, dir, sha256) {
            return refuse("its contents differ from the checksum in the plan");
        }
        Ok(())
    }
}

/// Unpacks an archive so that every user can read it, and can run what anybody can.
fn unpack(archive: &Path, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    tar::Archive::new(File::open(archive)?).unpack(dir)?;
    files::walk(dir, &mut |path, found| {
        if found.is_symlink() {
            return Ok(());
        }
        let is_executable = found.is_dir() || found.mode() & 0o111 != 0;
        let added = if is_executable { 0o555 } else { 0o444 };
        fs::set_permissions(path, Permissions::from_mode(found.mode() & 0o777 | added))
    })
}

/// Asks whether the node has a layer of an image. If not, the controller uploads it.
#[derive(Debug, Serialize, Deserialize)]
pub struct FindLayer {
    /// Its file, in a directory below [`BUILDS_DIR`] that has the layers of one image.
    pub file: PathBuf,
}

impl Request for FindLayer {
    type Reply = bool;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<bool> {
        let dir = files::parent_of(&self.file);
        if dir.exists() { note_use(dir) } else { stamp(dir) }?;
        Ok(self.file.is_file())
    }
}
