//! The kinds of clock change: jump and drift.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cell::Setting;

/// A change to a node's clock during a fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "motion", rename_all = "kebab-case")]
pub enum ClockChange {
    /// A constant offset.
    Jump {
        /// The offset in milliseconds; positive is ahead.
        offset_ms: i64,
    },
    /// A changed rate.
    Drift {
        /// The rate difference in parts per million; positive is faster.
        rate_ppm: f64,
    },
}

impl ClockChange {
    /// Returns the range of possible offsets, in nanoseconds, for a fault that lasts at most
    /// `held`.
    pub fn reach(&self, held: Duration) -> RangeInclusive<i64> {
        match self {
            Self::Jump { .. } => {
                let offset_ns = self.setting(0).offset_ns;
                offset_ns..=offset_ns
            }
            Self::Drift { rate_ppm } => {
                let gained = (held.as_nanos() as f64 * rate_ppm / 1e6) as i64;
                gained.min(0)..=gained.max(0)
            }
        }
    }

    /// Returns the setting of a fault that began at `base_ns`.
    pub(super) fn setting(&self, base_ns: i64) -> Setting {
        match self {
            Self::Jump { offset_ms } => {
                Setting { offset_ns: offset_ms.saturating_mul(1_000_000), base_ns, rate: 0 }
            }
            Self::Drift { rate_ppm } => {
                Setting { offset_ns: 0, base_ns, rate: Setting::rate_of_ppm(*rate_ppm) }
            }
        }
    }
}

impl fmt::Display for ClockChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Jump { .. } => write!(f, "jump"),
            Self::Drift { rate_ppm } => write!(f, "drift of {rate_ppm} ppm"),
        }
    }
}
