//! Orders an object's events and assigns each pending operation a slot, so that sets of pending
//! operations fit in a few machine words.
//!
//! An optional operation stays pending for ever and owns one of the lowest slots. Definite
//! operations reuse the slots above, as variables reuse registers:
//!
//! ```text
//! slot 0:      |- b (optional) ...
//! slot 1: |--- a ---|  |- d -|
//! slot 2:        |--- c ---|
//! ```

use index_vec::IndexVec;
use rustc_hash::FxHashMap;

use super::automaton::{Entries, EntryId, KindId};
use super::slot_set::Slot;
use crate::budget::Reservation;
use crate::id::id_type;
use crate::linearizable::time::Time;
use crate::{Budget, Exhausted};

id_type! {
    /// An [`Event`], in time order.
    pub(super) struct EventId;
}

/// An invocation or a return.
#[derive(Debug, Clone, Copy)]
pub(super) struct Event {
    pub(super) entry: EntryId,
    pub(super) is_return: bool,
    /// The offset in `Timeline::pending` of the list for the first return from this event on.
    pending_offset: u32,
    /// The number of optional operations invoked before this event.
    optional_count: u32,
}

/// The events of a history and the operations pending at each return.
pub(super) struct Timeline {
    pub(super) events: IndexVec<EventId, Event>,
    pub(super) slot: IndexVec<EntryId, Slot>,
    pub(super) slot_count: usize,
    /// The optional operations, by invocation time.
    pub(super) optional: IndexVec<Slot, EntryId>,
    /// For each optional operation, the previous one of the same kind.
    pub(super) twin: IndexVec<Slot, Option<Slot>>,
    /// The lists of definite operations pending at each return, concatenated.
    pending: Vec<EntryId>,
    _memory: Reservation,
}

impl Timeline {
    pub(super) fn new(entries: &Entries, budget: &Budget) -> Result<Self, Exhausted> {
        let definite = || entries.iter_enumerated().filter(|(_, entry)| !entry.is_optional());
        let mut returns = Vec::from_iter(definite().map(|(id, entry)| (entry.returned, id)));
        returns.sort_unstable();
        let event_count = entries.len() + returns.len();
        let pending_count = total_pending(entries, &returns);
        // Under high concurrency, the lists are much longer than the history.
        let memory = budget.hold((pending_count * size_of::<EntryId>()) as u64)?;
        let optional: IndexVec<Slot, EntryId> =
            entries.indices().filter(|&id| entries[id].is_optional()).collect();
        let mut previous: FxHashMap<KindId, Slot> = FxHashMap::default();
        let twin =
            optional.iter_enumerated().map(|(slot, &id)| previous.insert(entries[id].kind, slot));
        let twin = twin.collect();
        let mut timeline = Self {
            events: Vec::with_capacity(event_count).into(),
            slot: Vec::with_capacity(entries.len()).into(),
            slot_count: optional.len(),
            optional,
            twin,
            pending: Vec::with_capacity(pending_count),
            _memory: memory,
        };
        timeline.lay_out(entries, &returns, budget)?;
        Ok(timeline)
    }

    /// Merges the invocations with `returns`. What is invoked after the last return is optional and
    /// cannot matter, so it is left out.
    fn lay_out(
        &mut self,
        entries: &Entries,
        returns: &[(Time, EntryId)],
        budget: &Budget,
    ) -> Result<(), Exhausted> {
        let mut invocations = entries.iter_enumerated().peekable();
        let mut pending = Vec::new();
        let mut free_slots = Vec::new();
        let mut optional_count = 0;
        let mut steps = budget.steps();
        for &(time, returning) in returns {
            steps.step()?;
            let pending_offset = self.pending.len() as u32;
            let event = |entry, is_return, optional_count: usize| Event {
                entry,
                is_return,
                pending_offset,
                optional_count: optional_count as u32,
            };
            while let Some((id, entry)) = invocations.next_if(|(_, entry)| entry.invoked < time) {
                steps.step()?;
                self.events.push(event(id, false, optional_count));
                let slot = if entry.is_optional() {
                    optional_count += 1;
                    Slot::new(optional_count - 1)
                } else {
                    pending.push(id);
                    free_slots.pop().unwrap_or_else(|| {
                        self.slot_count += 1;
                        Slot::new(self.slot_count - 1)
                    })
                };
                self.slot.push(slot);
            }
            self.events.push(event(returning, true, optional_count));
            self.pending.extend(&pending);
            pending.retain(|&id| id != returning);
            free_slots.push(self.slot[returning]);
        }
        Ok(())
    }

    /// The definite operations pending at a return, including the one that returns.
    pub(super) fn pending_definite(&self, event: EventId) -> &[EntryId] {
        let offset = |event: &Event| event.pending_offset as usize;
        let end = self.events.raw.get(event.index() + 1).map_or(self.pending.len(), offset);
        &self.pending[offset(&self.events[event])..end]
    }

    /// The optional operations invoked before an event.
    pub(super) fn pending_optional(&self, event: EventId) -> &[EntryId] {
        &self.optional.raw[..self.events[event].optional_count as usize]
    }
}

/// The number of pending definite operations, summed over all returns.
fn total_pending(entries: &Entries, returns: &[(Time, EntryId)]) -> usize {
    let mut definite = entries.iter().filter(|entry| !entry.is_optional()).peekable();
    let mut pending = 0;
    let mut total = 0;
    for &(time, _) in returns {
        while definite.next_if(|entry| entry.invoked < time).is_some() {
            pending += 1;
        }
        total += pending;
        pending -= 1;
    }
    total
}
