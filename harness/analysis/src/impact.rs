//! The impact of a finding. As in Jepsen's analyses, safety is told apart from unavailability and
//! from crashes, since a reader who sees the same red for all three stops reading.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use deposed_checkers::{AnomalyKind, Guarantee};
use serde::{Deserialize, Serialize};

use crate::leadership::acknowledged_writes;
use crate::recovery::{Recovery, Subject};
use crate::run::Run;

/// The harm that a finding does to the store's users, the worst first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Impact {
    /// A wrong answer, lost data, or two holders of a lock.
    #[default]
    Safety,
    /// The store stopped serving.
    Availability,
    /// A node crashed or needs an operator, while the store as a whole went on.
    Operations,
}

impl Impact {
    /// Returns the least impact that a kind of anomaly has. One of a custom checker counts as safety.
    pub fn of_kind(kind: &AnomalyKind) -> Self {
        match kind {
            AnomalyKind::NoProgress => Self::Availability,
            AnomalyKind::DamageNotRepaired | AnomalyKind::StuckReplica => Self::Operations,
            _ if Self::is_safety(kind.guarantees()[0]) => Self::Safety,
            _ => Self::Operations,
        }
    }

    /// Returns whether a guarantee is about the store's answers and data, and not about its service.
    pub const fn is_safety(guarantee: Guarantee) -> bool {
        !matches!(guarantee, Guarantee::NoCrash | Guarantee::Recovery | Guarantee::Progress)
    }

    /// Returns the impact that a kind of anomaly had in a run. A crash, or a failure to recover,
    /// concerns availability if it took the store's service with it.
    pub(crate) fn in_run(kind: &AnomalyKind, run: &Run<'_>, recovery: &Recovery) -> Self {
        let mut failing = recovery.results.iter().filter(|result| result.failure().is_some());
        let stayed_down = failing.any(|result| {
            matches!(
                result.subject,
                Subject::Store | Subject::Operation { .. } | Subject::LoadWrites
            )
        });
        match kind.guarantees()[0] {
            Guarantee::NoCrash if stayed_down || majority_crashed(run) => Self::Availability,
            Guarantee::Recovery if stayed_down => Self::Availability,
            _ => Self::of_kind(kind),
        }
    }

    /// Returns the name that reports and files use.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Safety => "safety",
            Self::Availability => "availability",
            Self::Operations => "operations",
        }
    }
}

impl fmt::Display for Impact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// Returns whether most nodes crashed without a write being served between their crashes.
fn majority_crashed(run: &Run<'_>) -> bool {
    let writes = acknowledged_writes(run.history);
    let crashes = run.crashes.found.iter().map(|it| (it.time_ns.unwrap_or(i64::MAX), &it.node));
    crashes.clone().any(|(first, _)| {
        let later = writes.iter().filter(|write| write.time.from as i64 > first);
        let served_again = later.map(|write| write.time.to as i64).min().unwrap_or(i64::MAX);
        let together = crashes.clone().filter(|(time, _)| (first..=served_again).contains(time));
        2 * BTreeSet::from_iter(together.map(|(_, node)| node)).len() > run.plan.cluster.nodes.len()
    })
}

/// The least impact for which a command fails: the value of `--fail-on`. Milder findings are still
/// reported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailOn {
    /// Safety alone.
    Safety,
    /// Safety and availability.
    Availability,
    /// Every finding.
    #[default]
    Any,
}

impl FailOn {
    /// Returns whether a finding with this impact is a failure.
    pub fn includes(self, impact: Impact) -> bool {
        match self {
            Self::Safety => impact == Impact::Safety,
            Self::Availability => impact <= Impact::Availability,
            Self::Any => true,
        }
    }

    /// Returns the value as it is written on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Safety => "safety",
            Self::Availability => "availability",
            Self::Any => "any",
        }
    }
}

impl FromStr for FailOn {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::Safety, Self::Availability, Self::Any].into_iter();
        all.find(|value| value.as_str() == text).ok_or("expected safety, availability or any")
    }
}

#[cfg(test)]
mod tests {
    use deposed_core::Node;

    use super::*;
    use crate::leadership::script::history;
    use crate::script::plan;
    use crate::{Crash, Crashes, RunRecord};

    /// The impact of crashes at some milliseconds, in a run with a write in each of its first seconds.
    fn impact_of_crashes(crashes: &[(&str, i64)]) -> Impact {
        let crash = |&(node, ms): &(&str, i64)| Crash {
            kind: AnomalyKind::Crash,
            node: node.into(),
            time_ns: Some(ms * 1_000_000),
            restart_after: None,
            event: String::new(),
            message: None,
            status: None,
            file: None,
            pattern: None,
            lines: Vec::new(),
        };
        let crashes = &Crashes { found: crashes.iter().map(crash).collect(), ..Crashes::default() };
        let mut plan = plan();
        plan.cluster.nodes = ["n1", "n2", "n3"].map(|n| Node::new(n, [10, 0, 0, 1].into())).into();
        let (record, history) = (&RunRecord::default(), &history(&"w:a ".repeat(20)));
        let run = Run { plan: &plan, record, history, crashes, checks: &[] };
        Impact::in_run(&AnomalyKind::Crash, &run, &Recovery::default())
    }

    #[test]
    fn crashes_concern_availability_only_if_they_take_a_majority_down_at_once() {
        assert_eq!(impact_of_crashes(&[("n1", 1000), ("n1", 1001)]), Impact::Operations);
        assert_eq!(impact_of_crashes(&[("n1", -500)]), Impact::Operations);
        assert_eq!(impact_of_crashes(&[("n1", 1000), ("n2", 4000)]), Impact::Operations);
        assert_eq!(impact_of_crashes(&[("n1", 1000), ("n2", 1001)]), Impact::Availability);
    }

    #[test]
    fn wrong_data_is_a_matter_of_safety_even_if_deposed_does_not_know_the_anomaly() {
        for name in ["stale-read", "unreadable-data", "lease-outlived", "G2-item", "homemade"] {
            assert_eq!(Impact::of_kind(&name.into()), Impact::Safety, "{name}");
        }
    }
}
