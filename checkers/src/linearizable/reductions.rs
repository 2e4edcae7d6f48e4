//! Optional facts about a model that prune searches and shrink witnesses.

use deposed_history::Value;

use super::model::Model;

/// Algebraic properties of a [`Model`].
///
/// The defaults claim nothing and are always correct. Each override is trusted, so a wrong one can
/// cause wrong verdicts. The rules W2 to W15 that rely on them are proved in `PROOFS.md`.
pub trait Reductions: Model {
    /// Whether `op` changes no state, other than by refining a partly unknown one (W3).
    fn is_read_only(&self, op: &Self::Op) -> bool {
        self.effect(op) == Effect::ReadOnly
    }

    /// The only fully known state that allows `op`, if there is just one.
    fn requires(&self, _op: &Self::Op) -> Option<Self::State> {
        None
    }

    /// The way `op` changes the state.
    fn effect(&self, _op: &Self::Op) -> Effect<Self::State> {
        Effect::Arbitrary
    }

    /// Whether `op` depends on the state only through [`Self::requires`], and either sets a fixed
    /// state or changes nothing.
    fn is_exact(&self, _op: &Self::Op) -> bool {
        false
    }

    /// Whether every mutating operation is allowed in every state (W12).
    fn is_total(&self) -> bool {
        false
    }

    /// Whether `op` is impossible in `state` and in every state that grows from it (W11).
    fn rules_out(&self, _state: &Self::State, _op: &Self::Op) -> bool {
        false
    }

    /// An incremental [`Self::rules_out`], given that `last` produced `state` from a state that did
    /// not rule out `op`.
    fn rules_out_since(&self, state: &Self::State, _last: &Self::Op, op: &Self::Op) -> bool {
        self.rules_out(state, op)
    }

    /// Whether `op` stays impossible after applying any of `others` to `state`, in any order (W13).
    fn is_unreachable(
        &self,
        _state: &Self::State,
        _op: &Self::Op,
        _others: &mut dyn Iterator<Item = &Self::Op>,
    ) -> bool {
        false
    }

    /// Whether swapping two adjacent operations always preserves legality and the result (W10).
    fn commute(&self, _one: &Self::Op, _other: &Self::Op) -> bool {
        false
    }

    /// A replacement for `op` that is legal in the same orders of `kept`. Operations with the same
    /// replacement are tried only once (W14).
    fn canonical(&self, _op: &Self::Op, _kept: &[&Self::Op]) -> Option<Self::Op> {
        None
    }

    /// A state that allows every sequence of operations that some state allows. It lets a witness
    /// start in the middle of a history (W2).
    fn unknown_state(&self) -> Option<Self::State> {
        None
    }

    /// An operation with the effect of `op` and a weaker precondition, like a write for a cas (W5).
    fn relaxed(&self, _op: &Self::Op) -> Option<Self::Op> {
        None
    }

    /// Visits the parts of the object that `op` involves, such as the elements of a set (W9).
    fn each_part(&self, _op: &Self::Op, _visit: &mut dyn FnMut(&Value)) {}

    /// Restricts `op` to the sorted `parts`, or returns `None` if nothing remains. The projection of
    /// a legal sequence must be legal (W9).
    fn project(&self, op: &Self::Op, _parts: &[Value]) -> Option<Self::Op> {
        Some(op.clone())
    }

    /// Whether `op` cannot enable any of `kept`: a legal sequence of kept and dispensable operations
    /// must stay legal when the dispensable ones are removed (W6).
    fn dispensable(&self, _op: &Self::Op, _kept: &[&Self::Op]) -> bool {
        false
    }

    /// Like [`Self::dispensable`], but only for sequences that start in the initial state and
    /// contain all of `definite`, a subset of `kept` (W15).
    fn dispensable_given(
        &self,
        _op: &Self::Op,
        _kept: &[&Self::Op],
        _definite: &[&Self::Op],
    ) -> bool {
        false
    }

    /// The anomaly name for two operations like `op` consuming a state that occurred only once.
    fn fork_name(&self, _op: &Self::Op) -> Option<&'static str> {
        None
    }
}

/// The way an operation changes the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<State> {
    /// The state is unchanged.
    ReadOnly,
    /// The result is always this state.
    Sets(State),
    /// The state only grows: no sequence of growing operations restores an earlier one.
    Grows,
    /// Nothing is known.
    Arbitrary,
}
