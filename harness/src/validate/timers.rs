//! The timers of a store, and the durations and clock errors that follow from them.

use std::time::Duration;

use deposed_checkers::Guarantees;

/// The least length of a long fault. A shorter one would see too few operations.
const LONG_MIN: Duration = Duration::from_secs(2);
/// The time that the restarts in the ending of an experiment are expected to take.
const RESTARTS: Duration = Duration::from_secs(3);
/// The length of a large clock jump, in long faults. No margin of a timer is that wide.
const LARGE_JUMP: u32 = 10;
/// The least length of a small one, unless the store declares its own bound.
const SMALL_JUMP_MIN: Duration = Duration::from_millis(200);

/// The rate error of a drifting clock, in percent.
const DRIFT_PERCENT: u32 = 90;

/// The times that a store and its clients measure.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Timers {
    pub(super) failover: Duration,
    /// The longest other timer, such as a lease, that the description or a workload declares.
    pub(super) longest: Duration,
    /// The offset between two clocks that the store promises to tolerate, or zero.
    pub(super) clock_error: Duration,
}

/// The direction and the size of a clock fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Skew {
    /// By as much as the store promises to tolerate, or else by far less than its timers.
    SmallJumpBack,
    SmallJumpAhead,
    /// By far more than any timer.
    LargeJumpBack,
    LargeJumpAhead,
    /// Drifts that put the clock off by most of the time for which they last.
    Slow,
    Fast,
    /// Whatever the fault draws by itself, which includes the sizes in between.
    Random,
}

impl Timers {
    /// The length of a long fault. A new leader may start every timer anew, so those are added to
    /// the time of a slow failover.
    pub(super) fn long(self) -> Duration {
        (self.failover * 3 / 2 + self.longest).max(LONG_MIN)
    }

    /// The time without faults after a long one, in which a node that has returned acts on what it
    /// believed before, and the timers that the fault has started anew run out.
    pub(super) fn calm(self) -> Duration {
        (self.longest + LONG_MIN / 2).max(self.failover).max(LONG_MIN)
    }

    /// The time that the ending of an experiment is expected to take, with its elections and restarts.
    pub(super) fn ending(self) -> Duration {
        self.failover * 2 + RESTARTS
    }

    /// Returns whether the store declares a bound on the error of its clocks, and an offset is beyond it.
    pub(super) fn exceeds_clock_error(self, offset: Duration) -> bool {
        !self.clock_error.is_zero() && offset > self.clock_error
    }

    /// Returns the option of the `clock` fault for a skew, such as `jump=-100ms`.
    pub(super) fn option(self, skew: Skew) -> Option<String> {
        let mut small = self.clock_error;
        if small.is_zero() {
            small = (self.failover / 10).max(SMALL_JUMP_MIN);
        }
        let large = self.long().max(self.clock_error) * LARGE_JUMP;
        let [small, large] = [small, large].map(|jump| jump.as_millis().max(1));
        Some(match skew {
            Skew::SmallJumpBack => format!("jump=-{small}ms"),
            Skew::SmallJumpAhead => format!("jump={small}ms"),
            Skew::LargeJumpBack => format!("jump=-{large}ms"),
            Skew::LargeJumpAhead => format!("jump={large}ms"),
            Skew::Slow => format!("drift=-{DRIFT_PERCENT}%"),
            Skew::Fast => format!("drift={DRIFT_PERCENT}%"),
            Skew::Random => return None,
        })
    }
}

impl Skew {
    pub(super) const ALL: [Self; 7] = [
        Self::SmallJumpBack,
        Self::SmallJumpAhead,
        Self::LargeJumpBack,
        Self::LargeJumpAhead,
        Self::Slow,
        Self::Fast,
        Self::Random,
    ];

    /// Whether it can take a clock beyond a store's bounds.
    pub(super) fn may_exceed(self, bounds: &Guarantees) -> bool {
        let bounds_offset = bounds.clock_error_ms > 0;
        let bounds_rate =
            bounds.clock_drift > 0.0 && bounds.clock_drift * 100.0 < f64::from(DRIFT_PERCENT);
        match self {
            Self::SmallJumpBack | Self::SmallJumpAhead => false,
            Self::LargeJumpBack | Self::LargeJumpAhead => bounds_offset,
            Self::Slow | Self::Fast | Self::Random => bounds_offset || bounds_rate,
        }
    }
}
