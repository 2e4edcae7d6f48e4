//! Verifies a witness or a [linearization] against the raw history, independently of the checkers.
//!
//! Every violation passes through here before it is reported, in release builds too. Two things are
//! checked. Suppose the history is `write 1; write 2; read 2; read 1` and the witness omits
//! `read 2`:
//!
//! 1. The witness is a weakening of the history. Omitting a read is one. Omitting `write 1` would
//!    not be, because it could explain `read 1`.
//! 2. No order of the witness is legal. The only candidate is `write 1, write 2`, which is a *dead
//!    end*: the value is 2, so `read 1` cannot happen. The dead ends become the explanation.
//!
//! Rules W1 to W7 and V1 to V4 are proved in `PROOFS.md`.

mod linearization;
mod unchanged;

use std::iter::successors;

use deposed_history::Outcome;
use index_vec::{IndexVec, index_vec};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use crate::budget::Reservation;
use crate::id::id_type;
use crate::linearizable::object::{CallId, Scope};
use crate::linearizable::operation::TimedOp;
use crate::linearizable::reductions::{Effect, Reductions};
use crate::linearizable::time::Time;
use crate::linearizable::witness::{Label, Start, Witness};
use crate::{Budget, Exhausted};

pub(crate) use linearization::{ReplayError, replay};
pub(crate) use unchanged::verify_unchanged;

/// The reason a witness was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VerifyError {
    #[error("the witness is out of order, repeats an operation or has no start state")]
    Malformed,
    #[error("operation {} of the witness is not a weaker form of the history's", .0.index())]
    Altered(CallId),
    #[error("operation {} of the history is relevant but missing from the witness", .0.index())]
    Missing(CallId),
    #[error("the witness is linearizable")]
    Legal,
    #[error("{0}")]
    Exhausted(#[from] Exhausted),
}

/// Evidence that every order of a witness reaches a dead end.
#[derive(Debug)]
pub(crate) struct Refutation<State> {
    /// The first few dead ends, shortest first.
    pub(crate) dead_ends: Vec<DeadEnd<State>>,
    /// The total number of dead ends.
    pub(crate) count: usize,
    /// The operation that is stuck in the furthest dead end.
    pub(crate) stuck: Label,
}

/// A partial linearization that cannot be completed.
#[derive(Debug)]
pub(crate) struct DeadEnd<State> {
    /// The linearized operations.
    pub(crate) order: Vec<Label>,
    /// The resulting state.
    pub(crate) state: State,
    /// An operation that can no longer be linearized before it returns.
    pub(crate) stuck: Label,
    /// Whether it stays impossible regardless of the remaining operations.
    pub(crate) is_ruled_out: bool,
    /// Operations that could come next but would not enable it.
    pub(crate) alternatives: Vec<Label>,
}

/// Operations tried between two polls of the clock.
const OPS_PER_POLL: usize = 10_000;

/// The number of dead ends kept for the explanation.
const DEAD_ENDS_MAX: usize = 4;

/// Verifies that `witness` proves the object in `scope` non-linearizable.
pub(crate) fn verify<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    witness: &Witness<M::Op>,
) -> Result<Refutation<M::State>, VerifyError> {
    check_weakening(model, scope, witness)?;
    let start = witness.start.state(model).ok_or(VerifyError::Malformed)?;
    refute(model, &start, witness, scope.budget)
}

/// Checks that every operation of the history is in the witness, perhaps weakened, or may be
/// omitted, and that the witness has no others.
fn check_weakening<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    Witness { start, until, ops }: &Witness<M::Op>,
) -> Result<(), VerifyError> {
    let mut unmatched: FxHashMap<CallId, _> = ops.iter().map(|kept| (kept.call, kept)).collect();
    if unmatched.len() != ops.len() || !ops.iter().is_sorted_by_key(|kept| kept.invoked) {
        return Err(VerifyError::Malformed);
    }
    let all: Vec<&M::Op> = ops.iter().map(|kept| &kept.op).collect();
    let definite: Vec<&M::Op> =
        ops.iter().filter(|kept| !kept.is_optional()).map(|kept| &kept.op).collect();
    let may_omit = |op: &M::Op| {
        model.is_read_only(op)
            || model.dispensable(op, &all)
            || *start == Start::Initial && model.dispensable_given(op, &all, &definite)
    };
    let from = start.time();
    let until = *until;
    for &call in scope.calls {
        let (invoked, returned) = Time::interval(call.call(scope.history));
        // Operations outside the window may always be omitted (W1, W2).
        if (invoked > until || returned < from) && !unmatched.contains_key(&call) {
            continue;
        }
        let view = scope.view(call);
        if view.outcome() == Outcome::Fail && !view.is_precondition() {
            continue;
        }
        let Some(op) = model.parse(&view).map_err(|_| VerifyError::Altered(call))? else {
            continue;
        };
        if let Some(kept) = unmatched.remove(&call) {
            let is_same = kept.op == op || model.relaxed(&op).as_ref() == Some(&kept.op);
            let is_no_shorter =
                (from..=invoked.max(from)).contains(&kept.invoked) && kept.returned >= returned;
            // An operation that overlaps either end may have taken effect outside the window.
            let is_inside = invoked >= from && kept.returned <= until;
            if !(is_same && is_no_shorter && (is_inside || kept.is_optional()) && invoked <= until)
            {
                return Err(VerifyError::Altered(call));
            }
        } else if !may_omit(&op) {
            return Err(VerifyError::Missing(call));
        }
    }
    unmatched.into_keys().min().map_or(Ok(()), |call| Err(VerifyError::Altered(call)))
}

id_type! {
    /// A [`Node`], in order of discovery.
    struct NodeId;
}

/// A partial linearization.
struct Node<State> {
    /// The node that this one extends, and the operation that it adds.
    parent: Option<(NodeId, Label)>,
    linearized: OpSet,
    state: State,
}

/// A set of operations of the witness, stored inline up to 128.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct OpSet(SmallVec<[u64; 2]>);

impl OpSet {
    fn empty(capacity: usize) -> Self {
        Self(SmallVec::from_elem(0, capacity.div_ceil(64)))
    }

    fn contains(&self, op: Label) -> bool {
        self.0[op.index() / 64] >> (op.index() % 64) & 1 == 1
    }

    fn with(mut self, op: Label) -> Self {
        self.0[op.index() / 64] |= 1 << (op.index() % 64);
        self
    }

    /// Splits the set into the members that are in `others` and those that are not.
    fn partition(&self, others: &Self) -> (Self, Self) {
        let words = || self.0.iter().zip(&others.0);
        (Self(words().map(|(a, b)| a & b).collect()), Self(words().map(|(a, b)| a & !b).collect()))
    }

    fn is_subset(&self, others: &Self) -> bool {
        self.0.iter().zip(&others.0).all(|(a, b)| a & !b == 0)
    }
}

/// The rules by which the orders of a witness are extended.
struct Orders<'a, M: Reductions> {
    model: &'a M,
    /// The operations in their canonical forms (V4).
    ops: IndexVec<Label, TimedOp<M::Op>>,
    /// The definite operations, by return time.
    definite: Vec<Label>,
    optional: OpSet,
    /// For each operation, the previous equal one by return time, then by invocation time.
    twin: IndexVec<Label, Option<Label>>,
    /// The operations that neither are read-only nor only grow the state.
    not_growing: OpSet,
}

impl<'a, M: Reductions> Orders<'a, M> {
    fn new(model: &'a M, witness: &Witness<M::Op>) -> Self {
        let all: Vec<&M::Op> = witness.ops.iter().map(|kept| &kept.op).collect();
        let canonical = |kept: &TimedOp<M::Op>| {
            let op = model.canonical(&kept.op, &all).unwrap_or_else(|| kept.op.clone());
            TimedOp { op, ..*kept }
        };
        let ops: IndexVec<Label, _> = witness.ops.iter().map(canonical).collect();
        let mut by_return: Vec<Label> = ops.indices().collect();
        by_return.sort_by_key(|&op| ops[op].returned);
        let mut twin = index_vec![None; ops.len()];
        let mut previous: FxHashMap<&M::Op, Label> = FxHashMap::default();
        for &op in &by_return {
            twin[op] = previous.insert(&ops[op].op, op);
        }
        let (optional, definite): (Vec<Label>, _) =
            by_return.into_iter().partition(|&op| ops[op].is_optional());
        let optional = optional.into_iter().fold(OpSet::empty(ops.len()), OpSet::with);
        let grows =
            |op: Label| matches!(model.effect(&ops[op].op), Effect::Grows | Effect::ReadOnly);
        let not_growing = ops.indices().filter(|&op| !grows(op));
        let not_growing = not_growing.fold(OpSet::empty(ops.len()), OpSet::with);
        Self { model, ops, definite, optional, twin, not_growing }
    }

    fn step(&self, state: &M::State, op: Label) -> Option<M::State> {
        self.model.step(state, &self.ops[op].op)
    }

    /// The definite operations that are not yet linearized, by return time.
    fn remaining(&self, node: &Node<M::State>) -> impl Iterator<Item = Label> {
        self.definite.iter().copied().filter(|&op| !node.linearized.contains(op))
    }

    /// Whether `op` is impossible in `state` and after any operations that are not yet `linearized` (V3).
    fn rules_out(&self, linearized: &OpSet, state: &M::State, op: Label) -> bool {
        self.not_growing.is_subset(linearized) && self.model.rules_out(state, &self.ops[op].op)
    }

    /// The operations that can come next, given that `due` is the first remaining one to return.
    /// Of equal ones, only the first to return is tried (V2).
    fn candidates(&self, node: &Node<M::State>, due: Label) -> Vec<Label> {
        let is_begun = |op: &Label| self.ops[*op].invoked < self.ops[due].returned;
        let is_pending = |op: &Label| !node.linearized.contains(*op) && is_begun(op);
        let twins = |op: Label| successors(self.twin[op], |&twin| self.twin[twin]);
        let pending = self.ops.indices().take_while(is_begun).filter(is_pending);
        pending.filter(|&op| !twins(op).any(|twin| is_pending(&twin))).collect()
    }

    /// Whether no definite operation can come next, and no single optional one enables `due`.
    fn is_stuck(&self, state: &M::State, due: Label, candidates: &[Label]) -> bool {
        let is_no_help = |&op: &Label| {
            self.step(state, op)
                .is_none_or(|next| self.ops[op].is_optional() && self.step(&next, due).is_none())
        };
        self.step(state, due).is_none() && candidates.iter().all(is_no_help)
    }
}

/// Enumerates all orders that no other subsumes (V1 to V4). Fails with [`VerifyError::Legal`] if
/// one is a linearization.
fn refute<M: Reductions>(
    model: &M,
    start: &M::State,
    witness: &Witness<M::Op>,
    budget: &Budget,
) -> Result<Refutation<M::State>, VerifyError> {
    let orders = Orders::new(model, witness);
    let op_count = witness.ops.len();
    // Maps (definite operations, state) to the sets of optional operations used to get there.
    let mut seen: FxHashMap<(OpSet, M::State), Vec<OpSet>> = FxHashMap::default();
    let mut nodes: IndexVec<NodeId, Node<M::State>> = IndexVec::default();
    nodes.push(Node { parent: None, linearized: OpSet::empty(op_count), state: start.clone() });
    // Each dead end is a node, its stuck operation, and the operations that could come next.
    let mut dead_ends: Vec<(NodeId, Label, Vec<Label>)> = Vec::new();
    let mut memory = Reservation::new(budget);
    // Both a node and its entry in `seen` hold operation sets.
    let set_bytes = size_of::<OpSet>() + op_count.div_ceil(64) * size_of::<u64>();
    let node_bytes = 3 * (set_bytes + size_of::<Node<M::State>>());
    let nodes_per_poll = (OPS_PER_POLL / op_count.max(1)).max(1);
    let mut state_bytes = 0;
    // Breadth first, so that dominating nodes are found before the ones they dominate.
    for id in (0..).map(NodeId::new) {
        let Some(node) = nodes.get(id) else { break };
        if id.index().is_multiple_of(nodes_per_poll) {
            budget.check()?;
            memory.hold((nodes.len() * node_bytes + state_bytes) as u64)?;
        }
        let due = orders.remaining(node).next().ok_or(VerifyError::Legal)?;
        let is_ruled_out = |&op: &Label| orders.rules_out(&node.linearized, &node.state, op);
        if let Some(stuck) = orders.remaining(node).find(is_ruled_out) {
            dead_ends.push((id, stuck, Vec::new()));
            continue;
        }
        let mut candidates = orders.candidates(node, due);
        let mut children = Vec::new();
        for &op in &candidates {
            let Some(state) = orders.step(&node.state, op) else { continue };
            let linearized = node.linearized.clone().with(op);
            let (optional, definite) = linearized.partition(&orders.optional);
            let known = seen.entry((definite, state.clone())).or_default();
            // A node that used a subset of the optional operations dominates this one (V1).
            if !known.iter().any(|fewer| fewer.is_subset(&optional)) {
                state_bytes += 2 * model.state_bytes(&state, &orders.ops[op].op);
                known.push(optional);
                children.push(Node { parent: Some((id, op)), linearized, state });
            }
        }
        if children.is_empty() && orders.is_stuck(&node.state, due, &candidates) {
            candidates.retain(|&op| orders.step(&node.state, op).is_some());
            dead_ends.push((id, due, candidates));
        }
        nodes.raw.append(&mut children);
    }
    let stuck = dead_ends.iter().map(|&(_, stuck, _)| stuck);
    let stuck = stuck.max_by_key(|&op| witness.ops[op].returned).unwrap_or(Label::new(0));
    let count = dead_ends.len();
    let describe = |(id, stuck, alternatives): (NodeId, Label, Vec<Label>)| {
        let steps = successors(nodes[id].parent, |&(parent, _)| nodes[parent].parent);
        let mut order: Vec<Label> = steps.map(|(_, op)| op).collect();
        order.reverse();
        // The node's own state has canonical values, which a reader would not recognize.
        let replay = |state: M::State, &op: &Label| model.step(&state, &witness.ops[op].op);
        let state = order.iter().try_fold(start.clone(), replay);
        let state = state.unwrap_or_else(|| nodes[id].state.clone());
        let is_ruled_out = orders.rules_out(&nodes[id].linearized, &state, stuck);
        DeadEnd { is_ruled_out, order, state, stuck, alternatives }
    };
    let dead_ends = dead_ends.into_iter().take(DEAD_ENDS_MAX).map(describe).collect();
    Ok(Refutation { dead_ends, count, stuck })
}
