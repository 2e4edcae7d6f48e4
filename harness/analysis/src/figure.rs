//! The figures of a run that a suite can bound, and follows over the nights.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Metrics;

/// A measure of the harm that faults did to the store's users in one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Figure {
    /// The longest time without a surviving write during a failover, in seconds.
    Failover,
    /// The fraction of the time in which writes were served.
    Availability,
    /// The number of acknowledged writes that were lost, even if that is waived.
    LostWrites,
    /// The total time in which two nodes served as leader, in seconds.
    TwoLeaders,
}

impl Figure {
    /// All figures.
    pub const ALL: [Self; 4] =
        [Self::Failover, Self::Availability, Self::LostWrites, Self::TwoLeaders];

    /// Returns those that a run has measured, but none that may be worse than it seems.
    pub fn measured(metrics: &Metrics) -> BTreeMap<Self, f64> {
        let seconds = |ns: u64| ns as f64 / 1e9;
        let value = |figure| match figure {
            Self::Failover | Self::Availability if metrics.counts_lost_writes => None,
            Self::Failover => metrics.failover_ns.iter().copied().max().map(seconds),
            Self::Availability => metrics.availability,
            Self::LostWrites if metrics.lost_writes_max.is_some() => None,
            Self::LostWrites => metrics.lost_writes.map(|count| count as f64),
            Self::TwoLeaders => metrics.dual_leader_ns.map(seconds),
        };
        Self::ALL.into_iter().filter_map(|figure| Some((figure, value(figure)?))).collect()
    }

    /// The name in reports.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Failover => "longest failover",
            Self::Availability => "availability",
            Self::LostWrites => "lost writes",
            Self::TwoLeaders => "time with two leaders",
        }
    }

    /// Formats a value with its unit: `1.20 s`, `99.5%` or `3`.
    pub fn format(self, value: f64) -> String {
        match self {
            Self::Failover | Self::TwoLeaders => format!("{value:.2} s"),
            Self::Availability => format!("{:.1}%", value * 100.0),
            Self::LostWrites => format!("{value:.0}"),
        }
    }

    /// Converts a value into one that is 0 at best, and grows with the harm.
    pub fn harm(self, value: f64) -> f64 {
        if self == Self::Availability { 1.0 - value } else { value }
    }

    /// The greatest difference in harm that is always taken for noise.
    pub(crate) const fn noise(self) -> f64 {
        match self {
            Self::Failover | Self::TwoLeaders | Self::LostWrites => 0.5,
            Self::Availability => 0.02,
        }
    }
}
