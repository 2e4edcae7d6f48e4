//! What checkers measured: how long each danger lasted.

use deposed_checkers::{Distribution, Figures};

use crate::{Report, phrase};

impl Report<'_> {
    /// All sizes that are known, of measures and of exposures, by their names.
    pub(crate) fn measures(&self) -> Vec<(String, Distribution)> {
        let figures = self.run.checks.iter().map(|check| check.analysis.figures.clone());
        let sizes = figures.flat_map(|Figures { measures, permitted, .. }| {
            measures.into_iter().chain(permitted.into_iter().map(|(name, all)| (name, all.sizes)))
        });
        sizes.filter(|(_, sizes)| sizes.count > 0).collect()
    }
}

/// Sizes in words: `up to 1.2 s, 300 ms in the middle, 7 times`.
pub fn spread(sizes: &Distribution) -> String {
    let (max, middle) = (signed(sizes.max_ns), signed(sizes.p50_ns));
    match sizes.count {
        1 => format!("{max}, once"),
        n => format!("up to {max}, {middle} in the middle, {} times", phrase::count(n)),
    }
}

/// A length of time that may be negative, as a margin that was missed is.
pub(crate) fn signed(ns: i64) -> String {
    let length = phrase::duration(ns.unsigned_abs());
    if ns < 0 { format!("−{length}") } else { length }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One size is told as it is, more by the greatest and the middle.
    #[test]
    fn sizes_are_told_in_words() {
        let (max_ns, p50_ns) = (7_000_000, -5_000_000);
        let one = Distribution { count: 1, max_ns, p50_ns, ..Distribution::default() };
        assert_eq!(spread(&one), "7 ms, once");
        let two = Distribution { count: 2, ..one };
        assert_eq!(spread(&two), "up to 7 ms, −5 ms in the middle, 2 times");
    }
}
