//! Memory that is charged to a budget and released on drop.

use crate::{Budget, Exhausted};

/// A guard for memory reserved from a budget.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Budget,
    bytes: u64,
    /// Bytes that were freed but that the allocator may not have returned to the kernel.
    retained: u64,
}

/// The size below which the allocator may retain freed blocks: glibc's largest mmap threshold, see
/// `mallopt(3)`.
const RETAINED_MAX: u64 = 32 << 20;

/// The granularity of reservations, which keeps small changes off the shared counter.
const STEP_BYTES: u64 = 1 << 14;

impl Reservation {
    pub(crate) fn new(budget: &Budget) -> Self {
        Self { budget: budget.clone(), bytes: 0, retained: 0 }
    }

    /// Resizes the reservation to about `bytes`. On error it is unchanged.
    pub(crate) fn hold(&mut self, bytes: u64) -> Result<(), Exhausted> {
        let bytes = bytes + self.retained;
        if bytes > self.bytes {
            let more = (bytes - self.bytes).max(STEP_BYTES);
            self.budget.reserve(more)?;
            self.bytes += more;
        } else if self.bytes - bytes > STEP_BYTES {
            self.budget.release(self.bytes - bytes);
            self.bytes = bytes;
        }
        Ok(())
    }

    /// Records a freed block. Small blocks stay charged, because the allocator may retain them.
    pub(crate) const fn note_freed(&mut self, bytes: u64) {
        if bytes < RETAINED_MAX {
            self.retained += bytes;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}
