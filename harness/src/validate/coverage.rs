//! The record of what the trials have achieved, from which the next one is planned.
//!
//! Each choice of the planner has a [`ChoiceCount`], and the planner takes the one that has had the least.
//! The surveys and rows of the [table of crash points](super::crash_points) have [`Attempts`].

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_analysis::validation::Injected;
use deposed_core::scenario::{Experiment, ExperimentRecord};
use deposed_core::{CrashPoint, Effect, PointCall};
use serde::{Deserialize, Serialize};

use crate::campaign::Played;
use crate::campaign::trial::{Credit, Goal, Record, Topic};

/// The times that a survey or a row is begun in vain before it is given up.
const MISSES_MAX: u32 = 2;
/// The traces that must list a point, unless a survey does. Words of a log line that vary, and random
/// names of files, would otherwise make new rows without end.
const TRACES_MIN: u32 = 2;

/// The choices and crash points that have been tried.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Coverage {
    /// The count of each choice, by its name.
    pub(super) counts: BTreeMap<Topic, BTreeMap<String, ChoiceCount>>,
    /// The attempts at each survey, by its site's name, and at each row, by its own.
    attempts: BTreeMap<String, Attempts>,
    /// The points of each site in order of first appearance, with the number of traces that listed each.
    seen: BTreeMap<String, Vec<(CrashPoint, u32)>>,
    /// The number of other builds that were validated before this one.
    build: u32,
    /// For each row that was done on one of them, the number of the last such build, from 1.
    last_builds: BTreeMap<String, u32>,
    /// How often each kind of file was damaged, by the option of `corrupt` that does so.
    pub(super) corruptions: BTreeMap<String, u32>,
    /// For each situation, how many experiments were not cut off and the milliseconds that they took.
    times: BTreeMap<String, (u64, u64)>,
}

/// The outcomes of one choice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChoiceCount {
    /// The number of times that a trial got to it.
    pub(super) tried: u32,
    /// The number of those in which its fault took effect, and the trial was not `unknown`.
    pub(super) proven: u32,
    /// The number of those in which the fault challenged some guarantee.
    pub(super) challenges: u32,
    /// The number of its experiments that have given an answer: they were finished, or showed a violation.
    pub(super) answered: u32,
}

/// The attempts at a survey or a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Attempts {
    /// Those whose experiment was finished.
    pub(super) finished: u32,
    /// Those in which the point was not reached, or whose trial ended early or was `unknown`.
    missed: u32,
}

impl Attempts {
    /// Whether it has been neither done nor given up.
    pub(super) const fn is_open(self) -> bool {
        self.finished == 0 && self.missed < MISSES_MAX
    }

    /// A number that is least for what is to be tried next.
    pub(super) const fn turns(self) -> u32 {
        self.finished * MISSES_MAX + self.missed
    }
}

impl ChoiceCount {
    /// The turns that the choice has had. One that challenged nothing counts half, so the planner
    /// tries it again sooner, but never gets stuck on it.
    pub(super) fn turns(self) -> f64 {
        f64::from(self.tried + self.challenges) / 2.0
    }
}

impl Coverage {
    /// Adds what some trials have achieved. One that is `unknown` may have hidden what its faults did,
    /// so those only count as tried.
    pub(crate) fn with(mut self, records: &[Record]) -> Self {
        for record in records.iter().filter(|record| record.verdict().is_some()) {
            let Some(played) = record.played() else { continue };
            for option in
                played.run.injections.iter().filter_map(|injection| injection.corruption.clone())
            {
                *self.corruptions.entry(option).or_default() += 1;
            }
            for (credits, experiment) in record.trial.credits.iter().zip(&played.run.experiments) {
                for credit in credits {
                    self.add(record, played, experiment, credit);
                }
            }
        }
        self
    }

    /// Forgets everything but the order in which rows were last done, for another build of the store.
    pub(super) fn for_new_build(self) -> Self {
        let build = self.build + 1;
        let mut last_builds = self.last_builds;
        let done = self.attempts.into_iter().filter(|(_, attempts)| attempts.finished > 0);
        last_builds.extend(done.map(|(name, _)| (name, build)));
        Self { build, last_builds, ..Self::default() }
    }

    fn add(
        &mut self,
        record: &Record,
        played: Played<'_>,
        experiment: &ExperimentRecord,
        credit: &Credit,
    ) {
        let planned = &played.scenario.experiments[experiment.experiment];
        let injection = credit
            .injection
            .as_ref()
            .and_then(|name| injection_of(played, planned, experiment, name));
        let mut violation_times = record.violations().filter_map(|violation| violation.first_ms);
        let has_violation =
            violation_times.any(|time| played.experiment_at(time) == experiment.experiment);
        if experiment.is_cut_off && injection.is_none() && !has_violation {
            return;
        }
        let is_finished = record.has_finished(experiment);
        let points = injection.and_then(|injection| injection.listed.as_ref());
        match &credit.goal {
            Goal::Choice { topic, name } => {
                let is_conclusive = record.is_conclusive();
                let proven = injection
                    .filter(|injection| is_conclusive && injection.effect == Effect::Proven);
                let count = self.count_mut(*topic, name);
                count.tried += 1;
                count.proven += u32::from(proven.is_some());
                count.challenges +=
                    u32::from(proven.is_some_and(|injection| !injection.challenged.is_empty()));
                count.answered += u32::from(is_finished || has_violation);
                if *topic == Topic::Situation {
                    self.add_time(name, experiment);
                }
            }
            Goal::Survey { site } => {
                self.add_attempt(site, is_finished && points.is_some());
                self.add_points(site, points, TRACES_MIN);
            }
            Goal::Row { site, name } => {
                self.add_attempt(name, is_finished);
                self.add_points(site, points, 1);
            }
        }
    }

    fn add_attempt(&mut self, name: &str, has_finished: bool) {
        let attempts = self.attempts.entry(name.into()).or_default();
        attempts.finished += u32::from(has_finished);
        attempts.missed += u32::from(!has_finished);
    }

    fn add_points(&mut self, site: &str, points: Option<&Vec<CrashPoint>>, traces: u32) {
        // A trace without a file operation lists every log line, for the sake of stores that use `mmap`.
        let is_log = |point: &CrashPoint| point.call == PointCall::Log;
        let has_files = self.seen.values().flatten().any(|(point, _)| !is_log(point));
        let points = points.filter(|points| !has_files || !points.iter().all(is_log));
        let seen = self.seen.entry(site.into()).or_default();
        for point in points.into_iter().flatten() {
            match seen.iter_mut().find(|(known, _)| known == point) {
                Some((_, count)) => *count += traces,
                None => seen.push((point.clone(), traces)),
            }
        }
    }

    fn add_time(&mut self, situation: &str, experiment: &ExperimentRecord) {
        if let Some(ended_ns) = experiment.ended_ns.filter(|_| !experiment.is_cut_off) {
            let (count, total_ms) = self.times.entry(situation.into()).or_default();
            *count += 1;
            *total_ms += ended_ns.saturating_sub(experiment.began_ns) / 1_000_000;
        }
    }

    /// The mean time of a situation. `guess` counts as one more measurement.
    pub(super) fn usual_time(&self, situation: &str, guess: Duration) -> Duration {
        let (count, ms) = self.times.get(situation).copied().unwrap_or_default();
        (guess + Duration::from_millis(ms)) / (count as u32 + 1)
    }

    pub(super) fn count(&self, topic: Topic, name: &str) -> ChoiceCount {
        self.counts.get(&topic).and_then(|all| all.get(name)).copied().unwrap_or_default()
    }

    pub(super) fn count_mut(&mut self, topic: Topic, name: &str) -> &mut ChoiceCount {
        self.counts.entry(topic).or_default().entry(name.into()).or_default()
    }

    /// The names of the choices of one topic whose fault has taken effect.
    pub(super) fn proven(&self, topic: Topic) -> impl Iterator<Item = &String> {
        let all = self.counts.get(&topic).into_iter().flatten();
        all.filter(|(_, count)| count.proven > 0).map(|(name, _)| name)
    }

    /// The number of bits that were flipped in each kind of file.
    pub(super) fn flips(&self) -> BTreeMap<String, u32> {
        let flips =
            |(option, &count): (&String, &u32)| Some((option.strip_prefix("flip=")?.into(), count));
        self.corruptions.iter().filter_map(flips).collect()
    }

    /// The attempts at the survey of a site, or at a row.
    pub(super) fn attempts(&self, name: &str) -> Attempts {
        self.attempts.get(name).copied().unwrap_or_default()
    }

    /// The crash points of a site, in order of first appearance.
    pub(super) fn points(&self, site: &str) -> impl Iterator<Item = &CrashPoint> + use<'_> {
        let seen = self.seen.get(site).into_iter().flatten();
        seen.filter(|(_, traces)| *traces >= TRACES_MIN).map(|(point, _)| point)
    }

    /// Whether a site has been surveyed, and has shown no point.
    pub(super) fn has_no_points(&self, site: &str) -> bool {
        self.attempts(site).finished > 0 && self.points(site).next().is_none()
    }

    /// The number of the last other build on which a row was done, or 0.
    pub(super) fn last_build(&self, row: &str) -> u32 {
        self.last_builds.get(row).copied().unwrap_or(0)
    }
}

/// Returns what came of the step of an experiment that injects a fault under a name.
fn injection_of<'a>(
    played: Played<'a>,
    planned: &Experiment,
    record: &ExperimentRecord,
    name: &str,
) -> Option<&'a Injected> {
    let position = planned.injection(name, planned.step_count())?;
    let mut own = played
        .run
        .injections
        .iter()
        .filter(|injection| injection.place.experiment == record.experiment);
    own.find(|injection| injection.place.position == position)
}
