//! Listing a node's processes from the host, by PID namespace.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;

use crate::error::LabError;

/// An open PID namespace. Holding it open prevents reuse of its inode number.
#[derive(Debug)]
pub(crate) struct PidNamespace {
    _namespace: File,
    number: u64,
}

impl PidNamespace {
    /// Opens the namespace of a running process.
    pub(crate) fn of(pid: i32) -> Result<PidNamespace, LabError> {
        let path = format!("/proc/{pid}/ns/pid");
        let failed = |error| LabError::path("open", &path, error);
        let namespace = File::open(&path).map_err(failed)?;
        let number = namespace.metadata().map_err(failed)?.ino();
        Ok(PidNamespace { _namespace: namespace, number })
    }

    /// Returns the host pids of the live processes.
    pub(crate) fn processes(&self) -> Vec<u32> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let within = pids.filter(|pid| {
            fs::metadata(format!("/proc/{pid}/ns/pid")).is_ok_and(|ns| ns.ino() == self.number)
        });
        within.filter(|&pid| has_live_thread(pid)).collect()
    }
}

/// Returns false for a zombie.
fn has_live_thread(pid: u32) -> bool {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut statuses = tasks.filter_map(|task| fs::read_to_string(task.path().join("status")).ok());
    statuses.any(|status| !status.lines().any(|line| line.starts_with("State:\tZ")))
}
