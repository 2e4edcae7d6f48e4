//! The events of one object in order, and a slot for every call that is open: what lets a search
//! name any set of open calls by a few machine words.

use rustc_hash::{FxBuildHasher, FxHashMap};

use super::NEVER;
use super::automaton::Entry;
use crate::reservation::{Reservation, ReservedVec};
use crate::{Budget, Exhausted};

/// More calls than are open at once in most histories.
const OPEN_USUALLY: usize = 16;

/// More kinds than optional calls are of in most histories; so many fill a table of 32 slots.
const KINDS_USUALLY: usize = 28;

/// An invocation or a return, and what is open then.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Event {
    /// Which entry, and whether it returns in the lowest bit: a history has fewer than 2^30 events.
    head: u32,
    /// Where the calls that are open when it returns begin in [`Timeline::open`]. Those of the next event
    /// follow.
    open: u32,
}

impl Event {
    #[inline]
    pub(crate) const fn entry(self) -> u32 {
        self.head >> 1
    }

    #[inline]
    pub(crate) const fn is_return(self) -> bool {
        self.head & 1 == 1
    }
}

/// Events, slots, and which calls are open when one has to return.
///
/// Optional calls are open for ever and have the slots `0..optional` in the order of their
/// invocations; the others share the slots above.
pub(crate) struct Timeline {
    pub(crate) events: Vec<Event>,
    /// Of each entry.
    pub(crate) slot: Vec<u32>,
    /// The optional entries, in the order of their invocations.
    pub(crate) optional: Vec<u32>,
    /// Of each event: how many optional calls had been invoked. Empty if there are none in all.
    invoked: Vec<u32>,
    /// For each optional entry the one before it that does the same, or [`NEVER`].
    pub(crate) twin: Vec<u32>,
    /// Slots in all.
    pub(crate) slots: usize,
    /// At each return: the calls that are open and not optional.
    open: Vec<u32>,
    /// Of all this.
    _memory: Reservation,
}

impl Timeline {
    /// Lays out entries, which are in the order of their invocations.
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
        // No two return at the same time.
        returns.sort_by(|(one, _), (other, _)| one.cmp(other))?;
        let open = open_in_all(entries, &returns);
        memory.hold((fixed + open * size_of::<u32>()) as u64)?;
        let mut optional: Vec<u32> = Vec::with_capacity(open_for_ever);
        optional.extend((0..entries.len() as u32).filter(|&i| entries[i as usize].is_optional()));
        let mut last: FxHashMap<u32, u32> =
            FxHashMap::with_capacity_and_hasher(open_for_ever.min(KINDS_USUALLY), FxBuildHasher);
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
        let mut free: Vec<u32> = Vec::with_capacity(OPEN_USUALLY);
        // Those that were open at the last return, and the one of them that returned.
        let (mut before, mut returned) = (0..0, NEVER);
        let (mut begun, mut optional) = (0, 0);
        let mut steps = budget.steps();
        // Optional calls may be invoked after the last return.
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

    /// Adds an event before which so many optional calls were invoked.
    #[inline(always)]
    fn push(&mut self, event: Event, optional: u32) {
        self.events.push(event);
        if !self.optional.is_empty() {
            self.invoked.push(optional);
        }
    }

    /// The calls that are not optional and open when the event, a return, takes place.
    pub(crate) fn open(&self, event: u32) -> &[u32] {
        let start = |event: &Event| event.open as usize;
        let end = self.events.get(event as usize + 1).map_or(self.open.len(), start);
        &self.open[start(&self.events[event as usize])..end]
    }

    /// The optional calls invoked before the event.
    pub(crate) fn optional(&self, event: u32) -> &[u32] {
        let invoked = self.invoked.get(event as usize).copied().unwrap_or(0);
        &self.optional[..invoked as usize]
    }
}

/// How many calls that are not optional are open at a return, summed over all returns.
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
