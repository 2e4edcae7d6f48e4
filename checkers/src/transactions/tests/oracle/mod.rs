//! Generators of small histories, and brute-force oracles that try every order.

pub(super) mod phenomena;
mod uncommitted;

use std::collections::HashSet;

use deposed_history::{Header, History, Op, OpType, Process, Value};

use crate::random::Random;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::Isolation;

/// A micro-operation: a write of `write`, or else a read that returned `read`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mop {
    pub(super) key: usize,
    pub(super) write: Option<i64>,
    pub(super) read: Vec<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Txn {
    pub(super) process: u32,
    pub(super) inv: usize,
    /// The position of the completion.
    pub(super) ret: usize,
    pub(super) kind: OpType,
    pub(super) mops: Vec<Mop>,
}

/// A history small enough for brute force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SmallHistory {
    pub(super) append: bool,
    pub(super) txns: Vec<Txn>,
}

pub(super) const KEYS: usize = 3;

impl SmallHistory {
    /// A history of sequential, acknowledged transactions, each given with its process.
    pub(super) fn sequential(
        append: bool,
        txns: impl IntoIterator<Item = (u32, Vec<Mop>)>,
    ) -> Self {
        let txn = |(at, (process, mops))| Txn {
            process,
            inv: 2 * at,
            ret: 2 * at + 1,
            kind: OpType::Ok,
            mops,
        };
        Self { append, txns: txns.into_iter().enumerate().map(txn).collect() }
    }

    pub(super) fn history(&self) -> History {
        let word = if self.append { "append" } else { "w" };
        let value = |txn: &Txn, seen: bool| {
            let mop = |mop: &Mop| {
                let key = Value::Int(mop.key as i64);
                let list = || Value::List(mop.read.iter().map(|&v| Value::Int(v)).collect());
                match mop.write {
                    Some(value) => Value::List(vec![word.into(), key, value.into()]),
                    None if !seen => Value::List(vec!["r".into(), key, Value::Nil]),
                    None if self.append => Value::List(vec!["r".into(), key, list()]),
                    None => {
                        let read = mop.read.last().map_or(Value::Nil, |&v| Value::Int(v));
                        Value::List(vec!["r".into(), key, read])
                    }
                }
            };
            Value::List(txn.mops.iter().map(mop).collect())
        };
        let mut events: Vec<(usize, Op)> = Vec::new();
        for txn in &self.txns {
            let op =
                |kind, seen| Op::new(kind, Process::Client(txn.process), "txn", value(txn, seen));
            events.push((txn.inv, op(OpType::Invoke, false)));
            events.push((txn.ret, op(txn.kind, txn.kind == OpType::Ok)));
        }
        events.sort_by_key(|(at, _)| *at);
        let ops: Vec<Op> = events.into_iter().map(|(_, op)| op).collect();
        History::from_ops(Header::default(), &ops)
    }

    /// Whether some order of starts and commits explains all reads.
    pub(super) fn is_explained(&self, isolation: Isolation, order: OrderKind) -> bool {
        let counted: Vec<&Txn> = self.txns.iter().filter(|txn| txn.kind != OpType::Fail).collect();
        let needed: u32 = mask(&counted, |txn| txn.kind == OpType::Ok);
        let before: Vec<u32> = counted
            .iter()
            .map(|txn| {
                mask(&counted, |other| {
                    let same = order == OrderKind::RealTime || other.process == txn.process;
                    order != OrderKind::Data
                        && other.kind == OpType::Ok
                        && other.ret < txn.inv
                        && same
                })
            })
            .collect();
        let mut seen = HashSet::new();
        let mut next = vec![(0u32, 0u32, vec![Vec::<i64>::new(); KEYS])];
        while let Some((started, committed, state)) = next.pop() {
            if committed & needed == needed {
                return true;
            }
            if !seen.insert((started, committed, state.clone())) {
                continue;
            }
            let open = started & !committed;
            for (at, txn) in counted.iter().enumerate() {
                let bit = 1u32 << at;
                if started & bit == 0 {
                    let alone = isolation == Isolation::Snapshot || open == 0;
                    if alone && before[at] & !committed & needed == 0 && self.fits(txn, &state) {
                        next.push((started | bit, committed, state.clone()));
                    }
                } else if open & bit != 0 {
                    let rival = |(other, rival): (usize, &&Txn)| {
                        other != at && open & (1 << other) != 0 && share_a_write(txn, rival)
                    };
                    if !counted.iter().enumerate().any(rival) {
                        next.push((started, committed | bit, self.after(txn, &state)));
                    }
                }
            }
        }
        false
    }

    /// Whether a transaction's reads are correct if it starts in `state`. Indeterminate
    /// transactions always fit.
    fn fits(&self, txn: &Txn, state: &[Vec<i64>]) -> bool {
        let mut own = state.to_vec();
        txn.mops.iter().all(|mop| match mop.write {
            Some(value) => {
                self.write(&mut own[mop.key], value);
                true
            }
            None => txn.kind != OpType::Ok || own[mop.key] == mop.read,
        })
    }

    fn after(&self, txn: &Txn, state: &[Vec<i64>]) -> Vec<Vec<i64>> {
        let mut after = state.to_vec();
        for mop in &txn.mops {
            if let Some(value) = mop.write {
                self.write(&mut after[mop.key], value);
            }
        }
        after
    }

    fn write(&self, held: &mut Vec<i64>, value: i64) {
        if !self.append {
            held.clear();
        }
        held.push(value);
    }
}

/// A random history of concurrent transactions that each see a random subset of the earlier
/// commits.
pub(super) fn random_seen(random: &mut Random, append: bool) -> SmallHistory {
    let count = 4;
    let mut values = [0i64; KEYS];
    let keys = 2 + random.below(KEYS as u64 - 1);
    let mut txns: Vec<Txn> = Vec::new();
    for at in 0..count {
        let kind = if random.chance(8) { OpType::Info } else { OpType::Ok };
        let mut mops: Vec<Mop> = Vec::new();
        for _ in 0..2 + random.below(2) {
            let key = random.below(keys) as usize;
            let write = random.chance(40).then(|| {
                values[key] += 1;
                values[key]
            });
            mops.push(Mop { key, write, read: Vec::new() });
        }
        txns.push(Txn { process: at as u32, inv: at, ret: count + at, kind, mops });
    }
    // Transactions commit in index order.
    for at in 0..count {
        let seen = random.below(1 << at) as u32;
        let before: Vec<&Txn> = txns.iter().collect();
        let mut mops = txns[at].mops.clone();
        for number in 0..mops.len() {
            let mut tried = txns[at].clone();
            tried.mops = mops[..=number].to_vec();
            if mops[number].write.is_none() {
                mops[number].read = what_is_seen(append, &before, &tried, at, seen);
            }
        }
        txns[at].mops = mops;
    }
    SmallHistory { append, txns }
}

pub(super) fn permutations(
    count: usize,
    chosen: &mut Vec<usize>,
    visit: &mut impl FnMut(&[usize]),
) {
    if chosen.len() == count {
        return visit(chosen);
    }
    for next in 0..count {
        if !chosen.contains(&next) {
            chosen.push(next);
            permutations(count, chosen, visit);
            chosen.pop();
        }
    }
}

/// The values that a transaction wrote to a key.
pub(super) fn written(txn: &Txn, key: usize) -> impl Iterator<Item = i64> + '_ {
    txn.mops.iter().filter(move |mop| mop.key == key).filter_map(|mop| mop.write)
}

/// The expected result of the last read of `txn`, which commits at position `at` and sees the set
/// `seen`.
fn what_is_seen(append: bool, order: &[&Txn], txn: &Txn, at: usize, seen: u32) -> Vec<i64> {
    let Some((last, before)) = txn.mops.split_last() else { return Vec::new() };
    let key = last.key;
    let before: Vec<&Mop> = before.iter().filter(|mop| mop.key == key).collect();
    if !append {
        let own = before.last().map(|mop| mop.write.map_or(mop.read.clone(), |v| vec![v]));
        return own.unwrap_or_else(|| {
            let seen = (0..at).rev().filter(|from| seen >> from & 1 == 1);
            seen.filter_map(|from| written(order[from], key).last()).next().into_iter().collect()
        });
    }
    let own_since = |from: usize| before[from..].iter().filter_map(|mop| mop.write);
    if let Some(read) = before.iter().rposition(|mop| mop.write.is_none()) {
        return before[read].read.iter().copied().chain(own_since(read)).collect();
    }
    // A list version includes all earlier appends, visible or not, and own appends follow them all.
    let sees_all = own_since(0).next().is_some();
    let source = (0..at).rev().find(|&from| {
        sees_all || seen >> from & 1 == 1 && written(order[from], key).next().is_some()
    });
    let below = order[..source.map_or(0, |source| source + 1)].iter();
    below.flat_map(|txn| written(txn, key)).chain(own_since(0)).collect()
}

pub(super) fn mask(txns: &[&Txn], of: impl Fn(&Txn) -> bool) -> u32 {
    (0..).zip(txns).filter(|(_, txn)| of(txn)).map(|(at, _)| 1 << at).sum()
}

fn share_a_write(a: &Txn, b: &Txn) -> bool {
    let writes =
        |txn: &Txn, key: usize| txn.mops.iter().any(|mop| mop.write.is_some() && mop.key == key);
    (0..KEYS).any(|key| writes(a, key) && writes(b, key))
}

/// A random history from a store with random isolation, sometimes with a corrupted read.
pub(super) fn random(random: &mut Random, append: bool) -> SmallHistory {
    let mut txns = schedule(random);
    let mut values = [0i64; KEYS];
    let keys = 1 + random.below(KEYS as u64);
    let writes_percent = 30 + random.below(50);
    for txn in &mut txns {
        for _ in 0..1 + random.below(3) {
            let key = random.below(keys) as usize;
            let write = random.chance(writes_percent).then(|| {
                values[key] += 1;
                values[key]
            });
            txn.mops.push(Mop { key, write, read: Vec::new() });
        }
    }
    let mut small = SmallHistory { append, txns };
    fill_reads(random, &mut small);
    if random.chance(25) {
        corrupt_read(random, &mut small, &values);
    }
    small
}

/// Like [`random`], with one micro-operation per transaction.
pub(super) fn random_operations(random: &mut Random, append: bool) -> SmallHistory {
    let mut small = self::random(random, append);
    small.txns.iter_mut().for_each(|txn| txn.mops.truncate(1));
    fill_reads(random, &mut small);
    small
}

/// Up to six transactions of up to three processes.
fn schedule(random: &mut Random) -> Vec<Txn> {
    let count = 1 + random.below(6) as usize;
    let mut processes: Vec<(u32, Option<usize>)> =
        (0..1 + random.below(3) as u32).map(|process| (process, None)).collect();
    let mut txns: Vec<Txn> = Vec::new();
    let mut now = 0;
    while txns.len() < count || processes.iter().any(|(_, open)| open.is_some()) {
        let at = random.below(processes.len() as u64) as usize;
        let (process, open) = &mut processes[at];
        match open.take() {
            Some(txn) => {
                txns[txn].ret = now;
                txns[txn].kind = match random.below(100) {
                    0..12 => OpType::Info,
                    12..18 => OpType::Fail,
                    _ => OpType::Ok,
                };
                // Some clients reuse their process number after an indeterminate result.
                if txns[txn].kind == OpType::Info && random.chance(70) {
                    *process += 10;
                }
            }
            None if txns.len() < count => {
                *open = Some(txns.len());
                let process = *process;
                let mops = Vec::new();
                txns.push(Txn { process, inv: now, ret: usize::MAX, kind: OpType::Info, mops });
            }
            None => continue,
        }
        now += 1;
    }
    txns
}

/// Fills in read results from random snapshot and commit times.
fn fill_reads(random: &mut Random, small: &mut SmallHistory) {
    let mode = random.below(4);
    // In units of a hundredth of a position.
    let mut times: Vec<(u64, u64)> = Vec::new();
    for txn in &small.txns {
        let inv = txn.inv as u64 * 100;
        let ret = txn.ret as u64 * 100;
        let commit = inv + 1 + random.below(ret - inv);
        let start = match mode {
            0 => commit,
            1 => inv + 1 + random.below(commit - inv),
            2 => 1 + random.below(commit),
            _ if random.chance(80) => commit,
            _ => inv + 1 + random.below(commit - inv),
        };
        times.push((start, commit));
    }
    let happened: Vec<bool> = small
        .txns
        .iter()
        .map(|txn| txn.kind == OpType::Ok || txn.kind == OpType::Info && random.chance(50))
        .collect();
    let mut order: Vec<usize> = (0..small.txns.len()).filter(|&at| happened[at]).collect();
    order.sort_by_key(|&at| times[at].1);
    for at in 0..small.txns.len() {
        let mut state = vec![Vec::new(); KEYS];
        for &other in order.iter().filter(|&&other| other != at && times[other].1 <= times[at].0) {
            state = small.after(&small.txns[other], &state);
        }
        for mop in 0..small.txns[at].mops.len() {
            let Mop { key, write, .. } = small.txns[at].mops[mop];
            match write {
                Some(value) => small.write(&mut state[key], value),
                None => small.txns[at].mops[mop].read = state[key].clone(),
            }
        }
    }
}

/// Corrupts one read.
fn corrupt_read(random: &mut Random, small: &mut SmallHistory, values: &[i64; KEYS]) {
    let reads: Vec<(usize, usize)> = (0..small.txns.len())
        .flat_map(|txn| (0..small.txns[txn].mops.len()).map(move |mop| (txn, mop)))
        .filter(|&(txn, mop)| small.txns[txn].mops[mop].write.is_none())
        .collect();
    if reads.is_empty() {
        return;
    }
    let (txn, mop) = reads[random.below(reads.len() as u64) as usize];
    let mop = &mut small.txns[txn].mops[mop];
    // The range includes one value that was never written.
    let any = |random: &mut Random| 1 + random.below(values[mop.key] as u64 + 1) as i64;
    match random.below(5) {
        0 => {
            mop.read.pop();
        }
        1 if small.append && mop.read.len() > 1 => {
            let at = random.below(mop.read.len() as u64) as usize;
            let last = mop.read.len() - 1;
            mop.read.swap(at, last);
        }
        2 => mop.read = vec![any(random)],
        _ => {
            let value = any(random);
            small_write(small.append, &mut mop.read, value);
        }
    }
}

fn small_write(append: bool, held: &mut Vec<i64>, value: i64) {
    if !append {
        held.clear();
    }
    held.push(value);
}
