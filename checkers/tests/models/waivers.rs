//! Tests of the checks that remain when durability or fresh reads are waived.

use deposed_checkers::{Budget, Checker, Guarantees, ModelOptions, Registers, Verdict, checker};
use deposed_history::{History, ReadOptions, read};

/// Builds a history of sequential operations, each as its function, its argument and its result.
fn history(keyed: bool, operations: &[(&str, &str, &str)]) -> History {
    let mut text = String::new();
    for (process, (f, argument, result)) in operations.iter().enumerate() {
        text += &format!("{{:process {process} :type :invoke :f :{f} :value {argument}}}\n");
        text += &format!("{{:process {process} :type :ok :f :{f} :value {result}}}\n");
    }
    read(text.as_bytes(), &ReadOptions { keyed, ..ReadOptions::default() })
        .expect("the history is well formed")
        .history
}

fn without_fresh_reads(model: &str, history: &History) -> Verdict {
    let waived = Guarantees { linearizable_reads: false, ..Guarantees::default() }.waived_always();
    let checker = checker(model, &ModelOptions::default()).expect("the model exists");
    checker.check_without(&waived, history, &Budget::unlimited()).verdict
}

#[test]
fn transactions_lose_only_their_order_in_real_time() {
    let append = ("txn", "[[:append :x 1]]", "[[:append :x 1]]");
    let stale = [
        append,
        ("txn", "[[:r :x nil]]", "[[:r :x []]]"),
        ("txn", "[[:r :x nil]]", "[[:r :x [1]]]"),
    ];
    assert_eq!(without_fresh_reads("list-append", &history(false, &stale)), Verdict::Valid);
    let skew = [
        ("txn", "[[:r :x nil] [:append :y 1]]", "[[:r :x []] [:append :y 1]]"),
        ("txn", "[[:r :y nil] [:append :x 1]]", "[[:r :y []] [:append :x 1]]"),
        ("txn", "[[:r :x nil] [:r :y nil]]", "[[:r :x [1]] [:r :y [1]]]"),
    ];
    assert_eq!(without_fresh_reads("list-append", &history(false, &skew)), Verdict::Invalid);
}

#[test]
fn a_model_still_checks_its_writes_and_does_not_accept_any_read() {
    for (last, expected) in [
        (("read", "nil", "2"), Verdict::Valid),
        (("read", "nil", "1"), Verdict::Unknown),
        (("read", "nil", "9"), Verdict::Invalid),
        (("cas", "[1 3]", "[1 3]"), Verdict::Invalid),
    ] {
        let history = history(false, &[("write", "1", "1"), ("cas", "[1 2]", "[1 2]"), last]);
        assert_eq!(without_fresh_reads("cas-register", &history), expected, "{last:?}");
    }
}

#[test]
fn a_waived_loss_hides_no_made_up_value() {
    let settings = Guarantees { durability: false, ..Guarantees::default() };
    let waived = settings.waived_under(deposed_history::disturbance::Disk::LosesUnsynced.into());
    for (last, expected) in [("[:k nil]", Verdict::Valid), ("[:k 9]", Verdict::Invalid)] {
        let operations = [
            ("write", "[:k 1]", "[:k 1]"),
            ("read", "[:k nil]", "[:k nil]"),
            ("read", "[:k nil]", last),
        ];
        let analysis =
            Registers.check_without(&waived, &history(true, &operations), &Budget::unlimited());
        assert_eq!(analysis.verdict, expected, "{last}");
    }
}
