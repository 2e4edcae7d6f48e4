//! Transactional checkers against small cases with known answers.

#![expect(clippy::unwrap_used, reason = "tests should panic on unexpected errors")]

use deposed_checkers::{
    Analysis, Bank, Budget, Checker, Consistency, ListAppend, LongFork, RwRegister, Verdict,
};
use deposed_history::{History, Position, read_str};

/// Parses one `process type [micro-operations in EDN]` event per line.
fn history(events: &str) -> History {
    let edn: String = events
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(|line| {
            let mut parts = line.splitn(3, ' ');
            let process = parts.next().unwrap();
            let kind = parts.next().unwrap();
            let value = parts.next().unwrap();
            format!("{{:process {process}, :type :{kind}, :f :txn, :value {value}}}\n")
        })
        .collect();
    read_str(&edn).unwrap().history
}

/// Runs the list-append checker.
fn analyze(level: &str, events: &str) -> Analysis {
    let consistency = Consistency::parse(level).unwrap();
    ListAppend { consistency }.check(&history(events), &Budget::unlimited())
}

fn types(analysis: &Analysis) -> Vec<&str> {
    analysis.details["anomaly-types"]
        .as_array()
        .unwrap()
        .iter()
        .map(|t| t.as_str().unwrap())
        .collect()
}

/// Asserts the anomaly types found at a level, and that the verdict matches them.
fn expect(level: &str, events: &str, expected: &[&str]) -> Analysis {
    let analysis = analyze(level, events);
    assert_eq!(types(&analysis), expected, "{:#?}", analysis);
    let level = Consistency::parse(level).unwrap();
    let invalid = expected.iter().any(|name| level.is_ruled_out_by(name));
    assert_eq!(analysis.verdict == Verdict::Invalid, invalid, "{:#?}", analysis);
    assert!(analysis.anomalies.iter().all(|a| level.is_ruled_out_by(a.kind.as_str())));
    analysis
}

#[test]
fn write_skew_rules_out_serializability_but_not_snapshot_isolation() {
    let events = "
        0 invoke [[:r :x nil] [:append :y 1]]
        1 invoke [[:r :y nil] [:append :x 1]]
        0 ok [[:r :x []] [:append :y 1]]
        1 ok [[:r :y nil] [:append :x 1]]";
    let analysis = expect("serializable", events, &["G2-item"]);
    assert_eq!(analysis.anomalies[0].witness, [0, 1].map(Position::new));
    assert_eq!(analysis.anomalies[0].edges.len(), 2);
    let last = analysis.anomalies[0].sentences.last().unwrap();
    assert!(last.starts_with("However T2 < T1, because T2 read key :y without the 1"), "{last}");
    let analysis = expect("snapshot-isolation", events, &["G2-item"]);
    assert_eq!(analysis.verdict, Verdict::Valid);
}

#[test]
fn a_stale_read_rules_out_strict_serializability_only() {
    let events = "
        0 invoke [[:append :x 1]]
        0 ok [[:append :x 1]]
        1 invoke [[:r :x nil]]
        1 ok [[:r :x nil]]";
    expect("strict-serializable", events, &["G-single-item-realtime"]);
    expect("strong-session-serializable", events, &[]);
    expect("serializable", events, &[]);
}

#[test]
fn a_missed_own_write_is_a_process_cycle_at_stronger_levels_too() {
    let events = "
        0 invoke [[:append :x 1]]
        0 ok [[:append :x 1]]
        0 invoke [[:r :x nil]]
        0 ok [[:r :x nil]]";
    for level in ["strict-serializable", "strong-session-serializable"] {
        let analysis = expect(level, events, &["G-single-item-process"]);
        assert_eq!(
            analysis.details["not"],
            serde_json::json!(["strong-session-snapshot-isolation"])
        );
    }
    expect("serializable", events, &[]);
}

#[test]
fn an_aborted_read_is_g1a() {
    let events = "
        0 invoke [[:append :x 1]]
        0 fail [[:append :x 1]]
        1 invoke [[:r :x nil] [:append :x 2]]
        1 ok [[:r :x [1]] [:append :x 2]]
        1 invoke [[:r :x nil]]
        1 ok [[:r :x [1 2]]]";
    expect("read-committed", events, &["G1a", "dirty-update"]);
    expect("read-uncommitted", events, &["G1a", "dirty-update"]);
}

#[test]
fn an_indeterminate_append_counts_once_it_was_seen() {
    // Its own reads are unknown; its other append must have happened with the one that was seen.
    let events = "
        0 invoke [[:append :x 1] [:append :y 1]]
        0 info [[:append :x 1] [:append :y 1]]
        1 invoke [[:r :x nil] [:r :y nil]]
        1 ok [[:r :x [1]] [:r :y nil]]";
    let analysis = expect("serializable", events, &["G-single-item"]);
    let text = analysis.anomalies[0].sentences.join(" ");
    assert!(text.contains("must have happened"), "{text}");
    // Every transaction mentioned has been introduced.
    assert!(!text.contains("the transaction of op"), "{text}");
    let unseen = "
        0 invoke [[:append :x 1] [:append :y 1]]
        0 info [[:append :x 1] [:append :y 1]]
        1 invoke [[:r :x nil] [:r :y nil]]
        1 ok [[:r :x nil] [:r :y nil]]";
    expect("strict-serializable", unseen, &[]);
}

#[test]
fn intermediate_internal_future_duplicate_and_garbage_reads() {
    expect(
        "read-committed",
        "
        0 invoke [[:append :x 1] [:append :x 2]]
        1 invoke [[:r :x nil]]
        1 ok [[:r :x [1]]]
        0 ok [[:append :x 1] [:append :x 2]]",
        &["G-single-item", "G1b"],
    );
    expect(
        "snapshot-isolation",
        "
        0 invoke [[:append :x 1] [:r :x nil]]
        0 ok [[:append :x 1] [:r :x []]]",
        &["missed-own-write"],
    );
    expect(
        "read-committed",
        "
        0 invoke [[:r :x nil] [:append :x 1]]
        0 ok [[:r :x [1]] [:append :x 1]]",
        &["future-read"],
    );
    expect(
        "read-uncommitted",
        "
        0 invoke [[:append :x 1]]
        0 ok [[:append :x 1]]
        0 invoke [[:r :x nil]]
        0 ok [[:r :x [1 1]]]",
        &["duplicate-elements"],
    );
    expect(
        "read-uncommitted",
        "
        0 invoke [[:r :x nil]]
        0 ok [[:r :x [7]]]",
        &["garbage-read"],
    );
}

#[test]
fn divergent_reads_are_an_incompatible_order() {
    expect(
        "read-committed",
        "
        0 invoke [[:append :x 1]]
        1 invoke [[:append :x 2]]
        0 ok [[:append :x 1]]
        1 ok [[:append :x 2]]
        0 invoke [[:r :x nil]]
        1 invoke [[:r :x nil]]
        0 ok [[:r :x [1 2]]]
        1 ok [[:r :x [2 1]]]",
        &["incompatible-order"],
    );
}

#[test]
fn one_transaction_appends_in_its_own_order() {
    expect(
        "read-uncommitted",
        "
        0 invoke [[:append :x 1] [:append :x 2]]
        0 ok [[:append :x 1] [:append :x 2]]
        1 invoke [[:r :x nil]]
        1 ok [[:r :x [2 1]]]",
        &["G1b", "cyclic-versions"],
    );
}

#[test]
fn two_updates_of_one_version_lose_one() {
    let events = "
        0 invoke [[:r :x nil] [:append :x 1]]
        1 invoke [[:r :x nil] [:append :x 2]]
        0 ok [[:r :x nil] [:append :x 1]]
        1 ok [[:r :x nil] [:append :x 2]]";
    let analysis = expect("snapshot-isolation", events, &["G2-item", "lost-update"]);
    assert_eq!(analysis.anomalies.len(), 1);
    let not: Vec<&str> =
        analysis.details["not"].as_array().unwrap().iter().map(|t| t.as_str().unwrap()).collect();
    assert_eq!(not, ["cursor-stability"]);
}

#[test]
fn a_value_written_twice_leaves_its_reads_open() {
    let events = "
        0 invoke [[:append :x 1]]
        0 ok [[:append :x 1]]
        1 invoke [[:append :x 1]]
        1 ok [[:append :x 1]]";
    let analysis = analyze("serializable", events);
    assert_eq!(analysis.verdict, Verdict::Unknown);
    assert!(analysis.undecided[0].reason.contains("write each value once"), "{analysis:?}");
}

#[test]
fn no_transaction_at_all_proves_nothing() {
    let analysis = analyze("serializable", "");
    assert_eq!(analysis.verdict, Verdict::Unknown);
    assert!(analysis.undecided[0].reason.starts_with("vacuous"));
}

mod registers {
    use super::*;

    /// Runs the rw-register checker.
    fn analyze(level: &str, events: &str) -> Analysis {
        let consistency = Consistency::parse(level).unwrap();
        RwRegister { consistency }.check(&history(events), &Budget::unlimited())
    }

    #[test]
    fn an_unwritten_value_is_a_garbage_read() {
        let analysis = analyze(
            "read-uncommitted",
            "
            0 invoke [[:r :x nil]]
            0 ok [[:r :x 3]]",
        );
        assert_eq!(types(&analysis), ["garbage-read"]);
        assert_eq!(analysis.verdict, Verdict::Invalid);
    }

    /// A value written twice does not identify a version.
    #[test]
    fn updates_of_a_repeated_value_are_not_lost_updates() {
        let analysis = analyze(
            "strict-serializable",
            "0 invoke [[:w :x 1]]
            0 ok [[:w :x 1]]
            0 invoke [[:r :x nil] [:w :x 2]]
            0 ok [[:r :x 1] [:w :x 2]]
            0 invoke [[:w :x 1]]
            0 ok [[:w :x 1]]
            0 invoke [[:r :x nil] [:w :x 3]]
            0 ok [[:r :x 1] [:w :x 3]]",
        );
        assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:#?}");
    }

    #[test]
    fn an_unknown_operation_excuses_only_later_anomalies() {
        let stale = "0 invoke [[:w :y 1]]
            0 ok [[:w :y 1]]
            0 invoke [[:r :y nil]]
            0 ok [[:r :y nil]]
            ";
        let deleted = "0 invoke [[:w :x 1]]
            0 ok [[:w :x 1]]
            0 invoke [[:del :x nil]]
            0 ok [[:del :x nil]]
            0 invoke [[:r :x nil]]
            0 ok [[:r :x nil]]";
        let alone = analyze("strict-serializable", deleted);
        assert_eq!(alone.verdict, Verdict::Unknown, "{alone:#?}");
        let reasons: Vec<&str> = alone.undecided.iter().map(|open| &*open.reason).collect();
        assert!(reasons.iter().any(|why| why.contains("may explain")), "{reasons:?}");
        let both = analyze("strict-serializable", &format!("{stale}{deleted}"));
        assert_eq!(both.verdict, Verdict::Invalid, "{both:#?}");
        // The witness is in the order of the explanation.
        assert_eq!(both.anomalies[0].witness, [2, 0].map(Position::new));
    }

    /// An unknown micro-operation may have written the value, and the message suggests another
    /// model.
    #[test]
    fn a_value_that_some_other_operation_may_have_written() {
        let analysis = analyze(
            "strict-serializable",
            "0 invoke [[:append :x 1]]
            0 ok [[:append :x 1]]
            1 invoke [[:r :x nil]]
            1 ok [[:r :x [1]]]",
        );
        assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:#?}");
        let reason = &analysis.undecided[0].reason;
        assert!(reason.contains("try the list-append model"), "{reason}");
        assert!(
            analysis.undecided[1].reason.contains("may explain what was found: garbage-read"),
            "{analysis:#?}"
        );
    }

    #[test]
    fn circular_information_flow_is_g1c() {
        let analysis = analyze(
            "read-committed",
            "
            0 invoke [[:w :x 1] [:r :y nil]]
            1 invoke [[:w :y 1] [:r :x nil]]
            0 ok [[:w :x 1] [:r :y 1]]
            1 ok [[:w :y 1] [:r :x 1]]",
        );
        assert_eq!(types(&analysis), ["G1c"]);
        assert_eq!(analysis.anomalies[0].witness, [0, 1].map(Position::new));
    }

    /// No cycle is certain, but real time leaves no order in which the read is current.
    #[test]
    fn readers_that_need_different_orders_of_writes() {
        let events = "
            0 invoke [[:w :x 1]]
            0 ok [[:w :x 1]]
            1 invoke [[:w :x 2]]
            1 ok [[:w :x 2]]
            2 invoke [[:r :x nil]]
            2 ok [[:r :x 1]]";
        let analysis = analyze("strict-serializable", events);
        assert_eq!(types(&analysis), ["PL-SS-cycle-exists"]);
        let anomaly = &analysis.anomalies[0];
        assert_eq!(anomaly.witness, [0, 2, 4].map(Position::new));
        assert!(
            anomaly.sentences.iter().any(|s| s.contains("T1 < T3, because T3 read 1 from key :x"))
        );
        assert!(anomaly.sentences.last().unwrap().contains("all were tried"));
        assert_eq!(analyze("serializable", events).verdict, Verdict::Valid);
    }

    #[test]
    fn failed_writes_do_not_create_version_cycles() {
        // Linearizable key by key, with failed transactions in between.
        let analysis = analyze(
            "strict-serializable",
            "
            0 invoke [[:w :x 1] [:w :x 2]]
            0 ok [[:w :x 1] [:w :x 2]]
            1 invoke [[:r :x nil] [:w :x 3]]
            2 invoke [[:w :x 4]]
            2 fail [[:w :x 4]]
            1 ok [[:r :x 2] [:w :x 3]]
            0 invoke [[:r :x nil]]
            0 ok [[:r :x 3]]",
        );
        assert_eq!(analysis.verdict, Verdict::Valid, "{analysis:#?}");
    }
}

#[test]
fn a_bank_keeps_its_total() {
    let reads = |second: &str| {
        let edn = format!(
            "{{:process 0, :type :invoke, :f :read, :value nil}}
             {{:process 0, :type :ok, :f :read, :value {{0 90, 1 10}}}}
             {{:process 0, :type :invoke, :f :read, :value nil}}
             {{:process 0, :type :ok, :f :read, :value {second}}}"
        );
        let history = read_str(&edn).unwrap().history;
        let analysis = Bank::default().check(&history, &Budget::unlimited());
        analysis.anomalies.first().map(|anomaly| {
            (anomaly.kind.to_string(), Vec::from_iter(anomaly.witness.iter().map(|at| at.index())))
        })
    };
    assert_eq!(reads("{0 10, 1 90}"), None);
    assert_eq!(reads("{0 10, 1 80}"), Some(("wrong-total".into(), vec![0, 2])));
    assert_eq!(reads("{0 -10, 1 110}"), Some(("negative-value".into(), vec![2])));
    assert_eq!(reads("{0 nil, 1 100}"), Some(("nil-balance".into(), vec![2])));
    assert_eq!(reads("{0 10, 2 90}"), Some(("unexpected-key".into(), vec![0, 2])));
    assert_eq!(reads("7"), Some(("not-balances".into(), vec![2])));
}

#[test]
fn two_reads_fork_if_each_saw_what_the_other_missed() {
    let analyze = |last: &str| {
        let events = format!(
            "0 invoke [[:w 0 1]]
             1 invoke [[:w 1 1]]
             2 invoke [[:r 0 nil] [:r 1 nil]]
             3 invoke [[:r 1 nil] [:r 0 nil]]
             0 ok [[:w 0 1]]
             1 ok [[:w 1 1]]
             2 ok [[:r 0 1] [:r 1 nil]]
             3 ok {last}"
        );
        LongFork.check(&history(&events), &Budget::unlimited())
    };
    let forked = analyze("[[:r 1 1] [:r 0 nil]]");
    assert_eq!(forked.verdict, Verdict::Invalid);
    assert_eq!(forked.anomalies[0].witness, [0, 1, 2, 3].map(Position::new));
    assert_eq!(analyze("[[:r 1 1] [:r 0 1]]").verdict, Verdict::Valid);
    assert_eq!(analyze("[[:r 1 nil] [:r 0 nil]]").verdict, Verdict::Valid);
}
