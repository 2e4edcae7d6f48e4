//! Optional facts about a model that prune searches and shrink witnesses.

use super::model::Model;
use crate::AnomalyKind;

/// Algebraic properties of a [`Model`].
///
/// The defaults assume nothing and are always correct. Each override is trusted, so a wrong one can
/// cause wrong verdicts. The rules that rely on them (W2 and so on) are proved in `PROOFS.md`.
pub trait Reductions: Model {
    /// Whether `op` changes no state, other than by refining a partly unknown one (W3).
    fn is_read_only(&self, op: &Self::Op) -> bool {
        self.effect(op) == Effect::ReadOnly
    }

    /// The only fully known state that allows `op`, if there is just one: 5 for a read of 5.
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

    /// Whether `op` is impossible in `state` and in every state that grows from it (V3). The set
    /// `{1, 2}` rules out a read of `{1, 3}`, but not one of `{1, 2, 3}`.
    fn rules_out(&self, _state: &Self::State, _op: &Self::Op) -> bool {
        false
    }

    /// A replacement for `op` that is legal in the same orders of `kept`, the operations of a
    /// witness. Operations with the same replacement are tried only once (V4).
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

    /// Whether `op` cannot enable any of `kept`, like a write of a value that none of them reads. A
    /// legal sequence of kept and dispensable operations must stay legal when the dispensable ones
    /// are removed (W6).
    fn dispensable(&self, _op: &Self::Op, _kept: &[&Self::Op]) -> bool {
        false
    }

    /// Like [`Self::dispensable`], but only for sequences that start in the initial state and
    /// contain all of `definite`, a subset of `kept` (W7).
    fn dispensable_given(
        &self,
        _op: &Self::Op,
        _kept: &[&Self::Op],
        _definite: &[&Self::Op],
    ) -> bool {
        false
    }

    /// The anomaly in which two operations like `op` consume a state that occurred only once, such
    /// as `held-twice` for two acquires of a lock.
    fn fork_anomaly(&self, _op: &Self::Op) -> Option<AnomalyKind> {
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
