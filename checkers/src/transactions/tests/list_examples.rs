//! List histories that depend on rules which random histories rarely exercise.

use super::check;
use super::every_level::OracleVerdicts;
use super::oracle::{Mop, SmallHistory};
use super::register_examples::{X, Y, r, w};
use crate::Verdict;

/// Asserts that one level holds and another does not, and compares all levels with the oracles.
fn assert_separates(txns: &[&[Mop]], holds: &str, violated: &str) {
    let small = SmallHistory::sequential(true, (0..).zip(txns.iter().map(|mops| mops.to_vec())));
    let verdicts = [holds, violated].map(|name| check(true, &small.history(), name).verdict);
    assert_eq!(verdicts, [Verdict::Valid, Verdict::Invalid]);
    let mismatch = OracleVerdicts::of(&small).contradiction(&small);
    assert!(mismatch.is_none(), "{mismatch:#?}");
}

#[test]
fn two_nonadjacent_anti_dependencies_violate_snapshot_isolation() {
    let txns: &[&[Mop]] = &[&[w(X, 1)], &[w(Y, 1)], &[r(X, 1), r(Y, 0)], &[r(Y, 1), r(X, 0)]];
    assert_separates(txns, "read-committed", "snapshot-isolation");
}

#[test]
fn unobserved_appends_to_one_key_still_conflict() {
    let txns: &[&[Mop]] = &[&[r(X, 0), w(Y, 1), w(2, 1)], &[r(Y, 0), w(X, 1), w(2, 2)]];
    assert_separates(txns, "read-committed", "snapshot-isolation");
}

#[test]
fn a_read_misses_every_later_version_and_not_only_the_next() {
    let both = Mop { read: vec![1, 2], ..r(X, 0) };
    let txns: &[&[Mop]] = &[&[w(X, 1)], &[w(X, 2)], &[both, w(Y, 1)], &[r(Y, 1), r(X, 0)]];
    assert_separates(txns, "read-committed", "snapshot-isolation");
}

/// The verdict on events given as process, type and micro-operations.
fn verdict(events: &[(u32, &str, &str)], level: &str) -> Verdict {
    let line = |(process, kind, mops): &(u32, &str, &str)| {
        format!("{{:process {process}, :type :{kind}, :f :txn, :value {mops}}}\n")
    };
    let text: String = events.iter().map(line).collect();
    let history = deposed_history::read_str(&text).expect("a history").history;
    check(true, &history, level).verdict
}

#[test]
fn dirty_reads_of_retried_appends_are_ambiguous() {
    let twice = [
        (0, "invoke", "[[:append x 1]]"),
        (1, "invoke", "[[:append x 1]]"),
        (1, "ok", "[[:append x 1]]"),
        (2, "invoke", "[[:r x nil]]"),
        (2, "ok", "[[:r x [1 1]]]"),
        (0, "fail", "[[:append x 1]]"),
    ];
    let undone = [
        (0, "invoke", "[[:append x 1]]"),
        (1, "invoke", "[[:append x 2] [:append y 2]]"),
        (2, "invoke", "[[:r x nil] [:r y nil]]"),
        (1, "ok", "[[:append x 2] [:append y 2]]"),
        (0, "fail", "[[:append x 1]]"),
        (0, "invoke", "[[:append x 1] [:append y 1]]"),
        (0, "ok", "[[:append x 1] [:append y 1]]"),
        (2, "ok", "[[:r x [1 2]] [:r y [2 1]]]"),
    ];
    let garbage = [(3, "invoke", "[[:r z nil]]"), (3, "ok", "[[:r z [7]]]")];
    for events in [&twice[..], &undone] {
        assert_eq!(verdict(events, "read-uncommitted"), Verdict::Unknown);
        assert_eq!(verdict(events, "read-committed"), Verdict::Invalid);
        let also_wrong = [events, &garbage].concat();
        assert_eq!(verdict(&also_wrong, "read-uncommitted"), Verdict::Invalid);
    }
}
