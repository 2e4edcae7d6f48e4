//! Follows a figure of one experiment over the nights, and finds the changes that have lasted.
//!
//! An election takes a random time, so one slow night means nothing. Say that failovers took 1.1, 0.9,
//! 2.8 and 1.0 s, and then 9, 11 and 10 s. Each of the last three is more than twice the median before
//! them, so the fifth night is marked. The third is not.

use std::collections::BTreeMap;

use super::night::Night;
use crate::figure::Figure;

/// The number of measurements in a row that make a change lasting, and that must precede one.
const LASTING: usize = 3;
/// The most measurements from which the usual value is taken.
const USUAL_MAX: usize = 10;
/// The factor by which the harm must have grown or shrunk.
const FACTOR: f64 = 2.0;

/// One figure of one experiment.
#[derive(Debug, Clone)]
pub struct Trend<'a> {
    /// The name of the cells, without the number of a seed.
    pub experiment: &'a str,
    /// The figure.
    pub figure: Figure,
    /// The position of each night that measured it, with its worst value in any complete run. Not empty.
    pub points: Vec<(usize, f64)>,
    /// The lasting changes, oldest first.
    pub changes: Vec<LastingChange>,
}

/// A step in a [`Trend`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LastingChange {
    /// The position of the first night with the new value.
    pub since: usize,
    /// The position of the night that showed it to last.
    pub confirmed: usize,
    /// The median before it.
    pub before: f64,
    /// The median from `since` until `confirmed`.
    pub after: f64,
}

impl<'a> Trend<'a> {
    /// Returns the trends of a suite's nights, which are given oldest first.
    pub(super) fn all(nights: &'a [Night]) -> Vec<Self> {
        let mut worst = BTreeMap::<_, BTreeMap<usize, f64>>::new();
        for (position, night) in nights.iter().enumerate() {
            for cell in &night.cells {
                let complete = cell.runs.iter().filter(|run| run.complete);
                for (&figure, &value) in complete.flat_map(|run| &run.figures) {
                    let points = worst.entry((cell.experiment(), figure)).or_default();
                    let known = points.entry(position).or_insert(value);
                    if figure.harm(value) > figure.harm(*known) {
                        *known = value;
                    }
                }
            }
        }
        let trend = |((experiment, figure), points)| {
            let points = Vec::from_iter(points);
            Self { experiment, figure, changes: lasting_changes(figure, &points), points }
        };
        worst.into_iter().map(trend).collect()
    }

    /// Returns the latest value.
    pub fn latest(&self) -> f64 {
        self.points[self.points.len() - 1].1
    }
}

fn lasting_changes(figure: Figure, points: &[(usize, f64)]) -> Vec<LastingChange> {
    let is_far_worse =
        |value: f64, than: f64| figure.harm(value) > FACTOR * figure.harm(than) + figure.noise();
    let mut changes = Vec::new();
    let mut level_start = 0;
    for (at, after) in points.windows(LASTING).enumerate() {
        if at < level_start + LASTING {
            continue;
        }
        let usual = median(&points[level_start.max(at.saturating_sub(USUAL_MAX))..at]);
        let has_worsened = after.iter().all(|&(_, value)| is_far_worse(value, usual));
        let has_improved = after.iter().all(|&(_, value)| is_far_worse(usual, value));
        if has_worsened || has_improved {
            let since = after[0].0;
            let confirmed = after[LASTING - 1].0;
            changes.push(LastingChange { since, confirmed, before: usual, after: median(after) });
            level_start = at;
        }
    }
    changes
}

fn median(points: &[(usize, f64)]) -> f64 {
    let mut values = Vec::from_iter(points.iter().map(|&(_, value)| value));
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_change_that_lasts_is_marked() {
        for (figure, values, expected) in [
            (Figure::Failover, &[1.1, 0.9, 2.8, 1.0, 9.0, 11.0, 10.0][..], &[4][..]),
            (Figure::Failover, &[1.0, 1.0, 1.0, 9.0, 9.0, 1.0, 9.0], &[]),
            (Figure::Failover, &[1.0, 1.0, 1.0, 9.0, 9.0, 9.0, 9.0, 9.0, 1.0, 1.0, 1.0], &[3, 8]),
            (Figure::Failover, &[0.1, 0.1, 0.1, 0.4, 0.4, 0.4], &[]),
            (Figure::Availability, &[0.95, 0.96, 0.95, 0.6, 0.7, 0.6], &[3]),
            (Figure::LostWrites, &[0.0, 0.0, 0.0, 1.0, 2.0, 1.0], &[3]),
        ] {
            let points = Vec::from_iter(values.iter().copied().enumerate());
            let marked = lasting_changes(figure, &points).into_iter().map(|change| change.since);
            assert_eq!(Vec::from_iter(marked), expected, "{values:?}");
        }
    }
}
