//! Compares designs by the runs in which they played the same experiments. See `docs/compare.md`.
//!
//! Each run gives one value of each [`Measure`]. A [`Row`] holds those of one experiment, and says of each design
//! whether it differs from its reference. The table of protections follows from the rows.

mod layout;
mod measure;
mod protections;
mod rank_test;
mod row;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use deposed_history::Effect;
use serde::{Deserialize, Serialize};

use crate::RunSummary;
pub use layout::{ComparedDesign, ComparedExperiment, Cover, Layout, SwitchedProtection};
pub use measure::Measure;
pub use protections::{ProtectionResult, Reliance};
pub use row::{Contrast, Difference, RUNS_MAX, Row, Sample, price};

/// The runs of each design after which one difference can stand out among a dozen figures.
pub const RUNS_ENOUGH: usize = 6;

/// One finished trial of a comparison.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a> {
    /// The trial's number.
    pub trial: usize,
    /// The position of its design.
    pub design: usize,
    /// The position of its experiment.
    pub experiment: usize,
    /// Its run, or the reason why it has none that was checked.
    pub run: Result<&'a RunSummary, &'a str>,
}

/// The results of a comparison.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Comparison {
    /// The designs, the experiments and the protections.
    #[serde(flatten)]
    pub layout: Layout,
    /// For each design, the version that its store reported.
    pub versions: Vec<Option<String>>,
    /// The figures, by experiment and then by importance.
    pub rows: Vec<Row>,
    /// The table of protections.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reliances: Vec<ProtectionResult>,
    /// For each experiment with a fault and each design, the run in the middle of its figures.
    pub typical_runs: Vec<TypicalRun>,
    /// The number of runs from which figures were taken.
    pub runs: usize,
    /// The trials that gave no figures, or not all.
    pub shortfalls: Vec<Shortfall>,
}

/// The run that stands for a design in an experiment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypicalRun {
    /// The position of the experiment.
    pub experiment: usize,
    /// The position of the design.
    pub design: usize,
    /// The number of the trial.
    pub trial: usize,
}

/// A trial that showed less than it should have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    /// The number of the trial.
    pub trial: usize,
    /// The position of its design.
    pub design: usize,
    /// Whether it gave no figures at all. A guarantee that it broke still counts.
    pub is_left_out: bool,
    /// The reason.
    pub reason: String,
}

/// A trial whose run was checked.
struct Played<'a> {
    /// Whether it got to its end, and had its fault. Otherwise only the guarantees that it broke count.
    is_whole: bool,
    trial: usize,
    design: usize,
    experiment: usize,
    run: &'a RunSummary,
}

impl Comparison {
    /// Compares the designs of a layout. The positions in `observations` must be those of that layout.
    pub fn new(layout: &Layout, observations: &[Observation<'_>]) -> Self {
        let mut played = Vec::new();
        let mut shortfalls = Vec::new();
        for &Observation { trial, design, experiment, run } in observations {
            let (is_left_out, reason) = match run {
                Err(reason) => (true, Some(reason)),
                Ok(run) => {
                    let is_whole = has_played(&layout.experiments[experiment], run);
                    played.push(Played { is_whole, trial, design, experiment, run });
                    (!is_whole, run.gap.as_deref().or((!is_whole).then_some(&*run.reason)))
                }
            };
            if let Some(reason) = reason {
                shortfalls.push(Shortfall { trial, design, is_left_out, reason: reason.into() });
            }
        }
        let experiments = 0..layout.experiments.len();
        let mut rows = Vec::from_iter(experiments.flat_map(|at| rows_of(layout, at, &played)));
        row::contrast(&mut rows, |design| layout.designs[design].reference);
        played.retain(|own| own.is_whole);
        let version_of = |design| {
            played.iter().filter(|own| own.design == design).find_map(|own| own.run.version.clone())
        };
        Self {
            layout: layout.clone(),
            versions: (0..layout.designs.len()).map(version_of).collect(),
            reliances: protections::table(layout, &rows),
            rows,
            typical_runs: typical_runs(layout, &played),
            runs: played.len(),
            shortfalls,
        }
    }

    /// Returns the rows of one experiment.
    pub fn rows_of(&self, experiment: usize) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(move |row| row.experiment == experiment)
    }

    /// Returns the samples that differ significantly from their references, the most important first.
    pub fn differences(&self) -> Vec<(&Row, &Sample)> {
        let mut differences = Vec::new();
        for row in &self.rows {
            let significant =
                |sample: &&Sample| sample.difference().is_some_and(Difference::is_significant);
            differences.extend(row.samples.iter().filter(significant).map(|sample| (row, sample)));
        }
        differences.sort_by_key(|(row, _)| row.measure);
        differences
    }

    /// Returns whether further runs of a design in an experiment could change a conclusion, its own or that
    /// of a design that is compared with it.
    pub fn is_unclear(&self, experiment: usize, design: usize) -> bool {
        let mut samples = self.rows_of(experiment).flat_map(|row| &row.samples);
        samples.any(|sample| {
            sample.contrast.is_some_and(|contrast| {
                !contrast.is_clear && (sample.design == design || contrast.reference == design)
            })
        })
    }

    /// Returns whether a design has anything to show in an experiment. One that lacks two protections has
    /// not, unless some guarantee holds without the first of them.
    pub fn is_worth_playing(&self, experiment: usize, design: usize) -> bool {
        let Some(protection) = self.layout.covered_by(design) else { return true };
        self.reliances.iter().any(|result| {
            let holds_without = result.broken_without.runs > 0 && result.broken_without.hits == 0;
            result.protection == protection.name && result.experiment == experiment && holds_without
        })
    }

    /// Returns the designs that have no run at all, although they should.
    pub fn untested_designs(&self) -> Vec<&ComparedDesign> {
        let mut untested = Vec::new();
        for (position, design) in self.layout.designs.iter().enumerate() {
            let mut samples = self.rows.iter().filter_map(|row| row.sample(position));
            if self.layout.covered_by(position).is_none()
                && samples.all(|sample| sample.values.is_empty())
            {
                untested.push(design);
            }
        }
        untested
    }
}

/// Returns whether a run got to its end, and had the faults of its experiment.
fn has_played(experiment: &ComparedExperiment, run: &RunSummary) -> bool {
    let proven = run.injections.iter().filter(|injection| injection.effect == Effect::Proven);
    run.complete && proven.count() >= experiment.faults().count()
}

/// Returns a row for each measure that some run of an experiment has a value of.
fn rows_of(layout: &Layout, position: usize, played: &[Played<'_>]) -> Vec<Row> {
    let experiment = &layout.experiments[position];
    let own = Vec::from_iter(played.iter().filter(|own| own.experiment == position));
    let results = own.iter().flat_map(|own| &own.run.guarantees);
    let guarantees = BTreeSet::from_iter(results.map(|result| result.guarantee));
    let mut measures = Vec::from_iter(guarantees.into_iter().map(Measure::Broken));
    if experiment.fault.is_none() {
        measures.extend([Measure::WriteLatency, Measure::Throughput]);
    } else {
        measures.extend([Measure::LostWrites, Measure::TwoLeaders, Measure::Failover]);
        // A design that does not fail over at all must not seem to have nothing to pay.
        if own.iter().any(|own| Measure::Failover.of(own.run).is_none()) {
            measures.push(Measure::Outage);
        }
    }
    measures.sort_unstable();

    // Under a full load, a latency is mostly the time in a queue. So it is taken at the steady rate of the
    // runs with faults, before those begin.
    let is_steady = |own: &&Played<'_>| {
        let other = &layout.experiments[own.experiment];
        other.workload == experiment.workload && other.fault.is_some()
    };
    let steady = Vec::from_iter(played.iter().filter(is_steady));
    let mut rows = Vec::new();
    for measure in measures {
        let source = if measure == Measure::WriteLatency { &steady } else { &own };
        let counts = |own: &Played<'_>| {
            own.is_whole
                || matches!(measure, Measure::Broken(_)) && measure.of(own.run) == Some(1.0)
        };
        let sample = |&design: &usize| {
            let runs =
                source.iter().filter(|own| own.design == design && counts(own)).map(|own| own.run);
            Sample::new(design, measure, &Vec::from_iter(runs))
        };
        let samples = Vec::from_iter(experiment.designs.iter().map(sample));
        if samples.iter().any(|sample| !sample.values.is_empty()) {
            rows.push(Row { experiment: position, measure, samples });
        }
    }
    rows
}

/// Selects the runs that are in the middle by their lost writes and, among equals, by their outages.
fn typical_runs(layout: &Layout, played: &[Played<'_>]) -> Vec<TypicalRun> {
    let harm = |own: &Played<'_>| {
        [Measure::LostWrites, Measure::Outage].map(|measure| measure.of(own.run))
    };
    let mut typical = Vec::new();
    for (experiment, planned) in layout.experiments.iter().enumerate() {
        for &design in planned.designs.iter().filter(|_| planned.fault.is_some()) {
            let own =
                played.iter().filter(|own| own.experiment == experiment && own.design == design);
            let mut own = Vec::from_iter(own);
            own.sort_by(|a, b| harm(a).partial_cmp(&harm(b)).expect("figures are numbers"));
            if let Some(middle) = own.get(own.len().saturating_sub(1) / 2) {
                typical.push(TypicalRun { experiment, design, trial: middle.trial });
            }
        }
    }
    typical
}
