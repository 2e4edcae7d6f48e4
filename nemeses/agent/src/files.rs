//! Requests that read and write the node's files.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::member::with_store_files;
use crate::session::Session;
use crate::sys::account::Owner;
use crate::sys::files::{self, parent_of};
use crate::{AgentError, Bytes, Request, Result};

/// Changes one file. Each change can be repeated.
#[derive(Debug, Serialize, Deserialize)]
pub struct ChangeFile {
    /// The file.
    pub path: PathBuf,
    /// The change.
    pub change: FileChange,
}

/// A change of a file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileChange {
    /// Writes the request's input, creating the file for root alone, and its directories.
    WritePart {
        /// The position of the first byte.
        offset: u64,
    },
    /// Durably replaces the file with another one that has been written in parts.
    ReplaceWith {
        /// The other file, in the same directory.
        parts: PathBuf,
        /// The length that it must have, in bytes.
        length: u64,
        /// The permission bits.
        mode: u32,
    },
    /// Gives the file to this user and their login group, without following a link.
    SetOwner(String),
    /// Creates the file, empty, and its directories.
    Create,
    /// Removes the file, if it exists.
    Remove,
    /// Syncs the file system that holds the file, if that exists. For a member, the path is that in its container.
    SyncFileSystem,
}

impl Request for ChangeFile {
    type Reply = ();
    /// This allows for a part of 1 MiB on a link of 20 kB/s.
    const TIME_LIMIT: Duration = Duration::from_secs(60);

    fn execute(self, _: &Session, input: Vec<u8>) -> Result<()> {
        let path = &self.path;
        match self.change {
            FileChange::WritePart { offset } => {
                write_part(path, offset, &input).map_err(AgentError::at("write", path))
            }
            FileChange::ReplaceWith { parts, length, mode } => {
                replace(path, &parts, length, mode).map_err(AgentError::at("write", path))
            }
            FileChange::SetOwner(user) => {
                let Owner { uid, gid } = Owner::of_user(&user)?;
                lchown(path, Some(uid), Some(gid)).map_err(AgentError::at("set the owner of", path))
            }
            FileChange::Create => write_part(path, 0, &[]).map_err(AgentError::at("create", path)),
            FileChange::Remove => files::remove(path),
            FileChange::SyncFileSystem => with_store_files(|| Ok(files::sync_file_system(path)))
                .map_err(AgentError::at("sync", path))?,
        }
    }
}

fn write_part(path: &Path, offset: u64, bytes: &[u8]) -> io::Result<()> {
    fs::create_dir_all(parent_of(path))?;
    let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    file.write_all_at(bytes, offset)
}

fn replace(path: &Path, parts: &Path, length: u64, mode: u32) -> io::Result<()> {
    // If the request is repeated, the file has already been renamed.
    let complete = if parts.exists() { parts } else { path };
    if fs::metadata(complete)?.len() != length {
        return Err(io::Error::other("the file is incomplete"));
    }
    fs::set_permissions(complete, Permissions::from_mode(mode))?;
    File::open(complete)?.sync_all()?;
    fs::rename(complete, path)?;
    File::open(parent_of(path))?.sync_all()
}

/// Reads a part of a file.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadFile {
    /// The file.
    pub path: PathBuf,
    /// The position of the first byte, or `None` for the end of the file.
    pub offset: Option<u64>,
    /// The most bytes to return.
    pub length: u64,
}

impl ReadFile {
    pub(crate) fn read(&self) -> Result<Vec<u8>> {
        let read = || {
            let mut file = File::open(&self.path)?;
            let last_part = file.metadata()?.len().saturating_sub(self.length);
            file.seek(SeekFrom::Start(self.offset.unwrap_or(last_part)))?;
            let mut bytes = Vec::new();
            file.take(self.length).read_to_end(&mut bytes).map(|_| bytes)
        };
        read().map_err(AgentError::at("read", &self.path))
    }
}

impl Request for ReadFile {
    type Reply = Bytes;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Bytes> {
        self.read().map(Bytes)
    }
}

/// Looks at what a path leads to.
#[derive(Debug, Serialize, Deserialize)]
pub struct InspectPath {
    /// The path.
    pub path: PathBuf,
}

/// The reply to [`InspectPath`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PathKind {
    /// Nothing.
    Absent,
    /// A regular file.
    File {
        /// Its length in bytes.
        length: u64,
    },
    /// A directory.
    Directory {
        /// The number of its entries.
        entries: usize,
    },
    /// A device, a socket or a FIFO.
    Special,
}

impl Request for InspectPath {
    type Reply = PathKind;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<PathKind> {
        Ok(match fs::metadata(&self.path) {
            Err(_) => PathKind::Absent,
            Ok(found) if found.is_file() => PathKind::File { length: found.len() },
            Ok(found) if found.is_dir() => {
                let entries =
                    fs::read_dir(&self.path).map_err(AgentError::at("list", &self.path))?;
                PathKind::Directory { entries: entries.count() }
            }
            Ok(_) => PathKind::Special,
        })
    }
}

/// Tries to write and sync a small file in a directory, and removes it. The reply is whether that worked.
#[derive(Debug, Serialize, Deserialize)]
pub struct TryWrite {
    /// The directory.
    pub directory: PathBuf,
}

impl Request for TryWrite {
    type Reply = bool;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<bool> {
        let path = self.directory.join(".deposed-write");
        let write =
            |mut file: File| file.write_all(&vec![0; 256 << 10]).and_then(|()| file.sync_all());
        let written = File::create_new(&path).and_then(write);
        files::remove(&path).map(|()| written.is_ok())
    }
}
