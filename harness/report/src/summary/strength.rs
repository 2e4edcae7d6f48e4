//! Grades how thoroughly a run searched, so that a short or idle run does not look convincing.

use std::collections::BTreeMap;

use deposed_history::Coverage;
use serde::{Deserialize, Serialize};

use super::counts::Counts;
use crate::text::{count, percent};

/// The weight of the evidence that a run without violations provides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grade {
    /// A violation could easily have been missed.
    Weak,
    /// A longer or harder run would be more convincing.
    Fair,
    /// Further confidence needs more runs with other seeds.
    Strong,
}

impl Grade {
    /// Returns `weak`, `fair` or `strong`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Weak => "weak",
            Self::Fair => "fair",
            Self::Strong => "strong",
        }
    }
}

/// One graded aspect of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measure {
    /// The aspect's name.
    pub name: String,
    /// The formatted value.
    pub figure: String,
    /// The grade.
    pub grade: Grade,
}

/// The graded aspects of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Strength {
    /// The lowest grade of any measure.
    pub grade: Grade,
    /// The measures.
    pub measures: Vec<Measure>,
}

impl Strength {
    pub(super) fn new(counts: &Counts, faults: &BTreeMap<String, Coverage>) -> Self {
        let measure = |name: &str, figure, value: f64, [fair, strong]: [f64; 2]| {
            let grade = match value {
                value if value >= strong => Grade::Strong,
                value if value >= fair => Grade::Fair,
                _ => Grade::Weak,
            };
            Measure { name: name.into(), figure, grade }
        };
        let counted = |name, n, thresholds| measure(name, count(n), n as f64, thresholds);
        let (total, concurrency) = (counts.total, counts.concurrency_mean);
        let known = (total.ok + total.fail) as f64 / total.total().max(1) as f64;
        let proven = faults.values().map(|fault| fault.proven).min().unwrap_or(0);
        let measures = vec![
            counted("Successful operations", total.ok, [1_000.0, 5_000.0]),
            counted("Successful operations under a fault", counts.ok_under_fault, [100.0, 1_000.0]),
            counted("Proven injections of the rarest fault", proven, [1.0, 3.0]),
            measure("Mean concurrency", format!("{concurrency:.1}"), concurrency, [1.5, 4.0]),
            measure("Operations with a known outcome", percent(known), known, [0.8, 0.95]),
        ];
        Self { grade: measures.iter().map(|m| m.grade).min().unwrap_or(Grade::Weak), measures }
    }
}
