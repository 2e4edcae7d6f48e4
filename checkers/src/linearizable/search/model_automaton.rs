//! Adapts any model to [`Automaton`] by interning its states and operations and caching its steps.

use index_vec::IndexVec;
use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};

use super::automaton::{Automaton, Entries, Entry, KindId, Properties, StateId};
use super::visited::table_bytes;
use crate::linearizable::operation::TimedOp;
use crate::linearizable::reductions::{Effect, Reductions};
use crate::{Budget, Exhausted};

/// A model with its lazily built transition table.
pub(crate) struct ModelAutomaton<'m, M: Reductions> {
    model: &'m M,
    kinds: IndexSet<M::Op, FxBuildHasher>,
    properties: IndexVec<KindId, Properties>,
    states: IndexSet<M::State, FxBuildHasher>,
    /// Cached results of [`Automaton::step`].
    steps: FxHashMap<(StateId, KindId), Option<StateId>>,
    /// Cached results of [`Automaton::rules_out`].
    ruled_out: FxHashMap<(StateId, KindId), bool>,
    /// Set by [`Self::with_weakenings`].
    unknown_state: Option<StateId>,
    /// The relaxed form of each kind; set by [`Self::with_weakenings`].
    relaxed: IndexVec<KindId, Option<KindId>>,
    named_state_count: usize,
    /// Heap bytes owned by the interned states.
    heap_bytes: u64,
}

impl<'m, M: Reductions> ModelAutomaton<'m, M> {
    /// Builds the automaton for `ops` and encodes them.
    pub(crate) fn encode(
        model: &'m M,
        ops: &[TimedOp<M::Op>],
        budget: &Budget,
    ) -> Result<(Self, Entries), Exhausted> {
        let mut automaton = Self {
            model,
            kinds: IndexSet::default(),
            properties: IndexVec::default(),
            states: IndexSet::from_iter([model.init()]),
            steps: FxHashMap::default(),
            ruled_out: FxHashMap::default(),
            unknown_state: None,
            relaxed: IndexVec::default(),
            named_state_count: 1,
            heap_bytes: 0,
        };
        let entries = budget.pace(ops).map(|timed| {
            let &TimedOp { ref op, invoked, returned, .. } = timed?;
            Ok(Entry { kind: automaton.intern_op(op), invoked, returned })
        });
        let entries = entries.collect::<Result<Entries, Exhausted>>()?;
        Ok((automaton, entries))
    }

    /// Adds the unknown state and the relaxed form of every kind, which witnesses need.
    pub(crate) fn with_weakenings(mut self) -> Self {
        self.unknown_state = self.model.unknown_state().map(|state| self.intern_state(state));
        for kind in self.properties.indices() {
            let relaxed = self.model.relaxed(self.op(kind)).map(|op| self.intern_op(&op));
            self.relaxed.push(relaxed);
        }
        self
    }

    fn op(&self, kind: KindId) -> &M::Op {
        &self.kinds[kind.index()]
    }

    fn intern_state(&mut self, state: M::State) -> StateId {
        StateId::new(self.states.insert_full(state).0)
    }

    fn intern_op(&mut self, op: &M::Op) -> KindId {
        let (index, is_new) = self.kinds.insert_full(op.clone());
        if is_new {
            let requires = self.model.requires(op).map(|state| self.intern_state(state));
            let (produces, grows) = match self.model.effect(op) {
                Effect::Sets(state) => (Some(self.intern_state(state)), false),
                effect => (None, effect == Effect::Grows),
            };
            let read_only = self.model.is_read_only(op);
            let exact = self.model.is_exact(op);
            self.properties.push(Properties { read_only, requires, produces, grows, exact });
            self.named_state_count = self.states.len();
        }
        KindId::new(index)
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
    fn step(&mut self, state: StateId, kind: KindId) -> Option<StateId> {
        let Self { model, kinds, states, steps, heap_bytes, .. } = self;
        *steps.entry((state, kind)).or_insert_with(|| {
            let op = &kinds[kind.index()];
            let (index, is_new) = states.insert_full(model.step(&states[state.index()], op)?);
            if is_new {
                *heap_bytes += model.state_bytes(&states[index], op) as u64;
            }
            Some(StateId::new(index))
        })
    }

    fn properties(&self, kind: KindId) -> Properties {
        self.properties[kind]
    }

    fn rules_out(&mut self, state: StateId, kind: KindId) -> bool {
        let Self { model, kinds, states, ruled_out, .. } = self;
        let compute = || model.rules_out(&states[state.index()], &kinds[kind.index()]);
        *ruled_out.entry((state, kind)).or_insert_with(compute)
    }

    fn bytes(&self) -> u64 {
        type Cached = ((StateId, KindId), Option<StateId>);
        let Self { steps, ruled_out, kinds, states, .. } = self;
        let tables = peak_bytes::<Cached>(steps.len(), steps.capacity())
            + peak_bytes::<Cached>(ruled_out.len(), ruled_out.capacity())
            + table_bytes::<(M::Op, [usize; 2])>(kinds.capacity())
            + peak_bytes::<(M::State, [usize; 2])>(states.len(), states.capacity());
        tables as u64 + self.heap_bytes
    }

    fn named_state_count(&self) -> usize {
        self.named_state_count
    }

    fn unknown_state(&self) -> Option<StateId> {
        self.unknown_state
    }

    fn relaxed(&self, kind: KindId) -> Option<KindId> {
        self.relaxed.get(kind).copied().flatten()
    }

    fn dispensable(&self, kind: KindId, kept: &[KindId]) -> bool {
        let kept: Vec<&M::Op> = kept.iter().map(|&kind| self.op(kind)).collect();
        self.model.dispensable(self.op(kind), &kept)
    }
}
