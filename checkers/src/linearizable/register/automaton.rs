//! A register as an [`Automaton`], without the lookup tables that general models need.

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

use super::{Compact, CompactOp, F};
use crate::linearizable::search::automaton::{Automaton, Entry, ILLEGAL, Properties};
use crate::linearizable::search::visited::table_bytes;
use crate::{Budget, Exhausted};

/// The distinct operations of a register history.
///
/// The states are the history's values, then a placeholder for all unobserved values, then the
/// unknown state.
#[derive(Debug, Clone)]
pub(crate) struct RegisterAutomaton {
    kinds: IndexSet<CompactOp, FxBuildHasher>,
    unknown: u32,
}

/// Encodes a register history for searching (rule R5).
///
/// Optional writes are dropped if no definite operation can observe their value, directly or
/// through optional cas operations. Those that could still justify a failed cas are kept, and share
/// one placeholder value where possible.
pub(crate) fn searchable(
    register: &Compact,
    budget: &Budget,
) -> Result<(RegisterAutomaton, Vec<Entry>), Exhausted> {
    let n = register.values as usize;
    let mut seen_until = vec![0u32; n];
    let mut referenced = vec![false; n];
    let mut miss_until = 0;
    for call in budget.pace(&register.calls) {
        let call = call?;
        match call.f {
            F::FailedCas => miss_until = miss_until.max(call.ret),
            F::Read | F::Cas if !call.is_optional() => {
                let until = &mut seen_until[call.value as usize];
                *until = (*until).max(call.ret);
            }
            _ => {}
        }
        if call.f != F::Write {
            referenced[call.value as usize] = true;
        }
    }
    let links: Vec<&CompactOp> =
        register.calls.iter().filter(|call| call.is_optional() && call.f == F::Cas).collect();
    // Propagate to a fixed point. Chains mostly run forward in time, so iterate backward.
    loop {
        budget.check()?;
        let mut changed = false;
        for cas in links.iter().rev() {
            let until = seen_until[cas.new as usize];
            if until > cas.inv && seen_until[cas.value as usize] < until {
                seen_until[cas.value as usize] = until;
                changed = true;
            }
        }
        if !changed {
            break;
        }
    }
    let other = register.values;
    let mut automaton = RegisterAutomaton::new(register);
    let mut entries = Vec::with_capacity(register.calls.len());
    for call in budget.pace(&register.calls) {
        let mut call = *call?;
        if let (true, Some(v)) = (call.is_optional(), call.written())
            && seen_until[v as usize] <= call.inv
        {
            if miss_until <= call.inv {
                continue;
            }
            if !referenced[v as usize] {
                call = call.producing(other);
            }
        }
        entries.push(automaton.entry(call));
    }
    Ok((automaton, entries))
}

impl RegisterAutomaton {
    fn new(register: &Compact) -> Self {
        Self { kinds: IndexSet::default(), unknown: register.values + 1 }
    }

    /// Encodes every operation and its relaxed form, for witness extraction.
    pub(crate) fn with_weaker(register: &Compact) -> (Self, Vec<Entry>) {
        let mut referenced = vec![false; register.values as usize];
        for call in register.calls.iter().filter(|call| call.f != F::Write) {
            referenced[call.value as usize] = true;
        }
        let mut automaton = Self::new(register);
        let entry = |&call: &CompactOp| {
            let is_unobserved = call.written().is_some_and(|value| !referenced[value as usize]);
            let call = if is_unobserved { call.producing(register.values) } else { call };
            automaton.kinds.insert(call.relaxed().signature());
            automaton.entry(call)
        };
        let entries = register.calls.iter().map(entry).collect();
        (automaton, entries)
    }

    fn entry(&mut self, call: CompactOp) -> Entry {
        let (kind, _) = self.kinds.insert_full(call.signature());
        Entry { kind: kind as u32, inv: call.inv, ret: call.ret }
    }

    /// Decodes an entry.
    pub(crate) fn call(&self, Entry { kind, inv, ret }: Entry) -> CompactOp {
        CompactOp { inv, ret, ..self.kinds[kind as usize] }
    }
}

impl Automaton for RegisterAutomaton {
    fn step(&mut self, state: u32, kind: u32) -> u32 {
        let op = self.kinds[kind as usize];
        let matches = op.value == state || state == self.unknown;
        match op.f {
            F::Write => op.value,
            F::Read if matches => op.value,
            F::Cas if matches => op.new,
            F::FailedCas if op.value != state => state,
            F::Read | F::Cas | F::FailedCas => ILLEGAL,
        }
    }

    fn properties(&self, kind: u32) -> Properties {
        let op = self.kinds[kind as usize];
        Properties {
            read_only: op.written().is_none(),
            requires: op.observed(),
            produces: op.written(),
            grows: false,
            exact: op.f != F::FailedCas,
        }
    }

    fn bytes(&self) -> u64 {
        table_bytes::<(CompactOp, [usize; 2])>(self.kinds.capacity()) as u64
    }

    fn known_states(&self) -> usize {
        self.unknown as usize + 1
    }

    fn unknown_state(&self) -> Option<u32> {
        Some(self.unknown)
    }

    fn relaxed(&self, kind: u32) -> Option<u32> {
        let cas = Some(self.kinds[kind as usize]).filter(|op| op.f == F::Cas)?;
        self.kinds.get_index_of(&cas.relaxed()).map(|kind| kind as u32)
    }

    fn dispensable(&self, kind: u32, kept: &[u32]) -> bool {
        let Some(value) = self.kinds[kind as usize].written() else { return true };
        !kept.iter().map(|&other| self.kinds[other as usize]).any(|op| match op.f {
            F::FailedCas => op.value != value,
            _ => op.observed() == Some(value),
        })
    }
}
