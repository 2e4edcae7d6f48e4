//! A mechanism of a store that prevents anomalies, such as a quorum, a lease, a fencing token or a sync.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{AnomalyKind, Guarantee};
use serde::{Deserialize, Serialize};

use crate::{FaultFamily, FaultSpec};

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
    /// Derived: the families of those faults.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub families: BTreeSet<FaultFamily>,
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
        self.switches().all(|(name, value)| options.get(name) == Some(value))
    }

    /// Selects among `all` the protection against an anomaly, a guarantee or a checker under some faults, in a store
    /// with these options. One that is off comes before one that is on, and then one that names such a fault.
    ///
    /// The result weakens no other protection: it lacks the options that do so to set the scene for a test.
    pub fn against(
        subject: &str,
        faults: &BTreeSet<FaultFamily>,
        all: &[Self],
        options: &BTreeMap<String, String>,
    ) -> Option<Self> {
        let weakens = |name: &String, value: &String| {
            options.get(name) != Some(value)
                && all.iter().any(|other| {
                    other.off.get(name).is_some_and(|off| off == value || other.is_on(options))
                })
        };
        let is_candidate = |protection: &&Self| {
            protection.prevents.iter().any(|own| own == subject)
                && protection.may_help_under(faults)
                && !protection.switches().any(|(name, value)| weakens(name, value))
        };
        let rank = |one: &&Self| (one.is_on(options), one.families.is_disjoint(faults));
        let mut best = all.iter().filter(is_candidate).min_by_key(rank)?.clone();
        best.on.retain(|name, value| !weakens(name, value));
        Some(best)
    }

    /// One that is there for what disks lose does nothing under other faults, except for a crash, which loses buffers.
    fn may_help_under(&self, faults: &BTreeSet<FaultFamily>) -> bool {
        let of_disks =
            BTreeSet::from([FaultFamily::PowerLoss, FaultFamily::Disk, FaultFamily::Damage]);
        let is_for_disks = !self.families.is_empty() && self.families.is_subset(&of_disks);
        !is_for_disks || !faults.is_disjoint(&of_disks) || faults.contains(&FaultFamily::Crash)
    }

    fn switches(&self) -> impl Iterator<Item = (&String, &String)> {
        self.on.iter().filter(|(name, _)| self.off.contains_key(*name))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> BTreeMap<String, String> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.into(), value.into())).collect()
    }

    #[test]
    fn a_remedy_fits_the_fault_and_weakens_no_other_protection() {
        use FaultFamily::{Crash, Partition, PowerLoss};
        let all = [
            ("acks=all", "acks=1", Partition),
            ("clean=on acks=1", "clean=off", Crash),
            ("sync=on", "sync=off", PowerLoss),
        ]
        .map(|(on, off, family)| Protection {
            prevents: vec!["durability".into()],
            on: options(on),
            off: options(off),
            families: [family].into(),
            ..Protection::default()
        });
        for (had, fault, expected) in [
            ("acks=all clean=off sync=off", PowerLoss, "sync=on"),
            ("acks=all clean=off sync=off", Crash, "clean=on"),
            ("acks=all clean=on sync=off", Partition, "acks=all"),
        ] {
            let remedy = Protection::against("durability", &[fault].into(), &all, &options(had));
            assert_eq!(remedy.unwrap().on, options(expected), "{had}");
        }
    }
}
