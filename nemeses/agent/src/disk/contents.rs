//! Whether a write has arrived in a store's data directory.
//!
//! An open or changed file does not show that: it may be a log, while the data lies elsewhere.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use memchr::memmem;
use serde::{Deserialize, Serialize};
use wildmatch::WildMatch;

use super::footprint::find_file;
use crate::member::with_store_files;
use crate::session::Session;
use crate::{AgentError, Request, Result};

/// Older files are not read. The time of a mapped file changes only once between two writebacks.
const AGE_MAX: Duration = Duration::from_secs(120);
const CHUNK_BYTES: u64 = 1 << 20;
/// The length of the longest encoding of a number.
const OVERLAP_BYTES: usize = 10;

/// Searches the files that a store has recently changed for a number, and replies with one that has it.
///
/// It is found in decimal, in binary of either byte order, and as a varint, but not if it is encrypted.
#[derive(Debug, Serialize, Deserialize)]
pub struct FindInData {
    /// The store's data directory.
    pub data: PathBuf,
    /// Patterns of log files, which do not count. `*` also matches `/`.
    pub logs: Vec<String>,
    /// The number. Only a large one is unlikely to be there by chance.
    pub number: u32,
}

impl Request for FindInData {
    type Reply = Option<PathBuf>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Self::Reply> {
        with_store_files(|| Ok(self.search())).map_err(AgentError::at("search", &self.data))
    }
}

impl FindInData {
    fn search(&self) -> Option<PathBuf> {
        let deadline = Instant::now() + Self::TIME_LIMIT / 2;
        find_file(&self.data, &|path: &Path, file: &Metadata| {
            let is_log = |log: &String| WildMatch::new(log).matches(&path.to_string_lossy());
            let is_recent =
                file.modified().is_ok_and(|at| at.elapsed().unwrap_or_default() < AGE_MAX);
            is_recent
                && !self.logs.iter().any(is_log)
                && self.is_in(path, deadline).unwrap_or(false)
        })
    }

    fn is_in(&self, path: &Path, deadline: Instant) -> io::Result<bool> {
        let encodings = encodings(self.number);
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let file = File::options().read(true).custom_flags(flags).open(path)?;
        let mut bytes = Vec::new();
        while Instant::now() < deadline && (&file).take(CHUNK_BYTES).read_to_end(&mut bytes)? > 0 {
            if encodings.iter().any(|encoding| memmem::find(&bytes, encoding).is_some()) {
                return Ok(true);
            }
            bytes.drain(..bytes.len().saturating_sub(OVERLAP_BYTES));
        }
        Ok(false)
    }
}

fn encodings(number: u32) -> [Vec<u8>; 5] {
    let zigzag = u64::from(number) * 2;
    [
        number.to_string().into(),
        number.to_le_bytes().into(),
        number.to_be_bytes().into(),
        varint(number.into()),
        varint(zigzag),
    ]
}

/// Encodes a number in unsigned LEB128, as Protocol Buffers do.
fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_number_counts_only_in_a_recent_file_that_is_no_log() {
        let data = tempfile::tempdir().unwrap();
        let path = |name| data.path().join(name);
        let request = FindInData {
            data: data.path().into(),
            logs: vec!["*/requests".into()],
            number: 900_000_123,
        };
        fs::write(path("requests"), "put 900000123").unwrap();
        fs::write(path("heartbeat"), "900000124").unwrap();
        fs::write(path("backup"), "900000123").unwrap();
        File::open(path("backup")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(request.search(), None);
        assert_eq!(varint(300), [0xac, 0x02]);
        for encoding in encodings(request.number) {
            let across_chunks = [vec![0; CHUNK_BYTES as usize - 2], encoding].concat();
            fs::write(path("wal"), across_chunks).unwrap();
            assert_eq!(request.search(), Some(path("wal")));
        }
    }
}
