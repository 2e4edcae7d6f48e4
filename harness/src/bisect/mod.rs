//! Bisection: finding the build of a store with which a run's finding begins or ends.
//!
//! Each trial repeats the run's plan with another build and another seed, and is stored under
//! `bisect/` in the original run's directory. The result goes into `bisect.json`.

mod search;

use std::time::{Duration, Instant};

use anyhow::anyhow;
use deposed_analysis::Signature;
use deposed_checkers::Verdict;
use deposed_core::BuildChoice;
use deposed_core::plan::Plan;
use deposed_report::HitRate;
use serde::Serialize;

use self::search::Estimate;
use crate::interrupt::Interrupt;
use crate::replay::{Replays, select_finding, signatures};
use crate::run_dir::RunDir;
use crate::{Failure, exit};

/// The inconclusive runs in a row after which a build is skipped.
const INCONCLUSIVE_MAX: u32 = 3;

/// The settings of a bisection.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// Two or more builds, oldest first.
    pub(crate) builds: Vec<BuildChoice>,
    /// The name or id of the finding. By default, the first one that the run reports.
    pub(crate) finding: Option<String>,
    /// The probability, below 1, that the result must have.
    pub(crate) confidence: f64,
    /// The time after which no further trial starts.
    pub(crate) budget: Duration,
    /// Further arguments for each `deposed run`, such as the cluster or secrets. Never stored.
    pub(crate) run_args: Vec<String>,
}

/// The runs of one build.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct TestedBuild {
    /// The build.
    pub(crate) build: BuildChoice,
    /// Its conclusive runs.
    pub(crate) rate: HitRate,
    /// The directories of all its runs, relative to that of the original run.
    pub(crate) trials: Vec<String>,
    /// The reason why the build could not be tested.
    pub(crate) skipped: Option<String>,
    #[serde(skip)]
    inconclusive: u32,
}

/// Two builds between which a finding begins or ends.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Boundary {
    /// The build without the finding.
    pub(crate) good: BuildChoice,
    /// The nearest build that has it.
    pub(crate) bad: BuildChoice,
    /// The probability that this is right, if all builds with the defect show it equally often.
    pub(crate) confidence: f64,
}

/// The contents of `bisect.json`.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Bisection {
    /// The finding.
    pub(crate) finding: Signature,
    /// The result in words.
    pub(crate) summary: String,
    /// The boundary, if one was located with the required confidence.
    pub(crate) boundary: Option<Boundary>,
    /// All builds, oldest first.
    pub(crate) builds: Vec<TestedBuild>,
}

/// Bisects the finding of the run in `dir` and writes the result there. `progress` gets a build
/// after each of its trials. The current executable must be one that calls [`crate::main`].
///
/// # Errors
/// If the run does not have the finding, or if its plan cannot be repeated.
pub(crate) fn bisect(
    dir: &RunDir,
    options: &Options,
    interrupt: &Interrupt,
    progress: &dyn Fn(&TestedBuild),
) -> Result<Bisection, Failure> {
    let finding = select_finding(&dir.results()?, options.finding.as_deref())?;
    let replays = Replays { dir, folder: "bisect", run_args: &options.run_args, interrupt };
    // Failing fast could stop at another anomaly before this one occurs.
    let plan = Plan { fail_fast: false, ..dir.plan()? };
    let mut builds = Vec::from_iter(options.builds.iter().cloned().map(TestedBuild::new));
    let (start, mut stopped) = (Instant::now(), None);
    loop {
        let (usable, rates) = usable(&builds);
        let next = (usable.len() >= 2).then(|| search::next(&rates, options.confidence)).flatten();
        let Some(next) = next.map(|next| usable[next]) else { break };
        let out_of_time = (start.elapsed() >= options.budget).then_some("--budget");
        stopped = interrupt.by().or(out_of_time);
        if stopped.is_some() {
            break;
        }
        let is_first = builds.iter().all(|tested| tested.trials.is_empty());
        match builds[next].run(&plan, &finding, &replays) {
            Ok(()) => {}
            Err(_) if interrupt.by().is_some() => continue,
            Err(failure) if is_first && failure.code() == exit::USAGE => return Err(failure),
            Err(failure) => builds[next].skipped = Some(failure.to_string()),
        }
        progress(&builds[next]);
    }
    if builds.iter().all(|tested| tested.trials.is_empty()) {
        let reason = builds.iter().find_map(|tested| tested.skipped.as_deref()).or(stopped);
        let reason = reason.unwrap_or("there are fewer than two");
        return Err(Failure::infrastructure(anyhow!("no build was tested: {reason}")));
    }
    let (summary, boundary) = conclude(&finding, &builds, stopped);
    let bisection = Bisection { finding, summary, boundary, builds };
    dir.write_json("bisect.json", &bisection)?;
    Ok(bisection)
}

/// Returns the positions and rates of the builds that are not skipped.
fn usable(builds: &[TestedBuild]) -> (Vec<usize>, Vec<HitRate>) {
    let usable = builds.iter().enumerate().filter(|(_, tested)| tested.skipped.is_none());
    usable.map(|(position, tested)| (position, tested.rate)).unzip()
}

impl TestedBuild {
    fn new(build: BuildChoice) -> Self {
        Self { build, rate: HitRate::default(), trials: Vec::new(), skipped: None, inconclusive: 0 }
    }

    fn run(
        &mut self,
        plan: &Plan,
        finding: &Signature,
        replays: &Replays<'_>,
    ) -> Result<(), Failure> {
        let mut plan = plan.clone();
        (plan.system.version, plan.system.path) = match &self.build {
            BuildChoice::Version(version) => (Some(version.clone()), None),
            BuildChoice::Path(path) => (None, Some(path.clone())),
            BuildChoice::Image(_) => (None, None),
        };
        plan.system.image = self.build.image().map(Into::into);
        // Every build gets the same seeds, starting with the one that is known to work.
        crate::plan::trust_build(&self.build);
        plan.seed = plan.seed.wrapping_add(self.trials.len() as u64);
        let (name, results) = replays.run(&plan)?;
        self.trials.push(name);
        let is_hit = signatures(&results).contains(finding);
        if is_hit || (results.verdict != Verdict::Unknown && results.gaps.is_empty()) {
            self.rate.record(is_hit);
            self.inconclusive = 0;
        } else {
            self.inconclusive += 1;
            if self.inconclusive >= INCONCLUSIVE_MAX && self.rate.hits == 0 {
                let reason = results.gaps.first().map_or(&results.reason, |gap| &gap.reason);
                self.skipped = Some(format!("its runs are inconclusive: {reason}"));
            }
        }
        Ok(())
    }
}

/// Words the result, and returns the boundary if the search has ended with one.
fn conclude(
    finding: &Signature,
    builds: &[TestedBuild],
    stopped: Option<&str>,
) -> (String, Option<Boundary>) {
    // An unfinished search has several equally probable boundaries, of which none may be named.
    if let Some(cause) = stopped {
        return (format!("Stopped by {cause} before the boundary of {finding} was located."), None);
    }
    let (usable, rates) = usable(builds);
    let [first, .., last] = usable[..] else {
        return ("Fewer than two of the builds could be tested.".into(), None);
    };
    let (first, last) = (&builds[first].build, &builds[last].build);
    let (estimate, confidence) = search::estimate(&rates);
    let percent = (confidence * 100.0).floor().min(99.0);
    let mut boundary = None;
    let text = match estimate {
        Estimate::NotSeen => format!(
            "{finding} recurred in neither {first} nor {last}. Begin or end the list with a build that has it."
        ),
        Estimate::Everywhere if confidence == 1.0 => {
            format!(
                "{finding} is in both {first} and {last}. Extend the list to find its boundary."
            )
        }
        Estimate::Everywhere => format!("{finding} has not been ruled out for any build."),
        Estimate::Boundary { good, bad } => {
            let (good, bad) = (usable[good], usable[bad]);
            let between = builds[good.min(bad) + 1..good.max(bad)].iter();
            let skipped = Vec::from_iter(between.map(|tested| tested.build.to_string())).join(", ");
            let (is_fix, good, bad) = (bad < good, &builds[good].build, &builds[bad].build);
            boundary = Some(Boundary { good: good.clone(), bad: bad.clone(), confidence });
            let place = match is_fix {
                true => format!("is last in {bad} and gone in {good}"),
                false => format!("is absent in {good} and first in {bad}"),
            };
            let gap = (!skipped.is_empty()).then(|| format!(" Skipped between them: {skipped}."));
            format!("{finding} {place}, with {percent}% confidence.{}", gap.unwrap_or_default())
        }
    };
    (text, boundary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_conclusion_names_skipped_builds_and_an_unfinished_search_has_no_boundary() {
        let tested = |version: &str, hits, runs| TestedBuild {
            rate: HitRate { hits, runs },
            skipped: (runs == 0).then(|| "does not start".into()),
            ..TestedBuild::new(BuildChoice::Version(version.into()))
        };
        let builds = [tested("1", 3, 4), tested("2", 0, 0), tested("3", 0, 3)];
        let finding = Signature::new("toy", "G2-item");
        let (text, boundary) = conclude(&finding, &builds, None);
        let expected =
            "G2-item is last in 1 and gone in 3, with 93% confidence. Skipped between them: 2.";
        assert_eq!((&*text, boundary.is_some()), (expected, true));
        assert!(conclude(&finding, &builds, Some("--budget")).1.is_none());
    }
}
