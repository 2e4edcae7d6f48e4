//! Running one candidate schedule in a child process, and reading its findings.

use std::ffi::OsString;
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::anyhow;
use deposed_analysis::{Ending, Results};
use deposed_core::FaultPlan;
use deposed_core::plan::{Plan, Required};
use serde::{Deserialize, Serialize};

use super::search::Candidate;
use crate::child::{self, Exit};
use crate::interrupt::Interrupt;
use crate::run_dir::RunDir;
use crate::{Failure, exit};

/// The time allowed for setup, checking and teardown before a trial counts as hung.
const MAX_OVERHEAD: Duration = Duration::from_secs(15 * 60);

/// One completed run of a candidate schedule.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Trial {
    /// The trial's run directory, relative to that of the original run.
    pub dir: String,
    /// The number of scheduled injections.
    pub faults: usize,
    /// The number of those that were proven.
    pub proven: u64,
    /// The length of the workload in milliseconds.
    pub time_ms: u64,
    /// Whether the finding recurred.
    pub recurred: bool,
}

/// Returns the names of a run's anomalies: violations first, then those of waived guarantees.
pub(super) fn findings(results: &Results) -> Vec<String> {
    let analyses = || results.checks.iter().map(|check| &check.analysis);
    let listed = analyses().flat_map(|analysis| &analysis.anomalies).map(|anomaly| &anomaly.name);
    let counted = analyses().flat_map(|analysis| &analysis.figures.violations);
    let waived = analyses()
        .flat_map(|analysis| &analysis.figures.permitted)
        .filter(|(_, found)| found.waived.is_some());
    let others = counted.chain(waived).filter(|(_, found)| found.count > 0).map(|(name, _)| name);
    let mut seen = std::collections::BTreeSet::new();
    listed.chain(others).filter(|name| seen.insert(*name)).cloned().collect()
}

/// The runner and record of a search's trials.
pub(super) struct Trials<'a> {
    pub(super) dir: &'a RunDir,
    pub(super) plan: Plan,
    pub(super) finding: &'a String,
    pub(super) run_args: &'a [String],
    pub(super) interrupt: &'a Interrupt,
    pub(super) progress: &'a dyn Fn(&Trial),
    /// The time that the last trial took beyond its workload.
    pub(super) overhead: Duration,
    pub(super) done: Vec<Trial>,
}

impl Trials<'_> {
    pub(super) fn plan_for(&self, candidate: &Candidate) -> Plan {
        let faults =
            FaultPlan { schedule: Some(candidate.schedule.clone()), ..FaultPlan::default() };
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

    /// Returns whether the finding recurs. An infrastructure failure says nothing about that, and
    /// is retried once.
    pub(super) fn run(&mut self, candidate: &Candidate) -> Result<bool, Failure> {
        match self.run_once(candidate) {
            Err(failure) if failure.code() == exit::INFRASTRUCTURE => self.run_once(candidate),
            result => result,
        }
    }

    fn run_once(&mut self, candidate: &Candidate) -> Result<bool, Failure> {
        if let Some(signal) = self.interrupt.by() {
            return Err(Failure::infrastructure(anyhow!("interrupted by {signal}")));
        }
        // Numbering continues after the trials of earlier searches.
        let log = |name: &str| self.dir.file(&format!("{name}.log"));
        let mut names = (1..=u32::MAX).map(|number| format!("shrink/{number:03}"));
        let name = names.find(|name| !log(name).exists()).unwrap_or_default();
        let start = Instant::now();
        let status = self
            .spawn(candidate, &name)
            .map_err(|error| Failure::infrastructure(anyhow!("run the trial {name}: {error}")))?;
        if status == Exit::Code(exit::USAGE) {
            let message = fs::read_to_string(log(&name)).unwrap_or_default();
            let message = message.trim().trim_start_matches("deposed: ");
            return Err(Failure::usage(anyhow!("{message} (flags for `deposed run` go after --)")));
        }
        let results = RunDir::open(&self.dir.file(&name)).and_then(|dir| dir.results().ok());
        let Some(results) = results.filter(|results| results.ending == Ending::Normal) else {
            return Err(Failure::infrastructure(anyhow!(
                "a trial failed ({status:?}); see {}",
                log(&name).display()
            )));
        };
        self.overhead = start.elapsed().saturating_sub(Duration::from_millis(candidate.time_ms));
        let recurred = findings(&results).contains(self.finding);
        let proven = results.faults.values().map(|coverage| coverage.proven).sum();
        let trial = Trial {
            dir: name,
            faults: candidate.schedule.len(),
            proven,
            time_ms: candidate.time_ms,
            recurred,
        };
        (self.progress)(&trial);
        self.done.push(trial);
        Ok(recurred)
    }

    fn spawn(&self, candidate: &Candidate, name: &str) -> io::Result<Exit> {
        fs::create_dir_all(self.dir.file("shrink"))?;
        let plan = self.dir.file("shrink/candidate.json");
        fs::write(&plan, serde_json::to_vec(&self.plan_for(candidate))?)?;
        let mut args: Vec<OsString> = vec![
            "run".into(),
            "--plan".into(),
            plan.into(),
            "--run-dir".into(),
            self.dir.file(name).into(),
        ];
        args.extend(self.run_args.iter().map(Into::into));
        let log = self.dir.file(&format!("{name}.log"));
        child::run(&args, &log, self.cost(candidate) + MAX_OVERHEAD, || self.interrupt.level())
    }
}
