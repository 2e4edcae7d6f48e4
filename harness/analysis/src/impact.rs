//! The impact of a finding. As in Jepsen's analyses, safety is told apart from unavailability and
//! from crashes, since a reader who sees the same red for all three stops reading.

use std::fmt;
use std::str::FromStr;

use deposed_checkers::{AnomalyKind, Guarantee};
use serde::{Deserialize, Serialize};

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
            _ if Self::is_safety(kind.main_guarantee()) => Self::Safety,
            _ => Self::Operations,
        }
    }

    /// Returns whether a guarantee is about the store's answers and data, and not about its service.
    pub const fn is_safety(guarantee: Guarantee) -> bool {
        !matches!(guarantee, Guarantee::NoCrash | Guarantee::Recovery | Guarantee::Progress)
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
