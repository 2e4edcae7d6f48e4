//! Adapts any model to [`Automaton`] by interning its states and operations and caching its steps.

use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};

use super::automaton::{Automaton, ILLEGAL, Properties};
use super::visited::table_bytes;
use crate::linearizable::reductions::{Effect, Reductions};

/// A model with its lazily built transition table.
pub(crate) struct ModelAutomaton<'m, M: Reductions> {
    model: &'m M,
    kinds: IndexSet<M::Op, FxBuildHasher>,
    properties: Vec<Properties>,
    states: IndexSet<M::State, FxBuildHasher>,
    /// The successor of each `(state, kind)` seen so far.
    steps: FxHashMap<(u32, u32), u32>,
    /// Cached results of [`Reductions::rules_out`].
    ruled_out: FxHashMap<(u32, u32), bool>,
    /// For each state, the `(state, kind)` that first produced it.
    reached_from: Vec<Option<(u32, u32)>>,
    /// Set by [`Self::with_weaker`].
    unknown_state: Option<u32>,
    /// The relaxed form of each kind; set by [`Self::with_weaker`].
    relaxed: Vec<Option<u32>>,
    known_states: usize,
    /// Heap bytes owned by the interned states.
    heap_bytes: u64,
}

impl<'m, M: Reductions> ModelAutomaton<'m, M> {
    pub(crate) fn new(model: &'m M) -> Self {
        Self {
            model,
            kinds: IndexSet::default(),
            properties: Vec::new(),
            states: IndexSet::from_iter([model.init()]),
            steps: FxHashMap::default(),
            ruled_out: FxHashMap::default(),
            reached_from: Vec::new(),
            unknown_state: None,
            relaxed: Vec::new(),
            known_states: 1,
            heap_bytes: 0,
        }
    }

    /// Adds the unknown state and the relaxed form of every kind, for witness extraction.
    pub(crate) fn with_weaker(mut self) -> Self {
        self.unknown_state =
            self.model.unknown_state().map(|state| self.states.insert_full(state).0 as u32);
        let kinds = self.kinds.len();
        self.relaxed = (0..kinds)
            .map(|kind| {
                let relaxed = self.model.relaxed(&self.kinds[kind])?;
                Some(self.kind(&relaxed))
            })
            .collect();
        self.known_states = self.states.len();
        self
    }

    /// Interns an operation. All operations must be interned before a search starts.
    pub(crate) fn kind(&mut self, op: &M::Op) -> u32 {
        let kind = self.kinds.insert_full(op.clone()).0 as u32;
        if kind as usize == self.properties.len() {
            let requires =
                self.model.requires(op).map(|state| self.states.insert_full(state).0 as u32);
            let effect = self.model.effect(op);
            let produces = match &effect {
                Effect::Sets(state) => Some(self.states.insert_full(state.clone()).0 as u32),
                _ => None,
            };
            self.properties.push(Properties {
                read_only: self.model.is_read_only(op),
                requires,
                produces,
                grows: effect == Effect::Grows,
                exact: self.model.is_exact(op),
            });
            self.known_states = self.states.len();
        }
        kind
    }
}

/// The size of a hash table, plus that of its successor if it is about to double.
const fn peak_bytes<T>(len: usize, capacity: usize) -> usize {
    table_bytes::<T>(capacity) * if len + capacity / 16 < capacity { 1 } else { 3 }
}

/// The heap size above which states are freed in the background.
const BACKGROUND_DROP_BYTES: u64 = 16 << 20;

/// Freeing gigabytes of small allocations would overrun the time budget.
impl<M: Reductions> Drop for ModelAutomaton<'_, M> {
    fn drop(&mut self) {
        if self.heap_bytes > BACKGROUND_DROP_BYTES {
            let states = std::mem::take(&mut self.states);
            // If no thread can be spawned, the states are freed here.
            drop(std::thread::Builder::new().spawn(move || drop(states)));
        }
    }
}

impl<M: Reductions> Automaton for ModelAutomaton<'_, M> {
    fn step(&mut self, state: u32, kind: u32) -> u32 {
        if let Some(&next) = self.steps.get(&(state, kind)) {
            return next;
        }
        let op = &self.kinds[kind as usize];
        let next = match self.model.step(&self.states[state as usize], op) {
            Some(next) => {
                let known = self.states.len();
                let number = self.states.insert_full(next).0 as u32;
                if self.states.len() > known {
                    self.heap_bytes += self.model.state_bytes(&self.states[known], op) as u64;
                    self.reached_from.resize(known, None);
                    self.reached_from.push(Some((state, kind)));
                }
                number
            }
            None => ILLEGAL,
        };
        self.steps.insert((state, kind), next);
        next
    }

    fn properties(&self, kind: u32) -> Properties {
        self.properties[kind as usize]
    }

    fn rules_out(&mut self, state: u32, kind: u32) -> bool {
        if let Some(&known) = self.ruled_out.get(&(state, kind)) {
            return known;
        }
        let Self { model, states, kinds, reached_from, ruled_out, .. } = self;
        let op = |kind: u32| &kinds[kind as usize];
        let last = reached_from.get(state as usize).copied().flatten();
        let last = last.filter(|&(before, _)| ruled_out.get(&(before, kind)) == Some(&false));
        let state_of = &states[state as usize];
        let out = match last {
            Some((_, last)) => model.rules_out_since(state_of, op(last), op(kind)),
            None => model.rules_out(state_of, op(kind)),
        };
        self.ruled_out.insert((state, kind), out);
        out
    }

    fn is_total(&self) -> bool {
        self.model.is_total()
    }

    fn commute(&self, one: u32, other: u32) -> bool {
        let op = |kind: u32| &self.kinds[kind as usize];
        self.model.commute(op(one), op(other))
    }

    fn bytes(&self) -> u64 {
        let Self { steps, ruled_out, kinds, states, .. } = self;
        let tables = peak_bytes::<[u32; 3]>(steps.len(), steps.capacity())
            + peak_bytes::<[u32; 3]>(ruled_out.len(), ruled_out.capacity())
            + table_bytes::<(M::Op, [usize; 2])>(kinds.capacity())
            + peak_bytes::<(M::State, [usize; 2])>(states.len(), states.capacity());
        let parents = self.reached_from.capacity() * size_of::<Option<(u32, u32)>>();
        (tables + parents) as u64 + self.heap_bytes
    }

    fn known_states(&self) -> usize {
        self.known_states
    }

    fn unknown_state(&self) -> Option<u32> {
        self.unknown_state
    }

    fn relaxed(&self, kind: u32) -> Option<u32> {
        self.relaxed.get(kind as usize).copied().flatten()
    }

    fn dispensable(&self, kind: u32, kept: &[u32]) -> bool {
        let op = |kind: u32| &self.kinds[kind as usize];
        let kept: Vec<&M::Op> = kept.iter().map(|&kind| op(kind)).collect();
        self.model.dispensable(op(kind), &kept)
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::Value;

    use super::*;
    use crate::linearizable::models::{Kv, KvOp, List, ListOp, Set, SetOp};
    use crate::linearizable::search::automaton::INITIAL;
    use crate::random::Random;

    /// Takes random walks and compares the automaton's `rules_out` with the model's in each state.
    fn walk<M: Reductions>(model: &M, ops: &[M::Op]) {
        let mut automaton = ModelAutomaton::new(model);
        let kinds: Vec<u32> = ops.iter().map(|op| automaton.kind(op)).collect();
        let mut random = Random::new(3);
        for _ in 0..300 {
            let mut state = INITIAL;
            for _ in 0..6 {
                for (&kind, op) in kinds.iter().zip(ops) {
                    let expected = model.rules_out(&automaton.states[state as usize], op);
                    assert_eq!(automaton.rules_out(state, kind), expected, "{op:?}");
                }
                let kind = kinds[random.below(kinds.len() as u64) as usize];
                state = Some(automaton.step(state, kind))
                    .filter(|&next| next != ILLEGAL)
                    .unwrap_or(state);
            }
        }
    }

    #[test]
    fn incremental_rules_out_matches_the_full_test() {
        let values = |values: &[i64]| values.iter().map(|&n| Value::Int(n)).collect();
        let reads = [&[][..], &[1], &[2], &[1, 2], &[2, 1], &[1, 1, 2], &[1, 2, 3], &[1, 2, 1, 2]];
        let lists = reads.iter().map(|items| ListOp::Read(values(items)));
        walk(&List, &lists.chain([1, 2].map(|n| ListOp::Append(n.into()))).collect::<Vec<_>>());
        let in_order = reads.iter().filter(|items| items.is_sorted_by(|a, b| a < b));
        let sets = in_order.map(|elements| SetOp::Read(values(elements)));
        walk(&Set, &sets.chain([1, 2, 3].map(|n| SetOp::Add(n.into()))).collect::<Vec<_>>());
        let strings = ["", "a", "ä", "äb", "ab", "aba", "äbä"].map(|text| KvOp::Get(text.into()));
        let writes = [KvOp::Put("a".into()), KvOp::Append("b".into()), KvOp::Append("ä".into())];
        walk(&Kv, &[&strings[..], &writes].concat());
    }
}
