//! The clocks a lease can be measured by.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// A Linux clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Clock {
    /// The time of day, which jumps when it is set. Leases use absolute deadlines.
    Wall,
    /// Time since boot, without the time the machine was suspended.
    Monotonic,
    /// Time since boot, suspension included.
    Boottime,
}

impl Clock {
    /// Returns the time since the Unix epoch or since boot.
    pub fn now(self) -> Duration {
        let id = match self {
            Self::Wall => ClockId::CLOCK_REALTIME,
            Self::Monotonic => ClockId::CLOCK_MONOTONIC,
            Self::Boottime => ClockId::CLOCK_BOOTTIME,
        };
        Duration::from(clock_gettime(id).expect("Linux has this clock"))
    }
}

/// Returns nanoseconds since the Unix epoch, for log timestamps.
pub(crate) fn wall_ns() -> u64 {
    u64::try_from(Clock::Wall.now().as_nanos()).unwrap_or(u64::MAX)
}
