//! What a search still has before it.

use super::automaton::{Automaton, Entry, REFUSED, Traits};
use super::planted::{Bug, planted};

/// What is still to come for each state: how many calls need it, how many lead to it.
pub(super) struct Ahead<'a> {
    entries: &'a [Entry],
    /// Of each kind; of each entry, if these are fewer.
    needs: Vec<Needs>,
    by_kind: bool,
    states: Vec<Counts>,
    /// Calls that lead to one state, whichever it is.
    anchored: u32,
    /// Calls that only ever lead further.
    pub(super) further: u32,
    /// Calls that may lead anywhere.
    pub(super) anywhere: u32,
    /// Whether every call is exact, so that the counts tell everything.
    exact: bool,
    /// Calls that took effect, in order.
    pub(super) taken: Vec<u32>,
}

/// What is still to come for one state.
#[derive(Clone, Copy, Default)]
struct Counts {
    /// Calls that need it, and have happened.
    needed: u32,
    /// Optional calls that need it.
    wanted: u32,
    /// Calls that lead to it.
    reachable: u32,
}

/// What a kind has to do with states, [`REFUSED`] for none.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    pub(super) requires: u32,
    pub(super) leads_to: u32,
    pub(super) pure: bool,
    further: bool,
    anywhere: bool,
    exact: bool,
}

impl Needs {
    fn of(traits: Traits) -> Self {
        let Traits { pure, requires, leads_to, further, exact } = traits;
        Self {
            requires: requires.unwrap_or(REFUSED),
            leads_to: leads_to.unwrap_or(REFUSED),
            pure,
            further,
            anywhere: !pure && !further && leads_to.is_none(),
            exact,
        }
    }
}

impl<'a> Ahead<'a> {
    pub(super) fn new<A: Automaton>(automaton: &A, entries: &'a [Entry]) -> Self {
        let kinds = entries.iter().map(|entry| entry.kind + 1).max().unwrap_or(0);
        let needs = |kind| Needs::of(automaton.traits(kind));
        let by_kind = kinds as usize <= entries.len();
        let mut ahead = Self {
            entries,
            needs: match by_kind {
                true => (0..kinds).map(needs).collect(),
                false => entries.iter().map(|entry| needs(entry.kind)).collect(),
            },
            by_kind,
            states: vec![Counts::default(); automaton.known_states()],
            anchored: 0,
            further: 0,
            anywhere: 0,
            exact: true,
            taken: Vec::with_capacity(entries.len()),
        };
        for entry in 0..entries.len() as u32 {
            ahead.exact &= ahead.of(entry).exact;
            ahead.count(entry, 1);
        }
        ahead
    }

    /// What an entry has to do with states.
    #[inline]
    pub(super) fn of(&self, entry: u32) -> Needs {
        self.needs[if self.by_kind { self.entries[entry as usize].kind } else { entry } as usize]
    }

    #[inline]
    fn count(&mut self, entry: u32, by: i32) {
        let needs = self.of(entry);
        let optional = self.entries[entry as usize].is_optional();
        let add = |count: &mut u32| *count = count.wrapping_add_signed(by);
        if needs.requires != REFUSED {
            let counts = &mut self.states[needs.requires as usize];
            add(if optional { &mut counts.wanted } else { &mut counts.needed });
        }
        if needs.leads_to != REFUSED {
            add(&mut self.states[needs.leads_to as usize].reachable);
            add(&mut self.anchored);
        }
        if needs.further {
            add(&mut self.further);
        } else if needs.anywhere {
            add(&mut self.anywhere);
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

    /// Bytes that it takes.
    pub(super) const fn bytes(&self) -> usize {
        self.needs.len() * size_of::<Needs>()
            + self.states.len() * size_of::<Counts>()
            + self.taken.capacity() * size_of::<u32>()
    }

    /// Whether `entry` leaves `state` for good while somebody still needs it.
    pub(super) fn strands(&self, entry: u32, state: u32) -> bool {
        let Some(&Counts { needed, reachable, .. }) = self.states.get(state as usize) else {
            return false;
        };
        let optional = self.entries[entry as usize].is_optional();
        let own = u32::from(!optional && self.of(entry).requires == state);
        let returns = reachable > 0
            || self.anywhere > 0
            || self.further > 0 && self.anchored > 0 && !planted(Bug::NothingStartsAnew);
        needed > own && (!returns || planted(Bug::NoWayBack))
    }

    /// Whether nothing remains that leads to a certain state, or anywhere.
    pub(super) fn only_grows(&self) -> bool {
        self.anchored == 0 && self.anywhere == 0 || planted(Bug::RuledOutForEver)
    }

    /// Whether nobody has a use for a state.
    pub(super) fn is_useless(&self, state: u32) -> bool {
        self.exact
            && self.states.get(state as usize).is_none_or(|counts| {
                let unwanted = counts.wanted == 0 || planted(Bug::OptionalCasForgotten);
                counts.needed == 0 && unwanted
            })
    }
}
