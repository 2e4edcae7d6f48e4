//! The quantities by which designs are compared, each with one value for a run.

use deposed_checkers::Guarantee;
use serde::{Deserialize, Serialize};

use crate::figure::Figure;
use crate::{GuaranteeStatus, OUTAGE_WINDOWS, RunSummary};

/// The share of a value up to which a difference is too small to choose a design by.
const RELATIVE_TOLERANCE: f64 = 0.05;
/// The same for the times around a failover, in seconds. Clients see them no more exactly.
const FAILOVER_TOLERANCE: f64 = 0.1;

/// A quantity of one run, in the order of their importance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Measure {
    /// The number of acknowledged writes that were lost.
    LostWrites,
    /// 1 if an anomaly broke the guarantee, whether or not the design promises it, and otherwise 0.
    Broken(Guarantee),
    /// The time in which two nodes served as leader, in seconds.
    TwoLeaders,
    /// The longest time without a surviving write during a failover, in seconds.
    Failover,
    /// The longest such time, with or without a failover, in seconds.
    Outage,
    /// The median latency of the writes before any fault, in seconds.
    WriteLatency,
    /// Successful operations per second.
    Throughput,
}

impl Measure {
    /// Returns the value of a run, or `None` if it did not measure the quantity.
    pub(super) fn of(self, run: &RunSummary) -> Option<f64> {
        let figure = |figure| run.figures.get(&figure).copied();
        match self {
            Self::LostWrites => figure(Figure::LostWrites),
            Self::Broken(guarantee) => is_broken(guarantee, run).map(f64::from),
            Self::TwoLeaders => figure(Figure::TwoLeaders),
            Self::Failover => figure(Figure::Failover),
            // Without a figure of availability, the outages are only lower bounds.
            Self::Outage => {
                let [_, outage] = OUTAGE_WINDOWS;
                figure(Figure::Availability).and(run.longest.get(outage).copied())
            }
            Self::WriteLatency => run.healthy_write_latency_ns.map(|ns| ns as f64 / 1e9),
            Self::Throughput => run.throughput,
        }
    }

    /// Returns whether a higher value is the better one.
    pub const fn is_higher_better(self) -> bool {
        matches!(self, Self::Throughput)
    }

    /// Returns whether two values are too close to choose a design by.
    pub(super) fn are_alike(self, a: f64, b: f64) -> bool {
        let is_failover_time = matches!(self, Self::TwoLeaders | Self::Failover | Self::Outage);
        let least = if is_failover_time { FAILOVER_TOLERANCE } else { 0.0 };
        (a - b).abs() <= (a.max(b) * RELATIVE_TOLERANCE).max(least)
    }
}

/// Returns the result that a run has for a guarantee.
pub(super) fn status(guarantee: Guarantee, run: &RunSummary) -> Option<&GuaranteeStatus> {
    let result = run.guarantees.iter().find(|result| result.guarantee == guarantee)?;
    Some(&result.status)
}

/// Returns whether a guarantee was broken in a run, or `None` if the run would not have shown that.
fn is_broken(guarantee: Guarantee, run: &RunSummary) -> Option<bool> {
    match status(guarantee, run) {
        Some(GuaranteeStatus::Violated { .. }) => Some(true),
        Some(GuaranteeStatus::Waived { anomalies, .. }) if !anomalies.is_empty() => Some(true),
        // Fencing is mostly tested by a stale write that arrives, and some designs keep all of those away.
        Some(GuaranteeStatus::NotTested { required: false, .. })
            if guarantee == Guarantee::Fencing =>
        {
            run.is_conclusive(Some(guarantee)).then_some(false)
        }
        Some(
            GuaranteeStatus::NotTested { .. } | GuaranteeStatus::Waived { is_undecided: true, .. },
        ) => None,
        // A guarantee that a workload does not promise has a result only if its anomalies occur.
        _ => run.is_conclusive(Some(guarantee)).then_some(false),
    }
}
