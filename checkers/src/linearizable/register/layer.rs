//! One layer of the breadth-first register search.

use crate::budget::ReservedVec;
use crate::linearizable::search::slot_set::SlotSet;
use crate::linearizable::search::visited::{Head, Lists, Visited};
use crate::{Budget, Exhausted};

/// A node of the search: the register's value and the status of the pending operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Configuration<const N: usize> {
    pub(super) value: u32,
    /// The pending operations that are already linearized.
    pub(super) done: SlotSet<N>,
    /// The pending definite writes that can be linearized unobserved.
    pub(super) absorbed: SlotSet<N>,
}

/// The slots of pending operations, grouped by their role in dominance.
#[derive(Clone, Copy)]
pub(super) struct Classes<const N: usize> {
    /// Definite cas operations. Comparable configurations must agree on them.
    pub(super) cas: SlotSet<N>,
    /// Reads and failed cas operations. Having linearized more of them is better.
    pub(super) reads: SlotSet<N>,
    /// Definite writes.
    pub(super) writes: SlotSet<N>,
}

/// The undominated configurations after a return.
pub(super) struct Layer<const N: usize> {
    /// The slot of the operation that returned.
    slot: u32,
    classes: Classes<N>,
    /// Maps each group to its index in `heads`.
    groups: Visited<Group<N>, u32>,
    /// The list of each group, in insertion order.
    heads: ReservedVec<Head>,
    configurations: Lists<Configuration<N>>,
    /// The total number of configurations.
    len: usize,
}

/// The part on which two configurations must agree for one to dominate the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Group<const N: usize> {
    value: u32,
    cas: SlotSet<N>,
}

impl<const N: usize> Layer<N> {
    pub(super) fn new(slot: u32, classes: Classes<N>, budget: &Budget) -> Self {
        Self {
            slot,
            classes,
            groups: Visited::new(budget),
            heads: ReservedVec::new(budget),
            configurations: Lists::new(budget),
            len: 0,
        }
    }

    /// Inserts a configuration unless it is dominated. Returns the number of comparisons made.
    pub(super) fn insert(&mut self, mut new: Configuration<N>) -> Result<usize, Exhausted> {
        new.done.clear(self.slot);
        new.absorbed = new.absorbed.and(&self.classes.writes);
        let group = Group { value: new.value, cas: new.done.and(&self.classes.cas) };
        let (at, is_new) = self.groups.entry(group)?;
        if is_new {
            *at = self.heads.len() as u32;
            self.heads.push(Head::default())?;
        }
        let head = &mut self.heads[*at as usize];
        let classes = self.classes;
        let mut compared = 1;
        for old in self.configurations.iter(*head) {
            compared += 1;
            if dominates(old, &new, &classes) {
                return Ok(compared);
            }
        }
        let removed = self.configurations.retain(head, |old| !dominates(&new, old, &classes));
        self.configurations.push(head, new)?;
        self.len = self.len + 1 - removed;
        Ok(compared * 2)
    }

    /// Appends all configurations to `layer`.
    pub(super) fn drain_into(
        self,
        layer: &mut ReservedVec<Configuration<N>>,
    ) -> Result<(), Exhausted> {
        layer.reserve(self.len)?;
        for &head in self.heads.iter() {
            layer.extend(self.configurations.iter(head).copied())?;
        }
        Ok(())
    }
}

/// Whether `one` dominates `other` within a group: it has used no additional writes or optional
/// operations, has satisfied at least the same reads, and owes no additional writes.
fn dominates<const N: usize>(
    one: &Configuration<N>,
    other: &Configuration<N>,
    classes: &Classes<N>,
) -> bool {
    let used = |c: &Configuration<N>| c.done.without(&classes.cas).without(&classes.reads);
    let owed = |c: &Configuration<N>| classes.writes.without(&c.done).without(&c.absorbed);
    used(one).is_subset(&used(other))
        && other.done.and(&classes.reads).is_subset(&one.done)
        && owed(one).is_subset(&owed(other))
}
