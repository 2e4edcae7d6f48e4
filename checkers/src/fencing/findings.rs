//! The accumulator for the anomalies, counts and measurements of the fencing sweeps.

use std::collections::BTreeMap;

use deposed_history::{History, Position};

use super::explain::Proof;
use crate::AnomalyKind::{
    LeaseOverlap, LostAckedWrite, MutualExclusion, OverclaimedLease, UnissuedToken,
};
use crate::{Anomaly, AnomalyKind, DualLeaderWindow};

/// The anomalies inferred from the absence of a release, renewal, grant or log entry.
const INFERRED_FROM_ABSENCE: [AnomalyKind; 5] =
    [LostAckedWrite, MutualExclusion, LeaseOverlap, UnissuedToken, OverclaimedLease];

/// The number of examples kept for each anomaly. All occurrences are counted.
const EXAMPLES_MAX: usize = 8;

/// The occurrences of one anomaly.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) count: u64,
    /// The durations of the occurrences that have one.
    pub(super) sizes_ns: Vec<i64>,
    pub(super) examples: Vec<Anomaly>,
    /// As [`crate::Occurrences::breaks`].
    pub(super) breaks: std::collections::BTreeSet<crate::Guarantee>,
}

/// The findings and measurements of the sweeps.
#[derive(Default)]
pub(super) struct SweepResults {
    /// Anomalies that break a guarantee.
    pub(super) violations: BTreeMap<AnomalyKind, Tally>,
    /// Anomalies that the guarantees permit.
    pub(super) permitted: BTreeMap<AnomalyKind, Tally>,
    pub(super) measures_ns: BTreeMap<&'static str, Vec<i64>>,
    pub(super) counts: BTreeMap<&'static str, u64>,
    /// The start and reason of each undecided part.
    pub(super) undecided: Vec<(Position, String)>,
    /// The invocations of lost writes.
    pub(super) lost_writes: Vec<Position>,
    pub(super) loss_windows: Vec<(u64, u64)>,
    /// The invocations of acknowledged writes that are known neither to survive nor to be lost.
    pub(super) unconfirmed_writes: Vec<Position>,
    pub(super) windows: Vec<DualLeaderWindow>,
}

impl SweepResults {
    /// Counts an anomaly. Its proof is built only for the first few of each kind.
    pub(super) fn note<'h>(
        &mut self,
        kind: AnomalyKind,
        is_violation: bool,
        size_ns: Option<u64>,
        prove: impl FnOnce() -> Proof<'h>,
    ) {
        let tallies = if is_violation { &mut self.violations } else { &mut self.permitted };
        let tally = tallies.entry(kind.clone()).or_default();
        tally.count += 1;
        tally.sizes_ns.extend(size_ns.map(saturate));
        if tally.examples.len() < EXAMPLES_MAX {
            tally.examples.push(prove().finish(kind));
        }
    }

    pub(super) fn measure(&mut self, name: &'static str, ns: impl Into<i128>) {
        self.measures_ns.entry(name).or_default().push(saturate(ns));
    }

    pub(super) fn count(&mut self, name: &'static str, more: u64) {
        *self.counts.entry(name).or_default() += more;
    }

    /// Withdraws the violations that a malformed event at position `first` or later could explain:
    /// those inferred from an absence, unless their witness precedes it.
    pub(super) fn withhold(&mut self, history: &History, first: Position) {
        for kind in INFERRED_FROM_ABSENCE {
            let Some(Tally { count, mut examples, .. }) = self.violations.remove(&kind) else {
                continue;
            };
            examples.retain(|anomaly| {
                kind != LostAckedWrite && anomaly.witness.iter().all(|&at| at < first)
            });
            if examples.is_empty() {
                let index = history.op(first).index();
                let reason = format!(
                    "{count} {kind} not reported, because the malformed op {index} may explain them"
                );
                self.undecided.push((first, reason));
            } else {
                // The durations cannot be matched to the remaining examples.
                let tally = Tally { count: examples.len() as u64, examples, ..Tally::default() };
                self.violations.insert(kind, tally);
            }
        }
    }
}

fn saturate(ns: impl Into<i128>) -> i64 {
    ns.into().clamp(i64::MIN.into(), i64::MAX.into()) as i64
}
