//! The layout of a comparison: its designs, its experiments, and the protections that it switches off.

use std::collections::BTreeSet;

use deposed_checkers::Guarantee;
use deposed_core::FaultSpec;
use deposed_core::plan::Timer;
use serde::{Deserialize, Serialize};

/// The parts of a comparison. They refer to each other by their positions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Layout {
    /// The designs.
    pub designs: Vec<ComparedDesign>,
    /// The experiments, the most telling first.
    pub experiments: Vec<ComparedExperiment>,
    /// The protections, if the designs were made by switching these off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protections: Vec<SwitchedProtection>,
    /// The level to which the transactions of all designs are held, if they promise different ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<String>,
    /// The guarantees that only other workloads of the designs would test.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub untested: BTreeSet<Guarantee>,
}

/// A store in one version, of one size and with one set of options.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ComparedDesign {
    /// The words that tell it from the others.
    pub name: String,
    /// The name of its system.
    pub system: String,
    /// The arguments of `deposed validate` that select it. They hold no secrets.
    pub arguments: Vec<String>,
    /// The number of its nodes.
    pub nodes: usize,
    /// Its timers.
    pub timers: Vec<Timer>,
    /// The design with which it is compared.
    pub reference: Option<usize>,
}

/// One workload under one fault, which several designs play.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ComparedExperiment {
    /// The workload.
    pub workload: String,
    /// The fault, or `None` for a full load without any.
    pub fault: Option<FaultSpec>,
    /// A fault that comes first, lasts as long, and ends once the other has begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<FaultSpec>,
    /// The time for which the fault lasts, or else the load, in milliseconds.
    pub length_ms: u64,
    /// The number of clients.
    pub clients: usize,
    /// Their operations per second, or `None` for as many as possible.
    pub rate: Option<f64>,
    /// The designs that play it.
    pub designs: Vec<usize>,
}

impl ComparedExperiment {
    /// Returns its faults in the order in which they begin.
    pub fn faults(&self) -> impl Iterator<Item = &FaultSpec> {
        self.after.iter().chain(&self.fault)
    }

    /// Names its faults for a reader: `kill:victim after partition:victim`. Without faults, the text is empty.
    pub fn fault_names(&self) -> String {
        let names = Vec::from_iter(self.fault.iter().chain(&self.after).map(ToString::to_string));
        names.join(" after ")
    }
}

/// A protection, with the designs that have it on and off.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SwitchedProtection {
    /// Its name in the description.
    pub name: String,
    /// The description's remark on it.
    pub note: Option<String>,
    /// The guarantees that it is there for.
    pub guarantees: BTreeSet<Guarantee>,
    /// The experiments that challenge it.
    pub experiments: Vec<usize>,
    /// The design that has it.
    pub with: usize,
    /// The design that lacks it.
    pub without: usize,
    /// The other protections that may cover for it.
    pub covers: Vec<Cover>,
}

/// A protection that may make another one needless.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Cover {
    /// Its name.
    pub name: String,
    /// The design that lacks both. It plays only where the store holds without the first.
    pub without_both: usize,
}

impl Layout {
    /// Returns the protection for which a design tests a [`Cover`], if it does.
    pub fn covered_by(&self, design: usize) -> Option<&SwitchedProtection> {
        let is_tested_by_design = |protection: &&SwitchedProtection| {
            protection.covers.iter().any(|cover| cover.without_both == design)
        };
        self.protections.iter().find(is_tested_by_design)
    }
}
