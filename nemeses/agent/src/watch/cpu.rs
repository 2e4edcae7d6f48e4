//! Reads for how long threads have waited for a processor.

use std::collections::BTreeMap;
use std::fs;

use serde::{Deserialize, Serialize};

/// The nanoseconds that a thread has spent since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThreadTimes {
    /// On a processor.
    pub ran_ns: u64,
    /// Runnable, but not running.
    pub waited_ns: u64,
}

/// The times of each thread, by its id.
pub type CpuWaits = BTreeMap<u32, ThreadTimes>;

/// Returns the times of all threads of some processes, from the kernel's `schedstat`. Threads that
/// have ended are left out, and so are all on a kernel without `CONFIG_SCHED_INFO`.
pub fn cpu_waits(pids: &[u32]) -> CpuWaits {
    let threads = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task"))).flatten();
    let times = |thread: fs::DirEntry| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let mut fields = text.split(' ').map(|field| field.parse().ok());
        let times = ThreadTimes { ran_ns: fields.next()??, waited_ns: fields.next()?? };
        Some((thread.file_name().to_str()?.parse().ok()?, times))
    };
    threads.flatten().filter_map(times).collect()
}
