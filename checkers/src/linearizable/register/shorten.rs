//! Removes unnecessary operations from a proof: its witness is taken as a history of its own, from
//! which operations are removed one by one as long as a violation remains.

use indexmap::IndexSet;

use super::operation::{Operation, RegisterHistory, ValueId};
use super::precedence::{GraphOutcome, Violation, check_precedence};
use super::proof::{Proof, prove};

/// The largest proof that is shortened; the cost is more than quadratic.
const OPS_MAX: usize = 40;

/// Returns a smaller proof and the history it refers to, or `None` if nothing can be removed.
pub(super) fn shorten(
    register: &RegisterHistory,
    proof: &Proof,
) -> Option<(RegisterHistory, Proof)> {
    if proof.ops.len() > OPS_MAX {
        return None;
    }
    let kept = || proof.ops.keys().map(|&op| register.ops[op]);
    let has_source = |value| {
        value == ValueId::INITIAL || kept().any(|other| other.action.written() == Some(value))
    };
    // Renumber the values, so that each attempt is independent of the size of the history.
    let mut values = IndexSet::from([ValueId::INITIAL]);
    let ops = kept().map(|op| {
        let action = if op.action.observed().is_none_or(has_source) {
            op.action
        } else {
            op.action.relaxed()
        };
        Operation { action: action.map(|value| ValueId::new(values.insert_full(value).0)), ..op }
    });
    let whole = RegisterHistory { ops: ops.collect(), value_count: values.len() };
    let (mut shortest, mut violation) = without_one(&whole)?;
    while let Some(shorter) = without_one(&shortest) {
        (shortest, violation) = shorter;
    }
    let proof = prove(&shortest, violation)?;
    Some((shortest, proof))
}

/// Removes one operation so that a violation remains. Later operations are tried first, since
/// observers must go before their writers.
fn without_one(register: &RegisterHistory) -> Option<(RegisterHistory, Violation)> {
    (0..register.ops.len()).rev().find_map(|index| {
        let shorter = without(register, index)?;
        match check_precedence(&shorter) {
            GraphOutcome::Violation(violation) => Some((shorter, violation)),
            _ => None,
        }
    })
}

/// Removes an operation unless a read observed its value, and relaxes any cas that did
/// (`PROOFS.md`, W3 to W6).
fn without(register: &RegisterHistory, index: usize) -> Option<RegisterHistory> {
    let mut ops = register.ops.clone();
    if let Some(gone) = ops.raw.remove(index).action.written() {
        for op in ops.iter_mut().filter(|op| op.action.observed() == Some(gone)) {
            if op.action.is_read() {
                return None;
            }
            op.action = op.action.relaxed();
        }
    }
    Some(RegisterHistory { ops, value_count: register.value_count })
}
