//! Whether a store uses the directories that a disk fault acts on.
//!
//! A store that was never told where `data` is keeps its files in its package's default directory.
//! Disk faults then work perfectly and test nothing.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::member::with_store_files;
use crate::sys::procfs;
use crate::{Observation, Process};

/// The unit of [`Process::start_ticks`].
const TICK: Duration = Duration::from_millis(10);
/// The time after a restart in which a store is taken to be starting.
const START_UP: Duration = Duration::from_secs(2);

/// A search for a file of the store: one that it has open, or that has changed while it was serving.
/// A configuration file that was only read is neither, nor is a pid file that was written at the start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footprint {
    /// All processes of the store.
    pub processes: Vec<Process>,
    /// The store's data directory.
    pub data: PathBuf,
    /// More directories to search, as far as they are on the file system of `data`.
    pub others: Vec<PathBuf>,
    /// The time since the clients began, if there are any.
    pub load_time: Option<Duration>,
}

impl Footprint {
    /// Returns the time from which a change of a file is due to the clients.
    fn serving_since(&self) -> Option<SystemTime> {
        let started = start_time(&self.processes)?;
        let Some(load_time) = self.load_time else { return Some(started) };
        let load_began = SystemTime::now().checked_sub(load_time)?;
        Some(if started < load_began { load_began } else { started + START_UP })
    }

    /// Searches the directories. The observation holds if the store has a file there.
    pub(crate) fn observe(&self) -> Observation {
        let open: BTreeSet<_> = descriptors(&self.processes)
            .filter_map(|link| fs::metadata(link).ok())
            .map(|file| (file.dev(), file.ino()))
            .collect();
        let started = self.serving_since();
        let is_used = |_: &Path, file: &Metadata| {
            open.contains(&(file.dev(), file.ino()))
                || file.modified().ok().zip(started).is_some_and(|(at, started)| at > started)
        };
        let device = |dir: &Path| fs::metadata(dir).map(|found| found.dev()).ok();
        let others = self.others.iter().filter(|dir| device(dir) == device(&self.data));
        let mut directories = [&self.data].into_iter().chain(others);
        let found =
            match with_store_files(|| Ok(directories.find_map(|dir| find_file(dir, &is_used)))) {
                Ok(found) => found,
                Err(error) => {
                    return Observation::new(false, format!("search the store's files: {error}"));
                }
            };
        let written = descriptors(&self.processes).find(|link| is_written(link));
        let summary = match (&found, written.and_then(|link| fs::read_link(link).ok())) {
            (Some(file), _) => format!("the store uses {}", file.display()),
            (None, elsewhere) => format!(
                "the store has no file in {}{}; make it keep its data in the service's `data` directory",
                self.data.display(),
                elsewhere
                    .map_or(String::new(), |file| format!(", but writes to {}", file.display()))
            ),
        };
        Observation::new(found.is_some(), summary)
    }
}

/// Iterates over the links in `/proc/PID/fd`, except the standard streams.
pub(super) fn descriptors(processes: &[Process]) -> impl Iterator<Item = PathBuf> {
    let links = processes.iter().flat_map(|process| procfs::descriptors(process.pid));
    links.filter(|link| !["0", "1", "2"].iter().any(|stream| link.ends_with(stream)))
}

/// Returns whether a link in `/proc` leads to a regular file that is open for writing.
pub(super) fn is_written(link: &Path) -> bool {
    // The permissions of the link are the mode in which the file was opened.
    fs::symlink_metadata(link).is_ok_and(|link| link.mode() & libc::S_IWUSR != 0)
        && fs::metadata(link).is_ok_and(|file| file.is_file() && file.nlink() > 0)
}

/// Returns when the oldest process started, rounded up.
pub(super) fn start_time(processes: &[Process]) -> Option<SystemTime> {
    let ticks = processes.iter().map(|process| process.start_ticks).min()?;
    let uptime = crate::lease::uptime().ok()?;
    SystemTime::now().checked_sub(uptime.saturating_sub(TICK.mul_f64((ticks + 1) as f64)))
}

/// Finds a regular file below `dir` that is not deposed's. Files may vanish during the search.
pub(super) fn find_file(dir: &Path, wanted: &impl Fn(&Path, &Metadata) -> bool) -> Option<PathBuf> {
    let entries = fs::read_dir(dir).ok()?.flatten();
    entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".deposed")).find_map(
        |entry| match entry.metadata().ok()? {
            found if found.is_dir() => find_file(&entry.path(), wanted),
            found => (found.is_file() && wanted(&entry.path(), &found)).then(|| entry.path()),
        },
    )
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn only_open_or_changed_files_belong_to_the_store() {
        let data = tempfile::tempdir().unwrap();
        let footprint = Footprint {
            processes: Vec::from_iter(Process::of(std::process::id())),
            data: data.path().into(),
            others: Vec::new(),
            load_time: None,
        };
        fs::create_dir(data.path().join("sub")).unwrap();
        let create = |name: &str, modified| {
            let file = File::create(data.path().join(name)).unwrap();
            file.set_modified(modified).unwrap();
            file
        };
        let before = SystemTime::UNIX_EPOCH;
        let after = SystemTime::now() + TICK * 2;
        drop((create("config", before), create(".deposed-write-test", after)));
        assert!(!footprint.observe().holds);
        let open = create("sub/wal", before);
        assert!(footprint.observe().summary.ends_with("sub/wal"));
        drop(open);
        assert!(!footprint.observe().holds);
        drop(create("pid", SystemTime::now() + TICK * 2));
        std::thread::sleep(TICK * 3);
        let under_load = Footprint { load_time: Some(Duration::ZERO), ..footprint.clone() };
        assert!(!under_load.observe().holds);
        fs::remove_file(data.path().join("pid")).unwrap();
        drop(create("snapshot", after));
        assert!(footprint.observe().summary.ends_with("snapshot"));
    }
}
