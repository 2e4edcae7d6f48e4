//! One history for each rule, beside the nearest one that keeps it.

mod commits;
mod oracle;

use deposed_history::{History, read_str};

use super::verify::verify;
use super::violation::{Beyond, Committed, Record, Sighting, Violation};
use super::{Stream, late_commits};
use crate::{Analysis, Budget, Checker, Consistency, Verdict};

/// Builds consecutive operations from lines of `PROCESS F OUTCOME REQUEST => REPLY`. An outcome of `(` only
/// invokes, and a line `PROCESS F ) REPLY` completes.
fn history(script: &str) -> History {
    let mut text = String::new();
    for line in script.split(';').map(str::trim).filter(|line| !line.is_empty()) {
        let [process, f, outcome, values] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let (request, reply) = values.split_once(" => ").unwrap_or((values, values));
        let event =
            |kind, value| format!("{{:process {process} :type :{kind} :f :{f} :value {value}}}\n");
        match outcome {
            "(" => text += &event("invoke", request),
            ")" => text += &event("ok", reply),
            _ => text += &(event("invoke", request) + &event(outcome, reply)),
        }
    }
    read_str(&text).unwrap().history
}

fn kinds(analysis: &Analysis) -> String {
    let is_refuted = analysis.undecided.iter().any(|part| part.reason.contains("verification"));
    assert!(!is_refuted, "{analysis:#?}");
    match analysis.verdict {
        Verdict::Invalid => {
            Vec::from_iter(analysis.figures.violations.keys().map(|kind| kind.as_str())).join(" ")
        }
        verdict => verdict.to_string(),
    }
}

fn assert_all(level: Consistency, start: &str, cases: &[(&str, &str)]) {
    for (script, expected) in cases {
        let history = history(&format!("{start}; {script}"));
        let analysis = Stream { consistency: level }.check(&history, &Budget::unlimited());
        assert_eq!(kinds(&analysis), *expected, "{script}\n{analysis:#?}");
    }
}

/// The values 7, 8 and 9 at the offsets 0, 2 and 4.
const THREE_SENDS: &str = "0 send ok [[:send :p 7]] => [[:send :p [0 7]]];
    0 send ok [[:send :p 8]] => [[:send :p [2 8]]]; 0 send ok [[:send :p 9]] => [[:send :p [4 9]]]";
const FULL_READ: &str = "9 read ok [:p nil] => [:p {:values [[0 7] [2 8] [4 9]]}]";

#[test]
fn a_partition_keeps_each_record_once_and_at_its_offset() {
    let cases = [
        (FULL_READ, "valid"),
        ("9 read ok [:p nil] => [:p {:values [[0 7] [2 8]]}]", "unknown"),
        ("9 read ok [:p nil] => [:p {:values [[0 7] [4 9]]}]", "lost-element"),
        ("9 read ok [:p nil] => [:p {:values [[0 7] [2 8] [4 9] [5 9]]}]", "duplicate-apply"),
        ("9 read ok [:p nil] => [:p {:values [[0 7] [2 8] [4 9] [5 1]]}]", "unexpected-element"),
        (
            "1 send ok [[:send :p 1]] => [[:send :p [3 1]]];
             9 read ok [:p nil] => [:p {:values [[0 7] [2 8] [3 1]]}]",
            "lost-element",
        ),
        (
            "1 send ok [[:send :p 1]] => [[:send :p [4 1]]];
             9 read ok [:p nil] => [:p {:values [[0 7] [2 8] [4 1]]}]",
            "inconsistent-offsets lost-element",
        ),
        (
            "1 send ok [[:send :p 1]] => [[:send :p [3 1]]];
             9 read ok [:p nil] => [:p {:values [[0 7] [2 8] [3 1] [4 9]]}]",
            "reordered-log",
        ),
        ("1 poll ok [[:poll]] => [[:poll {:p [[0 7] [4 9]]}]]", "lost-element"),
        ("1 poll ok [[:poll]] => [[:poll {:p [[4 9]]}]]", "unknown"),
        (
            "9 read ok [:p nil] => [:p []]; 1 poll ok [[:poll]] => [[:poll {:p [[0 7] [4 9]]}]]",
            "lost-element",
        ),
        (
            "1 send info [[:send :p 1]]; 2 poll ok [[:poll]] => [[:poll {:p [[4 1]]}]]",
            "inconsistent-offsets lost-element",
        ),
        ("1 send ok [[:send :p 7]] => [[:send :p [5 7]]]", "unknown"),
    ];
    assert_all(Consistency::ReadCommitted, THREE_SENDS, &cases);
}

#[test]
fn a_consumer_goes_on_where_it_was_unless_it_is_moved() {
    let start =
        format!("{THREE_SENDS}; {FULL_READ}; 1 poll ok [[:poll]] => [[:poll {{:p [[0 7]]}}]]");
    let cases = [
        ("1 poll ok [[:poll]] => [[:poll {:p [[2 8]]}]]", "valid"),
        ("1 poll ok [[:poll]] => [[:poll {:p [[4 9]]}]]", "poll-skip"),
        ("1 poll ok [[:poll]] => [[:poll {:p [[0 7]]}]]", "nonmonotonic-poll"),
        ("1 assign ok [:p :q]; 1 poll ok [[:poll]] => [[:poll {:p [[4 9]]}]]", "poll-skip"),
        (
            "1 assign ok [:q]; 1 assign ok [:p]; 1 poll ok [[:poll]] => [[:poll {:p [[4 9]]}]]",
            "valid",
        ),
        ("1 txn info [[:poll]] => [[:poll {:p [[4 9]]}]]", "poll-skip"),
        ("2 txn fail [[:poll]] => [[:poll {:p [[5 9]]}]]", "duplicate-apply"),
        (
            "1 txn fail [[:poll]] => [[:poll {:p [[2 8]]}]]; 1 txn ok [[:poll]] => [[:poll {:p [[2 8]]}]]",
            "valid",
        ),
        (
            "1 txn fail [[:poll]] => [[:poll {:p [[2 8]]}]]; 1 txn ok [[:poll]] => [[:poll {:p [[4 9]]}]]",
            "poll-skip",
        ),
        ("1 poll fail [[:poll]]; 1 poll ok [[:poll]] => [[:poll {:p [[0 7]]}]]", "valid"),
        (
            "1 subscribe ok [:p]; 1 poll ok [[:poll]] => [[:poll {:p [[2 8]]}]];
             1 poll ok [[:poll]] => [[:poll {:p [[0 7]]}]]",
            "valid",
        ),
        ("1 subscribe ok [:p]; 1 poll ok [[:poll]] => [[:poll {:p [[0 7] [4 9]]}]]", "poll-skip"),
        ("1 poll ok [[:poll]] => [[:poll {:p [[0 7]]} [:p]]]", "valid"),
        ("1 poll fail [[:poll :s]]; 1 poll ok [[:poll]] => [[:poll {:p [[4 9]]}]]", "poll-skip"),
        ("2 poll ok [[:poll]] => [[:poll {:p [[2 8]]} [:p]]]", "poll-skip"),
        (
            "1 commit info [[:commit :p [0 0]]]; 2 poll ok [[:poll]] => [[:poll {:p [[2 8]]} [:p]]]",
            "valid",
        ),
        (
            "1 txn fail [[:commit :p [0 0]]]; 2 poll ok [[:poll]] => [[:poll {:p [[2 8]]} [:p]]]",
            "poll-skip",
        ),
        (
            "2 poll ok [[:poll]] => [[:poll {} [:p]]]; 2 poll ok [[:poll]] => [[:poll {:p [[4 9]]} []]]",
            "poll-skip",
        ),
    ];
    assert_all(Consistency::ReadCommitted, &start, &cases);
}

#[test]
fn a_transaction_is_seen_whole_and_only_once_it_commits() {
    let start = format!("{THREE_SENDS}; {FULL_READ}");
    let seen = "2 poll ok [[:poll]] => [[:poll {:q [[0 1]]}]]";
    let torn = format!(
        "1 txn info [[:send :q 1] [:send :r 2]]; {seen}; 3 send ok [[:send :r 3]] => [[:send :r [1 3]]];
         9 read ok [:r nil] => [:r {{:values [[1 3]]}}]"
    );
    let open = "1 begin ok [:x [[:send :q 1]]] => [:x [[:send :q [0 1]]]]";
    let cases = [
        (&*format!("1 txn fail [[:send :q 1]]; {seen}"), "G1a"),
        (&*format!("{open}; {seen}"), "G1a"),
        (&*format!("{open}; {seen}; 1 end ok nil"), "uncommitted-read"),
        ("1 txn ok [[:send :q 1] [:poll]] => [[:send :q [0 1]] [:poll {:q [[0 1]]}]]", "uncommitted-read"),
        (&*torn, "torn-transaction"),
        (
            "1 txn ( [[:send :q 1] [:poll]]; 2 txn ( [[:send :r 2] [:poll]];
             1 txn ) [[:send :q [0 1]] [:poll {:r [[0 2]]}]]; 2 txn ) [[:send :r [0 2]] [:poll {:q [[0 1]]}]]",
            "G1c",
        ),
    ];
    assert_all(Consistency::ReadCommitted, &start, &cases);
    assert_all(Consistency::ReadUncommitted, &start, &cases.map(|(script, _)| (script, "valid")));
    assert_all(
        Consistency::ReadCommitted,
        &start,
        &[(&format!("{open}; 1 end ok nil; {seen}"), "valid")],
    );
}

#[test]
fn a_transaction_whose_end_is_unanswered_may_have_aborted_but_not_in_part() {
    let begin = "1 begin ok [:x [[:send :q 1] [:send :r 2]]] => [:x [[:send :q [0 1]] [:send :r [0 2]]]]; 1 end info nil";
    let later = "3 send ok [[:send :r 3]] => [[:send :r [1 3]]]; 9 read ok [:r nil] => [:r {:values [[1 3]]}]";
    let torn = format!("2 poll ok [[:poll]] => [[:poll {{:q [[0 1]]}}]]; {later}");
    assert_all(Consistency::ReadCommitted, begin, &[(later, "valid"), (&torn, "torn-transaction")]);
}

#[test]
fn a_read_shows_a_torn_transaction_by_its_offsets_or_the_order_of_its_steps() {
    let txn = "1 txn info [[:send :p 1] [:send :p 2]]";
    let told = format!("{txn} => [[:send :p [0 1]] [:send :p [1 2]]]");
    let read = |got| {
        format!(
            "2 send ok [[:send :p 3]] => [[:send :p [2 3]]]; 9 read ok [:p nil] => [:p [{got} [2 3]]]"
        )
    };
    let (first, second, torn) = (read("[0 1]"), read("[1 2]"), "torn-transaction");
    assert_all(Consistency::ReadCommitted, txn, &[(&first, "unknown"), (&second, torn)]);
    assert_all(Consistency::ReadCommitted, &told, &[(&first, torn), (&read(""), "valid")]);
}

#[test]
fn polls_alone_show_a_torn_transaction_if_it_was_told_its_offsets() {
    let start = "0 send ok [[:send :r 7]] => [[:send :r [0 7]]]";
    let script = |told, next, seen| {
        format!(
            "1 txn info [[:send :q 1] [:send :r 2]] => [[:send :q 1] [:send :r {told}]];
             0 send ok [[:send :r 8]] => [[:send :r [{next} 8]]];
             2 poll ok [[:poll]] => [[:poll {{:q [{seen}] :r [[0 7] [{next} 8]]}}]]"
        )
    };
    let cases = [
        (&*script("[1 2]", 2, "[0 1]"), "torn-transaction"),
        (&*script("[1 2]", 1, "[0 1]"), "inconsistent-offsets torn-transaction"),
        (&*script("[1 2]", 1, ""), "valid"),
        (&*script("2", 2, "[0 1]"), "unknown"),
    ];
    assert_all(Consistency::ReadCommitted, start, &cases);
}

#[test]
fn a_committed_offset_survives_unless_a_lower_commit_may_have_landed_later() {
    let (high, low) = ("1 commit ok [[:commit :p [0 2]]]", "[[:commit :p [0 0]]]");
    let long = "[[:commit :p [0 4]]]";
    for (commits, expected) in [
        (high.to_owned(), "lost-offset"),
        (format!("3 commit ok {low}; {high}"), "lost-offset"),
        (format!("{high}; 3 txn fail {low}"), "lost-offset"),
        (format!("{high}; 3 commit ok {low}"), "valid"),
        (format!("3 commit fail {low}; {high}"), "lost-offset"),
        (format!("3 commit info {low}; {high}"), "valid"),
        (format!("3 commit ( {low}; {high}; 3 commit ) {low}"), "valid"),
        (format!("4 commit ( {long}; 3 commit ok {low}; {high}; 4 commit ) {long}"), "lost-offset"),
        (high.replace("ok", "info"), "valid"),
        // The successor may have had the partition since its last poll.
        (format!("2 poll ok [[:poll :s]] => [[:poll {{}} []]]; {high}"), "valid"),
        (format!("2 poll fail [[:poll :s]]; {high}"), "valid"),
    ] {
        let start = format!("{THREE_SENDS}; {FULL_READ}; {commits}");
        let takeover = "2 poll ok [[:poll :s]] => [[:poll {:p [[2 8]]} [:p]]]";
        assert_all(Consistency::ReadCommitted, &start, &[(takeover, expected)]);
    }
}

#[test]
fn writes_may_interleave_only_at_a_weak_level() {
    let script = "1 txn ( [[:send :p 1] [:send :p 2]]; 2 send ok [[:send :p 3]] => [[:send :p [1 3]]];
        1 txn ) [[:send :p [0 1]] [:send :p [2 2]]]; 9 read ok [:p nil] => [:p {:values [[0 1] [1 3] [2 2]]}]";
    assert_all(Consistency::ReadCommitted, script, &[("", "valid")]);
    assert_all(Consistency::Serializable, script, &[("", "G0")]);
}

#[test]
fn a_replaced_producer_or_consumer_must_not_commit() {
    let start = format!("{THREE_SENDS}; {FULL_READ}");
    let takes_over = "poll ok [[:poll]] => [[:poll {:p [[0 7]]} [:p]]]";
    let commits = "txn ok [[:commit :p [0 0]]]";
    let late = "1 begin ok [:x [[:send :q 1]]] => [:x [[:send :q [0 1]]]]; 2 begin ok [:x []]; 1 end info nil";
    let unanswered = format!(
        "1 {takes_over}; 1 txn info [[:send :q 1] [:commit :p [0 0]]]; 2 {takes_over}; 2 {commits}"
    );
    let seen = "3 poll ok [[:poll]] => [[:poll {:q [[0 1]]}]]";
    let seen_cases = [
        (&*format!("{late}; {seen}"), "zombie-commit"),
        (&*format!("{unanswered}; {seen}"), "consumed-twice"),
    ];
    assert_all(Consistency::ReadCommitted, &start, &seen_cases);
    assert_all(
        Consistency::ReadUncommitted,
        &start,
        &seen_cases.map(|(script, _)| (script, "valid")),
    );
    assert_all(Consistency::ReadCommitted, &start, &[(late, "valid"), (&unanswered, "valid")]);

    let cases = [
        ("1 begin ok [:x []]; 2 begin ok [:x []]; 1 end ok nil", "zombie-commit"),
        ("1 begin ok [:x []]; 2 begin ok [:x []]; 1 end fail nil", "valid"),
        ("1 begin ok [:x []]; 2 begin ok [:y []]; 1 end ok nil", "valid"),
        ("1 begin ok [:x []]; 2 begin ( [:x []]; 1 end ok nil; 2 begin ) [:x []]", "valid"),
        (&*format!("1 {takes_over}; 2 {takes_over}; 2 {commits}; 1 {commits}"), "zombie-commit"),
        (
            &*format!("1 {takes_over}; 1 {commits}; 2 {takes_over}; 2 {commits}"),
            "consumed-twice lost-offset",
        ),
        (
            &*format!(
                "1 {takes_over}; 2 {takes_over}; 2 {commits}; 1 commit ok [[:commit :p [0 0]]]"
            ),
            "valid",
        ),
    ];
    assert_all(Consistency::ReadCommitted, &start, &cases);
    let late = cases.map(|(script, _)| late_commits(&history(script)).len());
    assert_eq!(late[..4], [1, 1, 0, 0]);
}

#[test]
fn the_histories_of_jepsen_and_maelstrom_are_read() {
    let text = r#"
        {:index 0, :time 1, :type :invoke, :process 0, :f :assign, :value ["5"], :seek-to-beginning? true}
        {:index 1, :time 2, :type :ok, :process 0, :f :assign, :value ["5"], :seek-to-beginning? true}
        {:index 2, :time 3, :type :invoke, :process 1, :f :send, :value ([:send 5 140])}
        {:index 3, :time 4, :type :ok, :process 1, :f :send, :value ([:send 5 [nil 140]])}
        {:index 4, :time 5, :type :invoke, :process 1, :f :crash}
        {:index 5, :time 6, :type :info, :process 1, :f :crash}
        {:index 6, :time 7, :type :invoke, :process 0, :f :poll, :value [[:poll]], :poll-ms 1000}
        {:index 7, :time 8, :type :ok, :process 0, :f :poll, :value [[:poll {"5" [[272 140]]}]], :rebalance-log []}"#;
    let analysis = Stream::default().check(&read_str(text).unwrap().history, &Budget::unlimited());
    assert_eq!(kinds(&analysis), "valid");
}

#[test]
fn the_verifier_refuses_violations_in_a_correct_history() {
    let history = history(&format!("{THREE_SENDS}; {FULL_READ}"));
    let call = |index: usize| history.calls()[index].invocation();
    let partition = history.op(call(3)).value().as_pair().unwrap().0;
    let [first, second, third] = [(0, 7), (2, 8), (4, 9)].map(|(offset, value)| {
        let record = Record { partition, value: deposed_history::ValueRef::Int(value) };
        Sighting { call: call(3), record, offset }
    });
    let lost =
        |beyond| Violation::Lost { writer: call(1), reader: None, record: second.record, beyond };
    let committed = |index| Committed { writer: call(index), reader: None };
    for violation in [
        Violation::Unwritten(first),
        Violation::Aborted { writer: call(0), delivery: first },
        Violation::Uncommitted { writer: call(0), delivery: first },
        Violation::Duplicated([first, Sighting { offset: 1, ..first }]),
        Violation::Conflicting([first, Sighting { offset: 0, ..second }]),
        Violation::Reordered { first: second, second: first, evidence: call(1), is_one_txn: false },
        lost(Beyond::ByOffset(third)),
        lost(Beyond::ByTime { later: third, evidence: call(1) }),
        lost(Beyond::ByStep(third)),
        lost(Beyond::InItsPlace(second)),
        Violation::PassedOver {
            acknowledged: Sighting { call: call(1), ..second },
            before: first,
            after: third,
            evidence: None,
        },
        Violation::LostOffset { commit: call(0), after: first },
        Violation::Skipped { before: Some(first), after: third, missed: second },
        Violation::Skipped { before: None, after: second, missed: first },
        Violation::WentBack { before: second, after: first },
        Violation::ReplacedProducer { begin: committed(0), successor: call(1), end: call(2) },
        Violation::ConsumedTwice {
            txns: [committed(0), committed(1)],
            partition,
            offset: 0,
            is_replaced: false,
        },
        Violation::Cycle(Vec::new()),
    ] {
        assert!(!verify(&history, &violation), "{violation:?}");
    }
}
