//! An oracle for read uncommitted, which tries every order and every outcome of indeterminate
//! transactions.
//!
//! Adya's PL-1 forbids only G0, so one order of transactions must match the writes of every key.
//! Reads may include uncommitted elements, but not garbage or duplicates.

use std::collections::HashSet;

use deposed_history::OpType;

use super::{Mop, SmallHistory, Txn, permutations, written};

impl SmallHistory {
    /// Whether such an order exists. Returns `None` if two reads disagree about committed appends,
    /// which Elle classifies as G1a and PL-1 therefore allows.
    pub(crate) fn is_uncommitted(&self) -> Option<bool> {
        let reads = || {
            let acknowledged = self.txns.iter().filter(|txn| txn.kind == OpType::Ok);
            acknowledged.flat_map(|txn| &txn.mops).filter(|mop| mop.write.is_none())
        };
        let anybody: HashSet<(usize, i64)> = self.txns.iter().flat_map(writes).collect();
        let possible = |mop: &Mop| {
            let once: HashSet<i64> = mop.read.iter().copied().collect();
            once.len() == mop.read.len() && once.iter().all(|&v| anybody.contains(&(mop.key, v)))
        };
        if !reads().all(possible) || self.misses_own_write() {
            return Some(false);
        }
        let (sure, open): (Vec<&Txn>, Vec<&Txn>) = self
            .txns
            .iter()
            .filter(|txn| txn.kind != OpType::Fail)
            .partition(|txn| txn.kind == OpType::Ok);
        let mut explained = false;
        for set in 0..1u32 << open.len() {
            let happened = (0..).zip(&open).filter(|(at, _)| set >> at & 1 == 1);
            let txns: Vec<&Txn> = sure.iter().copied().chain(happened.map(|(_, t)| *t)).collect();
            let known: HashSet<(usize, i64)> = txns.iter().copied().flat_map(writes).collect();
            permutations(txns.len(), &mut Vec::new(), &mut |places| {
                explained = explained
                    || !self.append
                    || reads().all(|mop| {
                        let all = places.iter().flat_map(|&at| written(txns[at], mop.key));
                        let mut all = all.collect::<Vec<i64>>();
                        let shown = only(mop, &known);
                        all.truncate(shown.len());
                        all == shown
                    });
            });
        }
        let known: HashSet<(usize, i64)> = sure.iter().copied().flat_map(writes).collect();
        let agree = |one: &Mop, other: &Mop| {
            let one = only(one, &known);
            let other = only(other, &known);
            one.starts_with(&other) || other.starts_with(&one)
        };
        let mut pairs = reads().flat_map(|one| reads().map(move |other| (one, other)));
        let agreed = pairs.all(|(one, other)| one.key != other.key || agree(one, other));
        (explained || !self.append || agreed).then_some(explained)
    }
}

/// The keys and values that a transaction wrote.
fn writes(txn: &Txn) -> impl Iterator<Item = (usize, i64)> + '_ {
    txn.mops.iter().filter_map(|mop| Some((mop.key, mop.write?)))
}

/// A read's elements, restricted to the `known` writes.
fn only(mop: &Mop, known: &HashSet<(usize, i64)>) -> Vec<i64> {
    mop.read.iter().copied().filter(|&value| known.contains(&(mop.key, value))).collect()
}
