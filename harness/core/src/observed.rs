//! The runner's observations on the nodes: a store's logs, the deaths of its services, and the
//! state of the machines.

use serde::{Deserialize, Serialize};

use crate::ExitStatus;

/// The interval in which something happened, in nanoseconds since the start of the run. Times
/// during setup are negative.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The earliest possible time.
    pub from_ns: i64,
    /// The latest possible time.
    pub to_ns: i64,
}

impl Span {
    /// Whether the two intervals have a moment in common.
    pub const fn overlaps(self, other: Self) -> bool {
        self.from_ns <= other.to_ns && other.from_ns <= self.to_ns
    }
}

/// The copy of a node's log. It has the lines of the file in all its rotations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectedLog {
    /// The node's name.
    pub node: String,
    /// The copy's path, relative to the run directory.
    pub file: String,
    /// The copy's size, which reveals a truncated copy of the run directory.
    pub bytes: u64,
    /// The node's wall clock minus the controller's, if the difference could be measured.
    #[serde(default)]
    pub clock_offset_ns: i64,
    /// The batches in which the lines arrived. They date lines that have no timestamp.
    #[serde(default)]
    pub batches: Vec<Batch>,
    /// The times at which the file was truncated or deleted while in use, and no copy of it was
    /// found. Lines that were written just before may be missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub truncations: Vec<Span>,
}

impl CollectedLog {
    /// The interval in which a line, numbered from 1, was written. It ends when the line was seen.
    pub fn written(&self, line: u64) -> Option<Span> {
        let index = self.batches.partition_point(|batch| batch.last_line < line);
        self.batches.get(index).map(|batch| batch.written)
    }
}

/// The lines that one poll added to a [`CollectedLog`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The number of the last of these lines, from 1.
    pub last_line: u64,
    /// The interval from the previous poll to this one.
    #[serde(flatten)]
    pub written: Span,
}

/// The end of a service's main process, or of the process that listened on one of its ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Death {
    /// The node's name.
    pub node: String,
    /// The service's name.
    pub service: String,
    /// The exit status. Only that of the main process can be seen.
    pub status: Option<ExitStatus>,
    /// The interval in which the process ended.
    pub at: Span,
    /// The time of the poll that found it dead, which also brought its last log lines.
    pub seen_ns: i64,
    /// Whether the service needs another one on its node to be ready before it can start.
    pub dependent: bool,
    /// Whether the kernel killed it for lack of memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacked_memory: bool,
}

/// The state of a node's machine during one interval. A value is `None` if the kernel does not report it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineSample {
    /// The interval.
    #[serde(flatten)]
    pub during: Span,
    /// The processor time of all the node's processes, as a percentage of one core.
    pub cpu_percent: Option<u32>,
    /// The resident memory of the store's processes at its end. A page that they share counts for each.
    pub store_memory_bytes: u64,
    /// The memory that the machine could still give out then.
    pub free_memory_bytes: Option<u64>,
    /// The least free space on the disks of the store's data then.
    pub free_disk_bytes: Option<u64>,
    /// The part of the interval in which some task waited for a processor.
    pub cpu_pressure_percent: Option<u32>,
    /// The same for memory.
    pub memory_pressure_percent: Option<u32>,
    /// The same for I/O.
    pub io_pressure_percent: Option<u32>,
}
