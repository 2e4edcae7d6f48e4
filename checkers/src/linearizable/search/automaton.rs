//! The search's view of a model, in which states and operations are numbers.

use std::num::NonZeroU32;

use index_vec::IndexVec;

use crate::id::id_type;
use crate::linearizable::time::Time;

id_type! {
    /// A state of an [`Automaton`].
    pub(crate) struct StateId;
    /// A *kind* of operation, such as `write 3`. Equal operations have the same kind.
    pub(crate) struct KindId;
    /// An operation among [`Entries`].
    pub(crate) struct EntryId;
}

impl StateId {
    /// The initial state of every automaton.
    pub(crate) const INITIAL: Self = Self(NonZeroU32::MIN);
}

/// An operation in a search.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) kind: KindId,
    pub(crate) invoked: Time,
    /// [`Time::NEVER`] if the operation is optional.
    pub(crate) returned: Time,
}

impl Entry {
    /// Whether a linearization may omit this operation.
    pub(crate) fn is_optional(&self) -> bool {
        self.returned == Time::NEVER
    }
}

/// The input of a search, sorted by invocation time.
pub(crate) type Entries = IndexVec<EntryId, Entry>;

/// Facts about a kind of operation that the search uses for pruning.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Properties {
    /// The operation changes no state, except that it may refine the unknown state.
    pub(crate) read_only: bool,
    /// The only state that allows the operation.
    pub(crate) requires: Option<StateId>,
    /// The only state that the operation can produce.
    pub(crate) produces: Option<StateId>,
    /// The operation only grows the state: no sequence of such operations undoes it.
    pub(crate) grows: bool,
    /// `requires` and `produces` describe the operation completely.
    pub(crate) exact: bool,
}

/// A model whose states and kinds of operation are numbered densely.
///
/// Most methods mirror those of [`Reductions`](crate::linearizable::Reductions).
pub(crate) trait Automaton {
    /// The state after an operation of `kind`, or `None` if it is illegal in `state`.
    fn step(&mut self, state: StateId, kind: KindId) -> Option<StateId>;

    /// The pruning properties of `kind`.
    fn properties(&self, kind: KindId) -> Properties;

    /// Whether `kind` is impossible in `state` and in every state that grows from it.
    fn rules_out(&mut self, _state: StateId, _kind: KindId) -> bool {
        false
    }

    /// The heap size in bytes, including caches filled during the search.
    fn bytes(&self) -> u64;

    /// A number of states that includes all those in [`Properties`]; `step` may return others.
    fn named_state_count(&self) -> usize;

    /// The state that stands for any state, if the model has one.
    fn unknown_state(&self) -> Option<StateId>;

    /// A kind with the effect of `kind` and a weaker precondition.
    fn relaxed(&self, kind: KindId) -> Option<KindId>;

    /// Whether an operation of `kind` cannot enable any of the kinds `kept`.
    fn dispensable(&self, kind: KindId, kept: &[KindId]) -> bool;
}
