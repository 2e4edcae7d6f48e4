//! The accumulator for the anomalies, counts and measurements of the fencing sweeps.

use std::collections::BTreeMap;

use deposed_history::History;

use crate::{Anomaly, AnomalyKind, DualLeaderWindow};

/// The names of all fencing anomalies, most severe first.
pub const NAMES: [&str; 17] = [
    "stale-token-accepted",
    "token-regression",
    "lost-acked-write",
    "dual-leader-effect",
    "mutual-exclusion",
    "lease-overlap",
    "duplicate-token",
    "token-grant-order",
    "unissued-token",
    "stale-read-under-lease",
    "stale-read",
    "duplicate-apply",
    "use-after-release",
    "dual-leader",
    "overclaimed-lease",
    "lost-notification",
    "stale-token-after-newer-grant",
];

/// The anomalies inferred from the absence of a release, renewal, grant or log entry.
const INFERRED_FROM_ABSENCE: [&str; 5] = [
    "lost-acked-write",
    "mutual-exclusion",
    "lease-overlap",
    "unissued-token",
    "overclaimed-lease",
];

/// The number of examples kept for each anomaly. All occurrences are counted.
pub(super) const LISTED_MAX: usize = 8;

/// The occurrences of one anomaly.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) count: u64,
    /// The duration of each occurrence, in nanoseconds.
    pub(super) sizes: Vec<i64>,
    pub(super) examples: Vec<Anomaly>,
}

/// The findings of one or more sweeps.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Anomalies that break a guarantee.
    pub(super) violations: BTreeMap<&'static str, Tally>,
    /// Anomalies that the guarantees permit.
    pub(super) permitted: BTreeMap<&'static str, Tally>,
    /// Durations, in nanoseconds.
    pub(super) measures: BTreeMap<&'static str, Vec<i64>>,
    pub(super) counts: BTreeMap<&'static str, u64>,
    /// The start position and reason of each undecided part.
    pub(super) undecided: Vec<(u32, String)>,
    /// The invocations of lost writes.
    pub(super) lost_writes: Vec<u32>,
    /// The invocations of acknowledged writes that are known neither to survive nor to be lost.
    pub(super) unconfirmed_writes: Vec<u32>,
    pub(super) windows: Vec<DualLeaderWindow>,
}

impl Findings {
    /// Counts an anomaly. Its explanation is built only for the first few of each name.
    pub(super) fn note(
        &mut self,
        name: &'static str,
        is_violation: bool,
        size_ns: Option<u64>,
        explain: impl FnOnce() -> Anomaly,
    ) {
        let kinds = if is_violation { &mut self.violations } else { &mut self.permitted };
        let kind = kinds.entry(name).or_default();
        kind.count += 1;
        kind.sizes.extend(size_ns.map(|ns| i64::try_from(ns).unwrap_or(i64::MAX)));
        if kind.examples.len() < LISTED_MAX {
            kind.examples.push(explain());
        }
    }

    /// Withdraws the violations that a malformed event at position `first` or later could explain:
    /// those inferred from an absence, unless their witness precedes it.
    pub(super) fn withhold(&mut self, history: &History, first: u32) {
        let over = |anomaly: &Anomaly| {
            anomaly.kind != AnomalyKind::LostAckedWrite
                && anomaly.witness.iter().all(|&at| at < first)
        };
        for name in INFERRED_FROM_ABSENCE {
            let Some(mut kind) = self.violations.remove(name) else { continue };
            let count = kind.count;
            kind.examples.retain(over);
            if !kind.examples.is_empty() {
                kind.count = kind.examples.len() as u64;
                // The durations cannot be matched to the remaining examples.
                kind.sizes.clear();
                self.violations.insert(name, kind);
                continue;
            }
            let index = history.op(first).index();
            let reason = format!(
                "{count} {name} not reported, because the malformed op {index} may explain them"
            );
            self.undecided.push((first, reason));
        }
    }

    /// Merges the findings of another sweep.
    pub(super) fn add(&mut self, other: Self) {
        let Self { violations, permitted, measures, counts, undecided, .. } = other;
        self.lost_writes.extend(other.lost_writes);
        self.unconfirmed_writes.extend(other.unconfirmed_writes);
        self.windows.extend(other.windows);
        for (kinds, more) in [(&mut self.violations, violations), (&mut self.permitted, permitted)]
        {
            for (name, kind) in more {
                let known = kinds.entry(name).or_default();
                known.count += kind.count;
                known.sizes.extend(kind.sizes);
                known.examples.extend(kind.examples);
                known.examples.truncate(LISTED_MAX);
            }
        }
        for (name, values) in measures {
            self.measures.entry(name).or_default().extend(values);
        }
        for (name, by) in counts {
            self.count(name, by);
        }
        self.undecided.extend(undecided);
    }

    pub(super) fn measure(&mut self, name: &'static str, ns: i64) {
        self.measures.entry(name).or_default().push(ns);
    }

    pub(super) fn count(&mut self, name: &'static str, by: u64) {
        *self.counts.entry(name).or_default() += by;
    }
}
