//! Per-state counts of operations not yet linearized.

use super::automaton::{Automaton, Entry, ILLEGAL, Properties};

/// The operations that a search has yet to linearize, counted by the states they require and
/// produce.
pub(super) struct Remaining<'a> {
    entries: &'a [Entry],
    /// Indexed by entry.
    needs: Vec<PackedProperties>,
    states: Vec<Counts>,
    /// The number of operations that set a fixed state.
    overwrites: u32,
    /// The number of operations that only grow the state.
    pub(super) grows: u32,
    /// The number of operations with an arbitrary effect.
    pub(super) arbitrary: u32,
    /// Whether every operation is exact, so that the counts describe all uses of a state.
    exact: bool,
    /// The linearized operations, in order.
    pub(super) taken: Vec<u32>,
}

/// The remaining operations that involve one state.
#[derive(Clone, Copy, Default)]
struct Counts {
    /// Definite operations that require the state.
    needed: u32,
    /// Optional operations that require the state.
    wanted: u32,
    /// Operations that produce the state.
    reachable: u32,
}

/// A packed form of [`Properties`], with [`ILLEGAL`] in place of `None`.
#[derive(Clone, Copy)]
pub(super) struct PackedProperties {
    pub(super) requires: u32,
    pub(super) produces: u32,
    pub(super) read_only: bool,
    grows: bool,
    arbitrary: bool,
    exact: bool,
}

impl PackedProperties {
    fn of(properties: Properties) -> Self {
        let Properties { read_only, requires, produces, grows, exact } = properties;
        Self {
            requires: requires.unwrap_or(ILLEGAL),
            produces: produces.unwrap_or(ILLEGAL),
            read_only,
            grows,
            arbitrary: !read_only && !grows && produces.is_none(),
            exact,
        }
    }
}

impl<'a> Remaining<'a> {
    pub(super) fn new(automaton: &dyn Automaton, entries: &'a [Entry]) -> Self {
        let mut remaining = Self {
            entries,
            needs: entries
                .iter()
                .map(|entry| PackedProperties::of(automaton.properties(entry.kind)))
                .collect(),
            states: vec![Counts::default(); automaton.known_states()],
            overwrites: 0,
            grows: 0,
            arbitrary: 0,
            exact: true,
            taken: Vec::with_capacity(entries.len()),
        };
        for entry in 0..entries.len() as u32 {
            remaining.exact &= remaining.of(entry).exact;
            remaining.count(entry, 1);
        }
        remaining
    }

    /// The properties of an entry.
    pub(super) fn of(&self, entry: u32) -> PackedProperties {
        self.needs[entry as usize]
    }

    fn count(&mut self, entry: u32, by: i32) {
        let needs = self.of(entry);
        let optional = self.entries[entry as usize].is_optional();
        let add = |count: &mut u32| *count = count.wrapping_add_signed(by);
        if needs.requires != ILLEGAL {
            let counts = &mut self.states[needs.requires as usize];
            add(if optional { &mut counts.wanted } else { &mut counts.needed });
        }
        if needs.produces != ILLEGAL {
            add(&mut self.states[needs.produces as usize].reachable);
            add(&mut self.overwrites);
        }
        if needs.grows {
            add(&mut self.grows);
        } else if needs.arbitrary {
            add(&mut self.arbitrary);
        }
    }

    pub(super) fn take(&mut self, entry: u32) {
        self.taken.push(entry);
        self.count(entry, -1);
    }

    pub(super) fn undo(&mut self, len: usize) {
        while self.taken.len() > len {
            if let Some(entry) = self.taken.pop() {
                self.count(entry, 1);
            }
        }
    }

    /// The heap size in bytes.
    pub(super) const fn bytes(&self) -> usize {
        self.needs.len() * size_of::<PackedProperties>()
            + self.states.len() * size_of::<Counts>()
            + self.taken.capacity() * size_of::<u32>()
    }

    /// Whether `entry` leaves `state` irreversibly while a definite operation still requires it.
    pub(super) fn loses_required_state(&self, entry: u32, state: u32) -> bool {
        let Some(&Counts { needed, reachable, .. }) = self.states.get(state as usize) else {
            return false;
        };
        let optional = self.entries[entry as usize].is_optional();
        let own = u32::from(!optional && self.of(entry).requires == state);
        let returns = reachable > 0 || self.arbitrary > 0 || self.grows > 0 && self.overwrites > 0;
        needed > own && !returns
    }

    /// Whether the remaining operations can only grow the state.
    pub(super) fn only_grows(&self) -> bool {
        self.overwrites == 0 && self.arbitrary == 0
    }

    /// Whether no remaining operation depends on `state`.
    pub(super) fn is_useless(&self, state: u32) -> bool {
        self.exact
            && self.states.get(state as usize).is_none_or(|counts| {
                let unwanted = counts.wanted == 0;
                counts.needed == 0 && unwanted
            })
    }
}
