//! The entries of a known-issues file, in which people mark findings as known, fixed or false.

use std::collections::BTreeMap;

use chrono::NaiveDate;
use serde::{Deserialize, Serialize};

use super::cell::TestedConfig;
use super::trial::TrialResult;
use crate::{Conditions, FindingSummary, Signature};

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

/// An entry of a known-issues file. It holds within its scope, apart from what its optional fields state.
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
    /// Whether it also holds for settings and workloads that are not in its scope.
    #[serde(default)]
    pub any_settings: bool,
    /// The affected versions. `3.4` covers `3.4.23`, but not `3.40`.
    #[serde(default)]
    pub versions: Vec<String>,
    /// A part of the crash message, as it is logged or as the dashboard shows it, or of one of its top frames.
    pub message: Option<String>,
    /// The names of faults, of which one must precede the anomaly. `none` stands for no fault, and `any` for any or none.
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
    /// The findings as they had been seen when they were marked. Nights fill it in, and it is empty until one has seen any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scope: Vec<FindingSummary>,
}

/// Returns whether the entries of a known-issues file tolerate a finding of a trial, in a night that began on `date`.
pub fn is_tolerated(
    issues: &[KnownIssue],
    found: &FindingSummary,
    subject: &TestedConfig,
    trial: Option<&TrialResult>,
    date: NaiveDate,
) -> bool {
    issues.iter().any(|issue| {
        issue.mark != Mark::Fixed
            && issue.describes(found, subject)
            && !issue.is_overruled(found, subject, issues)
            && issue.exclusion(found, trial, date).is_none()
            && issue.departure(found, subject).is_none()
    })
}

impl KnownIssue {
    /// Checks an entry as the user wrote it.
    ///
    /// # Errors
    ///
    /// A key is missing, or contradicts another. The text says what to change.
    pub fn check(&self) -> Result<(), String> {
        let has_limit = !self.versions.is_empty()
            || !self.faults.is_empty()
            || self.max_count.is_some()
            || self.expires.is_some();
        let has_symptom = !self.system.is_empty() && !self.anomalies.is_empty();
        let has_part_of_symptom = !self.system.is_empty() || !self.anomalies.is_empty();
        if self.mark == Mark::Known && (self.link.is_empty() || self.reason.is_empty()) {
            Err("it needs a link and a reason".into())
        } else if self.mark == Mark::Fixed && has_limit {
            Err("a fixed finding is never tolerated, so remove `versions`, `faults`, `max-count` and `expires`".into())
        } else if self.reason.is_empty() {
            Err("it needs a reason".into())
        } else if self.id.is_none() && !has_symptom || self.id.is_some() && has_part_of_symptom {
            Err("it needs either `id`, or `system` and `anomalies`".into())
        } else if let Some(spec) = self.faults.iter().find(|name| name.contains([':', ','])) {
            Err(format!("`faults` takes a list of names such as \"kill\", but found {spec:?}"))
        } else if !self.scope.is_empty() {
            Err("deposed records `scope` by itself: remove it, and use `faults` or `any-settings`"
                .into())
        } else {
            Ok(())
        }
    }

    /// Returns the entry without its wording and its scope.
    pub(super) fn terms(&self) -> Self {
        Self { link: String::new(), reason: String::new(), scope: Vec::new(), ..self.clone() }
    }

    /// Returns whether the entry names a finding in the scope of another, whatever limits it sets.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let share_anomaly = self.anomalies.iter().any(|name| other.anomalies.contains(name));
        let mut seen_under = other.scope.iter().flat_map(|found| &found.seen_under);
        (&self.id, &self.system) == (&other.id, &other.system)
            && (self.id.is_some() || share_anomaly)
            && other.scope.iter().any(|found| self.matches_message(found))
            && seen_under.any(|then| self.matches_cell(then.workload.as_ref(), &then.settings))
    }

    /// Returns whether one of `issues` marks a finding as fixed, and so overrules this entry, which may be older
    /// or wider. An entry that names its versions stays, since a fix in 3.5 leaves the bug in 3.4.
    pub(super) fn is_overruled(
        &self,
        found: &FindingSummary,
        subject: &TestedConfig,
        issues: &[Self],
    ) -> bool {
        self.versions.is_empty()
            && issues
                .iter()
                .any(|issue| issue.mark == Mark::Fixed && issue.describes(found, subject))
    }

    fn matches_cell(&self, workload: Option<&String>, set: &BTreeMap<String, String>) -> bool {
        (self.workload.is_none() || self.workload.as_ref() == workload)
            && self.set.iter().all(|(name, value)| set.get(name) == Some(value))
    }

    fn matches_message(&self, found: &FindingSummary) -> bool {
        let Some(part) = &self.message else { return true };
        let normalized = Signature::default().with_message(part, &[]).message;
        let forms = [part.as_str()].into_iter().chain(normalized.as_deref());
        let message = found.signature.message.as_deref().unwrap_or_default();
        forms.filter(|form| !form.is_empty()).any(|form| message.contains(form))
            || found.signature.frames.iter().any(|frame| frame.contains(part))
    }

    /// Returns whether the entry is about this finding, whatever limits it sets.
    pub(super) fn describes(&self, found: &FindingSummary, subject: &TestedConfig) -> bool {
        let is_named = match &self.id {
            Some(id) => *id == found.signature.id(),
            None => {
                self.system == subject.system && self.anomalies.contains(&found.signature.anomaly)
            }
        };
        is_named
            && self.matches_message(found)
            && self.matches_cell(Some(&subject.workload), &subject.set)
    }

    /// Names the limit of the entry that a finding exceeds, if any.
    pub(super) fn exclusion(
        &self,
        found: &FindingSummary,
        run: Option<&TrialResult>,
        date: NaiveDate,
    ) -> Option<String> {
        let is_listed = |version: &str| {
            let mut rests = self.versions.iter().filter_map(|prefix| version.strip_prefix(prefix));
            rests.any(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
        };
        // In an upgrade, either version may be at fault.
        let is_affected =
            run.is_some_and(|run| run.version.is_some() && run.versions().all(is_listed));
        let has_listed_fault = |seen: &Conditions| {
            self.faults.iter().any(|name| {
                name == "any"
                    || seen.faults.contains_key(name)
                    || name == "none" && seen.faults.is_empty()
            })
        };
        if let Some(day) = self.expires.filter(|day| date > *day) {
            Some(format!("it expired on {day}"))
        } else if !self.versions.is_empty() && !is_affected {
            Some(format!("it is limited to version {}", self.versions.join(" or ")))
        } else if !self.faults.is_empty() && !found.seen_under.iter().all(has_listed_fault) {
            Some(format!("it is limited to the fault {}", self.faults.join(" or ")))
        } else {
            let max = self.max_count.filter(|max| found.count > *max)?;
            Some(format!("it allows {max} in a run, not {}", found.count))
        }
    }
}
