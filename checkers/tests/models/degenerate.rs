//! Degenerate histories for every model: no checker panics, vacuous histories are reported as such,
//! and a lone violation is still a violation.

use deposed_checkers::{Analysis, Budget, MODELS, ModelOptions, Verdict, checker};
use deposed_history::{History, read_str};

/// A model, a well-formed operation, and operations that are always a violation.
struct Case {
    model: &'static str,
    call: (&'static str, &'static str),
    violation: &'static [(&'static str, &'static str)],
}

const fn case(
    model: &'static str,
    call: (&'static str, &'static str),
    violation: &'static [(&'static str, &'static str)],
) -> Case {
    Case { model, call, violation }
}

const CASES: &[Case] = &[
    case("register", ("write", "1"), &[("read", "7")]),
    case("cas-register", ("cas", "[1 2]"), &[("read", "7")]),
    case("kv", ("put", r#"["x" "a"]"#), &[("get", r#"["x" "b"]"#)]),
    case("multi-register", ("txn", "[[:w :x 1]]"), &[("txn", "[[:r :x 7]]")]),
    case("mutex", ("acquire", "nil"), &[("release", "nil"), ("release", "nil")]),
    case("lock", ("acquire", "nil"), &[("release", "nil"), ("release", "nil")]),
    case("fifo-queue", ("enqueue", "1"), &[("dequeue", "7")]),
    case("set", ("add", "1"), &[("read", "[7]")]),
    case("counter", ("add", "1"), &[("read", "7")]),
    case("staleness", ("write", "1"), &[]),
    case("set-full", ("add", "1"), &[("read", "[7]")]),
    case("total-queue", ("enqueue", "1"), &[("dequeue", "7")]),
    case("counter-bounds", ("add", "1"), &[("read", "7")]),
    case("unique-ids", ("generate", "1"), &[("generate", "7"), ("generate", "7")]),
    case("lease-expiry", ("read", "nil"), &[]),
    case("list-append", ("txn", "[[:append :x 1]]"), &[("txn", "[[:r :x [7]]]")]),
    case("fenced-lock", ("acquire", r#"["lock" nil]"#), &[]),
    case("rw-register", ("txn", "[[:w :x 1]]"), &[("txn", "[[:r :x 7]]")]),
    case("bank", ("read", "{0 10}"), &[("read", "{0 -1}")]),
    case("bank:overdraft", ("read", "{0 10}"), &[("read", "{0 10}"), ("read", "{0 9}")]),
    case("stream", ("send", "[[:send :p 1]]"), &[("poll", "[[:poll {:p [[0 7]]}]]")]),
    case(
        "long-fork",
        ("txn", "[[:r 0 nil] [:r 1 nil]]"),
        &[("txn", "[[:r 0 1] [:r 1 nil]]"), ("txn", "[[:r 0 nil] [:r 1 1]]")],
    ),
];

const FUNCTIONS: &[&str] = &[
    "read",
    "write",
    "cas",
    "get",
    "put",
    "append",
    "txn",
    "acquire",
    "release",
    "renew",
    "enqueue",
    "dequeue",
    "drain",
    "add",
    "generate",
    "grant",
    "transfer",
    "send",
    "poll",
    "begin",
    "end",
    "frobnicate",
    "\"\"",
];

const VALUES: &[&str] = &[
    "nil",
    "true",
    "0",
    "-1",
    "9223372036854775807",
    "-9223372036854775808",
    "1.5e300",
    "\"\"",
    "\"x\"",
    ":x",
    "[]",
    "[nil]",
    "[[]]",
    "[nil nil]",
    "[1 nil]",
    "[nil 1]",
    "[1 1]",
    "[1 2 3]",
    "[9223372036854775807 9223372036854775807]",
    "[[1 2] [1 2]]",
    "[\"x\" [nil nil]]",
    "[[nil nil nil]]",
    "[[:r]]",
    "[[:r nil nil]]",
    "[[:r nil [nil]]]",
    "[[:r :x [1 1]]]",
    "[[:r :x {}]]",
    "[[:w]]",
    "[[:w nil nil]]",
    "[[:w :x nil]]",
    "[[:append nil nil]]",
    "[[:append :x [1]] [:r :x nil]]",
    "[[:r :x nil] [:r :x 1]]",
    "[[[[[[1]]]]]]",
    "#{}",
    "#{1}",
    "{}",
    "{nil nil}",
    "{0 9223372036854775807, 1 9223372036854775807}",
    "{:from 0, :to 1, :amount -9223372036854775808}",
    "{:token -1, :key nil, :lease \"x\"}",
];

/// Builds a sequential history. An outcome of `None` leaves the operation incomplete.
fn history(calls: &[(&str, &str, Option<&str>)]) -> History {
    let mut text = String::new();
    for (process, (f, value, end)) in calls.iter().enumerate() {
        let f = if f.starts_with('"') { (*f).to_owned() } else { format!(":{f}") };
        for kind in std::iter::once("invoke").chain(*end) {
            text += &format!("{{:process {process}, :type :{kind}, :f {f}, :value {value}}}\n");
        }
    }
    read_str(&text).unwrap_or_else(|error| panic!("{error}: {text}")).history
}

fn analyze(model: &str, history: &History) -> Analysis {
    let checker = checker(model, &ModelOptions::default()).expect("a model");
    checker.check(history, &Budget::unlimited())
}

fn is_vacuous(analysis: &Analysis) -> bool {
    analysis.verdict == Verdict::Unknown
        && analysis.undecided.iter().all(|open| open.reason.starts_with("vacuous: "))
}

/// Returns whether the verdict is consistent with the findings.
fn is_sound(analysis: &Analysis) -> bool {
    (analysis.verdict == Verdict::Invalid) == (analysis.anomaly_count > 0)
        && (analysis.verdict != Verdict::Unknown || !analysis.undecided.is_empty())
}

#[test]
fn every_model_has_its_case() {
    let names = |names: &mut dyn Iterator<Item = &'static str>| names.collect::<Vec<_>>();
    let cases = names(&mut CASES.iter().map(|case| case.model));
    let models = MODELS.iter();
    assert_eq!(cases, names(&mut models.map(|model| model.name)));
}

#[test]
fn a_history_in_which_nothing_succeeded_is_vacuous() {
    let nemesis = |kind| format!("{{:process :nemesis, :type :{kind}, :f :kill, :value nil}}\n");
    let faults = read_str(&[nemesis("info"), nemesis("info")].concat()).unwrap().history;
    for Case { model, call: (f, value), .. } in CASES {
        let one = |end| history(&[(*f, *value, end)]);
        for history in [&History::default(), &faults, &one(None), &one(Some("info"))] {
            let analysis = analyze(model, history);
            assert!(is_vacuous(&analysis), "{model}: {analysis:#?}");
        }
        // Linearizability treats a definite failure as an observation.
        let analysis = analyze(model, &one(Some("fail")));
        let is_answer = matches!(analysis.checker.as_str(), "linearizable" | "staleness");
        assert!(is_vacuous(&analysis) != is_answer, "{model}: {analysis:#?}");
    }
}

#[test]
fn a_lone_violation_is_reported() {
    for Case { model, violation, .. } in CASES.iter().filter(|case| !case.violation.is_empty()) {
        let calls = violation.iter().map(|(f, value)| (*f, *value, Some("ok")));
        let analysis = analyze(model, &history(&calls.collect::<Vec<_>>()));
        assert_eq!(analysis.verdict, Verdict::Invalid, "{model}: {analysis:#?}");
        assert!(analysis.undecided.is_empty(), "{model}: {analysis:#?}");
    }
}

#[test]
fn no_operation_makes_a_checker_panic() {
    for f in FUNCTIONS {
        for value in VALUES {
            for end in [None, Some("ok"), Some("fail"), Some("info")] {
                let malformed = (*f, *value, end);
                let alone = history(&[malformed]);
                let twice = history(&[malformed, malformed]);
                for Case { model, call, .. } in CASES {
                    let call = (call.0, call.1, Some("ok"));
                    let among = history(&[call, malformed, call]);
                    for history in [&alone, &twice, &among] {
                        let analysis = analyze(model, history);
                        assert!(is_sound(&analysis), "{model} {malformed:?}: {analysis:#?}");
                    }
                    // The partial result of an indeterminate drain counts as dequeued.
                    let reports = (*model, *f) == ("total-queue", "drain");
                    if matches!(end, None | Some("info")) && !reports {
                        let analysis = analyze(model, &alone);
                        assert_eq!(analysis.verdict, Verdict::Unknown, "{model} {malformed:?}");
                    }
                }
            }
        }
    }
}
