//! Reads for how long threads have waited for a processor.

use std::collections::BTreeMap;
use std::fs;

/// For each thread, by its id, the nanoseconds that it has spent runnable but not running.
pub type CpuWaits = BTreeMap<u32, u64>;

/// Returns the waits of all threads of some processes, from the kernel's `schedstat`. Threads that
/// have ended are left out, and so are all on a kernel without `CONFIG_SCHED_INFO`.
pub fn cpu_waits(pids: &[u32]) -> CpuWaits {
    let threads = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task"))).flatten();
    let wait = |thread: fs::DirEntry| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        Some((thread.file_name().to_str()?.parse().ok()?, text.split(' ').nth(1)?.parse().ok()?))
    };
    threads.flatten().filter_map(wait).collect()
}
