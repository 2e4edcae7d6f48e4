//! The part in which campaigns differ.

use std::path::Path;
use std::time::Duration;

use chrono::{DateTime, Utc};
use deposed_core::plan::Plan;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Engine;
use super::task::{RunTask, Task};
use super::trial::{Outcome, Record, Trial};
use crate::Failure;
use crate::run_dir::read_json;

/// The time allowed for setup, checking and teardown before a run counts as hung.
pub(crate) const OVERHEAD_MAX: Duration = Duration::from_mins(15);

/// The records of a campaign, by series and then in the order of their start.
pub(crate) type Records = [Vec<Record>];

/// The choice of a campaign's trials. The value is stored as the campaign's manifest.
///
/// Trials are numbered within *series*, each of which is a folder. A suite has one for each cell.
pub(crate) trait Strategy: Clone + Send + Sync + Serialize + DeserializeOwned {
    const KIND: Kind;
    /// The name of the manifest's file.
    const FILE: &'static str;
    /// The schema of the manifest and of the records that this build writes.
    const SCHEMA: u32;
    /// The least number of digits in the name of a trial.
    const DIGITS: usize = 4;

    /// Returns the campaign's start and id.
    fn identity(&self) -> (DateTime<Utc>, &str);

    fn clock(&self) -> Option<&Clock>;

    /// Names the folders of the series, the most urgent first.
    fn series(&self) -> Vec<String> {
        vec!["trials".into()]
    }

    /// Returns the next trial of a series, unless there is none for now or none fits into the `remaining` time.
    /// This is pure. The campaign is over when no series has one and none is running.
    ///
    /// # Errors
    /// If further trials would be futile.
    fn next(
        &self,
        series: usize,
        records: &Records,
        remaining: Duration,
    ) -> Result<Option<Trial>, Failure>;

    /// Says how to carry out a trial that has been chosen after `records`.
    fn assign(
        &self,
        series: usize,
        record: &Record,
        records: &Records,
    ) -> Result<Assignment, Failure>;

    /// Obtains what the manifest's file leaves out, for a worker on another machine.
    fn fetch(&mut self, _engine: &Engine<'_>) -> Result<(), Failure> {
        Ok(())
    }

    /// Returns the number of failures in a row after which a series avoids a cluster.
    fn failures_per_cluster(_series: usize) -> usize {
        2
    }

    /// Returns the time to ask Slurm for.
    fn worker_time(&self) -> Duration {
        self.clock().map_or(Duration::ZERO, Clock::remaining) + OVERHEAD_MAX
    }

    /// Reads the record of the trial that has this directory and number.
    fn read(&self, dir: &Path, _number: usize) -> Result<Record, Failure> {
        read_json(&dir.with_extension("json"))
    }
}

/// The type of a strategy, for a worker in another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Suite,
    Search,
    Reduction,
    Repetition,
}

/// The task of a trial, and its limits.
pub(crate) struct Assignment {
    pub(crate) task: Task,
    /// The pause before it, in which a failure of the infrastructure may pass.
    pub(crate) delay: Duration,
    /// The time after which it counts as hung.
    pub(crate) timeout: Duration,
    /// The time at which it is cut off.
    pub(crate) deadline: Option<DateTime<Utc>>,
}

impl Assignment {
    /// The least delay after a failure.
    pub(crate) const BACKOFF: Duration = Duration::from_secs(5);

    /// Assigns a plain run, which goes on to its end.
    pub(crate) fn of(plan: Plan) -> Self {
        let timeout = plan.limits.time + plan.faults.overtime.unwrap_or_default() + OVERHEAD_MAX;
        let task = Task::Run(RunTask::new(plan).into());
        Self { task, delay: Duration::ZERO, timeout, deadline: None }
    }
}

/// A time budget, which passes only while the campaign is executed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Clock {
    /// The time for all executions together.
    #[serde(with = "humantime_serde")]
    pub(crate) budget: Duration,
    /// The end of the budget in the current execution.
    pub(crate) deadline: DateTime<Utc>,
    /// The part that the earlier executions have used.
    #[serde(default, with = "humantime_serde")]
    used: Duration,
}

impl Clock {
    /// Starts the clock of an execution, which gets what the trials in `records` have left of the budget.
    pub(crate) fn start(budget: Duration, records: &Records) -> Self {
        let used = Self::used_by(records);
        Self { budget: budget.max(used), deadline: Utc::now() + budget.saturating_sub(used), used }
    }

    pub(crate) fn used_by(records: &Records) -> Duration {
        let outcomes = records.iter().flatten().flat_map(|record| &record.outcome);
        outcomes.map(|outcome| outcome.ended_after).max().unwrap_or_default()
    }

    pub(crate) fn remaining(&self) -> Duration {
        (self.deadline - Utc::now()).to_std().unwrap_or_default().min(self.budget)
    }

    /// Returns the part of the budget that is used, or more if the last trials have overrun it.
    pub(crate) fn elapsed(&self) -> Duration {
        (Utc::now() - (self.deadline - self.budget)).to_std().unwrap_or_default()
    }

    /// Returns the outcomes of the current execution, oldest first. Whatever failed before it may have been mended.
    pub(crate) fn recent<'a>(
        &self,
        records: impl IntoIterator<Item = &'a Record>,
    ) -> Vec<&'a Outcome> {
        let mut outcomes = Vec::from_iter(records.into_iter().flat_map(|record| &record.outcome));
        outcomes.retain(|outcome| outcome.ended_after > self.used);
        outcomes.sort_by_key(|outcome| outcome.ended_after);
        outcomes
    }
}

/// Fails with the reason of the last outcome if the last `count` are all failures.
pub(crate) fn ensure_not_failing(outcomes: &[&Outcome], count: usize) -> Result<(), Failure> {
    let failures = Vec::from_iter(outcomes.iter().rev().map_while(|outcome| outcome.failure()));
    let is_failing = failures.len() >= count;
    failures.into_iter().next().filter(|_| is_failing).map_or(Ok(()), Err)
}
