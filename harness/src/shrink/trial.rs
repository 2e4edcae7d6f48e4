//! Running one candidate schedule in a child process, and reading its findings.

use std::time::{Duration, Instant};

use deposed_analysis::Signature;
use deposed_core::FaultPlan;
use deposed_core::plan::{Plan, Required};
use serde::{Deserialize, Serialize};

use super::search::Candidate;
use crate::Failure;
use crate::replay::{Replays, signatures};

/// One completed run of a candidate schedule.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Trial {
    /// The trial's run directory, relative to that of the original run.
    pub(crate) dir: String,
    /// The number of scheduled injections.
    pub(crate) faults: usize,
    /// The number of those that were proven.
    pub(crate) proven: u64,
    /// The length of the workload in milliseconds.
    pub(crate) time_ms: u64,
    /// Whether the finding recurred.
    pub(crate) recurred: bool,
    /// The trial's other findings.
    pub(crate) others: Vec<Signature>,
}

/// The runner and record of a search's trials.
pub(super) struct Trials<'a> {
    pub(super) replays: Replays<'a>,
    pub(super) plan: Plan,
    pub(super) finding: &'a Signature,
    pub(super) progress: &'a dyn Fn(&Trial),
    /// The time that the last trial took beyond its workload.
    pub(super) overhead: Duration,
    pub(super) done: Vec<Trial>,
}

impl Trials<'_> {
    pub(super) fn plan_for(&self, candidate: &Candidate) -> Plan {
        let mut faults = match candidate.scenario.clone() {
            None => {
                FaultPlan { schedule: Some(candidate.schedule.clone()), ..FaultPlan::default() }
            }
            scenario => FaultPlan { scenario, ..FaultPlan::default() },
        };
        faults.tried.clone_from(&self.plan.faults.tried);
        // Failing fast could stop at another anomaly before this one occurs.
        let mut plan =
            Plan { faults, required: Required::default(), fail_fast: false, ..self.plan.clone() };
        plan.limits.time = Duration::from_millis(candidate.time_ms);
        plan
    }

    /// Estimates how long a trial takes.
    pub(super) fn cost(&self, candidate: &Candidate) -> Duration {
        Duration::from_millis(candidate.time_ms) + self.overhead
    }

    /// Returns whether the finding recurs.
    pub(super) fn run(&mut self, candidate: &Candidate) -> Result<bool, Failure> {
        let start = Instant::now();
        let (dir, results) = self.replays.run(&self.plan_for(candidate))?;
        self.overhead = start.elapsed().saturating_sub(Duration::from_millis(candidate.time_ms));
        let (same, others): (Vec<_>, _) =
            signatures(&results).into_iter().partition(|found| found == self.finding);
        let trial = Trial {
            dir,
            faults: candidate.faults(),
            proven: results.faults.values().map(|coverage| coverage.proven).sum(),
            time_ms: candidate.time_ms,
            recurred: !same.is_empty(),
            others,
        };
        (self.progress)(&trial);
        self.done.push(trial);
        Ok(!same.is_empty())
    }
}
