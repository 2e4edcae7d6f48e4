//! Notices when a finding has changed so much that its known issue no longer describes it.

use super::cell::{CellResult, CellStatus};
use super::known_issue::KnownIssue;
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
    let mut reopened = Vec::new();
    let mut precedents: Vec<(&KnownIssue, &str, Vec<&FindingRecord>)> = Vec::new();
    for (index, night) in nights.iter().enumerate() {
        for (position, cell) in night.cells.iter().enumerate() {
            for occurrence in night.occurrences(cell) {
                let anomaly = occurrence.found.signature.anomaly.as_str();
                let mut departures = Vec::new();
                for issue in night.known_issues.iter().filter(|issue| issue.covers(occurrence)) {
                    let cached = precedents.iter().position(|p| (p.0, p.1) == (issue, anomaly));
                    let at = cached.unwrap_or_else(|| {
                        let found = precedents_of(issue, anomaly, &nights[..=index]);
                        precedents.push((issue, anomaly, found));
                        precedents.len() - 1
                    });
                    departures.push(departure(issue, occurrence.found, &precedents[at].2));
                }
                if departures.iter().all(Option::is_some)
                    && let Some(why) = departures.pop().flatten()
                {
                    let fails = night.fail_on.includes(occurrence.found.impact);
                    let status = if fails { CellStatus::Failed } else { CellStatus::Tolerated };
                    reopened.push((
                        index,
                        position,
                        occurrence.found.signature.clone(),
                        why,
                        status,
                    ));
                }
            }
        }
    }
    for (index, position, signature, why, status) in reopened {
        reopen(&mut nights[index].cells[position], &signature, why, status);
    }
}

/// The findings that an entry covers in all nights but the last or, if there are none, in the last.
fn precedents_of<'a>(
    issue: &KnownIssue,
    anomaly: &str,
    nights: &'a [Night],
) -> Vec<&'a FindingRecord> {
    let covered = |nights: &'a [Night]| {
        let all = nights.iter().flat_map(|n| n.cells.iter().flat_map(|cell| n.occurrences(cell)));
        let covered =
            all.filter(|one| one.found.signature.anomaly == anomaly && issue.covers(*one));
        Vec::from_iter(covered.map(|occurrence| occurrence.found))
    };
    let earlier = covered(&nights[..nights.len() - 1]);
    if earlier.is_empty() { covered(nights) } else { earlier }
}

fn reopen(cell: &mut CellResult, signature: &Signature, why: String, status: CellStatus) {
    let remark = format!("; {} is listed as known, but {why}", signature.anomaly);
    if cell.reopened.insert(signature.id(), why).is_none() {
        cell.detail += &remark;
        cell.status = cell.status.max(status);
    }
}

/// Says how a covered finding differs from those for which an entry was presumably written. What the
/// entry states explicitly is never a difference.
fn departure(
    issue: &KnownIssue,
    found: &FindingRecord,
    precedents: &[&FindingRecord],
) -> Option<String> {
    let is_same_crash = |other: &&FindingRecord| other.signature.crash() == found.signature.crash();
    let frames = &found.signature.frames;
    // A message that many crashes share, such as that of a nil pointer, states no place.
    let is_stated =
        |part: &String| frames.is_empty() || frames.iter().any(|frame| frame.contains(part));
    let other_crash =
        !issue.message.as_ref().is_some_and(is_stated) && !precedents.iter().any(is_same_crash);
    let has_message = |other: &&FindingRecord| other.signature.message == found.signature.message;
    let difference =
        if precedents.iter().any(has_message) { "another stack trace" } else { "another message" };
    (other_crash.then(|| format!("it has {difference} than before")))
        .or_else(|| first_without_faults(found, precedents).filter(|_| issue.faults.is_empty()))
        .or_else(|| growth(found, precedents).filter(|_| issue.max_count.is_none()))
}
