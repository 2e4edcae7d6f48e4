//! The clock of a run.

use std::time::Instant;

use chrono::Utc;
use deposed_core::generator::nanos;

/// A timestamp on both the monotonic clock and the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Nanoseconds of the monotonic clock since the start of the run.
    pub time: u64,
    /// Nanoseconds since the Unix epoch, for correlation with node logs. May jump.
    pub wall: i64,
}

/// A monotonic clock that starts at zero when recording begins.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: Instant,
    start_wall_ns: i64,
}

impl Clock {
    /// Starts counting now.
    pub fn start() -> Self {
        Self { start_wall_ns: wall(), start: Instant::now() }
    }

    /// Wall clock at time 0, nanoseconds since the Unix epoch.
    pub const fn start_wall_ns(&self) -> i64 {
        self.start_wall_ns
    }

    /// Nanoseconds since the start.
    pub fn now(&self) -> u64 {
        nanos(self.start.elapsed())
    }

    /// Reads both clocks.
    pub fn stamp(&self) -> Stamp {
        Stamp { time: self.now(), wall: wall() }
    }
}

fn wall() -> i64 {
    Utc::now().timestamp_nanos_opt().unwrap_or(i64::MAX)
}
