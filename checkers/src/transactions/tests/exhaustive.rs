//! Compares the checkers with the oracles on all histories of two or three small transactions.

use std::collections::HashSet;

use deposed_history::OpType;

use super::every_level::OracleVerdicts;
use super::oracle::{Mop, SmallHistory, Txn};
use super::{disagreement, expected};

/// Schedules for two transactions: sequential in one process, sequential in two, and concurrent.
const SHAPES: &[[(u32, usize, usize); 2]] =
    &[[(0, 0, 1), (0, 2, 3)], [(0, 0, 1), (1, 2, 3)], [(0, 0, 2), (1, 1, 3)]];

/// Visits all pairs of two-operation transactions on two keys, with all possible read results. At
/// least one is acknowledged.
fn all(append: bool, mut visit: impl FnMut(&SmallHistory)) {
    use OpType::{Fail, Info, Ok};
    const KINDS: &[[OpType; 2]] = &[[Ok, Ok], [Ok, Info], [Info, Ok], [Ok, Fail], [Fail, Ok]];
    for shape in SHAPES {
        // Per micro-operation: one of two keys, and read or write. The first is on the first key.
        for choice in (0..256usize).filter(|choice| choice & 1 == 0) {
            for kinds in KINDS {
                let txns = [0, 1].map(|at| {
                    let (process, inv, ret) = shape[at];
                    let mops = [0, 1].map(|mop| {
                        let bits = choice >> (2 * (2 * at + mop));
                        let write = (bits & 2 != 0).then_some((1 + 2 * at + mop) as i64);
                        Mop { key: bits & 1, write, read: Vec::new() }
                    });
                    Txn { process, inv, ret, kind: kinds[at], mops: mops.to_vec() }
                });
                fill(&mut SmallHistory { append, txns: txns.to_vec() }, 0, &mut visit);
            }
        }
    }
}

/// Enumerates the results of the reads from index `from` onwards.
fn fill(small: &mut SmallHistory, from: usize, visit: &mut impl FnMut(&SmallHistory)) {
    let read = (from..4).find(|at| {
        let txn = &small.txns[at / 2];
        txn.kind == OpType::Ok && txn.mops[at % 2].write.is_none()
    });
    let Some(read) = read else { return visit(small) };
    let key = small.txns[read / 2].mops[read % 2].key;
    let mops = small.txns.iter().flat_map(|txn| &txn.mops).filter(|mop| mop.key == key);
    let written: Vec<i64> = mops.filter_map(|mop| mop.write).collect();
    for seen in sequences(&written, if small.append { written.len() } else { 1 }) {
        small.txns[read / 2].mops[read % 2].read = seen;
        fill(small, read + 1, visit);
    }
    small.txns[read / 2].mops[read % 2].read.clear();
}

/// Schedules for three transactions: all concurrent, or one followed by two concurrent ones.
const TRIPLES: &[[(u32, usize, usize); 3]] =
    &[[(0, 0, 3), (1, 1, 4), (2, 2, 5)], [(0, 0, 1), (0, 2, 4), (1, 3, 5)]];

/// Visits all triples of transactions on two keys with at most four micro-operations and one
/// indeterminate outcome. List reads never diverge.
fn triples(append: bool, mut visit: impl FnMut(&SmallHistory)) {
    use OpType::{Info, Ok};
    const KINDS: &[[OpType; 3]] = &[[Ok, Ok, Ok], [Info, Ok, Ok], [Ok, Info, Ok], [Ok, Ok, Info]];
    // A micro-operation is a read or a write of one of two keys; the second may be missing.
    const CODES: usize = 4 * 5;
    for (shape, spans) in TRIPLES.iter().enumerate() {
        for choice in 0..CODES.pow(3) {
            let codes = [choice % CODES, choice / CODES % CODES, choice / CODES / CODES];
            // Concurrent transactions are interchangeable, so skip their permutations.
            let ordered = if shape == 0 { codes.is_sorted() } else { codes[1] <= codes[2] };
            let two = codes.iter().filter(|&&code| code / 4 < 4).count();
            if !ordered || codes[0] & 1 != 0 || two > 1 {
                continue;
            }
            for kinds in KINDS {
                let txns = [0, 1, 2].map(|at| {
                    let (process, inv, ret) = spans[at];
                    let mops = [codes[at] % 4, codes[at] / 4].into_iter().filter(|&bits| bits < 4);
                    let mops = mops.enumerate().map(|(number, bits)| {
                        let write = (bits & 2 != 0).then_some((1 + 2 * at + number) as i64);
                        Mop { key: bits & 1, write, read: Vec::new() }
                    });
                    Txn { process, inv, ret, kind: kinds[at], mops: mops.collect() }
                });
                let small = SmallHistory { append, txns: txns.to_vec() };
                each_reading(&small, &mut visit);
            }
        }
    }
}

/// Enumerates the read results consistent with some version order.
fn each_reading(small: &SmallHistory, visit: &mut impl FnMut(&SmallHistory)) {
    let mut readings = vec![small.clone()];
    for key in [0, 1] {
        let mops = small.txns.iter().flat_map(|txn| &txn.mops).filter(|mop| mop.key == key);
        let written: Vec<i64> = mops.filter_map(|mop| mop.write).collect();
        let mut more: Vec<SmallHistory> = Vec::new();
        let mut known: HashSet<Vec<Vec<i64>>> = HashSet::new();
        let length = if small.append { written.len() } else { 0 };
        let orders = sequences(&written, length).into_iter().filter(|order| order.len() == length);
        for order in orders {
            let versions: Vec<Vec<i64>> = match small.append {
                true => (0..=length).map(|end| order[..end].to_vec()).collect(),
                false => sequences(&written, 1),
            };
            let mut of_order: Vec<Vec<Vec<i64>>> = vec![Vec::new()];
            for _ in mops_of(small, key) {
                let longer = |seen: &Vec<Vec<i64>>| {
                    let seen = seen.clone();
                    let with =
                        move |v: &Vec<i64>| [seen.as_slice(), std::slice::from_ref(v)].concat();
                    versions.iter().map(with).collect::<Vec<_>>()
                };
                of_order = of_order.iter().flat_map(longer).collect();
            }
            known.extend(of_order);
        }
        let mut known: Vec<Vec<Vec<i64>>> = known.into_iter().collect();
        known.sort_unstable();
        for small in &readings {
            for seen in &known {
                let mut read = small.clone();
                for (at, value) in mops_of(small, key).zip(seen) {
                    read.txns[at.0].mops[at.1].read.clone_from(value);
                }
                more.push(read);
            }
        }
        readings = more;
    }
    readings.iter().for_each(visit);
}

/// The transaction and micro-operation index of each acknowledged read of a key.
fn mops_of(small: &SmallHistory, key: usize) -> impl Iterator<Item = (usize, usize)> + '_ {
    let acknowledged = small.txns.iter().enumerate().filter(|(_, txn)| txn.kind == OpType::Ok);
    acknowledged.flat_map(move |(at, txn)| {
        let reads = txn.mops.iter().enumerate();
        let reads = reads.filter(move |(_, mop)| mop.key == key && mop.write.is_none());
        reads.map(move |(number, _)| (at, number))
    })
}

/// All sequences of different values up to a length.
fn sequences(values: &[i64], length: usize) -> Vec<Vec<i64>> {
    let mut all = vec![Vec::new()];
    let mut at = 0;
    while at < all.len() {
        let sequence: Vec<i64> = all[at].clone();
        at += 1;
        if sequence.len() < length {
            for &value in values.iter().filter(|value| !sequence.contains(value)) {
                let mut longer = sequence.clone();
                longer.push(value);
                all.push(longer);
            }
        }
    }
    all
}

fn agree(append: bool, at_least: u64, histories: impl FnOnce(bool, &mut dyn FnMut(&SmallHistory))) {
    let mut count = 0;
    histories(append, &mut |small| {
        count += 1;
        if let Some((name, analysis)) = disagreement(small, &expected(small)) {
            panic!("{name}: {small:#?}\n{analysis:#?}");
        }
    });
    assert!(count > at_least, "{count}");
}

#[test]
fn all_pairs_of_transactions_on_lists() {
    agree(true, 3_000, |append, visit| all(append, visit));
}

#[test]
fn all_pairs_of_transactions_on_registers() {
    agree(false, 3_000, |append, visit| all(append, visit));
}

#[test]
fn all_triples_of_transactions_on_lists() {
    agree(true, 2_000, |append, visit| triples(append, visit));
}

#[test]
fn all_triples_of_transactions_on_registers() {
    agree(false, 2_000, |append, visit| triples(append, visit));
}

/// The sampling interval for the comparison at every level.
const EVERY: u64 = 5;

#[test]
fn all_pairs_of_transactions_at_every_level() {
    for append in [true, false] {
        let mut count = 0;
        all(append, |small| {
            count += 1;
            if count % EVERY != 0 {
                return;
            }
            if let Some((name, why, analysis)) = OracleVerdicts::of(small).contradiction(small) {
                panic!("{name}: {why}: {small:#?}\n{analysis:#?}");
            }
        });
    }
}
