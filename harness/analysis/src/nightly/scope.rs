//! Limits each mark to what had been seen when it was made, since two defects can have one id.
//!
//! An entry is taken to be written for the findings that it would have covered before it was added, or else for
//! those of the first night on which it covered any. These are its scope, which each night stores and hands on.

use std::collections::BTreeSet;

use super::cell::{CellStatus, TestedConfig};
use super::known_issue::{KnownIssue, Mark};
use super::night::Night;
use crate::{Conditions, FindingSummary};

/// Gives the entries of a new night their scopes. `earlier` are nights of any suites, oldest first, which have been
/// through [`reopen_known_issues`].
pub fn assign_scopes(issues: &mut [KnownIssue], earlier: &[Night]) {
    let current = issues.to_vec();
    for issue in issues.iter_mut().filter(|issue| issue.mark != Mark::Fixed) {
        if issue.scope.is_empty() {
            issue.scope = inherited_scope(issue, &current, earlier).to_vec();
        }
        issue.complete_scope(earlier);
    }
}

/// Returns the scope that an entry last had. It keeps that when it is edited, or else a new `reason` or `expires`
/// would take in every defect that it has refused to hide.
fn inherited_scope<'a>(
    issue: &KnownIssue,
    current: &[KnownIssue],
    earlier: &'a [Night],
) -> &'a [FindingSummary] {
    let mut all = earlier.iter().rev().flat_map(|night| &night.known_issues);
    let unchanged = all.find(|old| !old.scope.is_empty() && old.terms() == issue.terms());
    // The entries of a suite's older nights already have their successors.
    let mut suites = BTreeSet::new();
    let latest = earlier.iter().rev().filter(|night| {
        night.known_issues.iter().any(|old| issue.overlaps(old)) && suites.insert(&night.suite)
    });
    let replaced = latest
        .flat_map(|night| &night.known_issues)
        .filter(|old| issue.overlaps(old) && current.iter().all(|new| new.terms() != old.terms()));
    // Of several entries that were edited at once, it continues the most similar.
    let edited = replaced.min_by_key(|old| {
        [
            old.workload != issue.workload,
            old.set != issue.set,
            old.message != issue.message,
            old.versions != issue.versions,
            !old.versions.iter().any(|version| issue.versions.contains(version)),
            old.faults != issue.faults,
        ]
    });
    unchanged.or(edited).map_or(&[], |old| &old.scope)
}

/// Completes the scopes that a suite's nights, given oldest first, have not stored, and fails the cells in which a
/// finding is outside them.
pub fn reopen_known_issues(nights: &mut [Night]) {
    for index in 0..nights.len() {
        let mut issues = nights[index].known_issues.clone();
        assign_scopes(&mut issues, &nights[..index]);
        let night = &mut nights[index];
        let unscoped =
            Vec::from_iter(issues.iter().filter(|issue| issue.scope.is_empty()).cloned());
        for issue in &mut issues {
            issue.complete_scope(std::slice::from_ref(night));
        }
        night.known_issues = issues;
        for cell in 0..night.cells.len() {
            reopen_cell(night, cell, &unscoped);
        }
    }
}

/// `unscoped` are the entries that had no scope when the night began.
fn reopen_cell(night: &mut Night, position: usize, unscoped: &[KnownIssue]) {
    let cell = &night.cells[position];
    let mut status = cell.status;
    let mut remarks = String::new();
    for seen in night.sightings_in(cell).filter(|seen| !seen.is_tolerated()) {
        let mut issues = night.known_issues.iter().filter(|issue| seen.is_named_by(issue));
        if let Some(why) = issues.find_map(|issue| issue.departure(seen.found, &cell.subject)) {
            remarks += &format!("; {} is listed as known, but {why}", seen.found.signature.anomaly);
            let fails = night.fail_on.includes(seen.found.impact);
            status = status.max(if fails { CellStatus::Failed } else { CellStatus::Tolerated });
        }
    }
    let tolerated = Vec::from_iter(night.sightings_in(cell).filter(|seen| seen.is_tolerated()));
    if tolerated.iter().any(|seen| unscoped.iter().any(|issue| seen.is_named_by(issue))) {
        remarks += "; a mark had no scope from earlier nights, so it covered all that it names \
                    (keep the results directory, or give it `workload`, `set` and `faults`)";
    }
    night.cells[position].status = status;
    night.cells[position].detail += &remarks;
}

impl KnownIssue {
    /// Adds what some nights show of the anomalies that the scope lacks.
    fn complete_scope(&mut self, nights: &[Night]) {
        let mut added: Vec<FindingSummary> = Vec::new();
        for seen in nights.iter().flat_map(Night::sightings) {
            if self.precedents(seen.found).next().is_some() || !seen.is_named_by(self) {
                continue;
            }
            let mut found = seen.summary();
            // A further anomaly has its own count and crash, but must not bring further conditions.
            if !self.scope.is_empty() {
                found.seen_under.clear();
            }
            match added.iter_mut().find(|other| other.signature == found.signature) {
                Some(other) => other.add(found),
                None => added.push(found),
            }
        }
        self.scope.extend(added);
    }

    /// Lists the findings in the scope that have the anomaly of another. One id can have several names for it.
    fn precedents(&self, found: &FindingSummary) -> impl Iterator<Item = &FindingSummary> {
        self.scope
            .iter()
            .filter(|own| self.id.is_some() || own.signature.anomaly == found.signature.anomaly)
    }

    /// Says how a finding of a cell is outside the scope. Whatever the entry states explicitly is inside.
    pub(super) fn departure(
        &self,
        found: &FindingSummary,
        subject: &TestedConfig,
    ) -> Option<String> {
        let most = self.precedents(found).map(|own| own.count).max();
        let growth =
            most.filter(|_| self.max_count.is_none()).and_then(|most| found.growth_from(most));
        let conditions = found.with_settings(&subject.workload, &subject.set).seen_under;
        let elsewhere = conditions.iter().find_map(|now| self.other_conditions(found, now));
        self.other_crash(found).or(elsewhere).or(growth)
    }

    fn other_crash(&self, found: &FindingSummary) -> Option<String> {
        let signature = &found.signature;
        let known = Vec::from_iter(self.precedents(found).map(|own| &own.signature));
        // A message that many crashes share, such as that of a nil pointer, states no place.
        let states_crash = self.message.as_ref().is_some_and(|part| {
            signature.frames.is_empty() || signature.frames.iter().any(|frame| frame.contains(part))
        });
        if states_crash
            || known.is_empty()
            || known.iter().any(|own| own.crash() == signature.crash())
        {
            return None;
        }
        let is_same_message = known.iter().any(|own| own.message == signature.message);
        let difference = if is_same_message { "another stack trace" } else { "another message" };
        Some(format!("it has {difference} than before"))
    }

    fn other_conditions(&self, found: &FindingSummary, now: &Conditions) -> Option<String> {
        let mut known = Vec::from_iter(self.precedents(found).flat_map(|own| &own.seen_under));
        if known.is_empty() {
            known.extend(self.scope.iter().flat_map(|own| &own.seen_under));
        }
        let example = *known.first()?;
        known.retain(|then| self.any_settings || then.settings == now.settings);
        if known.is_empty() {
            let [then, now] = [example, now].map(describe_settings);
            return Some(format!(
                "it was marked with {then}, and now occurs with {now} (`any-settings` widens a mark)"
            ));
        }
        known.retain(|then| self.any_settings || then.workload == now.workload);
        if known.is_empty() {
            return Some("it now occurs in another workload (`any-settings` widens a mark)".into());
        }
        let lists = |name: &str| self.faults.iter().any(|own| own == name);
        if lists("any") {
            return None;
        }
        if now.faults.is_empty()
            && !lists("none")
            && known.iter().all(|then| !then.faults.is_empty())
        {
            return Some("it now occurs without faults (`faults` widens a mark)".into());
        }
        let is_known = |name: &str, family| {
            lists(name) || known.iter().any(|then| then.has_fault_like(name, family))
        };
        let (name, _) = now.faults.iter().find(|(name, family)| !is_known(name, **family))?;
        Some(format!("it now occurs after the fault {name} (`faults` widens a mark)"))
    }
}

fn describe_settings(conditions: &Conditions) -> String {
    let pairs =
        Vec::from_iter(conditions.settings.iter().map(|(name, value)| format!("{name}={value}")));
    if pairs.is_empty() { "the default settings".into() } else { pairs.join(" ") }
}
