//! The operations that a search has yet to linearize, counted by the states they require and
//! produce. The counts tell in constant time whether a state is still needed and can come back.

use index_vec::{IndexVec, index_vec};

use super::automaton::{Automaton, Entries, EntryId, Properties, StateId};

/// The operations that are not yet linearized.
pub(super) struct Remaining<'a> {
    entries: &'a Entries,
    pub(super) properties: IndexVec<EntryId, Properties>,
    by_state: IndexVec<StateId, StateUses>,
    /// The number of operations that set a fixed state.
    overwriting: u32,
    /// The number of operations that only grow the state.
    growing: u32,
    /// The number of operations with an arbitrary effect.
    arbitrary: u32,
    /// Whether every operation is exact, so that the counts describe all uses of a state.
    all_exact: bool,
    /// The linearized operations, in order.
    pub(super) order: Vec<EntryId>,
}

/// The numbers of remaining operations that involve one state.
#[derive(Clone, Copy, Default)]
struct StateUses {
    required_by_definite: u32,
    required_by_optional: u32,
    produced_by: u32,
}

impl<'a> Remaining<'a> {
    pub(super) fn new(automaton: &dyn Automaton, entries: &'a Entries) -> Self {
        let properties: IndexVec<EntryId, Properties> =
            entries.iter().map(|entry| automaton.properties(entry.kind)).collect();
        let mut remaining = Self {
            entries,
            all_exact: properties.iter().all(|properties| properties.exact),
            properties,
            by_state: index_vec![StateUses::default(); automaton.named_state_count()],
            overwriting: 0,
            growing: 0,
            arbitrary: 0,
            order: Vec::with_capacity(entries.len()),
        };
        entries.indices().for_each(|entry| remaining.count(entry, 1));
        remaining
    }

    fn count(&mut self, entry: EntryId, change: i32) {
        let Properties { read_only, requires, produces, grows, .. } = self.properties[entry];
        let add = |count: &mut u32| *count = count.wrapping_add_signed(change);
        if let Some(state) = requires {
            let uses = &mut self.by_state[state];
            match self.entries[entry].is_optional() {
                true => add(&mut uses.required_by_optional),
                false => add(&mut uses.required_by_definite),
            }
        }
        if let Some(state) = produces {
            add(&mut self.by_state[state].produced_by);
            add(&mut self.overwriting);
        } else if grows {
            add(&mut self.growing);
        } else if !read_only {
            add(&mut self.arbitrary);
        }
    }

    pub(super) fn linearize(&mut self, entry: EntryId) {
        self.order.push(entry);
        self.count(entry, -1);
    }

    /// Takes back all but the first `depth` linearized operations.
    pub(super) fn backtrack(&mut self, depth: usize) {
        while self.order.len() > depth
            && let Some(entry) = self.order.pop()
        {
            self.count(entry, 1);
        }
    }

    /// The heap size in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.entries.len() * (size_of::<Properties>() + size_of::<EntryId>())
            + self.by_state.len() * size_of::<StateUses>()
    }

    /// Whether `entry` leaves `state` irreversibly while a definite operation still requires it.
    pub(super) fn loses_required_state(&self, entry: EntryId, state: StateId) -> bool {
        let Some(uses) = self.by_state.get(state) else { return false };
        let requires_it_itself =
            !self.entries[entry].is_optional() && self.properties[entry].requires == Some(state);
        let can_come_back =
            uses.produced_by > 0 || self.arbitrary > 0 || self.growing > 0 && self.overwriting > 0;
        uses.required_by_definite > u32::from(requires_it_itself) && !can_come_back
    }

    /// Whether some operation grows the state.
    pub(super) const fn any_grows(&self) -> bool {
        self.growing > 0
    }

    /// Whether the operations can only grow the state.
    pub(super) const fn only_grows(&self) -> bool {
        self.overwriting == 0 && self.arbitrary == 0
    }

    /// Whether no operation depends on `state`.
    pub(super) fn is_useless(&self, state: StateId) -> bool {
        let is_unused =
            |uses: &StateUses| uses.required_by_definite + uses.required_by_optional == 0;
        self.all_exact && self.by_state.get(state).is_none_or(is_unused)
    }
}
