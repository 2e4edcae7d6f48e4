//! Running one configuration in a child process, and reading its findings.

use std::time::{Duration, Instant};

use deposed_analysis::{Recurrence, RunSummary, Severity, Signature};
use deposed_core::FaultPlan;
use deposed_core::plan::{Plan, Required, WorkloadPlan};
use serde::{Deserialize, Serialize};

use super::{Attempt, TrialConfig};
use crate::replay::Replays;
use crate::{Failure, exit, plan};

/// One trial of a reduction.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ShrinkTrial {
    /// The trial's run directory, relative to that of the original run. Empty if it was refused.
    pub(crate) dir: String,
    pub(crate) config: TrialConfig,
    /// The number of its injections that were proven.
    pub(crate) proven: u64,
    /// Whether the finding recurred, or `None` if the trial could not be run or could not tell.
    pub(crate) recurred: Option<bool>,
    /// The trial's other findings.
    pub(crate) others: Vec<Signature>,
}

/// The runner and record of a reduction's trials.
pub(super) struct Trials<'a> {
    pub(super) replays: Replays<'a>,
    /// The original run's plan and configuration.
    pub(super) plan: &'a Plan,
    pub(super) original: &'a TrialConfig,
    pub(super) wanted: Recurrence,
    /// The time that the last trial took beyond the estimate of its workload.
    pub(super) overhead: Duration,
    pub(super) done: Vec<ShrinkTrial>,
}

impl Trials<'_> {
    pub(super) fn attempts(&self) -> Vec<Attempt<'_>> {
        self.done
            .iter()
            .map(|trial| Attempt { config: &trial.config, hit: trial.recurred })
            .collect()
    }

    pub(super) fn plan_for(&self, config: &TrialConfig) -> Plan {
        let has_scenario = config.faults.scenario.is_some();
        let faults = if has_scenario { config.faults.clone() } else { FaultPlan::none() };
        // Failing fast could stop at another anomaly before this one occurs.
        let mut plan =
            Plan { faults, required: Required::default(), fail_fast: false, ..self.plan.clone() };
        (plan.limits.time, plan.load.concurrency) = (config.time, config.concurrency);
        let is_dropped = |name: &String| {
            self.original.settings.contains_key(name) && !config.settings.contains_key(name)
        };
        plan.system.set.retain(|name, _| !is_dropped(name));
        if config.workloads != self.original.workloads {
            plan.workload =
                WorkloadPlan { name: config.workloads.join(","), ..WorkloadPlan::default() };
        }
        if config.nodes != self.original.nodes {
            plan.cluster = plan::embedded_lab(config.nodes as u8);
        }
        plan
    }

    /// Runs a configuration whose workload should take about `estimate`.
    pub(super) fn run(
        &mut self,
        config: TrialConfig,
        estimate: Duration,
    ) -> Result<&ShrinkTrial, Failure> {
        let start = Instant::now();
        let TrialConfig { workloads, settings, nodes, .. } = self.original;
        let is_other_setup =
            (workloads, settings, *nodes) != (&config.workloads, &config.settings, config.nodes);
        let trial = match self.replays.run(&self.plan_for(&config)) {
            Ok((dir, results)) => {
                self.overhead = start.elapsed().saturating_sub(estimate);
                let run = RunSummary::of(&results);
                let mut others = Vec::new();
                for found in
                    run.findings.iter().filter(|found| found.severity != Severity::Permitted)
                {
                    if !self.wanted.is_same(found, &run) {
                        others.push(found.signature.clone().without_crash_point());
                    }
                }
                let proven = results.faults.values().map(|coverage| coverage.proven).sum();
                ShrinkTrial { dir, config, proven, recurred: self.wanted.in_run(&run), others }
            }
            // The system may need a setting or a node, or may not start without it.
            Err(failure)
                if is_other_setup
                    && self.replays.interrupt.by().is_none()
                    && [exit::USAGE, exit::INFRASTRUCTURE].contains(&failure.code()) =>
            {
                ShrinkTrial {
                    dir: String::new(),
                    config,
                    proven: 0,
                    recurred: None,
                    others: Vec::new(),
                }
            }
            Err(failure) => return Err(failure),
        };
        self.done.push(trial);
        Ok(&self.done[self.done.len() - 1])
    }
}
