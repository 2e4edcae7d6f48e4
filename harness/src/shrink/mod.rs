//! Shrinking: reducing a failed run to the fewest and shortest faults that cause the same finding.
//!
//! Each trial is a complete run in a child process, stored under `shrink/` in the original run's
//! directory. The result goes into `shrink.json`, and the minimal plan into `minimal-plan.json`.

mod search;
mod trial;

use std::time::{Duration, Instant};

use anyhow::anyhow;
use deposed_core::{Injection, quote};
use serde::{Deserialize, Serialize};
pub use trial::Trial;

use self::search::{Candidate, Search};
use self::trial::{Trials, findings};
use crate::Failure;
use crate::interrupt::Interrupt;
use crate::run_dir::RunDir;

const MINIMAL_PLAN: &str = "minimal-plan.json";

/// The settings of a search.
#[derive(Debug, Clone)]
pub struct Options {
    /// The anomaly that must recur. By default, the first one that the run reports.
    pub finding: Option<String>,
    /// The time limit. A trial that has started is always finished.
    pub budget: Duration,
    /// The number of runs that measure the reproduction rate.
    pub runs: usize,
    /// Further arguments for each `deposed run`, such as the cluster or secrets. Never stored.
    pub run_args: Vec<String>,
}

/// The conclusion of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The finding recurred with the resulting schedule.
    Reproduced,
    /// The finding recurred without any fault.
    NeedsNoFault,
    /// No trial showed the finding.
    DidNotRecur,
}

/// The contents of `shrink.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Shrunk {
    /// The conclusion.
    pub outcome: Outcome,
    /// The result in words, for reports.
    pub summary: String,
    /// The command that runs the minimal plan, if there is one.
    pub command: Option<String>,
    /// The name of the anomaly.
    pub finding: String,
    /// The reason why the search ended early, in which case a smaller schedule may exist.
    pub stopped: Option<String>,
    /// The number of injections in the original run.
    pub original_faults: usize,
    /// The smallest schedule that showed the finding.
    pub schedule: Vec<Injection>,
    /// The number of `runs` that showed the finding.
    pub reproduced: usize,
    /// The number of runs of the minimal plan after the search. The search's own trials would bias
    /// the rate upwards and are not counted.
    pub runs: usize,
    /// All trials in order.
    pub trials: Vec<Trial>,
}

/// Shrinks the run in `dir` and writes the result there. The current executable must be one that
/// calls [`crate::main`].
///
/// # Errors
/// If the run does not have the finding, or if not a single trial could be completed.
pub fn shrink(
    dir: &RunDir,
    options: &Options,
    interrupt: &Interrupt,
    progress: &dyn Fn(&Trial),
) -> Result<Shrunk, Failure> {
    let finding = select_finding(&findings(&dir.results()?), options.finding.as_deref())?;
    let plan = dir.plan()?;
    let schedule = if plan.faults.is_empty() { Vec::new() } else { dir.schedule()? };
    let original_faults = schedule.len();
    let original = Candidate { schedule, time_ms: plan.limits.time.as_millis() as u64 };
    let mut trials = Trials {
        dir,
        plan,
        finding: &finding,
        run_args: &options.run_args,
        interrupt,
        progress,
        overhead: Duration::ZERO,
        done: Vec::new(),
    };

    let start = Instant::now();
    let within_budget = |needed: Duration| match start.elapsed() + needed <= options.budget {
        true => Ok(()),
        false => Err(Failure::usage(anyhow!(
            "--budget leaves no time for another trial, which needs about {needed:.0?}"
        ))),
    };
    let mut search = Search::new(original, |candidate: &Candidate, best: &Candidate| {
        let reserved = (trials.cost(best) * options.runs as u32).min(options.budget / 3);
        within_budget(trials.cost(candidate) + reserved)?;
        trials.run(candidate)
    });
    let ending = search.minimize();
    let (best, recurred) = (search.best, search.recurred);
    let mut stopped = match ending {
        Err(failure) if trials.done.is_empty() => return Err(failure),
        ending => ending.err(),
    };
    let searched = trials.done.len();
    if recurred {
        dir.write_json(MINIMAL_PLAN, &trials.plan_for(&best))?;
        let measured = (0..options.runs).try_for_each(|_| {
            within_budget(trials.cost(&best))?;
            trials.run(&best).map(drop)
        });
        stopped = stopped.or(measured.err());
    }

    let mut shrunk = Shrunk {
        outcome: match (recurred, best.schedule.is_empty()) {
            (false, _) => Outcome::DidNotRecur,
            (true, true) => Outcome::NeedsNoFault,
            (true, false) => Outcome::Reproduced,
        },
        summary: String::new(),
        command: recurred.then(|| {
            let path = dir.file(MINIMAL_PLAN);
            format!("deposed run --plan {}", quote(&path.to_string_lossy()))
        }),
        finding: finding.clone(),
        stopped: stopped.map(|failure| failure.to_string()),
        original_faults,
        schedule: best.schedule,
        reproduced: trials.done[searched..].iter().filter(|trial| trial.recurred).count(),
        runs: trials.done.len() - searched,
        trials: trials.done,
    };
    shrunk.summary = shrunk.describe();
    dir.write_json("shrink.json", &shrunk)?;
    Ok(shrunk)
}

fn select_finding(found: &[String], wanted: Option<&str>) -> Result<String, Failure> {
    let selected = found.iter().find(|name| wanted.is_none_or(|wanted| wanted == *name));
    selected.cloned().ok_or_else(|| {
        Failure::nothing_selected(match found {
            [] => anyhow!("this run found no anomaly, so there is nothing to shrink"),
            _ => anyhow!("--finding must be one of this run's anomalies: {}", found.join(", ")),
        })
    })
}

impl Shrunk {
    fn describe(&self) -> String {
        let Self { finding, reproduced, runs, original_faults, .. } = self;
        let rate = match runs {
            0 => "the reproduction rate was not measured".to_owned(),
            _ => format!("reproduced in {reproduced} of {runs} runs"),
        };
        let mut faults = Vec::from_iter(self.schedule.iter().take(3).map(describe_injection));
        faults.extend((self.schedule.len() > 3).then(|| "and more".to_owned()));
        let mut text = match self.outcome {
            Outcome::DidNotRecur => {
                format!("{finding} did not recur in {} replays.", self.trials.len())
            }
            Outcome::NeedsNoFault => format!("{finding} needs no fault; {rate}."),
            Outcome::Reproduced => format!(
                "{finding} recurs with {} of {original_faults} faults ({}); {rate}.",
                self.schedule.len(),
                faults.join("; ")
            ),
        };
        text.extend(
            self.stopped.iter().map(|reason| format!(" Shrinking stopped early: {reason}.")),
        );
        text
    }
}

/// Describes an injection by role, as in `partition leader | n2 n3 for 3.0 s`.
fn describe_injection(injection: &Injection) -> String {
    let nodes = injection.choice.nodes.join(" ");
    let place = injection.choice.parameters["cut"].as_str().unwrap_or(&nodes);
    let is_leader = |word: &str| injection.primaries.iter().any(|node| node == word);
    let roles =
        Vec::from_iter(place.split(' ').map(|word| if is_leader(word) { "leader" } else { word }));
    format!(
        "{} {} for {:.1} s",
        injection.fault,
        roles.join(" "),
        injection.duration_ms as f64 / 1e3
    )
}
