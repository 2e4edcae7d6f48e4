//! The figures by which runs are compared with each other and over time.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::findings::{Finding, Status};
use crate::run::Run;
use crate::service::Service;
use crate::timeline::Timeline;

/// The summary figures of a run. `None` means that the run did not measure the figure.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metrics {
    /// The fraction of the load phase's seconds in which a write was served. Idle seconds are
    /// left out.
    pub availability: Option<f64>,
    /// For each failover under load, the longest time without a served write, in nanoseconds.
    pub failover_ns: Vec<u64>,
    /// The total time in which two nodes both served as leader, in nanoseconds. It is measured
    /// only if replies name their node.
    pub dual_leader_ns: Option<u64>,
    /// The number of acknowledged writes that the checkers tracked.
    pub acknowledged_writes: u64,
    /// The number of those writes that were lost, even if durability is waived.
    pub lost_writes: Option<u64>,
    /// The median latency of successful operations, in nanoseconds.
    pub latency_p50_ns: Option<u64>,
    /// The 99th percentile of that latency.
    pub latency_p99_ns: Option<u64>,
    /// Successful operations per second of the load phase.
    pub throughput: f64,
    /// The time in which the controller was stalled or all clients were restarting, in nanoseconds.
    /// No other figure includes it.
    pub stalled_ns: u64,
    /// The number of violations, by anomaly name.
    pub violations: BTreeMap<String, u64>,
    /// The number of waived and otherwise permitted anomalies, by name.
    pub permitted: BTreeMap<String, u64>,
}

impl Metrics {
    pub(crate) fn new(
        run: &Run<'_>,
        service: &Service,
        timeline: &Timeline,
        findings: &[Finding<'_>],
    ) -> Self {
        let analyses = run.checks.iter().map(|check| &check.analysis);
        let tracking: Vec<_> = analyses.filter(|a| a.figures.acknowledged_writes > 0).collect();
        // Zero losses are claimed only if the writes were read back and the check was complete.
        let verified = service.has_final_reads && tracking.iter().any(|a| a.undecided.is_empty());
        let lost = timeline.lost.len() as u64;
        let mut metrics = Self {
            availability: service.availability.map(|fraction| round(fraction, 6)),
            failover_ns: timeline
                .failovers
                .iter()
                .filter_map(|f| Some(f.outage?.length()))
                .collect(),
            dual_leader_ns: (timeline.names_primaries || !timeline.dual_leaders.is_empty())
                .then(|| timeline.dual_leaders.iter().map(|window| window.length()).sum()),
            acknowledged_writes: tracking
                .iter()
                .map(|a| a.figures.acknowledged_writes)
                .max()
                .unwrap_or(0),
            lost_writes: (verified || lost > 0).then_some(lost),
            latency_p50_ns: percentile(&service.latencies, 50),
            latency_p99_ns: percentile(&service.latencies, 99),
            throughput: round(
                service.latencies.len() as f64 * 1e9
                    / service.end.saturating_sub(service.stalled).max(1) as f64,
                2,
            ),
            stalled_ns: service.stalled,
            ..Self::default()
        };
        for finding in findings {
            let counts = match finding.status {
                Status::Violation => &mut metrics.violations,
                _ => &mut metrics.permitted,
            };
            *counts.entry(finding.kind.to_string()).or_default() += finding.count;
        }
        metrics
    }
}

/// Returns a percentile of ascending values, by the nearest-rank method.
pub fn percentile(ascending: &[u64], percent: usize) -> Option<u64> {
    ascending.get((ascending.len() * percent).div_ceil(100).saturating_sub(1)).copied()
}

/// Rounds to a number of decimals, so that the result prints without trailing zeros.
pub fn round(value: f64, decimals: i32) -> f64 {
    (value * 10f64.powi(decimals)).round() / 10f64.powi(decimals)
}
