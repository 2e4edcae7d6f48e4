//! Removes unnecessary operations from zone proofs.

use indexmap::IndexSet;

use super::zone::Violation;
use super::{Compact, CompactOp, F, Proof, Zone, prove, zone};
use crate::Budget;

/// The largest proof that is shortened; the cost is more than quadratic.
const OPS_MAX: usize = 40;

/// Returns a smaller proof and the history it refers to, or `None` if nothing can be removed.
pub(crate) fn shorten(
    register: &Compact,
    proof: &Proof,
    budget: &Budget,
) -> Option<(Compact, Proof)> {
    if proof.kept.len() > OPS_MAX {
        return None;
    }
    let mut calls: Vec<CompactOp> =
        proof.kept.iter().map(|&(index, _)| register.calls[index as usize]).collect();
    // Relax each cas whose expected value has no writer in the proof.
    let found: Vec<u32> = calls.iter().filter_map(CompactOp::written).chain([0]).collect();
    for call in &mut calls {
        if call.observed().is_some_and(|value| !found.contains(&value)) {
            *call = call.relaxed();
        }
    }
    // Renumber the values, so that each attempt is independent of the size of the history.
    let mut values = IndexSet::from([0]);
    for call in &mut calls {
        [call.value, call.new] =
            [call.value, call.new].map(|value| values.insert_full(value).0 as u32);
    }
    let whole = Compact { calls, values: values.len() as u32 };
    let (mut least, mut violation) = without_one(&whole, budget)?;
    while let Some(less) = without_one(&least, budget) {
        (least, violation) = less;
    }
    let proof = prove(&least, &violation, budget)?;
    Some((least, proof))
}

/// Removes one operation so that a violation remains. Later operations are tried first, since
/// observers must go before their writers.
fn without_one(register: &Compact, budget: &Budget) -> Option<(Compact, Violation)> {
    (0..register.calls.len()).rev().find_map(|at| {
        let less = without(register, at)?;
        match zone(&less, budget) {
            Ok(Zone::Violation(violation)) => Some((less, violation)),
            _ => None,
        }
    })
}

/// Removes an operation unless a read observed its value, and relaxes any cas that did
/// (`PROOFS.md`, W3 to W6).
fn without(register: &Compact, at: usize) -> Option<Compact> {
    let mut calls = register.calls.clone();
    if let Some(gone) = calls.remove(at).written() {
        for call in calls.iter_mut().filter(|call| call.observed() == Some(gone)) {
            if call.f == F::Read {
                return None;
            }
            *call = call.relaxed();
        }
    }
    Some(Compact { calls, values: register.values })
}
