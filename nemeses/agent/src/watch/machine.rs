//! Samples of the node's processor, memory, disk and pressure.
//!
//! The root of the node's cgroup hierarchy is read in preference to `/proc`. In a container or a lab, it
//! counts the node's own processes and not those of the whole machine.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::Process;
use crate::member::with_store_files;
use crate::sys::machine::{DiskSpace, cgroup_mount};
use crate::sys::procfs::{self, CpuTicks};

const TICK_US: u64 = 10_000;

/// The state of a node at one moment. A value is `None` if the kernel does not report it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineReading {
    /// The processor time of all its processes so far, in microseconds.
    pub cpu_us: Option<u64>,
    /// The resident memory of the services' processes, in bytes. A page that they share counts for each.
    pub store_memory_bytes: u64,
    /// The memory that the machine can still give out, in bytes.
    pub free_memory_bytes: Option<u64>,
    /// The least free space on the disks of the data directories, in bytes.
    pub free_disk_bytes: Option<u64>,
    /// The time so far in which some task has waited for a processor, in microseconds.
    pub cpu_pressure_us: Option<u64>,
    /// The same for memory.
    pub memory_pressure_us: Option<u64>,
    /// The same for I/O.
    pub io_pressure_us: Option<u64>,
    /// The number of processes that the kernel has killed for lack of memory since it booted.
    pub oom_kills: Option<u64>,
}

impl MachineReading {
    pub(super) fn take(processes: &[Process], data: &[PathBuf]) -> Self {
        let cgroup = cgroup_mount("pids").unwrap_or_default();
        let pressure = |resource: &str| {
            let files = [
                cgroup.join(format!("{resource}.pressure")),
                Path::new("/proc/pressure").join(resource),
            ];
            let text = files.iter().find_map(|file| fs::read_to_string(file).ok())?;
            text.lines().next()?.rsplit_once("total=")?.1.parse().ok()
        };
        let busy_us = || Some(CpuTicks::now()?.busy * TICK_US);
        let resident_bytes = |process: &Process| procfs::resident_bytes(process.pid);
        let least_free = || Ok(data.iter().filter_map(|path| DiskSpace::free_bytes_at(path)).min());
        Self {
            cpu_us: number(cgroup.join("cpu.stat"), "usage_usec").or_else(busy_us),
            store_memory_bytes: processes.iter().filter_map(resident_bytes).sum(),
            free_memory_bytes: procfs::available_memory_bytes(),
            free_disk_bytes: with_store_files(least_free).unwrap_or_default(),
            cpu_pressure_us: pressure("cpu"),
            memory_pressure_us: pressure("memory"),
            io_pressure_us: pressure("io"),
            oom_kills: number("/proc/vmstat", "oom_kill"),
        }
    }
}

/// Reads the number that follows a key at the start of a line.
fn number(file: impl AsRef<Path>, key: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| (words.next() == Some(key)).then(|| words.next()?.parse().ok()))?
}
