//! The strategy of a suite: each cell gets trials until its expectation has an answer.

use std::path::Path;
use std::time::Duration;

use chrono::{DateTime, Utc};
use deposed_analysis::nightly::{CellStatus, is_tolerated};

use super::expectation::Evaluation;
use super::manifest::{Cell, Manifest, Work};
use super::record;
use crate::Failure;
use crate::campaign::dir::slug;
use crate::campaign::strategy::{Assignment, Clock, Kind, Records, Strategy};
use crate::campaign::task::{RunTask, Task};
use crate::campaign::trial::{Purpose, Record, Trial};
use crate::campaign::{Comparison, Validation};

/// The distance between the seeds of a cell's trials, which keeps those of cells with consecutive seeds apart.
const SEED_STRIDE: u64 = 1000;

impl Manifest {
    /// Evaluates the trials of a cell that have ended.
    pub(super) fn evaluate(&self, cell: &Cell, records: &[Record]) -> Evaluation {
        let outcomes = Vec::from_iter(records.iter().flat_map(|record| &record.outcome));
        let mut state = cell.expect.evaluate(&outcomes, self.retries, |found, run| {
            if is_tolerated(
                &self.known_issues,
                found,
                &cell.subject,
                Some(run),
                self.started.date_naive(),
            ) {
                CellStatus::Known
            } else if self.fail_on.includes(found.impact) {
                CellStatus::Failed
            } else {
                CellStatus::Tolerated
            }
        });
        // Designs are expected to break, so a comparison passes without being valid.
        if let (Work::Compare(_), CellStatus::Passed, [.., last]) =
            (&cell.work, state.status, &outcomes[..])
        {
            state.detail = last.result.iter().map(|result| result.reason.as_str()).collect();
        }
        state
    }
}

impl Strategy for Manifest {
    const KIND: Kind = Kind::Suite;
    const FILE: &'static str = "suite.json";
    const SCHEMA: u32 = 2;
    const DIGITS: usize = 1;

    fn failures_per_cluster(_: usize) -> usize {
        1
    }

    fn identity(&self) -> (DateTime<Utc>, &str) {
        (self.started, &self.id)
    }

    fn clock(&self) -> Option<&Clock> {
        self.clock.as_ref()
    }

    fn series(&self) -> Vec<String> {
        self.cells
            .iter()
            .map(|cell| format!("cells/{:03}-{}", cell.number, slug(&cell.name)))
            .collect()
    }

    fn next(
        &self,
        series: usize,
        records: &Records,
        remaining: Duration,
    ) -> Result<Option<Trial>, Failure> {
        let (cell, own) = (&self.cells[series], &records[series]);
        let fits = cell.estimate() < remaining || self.assured.contains(&cell.number);
        let is_idle = own.iter().all(|record| record.outcome.is_some());
        let is_due = fits && is_idle && !self.evaluate(cell, own).finished;
        Ok(is_due.then(|| Trial::unvaried(Purpose::Cell)))
    }

    fn assign(&self, series: usize, _: &Record, records: &Records) -> Result<Assignment, Failure> {
        let cell = &self.cells[series].placed(self.cluster.is_some());
        let Evaluation { completed, failures, .. } = self.evaluate(cell, &records[series]);
        let seed = cell.seed.wrapping_add(SEED_STRIDE * u64::from(completed));
        let task = match &cell.work {
            Work::Run(overrides) => {
                Task::Run(RunTask::new(cell.plan(overrides, None, seed)?).into())
            }
            Work::Validate => {
                let validation =
                    Validation { seed: Some(seed), fail_on: self.fail_on, ..cell.validation() };
                Task::Validate(validation.into())
            }
            Work::Compare(variations) => {
                Task::Compare(Comparison { seed: Some(seed), ..cell.comparison(variations) }.into())
            }
        };
        let clock = self.clock().filter(|_| !self.assured.contains(&cell.number));
        let delay = Assignment::BACKOFF * failures.min(5).pow(2);
        Ok(Assignment {
            task,
            delay,
            timeout: cell.timeout,
            deadline: clock.map(|clock| clock.deadline),
        })
    }

    fn worker_time(&self) -> Duration {
        self.cells
            .iter()
            .map(|cell| cell.timeout * cell.expect.trials_max())
            .max()
            .unwrap_or_default()
    }

    fn read(&self, dir: &Path, number: usize) -> Result<Record, Failure> {
        Ok(record::read(dir, number))
    }
}
