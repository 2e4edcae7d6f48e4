//! Finding log files and reading parts of them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;

use serde::{Deserialize, Serialize};

use crate::files::ReadFile;
use crate::session::Session;
use crate::sys::files::glob;
use crate::{Bytes, Request, Result};

/// The bytes that the reads of one round share. Other replies wait behind them.
const ROUND_BYTES: u64 = 512 << 10;
/// The bytes that a read may return however little of that is left.
const READ_BYTES_MIN: u64 = 2 << 10;

/// A request to look at files. Only regular files count, and links are followed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FileQuery {
    /// Shell patterns, whose files are listed and stamped.
    pub patterns: Vec<String>,
    /// Further files to stamp.
    pub paths: Vec<String>,
    /// Directories whose files are stamped.
    pub directories: Vec<String>,
    /// The reads, which follow the stamps. `None` keeps a place in the reply.
    pub reads: Vec<Option<FileRead>>,
}

/// A request for the next part of a file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FileRead {
    /// The file.
    pub path: String,
    /// The position of the first byte.
    pub offset: u64,
    /// The stamp with which the file need not be read.
    pub unless: Option<Stamp>,
}

/// The state of a file, which changes whenever its contents do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The inode number.
    pub inode: u64,
    /// The length in bytes.
    pub size: u64,
    /// The time of the last change, in seconds and nanoseconds.
    pub modified: (i64, i64),
}

/// The answer to a [`FileQuery`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FileReport {
    /// The files that match a pattern.
    pub matches: Vec<String>,
    /// The stamps by path.
    pub stamps: BTreeMap<String, Stamp>,
    /// For each read its bytes, which may end before the file does. `None` if it was skipped or failed.
    pub chunks: Vec<Option<Bytes>>,
}

impl Request for FileQuery {
    type Reply = FileReport;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<FileReport> {
        Ok(self.answer())
    }
}

impl FileQuery {
    /// Looks at the files of this machine.
    pub fn answer(&self) -> FileReport {
        let mut matches = Vec::from_iter(self.patterns.iter().flat_map(|pattern| glob(pattern)));
        let entries = self.directories.iter().flat_map(fs::read_dir).flatten().flatten();
        let entries = entries.filter_map(|entry| entry.path().into_os_string().into_string().ok());
        let paths = matches.iter().chain(&self.paths).cloned().chain(entries);
        let stamps =
            BTreeMap::from_iter(paths.filter_map(|path| Some((path.clone(), stamp(&path)?))));
        matches.retain(|path| stamps.contains_key(path));
        let mut left = ROUND_BYTES;
        let chunks = self.reads.iter().map(|read| {
            let FileRead { path, offset, unless } = read.as_ref()?;
            stamps.get(path).filter(|stamp| Some(**stamp) != *unless)?;
            let length = READ_BYTES_MIN.max(left / 2);
            let bytes =
                ReadFile { path: path.into(), offset: Some(*offset), length }.read().ok()?;
            left = left.saturating_sub(bytes.len() as u64);
            Some(Bytes(bytes))
        });
        FileReport { matches, chunks: chunks.collect(), stamps }
    }
}

fn stamp(path: &str) -> Option<Stamp> {
    let file = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    Some(Stamp { inode: file.ino(), size: file.len(), modified: (file.mtime(), file.mtime_nsec()) })
}
