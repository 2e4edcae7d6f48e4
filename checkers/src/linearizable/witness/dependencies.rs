//! Infers write-read dependencies between the operations of a witness, for any model.
//!
//! Each operation is tried after every order of the others, and again with one of them left out.
//! `dequeue 2` is possible after some order, but after none without `enqueue 2`, so it depends on
//! that.

use index_vec::{IndexVec, index_vec};
use rustc_hash::FxHashSet;

use super::{Label, Start, Witness};
use crate::linearizable::reductions::Reductions;

/// A set of labels, one bit each.
type LabelSet = u8;

/// The largest witness that is analyzed.
const OPS_MAX: usize = LabelSet::BITS as usize;

/// The maximum number of states explored per pair of operations.
const STATES_MAX: usize = 200;

fn bit(op: Label) -> LabelSet {
    1 << op.index()
}

/// Returns the pairs `(cause, effect)` such that `effect` is possible, but only after `cause`.
pub(super) fn dependencies<M: Reductions>(
    model: &M,
    witness: &Witness<M::Op>,
) -> Vec<(Label, Label)> {
    if witness.ops.len() > OPS_MAX {
        return Vec::new();
    }
    let Some(start) = witness.start.state(model) else { return Vec::new() };
    let orders = Orders::new(model, witness, start);

    let mut pairs = Vec::new();
    for effect in witness.ops.indices().filter(|&op| orders.is_possible(op, 0)) {
        for cause in witness.ops.indices().filter(|&op| op != effect) {
            if !orders.is_possible(effect, bit(cause)) {
                pairs.push((cause, effect));
            }
        }
    }
    // If A enables B, and B returned before C began, then an arrow from A to C adds nothing.
    let is_implied = |&(cause, effect): &(Label, Label)| {
        pairs.iter().any(|&(other, between)| other == cause && orders.precedes(between, effect))
    };
    pairs.iter().copied().filter(|pair| !is_implied(pair)).collect()
}

/// The orders in which the operations of a witness can take effect.
struct Orders<'a, M: Reductions> {
    model: &'a M,
    witness: &'a Witness<M::Op>,
    start: M::State,
    /// For each operation, those that must come before it.
    predecessors: IndexVec<Label, LabelSet>,
}

impl<'a, M: Reductions> Orders<'a, M> {
    fn new(model: &'a M, witness: &'a Witness<M::Op>, start: M::State) -> Self {
        let ops = &witness.ops;
        let mut predecessors = index_vec![0; ops.len()];
        // An unknown start state allows everything at first, so real-time order must be respected.
        if witness.start != Start::Initial {
            for op in ops.indices() {
                let earlier = ops.indices().filter(|&other| ops[other].returned < ops[op].invoked);
                predecessors[op] = earlier.map(bit).sum();
            }
        }
        Self { model, witness, start, predecessors }
    }

    fn precedes(&self, one: Label, other: Label) -> bool {
        self.predecessors[other] & bit(one) != 0
    }

    /// Returns whether `op` can follow some order of the others that are not `left_out`. The answer is also
    /// true if the search is cut short.
    fn is_possible(&self, op: Label, left_out: LabelSet) -> bool {
        let mut seen = FxHashSet::default();
        // Counting these as placed excludes them from the order without blocking their successors.
        let mut stack = vec![(bit(op) | left_out, self.start.clone())];
        while let Some((placed, state)) = stack.pop() {
            if self.step(&state, placed, op).is_some() || seen.len() > STATES_MAX {
                return true;
            }
            for other in self.witness.ops.indices().filter(|&other| placed & bit(other) == 0) {
                let Some(after) = self.step(&state, placed, other) else { continue };
                let next = (placed | bit(other), after);
                if seen.insert(next.clone()) {
                    stack.push(next);
                }
            }
        }
        false
    }

    /// Returns the state after `op`, if its predecessors are placed and the model allows it.
    fn step(&self, state: &M::State, placed: LabelSet, op: Label) -> Option<M::State> {
        if self.predecessors[op] & !placed != 0 {
            return None;
        }
        self.model.step(state, &self.witness.ops[op].op)
    }
}
