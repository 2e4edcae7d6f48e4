//! The frequency with which repeated runs show a finding.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The number of runs that showed a finding, among those that could have. Prints as `3 of 5 runs`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HitRate {
    /// The runs that showed the finding.
    pub hits: u32,
    /// Those runs, plus the conclusive runs that did not show it.
    pub runs: u32,
}

impl HitRate {
    /// Counts one more run.
    pub fn record(&mut self, hit: bool) {
        self.hits += u32::from(hit);
        self.runs += 1;
    }

    /// Describes the rate with its 95% Wilson score interval: `2 of 10 runs (95% CI 6–51%)`.
    pub fn with_interval(self) -> String {
        if self.runs == 0 {
            return "not measured".into();
        }
        let hits = f64::from(self.hits);
        let runs = f64::from(self.runs);
        let z = 1.96;
        let spread = z * (hits * (runs - hits) / runs + z * z / 4.0).sqrt();
        let [low, high] =
            [-spread, spread].map(|d| (100.0 * (hits + z * z / 2.0 + d) / (runs + z * z)).abs());
        format!("{self} (95% CI {low:.0}–{high:.0}%)")
    }
}

impl fmt::Display for HitRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} run{}", self.hits, self.runs, if self.runs == 1 { "" } else { "s" })
    }
}
