//! Groups unexpected anomalies into findings and follows them across nights.

use std::collections::{BTreeMap, BTreeSet};

use super::night::{CellResult, KnownIssue, Night, Status, Subject};

/// The state of a finding after a night, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Seen for the first time.
    New,
    /// Seen again after it was [`State::Gone`].
    Regressed,
    /// Seen on an earlier night, and not shown to be gone.
    SeenBefore,
    /// Absent from more runs than chance explains.
    Gone,
}

impl State {
    /// The label shown to the user.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Regressed => "regressed",
            Self::SeenBefore => "seen before",
            Self::Gone => "no longer seen",
        }
    }
}

/// A cell whose last run showed a finding.
#[derive(Debug, Clone, Copy)]
pub struct Sighting<'a> {
    /// The night.
    pub night: &'a Night,
    /// The cell.
    pub cell: &'a CellResult,
}

impl Sighting<'_> {
    fn version(&self) -> Option<&str> {
        self.cell.runs.last()?.version.as_deref()
    }

    pub(super) fn describe(&self) -> String {
        self.night.date() + &self.version().map_or_else(String::new, |v| format!(" (version {v})"))
    }
}

/// All sightings of one anomaly in one [`Subject`].
#[derive(Debug, Clone)]
pub struct Finding<'a> {
    /// The anomaly's name.
    pub anomaly: &'a str,
    /// The state after the latest night.
    pub state: State,
    /// Whether the latest night made the finding new, regressed or gone.
    pub changed: bool,
    /// The first sighting.
    pub first: Sighting<'a>,
    /// The latest sighting.
    pub last: Sighting<'a>,
    /// The entry that covers the latest sighting.
    pub known_issue: Option<&'a KnownIssue>,
    /// The number of runs that showed it.
    pub hits: u32,
    /// The hits plus the conclusive runs of the same cells, from the first sighting's night on.
    pub runs: u32,
    /// The number of those runs since the latest sighting's night.
    pub clean_runs: u32,
}

impl Finding<'_> {
    /// The signature: `stale-read in etcd register read=serializable`.
    pub fn title(&self) -> String {
        format!("{} in {}", self.anomaly, self.last.cell.subject)
    }

    /// The number of clean runs that a persisting bug would produce with a probability below 5%.
    pub(super) fn clean_runs_needed(&self) -> u32 {
        // The extra run keeps a single hit from being read as a rate of 100%.
        let rate = f64::from(self.hits) / f64::from(self.runs - self.clean_runs + 1);
        0.05f64.log(1.0 - rate).ceil() as u32
    }

    /// Describes the hit rate with its 95% Wilson score interval.
    pub fn hit_rate(&self) -> String {
        let (hits, runs, z) = (f64::from(self.hits), f64::from(self.runs), 1.96);
        let spread = z * (hits * (runs - hits) / runs + z * z / 4.0).sqrt();
        let [low, high] =
            [-spread, spread].map(|d| 100.0 * (hits + z * z / 2.0 + d) / (runs + z * z));
        format!("{hits} of {runs} runs (95% CI {low:.0}–{high:.0}%)")
    }
}

/// The latest night of a suite, compared with the earlier ones.
#[derive(Debug, Clone)]
pub struct Triage<'a> {
    /// The latest night.
    pub latest: &'a Night,
    /// All nights, oldest first.
    pub nights: &'a [Night],
    /// The findings of all nights, most urgent first.
    pub findings: Vec<Finding<'a>>,
}

impl<'a> Triage<'a> {
    /// Compares the nights of one suite, given oldest first. Returns `None` if there are none.
    pub fn new(nights: &'a [Night]) -> Option<Self> {
        let latest = nights.last()?;
        let mut groups: BTreeMap<(&Subject, &str), Vec<Sighting<'a>>> = BTreeMap::new();
        for night in nights {
            for cell in &night.cells {
                for anomaly in &cell.unexpected {
                    groups
                        .entry((&cell.subject, anomaly))
                        .or_default()
                        .push(Sighting { night, cell });
                }
            }
        }
        let mut findings: Vec<_> = groups
            .iter()
            .map(|((_, anomaly), seen)| follow(anomaly, seen, nights, latest))
            .collect();
        findings.sort_by_key(|finding| (finding.state, finding.known_issue.is_some()));
        Some(Self { latest, nights, findings })
    }

    /// The cells whose status differs from the last time that they were planned, with that status.
    /// A cell that is planned for the first time is compared with `passed`.
    pub(super) fn changed_cells(&self) -> impl Iterator<Item = (&CellResult, Status)> {
        let earlier = self.nights[..self.nights.len() - 1].iter().flat_map(|night| &night.cells);
        let before: BTreeMap<_, _> = earlier.map(|cell| (&cell.name, cell.status)).collect();
        let with_before =
            move |cell: &'a CellResult| (cell, *before.get(&cell.name).unwrap_or(&Status::Passed));
        self.latest.cells.iter().map(with_before).filter(|(cell, before)| cell.status != *before)
    }
}

/// Replays the nights from the first of the sightings on.
fn follow<'a>(
    anomaly: &'a str,
    sightings: &[Sighting<'a>],
    nights: &'a [Night],
    latest: &'a Night,
) -> Finding<'a> {
    // Cells that differ only in their seed are trials of the same experiment.
    fn experiment(cell: &CellResult) -> &str {
        cell.name.rsplit_once('#').map_or(&cell.name, |(name, _)| name)
    }
    let first = sightings[0];
    let mut experiments = BTreeSet::new();
    let mut finding = Finding {
        anomaly,
        state: State::New,
        changed: true,
        first,
        last: first,
        known_issue: None,
        hits: 0,
        runs: 0,
        clean_runs: 0,
    };
    for night in nights.iter().skip_while(|night| night.path != first.night.path) {
        let hits: Vec<_> = sightings.iter().filter(|seen| seen.night.path == night.path).collect();
        experiments.extend(hits.iter().map(|seen| experiment(seen.cell)));
        let cells = night.cells.iter().filter(|cell| experiments.contains(experiment(cell)));
        let runs = cells.flat_map(|cell| &cell.runs);
        let clean = runs
            .filter(|run| run.complete && run.gap.is_none() && run.count(anomaly) == 0)
            .count() as u32;
        finding.hits += hits.len() as u32;
        finding.runs += hits.len() as u32 + clean;
        finding.clean_runs = if hits.is_empty() { finding.clean_runs + clean } else { 0 };
        // Prefer a sighting that no known issue covers.
        finding.last =
            hits.iter().max_by_key(|seen| seen.cell.status).map_or(finding.last, |seen| **seen);
        (finding.state, finding.changed) = match finding.state {
            _ if night.path == first.night.path => (State::New, true),
            State::Gone if hits.is_empty() => (State::Gone, false),
            State::Gone => (State::Regressed, true),
            _ if finding.clean_runs >= finding.clean_runs_needed() => (State::Gone, true),
            _ => (State::SeenBefore, false),
        };
    }
    let covers =
        |issue: &&KnownIssue| issue.covers(&first.cell.subject, anomaly, finding.last.version());
    Finding { known_issue: latest.known_issues.iter().find(covers), ..finding }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dashboard::RunSummary;

    /// Builds one night per character: `x` has a stale read, `.` is valid, `?` is inconclusive.
    fn nights(pattern: &str) -> Vec<Night> {
        let night = |(index, symbol): (usize, char)| {
            let unexpected = Vec::from_iter((symbol == 'x').then(|| "stale-read".to_owned()));
            let run = RunSummary {
                complete: true,
                gap: (symbol == '?').then(String::new),
                violations: unexpected.iter().map(|name| (name.clone(), 1)).collect(),
                ..RunSummary::default()
            };
            let cell = CellResult { unexpected, runs: vec![run], ..CellResult::default() };
            Night { path: index.to_string(), cells: vec![cell], ..Night::default() }
        };
        pattern.chars().enumerate().map(night).collect()
    }

    #[test]
    fn a_finding_is_gone_only_after_enough_conclusive_runs() {
        for (pattern, state, changed) in [
            ("..x", State::New, true),
            (".xx", State::SeenBefore, false),
            ("x....", State::SeenBefore, false),
            ("x....???", State::SeenBefore, false),
            ("x.....", State::Gone, true),
            ("x......", State::Gone, false),
            ("x.....x", State::Regressed, true),
            ("xxxxx..", State::Gone, true),
            ("x...x...x.....", State::SeenBefore, false),
        ] {
            let nights = nights(pattern);
            let finding = &Triage::new(&nights).unwrap().findings[0];
            assert_eq!((finding.state, finding.changed), (state, changed), "{pattern}");
        }
    }

    #[test]
    fn the_hit_rate_has_a_wilson_interval() {
        let nights = nights("..x...x?.....");
        assert_eq!(
            Triage::new(&nights).unwrap().findings[0].hit_rate(),
            "2 of 10 runs (95% CI 6–51%)"
        );
    }
}
