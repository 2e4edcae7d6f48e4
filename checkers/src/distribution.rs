//! A distribution of measured values, as reports plot it.

use serde::{Deserialize, Serialize};

/// Larger samples are reduced to this many percentiles.
const PERCENTILES: usize = 100;

/// A summary of measured durations, in nanoseconds. All fields are zero for an empty sample.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Distribution {
    /// The number of values.
    pub count: u64,
    /// Every value if they are few, else their percentiles from 0 to 100, ascending.
    pub curve_ns: Vec<i64>,
    /// The maximum.
    pub max_ns: i64,
    /// The minimum.
    pub min_ns: i64,
    /// The median.
    pub p50_ns: i64,
    /// The 99th percentile.
    pub p99_ns: i64,
}

impl Distribution {
    /// Summarizes values given in any order.
    pub(crate) fn of(values: &[i64]) -> Self {
        let mut sorted = values.to_vec();
        sorted.sort_unstable();
        let Some(last) = sorted.len().checked_sub(1) else { return Self::default() };
        let at = |percent: usize| sorted[(last * percent).div_ceil(100)];
        let [min_ns, p50_ns, p99_ns, max_ns] = [0, 50, 99, 100].map(at);
        let curve_ns =
            if last <= PERCENTILES { sorted.clone() } else { (0..=PERCENTILES).map(at).collect() };
        Self { count: values.len() as u64, curve_ns, max_ns, min_ns, p50_ns, p99_ns }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Few values are all shown, many as percentiles.
    #[test]
    fn distributions_are_short() {
        assert_eq!(Distribution::of(&[]), Distribution::default());
        let few = Distribution::of(&[3, 1, 2]);
        assert_eq!(few.curve_ns, [1, 2, 3]);
        assert_eq!((few.p50_ns, few.p99_ns, few.max_ns), (2, 3, 3));
        let many = Distribution::of(&(0..=10_000).rev().collect::<Vec<i64>>());
        assert_eq!((many.curve_ns.len(), many.p99_ns), (101, 9_900));
    }
}
