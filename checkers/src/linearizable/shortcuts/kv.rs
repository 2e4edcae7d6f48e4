//! Checks the `kv` model by reduction to a register.
//!
//! An observed string usually reveals the writes that produced it. A put then becomes a write, an
//! observed append a cas, and any other append a write of a fresh value. The zone algorithm decides
//! the result (`PROOFS.md`, K1 and K2).

use std::collections::BTreeSet;

use super::ShortcutResult;
use super::kv_parser::{Parser, Version};
use crate::budget::{Reservation, ReservedVec};
use crate::linearizable::NEVER;
use crate::linearizable::models::KvOp;
use crate::linearizable::register::{Compact, CompactOp, F, Proof, Zone, prove, zone};
use crate::linearizable::subhistory::TimedOp;
use crate::{Budget, EdgeKind, Exhausted};

/// Approximate working memory per operation.
const BYTES_PER_OP: usize = 256;

/// Checks one key.
pub(crate) fn check(ops: &[TimedOp<KvOp>], budget: &Budget) -> ShortcutResult {
    try_check(ops, budget).unwrap_or_else(|shortcut| shortcut)
}

fn try_check(ops: &[TimedOp<KvOp>], budget: &Budget) -> Result<ShortcutResult, ShortcutResult> {
    let mut memory = Reservation::new(budget);
    memory.hold((ops.len() * BYTES_PER_OP) as u64)?;
    let strings = Strings::parse(ops, budget)?;
    let register = strings.as_register(ops, budget)?;
    let violation = match zone(&register, budget)? {
        Zone::Linearizable => return Ok(ShortcutResult::Legal),
        Zone::Violation(violation) if strings.is_unambiguous => violation,
        // Another decomposition of the strings may be linearizable.
        _ => return Ok(ShortcutResult::Undecided),
    };
    let proof = prove(&register, &violation, budget).ok_or(ShortcutResult::Undecided)?;
    Ok(ShortcutResult::IllegalAmong { name: proof.name, calls: strings.needed(&register, &proof) })
}

/// The versions of a string, as inferred from the gets.
struct Strings {
    /// For each operation, the version it read, or the version it produced if that was observed.
    values: Vec<Option<u32>>,
    /// The origin of each version from 1 on.
    versions: Vec<Version>,
    /// For each version from 1 on, a get that reveals it.
    shown_by: Vec<usize>,
    /// Whether every observed string has exactly one decomposition.
    is_unambiguous: bool,
    /// The invocation time of the first non-empty write.
    begun: u32,
}

impl Strings {
    /// Decomposes every observed string. Fails with the shortcut's result if that is impossible.
    fn parse(ops: &[TimedOp<KvOp>], budget: &Budget) -> Result<Self, ShortcutResult> {
        let writes_text = |call: &&TimedOp<KvOp>| match &call.op {
            KvOp::Get(_) => false,
            KvOp::Put(text) | KvOp::Append(text) => !text.is_empty(),
        };
        let begun = ops.iter().find(writes_text).map_or(NEVER, |call| call.inv);
        let [mut gets, mut puts, mut appends] = [(); 3].map(|()| ReservedVec::new(budget));
        for (index, call) in ops.iter().enumerate() {
            match &call.op {
                KvOp::Get(text) => gets.push((&**text, index))?,
                _ if changes_nothing(call, begun) => {}
                KvOp::Put(text) => puts.push((&**text, index))?,
                KvOp::Append(text) => appends.push((&**text, index))?,
            }
        }
        let mut memory = Reservation::new(budget);
        let bytes = gets.iter().map(|(text, _)| Parser::bytes_for(text)).max();
        memory.hold(bytes.unwrap_or(0) as u64)?;
        // Sorting maximizes the prefix that consecutive strings share.
        gets.sort_by(Ord::cmp)?;
        let mut parser = Parser::new(puts, appends, budget)?;
        let mut values: Vec<Option<u32>> = vec![None; ops.len()];
        let mut shown_by = Vec::new();
        for &(text, get) in gets.iter() {
            values[get] = parser.parse(text, budget)?;
            if values[get].is_none() {
                let name = "read-of-unwritten-value";
                return Err(ShortcutResult::IllegalAmong { name, calls: vec![get] });
            }
            for versions in &parser.versions[shown_by.len()..] {
                shown_by.push(get);
                let value = shown_by.len() as u32;
                let Some(other) = values[versions.call].replace(value) else { continue };
                if !parser.is_unambiguous {
                    return Err(ShortcutResult::Undecided);
                }
                // One operation cannot produce two versions.
                let twice = ancestors(&parser.versions, value).any(|value| value == other);
                let name = if twice { "duplicate-elements" } else { "incompatible-order" };
                let gets = BTreeSet::from([shown_by[other as usize - 1], get]);
                return Err(ShortcutResult::IllegalAmong {
                    name,
                    calls: gets.into_iter().collect(),
                });
            }
        }
        let Parser { versions, is_unambiguous, .. } = parser;
        Ok(Self { values, versions, shown_by, is_unambiguous, begun })
    }

    /// Translates the history into a register history.
    fn as_register(&self, ops: &[TimedOp<KvOp>], budget: &Budget) -> Result<Compact, Exhausted> {
        let mut values = self.versions.len() as u32 + 1;
        let mut unseen = || {
            values += 1;
            values - 1
        };
        let calls = budget.pace(ops.iter().zip(&self.values)).map(|call| {
            let (call, value) = call?;
            let &TimedOp { inv, ret, .. } = call;
            let from = value.and_then(|value| ancestors(&self.versions, value).nth(1));
            let (f, value, new) = match (&call.op, *value, from) {
                (KvOp::Get(_), Some(value), _) => (F::Read, value, 0),
                (KvOp::Append(_), Some(value), Some(from)) => (F::Cas, from, value),
                (_, value, _) => (F::Write, value.unwrap_or_else(&mut unseen), 0),
            };
            // A no-op is equivalent to an optional write that nothing observes.
            let ret = if changes_nothing(call, self.begun) { NEVER } else { ret };
            Ok(CompactOp { inv, ret, f, value, new })
        });
        Ok(Compact { calls: calls.collect::<Result<_, _>>()?, values })
    }

    /// Translates a register proof back: the gets that reveal its versions and the sources of its
    /// real-time edges, ascending.
    fn needed(&self, register: &Compact, proof: &Proof) -> Vec<usize> {
        let call = |f: F| {
            let calls = proof.kept.iter().map(|&(index, _)| index as usize);
            calls.filter(move |&index| register.calls[index].f == f)
        };
        let mut calls: BTreeSet<usize> = call(F::Read).collect();
        let ancestors = |value| ancestors(&self.versions, value);
        let values_of = |get: usize| self.values[get].into_iter().flat_map(ancestors);
        let mut shown: BTreeSet<u32> = calls.iter().flat_map(|&get| values_of(get)).collect();
        let appended: BTreeSet<u32> = call(F::Cas).map(|index| register.calls[index].new).collect();
        // The last version of a chain reveals the earlier ones.
        for value in appended.into_iter().rev() {
            if !shown.contains(&value) {
                let get = self.shown_by[value as usize - 1];
                calls.insert(get);
                shown.extend(values_of(get));
            }
        }
        let returned = proof.steps.iter().filter(|step| step.kind == EdgeKind::RealTime);
        calls.extend(returned.map(|step| step.from as usize));
        calls.into_iter().collect()
    }
}

/// Whether an operation appends the empty string, or puts it before the first non-empty write at
/// `begun`.
fn changes_nothing(call: &TimedOp<KvOp>, begun: u32) -> bool {
    match &call.op {
        KvOp::Get(_) => false,
        KvOp::Put(text) => text.is_empty() && call.ret < begun,
        KvOp::Append(text) => text.is_empty(),
    }
}

/// A version and its ancestors, newest first.
fn ancestors(versions: &[Version], value: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(Some(value), |&value| {
        versions.get((value as usize).checked_sub(1)?)?.from
    })
}
