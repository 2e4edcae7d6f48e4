//! The kinds of clock change: jump, drift and standstill.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::page::{ClockKind, Setting};

/// A change to a node's clocks during a fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "motion", rename_all = "kebab-case")]
pub enum ClockChange {
    /// A constant offset of the wall clock.
    Jump {
        /// The offset in milliseconds; positive is ahead.
        offset_ms: i64,
    },
    /// A changed rate of all clocks, as with a fast or slow oscillator.
    Drift {
        /// The rate difference in parts per million; positive is faster.
        rate_ppm: f64,
    },
    /// The monotonic clock stands still, as while a machine sleeps.
    Standstill {
        /// Whether the boot clock does too, as under some hypervisors.
        stops_boot_clock: bool,
    },
}

impl ClockChange {
    /// Returns the range of possible offsets of the wall clock, in nanoseconds, for a fault that lasts
    /// at most `held`.
    pub fn reach(&self, held: Duration) -> RangeInclusive<i64> {
        let setting = self.applied_to(ClockKind::Wall, Setting::default());
        let reached_ns = setting.offset_at(held.as_nanos() as i64);
        setting.offset_ns.min(reached_ns)..=setting.offset_ns.max(reached_ns)
    }

    /// Returns the setting that a clock gets when the fault begins, at the base of its setting `now`.
    pub(super) fn applied_to(&self, kind: ClockKind, now: Setting) -> Setting {
        match (self, kind) {
            (Self::Jump { offset_ms }, ClockKind::Wall) => {
                Setting { offset_ns: offset_ms.saturating_mul(1_000_000), ..now }
            }
            (Self::Drift { rate_ppm }, _) => {
                Setting { rate: Setting::rate_of_ppm(*rate_ppm), ..now }
            }
            (Self::Standstill { .. }, ClockKind::Monotonic)
            | (Self::Standstill { stops_boot_clock: true }, ClockKind::Boot) => {
                Setting { rate: Setting::STANDSTILL, ..now }
            }
            _ => now,
        }
    }
}

impl fmt::Display for ClockChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Jump { .. } => write!(f, "jump"),
            Self::Drift { rate_ppm } => write!(f, "drift of {rate_ppm} ppm"),
            Self::Standstill { .. } => write!(f, "standstill"),
        }
    }
}
