//! Grades how thoroughly a run searched, so that a short or idle run does not look convincing.

use std::collections::BTreeMap;

use deposed_history::Coverage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::counts::Counts;
use crate::statistics::round;

/// The weight of the evidence that a run without violations provides.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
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

/// A quantity by which the thoroughness of a run is graded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Aspect {
    /// The number of successful operations.
    Operations,
    /// The number of those that ran under a proven fault.
    OperationsUnderFault,
    /// The number of proven injections of the rarest fault.
    Injections,
    /// The mean number of pending operations.
    Concurrency,
    /// The fraction of operations whose outcome is known.
    KnownOutcomes,
}

/// One graded aspect of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Measure {
    /// The quantity that is graded.
    pub aspect: Aspect,
    /// Its value.
    pub value: f64,
    /// The grade.
    pub grade: Grade,
}

/// The graded aspects of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Strength {
    /// The lowest grade of any measure.
    pub grade: Grade,
    /// The measures.
    pub measures: Vec<Measure>,
}

impl Strength {
    pub(crate) fn new(counts: &Counts, faults: &BTreeMap<String, Coverage>) -> Self {
        let measure = |aspect, value: f64, [fair, strong]: [f64; 2]| {
            let grade = match value {
                value if value >= strong => Grade::Strong,
                value if value >= fair => Grade::Fair,
                _ => Grade::Weak,
            };
            Measure { aspect, value: round(value, 6), grade }
        };
        let (total, concurrency) = (counts.total, counts.concurrency_mean);
        let known = (total.ok + total.fail) as f64 / total.total().max(1) as f64;
        let proven = faults.values().map(|fault| fault.proven).min().unwrap_or(0);
        let measures = vec![
            measure(Aspect::Operations, total.ok as f64, [1_000.0, 5_000.0]),
            measure(Aspect::OperationsUnderFault, counts.ok_under_fault as f64, [100.0, 1_000.0]),
            measure(Aspect::Injections, proven as f64, [1.0, 3.0]),
            measure(Aspect::Concurrency, concurrency, [1.5, 4.0]),
            measure(Aspect::KnownOutcomes, known, [0.8, 0.95]),
        ];
        Self { grade: measures.iter().map(|m| m.grade).min().unwrap_or(Grade::Weak), measures }
    }
}
