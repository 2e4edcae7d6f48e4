//! `deposed shrink`: reduces a failed run to the least that causes the same finding, and tries its remedy.
//!
//! The campaign is stored under `shrink/` in the run's directory, so that the run can be passed on with it.

use std::time::Duration;

use anyhow::anyhow;
use chrono::{DateTime, Utc};
use deposed_analysis::{FindingRecord, Recurrence, RunSummary, Signature};
use deposed_core::FaultPlan;
use deposed_core::plan::{Plan, Required, WorkloadPlan};
use serde::{Deserialize, Serialize};

use super::remedy::{Remedy, protection_against};
use super::{
    Answer, Origin, Reduction, Shrunk, Unshared, in_words, is_same_test, prepare, run_and_list,
    select_finding,
};
use crate::analysis::Analyzed;
use crate::campaign::dir::CampaignDir;
use crate::campaign::strategy::{Assignment, Clock, Kind, Records, Strategy, ensure_not_failing};
use crate::campaign::trial::{FindingKey, Outcome, Purpose, Record, Trial};
use crate::campaign::{Engine, Played, TrialConfig};
use crate::event::Events;
use crate::plan::Design;
use crate::plan::values::duration;
use crate::redact::REDACTED;
use crate::run_dir::{RunDir, UserOwned};
use crate::{Failure, plan};

/// The smaller labs that a reduction tries.
const SIZES: [usize; 2] = [1, 3];
/// The original run comes before the first trial.
const KEY: FindingKey = FindingKey { trial: 0, position: 0 };
pub(super) const REDUCES: Purpose = Purpose::Reduction { finding: KEY };
/// The time by which a trial may overrun the budget before it is stopped.
const OVERRUN: Duration = Duration::from_mins(2);
/// After this many failures in a row with the original's setup, the nodes themselves are taken to be broken.
const FAILURES_MAX: usize = 4;

/// The user's choices for a reduction.
#[derive(Debug, clap::Args)]
pub(crate) struct Shrink {
    /// Time limit for all trials
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = duration)]
    pub(crate) budget: Duration,
    /// Runs of the minimal plan that measure its reproduction rate
    #[arg(long, value_name = "N", default_value_t = Self::RUNS, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) runs: u16,
    /// The finding that must recur, by its anomaly's name or its id [default: the run's first]
    #[arg(long, value_name = "NAME|ID")]
    pub(crate) finding: Option<String>,
    /// Continue the run's latest reduction of that finding
    #[arg(long)]
    pub(crate) resume: bool,
}

impl Shrink {
    pub(crate) const RUNS: u16 = 5;

    /// Reduces a run, and adds the result to its directory and its reports. `plan` is the run's, on the nodes for
    /// the trials and with the secrets from `design`.
    ///
    /// # Errors
    /// If the run does not have the finding, or if not a single trial could be completed.
    pub(crate) fn run(
        &self,
        engine: &mut Engine<'_>,
        run: &RunDir,
        plan: &Plan,
        design: &Design,
    ) -> Result<Shrunk, Failure> {
        let campaigns = engine.campaigns;
        let results = run.results()?;
        let finding = select_finding(&results, self.finding.as_deref())?;
        let origin = RunSummary::of(&results);
        let mut test = prepare(engine, plan, design)?;
        if test.system.info().attached {
            test.plan.system.protections.clear();
        }
        let mut original = config_of(&test.redactor.plan(plan), &origin);
        original.nodes = test.plan.cluster.nodes.len();
        // The user's choices for the trials hold in all of them.
        original.settings.retain(|name, _| design.set.iter().all(|(chosen, _)| chosen != name));
        let may_resize = plan.cluster.is_embedded()
            && plan.regions.is_none()
            && design.lab_nodes.is_none()
            && test.plan.cluster.hosts.is_empty();
        let clock = Clock::start(self.budget, &[]);
        let (schema, runs) = (Manifest::SCHEMA, self.runs);
        let manifest = Manifest {
            schema,
            plan: test.plan,
            clock,
            finding,
            origin,
            original,
            may_resize,
            runs,
        };

        let _run_lock = (run.lock()?, UserOwned::new(run.path()));
        let mut dir = if self.resume {
            let is_same = |other: &Manifest| {
                other.finding == manifest.finding && is_same_test(&other.plan, &manifest.plan)
            };
            CampaignDir::reopen(
                campaigns,
                &run.file("shrink"),
                "reduction of this finding",
                is_same,
            )?
        } else {
            CampaignDir::create(&run.file("shrink"), manifest.clone())?
        };
        let _lock = dir.lock()?;
        dir.manifest = Manifest { clock: Clock::start(self.budget, &dir.records), ..manifest };
        let ended = run_and_list(engine, &mut dir, Manifest::describe);

        let is_unfinished = dir.manifest.reduce(&dir.records[0]).0.next.is_some();
        let stopped = match (ended, campaigns.interrupt.by()) {
            _ if !is_unfinished => None,
            (Err(failure), _) => Some(failure),
            (_, Some(cause)) => Some(Failure::infrastructure(anyhow!("interrupted by {cause}"))),
            _ => Some(Failure::usage(anyhow!("--budget leaves no time for another trial"))),
        };
        let has_trial = dir.records[0].iter().any(|record| record.verdict().is_some());
        let shrunk = match stopped {
            Some(failure) if !has_trial => return Err(failure),
            _ => Shrunk::write(run, &dir, stopped.map(|failure| failure.to_string()))?,
        };
        Analyzed::load(run, &Events::new(drop))?.write()?;
        Ok(shrunk)
    }
}

/// Returns the parts of a run's plan that a reduction may change.
fn config_of(plan: &Plan, run: &RunSummary) -> TrialConfig {
    let mut faults =
        FaultPlan { corruptions: plan.faults.corruptions.clone(), ..FaultPlan::default() };
    let mut time = plan.limits.time;
    if let Some(scenario) = &plan.faults.scenario {
        faults.scenario = Some(scenario.clone());
    } else if let Some(drawn) = plan.faults.drawn.as_ref().filter(|_| !run.experiments.is_empty()) {
        // More were drawn than the run had time for, and it may have been prolonged for some.
        let begun = drawn.experiments.iter().take(run.experiments.len());
        faults.scenario = Some(drawn.with_experiments(begun.cloned().collect()));
        let ends = run.experiments.iter().filter_map(|record| record.ended_ns);
        time = time.max(Duration::from_secs(ends.max().unwrap_or(0).div_ceil(1_000_000_000)));
    }
    let mut settings = plan.system.set.clone();
    // On real hosts, a setting may be what keeps the store away from the user's own data.
    settings.retain(|_, value| plan.cluster.is_embedded() && !value.contains(REDACTED));
    TrialConfig {
        workloads: plan.workload.name.split(',').map(String::from).collect(),
        settings,
        nodes: plan.cluster.nodes.len(),
        concurrency: plan.load.concurrency,
        rate: plan.load.rate,
        op_timeout: None,
        earlier_stalls: &plan.earlier_stalls | &run.stall_kinds,
        time,
        faults,
    }
}

/// The strategy of a reduction.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Manifest {
    schema: u32,
    plan: Plan,
    clock: Clock,
    pub(super) finding: Signature,
    /// The summary and the configuration of the original run.
    pub(super) origin: RunSummary,
    pub(super) original: TrialConfig,
    may_resize: bool,
    runs: u16,
}

impl Manifest {
    fn origin(&self) -> Origin<'_> {
        let (config, run) = (&self.original, &self.origin);
        let is_selected =
            |found: &&FindingRecord| found.signature.clone().without_crash_point() == self.finding;
        Origin {
            unshared: Unshared::default(),
            config,
            violation: run.findings.iter().find(is_selected).expect("it was selected from these"),
            played: config.faults.scenario.as_ref().map(|scenario| Played { scenario, run }),
            sizes: if self.may_resize { SIZES.into() } else { Vec::new() },
            repeats: self.runs.into(),
        }
    }

    pub(super) fn recurrence(&self) -> Recurrence {
        Recurrence::of(&self.finding, &self.origin)
    }

    pub(super) fn has_recurred(&self, record: &Record) -> Option<bool> {
        self.recurrence().in_run(&record.outcome.as_ref()?.run)
    }

    /// The system may need a setting or a node, so only such a trial's failure is that of the infrastructure.
    fn has_original_setup(&self, record: &Record) -> bool {
        let (own, original) = (&record.trial.config, &self.original);
        own.workloads == original.workloads
            && own.settings == original.settings
            && own.nodes == original.nodes
    }

    /// Returns the state of the reduction, and the simplest trial that has recurred, unless that is the original.
    ///
    /// A running trial counts as one that could not tell. So a second worker takes the trial that would follow a miss.
    pub(super) fn reduce<'a>(&self, records: &'a [Record]) -> (Reduction, Option<&'a Record>) {
        let is_void = |record: &Record| {
            let has_failed = record.outcome.as_ref().and_then(Outcome::failure).is_some();
            record.was_stopped() || has_failed && self.has_original_setup(record)
        };
        let mut own = Vec::from_iter(records);
        own.retain(|record| record.trial.purpose == REDUCES && !is_void(record));
        let answers = own
            .iter()
            .map(|record| Answer { config: &record.trial.config, hit: self.has_recurred(record) });
        let reduction = self.origin().reduce(&Vec::from_iter(answers));
        let simplest = reduction.simplest.map(|position| own[position]);
        (reduction, simplest)
    }

    pub(super) fn remedy<'a>(&'a self, records: &'a [Record]) -> Option<Remedy<'a>> {
        let (reduction, simplest) = self.reduce(records);
        let run = simplest.and_then(Record::checked_run).unwrap_or(&self.origin);
        let faults = run.applied().map(|injection| injection.family).collect();
        let system = &self.plan.system;
        Some(Remedy {
            key: KEY,
            signature: &self.finding,
            recurrence: self.recurrence(),
            protection: protection_against(
                &self.finding,
                &faults,
                &system.protections,
                &system.options,
            )?,
            config: simplest.map_or(&self.original, |record| &record.trial.config),
            estimate: simplest.map_or(self.original.time, |record| record.trial.estimate),
            repeats: reduction.repeats,
            records,
        })
    }

    pub(super) fn plan_for(&self, purpose: Purpose, config: &TrialConfig) -> Plan {
        let has_scenario = config.faults.scenario.is_some();
        let faults = if has_scenario { config.faults.clone() } else { FaultPlan::none() };
        // Failing fast could stop at another anomaly before this one occurs.
        let mut plan =
            Plan { faults, required: Required::default(), fail_fast: false, ..self.plan.clone() };
        plan.limits.time = config.time;
        plan.earlier_stalls.clone_from(&config.earlier_stalls);
        (plan.load.concurrency, plan.load.rate) = (config.concurrency, config.rate);
        // The price is that in the user's design.
        if !matches!(purpose, Purpose::Price { .. }) {
            plan.system.set.retain(|name, _| !self.original.settings.contains_key(name));
        }
        plan.system.set.extend(config.settings.clone());
        if config.workloads != self.original.workloads {
            plan.workload =
                WorkloadPlan { name: config.workloads.join(","), ..WorkloadPlan::default() };
        }
        if config.nodes != self.original.nodes && plan.cluster.is_embedded() {
            plan.cluster = plan::embedded_lab(config.nodes as u8);
        }
        plan
    }

    fn describe(&self, record: &Record) -> String {
        let Trial { purpose, config, .. } = &record.trial;
        let result = in_words(self.has_recurred(record));
        match purpose {
            Purpose::Price { .. } => "the price of the remedy".into(),
            Purpose::Remedy { .. } => format!("with the remedy  {result}"),
            _ => format!("faults: {}  nodes: {}  {result}", config.injections(), config.nodes),
        }
    }
}

impl Strategy for Manifest {
    const KIND: Kind = Kind::Reduction;
    const FILE: &'static str = "reduction.json";
    const SCHEMA: u32 = 1;

    fn identity(&self) -> (DateTime<Utc>, &str) {
        (self.plan.created, &self.plan.id)
    }

    fn clock(&self) -> Option<&Clock> {
        Some(&self.clock)
    }

    fn next(
        &self,
        _: usize,
        records: &Records,
        remaining: Duration,
    ) -> Result<Option<Trial>, Failure> {
        let records = &records[0];
        let like_original = records.iter().filter(|record| self.has_original_setup(record));
        ensure_not_failing(&self.clock.recent(like_original), FAILURES_MAX)?;
        let last = records.iter().rfind(|record| record.verdict().is_some());
        let overhead =
            last.map(|last| last.cost().saturating_sub(last.trial.estimate)).unwrap_or_default();
        let trial_of = |config: TrialConfig| {
            let estimate = self.origin().estimate(&config, self.original.time);
            Trial::new(REDUCES, config, estimate)
        };
        // Leave time to confirm the best configuration and, if that fails, the one before it.
        let leaves_time = |trial: &Trial| {
            let cost = trial.estimate + overhead;
            cost + (cost * 2 * self.runs.into()).min(self.clock.budget / 2) <= remaining
        };
        let Reduction { next, confirmation, .. } = self.reduce(records).0;
        let mut trial = next.map(trial_of).filter(leaves_time).or(confirmation.map(trial_of));
        let is_reducing =
            |record: &Record| record.trial.purpose == REDUCES && record.outcome.is_none();
        if trial.is_none() && !records.iter().any(is_reducing) {
            trial = self.remedy(records).and_then(|remedy| remedy.next());
        }
        Ok(trial.filter(|trial| trial.estimate + overhead <= remaining))
    }

    fn assign(
        &self,
        _: usize,
        Record { trial, .. }: &Record,
        _: &Records,
    ) -> Result<Assignment, Failure> {
        let deadline = Some(self.clock.deadline + OVERRUN);
        Ok(Assignment { deadline, ..Assignment::of(self.plan_for(trial.purpose, &trial.config)) })
    }
}
