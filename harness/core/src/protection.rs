//! A mechanism of a store that prevents anomalies, such as a quorum, a lease, a fencing token or a sync.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{AnomalyKind, Guarantee};
use serde::{Deserialize, Serialize};

use crate::FaultSpec;

/// A protection that a description names, with the options that switch it on and off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Protection {
    /// Its name, such as `quorum`.
    pub name: String,
    /// The names of the anomalies that it prevents, or of the guarantees or checkers that rely on it.
    pub prevents: Vec<String>,
    /// The options that switch it on.
    pub on: BTreeMap<String, String>,
    /// The options that switch it off. They apply on top of [`Self::on`].
    pub off: BTreeMap<String, String>,
    /// The workloads that use what it protects. If empty, one is chosen by its guarantees.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub workloads: Vec<String>,
    /// The faults that challenge it. If empty, those that depose a leader.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<FaultSpec>,
    /// A fault that must come before each of those.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<FaultSpec>,
    /// Its effect and its limits.
    pub note: Option<String>,
}

impl Protection {
    /// Returns whether it is on in a store with these values of all options. An option that [`Self::off`]
    /// leaves alone only sets the scene for a test, and does not count.
    pub fn is_on(&self, options: &BTreeMap<String, String>) -> bool {
        let mut switches = self.on.iter().filter(|(name, _)| self.off.contains_key(*name));
        switches.all(|(name, value)| options.get(name) == Some(value))
    }

    /// Returns whether [`Self::prevents`] has a name.
    pub fn is_about(&self, subject: &str) -> bool {
        self.prevents.iter().any(|own| own == subject)
    }

    /// Returns the guarantees that it is there for: those that it names, and the most specific one of
    /// each anomaly that it names.
    pub fn guarantees(&self) -> BTreeSet<Guarantee> {
        let mut guarantees = BTreeSet::new();
        for subject in &self.prevents {
            let named = Guarantee::ALL.into_iter().find(|guarantee| guarantee.name() == *subject);
            let anomaly = AnomalyKind::from(subject.as_str());
            if named.is_some() {
                guarantees.extend(named);
            } else if anomaly.is_known() {
                guarantees.extend(anomaly.guarantees().first());
            }
        }
        guarantees
    }
}
