//! A time in the memory of a traced thread.

use std::io;

use crate::sys::ptrace::{self, Tid};

pub(super) const SECOND_NS: i64 = 1_000_000_000;

/// The layout of a time. Each begins with 64 bits of seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// A `time_t`.
    Seconds,
    /// A `struct timeval`, with microseconds.
    Timeval,
    /// A `struct timespec`, with nanoseconds. A `struct statx_timestamp` reads the same.
    Timespec,
}

impl Layout {
    /// Returns the smallest difference between two times, in nanoseconds.
    pub(super) const fn unit_ns(self) -> i64 {
        match self {
            Self::Seconds => SECOND_NS,
            Self::Timeval => 1000,
            Self::Timespec => 1,
        }
    }

    /// Returns the size in bytes.
    pub(super) const fn size(self) -> usize {
        if matches!(self, Self::Seconds) { 8 } else { 16 }
    }
}

/// The place and layout of a time.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeField {
    pub(super) tid: Tid,
    pub(super) address: u64,
    pub(super) layout: Layout,
}

impl TimeField {
    /// Returns the time that follows this one in an array or a structure.
    pub(super) const fn next(self) -> Self {
        Self { address: self.address.wrapping_add(self.layout.size() as u64), ..self }
    }

    /// Reads the time in nanoseconds. Returns `None` for a null pointer, and for a value that the kernel
    /// refuses or never reaches.
    pub(super) fn read(self) -> Option<i64> {
        let seconds = read_word(self.tid, self.address)?;
        let fraction = match self.layout {
            Layout::Seconds => 0,
            Layout::Timeval | Layout::Timespec => read_word(self.tid, self.address + 8)?,
        };
        let fraction_ns = fraction.checked_mul(self.layout.unit_ns())?;
        let is_valid = (0..1 << 32).contains(&seconds) && (0..SECOND_NS).contains(&fraction_ns);
        is_valid.then(|| seconds * SECOND_NS + fraction_ns)
    }

    /// Returns the words that stand for a time, rounded down.
    pub(super) fn words(self, time_ns: i64) -> Vec<i64> {
        let fraction = time_ns.rem_euclid(SECOND_NS) / self.layout.unit_ns();
        [time_ns.div_euclid(SECOND_NS), fraction][..self.layout.size() / 8].to_vec()
    }

    /// Writes a time, rounded down. Like the kernel, it cannot write to a read-only page.
    pub(super) fn write(self, time_ns: i64) -> io::Result<()> {
        let bytes = Vec::from_iter(self.words(time_ns).into_iter().flat_map(i64::to_le_bytes));
        ptrace::write_memory(self.tid, self.address, &bytes)
    }

    /// Replaces the time, if there is one.
    pub(super) fn convert(self, convert: impl FnOnce(i64) -> i64) -> io::Result<()> {
        let Some(old_ns) = self.read() else { return Ok(()) };
        match convert(old_ns) {
            new_ns if new_ns == old_ns => Ok(()),
            new_ns => self.write(new_ns),
        }
    }
}

/// Reads 64 bits of a thread's memory.
pub(super) fn read_word(tid: Tid, address: u64) -> Option<i64> {
    let bytes = if address == 0 { return None } else { ptrace::read_memory(tid, address, 8) };
    Some(i64::from_le_bytes(bytes.try_into().ok()?))
}
