//! Notices when a finding has changed so much that its known issue no longer describes it.

use super::cell::CellStatus;
use super::known_issue::{KnownIssue, Occurrence};
use super::night::Night;
use crate::{FindingRecord, Signature};

/// The factor by which the count of an anomaly must grow to be news.
const GROWTH: u64 = 10;

/// Describes a finding that occurred without faults, if all `earlier` sightings had some.
pub(super) fn first_without_faults(
    found: &FindingRecord,
    earlier: &[&FindingRecord],
) -> Option<String> {
    let is_first = found.faults.is_empty() && earlier.iter().all(|seen| !seen.faults.is_empty());
    is_first.then(|| "it now occurs without faults".into())
}

/// Describes a finding whose count is ten times that of every `earlier` sighting.
pub(super) fn growth(found: &FindingRecord, earlier: &[&FindingRecord]) -> Option<String> {
    let most = earlier.iter().map(|seen| seen.count).max()?;
    (found.count >= GROWTH * most.max(1))
        .then(|| format!("it grew from {most} to {} in a run", found.count))
}

/// Fails the cells in which a known issue hides something new. `nights` are those of one suite,
/// oldest first.
///
/// An entry is taken to be written for the findings that it would have covered before it was added,
/// or else for those of the first night on which it covered any. Another crash, or a finding
/// without faults, or ten times as large stays a failure until the entry is edited.
pub fn reopen_known_issues(nights: &mut [Night]) {
    let mut precedents = Precedents::default();
    let mut reopenings = Vec::new();
    for (night_index, night) in nights.iter().enumerate() {
        for (cell_index, cell) in night.cells.iter().enumerate() {
            for occurrence in night.occurrences(cell) {
                let Some(why) = precedents.departure_from_all(occurrence, &nights[..=night_index])
                else {
                    continue;
                };
                let signature = occurrence.found.signature.clone();
                let fails = night.fail_on.includes(occurrence.found.impact);
                let status = if fails { CellStatus::Failed } else { CellStatus::Tolerated };
                reopenings.push(Reopening { night_index, cell_index, signature, why, status });
            }
        }
    }
    for reopening in reopenings {
        reopening.apply(nights);
    }
}

/// A finding in one cell that its known issues no longer describe.
struct Reopening {
    night_index: usize,
    cell_index: usize,
    signature: Signature,
    why: String,
    status: CellStatus,
}

impl Reopening {
    fn apply(self, nights: &mut [Night]) {
        let cell = &mut nights[self.night_index].cells[self.cell_index];
        let remark = format!("; {} is listed as known, but {}", self.signature.anomaly, self.why);
        if cell.reopened.insert(self.signature.id(), self.why).is_none() {
            cell.detail += &remark;
            cell.status = cell.status.max(self.status);
        }
    }
}

/// The findings of one anomaly for which an entry was presumably written.
struct Precedent<'a> {
    issue: &'a KnownIssue,
    anomaly: &'a str,
    findings: Vec<&'a FindingRecord>,
}

/// The precedents so far. Each is fixed on the first night on which its entry covers its anomaly.
#[derive(Default)]
struct Precedents<'a>(Vec<Precedent<'a>>);

impl<'a> Precedents<'a> {
    /// Says how an occurrence in the last of `nights` departs from its precedents, if some entries cover it and it
    /// departs from those of each.
    fn departure_from_all(
        &mut self,
        occurrence: Occurrence<'a>,
        nights: &'a [Night],
    ) -> Option<String> {
        let anomaly = occurrence.found.signature.anomaly.as_str();
        let mut departures = Vec::new();
        for issue in nights.last()?.known_issues.iter().filter(|issue| issue.covers(occurrence)) {
            departures.push(departure(issue, occurrence.found, self.of(issue, anomaly, nights)));
        }
        if departures.contains(&None) {
            return None;
        }
        departures.pop().flatten()
    }

    fn of(
        &mut self,
        issue: &'a KnownIssue,
        anomaly: &'a str,
        nights: &'a [Night],
    ) -> &[&'a FindingRecord] {
        let known =
            self.0.iter().position(|known| known.issue == issue && known.anomaly == anomaly);
        let index = known.unwrap_or(self.0.len());
        if known.is_none() {
            let mut findings = covered(issue, anomaly, &nights[..nights.len() - 1]);
            if findings.is_empty() {
                findings = covered(issue, anomaly, nights);
            }
            self.0.push(Precedent { issue, anomaly, findings });
        }
        &self.0[index].findings
    }
}

/// Returns the findings of one anomaly that an entry covers in some nights.
fn covered<'a>(issue: &KnownIssue, anomaly: &str, nights: &'a [Night]) -> Vec<&'a FindingRecord> {
    let mut findings = Vec::new();
    for night in nights {
        for occurrence in night.cells.iter().flat_map(|cell| night.occurrences(cell)) {
            if occurrence.found.signature.anomaly == anomaly && issue.covers(occurrence) {
                findings.push(occurrence.found);
            }
        }
    }
    findings
}

/// Says how a covered finding differs from those for which an entry was presumably written. What the
/// entry states explicitly is never a difference.
fn departure(
    issue: &KnownIssue,
    found: &FindingRecord,
    precedents: &[&FindingRecord],
) -> Option<String> {
    let signature = &found.signature;
    // A message that many crashes share, such as that of a nil pointer, states no place.
    let states_crash = issue.message.as_ref().is_some_and(|part| {
        signature.frames.is_empty() || signature.frames.iter().any(|frame| frame.contains(part))
    });
    let is_same_crash = precedents.iter().any(|other| other.signature.crash() == signature.crash());
    if !states_crash && !is_same_crash {
        let is_same_message =
            precedents.iter().any(|other| other.signature.message == signature.message);
        let difference = if is_same_message { "another stack trace" } else { "another message" };
        return Some(format!("it has {difference} than before"));
    }
    if issue.faults.is_empty()
        && let Some(why) = first_without_faults(found, precedents)
    {
        return Some(why);
    }
    if issue.max_count.is_none() {
        return growth(found, precedents);
    }
    None
}
