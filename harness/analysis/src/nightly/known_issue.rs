//! The entries of a known-issues file, in which people mark findings as known, fixed or false.

use std::collections::BTreeMap;

use chrono::NaiveDate;
use serde::{Deserialize, Serialize};

use super::cell::TestedConfig;
use crate::RunSummary;
use crate::{FindingRecord, Signature};

/// A person's decision about a finding.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mark {
    /// It is a bug of the store. It is reported, but fails no suite.
    #[default]
    Known,
    /// The store has been fixed. If it occurs again, it is new.
    Fixed,
    /// It is a mistake of the test, and is tolerated like a known issue.
    False,
}

/// An entry of a known-issues file. Optional fields narrow it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct KnownIssue {
    /// The decision.
    #[serde(default)]
    pub mark: Mark,
    /// The id of one finding. It can take the place of the system and the anomalies.
    pub id: Option<String>,
    /// The system's name.
    #[serde(default)]
    pub system: String,
    /// The anomalies that the issue causes.
    #[serde(default)]
    pub anomalies: Vec<String>,
    /// The workload's name.
    pub workload: Option<String>,
    /// System options that the cell must set.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// The affected versions. `3.4` covers `3.4.23`, but not `3.40`.
    #[serde(default)]
    pub versions: Vec<String>,
    /// A part of the crash message, as it is logged or as the dashboard shows it, or of one of its top frames.
    pub message: Option<String>,
    /// The names of faults, of which one must precede the anomaly. `none` stands for no fault.
    #[serde(default)]
    pub faults: Vec<String>,
    /// The largest number of occurrences in one run.
    pub max_count: Option<u64>,
    /// The last day, in UTC, on which the entry applies.
    pub expires: Option<NaiveDate>,
    /// The address of the bug report. Only a known issue must have one.
    #[serde(default)]
    pub link: String,
    /// The reason for the decision.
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
    pub run: Option<&'a RunSummary>,
    /// The day on which the suite started.
    pub date: NaiveDate,
}

impl Occurrence<'_> {
    /// Returns whether the entries of a known-issues file tolerate the occurrence.
    pub fn is_tolerated_by(self, issues: &[KnownIssue]) -> bool {
        issues.iter().any(|issue| issue.covers(self) && !issue.is_overruled(self, issues))
    }
}

impl KnownIssue {
    /// Returns whether one of `issues` marks an occurrence as fixed, and so overrules this entry, which may be older
    /// or wider. An entry that names its versions stays, since a fix in 3.5 leaves the bug in 3.4.
    pub(super) fn is_overruled(&self, occurrence: Occurrence<'_>, issues: &[Self]) -> bool {
        self.versions.is_empty()
            && issues.iter().any(|issue| issue.mark == Mark::Fixed && issue.describes(occurrence))
    }

    /// Returns whether the entry, taken alone, tolerates an occurrence.
    pub(super) fn covers(&self, occurrence: Occurrence<'_>) -> bool {
        self.mark != Mark::Fixed
            && self.describes(occurrence)
            && self.exclusion(occurrence).is_none()
    }

    /// Returns whether the entry is about this finding, whatever limits it sets.
    pub(super) fn describes(&self, Occurrence { found, subject, .. }: Occurrence<'_>) -> bool {
        let is_in_message = |part: &String| {
            let normalized = Signature::default().with_message(part, &[]).message;
            let forms = [part.as_str()].into_iter().chain(normalized.as_deref());
            let message = found.signature.message.as_deref().unwrap_or_default();
            forms.filter(|form| !form.is_empty()).any(|form| message.contains(form))
                || found.signature.frames.iter().any(|frame| frame.contains(part))
        };
        let is_named = match &self.id {
            Some(id) => *id == found.signature.id(),
            None => {
                self.system == subject.system && self.anomalies.contains(&found.signature.anomaly)
            }
        };
        is_named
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
}
