//! Finding log files and reading parts of them.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;

use serde::{Deserialize, Serialize};

/// The bytes that the reads of one round share. Escaped, they still fit into one line of a reply.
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

/// Any bytes. They are serialized as Latin-1 text, in which a log stays nearly its own size.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(into = "String", from = "String")]
pub struct Bytes(pub Vec<u8>);

impl From<Bytes> for String {
    fn from(bytes: Bytes) -> Self {
        bytes.0.into_iter().map(char::from).collect()
    }
}

impl From<String> for Bytes {
    fn from(text: String) -> Self {
        Self(text.chars().map(|c| c as u8).collect())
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
            let (mut file, mut bytes) = (File::open(path).ok()?, Vec::new());
            file.seek(SeekFrom::Start(*offset)).ok()?;
            file.take(READ_BYTES_MIN.max(left / 2)).read_to_end(&mut bytes).ok()?;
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

/// Expands a pattern as the shell does, which the service's control script uses for the same ones.
#[expect(unsafe_code, reason = "glob(3) has no wrapper")]
fn glob(pattern: &str) -> Vec<String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_survive_json() {
        let bytes = Vec::from_iter(0..=255);
        let json = serde_json::to_string(&Bytes(bytes.clone())).unwrap();
        assert_eq!(serde_json::from_str::<Bytes>(&json).unwrap().0, bytes);
    }
}
