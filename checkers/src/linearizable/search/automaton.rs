//! The searches' view of a model, with states and operations encoded as integers.

use crate::linearizable::NEVER;

/// The initial state of every automaton.
pub(crate) const INITIAL: u32 = 0;

/// The result of a step that the model does not allow.
pub(crate) const ILLEGAL: u32 = u32::MAX;

/// An operation in a search. Lists of entries are sorted by invocation time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    /// The automaton's number for the operation; equal operations share a kind.
    pub(crate) kind: u32,
    /// The invocation time.
    pub(crate) inv: u32,
    /// The return time, or [`NEVER`] if the operation is optional.
    pub(crate) ret: u32,
}

impl Entry {
    /// Whether a linearization may omit this operation.
    pub(crate) const fn is_optional(&self) -> bool {
        self.ret == NEVER
    }
}

/// Facts about a kind of operation that the search uses for pruning.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Properties {
    /// The operation changes no state, except that it may refine the unknown state.
    pub(crate) read_only: bool,
    /// The only state that allows the operation.
    pub(crate) requires: Option<u32>,
    /// The only state that the operation can produce.
    pub(crate) produces: Option<u32>,
    /// The operation only grows the state: no sequence of such operations undoes it.
    pub(crate) grows: bool,
    /// `requires` and `produces` describe the operation completely.
    pub(crate) exact: bool,
}

/// A model whose states and operation kinds are numbered densely from 0.
///
/// Most methods mirror those of [`Reductions`](crate::linearizable::Reductions).
pub(crate) trait Automaton {
    /// The state after an operation of `kind`, or [`ILLEGAL`].
    fn step(&mut self, state: u32, kind: u32) -> u32;

    /// The pruning properties of `kind`.
    fn properties(&self, kind: u32) -> Properties;

    /// Whether `kind` is impossible in `state` and in every state that grows from it.
    fn rules_out(&mut self, _state: u32, _kind: u32) -> bool {
        false
    }

    /// Whether every mutating operation is allowed in every state.
    fn is_total(&self) -> bool {
        false
    }

    /// Whether two adjacent operations can always be swapped.
    fn commute(&self, _one: u32, _other: u32) -> bool {
        false
    }

    /// The heap size in bytes, including caches filled during the search.
    fn bytes(&self) -> u64;

    /// An upper bound on the states named in [`Properties`]; `step` may return higher ones.
    fn known_states(&self) -> usize;

    /// The state that stands for any state, if the model has one.
    fn unknown_state(&self) -> Option<u32>;

    /// A kind with the effect of `kind` and a weaker precondition.
    fn relaxed(&self, kind: u32) -> Option<u32>;

    /// Whether an operation of `kind` cannot enable any of the kinds `kept`.
    fn dispensable(&self, kind: u32, kept: &[u32]) -> bool;
}
