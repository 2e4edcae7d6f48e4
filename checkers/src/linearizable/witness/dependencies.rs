//! Infers write-read dependencies between the operations of a witness, for any model.
//!
//! Each operation is tried after every order of the others, and again with one of them left out.
//! `dequeue 2` is possible after some order, but after none without `enqueue 2`, so it depends on
//! that.

use index_vec::IndexVec;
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
    let ops = &witness.ops;
    let Some(start) = witness.start.state(model).filter(|_| ops.len() <= OPS_MAX) else {
        return Vec::new();
    };
    // An unknown start state allows everything at first, so real-time order must be respected.
    let precedes = |one: Label, other: Label| {
        witness.start != Start::Initial && ops[one].returned < ops[other].invoked
    };
    let predecessors: IndexVec<Label, LabelSet> = ops
        .indices()
        .map(|op| ops.indices().filter(|&other| precedes(other, op)).map(bit).sum())
        .collect();
    // The answer is also true if the search is cut short.
    let is_possible_without = |op: Label, left_out: Label| {
        let is_ready = |op: Label, placed: LabelSet| predecessors[op] & !placed == 0;
        let mut seen = FxHashSet::default();
        // Counting both as placed excludes them from the order without blocking their successors.
        let mut stack = vec![(bit(op) | bit(left_out), start.clone())];
        while let Some((placed, state)) = stack.pop() {
            let step = |op: Label| model.step(&state, &ops[op].op).filter(|_| is_ready(op, placed));
            if step(op).is_some() || seen.len() > STATES_MAX {
                return true;
            }
            let others = ops.indices().filter(|&other| placed & bit(other) == 0);
            let next = others.filter_map(|other| Some((placed | bit(other), step(other)?)));
            stack.extend(next.filter(|next| seen.insert(next.clone())));
        }
        false
    };
    let possible = ops.indices().filter(|&op| is_possible_without(op, op));
    let pairs: Vec<(Label, Label)> = possible
        .flat_map(|effect| ops.indices().map(move |cause| (cause, effect)))
        .filter(|&(cause, effect)| cause != effect && !is_possible_without(effect, cause))
        .collect();
    // Drop dependencies that follow from another dependency and real-time order.
    let is_implied = |&(cause, effect): &(Label, Label)| {
        pairs.iter().any(|&(other, between)| other == cause && precedes(between, effect))
    };
    pairs.iter().copied().filter(|pair| !is_implied(pair)).collect()
}
