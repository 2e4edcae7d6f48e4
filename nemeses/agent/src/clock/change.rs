//! The kinds of clock change: jump, strobe and drift.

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
    /// Alternation between an offset and the true time.
    Strobe {
        /// The offset in milliseconds; positive is ahead.
        offset_ms: i64,
        /// The time spent in each state, in milliseconds.
        period_ms: u64,
    },
    /// A changed rate.
    Drift {
        /// The rate difference in parts per million; positive is faster.
        rate_ppm: f64,
    },
}

impl ClockChange {
    /// Returns the interval between settings, or `None` if there is only one.
    pub fn period(&self) -> Option<Duration> {
        match self {
            Self::Jump { .. } | Self::Drift { .. } => None,
            Self::Strobe { period_ms, .. } => Some(Duration::from_millis((*period_ms).max(1))),
        }
    }

    /// Returns the range of possible offsets, in nanoseconds, for a fault that lasts at most
    /// `held`.
    pub fn reach(&self, held: Duration) -> RangeInclusive<i64> {
        let between = |ns: i64| ns.min(0)..=ns.max(0);
        let ns = |ms: i64| ms.saturating_mul(1_000_000);
        match self {
            Self::Jump { offset_ms } => ns(*offset_ms)..=ns(*offset_ms),
            Self::Strobe { offset_ms, .. } => between(ns(*offset_ms)),
            Self::Drift { rate_ppm } => between((held.as_nanos() as f64 * rate_ppm / 1e6) as i64),
        }
    }

    /// The setting of a period, counted from 0, of a fault that began at `base_ns`.
    pub fn setting(&self, period: u64, base_ns: i64) -> Setting {
        let constant = |offset_ms: i64| Setting {
            offset_ns: offset_ms.saturating_mul(1_000_000),
            base_ns,
            rate: 0,
        };
        match self {
            Self::Jump { offset_ms } => constant(*offset_ms),
            Self::Strobe { offset_ms, .. } => {
                constant(if period.is_multiple_of(2) { *offset_ms } else { 0 })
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
            Self::Strobe { offset_ms, period_ms } => {
                write!(f, "strobe of {offset_ms} ms each {period_ms} ms")
            }
            Self::Drift { rate_ppm } => write!(f, "drift of {rate_ppm} ppm"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strobe_alternates_with_the_true_time() {
        let strobe = ClockChange::Strobe { offset_ms: -30, period_ms: 5 };
        let offsets: Vec<i64> = (0..4).map(|p| strobe.setting(p, 9).offset_ns).collect();
        assert_eq!(offsets, [-30_000_000, 0, -30_000_000, 0]);
    }
}
