//! The status of one guarantee after a run.

use std::collections::BTreeMap;

use deposed_checkers::{AnomalyKind, Guarantee, Verdict};
use deposed_history::Injection;
use serde::{Deserialize, Serialize};

use crate::Gap;

/// The condition that a fault misses if it excuses the store itself, so that no other of its kind would do.
pub(crate) const NOT_PROMISED: &str = "the store does not promise it under this fault";

/// One row of a run's table of guarantees. A guarantee that the run does not concern has no row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuaranteeResult {
    /// The guarantee.
    pub guarantee: Guarantee,
    /// Its status in the run.
    #[serde(flatten)]
    pub status: GuaranteeStatus,
}

/// The status of one guarantee in a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "kebab-case")]
pub enum GuaranteeStatus {
    /// A store without the guarantee would have been caught, and nothing broke it.
    Held {
        /// The ids of the injections that challenged it, by fault. Empty in a run without faults.
        challenges: BTreeMap<String, Vec<u64>>,
        /// The missing condition, for each fault that could have challenged it and never did.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        missed: BTreeMap<String, String>,
    },
    /// Nothing broke it, but no fault made a situation in which a store without it would have been
    /// caught.
    NotChallenged {
        /// The most telling thing that was missing.
        reason: String,
        /// The missing condition, for each fault that could have challenged it.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        missed: BTreeMap<String, String>,
    },
    /// A checker proved a violation.
    Violated {
        /// The kinds of anomaly that break it, worst first.
        anomalies: Vec<AnomalyKind>,
    },
    /// The system does not give the guarantee, at all or after one of the run's faults.
    Waived {
        /// The kinds of anomaly that would otherwise break it.
        anomalies: Vec<AnomalyKind>,
        /// The start of its probe, in milliseconds. `None` if it was never judged.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        from_ms: Option<u64>,
        /// Whether a check of that probe stayed undecided, so that anomalies may be missing.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_undecided: bool,
        /// The ids of the injections under which it held before that, by fault.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        challenges: BTreeMap<String, Vec<u64>>,
    },
    /// The run lacks the operations that test it, or its checks did not decide.
    NotTested {
        /// The missing evidence.
        reason: String,
        /// The remedy.
        advice: Option<String>,
        /// Whether the plan was meant to test it, so that the run is `unknown`. A store that
        /// does not show the data of its replicas, for example, cannot be tested for convergence.
        required: bool,
    },
}

impl GuaranteeStatus {
    /// Returns the best verdict that a run with this result can have.
    pub const fn verdict(&self) -> Verdict {
        match self {
            Self::Violated { .. } => Verdict::Invalid,
            Self::NotTested { required: true, .. } => Verdict::Unknown,
            _ => Verdict::Valid,
        }
    }

    /// Returns `held`, `not challenged`, `violated`, `waived` or `not tested`.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Held { .. } => "held",
            Self::NotChallenged { .. } => "not challenged",
            Self::Violated { .. } => "violated",
            Self::Waived { .. } => "waived",
            Self::NotTested { .. } => "not tested",
        }
    }

    /// Returns whether the guarantee held, and an injection was among its challenges.
    pub fn withstood(&self, injection: &Injection) -> bool {
        let (Self::Held { challenges, .. } | Self::Waived { challenges, .. }) = self else {
            return false;
        };
        challenges.get(&injection.fault).is_some_and(|ids| ids.contains(&injection.id))
    }

    pub(crate) fn not_challenged(reason: &str) -> Self {
        Self::NotChallenged { reason: reason.into(), missed: BTreeMap::new() }
    }

    pub(crate) fn not_tested(Gap { reason, advice, .. }: Gap, required: bool) -> Self {
        Self::NotTested { reason, advice, required }
    }
}
