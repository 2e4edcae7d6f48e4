//! Typed counts and measurements that checkers report alongside their verdict.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::Position;
use serde::{Deserialize, Serialize};

use crate::{Anomaly, AnomalyKind, Distribution, Guarantee};

/// Counts and measurements from one checker, for reports and suites.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// Counts of ordinary events, by name.
    pub counts: BTreeMap<String, u64>,
    /// Durations, by name.
    pub measures: BTreeMap<String, Distribution>,
    /// Anomalies that break a guarantee, by kind. Their examples are in
    /// [`Analysis::anomalies`](crate::Analysis::anomalies).
    pub violations: BTreeMap<AnomalyKind, Occurrences>,
    /// Anomalies that the guarantees permit, by kind.
    pub permitted: BTreeMap<AnomalyKind, Occurrences>,
    /// Whether the checker stops at the first violation on each key, so that it counts keys.
    pub one_per_key: bool,
    /// The number of distinct writes that were acknowledged.
    pub acknowledged_writes: u64,
    /// The positions of the invocations of all lost writes, ascending, even if durability is waived.
    pub lost_writes: Vec<Position>,
    /// The periods in which they vanished, if the reads tell: each from the last sign of a write to the first read
    /// without it, in nanoseconds since the run began.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub loss_windows: BTreeSet<(u64, u64)>,
    /// Whether the check stayed undecided about guarantees that a fault had waived. That leaves the verdict alone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_probe_undecided: bool,
    /// Whether more writes may have been lost, because the loss of an overwritten one leaves no trace.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_miss_losses: bool,
    /// The periods in which two nodes both acted as leader, ordered by start.
    pub dual_leader_windows: Vec<DualLeaderWindow>,
    /// The faults that challenged a guarantee. An entry replaces the general definition for that
    /// guarantee, and [`Guarantee::Other`] has no other.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub challenges: BTreeMap<Guarantee, Challenges>,
}

/// The faults during which a checker would have caught a store that lacks a guarantee.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenges {
    /// The ids of their [injections](deposed_history::injections).
    pub injections: BTreeSet<u64>,
    /// The condition that the other injections lacked, as a clause: `no lease ran out meanwhile`.
    pub missing: String,
}

/// All occurrences of one anomaly.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Occurrences {
    /// The number of occurrences.
    pub count: u64,
    /// The first few occurrences of a permitted anomaly, with witnesses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<Anomaly>,
    /// The durations of the occurrences that have one.
    pub sizes: Distribution,
    /// The guarantees that a violation breaks, if those of its kind are waived: a deposed leader that has
    /// promised no lease may still not acknowledge a write.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub breaks: BTreeSet<Guarantee>,
    /// The waived guarantee that would otherwise make this anomaly a violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waived: Option<String>,
}

/// A period in which two nodes both acted as leader.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DualLeaderWindow {
    /// The start, in nanoseconds since the run began.
    pub from_ns: u64,
    /// The end, in nanoseconds since the run began.
    pub to_ns: u64,
    /// The node and epoch of the deposed leader.
    pub old: (String, i64),
    /// The node and epoch of its successor.
    pub new: (String, i64),
}

impl Figures {
    /// Returns a headline phrase for each anomaly that is permitted only because a guarantee is
    /// waived, data loss first: `2,829 acknowledged writes lost; durability is waived`.
    pub fn waived(&self) -> Vec<String> {
        let mut permitted: Vec<_> = self.permitted.iter().collect();
        permitted.sort_by_key(|(name, _)| !name.is_loss());
        let phrase = |(name, found): (&AnomalyKind, &Occurrences)| {
            let what = match (name.is_loss(), found.count) {
                (true, 1) => "acknowledged write lost".into(),
                (true, _) => "acknowledged writes lost".into(),
                (false, 1) => format!("{name} anomaly"),
                (false, _) => format!("{name} anomalies"),
            };
            Some(format!("{} {what}; {} is waived", thousands(found.count), found.waived.as_ref()?))
        };
        permitted.into_iter().filter_map(phrase).collect()
    }

    /// Returns whether the checker reported no figures.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn thousands(n: u64) -> String {
    if n < 1000 { n.to_string() } else { format!("{},{:03}", thousands(n / 1000), n % 1000) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waived_data_loss_leads_the_headline() {
        let permitted = [
            ("duplicate-apply", 1, Some("writes_once")),
            ("lost-acked-write", 2029, Some("durability")),
            ("use-after-release", 3, None),
        ]
        .map(|(name, count, waived)| {
            let waived = waived.map(String::from);
            (name.into(), Occurrences { count, waived, ..Occurrences::default() })
        });
        assert_eq!(
            Figures { permitted: permitted.into(), ..Figures::default() }.waived(),
            [
                "2,029 acknowledged writes lost; durability is waived",
                "1 duplicate-apply anomaly; writes_once is waived"
            ]
        );
    }
}
