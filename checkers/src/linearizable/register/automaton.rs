//! A register as an [`Automaton`], without the lookup tables that general models need.

use index_vec::IndexVec;
use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

use super::operation::{Action, Operation, RegisterHistory, ValueId};
use crate::linearizable::search::automaton::{
    Automaton, Entries, Entry, KindId, Properties, StateId,
};
use crate::linearizable::search::dfs::{SearchResult, search};
use crate::linearizable::search::effort::Effort;
use crate::linearizable::search::visited::table_bytes;
use crate::linearizable::time::Time;
use crate::{Budget, Exhausted};

/// The distinct operations of a register history.
///
/// The states are the history's values, then a placeholder for the values that no read or cas
/// mentions, then the unknown state. With the placeholder, all writes of such values are equal, so
/// the search need not try every subset of them.
pub(crate) struct RegisterAutomaton {
    kinds: IndexSet<Action, FxBuildHasher>,
    is_mentioned: IndexVec<ValueId, bool>,
}

/// Searches for a linearization of a register history.
///
/// Optional writes are dropped first if no definite operation can observe their value and no failed
/// cas can depend on them.
pub(crate) fn search_register(
    register: &RegisterHistory,
    effort: Effort,
    budget: &Budget,
) -> Result<SearchResult, Exhausted> {
    let observed_until = observed_until(register, budget)?;
    let failed = register.ops.iter().filter(|op| matches!(op.action, Action::FailedCas(_)));
    let fails_until = failed.map(|op| op.returned).max().unwrap_or(Time::START);
    let mut automaton = RegisterAutomaton::new(register);
    let mut entries = Entries::from(Vec::with_capacity(register.ops.len()));
    for op in register.ops.iter() {
        match op.action.written().filter(|_| op.is_optional()) {
            Some(value) if observed_until[value].max(fails_until) <= op.invoked => continue,
            Some(_) => entries.push(automaton.entry(op, automaton.anonymized(op.action))),
            None => entries.push(automaton.entry(op, op.action)),
        };
    }
    let limits = effort.limits(budget, entries.len());
    Ok(search(&mut automaton, StateId::INITIAL, &entries, limits))
}

/// For each value, the last return of a definite operation that may observe it, directly or through
/// optional cas operations.
fn observed_until(
    register: &RegisterHistory,
    budget: &Budget,
) -> Result<IndexVec<ValueId, Time>, Exhausted> {
    let mut until = register.per_value(Time::START);
    let mut optional_cas = Vec::new();
    for op in register.ops.iter() {
        if let (Action::Cas { from, to }, true) = (op.action, op.is_optional()) {
            optional_cas.push((from, to, op.invoked));
        } else if let Some(value) = op.action.observed() {
            until[value] = until[value].max(op.returned);
        }
    }
    // Propagate to a fixed point. Chains mostly run forward in time, so iterate backward.
    loop {
        budget.check()?;
        let mut changed = false;
        for &(from, to, invoked) in optional_cas.iter().rev() {
            if until[to] > invoked.max(until[from]) {
                (until[from], changed) = (until[to], true);
            }
        }
        if !changed {
            return Ok(until);
        }
    }
}

fn state_of(value: ValueId) -> StateId {
    StateId::new(value.index())
}

impl RegisterAutomaton {
    fn new(register: &RegisterHistory) -> Self {
        let mut is_mentioned = register.per_value(false);
        for op in register.ops.iter() {
            if let Action::Read(value)
            | Action::FailedCas(value)
            | Action::Cas { from: value, .. } = op.action
            {
                is_mentioned[value] = true;
            }
        }
        Self { kinds: IndexSet::default(), is_mentioned }
    }

    /// Encodes every operation, and adds the relaxed forms that witnesses need.
    pub(crate) fn encode_with_weakenings(register: &RegisterHistory) -> (Self, Entries) {
        let mut automaton = Self::new(register);
        let encode = |op: &Operation| {
            let action = automaton.anonymized(op.action);
            automaton.kinds.insert(action.relaxed());
            automaton.entry(op, action)
        };
        let entries = register.ops.iter().map(encode).collect();
        (automaton, entries)
    }

    /// Replaces the value written by the placeholder, if no read or cas mentions it.
    fn anonymized(&self, action: Action) -> Action {
        action.map(
            |value| if self.is_mentioned[value] { value } else { self.is_mentioned.next_idx() },
        )
    }

    fn entry(&mut self, op: &Operation, action: Action) -> Entry {
        let kind = KindId::new(self.kinds.insert_full(action).0);
        Entry { kind, invoked: op.invoked, returned: op.returned }
    }

    fn action(&self, kind: KindId) -> Action {
        self.kinds[kind.index()]
    }
}

impl Automaton for RegisterAutomaton {
    fn step(&mut self, state: StateId, kind: KindId) -> Option<StateId> {
        let may_hold = |value| state == state_of(value) || Some(state) == self.unknown_state();
        match self.action(kind) {
            Action::Write(value) => Some(state_of(value)),
            Action::Read(value) => may_hold(value).then(|| state_of(value)),
            Action::Cas { from, to } => may_hold(from).then(|| state_of(to)),
            Action::FailedCas(value) => (state != state_of(value)).then_some(state),
        }
    }

    fn properties(&self, kind: KindId) -> Properties {
        let action = self.action(kind);
        Properties {
            read_only: action.written().is_none(),
            requires: action.observed().map(state_of),
            produces: action.written().map(state_of),
            grows: false,
            exact: !matches!(action, Action::FailedCas(_)),
        }
    }

    fn bytes(&self) -> u64 {
        (table_bytes::<(Action, [usize; 2])>(self.kinds.capacity()) + self.is_mentioned.len())
            as u64
    }

    fn named_state_count(&self) -> usize {
        self.is_mentioned.len() + 1
    }

    fn unknown_state(&self) -> Option<StateId> {
        Some(StateId::new(self.named_state_count()))
    }

    fn relaxed(&self, kind: KindId) -> Option<KindId> {
        let cas = Some(self.action(kind)).filter(|action| action.is_cas())?;
        self.kinds.get_index_of(&cas.relaxed()).map(KindId::new)
    }

    fn dispensable(&self, kind: KindId, kept: &[KindId]) -> bool {
        let Some(written) = self.action(kind).written() else { return true };
        !kept.iter().any(|&other| match self.action(other) {
            Action::FailedCas(expected) => expected != written,
            action => action.observed() == Some(written),
        })
    }
}
