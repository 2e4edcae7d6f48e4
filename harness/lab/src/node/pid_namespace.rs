//! Listing a node's processes from the host, by PID namespace.

use std::collections::BTreeMap;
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

    /// Returns the inode number of `/proc/self/ns/pid` inside the namespace.
    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    /// Returns the total context switches of each process, by host pid.
    pub(crate) fn processes(&self) -> BTreeMap<u32, u64> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let within = pids.filter(|pid| {
            fs::metadata(format!("/proc/{pid}/ns/pid")).is_ok_and(|ns| ns.ino() == self.number)
        });
        within.filter_map(|pid| Some((pid, switches(pid)?))).collect()
    }
}

/// Sums the context switches of a process's threads. `None` for a zombie.
fn switches(pid: u32) -> Option<u64> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten();
    let statuses: Vec<String> =
        tasks.filter_map(|task| fs::read_to_string(task.path().join("status")).ok()).collect();
    let lives = |status: &String| !status.lines().any(|line| line.starts_with("State:\tZ"));
    statuses.iter().any(lives).then(|| {
        let lines = statuses.iter().flat_map(|status| status.lines());
        let counts = lines.filter(|line| line.contains("ctxt_switches:"));
        counts.filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).sum()
    })
}
