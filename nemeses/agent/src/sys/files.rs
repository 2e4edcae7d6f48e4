//! File operations that all parts of the agent share.

use std::ffi::{CStr, CString};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use crate::{AgentError, Result};

/// Replaces a file atomically and durably, creating its parent directories.
pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let dir = path.parent().unwrap_or(Path::new("/"));
    fs::create_dir_all(dir)?;
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".part");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(value)?)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(dir)?.sync_all()
}

/// Reads a JSON file. Returns `None` if it is missing or malformed.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Removes a file if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    fs::remove_file(path).or_else(ignore_absence).map_err(AgentError::at("remove", path))
}

/// Like [`write_json`], with an error that names the file.
pub(crate) fn save(path: &Path, value: &impl Serialize) -> Result<()> {
    write_json(path, value).map_err(AgentError::at("write", path))
}

/// Removes a directory with its contents, if it exists.
pub(crate) fn remove_tree(path: &Path) -> Result<()> {
    fs::remove_dir_all(path).or_else(ignore_absence).map_err(AgentError::at("remove", path))
}

pub(crate) fn parent_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("/"))
}

/// Lists a directory in the order of the names. One that cannot be listed has no entries.
pub(crate) fn entries(directory: &Path) -> Vec<PathBuf> {
    let found = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(found.map(|entry| entry.path()));
    paths.sort();
    paths
}

/// Calls `visit` for `path` and everything below it, parents first, without following links. What is
/// removed meanwhile is passed over.
pub(crate) fn walk(
    path: &Path,
    visit: &mut dyn FnMut(&Path, &fs::Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let mut descend = || {
        let found = fs::symlink_metadata(path)?;
        visit(path, &found)?;
        if found.is_dir() {
            for entry in fs::read_dir(path)? {
                walk(&entry?.path(), visit)?;
            }
        }
        Ok(())
    };
    descend().or_else(ignore_absence)
}

pub(crate) fn sync(path: &Path) -> Result<()> {
    File::open(path).and_then(|file| file.sync_all()).map_err(AgentError::at("sync", path))
}

/// Syncs the files and directories at and below `path`.
pub(crate) fn sync_tree(path: &Path) -> Result<()> {
    let mut sync_one = |path: &Path, found: &fs::Metadata| match found.is_file() || found.is_dir() {
        true => File::open(path)?.sync_all(),
        false => Ok(()),
    };
    walk(path, &mut sync_one).map_err(AgentError::at("sync", path))
}

pub(crate) fn sync_file_system(path: &Path) -> Result<()> {
    let synced = match File::open(path) {
        // A service that has not started yet has written nothing.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        opened => opened.and_then(|file| Ok(nix::unistd::syncfs(file)?)),
    };
    synced.map_err(AgentError::at("sync", path))
}

/// Returns the SHA-256 of all that `reader` has, in hexadecimal.
///
/// # Errors
/// If it cannot be read.
pub fn sha256(mut reader: impl Read) -> io::Result<String> {
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        match reader.read(&mut buffer)? {
            0 => return Ok(hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect()),
            count => hasher.update(&buffer[..count]),
        }
    }
}

/// An exclusive lock on a file, which ends when this is dropped.
pub(crate) type Lock = Flock<File>;

/// Waits for the lock on a file, which is created with its directories.
pub(crate) fn lock(path: &Path) -> Result<Lock> {
    let open = || {
        fs::create_dir_all(parent_of(path))?;
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| io::Error::from(errno))
    };
    open().map_err(AgentError::at("lock", path))
}

/// Expands a pattern as the shell does.
#[expect(unsafe_code, reason = "glob(3) has no wrapper")]
pub(crate) fn glob(pattern: &str) -> Vec<String> {
    let Ok(pattern) = CString::new(pattern) else { return Vec::new() };
    // SAFETY: a zeroed `glob_t` is an empty list. `glob` leaves `gl_pathc` valid strings in it, which
    // are copied before `globfree`.
    unsafe {
        let mut found: libc::glob_t = std::mem::zeroed();
        libc::glob(pattern.as_ptr(), 0, None, &raw mut found);
        let paths = (0..found.gl_pathc).map(|index| CStr::from_ptr(*found.gl_pathv.add(index)));
        let paths = paths.map(|path| path.to_string_lossy().into_owned()).collect();
        libc::globfree(&raw mut found);
        paths
    }
}

/// Lists the directories in a directory.
pub(crate) fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    let found = fs::read_dir(directory).into_iter().flatten().flatten();
    found
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

/// Turns the error for a file that does not exist into a success.
pub(crate) fn ignore_absence(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
