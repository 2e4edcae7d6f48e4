//! Shrinking: reducing a failed run to the least that causes the same finding.
//!
//! The [reducer] chooses the trials. Here each is a complete run in a child process, stored under
//! `shrink/` in the original run's directory. The result goes into `shrink.json`, and the minimal plan
//! into `minimal-plan.json`.

mod config;
mod played;
mod reducer;
mod trial;

use std::time::{Duration, Instant};

use anyhow::anyhow;
use deposed_agent::claim::Claimant;
use deposed_analysis::{HitRate, Recurrence, RunSummary, Signature};
use deposed_core::plan::{ClusterPlan, Plan};
use deposed_core::scenario::Scenario;
use deposed_core::{FaultPlan, quote};
use serde::{Deserialize, Serialize};

pub(crate) use self::config::TrialConfig;
pub(crate) use self::played::Played;
pub(crate) use self::reducer::{Attempt, Origin, Reduction, Unshared};
pub(crate) use self::trial::ShrinkTrial;
use self::trial::Trials;
use crate::Failure;
use crate::interrupt::Interrupt;
use crate::replay::{Replays, select_finding, signatures};
use crate::run_dir::{RunDir, io_failure};

/// The smaller labs that a reduction tries.
const SIZES: [usize; 2] = [1, 3];
/// The most faults that a summary names.
const NAMED_FAULTS_MAX: usize = 3;
const MINIMAL_PLAN: &str = "minimal-plan.json";

/// The settings of a search.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// The name or id of the finding that must recur. By default, the first one that the run reports.
    pub(crate) finding: Option<String>,
    /// The time limit. A trial that has started is always finished.
    pub(crate) budget: Duration,
    /// The number of runs that measure the reproduction rate.
    pub(crate) runs: u32,
    /// Further arguments for each `deposed run`, such as the cluster or secrets. Never stored.
    pub(crate) run_args: Vec<String>,
    /// The name under which the trials claim their nodes, if the caller holds those between them.
    pub(crate) claimant: Option<Claimant>,
    /// The nodes of the trials, which need not be those of the run.
    pub(crate) cluster: ClusterPlan,
}

/// The conclusion of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ShrinkOutcome {
    /// The finding recurred with the resulting scenario.
    Reproduced,
    /// The finding recurred without any fault.
    NeedsNoFault,
    /// The finding recurred during the search, but not in the runs that were to confirm a plan.
    Unconfirmed,
    /// No trial showed the finding.
    DidNotRecur,
}

/// The contents of `shrink.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Shrunk {
    /// The conclusion.
    pub(crate) outcome: ShrinkOutcome,
    /// The result in words, for reports.
    pub(crate) summary: String,
    /// The command that runs the minimal plan, if there is one.
    pub(crate) command: Option<String>,
    /// The finding.
    pub(crate) finding: Signature,
    /// The findings that trials had and the original run had not, each with its first trial.
    pub(crate) other_findings: Vec<(Signature, String)>,
    /// The reason why the search ended early, in which case a smaller scenario may exist.
    pub(crate) stopped: Option<String>,
    /// The configuration of the original run, and that of the minimal plan if there is one.
    pub(crate) original: TrialConfig,
    pub(crate) minimal: Option<TrialConfig>,
    /// The runs of the minimal plan after the search. The search's own trials would bias the rate
    /// upwards and are not counted.
    pub(crate) rate: HitRate,
    /// All trials in order.
    pub(crate) trials: Vec<ShrinkTrial>,
}

/// Shrinks the run in `dir` and writes the result there. The current executable must be one that
/// calls [`crate::main`].
///
/// # Errors
/// If the run does not have the finding, or if not a single trial could be completed.
pub(crate) fn shrink(
    dir: &RunDir,
    options: &Options,
    interrupt: &Interrupt,
    progress: &dyn Fn(&ShrinkTrial),
) -> Result<Shrunk, Failure> {
    let results = dir.results()?;
    let plan = Plan { cluster: options.cluster.clone(), ..dir.plan()? };
    let finding = select_finding(&results, options.finding.as_deref())?;
    let is_selected = |signature: &Signature| signature.clone().without_crash_point() == finding;
    let violation = results.findings.iter().find(|found| is_selected(&found.signature));
    let run = &RunSummary::of(&results);
    let config = &config_of(&plan, run);
    let origin = Origin {
        unshared: Unshared::default(),
        config,
        violation: violation.expect("it was selected from these"),
        played: config.faults.scenario.as_ref().map(|scenario| Played { scenario, run }),
        sizes: if plan.cluster.is_embedded() && plan.regions.is_none() {
            SIZES.into()
        } else {
            Vec::new()
        },
        repeats: options.runs as usize,
    };
    let mut trials = Trials {
        replays: Replays {
            dir,
            folder: "shrink",
            run_args: &options.run_args,
            claimant: options.claimant.as_ref(),
            interrupt,
        },
        plan: &plan,
        original: config,
        wanted: Recurrence::of(&finding, run),
        overhead: Duration::ZERO,
        done: Vec::new(),
    };

    let stopped = match run_trials(&origin, &mut trials, options, progress) {
        Err(failure) if trials.done.is_empty() => return Err(failure),
        result => result.err().map(|failure| failure.to_string()),
    };
    let Reduction { simplest, repeats: rate, .. } = origin.reduce(&trials.attempts());
    let minimal = simplest.map_or(config, |position| &trials.done[position].config);
    let minimal = (rate.hits > 0).then(|| minimal.clone());
    let path = dir.file(MINIMAL_PLAN);
    match &minimal {
        Some(minimal) => dir.write_json(MINIMAL_PLAN, &trials.plan_for(minimal))?,
        // The plan of an earlier search would pass for the result of this one.
        None if path.exists() => {
            std::fs::remove_file(&path).map_err(io_failure("delete", &path))?
        }
        None => {}
    }
    let outcome = match &minimal {
        Some(minimal) if minimal.injections() == 0 => ShrinkOutcome::NeedsNoFault,
        Some(_) => ShrinkOutcome::Reproduced,
        None if trials.done.iter().any(|trial| trial.recurred == Some(true)) => {
            ShrinkOutcome::Unconfirmed
        }
        None => ShrinkOutcome::DidNotRecur,
    };
    let command = format!("deposed run --plan {}", quote(&path.to_string_lossy()));
    let mut shrunk = Shrunk {
        outcome,
        summary: String::new(),
        command: minimal.is_some().then_some(command),
        finding: finding.clone(),
        other_findings: other_findings(&trials.done, signatures(&results)),
        stopped,
        original: config.clone(),
        minimal,
        rate,
        trials: trials.done,
    };
    shrunk.summary = shrunk.describe();
    dir.write_json("shrink.json", &shrunk)?;
    Ok(shrunk)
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
    TrialConfig {
        workloads: plan.workload.name.split(',').map(String::from).collect(),
        // On real hosts, a setting may be what keeps the store away from the user's own data.
        settings: if plan.cluster.is_embedded() { plan.system.set.clone() } else { [].into() },
        nodes: plan.cluster.nodes.len(),
        concurrency: plan.load.concurrency,
        rate: plan.load.rate,
        op_timeout: None,
        time,
        faults,
    }
}

/// Runs the reducer's trials. The error is the reason why that was cut short.
fn run_trials(
    origin: &Origin<'_>,
    trials: &mut Trials<'_>,
    options: &Options,
    progress: &dyn Fn(&ShrinkTrial),
) -> Result<(), Failure> {
    let start = Instant::now();
    let mut cut_short = Ok(());
    let estimate = |config: &TrialConfig| origin.estimate(config, origin.config.time);
    loop {
        let Reduction { next, confirmation, .. } = origin.reduce(&trials.attempts());
        let Some(next) = next else { return cut_short };
        let cost = |config: &TrialConfig| estimate(config) + trials.overhead;
        let left = options.budget.saturating_sub(start.elapsed());
        // Leave time to confirm the best configuration and, if that fails, the one before it.
        let reserved = (cost(&next) * 2 * options.runs).min(options.budget / 2);
        if cut_short.is_ok()
            && cost(&next) + reserved > left
            && confirmation.as_ref() != Some(&next)
        {
            cut_short = Err(out_of_time(cost(&next)));
        }
        let Some(config) = (if cut_short.is_ok() { Some(next) } else { confirmation }) else {
            return cut_short;
        };
        if cost(&config) > left {
            return Err(out_of_time(cost(&config)));
        }
        let estimate = estimate(&config);
        progress(trials.run(config, estimate)?);
    }
}

fn out_of_time(needed: Duration) -> Failure {
    Failure::usage(anyhow!(
        "--budget leaves no time for another trial, which needs about {needed:.0?}"
    ))
}

fn other_findings(trials: &[ShrinkTrial], mut seen: Vec<Signature>) -> Vec<(Signature, String)> {
    let mut others = Vec::new();
    for trial in trials {
        for signature in &trial.others {
            if !seen.contains(signature) {
                seen.push(signature.clone());
                others.push((signature.clone(), trial.dir.clone()));
            }
        }
    }
    others
}

impl Shrunk {
    fn describe(&self) -> String {
        let Self { finding, rate, original, .. } = self;
        let minimal = self.minimal.as_ref().unwrap_or(original);
        let count = minimal.injections();
        let original_faults = original.injections();
        let specs = minimal.faults.scenario.iter().flat_map(Scenario::faults);
        let mut faults = Vec::from_iter(specs.take(NAMED_FAULTS_MAX).map(ToString::to_string));
        if count > NAMED_FAULTS_MAX {
            faults.push("and more".into());
        }
        let replays = self.trials.len();
        let mut text = match self.outcome {
            ShrinkOutcome::DidNotRecur => format!("{finding} did not recur in {replays} replays."),
            ShrinkOutcome::Unconfirmed => format!(
                "{finding} recurred in {} of {replays} replays, but no plan was confirmed to reproduce it. Raise --runs and --budget.",
                self.trials.iter().filter(|trial| trial.recurred == Some(true)).count()
            ),
            ShrinkOutcome::NeedsNoFault => {
                format!("{finding} needs no fault; reproduced in {rate}.")
            }
            ShrinkOutcome::Reproduced => format!(
                "{finding} recurs with {count} of {original_faults} faults ({}); reproduced in {rate}.",
                faults.join("; ")
            ),
        };
        let dropped = original.settings.keys().filter(|name| !minimal.settings.contains_key(*name));
        let dropped = Vec::from_iter(dropped.map(String::as_str));
        if !dropped.is_empty() {
            text += &format!(" It also occurs with the default of {}.", dropped.join(", "));
        }
        if minimal.workloads != original.workloads {
            text += &format!(" The {} workload is enough.", minimal.workloads.join(","));
        }
        if minimal.nodes != original.nodes {
            text += &format!(" A cluster of {} is enough.", minimal.nodes);
        }
        text.extend(
            self.stopped.iter().map(|reason| format!(" Shrinking stopped early: {reason}.")),
        );
        let others = self.other_findings.iter();
        text.extend(others.map(|(other, dir)| format!(" The replay {dir} also found {other}.")));
        text
    }
}
