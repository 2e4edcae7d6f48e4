//! The record of what the walks have tried, from which the next one is planned.
//!
//! Crash points are tried in rounds, for each fault and situation on their own. In round 0 a trigger
//! passes over every point at which that fault has struck anywhere, so each distinct point comes
//! before any repetition. In round `n` it passes over those at which it has struck `n` times in this
//! situation. A round ends when the situation is played through and the trigger does not fire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_analysis::validation::Injected;
use deposed_checkers::Verdict;
use deposed_core::{CrashPoint, Effect};
use serde::{Deserialize, Serialize};

use super::trial::Record;

/// The time that any move costs besides injecting and healing its fault.
const BASE_OVERHEAD: Duration = Duration::from_millis(300);

/// The moves, pairs of moves and crash points that have been tried.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(super) moves: BTreeSet<String>,
    pub(super) pairs: BTreeSet<String>,
    pub(super) sweeps: Vec<Sweep>,
    /// The crash points that the store has been seen to pass.
    pub(super) seen: BTreeSet<CrashPoint>,
    /// Those at which a fault has struck in a trial that was not `unknown`.
    pub(super) tested: BTreeSet<CrashPoint>,
    /// How often each kind of file was damaged, by the option of `corrupt` that does so.
    #[serde(default)]
    pub(super) corruptions: BTreeMap<String, u32>,
    /// For each fault, its injections and the milliseconds that it took to apply and heal them.
    overheads: BTreeMap<String, (u64, u64)>,
    /// For each kind of excursion, how many were played and the milliseconds that they took.
    #[serde(default)]
    excursions: BTreeMap<String, (u64, u64)>,
}

/// One fault at the crash points of one situation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Site {
    pub(super) fault: String,
    pub(super) situation: String,
}

/// The progress at one site.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Sweep {
    pub(super) site: Site,
    pub(super) round: u32,
    /// How often the situation has been brought about for this fault.
    #[serde(default)]
    pub(super) visits: u32,
    /// The points at which the fault has struck, once for each time.
    pub(super) hits: Vec<CrashPoint>,
}

/// The meaning of one step of a walk for the ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Entry {
    /// The first step of an excursion.
    Excursion { kind: String },
    Move {
        name: String,
        /// Its name together with the move before it.
        pair: Option<String>,
    },
    CrashPoint {
        site: Site,
        round: u32,
        /// Whether the situation is sure to occur. A later link of a chain needs the one before.
        is_first: bool,
    },
}

impl Ledger {
    /// Adds what some trials have tried. One that is `unknown` may have hidden what its moves did, so
    /// only its crash points count, lest a point that hangs the store be tried for ever.
    pub(crate) fn with(mut self, records: &[Record]) -> Self {
        for record in records {
            let (Some(outcome), Some(verdict)) = (&record.outcome, record.verdict()) else {
                continue;
            };
            self.seen.extend(outcome.crash_points.iter().cloned());
            if verdict != Verdict::Unknown {
                self.tested.extend(outcome.injections.iter().filter_map(Injected::point));
            }
            self.time_excursions(record);
            let last_step = outcome.injections.iter().map(|injection| injection.step).max();
            for injection in &outcome.injections {
                if injection.effect != Effect::Skipped && injection.hit.is_none() {
                    let (count, ms) = self.overheads.entry(injection.fault.clone()).or_default();
                    (*count, *ms) = (*count + 1, *ms + injection.overhead_ms);
                }
                if let Some(option) = &injection.corruption {
                    *self.corruptions.entry(option.clone()).or_default() += 1;
                }
                let entry = record.trial.entries.get(&injection.step);
                if let Some(Entry::CrashPoint { site, is_first: true, .. }) = entry {
                    self.sweep_mut(site).visits += 1;
                }
                match (entry, injection.point()) {
                    (Some(Entry::CrashPoint { site, .. }), Some(point)) => {
                        self.sweep_mut(site).hits.push(point);
                    }
                    // The last situation of a walk may have been cut short.
                    (Some(Entry::CrashPoint { site, round, is_first: true }), None)
                        if injection.effect == Effect::Skipped
                            && Some(injection.step) != last_step =>
                    {
                        let sweep = self.sweep_mut(site);
                        sweep.round = sweep.round.max(round + 1);
                    }
                    (Some(entry @ Entry::Move { .. }), _)
                        if injection.effect == Effect::Proven && verdict != Verdict::Unknown =>
                    {
                        self.expect(entry);
                    }
                    _ => {}
                }
            }
        }
        self
    }

    /// An excursion lasts from its first injection to that of the next.
    fn time_excursions(&mut self, record: &Record) {
        let injections = || record.outcome.iter().flat_map(|outcome| &outcome.injections);
        let begin = |step| injections().filter(|it| it.step >= step).map(|it| it.begin_ms).min();
        let starts = record.trial.excursions().map_while(|(step, kind)| Some((kind, begin(step)?)));
        for pair in Vec::from_iter(starts).windows(2) {
            let (count, ms) = self.excursions.entry(pair[0].0.into()).or_default();
            (*count, *ms) = (*count + 1, *ms + pair[1].1.saturating_sub(pair[0].1));
        }
    }

    /// The number of the excursions of a kind that have been played.
    pub(super) fn played(&self, kind: &str) -> usize {
        self.excursions.get(kind).map_or(0, |&(count, _)| count as usize)
    }

    /// The mean time of the excursions of a kind, if any has been played.
    pub(super) fn usual_time(&self, kind: &str) -> Option<Duration> {
        self.excursions
            .get(kind)
            .map(|(count, ms)| BASE_OVERHEAD + Duration::from_millis(ms / count))
    }

    /// Counts a move as tried. At which crash point a trigger will fire cannot be expected.
    pub(super) fn expect(&mut self, entry: &Entry) {
        match entry {
            Entry::Move { name, pair } => {
                self.moves.insert(name.clone());
                self.pairs.extend(pair.clone());
            }
            Entry::CrashPoint { site, is_first: true, .. } => self.sweep_mut(site).visits += 1,
            _ => {}
        }
    }

    pub(super) fn has_move(&self, name: &str) -> bool {
        self.moves.contains(name)
    }

    pub(super) fn has_pair(&self, name: &str) -> bool {
        self.pairs.contains(name)
    }

    /// The time that a move with this fault usually costs, apart from the fault's duration.
    pub(super) fn overhead(&self, fault: &str) -> Duration {
        let (count, ms) = self.overheads.get(fault).copied().unwrap_or((1, 0));
        BASE_OVERHEAD + Duration::from_millis(ms / count.max(1))
    }

    pub(super) fn round(&self, site: &Site) -> u32 {
        self.sweeps.iter().find(|sweep| sweep.site == *site).map_or(0, |sweep| sweep.round)
    }

    pub(super) fn visits(&self, site: &Site) -> u32 {
        self.sweeps.iter().find(|sweep| sweep.site == *site).map_or(0, |sweep| sweep.visits)
    }

    /// Returns the name and the contents of the list of points that a trigger passes over.
    pub(super) fn list(&self, site: &Site, round: u32) -> (String, BTreeSet<CrashPoint>) {
        let Site { fault, situation } = site;
        let of_fault = self.sweeps.iter().filter(|sweep| sweep.site.fault == *fault);
        if round == 0 {
            return (fault.clone(), of_fault.flat_map(|sweep| sweep.hits.clone()).collect());
        }
        let hits = Vec::from_iter(of_fault.filter(|it| it.site == *site).flat_map(|it| &it.hits));
        let is_done =
            |point: &&&CrashPoint| hits.iter().filter(|it| it == point).count() >= round as usize;
        let done = hits.iter().filter(is_done).map(|&point| point.clone());
        (format!("{fault}-{situation}-{round}"), done.collect())
    }

    fn sweep_mut(&mut self, site: &Site) -> &mut Sweep {
        let known = self.sweeps.iter().position(|sweep| sweep.site == *site);
        let position = known.unwrap_or_else(|| {
            self.sweeps.push(Sweep { site: site.clone(), round: 0, visits: 0, hits: Vec::new() });
            self.sweeps.len() - 1
        });
        &mut self.sweeps[position]
    }
}
