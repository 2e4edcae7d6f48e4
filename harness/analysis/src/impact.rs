//! The impact of a finding. As in Jepsen's analyses, safety is told apart from unavailability and
//! from crashes, since a reader who sees the same red for all three stops reading.

use std::fmt;
use std::str::FromStr;

use deposed_checkers::{AnomalyKind, Guarantee};
use serde::{Deserialize, Serialize};

use crate::recovery::{Failure, Recovery};
use crate::run::Run;
use crate::{Interval, SECOND};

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

    /// Returns the impact that a kind of anomaly had in a run, by what the clients saw. `outages` are
    /// the times in which they tried to write in vain.
    pub(crate) fn in_run(
        kind: &AnomalyKind,
        run: &Run<'_>,
        recovery: &Recovery,
        outages: &[Interval],
    ) -> Self {
        let mut failures = recovery.results.iter().filter_map(|result| result.failure());
        match kind.guarantees()[0] {
            Guarantee::NoCrash if led_to_outage(kind, run, outages) => Self::Availability,
            Guarantee::NoCrash | Guarantee::Recovery if recovery.stayed_down() => {
                Self::Availability
            }
            // Data that no node will read may still be there, unless the store says otherwise.
            _ if *kind == AnomalyKind::UnreadableData && !failures.any(Failure::reports_damage) => {
                Self::Availability
            }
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

/// Returns whether some crash of a kind was followed at once by an outage longer than the recovery time.
fn led_to_outage(kind: &AnomalyKind, run: &Run<'_>, outages: &[Interval]) -> bool {
    let recovery_ns = run.plan.limits.recovery_time().as_nanos() as u64;
    let crashes = run.crashes.found.iter().filter(|crash| crash.kind == *kind);
    let mut times = crashes.filter_map(|crash| u64::try_from(crash.time_ns?).ok());
    times.any(|time| {
        outages.iter().any(|it| it.from <= time + SECOND && time + recovery_ns <= it.to)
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
    use super::*;
    use crate::script::{history, plan};
    use crate::{Crash, Crashes, RunRecord};

    #[test]
    fn crashes_concern_availability_only_if_clients_saw_an_outage() {
        let impact = |crash_s: i64, outages: &[(u64, u64)]| {
            let crash = |node| Crash { time_ns: Some(crash_s * SECOND as i64), ..Crash::on(node) };
            let crashes = &Crashes { found: ["n1", "n2"].map(crash).into(), ..Crashes::default() };
            let (plan, record, history) = (&plan(), &RunRecord::default(), &history(""));
            let seconds = |&(from, to)| Interval { from: from * SECOND, to: to * SECOND };
            let (run, recovery) =
                (Run { plan, record, history, crashes, checks: &[] }, Recovery::default());
            let outages = Vec::from_iter(outages.iter().map(seconds));
            Impact::in_run(&AnomalyKind::Crash, &run, &recovery, &outages)
        };
        assert_eq!(impact(10, &[]), Impact::Operations);
        assert_eq!(impact(10, &[(10, 12), (20, 60)]), Impact::Operations);
        assert_eq!(impact(61, &[(20, 60)]), Impact::Operations);
        assert_eq!(impact(10, &[(10, 30)]), Impact::Availability);
    }

    #[test]
    fn wrong_data_is_a_matter_of_safety_even_if_deposed_does_not_know_the_anomaly() {
        for name in ["stale-read", "unreadable-data", "lease-outlived", "G2-item", "homemade"] {
            assert_eq!(Impact::of_kind(&name.into()), Impact::Safety, "{name}");
        }
    }
}
