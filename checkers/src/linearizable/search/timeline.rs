//! Orders an object's events and assigns each pending operation a slot, so that sets of pending
//! operations fit in a few machine words.

use rustc_hash::FxHashMap;

use super::automaton::Entry;
use crate::budget::{Reservation, ReservedVec};
use crate::linearizable::NEVER;
use crate::{Budget, Exhausted};

/// An invocation or a return.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Event {
    /// The entry index shifted left by one, with the low bit set for a return.
    head: u32,
    /// The offset in [`Timeline::open`] of the operations pending at this event.
    open: u32,
}

impl Event {
    pub(crate) const fn entry(self) -> u32 {
        self.head >> 1
    }

    pub(crate) const fn is_return(self) -> bool {
        self.head & 1 == 1
    }
}

/// The events of a history and the operations pending at each return.
///
/// Optional operations stay pending forever and own the lowest slots, in invocation order. Definite
/// operations reuse the slots above.
pub(crate) struct Timeline {
    pub(crate) events: Vec<Event>,
    /// The slot of each entry.
    pub(crate) slot: Vec<u32>,
    /// The optional entries, by invocation time.
    pub(crate) optional: Vec<u32>,
    /// For each event, the number of optional operations invoked before it; empty if there are
    /// none.
    invoked: Vec<u32>,
    /// For each optional entry, the slot of the previous one of the same kind, or [`NEVER`].
    pub(crate) twin: Vec<u32>,
    /// The total number of slots.
    pub(crate) slots: usize,
    /// The definite operations pending at each return, concatenated.
    open: Vec<u32>,
    _memory: Reservation,
}

impl Timeline {
    /// Builds the timeline of `entries`.
    pub(crate) fn new(entries: &[Entry], budget: &Budget) -> Result<Self, Exhausted> {
        let mut memory = Reservation::new(budget);
        let returning = entries.iter().filter(|entry| !entry.is_optional()).count();
        let events = entries.len() + returning;
        let open_for_ever = entries.len() - returning;
        let counted = if open_for_ever > 0 { events } else { 0 };
        let fixed = events * size_of::<Event>()
            + (entries.len() + counted + 2 * open_for_ever) * size_of::<u32>();
        memory.hold(fixed as u64)?;
        let mut returns: ReservedVec<(u32, u32)> = ReservedVec::with_capacity(returning, budget)?;
        returns.extend(
            (0..)
                .zip(entries)
                .filter(|(_, entry)| !entry.is_optional())
                .map(|(index, entry)| (entry.ret, index)),
        )?;
        // Return times are distinct.
        returns.sort_by(|(one, _), (other, _)| one.cmp(other))?;
        let open = open_in_all(entries, &returns);
        memory.hold((fixed + open * size_of::<u32>()) as u64)?;
        let mut optional: Vec<u32> = Vec::with_capacity(open_for_ever);
        optional.extend((0..entries.len() as u32).filter(|&i| entries[i as usize].is_optional()));
        let mut last: FxHashMap<u32, u32> = FxHashMap::default();
        let twin = (optional.iter().zip(0..))
            .map(|(&entry, at)| last.insert(entries[entry as usize].kind, at).unwrap_or(NEVER))
            .collect();
        let mut timeline = Self {
            events: Vec::with_capacity(events),
            slot: Vec::with_capacity(entries.len()),
            slots: optional.len(),
            optional,
            invoked: Vec::with_capacity(counted),
            twin,
            open: Vec::with_capacity(open),
            _memory: memory,
        };
        timeline.lay_out(entries, &returns, budget)?;
        Ok(timeline)
    }

    fn lay_out(
        &mut self,
        entries: &[Entry],
        returns: &[(u32, u32)],
        budget: &Budget,
    ) -> Result<(), Exhausted> {
        let mut free: Vec<u32> = Vec::new();
        // The operations pending at the previous return, and the one that returned.
        let (mut before, mut returned) = (0..0, NEVER);
        let (mut begun, mut optional) = (0, 0);
        let mut steps = budget.steps();
        // The sentinel handles optional operations invoked after the last return.
        for &(time, returning) in returns.iter().chain([&(NEVER, NEVER)]) {
            steps.step()?;
            let at = self.open.len();
            for place in before {
                let entry = self.open[place];
                if entry != returned {
                    self.open.push(entry);
                }
            }
            while let Some(entry) = entries.get(begun as usize).filter(|entry| entry.inv < time) {
                steps.step()?;
                self.push(Event { head: begun << 1, open: at as u32 }, optional);
                let slot = if entry.is_optional() {
                    optional += 1;
                    optional - 1
                } else {
                    self.open.push(begun);
                    free.pop().unwrap_or_else(|| {
                        self.slots += 1;
                        self.slots as u32 - 1
                    })
                };
                self.slot.push(slot);
                begun += 1;
            }
            if returning != NEVER {
                self.push(Event { head: returning << 1 | 1, open: at as u32 }, optional);
                free.push(self.slot[returning as usize]);
            }
            (before, returned) = (at..self.open.len(), returning);
        }
        Ok(())
    }

    /// Appends an event that follows the invocation of `optional` optional operations.
    fn push(&mut self, event: Event, optional: u32) {
        self.events.push(event);
        if !self.optional.is_empty() {
            self.invoked.push(optional);
        }
    }

    /// The definite operations pending at a return event.
    pub(crate) fn open(&self, event: u32) -> &[u32] {
        let start = |event: &Event| event.open as usize;
        let end = self.events.get(event as usize + 1).map_or(self.open.len(), start);
        &self.open[start(&self.events[event as usize])..end]
    }

    /// The optional operations invoked before an event.
    pub(crate) fn optional(&self, event: u32) -> &[u32] {
        let invoked = self.invoked.get(event as usize).copied().unwrap_or(0);
        &self.optional[..invoked as usize]
    }
}

/// The number of pending definite operations, summed over all returns.
fn open_in_all(entries: &[Entry], returns: &[(u32, u32)]) -> usize {
    let (mut begun, mut open, mut sum) = (0, 0, 0);
    for &(time, _) in returns {
        while let Some(entry) = entries.get(begun).filter(|entry| entry.inv < time) {
            open += usize::from(!entry.is_optional());
            begun += 1;
        }
        sum += open;
        open -= 1;
    }
    sum
}
