//! What is known of each of very many values.

use deposed_history::{History, ValueRef, Word};

use crate::interner::Interner;
use crate::reservation::{Reservation, ReservedVec};
use crate::{Budget, Exhausted};

/// Something known of each value, in the order in which they first came up. It takes its memory from the budget.
pub(super) struct ByValue<'h, T> {
    history: &'h History,
    numbers: Interner<'h>,
    /// By number.
    all: ReservedVec<(Word, T)>,
    /// Of the numbers.
    memory: Reservation,
}

impl<'h, T: Default> ByValue<'h, T> {
    pub(super) fn new(history: &'h History, budget: &Budget) -> Self {
        let (all, memory) = (ReservedVec::new(budget), Reservation::new(budget));
        Self { history, numbers: Interner::default(), all, memory }
    }

    /// What is known of a value of the history; so far nothing, if it is new.
    pub(super) fn of(&mut self, value: Word) -> Result<&mut T, Exhausted> {
        let number = match self.numbers.find(self.history, value) {
            Some(number) => number,
            None => {
                let number = self.all.len() as u32;
                self.all.push((value, T::default()))?;
                self.numbers.insert(self.history, value, number);
                // Where they grow, there are two tables for a moment.
                self.memory.hold(2 * self.numbers.bytes() as u64)?;
                number
            }
        };
        Ok(&mut self.all[number as usize].1)
    }

    /// How many values there are.
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// All of them.
    pub(super) fn iter(&self) -> impl Iterator<Item = (ValueRef<'h>, &T)> {
        self.all.iter().map(|(value, known)| (self.history.view(*value), known))
    }
}
