//! Witnesses of non-linearizability: finding, minimizing, classifying and explaining them.
//!
//! A witness is what remains of a history after *weakenings*, such as cutting off either end,
//! dropping a read or making a write optional. Every weakening preserves linearizability
//! (`PROOFS.md`, "Witnesses"), so if the witness has no linearization, neither has the history.

pub(super) mod classify;
mod dependencies;
mod draft;
pub(super) mod explain;
pub(super) mod minimize;
pub(super) mod window;

use std::fmt;
use std::hash::Hash;

pub(super) use draft::Draft;
use index_vec::IndexVec;
use rustc_hash::FxHashSet;

use super::operation::TimedOp;
use super::reductions::Reductions;
use super::time::Time;
use crate::id::id_type;

id_type! {
    /// An operation of a [`Witness`], displayed as `T1`, `T2`, and so on.
    pub(crate) struct Label;
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{}", self.index() + 1)
    }
}

/// A weakened form of an object's history that is said to have no linearization.
#[derive(Debug, Clone)]
pub(crate) struct Witness<Op> {
    pub(crate) start: Start,
    /// The end time. Operations invoked later are dropped; those returning later are optional.
    pub(crate) until: Time,
    /// The retained operations, sorted by invocation time.
    pub(crate) ops: IndexVec<Label, TimedOp<Op>>,
}

/// The point at which a witness starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// The start of the history, in the model's initial state.
    Initial,
    /// The given time, in an unknown state. Operations that returned earlier are dropped, and
    /// pending ones become optional.
    Unknown(Time),
}

impl Start {
    pub(crate) const fn time(self) -> Time {
        match self {
            Self::Initial => Time::START,
            Self::Unknown(time) => time,
        }
    }

    /// The state at the start; `None` if the model has no unknown state.
    pub(crate) fn state<M: Reductions>(self, model: &M) -> Option<M::State> {
        match self {
            Self::Initial => Some(model.init()),
            Self::Unknown(_) => model.unknown_state(),
        }
    }
}

impl<Op: Clone + Eq + Hash> Witness<Op> {
    /// Drops the optional operations that the definite ones show to be irrelevant (W7). This must
    /// be the last step, because further weakening could make them relevant again.
    pub(crate) fn pruned<M: Reductions<Op = Op>>(&self, model: &M) -> Self {
        let mut pruned = self.clone();
        if self.start == Start::Initial {
            let all: Vec<&Op> = self.ops.iter().map(|kept| &kept.op).collect();
            let those = |optional| self.ops.iter().filter(move |op| op.is_optional() == optional);
            let definite: Vec<&Op> = those(false).map(|kept| &kept.op).collect();
            let mut irrelevant: FxHashSet<&Op> = those(true).map(|kept| &kept.op).collect();
            irrelevant.retain(|op| model.dispensable_given(op, &all, &definite));
            pruned.ops.raw.retain(|kept| !kept.is_optional() || !irrelevant.contains(&kept.op));
        }
        pruned
    }
}
