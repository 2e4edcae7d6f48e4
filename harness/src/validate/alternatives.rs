//! Covers the `alternatives` of a store's options pairwise.
//!
//! Most defects that depend on settings need one or two (Kuhn, Wallace and Gallo, 2004). So each walk
//! gets the values that have met each other least, and a few walks cover all pairs.

use std::collections::BTreeMap;

use deposed_core::ChaCha8Rng;
use rand::RngExt;

/// The number of random combinations from which the best is taken.
const CANDIDATES: usize = 64;

type Settings = BTreeMap<String, String>;

/// Chooses values for the next walk, given the settings of the `earlier` trials. An option that is to
/// keep its default has no entry.
pub(super) fn choose(
    alternatives: &BTreeMap<String, Vec<String>>,
    earlier: &[&Settings],
    rng: &mut ChaCha8Rng,
) -> Settings {
    let mut draw = || {
        let mut settings = Settings::new();
        for (name, values) in alternatives {
            let value = values.get(rng.random_range(0..=values.len()));
            settings.extend(value.map(|value| (name.clone(), value.clone())));
        }
        settings
    };
    // The number of a combination's pairs that are not new, and how often its pairs have been tried.
    let staleness = |settings: &Settings| {
        let mut old_pairs = 0;
        let mut trials = 0;
        for a in alternatives.keys() {
            for b in alternatives.keys() {
                let agrees =
                    |walk: &&&Settings| [a, b].iter().all(|&n| walk.get(n) == settings.get(n));
                let count = earlier.iter().filter(agrees).count();
                (old_pairs, trials) = (old_pairs + count.min(1), trials + count);
            }
        }
        (old_pairs, trials)
    };
    (0..CANDIDATES).map(|_| draw()).min_by_key(staleness).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn far_fewer_walks_than_combinations_cover_every_pair_of_values() {
        let names = ["a", "b", "c", "d", "e", "f"];
        let alternatives = names.map(|name| (name.to_owned(), vec!["yes".to_owned()])).into();
        for seed in 0..10 {
            let rng = &mut ChaCha8Rng::seed_from_u64(seed);
            let mut walks = Vec::new();
            for _ in 0..10 {
                walks.push(choose(&alternatives, &Vec::from_iter(&walks), rng));
            }
            for (a, b) in names.iter().flat_map(|&a| names.map(|b| (a, b))).filter(|(a, b)| a < b) {
                let pairs =
                    BTreeSet::from_iter(walks.iter().map(|walk| (walk.get(a), walk.get(b))));
                assert_eq!(pairs.len(), 4, "seed {seed}: {a} and {b}");
            }
        }
    }
}
