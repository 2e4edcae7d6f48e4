//! The unsynced data of a file system at a power cut: saving a part of it, and naming what was lost.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use fastrand::Rng;

/// The unit in which ranges are written back, in bytes. The kernel rounds up to its own.
const PAGE: u64 = 4096;
/// The number of files that a summary names.
const NAMED_MAX: usize = 5;

/// The regular files below a directory, except deposed's own, by their relative paths.
pub(super) struct Inventory(BTreeMap<PathBuf, fs::Metadata>);

impl Inventory {
    /// Lists what it can. After a shutdown, ext4 still answers from memory, and XFS does not.
    pub(super) fn of(root: &Path) -> Self {
        let mut files = BTreeMap::new();
        let mut pending = vec![PathBuf::new()];
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(root.join(&dir)).into_iter().flatten().flatten() {
                let name = entry.file_name();
                match entry.metadata() {
                    _ if name.as_encoded_bytes().starts_with(b".deposed") => {}
                    Ok(found) if found.is_dir() => pending.push(dir.join(name)),
                    Ok(found) if found.is_file() => drop(files.insert(dir.join(name), found)),
                    _ => {}
                }
            }
        }
        Self(files)
    }

    /// Describes the files that are gone or shorter in `later`, as in `wal lost 80 of 900 bytes`,
    /// with their ages at the time of the `cut`. A change that was lost inside a file does not show.
    pub(super) fn losses(&self, later: &Self, cut: SystemTime) -> Vec<String> {
        let describe = |(path, before): (&PathBuf, &fs::Metadata)| {
            let name = path.display();
            let length = before.len();
            let (loss, survivor) = match later.0.get(path) {
                None => (format!("{name} ({length} bytes) is gone"), None),
                Some(after) if after.ino() != before.ino() => {
                    (format!("{name} is the file that it had replaced"), None)
                }
                Some(after) if after.len() < length => {
                    let loss = format!("{name} lost {} of {length} bytes", length - after.len());
                    (loss, Some(after).filter(|after| after.len() > 0))
                }
                Some(_) => return None,
            };
            Some(loss + &ages(before, survivor, cut).unwrap_or_default())
        };
        self.0.iter().filter_map(describe).collect()
    }

    /// Writes back the first dirty pages of each file below `root`, from none of them to all. The
    /// kernel may do the same at any time, so no correct store can mind. Returns the number of files
    /// of which some were written.
    pub(super) fn write_back_some(&self, root: &Path, rng: &mut Rng) -> io::Result<usize> {
        let mut count = 0;
        for (path, found) in &self.0 {
            // A process that is dying may still remove a file.
            let Ok(file) = File::open(root.join(path)) else { continue };
            let pages = found.len().div_ceil(PAGE);
            let wanted = rng.u64(0..=dirty_pages(&file, pages));
            if wanted > 0 {
                write_back(&file, shortest_prefix(pages, |end| dirty_pages(&file, end) >= wanted))?;
                count += 1;
            }
        }
        Ok(count)
    }
}

/// Says in parentheses how long lost data had been unsynced, given the part of its file that
/// survived, if any. `None` if a time is unknown or the clock was set back.
///
/// The kernel does not tell when a page became dirty, so this gives only what timestamps prove. A
/// sync after an append also saves the modification time. So no append after the time that survived
/// was synced, although older ones may have been lost too.
fn ages(before: &fs::Metadata, survivor: Option<&fs::Metadata>, cut: SystemTime) -> Option<String> {
    let age =
        |time: io::Result<SystemTime>| Some(cut.duration_since(time.ok()?).ok()?.as_secs_f64());
    let written = format!("last written {:.2} s before the cut", age(before.modified())?);
    let unsynced = match survivor {
        Some(after) => age(after.modified())
            .map(|age| format!(" ({written}, no append was synced for at least {age:.2} s)")),
        None => age(before.created()).map(|age| format!(" (created {age:.2} s and {written})")),
    };
    unsynced.or(Some(format!(" ({written})")))
}

/// Joins the first of some [losses](Inventory::losses) into a clause that begins with a comma. It says what it
/// leaves out, since a reader would take a preallocated log that is not named for intact.
pub(super) fn summarize(losses: &[String]) -> String {
    let mut named: String = losses.iter().take(NAMED_MAX).flat_map(|loss| [", ", loss]).collect();
    if losses.len() > NAMED_MAX {
        named += &format!(", and {} more lost data", losses.len() - NAMED_MAX);
    }
    named + "; what was lost inside a file of unchanged length is not listed"
}

/// Returns the least number up to `most` that is enough, or `most`.
fn shortest_prefix(most: u64, is_enough: impl Fn(u64) -> bool) -> u64 {
    let mut too_short = 0;
    let mut enough = most;
    while enough - too_short > 1 {
        let middle = too_short.midpoint(enough);
        if is_enough(middle) { enough = middle } else { too_short = middle }
    }
    enough
}

/// Counts the dirty ones among the first `pages` of a file. Before Linux 6.5 all count as dirty.
fn dirty_pages(file: &File, pages: u64) -> u64 {
    /// The number of cachestat(2), which the `libc` crate lacks.
    const SYS_CACHESTAT: libc::c_long = 451;
    let range = [0, pages * PAGE];
    let mut counts = [0_u64; 5];
    #[expect(unsafe_code, reason = "no library wraps cachestat")]
    // SAFETY: the kernel reads two numbers and writes five, which all outlive the call.
    let result = unsafe {
        libc::syscall(SYS_CACHESTAT, file.as_raw_fd(), range.as_ptr(), counts.as_mut_ptr(), 0)
    };
    let [_cached, dirty, ..] = counts;
    if result == 0 { dirty } else { pages }
}

/// Writes back the first `pages` of a file, without its metadata.
fn write_back(file: &File, pages: u64) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    #[expect(unsafe_code, reason = "no library that the agent uses wraps sync_file_range")]
    // SAFETY: the call takes four numbers and touches no memory.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, (pages * PAGE) as _, flags) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_are_gone_shorter_or_older_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        fs::create_dir(path("sub")).unwrap();
        for name in ["gone", "kept", "replaced", "sub/cut", ".deposed-canary", ".deposed-old"] {
            fs::write(path(name), "12345").unwrap();
        }
        let before = Inventory::of(dir.path());
        fs::write(path("sub/cut"), "12").unwrap();
        fs::rename(path(".deposed-old"), path("replaced")).unwrap();
        fs::remove_file(path("gone")).unwrap();
        // No file is older than this cut, so none has an age.
        assert_eq!(
            summarize(&before.losses(&Inventory::of(dir.path()), SystemTime::UNIX_EPOCH)),
            ", gone (5 bytes) is gone, replaced is the file that it had replaced, sub/cut lost 3 of 5 bytes; \
             what was lost inside a file of unchanged length is not listed"
        );
    }

    #[test]
    fn a_loss_is_dated_by_the_last_write_and_by_the_time_that_survived() {
        let dir = tempfile::tempdir().unwrap();
        let at = |seconds| SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
        let [before, after] = [("12345", 9), ("12", 6)].map(|(text, seconds)| {
            fs::write(dir.path().join("wal"), text).unwrap();
            File::open(dir.path().join("wal")).unwrap().set_modified(at(seconds)).unwrap();
            Inventory::of(dir.path())
        });
        assert_eq!(
            before.losses(&after, at(10)),
            [
                "wal lost 3 of 5 bytes (last written 1.00 s before the cut, no append was synced for \
              at least 4.00 s)"
            ]
        );
    }
}
