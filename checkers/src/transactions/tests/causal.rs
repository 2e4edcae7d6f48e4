//! PRAM and causal violations across keys, compared with an oracle that computes the causal past as
//! a matrix.

use deposed_history::OpType;

use super::oracle::phenomena::is_before;
use super::oracle::{Mop, SmallHistory, Txn};
use super::register_examples::{X, Y, r, w};
use super::{check, fuzz};
use crate::Verdict;
use crate::random::Random;
use crate::transactions::dependencies::timing::OrderKind;

/// The verdicts of PRAM and of causal consistency.
fn verdicts(small: &SmallHistory) -> [Verdict; 2] {
    ["PRAM", "causal"].map(|name| check(small.append, &small.history(), name).verdict)
}

#[test]
fn an_effect_is_visible_without_its_cause() {
    for append in [true, false] {
        let answer = vec![
            (0, vec![w(X, 1)]),
            (1, vec![r(X, 1), w(Y, 1)]),
            (2, vec![r(Y, 1)]),
            (2, vec![r(X, 0)]),
        ];
        // The same, with single-operation transactions and one more session.
        let apart = vec![
            (0, vec![w(X, 1)]),
            (1, vec![r(X, 1)]),
            (1, vec![w(Y, 1)]),
            (2, vec![r(Y, 1)]),
            (2, vec![w(Y, 2)]),
            (3, vec![r(Y, 2)]),
            (3, vec![r(X, 0)]),
        ];
        assert_eq!(
            verdicts(&SmallHistory::sequential(append, answer)),
            [Verdict::Valid, Verdict::Invalid]
        );
        if !append {
            assert_eq!(
                verdicts(&SmallHistory::sequential(append, apart)),
                [Verdict::Valid, Verdict::Invalid]
            );
        }
        // One session makes both writes.
        let both =
            vec![(0, vec![w(X, 1)]), (0, vec![w(Y, 1)]), (1, vec![r(Y, 1)]), (1, vec![r(X, 0)])];
        assert_eq!(verdicts(&SmallHistory::sequential(append, both)), [Verdict::Invalid; 2]);
    }
}

#[test]
fn elements_before_an_own_append_count_as_observed() {
    let own = Mop { read: vec![1, 2], ..r(Y, 0) };
    let txns = vec![
        (0, vec![w(X, 1)]),
        (0, vec![w(Y, 1)]),
        (1, vec![w(Y, 2)]),
        (1, vec![own]),
        (1, vec![r(X, 0)]),
    ];
    assert_eq!(verdicts(&SmallHistory::sequential(true, txns)), [Verdict::Invalid; 2]);
}

#[test]
fn a_causally_overwritten_version_is_read() {
    let txns = vec![
        (0, vec![w(X, 1)]),
        (0, vec![w(X, 2)]),
        (0, vec![w(Y, 1)]),
        (1, vec![r(Y, 1)]),
        (1, vec![r(X, 1)]),
    ];
    assert_eq!(verdicts(&SmallHistory::sequential(false, txns.clone())), [Verdict::Invalid; 2]);
    // Writes by different sessions are concurrent.
    let mut unordered = txns;
    unordered[0].0 = 3;
    assert_eq!(verdicts(&SmallHistory::sequential(false, unordered)), [Verdict::Valid; 2]);
}

#[test]
fn a_write_causally_precedes_itself() {
    for append in [true, false] {
        let txns =
            vec![(0, vec![r(X, 1)]), (1, vec![r(Y, 1)]), (0, vec![w(Y, 1)]), (1, vec![w(X, 1)])];
        assert_eq!(verdicts(&SmallHistory::sequential(append, txns))[1], Verdict::Invalid);
    }
}

/// A random sequential history of up to four sessions, whose reads may be stale or from the future.
fn random(random: &mut Random, append: bool) -> SmallHistory {
    let mut written = [0i64; 3];
    let mut txns: Vec<(u32, Vec<Mop>)> = Vec::new();
    for _ in 0..4 + random.below(4) {
        let first = random.below(3) as usize;
        let mops = (0..1 + random.below(2) as usize).map(|next| {
            let key = (first + next) % 3;
            if random.chance(45) {
                written[key] += 1;
                return Mop { key, write: Some(written[key]), read: Vec::new() };
            }
            let seen = match random.below(20) {
                0..12 => written[key],
                12 => written[key] + 1,
                _ => random.below(written[key] as u64 + 1) as i64,
            };
            let read = if append || seen == 0 { (1..=seen).collect() } else { vec![seen] };
            Mop { key, write: None, read }
        });
        let mops = mops.collect();
        txns.push((random.below(4) as u32, mops));
    }
    for mop in txns.iter_mut().flat_map(|(_, mops)| mops) {
        mop.read.retain(|&value| value <= written[mop.key]);
    }
    let mut small = SmallHistory::sequential(append, txns);
    for txn in &mut small.txns {
        if random.chance(8) {
            txn.kind = OpType::Info;
            txn.process += 10;
        }
    }
    small
}

/// Whether the history has a violation according to Lemma S19.
fn is_unseen(small: &SmallHistory, causes: bool) -> bool {
    let txns: Vec<&Txn> = small.txns.iter().collect();
    let shows = |read: &Mop, write: &Mop| {
        read.key == write.key && write.write.is_some_and(|value| read.read.contains(&value))
    };
    let is_read = |txn: &Txn, mop: &Mop| txn.kind == OpType::Ok && mop.write.is_none();
    let was_seen = |txn: &Txn| {
        let reads = txns.iter().flat_map(|by| by.mops.iter().filter(|mop| is_read(by, mop)));
        reads.into_iter().any(|read| txn.mops.iter().any(|write| shows(read, write)))
    };
    let ops: Vec<(usize, usize, &Mop)> = (0..txns.len())
        .filter(|&txn| txns[txn].kind == OpType::Ok || was_seen(txns[txn]))
        .flat_map(|txn| txns[txn].mops.iter().enumerate().map(move |(at, mop)| (txn, at, mop)))
        .collect();
    let count = ops.len();
    let table = |is: &dyn Fn(usize, usize) -> bool| -> Vec<Vec<bool>> {
        (0..count).map(|a| (0..count).map(|b| is(a, b)).collect()).collect()
    };
    let in_session = table(&|a, b| {
        let ((one, first, _), (other, second, _)) = (ops[a], ops[b]);
        one == other && first < second || is_before(&txns, one, other, OrderKind::Process)
    });
    let read_from = table(&|a, b| {
        let ((writer, _, write), (reader, _, read)) = (ops[a], ops[b]);
        writer != reader && is_read(txns[reader], read) && shows(read, write)
    });
    let (ordered, sees) = if causes {
        let mut past = table(&|a, b| in_session[a][b] || read_from[a][b]);
        for through in 0..count {
            past = table(&|a, b| past[a][b] || past[a][through] && past[through][b]);
        }
        (past.clone(), past)
    } else {
        let or_same = |a: usize, b: usize| a == b || in_session[a][b];
        let seen = table(&|a, b| {
            let heard =
                |write, read| or_same(a, write) && read_from[write][read] && or_same(read, b);
            in_session[a][b] || (0..count).any(|write| (0..count).any(|read| heard(write, read)))
        });
        (in_session.clone(), seen)
    };
    let pairs = || (0..count).flat_map(|a| (0..count).map(move |b| (a, b)));
    let missed = pairs().any(|(write, read)| {
        let ((_, _, one), (by, _, other)) = (ops[write], ops[read]);
        let misses = one.write.is_some()
            && one.key == other.key
            && is_read(txns[by], other)
            && !shows(other, one)
            && sees[write][read];
        let is_older = || {
            (0..count).any(|shown| {
                ops[shown].2.write.is_some() && shows(other, ops[shown].2) && ordered[shown][write]
            })
        };
        misses && (small.append || other.read.is_empty() || is_older())
    });
    // Elements are appended in numeric order.
    let reversed = pairs().any(|(a, b)| {
        let below = |other: &Mop| {
            ops.iter().any(|&(by, _, read)| is_read(txns[by], read) && shows(read, other))
        };
        let (one, other) = (ops[a].2, ops[b].2);
        small.append
            && one.key == other.key
            && other.write.is_some()
            && one.write > other.write
            && ordered[a][b]
            && below(one)
    });
    let is_cycle = causes && (0..count).any(|op| ordered[op][op]);
    missed || reversed || is_cycle
}

/// Returns the first disagreement with the oracle, and the number of violations seen.
fn compare(histories: u64) -> (Option<String>, u64) {
    let mut violations = 0;
    for append in [true, false] {
        let mut source = Random::new(if append { 31 } else { 32 });
        for _ in 0..histories {
            let small = random(&mut source, append);
            for (verdict, causes) in verdicts(&small).into_iter().zip([false, true]) {
                let is_unseen = is_unseen(&small, causes);
                violations += u64::from(is_unseen);
                // For registers, the checker also finds sessions that disagree on the version
                // order.
                let agrees = match verdict {
                    Verdict::Invalid => is_unseen || !append,
                    _ => !is_unseen,
                };
                if !agrees {
                    return (
                        Some(format!("{verdict:?}, causes: {causes}: {small:#?}")),
                        violations,
                    );
                }
            }
        }
    }
    (None, violations)
}

#[test]
fn causal_violations_match_the_oracle() {
    let (different, violations) = compare(fuzz());
    assert_eq!(different, None);
    assert!(violations > fuzz() / 4, "{violations}");
}
