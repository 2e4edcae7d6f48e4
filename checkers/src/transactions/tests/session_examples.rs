//! Hand-written register histories that violate session guarantees.

use super::check;
use super::oracle::{Mop, SmallHistory};
use super::register_examples::{X, r, w};
use crate::{Analysis, Verdict};

/// Checks sequential single-operation transactions, each given with its process.
fn analyze(txns: &[(u32, Mop)], name: &str) -> Analysis {
    let txns = txns.iter().map(|(process, mop)| (*process, vec![mop.clone()]));
    check(false, &SmallHistory::sequential(false, txns).history(), name)
}

const SESSIONS: &[&str] = &[
    "monotonic-reads",
    "monotonic-writes",
    "read-your-writes",
    "writes-follow-reads",
    "PRAM",
    "causal",
];

/// Asserts that exactly the `failing` levels are invalid, and that all are valid if there are none.
fn assert_failing(txns: &[(u32, Mop)], failing: &[&str]) {
    for name in SESSIONS {
        let analysis = analyze(txns, name);
        let fails = analysis.verdict == Verdict::Invalid;
        assert_eq!(fails, failing.contains(name), "{name}: {analysis:#?}");
        assert!(!failing.is_empty() || analysis.verdict == Verdict::Valid, "{name}: {analysis:#?}");
    }
}

#[test]
fn non_monotonic_reads() {
    let failing = &["monotonic-reads", "PRAM", "causal"];
    assert_failing(&[(0, w(X, 1)), (1, r(X, 1)), (1, r(X, 0))], failing);
    let both = [(0, w(X, 1)), (1, w(X, 2))];
    let back = [(2, r(X, 1)), (2, r(X, 2)), (2, r(X, 1))];
    assert_failing(&[&both[..], &back].concat(), failing);
    // One session sees that 1 was first, and another one that 2 was.
    let disagree = [(2, r(X, 1)), (3, r(X, 2)), (2, r(X, 2)), (3, r(X, 1))];
    assert_failing(&[&both[..], &disagree].concat(), failing);
    assert_failing(&[&both[..], &disagree[..3]].concat(), &[]);
}

#[test]
fn a_session_misses_its_own_write() {
    assert_failing(&[(0, w(X, 1)), (0, r(X, 0))], &["read-your-writes", "PRAM", "causal"]);
    assert_failing(&[(0, w(X, 1)), (1, r(X, 0))], &[]);
}

/// No single guarantee is violated, but their combination is.
#[test]
fn guarantees_that_are_broken_together() {
    let writes = [(0, w(X, 1)), (0, w(X, 2)), (1, r(X, 2)), (1, r(X, 1))];
    assert_failing(&writes, &["PRAM", "causal"]);
    let causes = [(0, w(X, 1)), (1, r(X, 1)), (1, w(X, 2)), (2, r(X, 2)), (2, r(X, 1))];
    assert_failing(&causes, &["causal"]);
    let sentences = analyze(&causes, "causal").anomalies.pop().map(|anomaly| anomaly.sentences);
    let expected = [
        "All sessions must see the versions of a key in the same order.",
        "Then T1 < T2, because on key 0 the same process read 1 from T1 in T3 and then wrote 2 in T2.",
        "However T2 < T1, because on key 0 the same process read 2 from T2 in T4 and then read 1 from T1 \
         in T5: a contradiction!",
    ];
    assert_eq!(sentences.as_ref().map(|all| &all[5..]), Some(&expected.map(String::from)[..]));
}
