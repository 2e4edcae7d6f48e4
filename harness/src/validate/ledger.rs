//! The record of what the walks have achieved, from which the next one is planned.
//!
//! Each choice of the planner has a [`Tally`], and the planner takes the one that has had the least.
//!
//! Crash points are tried in rounds, for each fault and phase on their own. In round 0 a trigger
//! passes over every point at which that fault has struck anywhere, so each distinct point comes
//! before any repetition. In round `n` it passes over those at which it has struck `n` times in this
//! phase. A round ends when the phase is played through and the trigger does not fire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_analysis::validation::Injected;
use deposed_checkers::Verdict;
use deposed_core::{CrashPoint, Effect};
use serde::{Deserialize, Serialize};

use super::trial::{Entry, Outcome, Record, Site, Topic};

/// The choices and crash points that have been tried.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ledger {
    /// The tally of each choice, by its name.
    pub(super) tallies: BTreeMap<Topic, BTreeMap<String, Tally>>,
    pub(super) sweeps: Vec<Sweep>,
    /// The crash points that the store has been seen to pass.
    pub(super) seen: BTreeSet<CrashPoint>,
    /// Those at which a fault has struck in a trial that was not `unknown`.
    pub(super) tested: BTreeSet<CrashPoint>,
    /// How often each kind of file was damaged, by the option of `corrupt` that does so.
    pub(super) corruptions: BTreeMap<String, u32>,
    /// For each situation, how many were played to their end and the milliseconds that they took.
    times: BTreeMap<String, (u64, u64)>,
}

/// The outcomes of one choice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tally {
    /// The number of times that a trial got to its step.
    pub(super) tried: u32,
    /// The number of those in which its fault took effect, and the trial was not `unknown`.
    pub(super) proven: u32,
    /// The number of those in which the fault challenged some guarantee.
    pub(super) challenges: u32,
}

/// The progress at one site.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Sweep {
    pub(super) site: Site,
    pub(super) round: u32,
    /// The points at which the fault has struck, once for each time.
    pub(super) hits: Vec<CrashPoint>,
}

impl Tally {
    /// The turns that the choice has had. One that challenged nothing counts half, so the planner
    /// tries it again sooner, but never gets stuck on it.
    pub(super) fn turns(self) -> f64 {
        f64::from(self.tried + self.challenges) / 2.0
    }
}

impl Ledger {
    /// Adds what some trials have achieved. One that is `unknown` may have hidden what its faults did,
    /// so those only count as tried. Its crash points count, lest one that hangs be tried for ever.
    pub(crate) fn with(mut self, records: &[Record]) -> Self {
        for record in records {
            let (Some(outcome), Some(verdict)) = (&record.outcome, record.verdict()) else {
                continue;
            };
            let is_conclusive = verdict != Verdict::Unknown;
            self.seen.extend(outcome.crash_points.iter().cloned());
            if is_conclusive {
                self.tested.extend(outcome.injections.iter().filter_map(Injected::point));
            }
            for option in outcome.injections.iter().filter_map(|it| it.corruption.clone()) {
                *self.corruptions.entry(option).or_default() += 1;
            }
            self.time_situations(&record.trial.entries, outcome);
            for (step, entry) in record.trial.entries.iter().filter(|it| it.0 < outcome.steps_taken)
            {
                let injection = outcome.injections.iter().find(|it| it.step == *step);
                self.add(entry, injection, outcome, is_conclusive);
            }
        }
        self
    }

    fn add(&mut self, entry: &Entry, injection: Option<&Injected>, of: &Outcome, counts: bool) {
        match (entry, injection) {
            (Entry::Choice { topic, name }, _) => {
                let proven = injection.filter(|it| counts && it.effect == Effect::Proven);
                let tally = self.tally_mut(*topic, name);
                tally.tried += 1;
                tally.proven += u32::from(proven.is_some());
                tally.challenges += u32::from(proven.is_some_and(|it| !it.challenged.is_empty()));
            }
            (Entry::CrashPoint { site, round, is_first }, Some(injection)) => {
                // The last phase of a walk may have been cut short.
                let is_last = of.injections.iter().all(|it| it.step <= injection.step);
                let sweep = self.sweep_mut(site);
                sweep.hits.extend(injection.point());
                if *is_first && injection.effect == Effect::Skipped && !is_last {
                    sweep.round = sweep.round.max(round + 1);
                }
            }
            (Entry::CrashPoint { .. }, None) => {}
        }
    }

    /// A situation lasts from its first injection to that of the next.
    fn time_situations(&mut self, entries: &[(usize, Entry)], outcome: &Outcome) {
        let mut starts = Vec::new();
        for (step, entry) in entries {
            let begins = outcome.injections.iter().filter(|it| it.step >= *step);
            if let Entry::Choice { topic: Topic::Situation, name } = entry {
                starts.extend(begins.map(|it| it.begin_ms).min().map(|begin| (name, begin)));
            }
        }
        for pair in starts.windows(2) {
            let (count, ms) = self.times.entry(pair[0].0.clone()).or_default();
            (*count, *ms) = (*count + 1, *ms + pair[1].1.saturating_sub(pair[0].1));
        }
    }

    /// The mean time of a situation. `guess` counts as one more measurement.
    pub(super) fn usual_time(&self, situation: &str, guess: Duration) -> Duration {
        let (count, ms) = self.times.get(situation).copied().unwrap_or_default();
        (guess + Duration::from_millis(ms)) / (count as u32 + 1)
    }

    pub(super) fn tally(&self, topic: Topic, name: &str) -> Tally {
        self.tallies.get(&topic).and_then(|all| all.get(name)).copied().unwrap_or_default()
    }

    pub(super) fn tally_mut(&mut self, topic: Topic, name: &str) -> &mut Tally {
        self.tallies.entry(topic).or_default().entry(name.into()).or_default()
    }

    /// The names of the choices of one topic whose fault has taken effect.
    pub(super) fn proven(&self, topic: Topic) -> impl Iterator<Item = &String> {
        let all = self.tallies.get(&topic).into_iter().flatten();
        all.filter(|(_, tally)| tally.proven > 0).map(|(name, _)| name)
    }

    pub(super) fn round(&self, site: &Site) -> u32 {
        self.sweeps.iter().find(|sweep| sweep.site == *site).map_or(0, |sweep| sweep.round)
    }

    /// Whether nothing has struck in a phase, although rounds 1 and 2 would have taken any point.
    pub(super) fn has_no_points(&self, phase: &str) -> bool {
        let own = || self.sweeps.iter().filter(|sweep| sweep.site.phase == phase);
        own().all(|sweep| sweep.hits.is_empty()) && own().any(|sweep| sweep.round > 2)
    }

    /// Returns the name and the contents of the list of points that a trigger passes over.
    pub(super) fn list(&self, site: &Site, round: u32) -> (String, BTreeSet<CrashPoint>) {
        let Site { fault, phase } = site;
        let of_fault = self.sweeps.iter().filter(|sweep| sweep.site.fault == *fault);
        if round == 0 {
            return (fault.clone(), of_fault.flat_map(|sweep| sweep.hits.clone()).collect());
        }
        let hits = Vec::from_iter(of_fault.filter(|it| it.site == *site).flat_map(|it| &it.hits));
        let is_done =
            |point: &&&CrashPoint| hits.iter().filter(|it| it == point).count() >= round as usize;
        let done = hits.iter().filter(is_done).map(|&point| point.clone());
        (format!("{fault}-{phase}-{round}"), done.collect())
    }

    fn sweep_mut(&mut self, site: &Site) -> &mut Sweep {
        let known = self.sweeps.iter().position(|sweep| sweep.site == *site);
        let position = known.unwrap_or_else(|| {
            self.sweeps.push(Sweep { site: site.clone(), round: 0, hits: Vec::new() });
            self.sweeps.len() - 1
        });
        &mut self.sweeps[position]
    }
}
