//! A register as those see it who make a violation small: all of its calls, and weaker forms of them.

use super::{Compact, Deed, F, RegisterCall};
use crate::linearizable::automaton::{Automaton, Entry, REFUSED, Traits, Weaken};
use crate::linearizable::dfs::{Searched, search};
use crate::linearizable::limits::Limits;
use crate::linearizable::numbering::Numbering;

/// What a register's calls do, and what cas do without their comparison. Values that nobody asks about
/// are one and the same: so are the calls that write them.
pub(crate) struct RegisterKinds {
    deeds: Numbering<Deed>,
    /// The state that stands for any; those below are values.
    anything: u32,
    start: u32,
}

impl RegisterKinds {
    /// Of all calls, and these as entries.
    pub(crate) fn of(register: &Compact) -> (Self, Vec<Entry>) {
        let Compact { calls, values } = register;
        let mut asked = vec![false; *values as usize];
        for call in calls.iter().filter(|call| call.f() != F::Write) {
            asked[call.a as usize] = true;
        }
        let known = |value: u32| if asked[value as usize] { value } else { *values };
        let mut deeds = Numbering::new();
        let entry = |call: &RegisterCall| {
            let call = call.product().map_or(*call, |value| call.producing(known(value)));
            Entry { kind: deeds.number(&call.deed()), inv: call.inv, ret: call.ret }
        };
        let entries = calls.iter().map(entry).collect();
        let mut kinds = Self { deeds, anything: *values + 1, start: 0 };
        for kind in 0..kinds.deeds.by_number.len() as u32 {
            if let Some(weaker) = kinds.without_comparison(kind) {
                kinds.deeds.number(&weaker);
            }
        }
        (kinds, entries)
    }

    fn deed(&self, kind: u32) -> Deed {
        self.deeds.by_number[kind as usize]
    }

    /// What a cas does without its comparison.
    fn without_comparison(&self, kind: u32) -> Option<Deed> {
        let deed = self.deed(kind);
        (deed.f() == F::Cas).then(|| Deed::new(F::Write, deed.b(), 0))
    }
}

impl Automaton for RegisterKinds {
    fn start(&self) -> u32 {
        self.start
    }

    fn step(&mut self, state: u32, kind: u32) -> u32 {
        let deed = self.deed(kind);
        let fits = deed.a == state || state == self.anything;
        match deed.f() {
            F::Write => deed.a,
            F::Read if fits => deed.a,
            F::Cas if fits => deed.b(),
            F::Miss if deed.a != state => state,
            F::Read | F::Cas | F::Miss => REFUSED,
        }
    }

    #[inline]
    fn traits(&self, kind: u32) -> Traits {
        self.deed(kind).traits()
    }

    fn known_states(&self) -> usize {
        self.anything as usize + 1
    }
}

impl Weaken for RegisterKinds {
    fn search(&mut self, entries: &[Entry], limits: Limits<'_>) -> Searched {
        search(self, entries, limits)
    }

    fn begin_in(&mut self, state: u32) {
        self.start = state;
    }

    fn init(&self) -> u32 {
        0
    }

    fn anything(&self) -> Option<u32> {
        Some(self.anything)
    }

    fn relaxed(&self, kind: u32) -> Option<u32> {
        self.deeds.find(&self.without_comparison(kind)?)
    }

    fn dispensable(&self, kind: u32, kept: &[u32]) -> bool {
        let observes = |value: u32| {
            kept.iter().map(|&other| self.deed(other)).any(|deed| match deed.f() {
                F::Miss => deed.a != value,
                _ => deed.observed() == Some(value),
            })
        };
        !self.deed(kind).product().is_some_and(observes)
    }
}
