//! Gets the search past the findings that it knows.
//!
//! A trial that runs into a known finding shows nothing new, and no guarantee to hold. So a trial
//! mostly leaves out one thing that each finding needs: the fault, or else the workload and a setting.
//! Where only some workloads show it, walks first keep the fault and leave those out, since a lock
//! that breaks under pauses says nothing about reads under pauses.
//! The more often a finding has been seen, the more surely it is avoided.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use deposed_checkers::Verdict;
use deposed_core::{ChaCha8Rng, FaultFamily};
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::findings::FindingGroup;
use super::reduction::investigate;
use super::store::Store;
use crate::campaign::trial::{Purpose, Record};

/// The things that one trial leaves out.
#[derive(Default)]
pub(super) struct Avoidance {
    pub(super) families: BTreeSet<FaultFamily>,
    /// The names of the faults that do not strike at crash points.
    pub(super) at_crash_points: BTreeSet<String>,
    pub(super) workloads: BTreeSet<String>,
    /// The workloads that a walk leaves out in place of a fault. The baseline plays each fault only once,
    /// so it keeps them.
    pub(super) workloads_in_walks: BTreeSet<String>,
    pub(super) settings: BTreeSet<String>,
}

impl Avoidance {
    /// Draws what the next trial leaves out.
    pub(super) fn draw(
        findings: &[FindingGroup<'_>],
        records: &[Record],
        store: &Store,
        rng: &mut ChaCha8Rng,
    ) -> Self {
        let mut avoided = Self::default();
        for finding in findings {
            let occurrences = finding.occurrences_in_search() as u32;
            if !rng.random_ratio(2 * occurrences, 2 * occurrences + 1) {
                continue;
            }
            let known = LazyCell::new(|| investigate(finding, records, store));
            let suspects = finding.suspect_injections();
            let showing = finding
                .occurrences
                .iter()
                .map(|&(trial, violation)| trial.workload_of(violation).cloned());
            let showing: Option<BTreeSet<String>> = showing.collect();
            if let Some(at_point) = suspects.iter().rfind(|injection| injection.hit.is_some()) {
                // After one occurrence, the table goes on to other rows by itself.
                if occurrences > 1 {
                    avoided.at_crash_points.insert(at_point.fault.clone());
                }
            } else if suspects.is_empty() {
                avoided.workloads.extend(finding.main.workload.clone());
                let with_defaults = known.reduction.with_defaults;
                if with_defaults.runs > 0 && with_defaults.hits == 0 {
                    let settings = known.simplest.trial.config.settings.keys();
                    avoided.settings.extend(settings.choose(rng).cloned());
                }
            } else if let Some(workloads) = showing
                && workloads.len() * 2 < store.workloads.len()
                && !records.iter().any(|record| is_valid_walk_through(record, finding))
            {
                avoided.workloads_in_walks.extend(workloads);
            } else if known.reduction.is_complete {
                // It needs them all. Partitions and crashes sort first, and most situations need those.
                avoided.families.extend(suspects.iter().map(|suspect| suspect.family).max());
            } else {
                avoided.families.extend(suspects.choose(rng).map(|suspect| suspect.family));
            }
        }
        avoided
    }
}

/// Whether a trial is a walk of several workloads that had the faults which a finding may need, and no violation.
fn is_valid_walk_through(record: &Record, finding: &FindingGroup<'_>) -> bool {
    let applied = record.checked_run().into_iter().flat_map(|run| run.applied());
    record.trial.purpose == Purpose::Walk
        && record.trial.config.workloads.len() > 1
        && record.verdict() == Some(Verdict::Valid)
        && BTreeSet::from_iter(applied.map(|injection| injection.column()))
            .is_superset(&finding.suspects())
}
