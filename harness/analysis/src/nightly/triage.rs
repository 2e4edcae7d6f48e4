//! Groups unexpected anomalies into findings and follows them across nights.

use std::collections::{BTreeMap, BTreeSet};

use super::cell::{CellResult, CellStatus};
use super::known_issue::{KnownIssue, Mark};
use super::night::{Night, Sighting};
use super::trend::{LastingChange, Trend};
use super::trial::TrialResult;
use crate::{FindingSummary, HitRate, Impact, Signature};

/// The state of a finding after a night, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingState {
    /// Seen for the first time, for the first time since it was fixed, or only on nights of which nobody was told.
    New,
    /// Seen again after it was [`FindingState::Gone`].
    Regressed,
    /// Seen before, but now for the first time without faults, in some cell, or ten times as often.
    Changed,
    /// Seen on an earlier night, and not shown to be gone.
    SeenBefore,
    /// Absent from more runs than chance explains.
    Gone,
    /// Marked as fixed, and not seen since.
    Fixed,
}

impl FindingState {
    /// All states, most urgent first.
    pub const ALL: [Self; 6] =
        [Self::New, Self::Regressed, Self::Changed, Self::SeenBefore, Self::Gone, Self::Fixed];

    /// The label shown to the user.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Regressed => "regressed",
            Self::Changed => "changed",
            Self::SeenBefore => "seen before",
            Self::Gone => "no longer seen",
            Self::Fixed => "fixed",
        }
    }

    /// Returns whether the finding is taken to be there still.
    pub const fn is_open(self) -> bool {
        !matches!(self, Self::Gone | Self::Fixed)
    }
}

/// A finding with its course over the nights of a suite.
#[derive(Debug, Clone)]
pub struct TrackedFinding<'a> {
    /// All that the nights have shown of it.
    pub summary: FindingSummary,
    /// The state after the latest night.
    pub state: FindingState,
    /// Whether it became new, regressed, changed or gone since somebody was last told of a night.
    pub is_news: bool,
    /// The way in which it changed, if its state is [`FindingState::Changed`].
    pub change: Option<String>,
    /// The first sighting.
    pub first: Sighting<'a>,
    /// The first sighting since it last regressed, or else the first.
    pub first_bad: Sighting<'a>,
    /// The latest sighting.
    pub last: Sighting<'a>,
    /// The last night before `first_bad` on which its cell ran conclusively, with that run.
    pub last_good: Option<(&'a Night, &'a TrialResult)>,
    /// The entry that is about the latest sighting, and any reason why it does not tolerate it.
    pub known_issue: Option<(&'a KnownIssue, Option<String>)>,
    /// The runs that showed it, among the conclusive runs of its cells since the first sighting.
    pub rate: HitRate,
    /// The number of those runs since the latest sighting's night.
    pub clean_runs: u32,
}

impl TrackedFinding<'_> {
    /// The impact of the latest sighting.
    pub const fn impact(&self) -> Impact {
        self.last.found.impact
    }

    /// A key that puts the findings first which are still there, and of those the worst and the newest.
    pub fn urgency(&self) -> impl Ord + use<> {
        (!self.state.is_open(), self.impact(), self.state, self.is_known())
    }

    /// Whether a known issue tolerates the latest sighting.
    pub fn is_known(&self) -> bool {
        matches!(self.known_issue, Some((_, None)))
    }

    /// The number of clean runs that a persisting bug would produce with a probability below 5%.
    pub fn clean_runs_needed(&self) -> u32 {
        // The extra run keeps a single hit from being read as a rate of 100%.
        let rate = f64::from(self.rate.hits) / f64::from(self.rate.runs - self.clean_runs + 1);
        0.05f64.log(1.0 - rate).ceil() as u32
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
    pub findings: Vec<TrackedFinding<'a>>,
    /// The figures of each experiment over the nights.
    pub trends: Vec<Trend<'a>>,
}

impl<'a> Triage<'a> {
    /// Compares the nights of one suite, given oldest first. Returns `None` if there are none.
    pub fn new(nights: &'a [Night]) -> Option<Self> {
        let latest = nights.last()?;
        // Two signatures with one id differ only in the name that a workload has for the anomaly.
        let mut groups: BTreeMap<String, Vec<Sighting<'a>>> = BTreeMap::new();
        for seen in nights.iter().flat_map(Night::sightings) {
            groups.entry(seen.found.signature.id()).or_default().push(seen);
        }
        let mut findings: Vec<_> = groups.values().map(|seen| follow(seen, nights)).collect();
        findings.sort_by_key(|finding| (finding.urgency(), &finding.first.found.signature));
        Some(Self { latest, nights, findings, trends: Trend::all(nights) })
    }

    /// The lasting changes of figures that were confirmed since somebody was last told of a night.
    pub fn new_changes(&self) -> impl Iterator<Item = (&Trend<'a>, &LastingChange)> {
        let earlier = &self.nights[..self.nights.len() - 1];
        let last_told = earlier.iter().rposition(|night| !night.is_untold);
        let all = self
            .trends
            .iter()
            .flat_map(|trend| trend.changes.iter().map(move |change| (trend, change)));
        all.filter(move |(_, change)| Some(change.confirmed) > last_told)
    }

    /// The cells whose status differs from the last time that they ran, with that status. A cell that
    /// has never run is compared with `passed`.
    pub fn changed_cells(&self) -> impl Iterator<Item = (&CellResult, CellStatus)> {
        let earlier = self.nights[..self.nights.len() - 1].iter().flat_map(|night| &night.cells);
        let earlier = earlier.filter(|cell| cell.status.has_run());
        let before: BTreeMap<_, _> = earlier.map(|cell| (&cell.name, cell.status)).collect();
        let with_before = move |cell: &'a CellResult| {
            (cell, *before.get(&cell.name).unwrap_or(&CellStatus::Passed))
        };
        self.latest.cells.iter().map(with_before).filter(|(cell, before)| cell.status != *before)
    }
}

/// Replays the nights from the first of the sightings on.
fn follow<'a>(sightings: &[Sighting<'a>], nights: &'a [Night]) -> TrackedFinding<'a> {
    let mut replay = Replay::new(sightings[0]);
    let first_night = &sightings[0].night.path;
    for night in nights.iter().skip_while(|night| night.path != *first_night) {
        let hits = sightings.iter().copied().filter(|seen| seen.night.path == night.path);
        replay.add_night(night, &Vec::from_iter(hits));
    }
    let mut finding = replay.finding;
    finding.last_good = last_good(finding.first_bad, nights);
    finding.known_issue = known_issue(finding.last, nights);
    finding
}

/// One finding, as of the nights so far.
struct Replay<'a> {
    finding: TrackedFinding<'a>,
    /// The experiments that have shown it.
    experiments: BTreeSet<&'a str>,
    /// Whether its latest news is still to be told.
    is_untold: bool,
    /// The entries of the night before that mark any finding as fixed, without their links and reasons.
    fixes: Vec<KnownIssue>,
}

impl<'a> Replay<'a> {
    fn new(first: Sighting<'a>) -> Self {
        let finding = TrackedFinding {
            summary: FindingSummary { sightings: 0, ..first.summary() },
            state: FindingState::New,
            is_news: true,
            change: None,
            first,
            first_bad: first,
            last: first,
            last_good: None,
            known_issue: None,
            rate: HitRate::default(),
            clean_runs: 0,
        };
        Self { finding, experiments: BTreeSet::new(), is_untold: false, fixes: Vec::new() }
    }

    /// Takes the next night, with its sightings of the finding.
    fn add_night(&mut self, night: &'a Night, hits: &[Sighting<'a>]) {
        let is_first = self.experiments.is_empty();
        let change = hits.iter().find_map(|seen| {
            Some((*seen, change(seen, &self.experiments, &self.finding.summary)?))
        });
        self.count_runs(night, hits);
        if self.note_fixes(night) {
            self.finding.state = FindingState::Fixed;
            self.is_untold = false;
        }
        let finding = &mut self.finding;
        let returned = match finding.state {
            FindingState::Fixed => hits.iter().find(|seen| !seen.predates_fix()),
            FindingState::Gone => hits.first(),
            _ => None,
        };
        let has_returned = returned.is_some();

        // News stays as it is until somebody has heard it.
        if self.is_untold && !has_returned {
            finding.last = worst(hits.iter().copied()).unwrap_or(finding.last);
            self.is_untold = night.is_untold;
            return;
        }

        let before = finding.state;
        finding.state = match before {
            _ if is_first => FindingState::New,
            FindingState::Fixed if has_returned => FindingState::New,
            FindingState::Gone if has_returned => FindingState::Regressed,
            FindingState::Fixed | FindingState::Gone => before,
            _ if change.is_some() => FindingState::Changed,
            _ if finding.clean_runs >= finding.clean_runs_needed() => FindingState::Gone,
            _ => FindingState::SeenBefore,
        };
        finding.is_news = match finding.state {
            FindingState::New | FindingState::Regressed | FindingState::Changed => true,
            FindingState::Gone => before != FindingState::Gone,
            FindingState::SeenBefore | FindingState::Fixed => false,
        };
        self.is_untold = finding.is_news && night.is_untold;
        if let Some(&seen) = returned {
            finding.first_bad = seen;
        }
        let change = change.filter(|_| finding.state == FindingState::Changed);
        let candidates = hits.iter().copied().chain(change.as_ref().map(|(seen, _)| *seen));
        finding.last = worst(candidates).unwrap_or(finding.last);
        finding.change = change.map(|(_, how)| how);
    }

    fn count_runs(&mut self, night: &'a Night, hits: &[Sighting<'a>]) {
        self.experiments.extend(hits.iter().map(|seen| seen.cell.experiment()));
        hits.iter().for_each(|seen| self.finding.summary.add(seen.summary()));
        let finding = &mut self.finding;
        let clean = clean_runs(night, &finding.summary.signature, &self.experiments).count() as u32;
        finding.rate.hits += hits.len() as u32;
        finding.rate.runs += hits.len() as u32 + clean;
        finding.clean_runs = if hits.is_empty() { finding.clean_runs + clean } else { 0 };
    }

    /// Returns whether a night is the first to have an entry that marks the finding as fixed.
    fn note_fixes(&mut self, night: &'a Night) -> bool {
        // A night that could not be planned has no entries.
        if night.cells.is_empty() {
            return false;
        }
        let Sighting { found, cell, .. } = self.finding.last;
        let fixes = night.known_issues.iter().filter(|issue| issue.mark == Mark::Fixed);
        let earlier = std::mem::replace(&mut self.fixes, fixes.map(KnownIssue::terms).collect());
        self.fixes.iter().any(|fix| !earlier.contains(fix) && fix.describes(found, &cell.subject))
    }
}

/// Selects a sighting that no known issue tolerates, and of those the last.
fn worst<'a>(sightings: impl Iterator<Item = Sighting<'a>>) -> Option<Sighting<'a>> {
    sightings.max_by_key(|seen| (!seen.is_tolerated(), seen.cell.status))
}

/// Finds the last night before a sighting on which its experiment had a clean run, and that run.
fn last_good<'a>(bad: Sighting<'a>, nights: &'a [Night]) -> Option<(&'a Night, &'a TrialResult)> {
    let signature = &bad.found.signature;
    let experiment = BTreeSet::from([bad.cell.experiment()]);
    let position = nights.iter().rposition(|night| night.path == bad.night.path)?;
    let mut before = nights[..position].iter().rev();
    before.find_map(|night| Some((night, clean_runs(night, signature, &experiment).next()?)))
}

/// Says what is new about a sighting, given the experiments and findings of the earlier nights.
fn change(
    sighting: &Sighting<'_>,
    experiments: &BTreeSet<&str>,
    earlier: &FindingSummary,
) -> Option<String> {
    let found = sighting.found;
    let experiment = sighting.cell.experiment();
    let spread = (!experiments.contains(experiment)).then(|| format!("it is now in {experiment}"));
    let needs_less = found.occurs_without_faults() && !earlier.occurs_without_faults();
    let without_faults = needs_less.then(|| "it now occurs without faults".into());
    let changes = [without_faults, found.growth_from(earlier.count), spread];
    Some(Vec::from_iter(changes.into_iter().flatten()).join("; ")).filter(|text| !text.is_empty())
}

/// The conclusive runs of some experiments that did not show a finding.
fn clean_runs<'a>(
    night: &'a Night,
    signature: &Signature,
    experiments: &BTreeSet<&str>,
) -> impl Iterator<Item = &'a TrialResult> {
    let cells = night.cells.iter().filter(|cell| experiments.contains(cell.experiment()));
    // A validation that has moved on to other crash points says nothing about such a finding.
    let may_need_point = signature.crash_point.is_some() || signature.message.is_some();
    let runs = cells.flat_map(|cell| &cell.runs);
    let id = signature.id();
    runs.filter(move |run| run.seed.is_some() || !may_need_point)
        .filter(move |run| run.conclusive && run.findings.iter().all(|f| f.signature.id() != id))
}

/// Finds the current entry that is about a sighting, preferring one that tolerates it.
fn known_issue<'a>(
    sighting: Sighting<'a>,
    nights: &'a [Night],
) -> Option<(&'a KnownIssue, Option<String>)> {
    // A night that could not be planned has no known issues.
    let planned = nights.iter().rfind(|night| !night.cells.is_empty())?;
    let date = planned.started.date_naive();
    let Sighting { found, cell, .. } = sighting;
    let objection = |issue: &KnownIssue| {
        if issue.is_overruled(found, &cell.subject, &planned.known_issues) {
            return Some("another entry marks it as fixed".into());
        }
        issue
            .exclusion(found, sighting.trial(), date)
            .or_else(|| issue.departure(found, &cell.subject))
    };
    let entries = planned
        .known_issues
        .iter()
        .filter(|issue| issue.mark != Mark::Fixed && issue.describes(found, &cell.subject));
    let judged = entries.map(|issue| (issue, objection(issue)));
    judged.min_by_key(|(_, objection)| objection.is_some())
}
