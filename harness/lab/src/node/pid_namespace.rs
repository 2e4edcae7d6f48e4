//! Listing a node's processes from the host, by PID namespace.

use std::fs::File;
use std::os::unix::fs::MetadataExt;

use deposed_agent::procfs::{self, Stat};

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
        let is_within = |pid: &u32| procfs::namespace(*pid, "pid") == Some(self.number);
        let has_live_thread = |pid: &u32| Stat::of_threads(*pid).any(|thread| !thread.is_zombie());
        procfs::pids().filter(is_within).filter(has_live_thread).collect()
    }
}
