//! JSON files that survive a crash, a power loss and a full disk.
//!
//! A failed write ends the process, whose memory is then ahead of its files.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// An append-only JSON Lines file.
#[derive(Debug)]
pub(crate) struct Journal {
    path: PathBuf,
    file: File,
}

impl Journal {
    /// Opens a journal and returns its entries, truncating a torn last line.
    pub(crate) fn open<T: DeserializeOwned>(path: PathBuf) -> io::Result<(Self, Vec<T>)> {
        let text = if path.exists() { std::fs::read_to_string(&path)? } else { String::new() };
        // A file can grow before its data is written, which a power loss turns into zeros.
        let text = text.split('\0').next().unwrap_or_default();
        let whole = &text[..text.rfind('\n').map_or(0, |at| at + 1)];
        let items = whole.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        let file = OpenOptions::new().create(true).append(true).open(&path)?;
        file.set_len(whole.len() as u64)?;
        file.sync_all()?;
        sync_directory_of(&path)?;
        Ok((Self { path, file }, items))
    }

    /// Adds lines in one write, and syncs them.
    pub(crate) fn append<T: Serialize>(&mut self, items: &[T]) {
        or_exit(&self.path, || {
            let length = self.file.metadata()?.len();
            let written = self.file.write_all(&lines(items)?).and_then(|()| self.file.sync_data());
            // deposed reads these files too, so no part of a line may stay behind.
            written.or_else(|error| self.file.set_len(length).and(Err(error)))
        });
    }

    /// Replaces all lines atomically.
    pub(crate) fn replace<T: Serialize>(&mut self, items: &[T]) {
        self.file = or_exit(&self.path, || {
            write_atomically(&self.path, &lines(items)?)?;
            OpenOptions::new().append(true).open(&self.path)
        });
    }
}

#[expect(clippy::print_stderr, reason = "the log of a service is its standard error")]
fn or_exit<T>(path: &Path, write: impl FnOnce() -> io::Result<T>) -> T {
    write().unwrap_or_else(|error| {
        eprintln!("standbyd: write to {}: {error}", path.display());
        std::process::exit(1)
    })
}

fn lines<T: Serialize>(items: &[T]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for item in items {
        serde_json::to_writer(&mut bytes, item)?;
        bytes.push(b'\n');
    }
    Ok(bytes)
}

/// Reads one small value, if it was ever written.
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes one small value atomically.
pub(crate) fn store<T: Serialize>(path: &Path, value: &T) {
    or_exit(path, || write_atomically(path, &serde_json::to_vec(value)?));
}

fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    sync_directory_of(path)
}

fn sync_directory_of(file: &Path) -> io::Result<()> {
    File::open(file.parent().unwrap_or(file))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_line_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log.jsonl");
        std::fs::write(&path, "1\n2\n3\0\0\n").unwrap();
        let (mut journal, items) = Journal::open::<u32>(path.clone()).unwrap();
        assert_eq!(items, [1, 2]);
        journal.append(&[4]);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "1\n2\n4\n");
        journal.replace(&[7]);
        journal.append(&[8]);
        assert_eq!(Journal::open::<u32>(path).unwrap().1, [7, 8]);
    }
}
