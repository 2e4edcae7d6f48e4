//! Known issues: findings that are reported, but that do not fail a suite.

use std::collections::BTreeMap;

use chrono::NaiveDate;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::night::{CellResult, CellStatus, Night, TestedConfig};
use crate::{FindingRecord, Signature};

/// The factor by which the count of an anomaly must grow to be news.
const GROWTH: u64 = 10;

/// An entry of a known-issues file. Optional fields narrow it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct KnownIssue {
    /// The system's name.
    pub system: String,
    /// The anomalies that the issue causes.
    pub anomalies: Vec<String>,
    /// The workload's name.
    pub workload: Option<String>,
    /// System options that the cell must set.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// The affected versions. `3.4` covers `3.4.23`, but not `3.40`.
    #[serde(default)]
    pub versions: Vec<String>,
    /// A part of the crash message, as it is logged or as the dashboard shows it.
    pub message: Option<String>,
    /// The names of faults, of which one must precede the anomaly. `none` stands for no fault.
    #[serde(default)]
    pub faults: Vec<String>,
    /// The largest number of occurrences in one run.
    pub max_count: Option<u64>,
    /// The last day, in UTC, on which the entry applies.
    pub expires: Option<NaiveDate>,
    /// The address of the bug report.
    pub link: String,
    /// The reason why the finding is tolerated.
    pub reason: String,
}

/// A finding, with the circumstances that known issues can depend on.
#[derive(Debug, Clone, Copy)]
pub struct Occurrence<'a> {
    /// The finding, as its run recorded it.
    pub found: &'a FindingRecord,
    /// The configuration under test.
    pub subject: &'a TestedConfig,
    /// The run in which it occurred.
    pub run: Option<&'a super::RunSummary>,
    /// The day on which the suite started.
    pub date: NaiveDate,
}

impl KnownIssue {
    /// Returns whether the entry tolerates an occurrence.
    pub fn covers(&self, occurrence: Occurrence<'_>) -> bool {
        self.describes(occurrence) && self.exclusion(occurrence).is_none()
    }

    /// Returns whether the entry is about this finding, whatever limits it sets.
    pub(super) fn describes(&self, Occurrence { found, subject, .. }: Occurrence<'_>) -> bool {
        let is_in_message = |part: &String| {
            let normalized = Signature::default().with_message(part, &[]).message;
            let forms = [part.as_str()].into_iter().chain(normalized.as_deref());
            let message = found.signature.message.as_deref().unwrap_or_default();
            forms.filter(|form| !form.is_empty()).any(|form| message.contains(form))
        };
        self.system == subject.system
            && self.anomalies.contains(&found.signature.anomaly)
            && self.message.as_ref().is_none_or(is_in_message)
            && self.workload.as_ref().is_none_or(|name| *name == subject.workload)
            && self.set.iter().all(|(name, value)| subject.set.get(name) == Some(value))
    }

    /// Names the limit of the entry that an occurrence exceeds, if any.
    pub(super) fn exclusion(&self, occurrence: Occurrence<'_>) -> Option<String> {
        let Occurrence { found, run, date, .. } = occurrence;
        let is_listed = |version: &str| {
            let mut rests = self.versions.iter().filter_map(|prefix| version.strip_prefix(prefix));
            rests.any(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
        };
        // In an upgrade, either version may be at fault.
        let is_affected =
            run.is_some_and(|run| run.version.is_some() && run.versions().all(is_listed));
        let preceded = |fault: &String| {
            found.faults.contains(fault) || (fault == "none" && found.faults.is_empty())
        };
        if let Some(day) = self.expires.filter(|day| date > *day) {
            Some(format!("it expired on {day}"))
        } else if !self.versions.is_empty() && !is_affected {
            Some(format!("it is limited to version {}", self.versions.join(" or ")))
        } else if !self.faults.is_empty() && !self.faults.iter().any(preceded) {
            Some(format!("it is limited to the fault {}", self.faults.join(" or ")))
        } else {
            let max = self.max_count.filter(|max| found.count > *max)?;
            Some(format!("it allows {max} in a run, not {}", found.count))
        }
    }

    /// Says how a covered finding differs from those for which the entry was presumably written.
    /// What the entry states explicitly is never a difference.
    fn departure(&self, found: &FindingRecord, precedents: &[&FindingRecord]) -> Option<String> {
        let has_message =
            |other: &&FindingRecord| other.signature.message == found.signature.message;
        let other_crash = self.message.is_none() && !precedents.iter().any(has_message);
        (other_crash.then(|| "it has another message than before".to_owned()))
            .or_else(|| first_without_faults(found, precedents).filter(|_| self.faults.is_empty()))
            .or_else(|| growth(found, precedents).filter(|_| self.max_count.is_none()))
    }
}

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
/// or else for those of the first night on which it covered any. A finding with another message,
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
                    departures.push(issue.departure(occurrence.found, &precedents[at].2));
                }
                if departures.iter().all(Option::is_some)
                    && let Some(why) = departures.pop().flatten()
                {
                    reopened.push((index, position, occurrence.found.signature.clone(), why));
                }
            }
        }
    }
    for (index, position, signature, why) in reopened {
        reopen(&mut nights[index].cells[position], &signature, why);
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

fn reopen(cell: &mut CellResult, signature: &Signature, why: String) {
    let remark = format!("; {} is listed as known, but {why}", signature.anomaly);
    if cell.reopened.insert(signature.id(), why).is_none() {
        cell.detail += &remark;
        cell.status = CellStatus::Failed;
    }
}
