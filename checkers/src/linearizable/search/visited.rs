//! The table of visited configurations, which is charged to the budget.

use std::collections::hash_map::Entry;
use std::hash::Hash;

use rustc_hash::FxHashMap;

use crate::budget::Reservation;
use crate::{Budget, Exhausted};

/// A hash map that reserves memory before it grows.
pub(super) struct Visited<K, T> {
    map: FxHashMap<K, T>,
    memory: Reservation,
}

impl<K: Eq + Hash, T: Default> Visited<K, T> {
    pub(super) fn new(budget: &Budget) -> Self {
        Self { map: FxHashMap::default(), memory: Reservation::new(budget) }
    }

    /// Returns the value of `key`, inserting the default if necessary, and whether the key is new.
    pub(super) fn entry(&mut self, key: K) -> Result<(&mut T, bool), Exhausted> {
        if self.map.len() == self.map.capacity() {
            // The table doubles, and both tables exist while it is rehashed.
            let old = table_bytes::<(K, T)>(self.map.capacity()) as u64;
            self.memory.hold(3 * old)?;
            self.map.reserve(1);
            self.memory.note_freed(old);
            self.memory.hold(2 * old)?;
        }
        let entry = self.map.entry(key);
        let is_new = matches!(entry, Entry::Vacant(_));
        Ok((entry.or_default(), is_new))
    }
}

/// The size of a hash table, which has one control byte per slot and is at most 7/8 full.
pub(crate) const fn table_bytes<T>(capacity: usize) -> usize {
    capacity * (size_of::<T>() + 1) / 7 * 8
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn budget(memory_max: u64) -> Budget {
        Budget::new(|| Duration::ZERO, Duration::MAX, memory_max, 1)
    }

    #[test]
    fn the_table_respects_the_memory_budget() {
        let budget = budget(1 << 20);
        let mut visited: Visited<u64, u64> = Visited::new(&budget);
        let most = (0..).find(|key| visited.entry(*key).is_err()).expect("a limit");
        assert!((5_000..65_536).contains(&most), "{most}");
        drop(visited);
        assert_eq!(budget.reserve(1 << 20), Ok(()));
    }
}
