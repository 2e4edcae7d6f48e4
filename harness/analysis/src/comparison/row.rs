//! One measure in all designs of an experiment, and the decision on which of them differ.
//!
//! A page has dozens of figures, so one in twenty would seem to differ by chance. The procedure of Benjamini
//! and Hochberg (1995) therefore judges all p-values of a comparison together. If the designs are alike, it
//! reports any difference with a probability of at most its level.

use std::collections::BTreeSet;

use deposed_checkers::AnomalyKind;
use serde::{Deserialize, Serialize};

use super::measure::{Measure, status};
use super::rank_test::RankTest;
use crate::{GuaranteeStatus, HitRate, RunSummary};

/// The most runs of one design that a figure is taken from. What so many do not show is lost in the noise.
pub const RUNS_MAX: usize = 20;
/// The level at which a difference is significant. It leaves some of the promised 5 % to [`STOPPING_LEVEL`].
const LEVEL: f64 = 0.03;
/// The level at which a difference needs no further runs. It is stricter, since it is tried after every run.
const STOPPING_LEVEL: f64 = 0.01;
/// The fewest runs that give an idea of a spread.
const RUNS_FOR_SPREAD: usize = 3;

/// One measure in the designs that played an experiment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The position of the experiment.
    pub experiment: usize,
    /// The quantity.
    pub measure: Measure,
    /// Its values in each design.
    pub samples: Vec<Sample>,
}

/// The values of one measure in the runs of one design.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// The position of the design.
    pub design: usize,
    /// One value for each run that measured it, ascending.
    pub values: Vec<f64>,
    /// The number of runs that did not measure it.
    pub unmeasured: usize,
    /// For lost writes, the median number of acknowledged writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_of: Option<u64>,
    /// For a guarantee, the number of runs in which it held although a fault challenged it.
    pub held: usize,
    /// For a guarantee, whether it was waived or not even judged in every run.
    pub is_waived: bool,
    /// For a guarantee, the anomalies that broke it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub anomalies: BTreeSet<AnomalyKind>,
    /// The relation to the design's reference, if it has one and both have values.
    pub contrast: Option<Contrast>,
}

/// The relation of a design to its reference in one measure.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Contrast {
    /// The position of the reference.
    pub reference: usize,
    /// The conclusion.
    pub difference: Difference,
    /// The p-value of this contrast alone.
    pub p_value: f64,
    /// Whether further runs are unlikely to change the conclusion.
    pub is_clear: bool,
}

/// The conclusion about a design and its reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Difference {
    /// The design is better, by more than chance explains.
    Better,
    /// The design is worse, by more than chance explains.
    Worse,
    /// Their means and their medians are too close to choose by.
    Alike,
    /// They differ, but no more than runs of one design do.
    WithinNoise,
    /// The runs are too few to tell a difference from chance.
    TooFewRuns,
    /// Too many runs did not measure it, and those may be the worst.
    Incomplete,
}

impl Difference {
    /// Returns whether the designs differ significantly.
    pub const fn is_significant(self) -> bool {
        matches!(self, Self::Better | Self::Worse)
    }
}

impl Sample {
    pub(super) fn new(design: usize, measure: Measure, runs: &[&RunSummary]) -> Self {
        let runs = &runs[..runs.len().min(RUNS_MAX)];
        let mut values = Vec::from_iter(runs.iter().filter_map(|run| measure.of(run)));
        values.sort_by(f64::total_cmp);
        let unmeasured = runs.len() - values.len();
        let mut sample = Self { design, values, unmeasured, ..Self::default() };
        if measure == Measure::LostWrites {
            let measured = runs.iter().filter(|run| measure.of(run).is_some());
            let mut totals = Vec::from_iter(measured.filter_map(|run| run.acknowledged_writes));
            totals.sort_unstable();
            sample.out_of = crate::percentile(&totals, 50);
        }
        if let Measure::Broken(guarantee) = measure {
            sample.is_waived = !sample.values.is_empty();
            for run in runs.iter().filter(|run| measure.of(run).is_some()) {
                let status = status(guarantee, run);
                if let Some(
                    GuaranteeStatus::Violated { anomalies }
                    | GuaranteeStatus::Waived { anomalies, .. },
                ) = status
                {
                    sample.anomalies.extend(anomalies.iter().cloned());
                }
                sample.held += usize::from(matches!(status, Some(GuaranteeStatus::Held { .. })));
                sample.is_waived &= matches!(status, None | Some(GuaranteeStatus::Waived { .. }));
            }
        }
        sample
    }

    /// Returns the median, by the nearest-rank method, so that it is the value of some run.
    pub fn median(&self) -> Option<f64> {
        self.values.get(self.values.len().checked_sub(1)? / 2).copied()
    }

    /// Returns the number of runs with a value above 0, such as those that broke a guarantee.
    pub fn rate(&self) -> HitRate {
        let hits = self.values.iter().filter(|&&value| value > 0.0).count();
        HitRate { hits: hits as u32, runs: self.values.len() as u32 }
    }

    /// Returns the conclusion of its contrast, if it has one.
    pub fn difference(&self) -> Option<Difference> {
        self.contrast.map(|contrast| contrast.difference)
    }

    /// Lost writes go uncounted mostly in the runs that have some. Other figures may miss a run in five.
    fn is_incomplete(&self, measure: Measure) -> bool {
        let tolerated = if measure == Measure::LostWrites { 0 } else { self.values.len() / 4 };
        self.unmeasured > tolerated
    }

    fn mean(&self) -> f64 {
        self.values.iter().sum::<f64>() / self.values.len() as f64
    }
}

impl Row {
    /// Returns the sample of a design, if that played the experiment.
    pub fn sample(&self, design: usize) -> Option<&Sample> {
        self.samples.iter().find(|sample| sample.design == design)
    }
}

/// The test of one sample against that of its design's reference.
struct Test {
    row: usize,
    position: usize,
    reference: usize,
    ranks: RankTest,
    /// Whether any division of the values between the two designs could have been significant. The others are
    /// not counted among the tests (Tarone, 1990), so a figure that is 0 in all runs hides no difference.
    could_differ: bool,
}

/// Gives each sample its contrast. `reference_of` names the design that another is compared with.
pub(super) fn contrast(rows: &mut [Row], reference_of: impl Fn(usize) -> Option<usize>) {
    let mut tests = Vec::new();
    for (row_position, row) in rows.iter().enumerate() {
        for (position, own) in row.samples.iter().enumerate() {
            let Some(other) = reference_of(own.design).and_then(|design| row.sample(design)) else {
                continue;
            };
            if own.values.is_empty() || other.values.is_empty() {
                continue;
            }
            let ranks = RankTest::new(&other.values, &own.values);
            let all = || own.values.iter().chain(&other.values).copied();
            let is_spread =
                !row.measure.are_alike(all().fold(f64::MAX, f64::min), all().fold(0.0, f64::max));
            let could_differ = is_spread && ranks.least_p_value <= LEVEL;
            tests.push(Test {
                row: row_position,
                position,
                reference: other.design,
                ranks,
                could_differ,
            });
        }
    }
    let significance_threshold = threshold(&tests, LEVEL);
    let stopping_threshold = threshold(&tests, STOPPING_LEVEL);
    for test in tests {
        let row = &mut rows[test.row];
        let p_value = test.ranks.p_value;
        let difference = conclude(row, &test, p_value <= significance_threshold);
        let is_clear = matches!(difference, Difference::Alike | Difference::Incomplete)
            || p_value <= stopping_threshold;
        row.samples[test.position].contrast =
            Some(Contrast { reference: test.reference, difference, p_value, is_clear });
    }
}

/// Returns the greatest p-value that is significant at a level, by the procedure of Benjamini and Hochberg.
fn threshold(tests: &[Test], level: f64) -> f64 {
    let counted = tests.iter().filter(|test| test.could_differ);
    let mut p_values = Vec::from_iter(counted.map(|test| test.ranks.p_value));
    p_values.sort_by(f64::total_cmp);
    let mut threshold = 0.0;
    for (position, &p_value) in p_values.iter().enumerate() {
        if p_value <= level * (position + 1) as f64 / p_values.len() as f64 {
            threshold = p_value;
        }
    }
    threshold
}

fn conclude(row: &Row, test: &Test, is_significant: bool) -> Difference {
    let own = &row.samples[test.position];
    let other = row.sample(test.reference).expect("it was tested against this sample");
    let are_apart =
        own.values.last() < other.values.first() || other.values.last() < own.values.first();
    // Noise can make either of the two agree by chance, and the page shows the medians.
    let medians = own.median().zip(other.median());
    let are_alike = row.measure.are_alike(own.mean(), other.mean())
        && medians.is_some_and(|(own, other)| row.measure.are_alike(own, other));
    if own.values.len().min(other.values.len()) < RUNS_FOR_SPREAD {
        Difference::TooFewRuns
    } else if own.is_incomplete(row.measure) || other.is_incomplete(row.measure) {
        Difference::Incomplete
    } else if are_alike {
        Difference::Alike
    } else if is_significant && test.ranks.is_higher == row.measure.is_higher_better() {
        Difference::Better
    } else if is_significant {
        Difference::Worse
    } else if are_apart {
        Difference::TooFewRuns
    } else {
        Difference::WithinNoise
    }
}

/// Compares the latency of writes and the throughput in runs without faults. The design 0 is that of the runs
/// `without` a protection, and the design 1 is that of the runs `with` it.
pub fn price(without: &[&RunSummary], with: &[&RunSummary]) -> Vec<Row> {
    let row = |measure| {
        let samples = vec![Sample::new(0, measure, without), Sample::new(1, measure, with)];
        Row { experiment: 0, measure, samples }
    };
    let mut rows = vec![row(Measure::WriteLatency), row(Measure::Throughput)];
    contrast(&mut rows, |design| design.checked_sub(1));
    rows
}
