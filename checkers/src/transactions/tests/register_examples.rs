//! Hand-written register histories that separate the isolation levels.

use deposed_history::OpType;

use super::check;
use super::oracle::{Mop, SmallHistory, Txn};
use crate::{Analysis, Verdict};

pub(super) const X: usize = 0;
pub(super) const Y: usize = 1;

pub(super) fn w(key: usize, value: i64) -> Mop {
    Mop { key, write: Some(value), read: Vec::new() }
}

/// A read of `value`, where 0 stands for nil.
pub(super) fn r(key: usize, value: i64) -> Mop {
    Mop { key, write: None, read: Some(value).filter(|&value| value != 0).into_iter().collect() }
}

/// Checks concurrent transactions.
fn analyze(txns: &[&[Mop]], name: &str) -> Analysis {
    let count = txns.len();
    let txn = |(at, mops): (usize, &&[Mop])| Txn {
        process: at as u32,
        inv: at,
        ret: count + at,
        kind: OpType::Ok,
        mops: mops.to_vec(),
    };
    let txns = txns.iter().enumerate().map(txn).collect();
    check(false, &SmallHistory { append: false, txns }.history(), name)
}

fn assert_levels(txns: &[&[Mop]], holding: &[&str], failing: &[&str]) {
    for (names, verdict) in [(holding, Verdict::Valid), (failing, Verdict::Invalid)] {
        for name in names {
            let analysis = analyze(txns, name);
            assert_eq!(analysis.verdict, verdict, "{name}: {analysis:#?}");
        }
    }
}

/// The levels above read committed that do not depend on timing.
const ISOLATED: &[&str] = &["snapshot-isolation", "repeatable-read", "serializable"];

fn assert_only_read_committed(txns: &[&[Mop]]) {
    assert_levels(txns, &["read-committed"], ISOLATED);
}

/// One write is seen, the other one is not.
#[test]
fn a_write_is_missing() {
    let writer = [w(X, 1), w(Y, 1)];
    assert_only_read_committed(&[&writer, &[r(X, 1), r(Y, 0)]]);
    // An unrelated non-repeatable read does not hide the anomaly.
    assert_only_read_committed(&[&writer, &[w(2, 1)], &[r(2, 0), r(X, 1), r(2, 1), r(Y, 0)]]);
    // Here the write is missed before its transaction is observed.
    assert_only_read_committed(&[&writer, &[r(Y, 0), r(X, 1)]]);
}

/// The readers need opposite orders of the two writers.
#[test]
fn an_older_version_is_read() {
    let one = [w(X, 1), w(Y, 1)];
    let other = [w(X, 2), w(Y, 2)];
    assert_only_read_committed(&[&one, &other, &[r(X, 1), r(Y, 2)], &[r(Y, 1), r(X, 2)]]);
    // Here the other version could be the newer one.
    assert_levels(&[&one, &[w(Y, 2)], &[r(X, 1), r(Y, 2)]], ISOLATED, &[]);
}

/// A reader misses a write that its source had observed.
#[test]
fn a_cause_is_missing() {
    assert_only_read_committed(&[&[w(X, 1)], &[r(X, 1), w(Y, 1)], &[r(Y, 1), r(X, 0)]]);
}

/// Two writers of one key each miss another write of the other.
#[test]
fn writers_miss_each_other() {
    assert_only_read_committed(&[&[r(X, 0), w(Y, 1), w(2, 1)], &[r(Y, 0), w(X, 1), w(2, 2)]]);
    // Without a key that both wrote neither has to see the other.
    let skew: &[&[Mop]] = &[&[r(X, 0), w(Y, 1)], &[r(Y, 0), w(X, 1)]];
    assert_levels(skew, &["snapshot-isolation"], &["repeatable-read", "serializable"]);
}

/// Two readers observe two writes in different orders.
#[test]
fn a_long_fork() {
    assert_only_read_committed(&[&[w(X, 1)], &[w(Y, 1)], &[r(X, 1), r(Y, 0)], &[r(Y, 1), r(X, 0)]]);
}

#[test]
fn a_read_is_not_repeatable() {
    assert_only_read_committed(&[&[w(X, 1)], &[r(X, 0), r(X, 1)]]);
    // Whichever came first, the later one was missed and then seen, or the other way round.
    assert_only_read_committed(&[&[w(X, 1)], &[w(X, 2)], &[r(X, 1), r(X, 2)]]);
    assert_only_read_committed(&[&[w(X, 1)], &[w(X, 2)], &[r(X, 1), r(X, 2), r(X, 1)]]);
    assert_only_read_committed(&[&[w(X, 1)], &[r(X, 0), r(X, 1), w(X, 2)]]);
}

/// A write falls between another transaction's read and write of a key.
#[test]
fn an_update_is_lost() {
    assert_only_read_committed(&[&[w(X, 1)], &[r(X, 1), w(X, 2)], &[r(X, 1), w(X, 3)]]);
    // The write of 3 falls between the last transaction's read of 1 and its write of 2.
    let between: &[&[Mop]] =
        &[&[w(X, 1), w(Y, 1)], &[r(Y, 1), w(X, 3), w(Y, 2)], &[r(Y, 2), r(X, 1), w(X, 2)]];
    assert_only_read_committed(between);
}
