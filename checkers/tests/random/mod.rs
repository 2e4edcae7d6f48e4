//! Seeded randomness for tests and benchmarks.

#![allow(dead_code, reason = "tests and benchmarks include this file, and each uses a part")]

/// A seeded generator with the draws that history generators need.
#[derive(Debug, Clone)]
pub(crate) struct Random(fastrand::Rng);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.u64(..)
    }

    /// Returns a number in `0..n`, or 0 if that range is empty.
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        self.0.u64(..n.max(1))
    }

    /// Returns true with a probability of `percent` in 100.
    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// Returns the number of random histories to check: `DEPOSED_FUZZ` if it is set, else `default`.
pub(crate) fn rounds(default: u64) -> u64 {
    std::env::var("DEPOSED_FUZZ").ok().and_then(|n| n.parse().ok()).unwrap_or(default)
}
