//! Removes unnecessary operations from a proof: its witness is taken as a history of its own, from
//! which operations are removed one by one as long as a violation remains.

use indexmap::IndexSet;
use rustc_hash::FxHashSet;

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
        return without_unseen_links(register, proof);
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

/// Tries to do without the chains of cas operations that timed out, which are what makes a proof long. Only those
/// stay whose values a definite operation has seen, as plain writes.
fn without_unseen_links(
    register: &RegisterHistory,
    proof: &Proof,
) -> Option<(RegisterHistory, Proof)> {
    let kept = || proof.ops.iter().map(|(&id, &action)| Operation { action, ..register.ops[id] });
    let definite = kept().filter(|op| !op.is_optional());
    let seen = FxHashSet::from_iter(definite.filter_map(|op| op.action.observed()));
    let weaken = |op: Operation| {
        if !op.is_optional() {
            return Some(op);
        }
        let is_seen = op.action.written().is_some_and(|value| seen.contains(&value));
        is_seen.then(|| Operation { action: op.action.relaxed(), ..op })
    };
    let weaker = RegisterHistory { ops: kept().filter_map(weaken).collect(), ..*register };
    let GraphOutcome::Violation(violation) = check_precedence(&weaker) else { return None };
    let shorter =
        prove(&weaker, violation).filter(|shorter| shorter.ops.len() < proof.ops.len())?;
    Some(shorten(&weaker, &shorter).unwrap_or((weaker, shorter)))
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
