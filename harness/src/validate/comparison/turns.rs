//! Chooses the next trial of a comparison.
//!
//! The designs of an experiment take turns, so that a busy machine treats them alike. Every experiment first
//! gets one round, which fills the table. Then one after another gets enough rounds to show a difference, since a
//! few runs of each would show none. The rest of the time goes to those whose differences are not yet clear.

use std::time::Duration;

use deposed_analysis::comparison::{RUNS_ENOUGH, RUNS_MAX};

use super::ComparisonPlan;
use super::experiments::load_time;
use crate::campaign::TrialConfig;
use crate::campaign::trial::{End, Purpose, Record, Trial};

/// The default budget, unless the experiments need more. With the setup, that is under ten minutes.
const DEFAULT_BUDGET: Duration = Duration::from_secs(9 * 60);
/// The time that a trial is expected to take besides its load, until one has shown it.
const OVERHEAD: Duration = Duration::from_secs(20);

/// The place of a trial in the order. The fields are compared from top to bottom.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    stage: Stage,
    /// Runs at full load go one at a time, so they begin early. But a table of protections has too many of them,
    /// and is about the faults.
    is_deferred: bool,
    experiment: usize,
    round: usize,
    /// Each round begins with another design.
    place_in_round: usize,
    design: usize,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    FirstRound,
    UntilEnough,
    UntilClear { round: usize },
}

impl ComparisonPlan {
    /// Returns the next trial, or `None` if all is clear or nothing fits into the remaining time.
    pub(crate) fn next(&self, records: &[Record], remaining: Duration) -> Option<Trial> {
        let results = self.results(records);
        // Two such runs would measure how they share the machine.
        let is_at_full_load = records
            .iter()
            .any(|record| record.outcome.is_none() && record.trial.config.rate.is_none());
        let mut turns = Vec::new();
        for (experiment, planned) in self.layout.experiments.iter().enumerate() {
            let has_fault = planned.fault.is_some();
            let is_deferred = has_fault == self.layout.protections.is_empty();
            if is_at_full_load && !has_fault || self.expected_time(experiment, records) > remaining
            {
                continue;
            }
            for (place, &design) in planned.designs.iter().enumerate() {
                let round = rounds_begun(records, experiment, design);
                let stage = if round == 0 {
                    Stage::FirstRound
                } else if round < RUNS_ENOUGH {
                    Stage::UntilEnough
                } else if round < RUNS_MAX && results.is_unclear(experiment, design) {
                    Stage::UntilClear { round }
                } else {
                    continue;
                };
                if results.is_worth_playing(experiment, design) {
                    let place_in_round = (place + round) % planned.designs.len();
                    turns.push(Turn {
                        stage,
                        is_deferred,
                        experiment,
                        round,
                        place_in_round,
                        design,
                    });
                }
            }
        }
        let Turn { experiment, round, design, .. } = turns.into_iter().min()?;
        let nodes = self.layout.designs[design].nodes;
        let config = TrialConfig { nodes, ..self.configs[experiment].clone() };
        let estimate = load_time(&config);
        let purpose = Purpose::Comparison { design, experiment, round };
        // The figures are those of the whole experiment, whatever breaks in it.
        Some(Trial { goes_on: true, ..Trial::new(purpose, config, estimate) })
    }

    /// Returns the budget in which `jobs` workers can play every experiment once, and often enough those that a
    /// verdict needs: the first one and the full load, or all for a table of protections.
    pub(crate) fn default_budget(&self, jobs: usize) -> Duration {
        let mut total = Duration::ZERO;
        for (experiment, planned) in self.layout.experiments.iter().enumerate() {
            let is_needed =
                experiment == 0 || planned.fault.is_none() || !self.layout.protections.is_empty();
            let rounds = if is_needed { RUNS_ENOUGH } else { 1 };
            total += self.expected_time(experiment, &[]) * (rounds * planned.designs.len()) as u32;
        }
        let seconds = (total / jobs.max(1) as u32).as_secs();
        Duration::from_secs(seconds.next_multiple_of(60)).max(DEFAULT_BUDGET)
    }

    /// Returns the median time that the trials of an experiment have taken, or else an estimate.
    fn expected_time(&self, experiment: usize, records: &[Record]) -> Duration {
        let is_own = |record: &&Record| matches!(record.trial.purpose, Purpose::Comparison { experiment: own, .. } if own == experiment);
        let checked = records.iter().filter(is_own).filter(|record| record.verdict().is_some());
        let mut times = Vec::from_iter(checked.map(Record::cost));
        times.sort_unstable();
        let estimate = load_time(&self.configs[experiment]) + OVERHEAD;
        times.get(times.len() / 2).copied().unwrap_or(estimate)
    }
}

/// Counts the trials of a design in an experiment, except for those that were cut off.
fn rounds_begun(records: &[Record], experiment: usize, design: usize) -> usize {
    let is_own = |record: &&Record| match record.trial.purpose {
        Purpose::Comparison { experiment: own_experiment, design: own_design, .. } => {
            own_experiment == experiment && own_design == design
        }
        _ => false,
    };
    records.iter().filter(is_own).filter(|record| record.end() != Some(&End::CutOff)).count()
}
