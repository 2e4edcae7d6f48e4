//! The figures by which runs are compared with each other and over time.

use std::collections::BTreeMap;

use deposed_checkers::Guarantee;
use serde::{Deserialize, Serialize};

use crate::findings::{Finding, Status, may_also_break};
use crate::run::Run;
use crate::service::Service;
use crate::statistics::{percentile, round};
use crate::timeline::Timeline;

/// The summary figures of a run. `None` means that the run did not measure the figure.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metrics {
    /// The fraction of the load phase outside outages.
    pub availability: Option<f64>,
    /// The length of each outage in nanoseconds: a time in which clients tried to write, and no
    /// write survived.
    pub outages_ns: Vec<u64>,
    /// Whether writes were lost that the checkers cannot identify. Those count as served, so the
    /// availability is then an upper bound, and outages and failover times are lower bounds.
    pub counts_lost_writes: bool,
    /// For each failover under load, the longest time without a surviving write, in nanoseconds.
    pub failover_ns: Vec<u64>,
    /// The total time in which two nodes both served as leader, in nanoseconds. It is measured
    /// only if replies name their node.
    pub dual_leader_ns: Option<u64>,
    /// The number of acknowledged writes that the checkers tracked.
    pub acknowledged_writes: Option<u64>,
    /// The number of those writes that were lost, even if durability is waived. `None` if some
    /// workload lost writes that it cannot count.
    pub lost_writes: Option<u64>,
    /// The most that can have been lost, if that is more: an operation without a reply may have
    /// removed a missing element.
    pub lost_writes_max: Option<u64>,
    /// The median latency of successful operations, in nanoseconds.
    pub latency_p50_ns: Option<u64>,
    /// The 99th percentile of that latency.
    pub latency_p99_ns: Option<u64>,
    /// The median latency of the writes before the first fault, in nanoseconds.
    pub healthy_write_latency_ns: Option<u64>,
    /// Successful operations per second of the load phase.
    pub throughput: Option<f64>,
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
        let missing = timeline.lost.len() as u64;
        let losses = || findings.iter().filter(|finding| finding.is_loss());
        // Two checkers of one workload see the same writes, and those of two workloads never do.
        let is_mixed = !run.plan.workload.parts.is_empty();
        // Zero losses are reported only if the writes of every workload were read back and checked.
        let decided = tracking
            .iter()
            .filter(|analysis| {
                analysis.undecided.is_empty() && !analysis.figures.is_probe_undecided
            })
            .count();
        let needed = if is_mixed { tracking.len().max(1) } else { 1 };
        // The check of a register stops at its first violation, and any loss may lie behind that. A wrong counter
        // or a diverged replica may be a loss that no checker counts.
        let may_hide_loss = |finding: &Finding<'_>| {
            let may_be_loss = |&own| may_also_break(own, Guarantee::Durability).is_some();
            finding.status == Status::Violation
                && (finding.counts_keys() || finding.guarantees.iter().any(may_be_loss))
        };
        let verified =
            service.has_final_reads && decided >= needed && !findings.iter().any(may_hide_loss);
        let combine = |a: u64, b: u64| if is_mixed { a + b } else { a.max(b) };
        let lost = losses().map(|loss| loss.count).fold(0, combine).min(missing);
        // A figure that left out a workload with losses would contradict its page.
        let is_untracked = |loss: &Finding<'_>| loss.analysis.figures.lost_writes.is_empty();
        let is_partial = losses().any(is_untracked) && (is_mixed || lost == 0);
        let tested = service.end.saturating_sub(service.stalled);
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
                .reduce(combine),
            lost_writes: ((verified || lost > 0) && !is_partial).then_some(lost),
            lost_writes_max: (missing > lost).then_some(missing),
            outages_ns: service.outages.iter().map(|outage| outage.length()).collect(),
            counts_lost_writes: losses()
                .any(|loss| missing == 0 || loss.analysis.figures.may_miss_losses),
            latency_p50_ns: percentile(&service.latencies, 50),
            latency_p99_ns: percentile(&service.latencies, 99),
            healthy_write_latency_ns: service.healthy_write_latency,
            throughput: (tested > 0)
                .then(|| round(service.latencies.len() as f64 * 1e9 / tested as f64, 2)),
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

#[cfg(test)]
mod tests {
    use deposed_checkers::{Analysis, Anomaly, AnomalyKind};

    use crate::script::{NO_CRASHES, history, plan};
    use crate::{Assessment, Check, Run, RunRecord};

    #[test]
    fn no_figure_of_lost_writes_leaves_out_a_workload_that_cannot_count_its_losses() {
        let lost_writes = |others: &[Analysis]| {
            let mut set = Analysis::valid("set", "");
            set.figures.acknowledged_writes = 1;
            let analyses = [set].into_iter().chain(others.iter().cloned());
            let checks =
                &Vec::from_iter(analyses.map(|analysis| Check { analysis, elapsed_ms: 0 }));
            let plan = &plan();
            let record = &RunRecord::default();
            let history = &history("ok-write:n1 final: ok:n1 ok:n2");
            let run = Run { plan, record, history, crashes: &NO_CRASHES, checks };
            Assessment::new(run).metrics.lost_writes
        };
        assert_eq!(lost_writes(&[]), Some(0));
        for kind in [AnomalyKind::LostAckedWrite, AnomalyKind::CounterOutOfBounds] {
            let (key, summary, sentences, witness, edges) = Default::default();
            let loss = Anomaly { kind, key, summary, sentences, witness, edges };
            let other = Analysis::from_findings("other", "", vec![loss], vec![]);
            assert_eq!(lost_writes(&[other]), None);
        }
    }
}
