//! Plays again what a trial could not judge. [`deposed_analysis::validation`] decides what follows from that.
//!
//! A replay that runs alone idles all other jobs, and first has to wait for their trials. For a store with long timers,
//! that is a quarter of an hour. So it runs alone only if the machine's load may be the reason for what was seen.

use std::time::Duration;

use deposed_analysis::validation::{
    follows_outage, is_convicted_in, is_replay_for, open_gaps, recurs_in, tries_in,
};
use deposed_analysis::{Gap, GapCause};

use super::Search;
use crate::campaign::TrialConfig;
use crate::campaign::trial::{End, Purpose, Record, Trial};

/// The number of times that the experiments before something odd are played again.
const ODDITY_ROUNDS: usize = 3;

/// The most replays for one gap. A further one is made only if the earlier ones had too few rounds.
const REPLAYS_MAX: usize = 2;

/// The longest chain of replays, each of which saw something else that was odd.
const DEPTH_MAX: usize = 2;

impl Search<'_> {
    /// The next replay.
    pub(super) fn replay(&self, most: Duration) -> Option<Trial> {
        let mut open = self.records.iter().filter(|record| self.may_replay(record));
        let mut trial = open.find_map(|record| self.of_gaps(record))?;
        trial.config.time = Duration::from_secs(trial.config.time.min(most).as_secs());
        trial.estimate = trial.estimate.min(most);
        Some(trial)
    }

    fn replays_of(&self, record: &Record) -> impl Iterator<Item = &Record> + Clone {
        let number = record.number;
        self.records.iter().filter(move |other| {
            other.replay_of() == Some(number) && other.end() != Some(&End::CutOff)
        })
    }

    fn original_of(&self, record: &Record) -> Option<&Record> {
        self.records.iter().find(|other| Some(other.number) == record.replay_of())
    }

    fn may_replay(&self, record: &Record) -> bool {
        let depth =
            std::iter::successors(self.original_of(record), |other| self.original_of(other))
                .count();
        record.checked_run().is_some()
            && depth < DEPTH_MAX
            && self.replays_of(record).all(|replay| replay.outcome.is_some())
    }

    fn of_gaps(&self, record: &Record) -> Option<Trial> {
        let purpose = Purpose::Replay { trial: record.number, experiment: None };
        // A starved replay counts for nothing. The trial that it was for gets another.
        let attempts = self.replays_of(record).filter(|replay| !replay.was_starved());
        let replays =
            Vec::from_iter(attempts.clone().filter(|replay| replay.checked_run().is_some()));
        if record.was_starved() {
            let mut trial = Trial { purpose, is_alone: true, ..record.trial.clone() };
            trial.config.rate = trial.config.rate.map(|rate| (rate / 2.0).ceil());
            let is_due = record.replay_of().is_none()
                && replays.is_empty()
                && attempts.count() < REPLAYS_MAX;
            return is_due.then_some(trial);
        }
        // What has recurred is a doubt, however often it is played.
        let original = self.original_of(record).filter(|original| !original.was_starved());
        let others = replays.iter().copied().chain(original).filter_map(Record::checked_run);
        let run = record.checked_run()?;
        let replayed = replays.iter().copied().filter_map(Record::checked_run);
        let is_open = |gap: &&Gap| {
            let is_own = |replay: &&Record| is_replay_for(replay.replayed_experiment(), run, gap);
            let own = Vec::from_iter(attempts.clone().filter(is_own));
            let tries = own.iter().filter_map(|replay| {
                Some(tries_in(replay.checked_run()?, replay.rounds_played(), run, gap))
            });
            own.len() < REPLAYS_MAX
                && tries.sum::<usize>() < ODDITY_ROUNDS
                && !follows_outage(run, gap)
                && !others.clone().any(|other| recurs_in(other, gap))
                && !replayed.clone().any(|replay| is_convicted_in(replay, run, gap))
        };
        // One experiment at a time: those between two gaps would take long, and their faults could excuse what recurs.
        // A gap without a time needs the whole trial, which serves for the others too.
        let first = open_gaps(run).filter(is_open).min_by_key(|gap| gap.at_ms)?;
        let around = first.at_ms.and_then(|time_ms| repetition(record, time_ms));
        let whole = || Trial { purpose, credits: Vec::new(), ..record.trial.clone() };
        // A full load would take the processors of the others, too.
        let is_alone = record.trial.config.rate.is_none()
            || first.had_busy_machine
            || first.cause == GapCause::Starved
            || self.replays_of(record).any(Record::was_starved);
        Some(Trial { is_alone, goes_on: true, ..around.unwrap_or_else(whole) })
    }
}

/// Returns a trial that repeats the experiment at a time, together with the one before it.
fn repetition(record: &Record, time_ms: u64) -> Option<Trial> {
    let played = record.played()?;
    let last = played.experiment_at(time_ms);
    let first = last.saturating_sub(1);
    let own = played.run.experiments.iter().filter(|own| (first..=last).contains(&own.experiment));
    let took_ns: u64 = own.filter_map(|own| Some(own.ended_ns?.saturating_sub(own.began_ns))).sum();
    let estimate = Duration::from_nanos(took_ns) * ODDITY_ROUNDS as u32;
    let mut config = TrialConfig {
        time: (estimate * 2).max(record.trial.config.time),
        ..record.trial.config.clone()
    };
    config.faults.scenario = Some(played.within(first..last + 1, None)?.repeated(ODDITY_ROUNDS)?);
    let purpose = Purpose::Replay { trial: record.number, experiment: Some(last) };
    Some(Trial::new(purpose, config, estimate))
}
