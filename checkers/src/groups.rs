//! Grouping of items by a small integer, using a counting sort.

use crate::budget::ReservedVec;
use crate::{Budget, Exhausted};

/// Item indices by group, ascending within each group.
pub(crate) struct Groups {
    /// The offset of each group in `numbers`, followed by the total length.
    pub(crate) starts: ReservedVec<u32>,
    pub(crate) numbers: ReservedVec<u32>,
}

impl Groups {
    /// Groups items, given the number of groups and the group of each item.
    pub(crate) fn of(
        groups: usize,
        of: impl Iterator<Item = u32> + Clone,
        budget: &Budget,
    ) -> Result<Self, Exhausted> {
        // Counts are offset by two, so that filling the groups leaves their start offsets in place.
        let mut starts = ReservedVec::filled(0u32, groups + 2, budget)?;
        let mut count = 0;
        for group in budget.pace(of.clone()) {
            starts[group? as usize + 2] += 1;
            count += 1;
        }
        for at in budget.pace(2..groups + 2) {
            let at = at?;
            starts[at] += starts[at - 1];
        }
        let mut numbers = ReservedVec::filled(0, count, budget)?;
        for (number, group) in (0..).zip(budget.pace(of)) {
            let next = &mut starts[group? as usize + 1];
            numbers[*next as usize] = number;
            *next += 1;
        }
        starts.pop();
        Ok(Self { starts, numbers })
    }

    /// Returns the indices in a group.
    pub(crate) fn get(&self, group: usize) -> &[u32] {
        &self.numbers[self.starts[group] as usize..self.starts[group + 1] as usize]
    }

    /// Returns the items of `all` that are in a group.
    pub(crate) fn items<'t, T>(&self, group: usize, all: &'t [T]) -> Vec<&'t T> {
        self.get(group).iter().map(|&number| &all[number as usize]).collect()
    }
}
