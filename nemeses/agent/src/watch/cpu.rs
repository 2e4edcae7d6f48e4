//! Reads for how long threads have waited for a processor.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::sys::procfs;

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
    let times = |pid: u32, tid: u32| {
        let text = procfs::read(pid, &format!("task/{tid}/schedstat"));
        let mut fields = text.split(' ').map(|field| field.parse().ok());
        Some((tid, ThreadTimes { ran_ns: fields.next()??, waited_ns: fields.next()?? }))
    };
    let of_threads = |&pid: &u32| procfs::threads(pid).filter_map(move |tid| times(pid, tid));
    pids.iter().flat_map(of_threads).collect()
}
