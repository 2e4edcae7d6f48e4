//! Groups anomalies by kind, and relates them to the faults around them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use deposed_checkers::{Analysis, Anomaly};
use deposed_history::{Episode, History};

use super::glossary;
use super::interval::{Interval, SECOND};
use super::witness::Witness;
use crate::input::Check;
use crate::text::{count, counted};

/// The longest distance between a fault and an anomaly that are reported together.
pub(crate) const NEARBY: u64 = 10 * SECOND;

/// All occurrences of one kind of anomaly that one checker found.
#[derive(Debug)]
pub(crate) struct Finding<'a> {
    pub(crate) name: &'a str,
    pub(crate) analysis: &'a Analysis,
    pub(crate) status: Status<'a>,
    pub(crate) count: u64,
    /// Whether the checker found further anomalies without naming their kind.
    is_lower_bound: bool,
    /// The occurrences that have a witness, clearest first.
    pub(crate) examples: Vec<&'a Anomaly>,
    /// The times of the examples or, for lost writes, of all occurrences, ascending.
    pub(crate) times: Vec<u64>,
}

/// The effect of a finding on the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status<'a> {
    Violation,
    /// The anomaly would be a violation if this guarantee were not waived.
    Waived(&'a str),
    /// No guarantee rules the anomaly out.
    Permitted,
}

impl Finding<'_> {
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self.name, "lost-acked-write" | "lost-element")
    }

    /// Returns whether the checker stops at the first violation on each key.
    pub(crate) fn counts_keys(&self) -> bool {
        self.analysis.checker == "linearizable"
    }

    /// Describes the kind and size: `5 overlapping lock leases`.
    pub(crate) fn phrase(&self) -> String {
        let (n, acknowledged) = (count(self.count), self.analysis.figures.acknowledged_writes);
        let bound = if self.is_lower_bound { "at least " } else { "" };
        if self.is_loss() && acknowledged > 0 {
            format!("{n} of {} lost", counted(acknowledged, "acknowledged write"))
        } else if self.counts_keys() {
            format!("{} on {bound}{}", glossary::noun(self.name, 2), counted(self.count, "key"))
        } else {
            format!("{bound}{n} {}", glossary::noun(self.name, self.count))
        }
    }

    /// Returns whether the anomaly occurred before any fault. A write can be lost to a later one.
    pub(crate) fn precedes(&self, faults: &[Episode]) -> bool {
        faults.first().is_none_or(|first| {
            !self.is_loss() && self.times.first().is_some_and(|&time| time < first.begin.time)
        })
    }

    /// Returns the faults that were active at each occurrence, or else nearest to it.
    pub(crate) fn nearby_faults<'e>(&self, faults: &'e [Episode]) -> Vec<&'e Episode> {
        let mut nearby = BTreeSet::new();
        for &time in &self.times {
            let distances = (faults.iter().map(Interval::of_fault).enumerate())
                .filter(|(_, fault)| self.is_loss() || fault.from <= time)
                .map(|(i, fault)| (i, fault.distance(time)));
            let least = distances.clone().map(|(_, distance)| distance).fold(NEARBY, u64::min);
            nearby.extend(distances.filter(|(_, distance)| *distance == least).map(|(i, _)| i));
        }
        nearby.into_iter().map(|i| &faults[i]).collect()
    }

    fn locate(&mut self, history: &History) {
        self.examples.sort_by_cached_key(|anomaly| {
            Reverse(Witness::new(history, anomaly).and_then(|w| Some(w.real_time_conflict()?.2)))
        });
        let time = |&at: &u32| Some(Interval::of_operation(history, &history.call_at(at)?).to);
        self.times = if self.is_loss() {
            self.analysis.figures.lost_writes.iter().filter_map(time).collect()
        } else {
            // An entry of a collected log has no usable time, so such a witness has none either.
            let last = |a: &&Anomaly| {
                a.witness.iter().try_fold(None, |t, at| Some(t.max(Some(time(at)?))))?
            };
            self.examples.iter().filter_map(last).collect()
        };
        self.times.sort_unstable();
    }
}

/// Groups the anomalies of all checkers: violations first, and data loss before other kinds.
pub(super) fn group<'a>(history: &History, checks: &'a [Check]) -> Vec<Finding<'a>> {
    let mut findings: Vec<_> = checks.iter().flat_map(|check| by_kind(&check.analysis)).collect();
    findings.iter_mut().for_each(|finding| finding.locate(history));
    findings.sort_by_key(|f| {
        let no_witness = f.examples.first().is_none_or(|example| example.witness.is_empty());
        (f.status != Status::Violation, f.status == Status::Permitted, !f.is_loss(), no_witness)
    });
    findings
}

fn by_kind<'a>(analysis: &'a Analysis) -> Vec<Finding<'a>> {
    let finding = |name: &'a str, status, count, examples| Finding {
        name,
        analysis,
        status,
        count,
        is_lower_bound: false,
        examples,
        times: Vec::new(),
    };
    // The transaction checkers give their counts in their details instead.
    let total = |name: &str| match analysis.figures.violations.get(name) {
        Some(all) => Some(all.count),
        None => analysis.details["anomaly-counts"][name].as_u64(),
    };
    let (mut findings, mut seen) = (Vec::new(), BTreeSet::new());
    for name in analysis.anomalies.iter().map(|a| &a.name).filter(|name| seen.insert(*name)) {
        let examples: Vec<_> = analysis.anomalies.iter().filter(|a| a.name == *name).collect();
        let count = total(name).unwrap_or(examples.len() as u64);
        findings.push(finding(name, Status::Violation, count, examples));
    }
    // Some checkers report only a total beyond the anomalies that they list.
    let unlisted = analysis.anomaly_count.saturating_sub(findings.iter().map(|f| f.count).sum());
    match &mut Vec::from_iter(findings.iter_mut().filter(|f| total(f.name).is_none()))[..] {
        [only] => only.count += unlisted,
        several => several.iter_mut().for_each(|finding| finding.is_lower_bound = unlisted > 0),
    }
    findings.extend(analysis.figures.permitted.iter().map(|(name, found)| {
        let status = found.waived.as_deref().map_or(Status::Permitted, Status::Waived);
        finding(name, status, found.count, found.examples.iter().collect())
    }));
    findings
}

/// Returns the first and last wall-clock time of the witness that leads the report, in nanoseconds
/// since the Unix epoch. The nodes' logs are worth excerpting there.
pub fn window_of_interest(history: &History, checks: &[Check]) -> Option<(i64, i64)> {
    let finding = group(history, checks).into_iter().find(|f| f.status != Status::Permitted)?;
    let positions = finding.examples.first()?.witness.iter();
    let walls = positions
        .filter(|&&at| (at as usize) < history.len())
        .filter_map(|&at| history.op(at).wall());
    walls.clone().min().zip(walls.max())
}
