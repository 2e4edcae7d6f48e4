//! Things known by their numbers.

use std::hash::{BuildHasher, Hash};

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use rustc_hash::FxBuildHasher;

/// More things than most histories have of a sort; so many fill a table of 32 slots.
const USUALLY: usize = 28;

/// Things numbered from 0 in the order they were met.
pub(crate) struct Numbering<T> {
    pub(crate) by_number: Vec<T>,
    /// By the hash of what has the number.
    numbers: HashTable<u32>,
}

impl<T> Default for Numbering<T> {
    fn default() -> Self {
        Self { by_number: Vec::new(), numbers: HashTable::new() }
    }
}

impl<T: Clone + Eq + Hash> Numbering<T> {
    pub(crate) fn new() -> Self {
        Self { by_number: Vec::with_capacity(USUALLY), numbers: HashTable::with_capacity(USUALLY) }
    }

    /// The number of a thing, which it gets if it has none.
    pub(crate) fn number(&mut self, thing: &T) -> u32 {
        let Self { by_number, numbers } = self;
        let is_it = |&number: &u32| by_number[number as usize] == *thing;
        let again = |&number: &u32| hash(&by_number[number as usize]);
        match numbers.entry(hash(thing), is_it, again) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(free) => {
                let number = by_number.len() as u32;
                free.insert(number);
                by_number.push(thing.clone());
                number
            }
        }
    }

    /// The number of a thing, if it has one.
    #[inline]
    pub(crate) fn find(&self, thing: &T) -> Option<u32> {
        let is_it = |&number: &u32| self.by_number[number as usize] == *thing;
        self.numbers.find(hash(thing), is_it).copied()
    }

    /// Bytes it takes, without what the things own.
    pub(crate) fn bytes(&self) -> usize {
        let Self { by_number, numbers } = self;
        with_growth(by_number.len(), by_number.capacity(), size_of::<T>())
            + with_growth(numbers.len(), numbers.capacity(), size_of::<u32>() + 1)
    }
}

fn hash(thing: &impl Hash) -> u64 {
    FxBuildHasher.hash_one(thing)
}

/// Bytes of a table whose entries take so many each: of the next, twice as large, too if it will be
/// needed soon, because then both exist side by side.
pub(crate) const fn with_growth(len: usize, capacity: usize, entry: usize) -> usize {
    // Tables are seven eighths full at most.
    let bytes = capacity * entry / 7 * 8;
    if len + capacity / 16 < capacity { bytes } else { 3 * bytes }
}
