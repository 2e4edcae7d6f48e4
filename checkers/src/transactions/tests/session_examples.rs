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

/// The weakest levels that keep the order of a session.
const SESSION_LEVELS: [&str; 2] =
    ["strong-session-snapshot-isolation", "strong-session-serializable"];

/// Asserts the verdict at the session levels, and that nothing but the sessions is to blame for it.
fn assert_sessions(txns: &[(u32, Mop)], verdict: Verdict) {
    assert_eq!(analyze(txns, "serializable").verdict, Verdict::Valid);
    for name in SESSION_LEVELS {
        let analysis = analyze(txns, name);
        assert_eq!(analysis.verdict, verdict, "{name}: {analysis:#?}");
    }
}

#[test]
fn non_monotonic_reads() {
    let to_nil = [(0, w(X, 1)), (1, r(X, 1)), (1, r(X, 0))];
    assert_sessions(&to_nil, Verdict::Invalid);
    assert_eq!(analyze(&to_nil, SESSION_LEVELS[0]).anomalies[0].kind, "G-single-item-process");
    let both = [(0, w(X, 1)), (1, w(X, 2))];
    let back = [(2, r(X, 1)), (2, r(X, 2)), (2, r(X, 1))];
    assert_sessions(&[&both[..], &back].concat(), Verdict::Invalid);
    // One session sees that 1 was first, and another one that 2 was.
    let disagree = [(2, r(X, 1)), (3, r(X, 2)), (2, r(X, 2)), (3, r(X, 1))];
    assert_sessions(&[&both[..], &disagree].concat(), Verdict::Invalid);
    assert_sessions(&[&both[..], &disagree[..3]].concat(), Verdict::Valid);
}

#[test]
fn a_read_of_the_sessions_own_later_write_does_not_hide_a_read_that_goes_back() {
    let txns = [vec![w(X, 1)], vec![r(X, 1)], vec![r(X, 2)], vec![r(X, 0), w(X, 2)]];
    let history = SmallHistory::sequential(false, txns.map(|mops| (0, mops))).history();
    assert_eq!(check(false, &history, "monotonic-reads").verdict, Verdict::Invalid);
}

#[test]
fn a_session_misses_its_own_write() {
    assert_sessions(&[(0, w(X, 1)), (0, r(X, 0))], Verdict::Invalid);
    assert_sessions(&[(0, w(X, 1)), (1, r(X, 0))], Verdict::Valid);
}

#[test]
fn one_session_reads_against_the_order_of_another() {
    let writes = [(0, w(X, 1)), (0, w(X, 2)), (1, r(X, 2)), (1, r(X, 1))];
    assert_sessions(&writes, Verdict::Invalid);
    let causes = [(0, w(X, 1)), (1, r(X, 1)), (1, w(X, 2)), (2, r(X, 2)), (2, r(X, 1))];
    assert_sessions(&causes, Verdict::Invalid);
}
