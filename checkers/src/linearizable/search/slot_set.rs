//! Fixed-size bit sets of pending operations.

use crate::id::id_type;

id_type! {
    /// The bit that stands for an operation while it is pending.
    pub(super) struct Slot;
}

/// A set of up to `64 * WORDS` slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct SlotSet<const WORDS: usize>([u64; WORDS]);

impl<const WORDS: usize> SlotSet<WORDS> {
    pub(super) const EMPTY: Self = Self([0; WORDS]);

    /// The set of the `count` lowest slots.
    pub(super) fn lowest(count: usize) -> Self {
        let mut set = Self::EMPTY;
        Slot::range(count).for_each(|slot| set.insert(slot));
        set
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.0[slot.index() / 64] >> (slot.index() % 64) & 1 == 1
    }

    pub(super) fn insert(&mut self, slot: Slot) {
        self.0[slot.index() / 64] |= 1 << (slot.index() % 64);
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        self.0[slot.index() / 64] &= !(1 << (slot.index() % 64));
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & other.0[word]))
    }

    pub(super) fn difference(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & !other.0[word]))
    }

    pub(super) fn is_subset(&self, other: &Self) -> bool {
        (0..WORDS).all(|word| self.0[word] & !other.0[word] == 0)
    }
}
