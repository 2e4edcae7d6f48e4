//! The result of the analysis of one run: its measurements, the gaps that they leave, and from both
//! the result for each guarantee and the verdict.

mod challenges;
mod exposure;
mod gaps;
mod guarantees;
mod impact;
mod status;

use std::collections::BTreeMap;

use deposed_checkers::{Analysis, Guarantee, Verdict};
use deposed_core::scenario::ExperimentRecord;
use deposed_core::{Span, Waivers};
use deposed_history::{Effect, Injection, InjectionCounts, coverage, injections};

use crate::counts::Counts;
use crate::excuses::Excuses;
use crate::findings::{self, Finding, Status};
use crate::gap::Gap;
use crate::impact::Impact;
use crate::interval::Interval;
use crate::metrics::Metrics;
use crate::recovery::Recovery;
use crate::run::Run;
use crate::service::Service;
use crate::timeline::Timeline;
use crate::upgrade::Upgrade;
pub(crate) use challenges::missing_instrument;
pub use exposure::FailedInjections;
pub(crate) use status::NOT_PROMISED;
pub use status::{GuaranteeResult, GuaranteeStatus};

/// The time before and after a finding from which logs are shown.
const MARGIN_NS: i64 = 1_500_000_000;
/// The furthest that they reach back to the start of a fault.
const LEAD_UP_NS: i64 = 20_000_000_000;

/// Everything that is measured and decided about one run.
#[derive(Debug)]
pub struct Assessment<'a> {
    /// The run that was assessed.
    pub run: Run<'a>,
    /// The result for each guarantee that the run concerns, from which the verdict follows.
    pub guarantees: Vec<GuaranteeResult>,
    /// Anomalies by kind, most important first.
    pub findings: Vec<Finding<'a>>,
    /// The reasons why the run did not test enough, likely causes before their consequences.
    pub gaps: Vec<Gap>,
    /// The state of each node and kind of operation after all faults were healed.
    pub recovery: Recovery,
    /// The experiments that were begun, in order.
    pub experiments: Vec<ExperimentRecord>,
    /// The injections that were not skipped, in order.
    pub faults: Vec<Injection>,
    /// The symptoms that those injections explain.
    pub excuses: Excuses,
    /// The guarantees that are not promised, and from when.
    pub waivers: Waivers,
    /// The injections that were skipped, in order.
    pub skipped_faults: Vec<Injection>,
    /// The injection counts by fault.
    pub coverage: BTreeMap<String, InjectionCounts>,
    /// The length of the load phase in nanoseconds, up to its time limit.
    pub load_ns: u64,
    /// The rolling upgrade, if one was begun.
    pub upgrade: Option<Upgrade>,
    /// The operation counts.
    pub counts: Counts,
    /// Leaders, failovers and lost writes over time.
    pub timeline: Timeline,
    /// The periods in which clients tried to write and no write survived, in order.
    pub outages: Vec<Interval>,
    /// The figures by which runs are compared.
    pub metrics: Metrics,
}

impl<'a> Assessment<'a> {
    /// Assesses a checked run.
    pub fn new(run: Run<'a>) -> Self {
        let (skipped_faults, faults): (Vec<_>, Vec<_>) =
            injections(run.history).into_iter().partition(|e| e.effect() == Effect::Skipped);
        let coverage = coverage(run.history);
        let counts = Counts::new(run.history, &faults);
        let excuses = Excuses::new(run.plan, run.record, run.history);
        let waivers = Waivers::new(&run.plan.system.guarantees, run.history);
        let mut findings = findings::group(&run, &waivers, &excuses);
        if gaps::voids_findings(run, &faults) {
            findings.clear();
        }
        let recovery = Recovery::new(run.plan, run.record, run.history);
        let service = Service::new(run.plan, run.history, run.checks);
        findings.sort_by_cached_key(|finding| {
            let status = (finding.status != Status::Violation, finding.status == Status::Permitted);
            (status, Impact::in_run(finding.kind, &run, &recovery, &service.outages))
        });
        let timeline = Timeline::new(&run, &faults, &service);
        let metrics = Metrics::new(&run, &service, &timeline, &findings);
        let mut assessment = Self {
            run,
            findings,
            guarantees: Vec::new(),
            gaps: Vec::new(),
            recovery,
            experiments: ExperimentRecord::all(run.history),
            upgrade: Upgrade::new(&faults),
            faults,
            excuses,
            waivers,
            skipped_faults,
            coverage,
            counts,
            timeline,
            load_ns: service.end,
            outages: service.outages,
            metrics,
        };
        assessment.gaps = gaps::find(&assessment);
        assessment.guarantees = guarantees::table(&assessment);
        let gaps = [assessment.gaps.clone(), guarantees::further_gaps(&assessment)].concat();
        assessment.gaps = gaps.into_iter().map(|gap| assessment.with_impact(gap)).collect();
        assessment
    }

    /// Returns the worst verdict of any guarantee. A gap or an undecided check prevents `valid`.
    pub fn verdict(&self) -> Verdict {
        if gaps::voids_findings(self.run, &self.faults) {
            return Verdict::Unknown;
        }
        let guarantees = self.guarantees.iter().map(|result| result.status.verdict());
        let checks = self.analyses().map(|analysis| analysis.verdict);
        let gaps = self.gaps.iter().map(|_| Verdict::Unknown);
        guarantees.chain(checks).chain(gaps).max().unwrap_or(Verdict::Unknown)
    }

    /// Returns the guarantees that nothing broke, and that no fault challenged.
    pub fn unchallenged(&self) -> impl Iterator<Item = Guarantee> {
        let rows = self.guarantees.iter();
        rows.filter(|row| matches!(row.status, GuaranteeStatus::NotChallenged { .. }))
            .map(|row| row.guarantee)
    }

    /// Returns whether the data of some replica was not compared with another's, so that it may differ unnoticed.
    /// That does not prevent `valid`, because it happens to healthy stores too.
    pub fn has_uncompared_replicas(&self) -> bool {
        self.guarantees.iter().any(|row| {
            row.guarantee == Guarantee::Convergence
                && matches!(row.status, GuaranteeStatus::NotTested { required: false, .. })
        })
    }

    /// Returns the harm that a finding did in this run.
    pub fn impact(&self, finding: &Finding<'_>) -> Impact {
        Impact::in_run(finding.kind, &self.run, &self.recovery, &self.outages)
    }

    /// Returns the result of each checker.
    pub fn analyses(&self) -> impl Iterator<Item = &'a Analysis> + use<'a> {
        self.run.checks.iter().map(|check| &check.analysis)
    }

    /// Returns the interval in which the logs may explain the first example of the main finding. It
    /// reaches back to the start of the fault that was active when the example began.
    pub fn focus(&self) -> Option<Span> {
        let finding = self.main_finding()?;
        let crash = self.run.crashes.found.iter().find(|crash| crash.kind == *finding.kind);
        let Span { from_ns, to_ns } = match crash {
            Some(crash) => crash.time_ns.map(|time| Span { from_ns: time, to_ns: time })?,
            None => finding
                .spans
                .first()
                .map(|s| Span { from_ns: s.from as i64, to_ns: s.to as i64 })?,
        };
        let causes =
            finding.nearby_faults(&self.faults).into_iter().map(|fault| fault.begin.time as i64);
        let cause = causes.filter(|&begin| begin <= from_ns).max().unwrap_or(from_ns);
        let from_ns = cause.max(from_ns.saturating_sub(LEAD_UP_NS));
        Some(Span {
            from_ns: from_ns.saturating_sub(MARGIN_NS),
            to_ns: to_ns.saturating_add(MARGIN_NS),
        })
    }

    /// Returns the finding that leads the report: the first violation, or else waived anomaly.
    pub fn main_finding(&self) -> Option<&Finding<'a>> {
        self.findings.first().filter(|finding| finding.status != Status::Permitted)
    }
}
