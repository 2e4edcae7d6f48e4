//! `validation.json`: the strategy of a validation or a comparison.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use chrono::{DateTime, Utc};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::comparison::ComparisonPlan;
use super::controls::ControlResults;
use super::coverage::Coverage;
use super::search::Search;
use super::target::{Fetch, Target};
use crate::Failure;
use crate::campaign::Engine;
use crate::campaign::dir::CampaignDir;
use crate::campaign::strategy::{
    Assignment, Clock, Kind, OVERHEAD_MAX, Records, Strategy, ensure_not_failing,
};
use crate::campaign::task::{RunTask, Task};
use crate::campaign::trial::{End, Focus, Purpose, Record, Trial};
use crate::plan::values::parse;
use crate::plan::{Design, Plan};

/// The directory below the results directory that holds all validations.
pub(crate) const VALIDATIONS_DIR: &str = "validations";
/// The positions of the two series.
pub(super) const CONTROLS: usize = 0;
pub(crate) const TRIALS: usize = 1;
/// The time by which the last trials may overrun the budget before they are stopped.
const OVERRUN: Duration = Duration::from_secs(30);
/// After this many failed trials in a row, the nodes themselves are taken to be broken.
const FAILURES_MAX: usize = 9;

pub(crate) type ValidationDir = CampaignDir<Manifest>;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Manifest {
    #[serde(default)]
    schema: u32,
    /// The resolved plan of the design. Its id, time and seed are the validation's.
    pub(super) plan: Plan,
    #[serde(alias = "target", deserialize_with = "design_of_any_schema")]
    pub(super) design: Design,
    #[serde(flatten)]
    pub(super) clock: Clock,
    /// Whether the user has left the budget to deposed, so that it grows if the trials are slower than it assumes.
    #[serde(default)]
    pub(super) has_default_budget: bool,
    /// The coverage of the earlier validations of the same store.
    pub(super) earlier: Coverage,
    /// All that the current execution is for, unless it is a whole search.
    pub(super) focus: Option<Focus>,
    /// The designs and experiments, if the trials are those of a comparison instead of a search.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) comparison: Option<ComparisonPlan>,
    /// The store of a validation, or one for each design of a comparison. They have secrets.
    #[serde(skip)]
    pub(super) targets: Arc<Vec<Target>>,
}

/// Schema 1 has a design as a list of arguments.
fn design_of_any_schema<'de, D: Deserializer<'de>>(input: D) -> Result<Design, D::Error> {
    let value = Value::deserialize(input)?;
    let Ok(mut arguments) = Vec::<String>::deserialize(&value) else {
        return Design::deserialize(value).map_err(Error::custom);
    };
    arguments.retain(|argument| !argument.starts_with("--secret-variable="));
    parse("validate", &arguments).map_err(Error::custom)
}

impl Manifest {
    /// Creates the manifest of a search that starts now, and continues no other.
    pub(super) fn new(plan: Plan, budget: Duration) -> Self {
        Self {
            schema: Self::SCHEMA,
            plan,
            design: Design::default(),
            clock: Clock::start(budget, &[]),
            has_default_budget: false,
            earlier: Coverage::default(),
            focus: None,
            comparison: None,
            targets: Arc::default(),
        }
    }

    /// Sets what the workers test. A directory may come from elsewhere, so what it had there must not stay.
    pub(super) fn direct(
        &mut self,
        targets: Vec<Target>,
        comparison: Option<ComparisonPlan>,
    ) -> Result<(), Failure> {
        self.schema = Self::SCHEMA;
        self.design = targets[0].recorded_design()?;
        self.plan.system = targets[0].test.plan.system.clone();
        (self.targets, self.comparison) = (targets.into(), comparison);
        Ok(())
    }

    pub(super) fn search<'a>(&'a self, records: &'a Records, remaining: Duration) -> Search<'a> {
        Search {
            store: &self.targets[0].store,
            seed: self.plan.seed,
            records: &records[TRIALS],
            earlier: &self.earlier,
            budget: self.clock.budget,
            remaining,
            focus: self.focus,
        }
    }

    /// Returns the results of the controls, once there are any. The trials of a comparison are judged as plain runs
    /// are, by their own evidence.
    pub(super) fn controls(&self, records: &Records) -> Option<ControlResults> {
        match self.comparison {
            Some(_) => Some(ControlResults::default()),
            None => ControlResults::of(&records[CONTROLS]),
        }
    }

    /// Fails if a recent trial has found out that no further one can show anything.
    fn ensure_no_dead_end(&self, trials: &[Record], was_never_set_up: bool) -> Result<(), Failure> {
        let has_served = trials.iter().any(Record::has_served);
        for outcome in self.clock.recent(trials) {
            let reason = match &outcome.end {
                End::OtherBuild => return ensure_not_failing(&[outcome], 1),
                _ if has_served => continue,
                End::NeverServed { reason } => reason,
                End::Failed { reason } if was_never_set_up => reason,
                End::Checked { .. } if was_never_set_up => &outcome.run.title,
                _ => continue,
            };
            return Err(Failure::infrastructure(anyhow!("{reason}")));
        }
        Ok(())
    }

    fn run_of(&self, Record { number, trial, .. }: &Record, controls: ControlResults) -> RunTask {
        let Target { base, store, .. } = &self.targets[trial.purpose.design()];
        let offset = match trial.purpose {
            Purpose::Comparison { round, .. } => round,
            _ => *number,
        };
        let mut plan = store.plan(&trial.config, base, self.plan.seed.wrapping_add(offset as u64));
        plan.fail_fast &= !trial.goes_on;
        plan.system.failed_instruments = controls.failed.into_keys().collect();
        // A part of a trial that is counted would pass for a miss.
        let is_counted = matches!(
            trial.purpose,
            Purpose::Reduction { .. } | Purpose::Remedy { .. } | Purpose::Comparison { .. }
        );
        let is_resized = trial.config.nodes != store.clusters[0].nodes;
        RunTask { is_of_search: true, may_wind_up: !is_counted, is_resized, ..RunTask::new(plan) }
    }
}

impl Strategy for Manifest {
    const KIND: Kind = Kind::Search;
    const FILE: &'static str = "validation.json";
    const SCHEMA: u32 = 2;

    fn identity(&self) -> (DateTime<Utc>, &str) {
        (self.plan.created, &self.plan.id)
    }

    fn clock(&self) -> Option<&Clock> {
        Some(&self.clock)
    }

    fn failures_per_cluster(series: usize) -> usize {
        if series == CONTROLS { 1 } else { FAILURES_MAX / 3 }
    }

    fn series(&self) -> Vec<String> {
        vec!["controls".into(), "trials".into()]
    }

    fn fetch(&mut self, engine: &Engine<'_>) -> Result<(), Failure> {
        let designs = match &self.comparison {
            Some(comparison) => Vec::from_iter(comparison.designs.iter().zip(&comparison.plans)),
            None => vec![(&self.design, &self.plan)],
        };
        let hosts = engine.clusters.first();
        let fetch =
            |(design, plan)| Target::new(engine.campaigns, design, hosts, Fetch::Like(plan));
        self.targets = Arc::new(designs.into_iter().map(fetch).collect::<Result<_, _>>()?);
        Ok(())
    }

    fn next(
        &self,
        series: usize,
        records: &Records,
        remaining: Duration,
    ) -> Result<Option<Trial>, Failure> {
        let own = &records[series];
        match (series, self.controls(records)) {
            (CONTROLS, None) => {
                let recent = self.clock.recent(own);
                // Once the time is up, a single failure is why there is no trial.
                ensure_not_failing(&recent, if remaining.is_zero() { 1 } else { FAILURES_MAX })?;
                let is_due =
                    !remaining.is_zero() && own.iter().all(|record| record.outcome.is_some());
                Ok(is_due.then(|| Trial::unvaried(Purpose::Controls)))
            }
            (TRIALS, Some(controls)) => {
                self.ensure_no_dead_end(own, controls.has_setup_failed)?;
                ensure_not_failing(&self.clock.recent(own), FAILURES_MAX)?;
                Ok(match &self.comparison {
                    Some(comparison) => comparison.next(own, remaining),
                    None => self.search(records, remaining).next(),
                })
            }
            _ => Ok(None),
        }
    }

    fn assign(
        &self,
        series: usize,
        record: &Record,
        records: &Records,
    ) -> Result<Assignment, Failure> {
        let (task, deadline) = match self.controls(records) {
            Some(controls) => {
                (Task::Run(self.run_of(record, controls).into()), self.clock.deadline + OVERRUN)
            }
            None => {
                let mut plan = self.targets[0].base.clone();
                // No one workload has to check what the user asks for, and the controls check none of it.
                plan.system.guarantee_overrides.clear();
                plan.system.upgrade = None;
                let task = RunTask { is_of_search: true, ..RunTask::new(plan) };
                (Task::Controls(task.into()), self.clock.deadline)
            }
        };
        let is_failing =
            ensure_not_failing(&self.clock.recent(&records[series]), FAILURES_MAX / 3).is_err();
        let delay = if is_failing { Assignment::BACKOFF } else { Duration::ZERO };
        Ok(Assignment {
            task,
            delay,
            timeout: self.clock.budget + OVERHEAD_MAX,
            deadline: Some(deadline),
        })
    }
}
