//! The table of protections: on which one does a design rely, for which guarantee and under which fault?
//!
//! | With it | Without it | Without another one too | The protection is |
//! |---------|------------|-------------------------|-------------------|
//! | holds   | breaks     |                         | load-bearing      |
//! | breaks  |            |                         | insufficient      |
//! | holds   | holds      | breaks                  | covered           |
//! | holds   | holds      | holds                   | not seen to matter |
//!
//! Runs that break a guarantee prove that their experiment challenges it. Only the last row has none, and so
//! needs the runs' own evidence of a challenge.

use deposed_checkers::Guarantee;
use serde::{Deserialize, Serialize};

use super::{Difference, Layout, Measure, RUNS_ENOUGH, Row, Sample, SwitchedProtection};
use crate::HitRate;

/// The effect of one protection on one guarantee in one experiment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProtectionResult {
    /// The name of the protection.
    pub protection: String,
    /// The position of the experiment.
    pub experiment: usize,
    /// The guarantee.
    pub guarantee: Guarantee,
    /// The conclusion.
    pub reliance: Reliance,
    /// The runs with the protection that broke the guarantee.
    pub broken_with: HitRate,
    /// The same without the protection.
    pub broken_without: HitRate,
}

/// The degree to which a guarantee relies on a protection, in the order in which a table lists them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reliance {
    /// The guarantee breaks only without it, and more often than chance explains.
    LoadBearing,
    /// It broke only without it, but in too few runs to rule out chance.
    PerhapsLoadBearing,
    /// It breaks with the protection too.
    Insufficient,
    /// It holds without the protection, and breaks if one of these is off as well.
    Covered(Vec<String>),
    /// It has not broken without the protection, but further runs are needed to say why.
    TooFewRuns,
    /// It held without the protection, although the fault challenged it. A few runs can miss a rare race.
    #[serde(alias = "not-needed")]
    NotSeenToMatter,
    /// It was not seen to break without the protection, but nothing shows that it could have.
    NotChallenged,
    /// One of the two designs has no run that could tell.
    NotTested,
}

/// Returns the results for each protection's own guarantees, and for any other that clearly relies on it.
pub(super) fn table(layout: &Layout, rows: &[Row]) -> Vec<ProtectionResult> {
    let mut table = Vec::new();
    for protection in &layout.protections {
        let mut results = Vec::new();
        for row in rows.iter().filter(|row| protection.experiments.contains(&row.experiment)) {
            let Measure::Broken(guarantee) = row.measure else { continue };
            let Some(with) = row.sample(protection.with) else { continue };
            let Some(without) = row.sample(protection.without) else { continue };
            let reliance = reliance(protection, row, with, without);
            if protection.guarantees.contains(&guarantee) || reliance == Reliance::LoadBearing {
                results.push(ProtectionResult {
                    protection: protection.name.clone(),
                    experiment: row.experiment,
                    guarantee,
                    reliance,
                    broken_with: with.rate(),
                    broken_without: without.rate(),
                });
            }
        }
        results.sort_by_key(|result| (result.reliance.clone(), result.guarantee));
        table.extend(results);
    }
    table
}

fn reliance(
    protection: &SwitchedProtection,
    row: &Row,
    with: &Sample,
    without: &Sample,
) -> Reliance {
    if with.rate().hits > 0 {
        return Reliance::Insufficient;
    }
    if with.values.is_empty() || without.values.is_empty() {
        return Reliance::NotTested;
    }
    if without.difference() == Some(Difference::Worse) {
        return Reliance::LoadBearing;
    }
    if without.rate().hits > 0 {
        return Reliance::PerhapsLoadBearing;
    }
    let mut covering = Vec::new();
    let mut is_open = without.values.len() < RUNS_ENOUGH;
    for cover in &protection.covers {
        let without_both = row.sample(cover.without_both);
        if without_both.and_then(Sample::difference) == Some(Difference::Worse) {
            covering.push(cover.name.clone());
        }
        is_open |=
            without_both.is_some_and(|sample| sample.rate().hits > 0 || sample.values.is_empty());
    }
    if !covering.is_empty() {
        Reliance::Covered(covering)
    } else if is_open {
        Reliance::TooFewRuns
    } else if without.held > 0 {
        Reliance::NotSeenToMatter
    } else {
        Reliance::NotChallenged
    }
}
