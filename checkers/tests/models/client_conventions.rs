//! Verdicts on histories that follow the varied conventions of real clients.

use deposed_checkers::{Budget, ModelOptions, Verdict, checker};
use deposed_history::{ReadOptions, read};

fn verdict(model: &str, events: &str) -> Verdict {
    let checker = checker(model, &ModelOptions::default()).expect("a model");
    let loaded = read(events.as_bytes(), &ReadOptions::default()).expect("a history");
    checker.check(&loaded.history, &Budget::unlimited()).verdict
}

/// An `info` event may carry its reason in place of its value.
#[test]
fn an_info_value_may_be_a_reason() {
    for (model, first, then) in [
        ("register", ":write :value 3", ":read :value 3"),
        ("cas-register", ":write :value 3", ":read :value 3"),
        ("fifo-queue", ":enqueue :value 3", ":dequeue :value 3"),
        ("set", ":add :value 3", ":read :value [3]"),
        ("counter", ":add :value 3", ":read :value 3"),
        ("kv", ":put :value [:k \"3\"]", ":get :value [:k \"3\"]"),
    ] {
        let f = first.split(' ').next().expect("a function");
        let asked = then.split(' ').next().expect("a function");
        let nothing = if model == "kv" { "[:k nil]" } else { "nil" };
        let events = |reason: &str| {
            format!(
                "{{:process 0 :type :invoke :f {first}}}
                 {{:process 0 :type :info :f {f} :value {reason}}}
                 {{:process 1 :type :invoke :f {asked} :value {nothing}}}
                 {{:process 1 :type :ok :f {then}}}"
            )
        };
        let reason = if model == "kv" { "[:k :timed-out]" } else { ":timed-out" };
        assert_eq!(verdict(model, &events(reason)), Verdict::Valid, "{model}");
        assert_eq!(verdict(model, &events("nil")), Verdict::Valid, "{model}");
    }
}

#[test]
fn zero_has_no_sign() {
    let events = "
        {:process 0 :type :invoke :f :write :value -0.0}
        {:process 0 :type :ok :f :write :value -0.0}
        {:process 0 :type :invoke :f :read}
        {:process 0 :type :ok :f :read :value 0.0}";
    for model in ["register", "cas-register"] {
        assert_eq!(verdict(model, events), Verdict::Valid, "{model}");
    }
}

/// A name used before any reply returned it may belong to an indeterminate operation.
#[test]
fn a_client_name_may_be_revealed_later() {
    let events = r#"
        {:process 0 :type :invoke :f :acquire}
        {:process 0 :type :info :f :acquire}
        {:process 1 :type :invoke :f :release :value "s"}
        {:process 1 :type :ok :f :release :value "s"}
        {:process 1 :type :invoke :f :acquire}
        {:process 1 :type :ok :f :acquire :value "s"}"#;
    assert_eq!(verdict("lock", events), Verdict::Valid);
    let told_before = r#"
        {:process 1 :type :invoke :f :acquire}
        {:process 1 :type :ok :f :acquire :value "s"}
        {:process 1 :type :invoke :f :release :value "s"}
        {:process 1 :type :ok :f :release :value "s"}
        {:process 0 :type :invoke :f :acquire}
        {:process 0 :type :info :f :acquire}
        {:process 2 :type :invoke :f :release :value "s"}
        {:process 2 :type :ok :f :release :value "s"}"#;
    assert_eq!(verdict("lock", told_before), Verdict::Invalid);
}

/// A successful transaction that omits its read results is not evidence.
#[test]
fn transactions_may_omit_read_results() {
    for (model, write) in [("list-append", ":append"), ("rw-register", ":w")] {
        let events = format!(
            "{{:process 0 :type :invoke :f :txn :value [[{write} :x 1] [:r :x nil]]}}
             {{:process 0 :type :ok :f :txn}}"
        );
        assert_eq!(verdict(model, &events), Verdict::Unknown, "{model}");
        let writes = events.replace("[:r :x nil]", "");
        assert_eq!(verdict(model, &writes), Verdict::Valid, "{model}");
    }
}

/// Leases cannot be checked without timestamps.
#[test]
fn leases_without_times() {
    let overlap = "
        {:process 1 :type :invoke :f :acquire :value [\"r\" nil]}
        {:process 1 :type :ok :f :acquire :value [\"r\" {:token 1 :lease_ms 3}]}
        {:process 2 :type :invoke :f :acquire :value [\"r\" nil]}
        {:process 2 :type :ok :f :acquire :value [\"r\" {:token 2 :lease_ms 3}]}";
    assert_eq!(verdict("fenced-lock", overlap), Verdict::Unknown);
    let locks = overlap.replace(" :lease_ms 3", "");
    assert_eq!(verdict("fenced-lock", &locks), Verdict::Invalid);
    let timed = overlap.replace("{:process", "{:time 5 :process");
    assert_eq!(verdict("fenced-lock", &timed), Verdict::Invalid);
    let gone = "
        {:process 1 :type :invoke :f :put-leased :value [\"k\" {:lease_ms 1000}]}
        {:process 1 :type :ok :f :put-leased :value [\"k\" {:lease_ms 1000}]}
        {:process 2 :type :invoke :f :read :value [\"k\" nil]}
        {:process 2 :type :ok :f :read :value [\"k\" nil]}";
    assert_eq!(verdict("lease-expiry", gone), Verdict::Unknown);
}

/// Unknown operations and sums beyond 64 bits do not cause violations.
#[test]
fn unknown_operations_and_overflow_do_not_break_totals() {
    let reads = |between: &str, then: &str| {
        format!(
            "{{:process 0 :type :invoke :f :read}}
             {{:process 0 :type :ok :f :read :value {{0 10}}}}
             {between}
             {{:process 0 :type :invoke :f :read}}
             {{:process 0 :type :ok :f :read :value {then}}}"
        )
    };
    let deposit =
        "{:process 1 :type :invoke :f :deposit :value 5} {:process 1 :type :ok :f :deposit}";
    assert_eq!(verdict("bank", &reads("", "{0 15}")), Verdict::Invalid);
    assert_eq!(verdict("bank", &reads(deposit, "{0 15}")), Verdict::Unknown);
    assert_eq!(verdict("bank", &reads(deposit, "{0 10}")), Verdict::Valid);
    assert_eq!(verdict("bank", &reads("", "{0 9223372036854775808N}")), Verdict::Unknown);
    let sum = "
        {:process 0 :type :invoke :f :add :value 9223372036854775807}
        {:process 0 :type :ok :f :add}
        {:process 0 :type :invoke :f :add :value 1}
        {:process 0 :type :ok :f :add}
        {:process 0 :type :invoke :f :read}
        {:process 0 :type :ok :f :read :value 9223372036854775808N}";
    assert_eq!(verdict("counter-bounds", sum), Verdict::Unknown);
}

/// Formats lock operations given as `(process, function, request, reply)`.
fn calls(calls: &[(u32, &str, &str, &str)]) -> String {
    let call = |(process, f, asked, answer): &(u32, &str, &str, &str)| {
        format!(
            "{{:process {process} :type :invoke :f :{f} :value {asked}}}
             {{:process {process} :type :ok :f :{f} :value {answer}}}"
        )
    };
    calls.iter().map(call).collect::<Vec<_>>().join("\n")
}

/// A malformed operation is not treated as if it had not happened.
#[test]
fn malformed_operations_cause_no_violations() {
    let first = (1, "acquire", r#"["r" nil]"#, r#"["r" {:token 1}]"#);
    let second = (2, "acquire", r#"["r" nil]"#, r#"["r" {:token 2}]"#);
    assert_eq!(verdict("fenced-lock", &calls(&[first, second])), Verdict::Invalid);
    for asked in ["nil", r#"["r" nil]"#, r#"["r" 1]"#, r#"["r" {:token "1"}]"#] {
        let release = (1, "release", asked, asked);
        assert_eq!(verdict("fenced-lock", &calls(&[first, release, second])), Verdict::Unknown);
        // A violation that precedes it is still reported.
        assert_eq!(verdict("fenced-lock", &calls(&[first, second, release])), Verdict::Invalid);
    }
    let renew = (1, "renew", r#"["r" {:token 1}]"#, r#"["r" {:token 2}]"#);
    let release = (1, "release", r#"["r" {:token 2}]"#, "nil");
    let third = (2, "acquire", r#"["r" nil]"#, r#"["r" {:token 3}]"#);
    let renewed = calls(&[first, renew, release, third]);
    assert_eq!(verdict("fenced-lock", &renewed), Verdict::Unknown);
}

/// A resource log without ids cannot show a lost write.
#[test]
fn a_log_without_ids() {
    let acquire = (1, "acquire", r#"["r" nil]"#, r#"["r" {:token 1}]"#);
    let write = (1, "fenced-write", r#"["r" {:token 1 :id "a"}]"#, r#"["r" {}]"#);
    let line = |what: &str| {
        let event = r#"{:process :log :type :info :f :resource-write :value {:resource "r" :seq 1"#;
        format!("{}\n{event} :token 1 :accepted true {what}}}}}", calls(&[acquire, write]))
    };
    assert_eq!(verdict("fenced-lock", &line(r#":id "a""#)), Verdict::Valid);
    assert_eq!(verdict("fenced-lock", &line(r#":id "b""#)), Verdict::Invalid);
    assert_eq!(verdict("fenced-lock", &line("")), Verdict::Unknown);
    assert_eq!(verdict("fenced-lock", &line(":id 7")), Verdict::Unknown);
}

/// A lock acquired twice is still held after one release.
#[test]
fn a_lock_is_held_as_often_as_it_was_acquired() {
    let acquire = (1, "acquire", r#"["r" nil]"#, r#"["r" {:token 1}]"#);
    let release = (1, "release", r#"["r" {:token 1}]"#, "nil");
    let kept = [acquire, acquire, release, acquire];
    assert_eq!(verdict("fenced-lock", &calls(&kept)), Verdict::Valid);
    let given_back = [acquire, acquire, release, release, acquire];
    assert_eq!(verdict("fenced-lock", &calls(&given_back)), Verdict::Invalid);
}

/// The invocation names the key; the completion need not repeat it.
#[test]
fn answers_without_a_key() {
    let write = (1, "write", "[:k 1]", "true");
    let read = (1, "read", "[:k nil]", "[:k 1]");
    let options = ReadOptions { keyed: true, ..ReadOptions::default() };
    let checker = checker("register", &ModelOptions::default()).expect("a model");
    let analyze = |events: &str| {
        let history = read_with(events, &options)?;
        Some(checker.check(&history, &Budget::unlimited()).verdict)
    };
    assert_eq!(analyze(&calls(&[write, read])), Some(Verdict::Valid));
    let timeout = calls(&[write, read])
        .replace(":ok :f :write :value true", ":info :f :write :value :timeout");
    assert_eq!(analyze(&timeout), Some(Verdict::Valid));
    assert_eq!(analyze(&calls(&[write, (1, "read", "[:k nil]", "1")])), None, "whose value is it?");
}

fn read_with(events: &str, options: &ReadOptions) -> Option<deposed_history::History> {
    read(events.as_bytes(), options).ok().map(|loaded| loaded.history)
}

/// An unknown function may have renewed or removed a key.
#[test]
fn leases_that_something_else_may_have_ended() {
    let events = |between: &str| {
        format!(
            r#"{{:time 0 :process 1 :type :invoke :f :put-leased :value ["k" {{:lease_ms 10000}}]}}
               {{:time 1 :process 1 :type :ok :f :put-leased :value ["k" {{:lease_ms 10000}}]}}
               {between}
               {{:time 9 :process 1 :type :invoke :f :read :value ["k" nil]}}
               {{:time 10 :process 1 :type :ok :f :read :value ["k" nil]}}"#
        )
    };
    let delete = r#"{:time 3 :process 2 :type :invoke :f :delete :value ["k" nil]}
                    {:time 4 :process 2 :type :ok :f :delete :value ["k" nil]}"#;
    assert_eq!(verdict("lease-expiry", &events("")), Verdict::Invalid);
    assert_eq!(verdict("lease-expiry", &events(delete)), Verdict::Unknown);
}

/// A transaction is recognized by its micro-operations, whatever its function is called.
#[test]
fn transactions_by_another_name() {
    let load = (0, "load", "[[:append 1 1]]", "[[:append 1 1]]");
    let create = (0, "create-table", "nil", "nil");
    let read = (1, "txn", "[[:r 1 nil]]", "[[:r 1 [1]]]");
    assert_eq!(verdict("list-append", &calls(&[create, load, read])), Verdict::Valid);
    let append = (0, "txn", "[[:append 1 1]]", "[[:append 1 1]]");
    let stale = (1, "read", "[[:r 1 nil]]", "[[:r 1 []]]");
    assert_eq!(verdict("list-append", &calls(&[append, create, stale])), Verdict::Invalid);
}

/// Micro-operations missing from a completion have unknown outcomes.
#[test]
fn partial_transaction_results() {
    let read = (1, "txn", "[[:r 1 nil]]", "[[:r 1 [1]]]");
    for answer in ["[]", "[[:r 2 []]]"] {
        let append = (0, "txn", "[[:append 1 1] [:r 2 nil]]", answer);
        assert_eq!(verdict("list-append", &calls(&[append, read])), Verdict::Unknown, "{answer}");
    }
}

/// Formats operations on resource `r`, one per line: `process function request => outcome reply`,
/// or `log function entry`.
fn fenced(lines: &str) -> String {
    let line = |line: &str| match line.split_once(" => ") {
        Some((call, ended)) => {
            let mut parts = call.trim().splitn(3, ' ');
            let mut part = || parts.next().expect("a process, a function, and what was asked");
            let process = part();
            let f = part();
            let asked = part();
            let (kind, answer) = ended.split_once(' ').expect("an outcome, and an answer");
            format!(
                "{{:process {process} :type :invoke :f :{f} :value [\"r\" {asked}]}}
                 {{:process {process} :type :{kind} :f :{f} :value [\"r\" {answer}]}}"
            )
        }
        None => {
            let rest = line.trim().strip_prefix("log ").expect("a line of a log");
            let (f, rest) = rest.split_once(' ').expect("a function, and what was noted");
            format!("{{:process :log :type :info :f :{f} :value {{:resource \"r\" {rest}}}}}")
        }
    };
    lines.trim().lines().map(line).collect::<Vec<_>>().join("\n")
}

/// Process 1 was given token 33, and process 2 token 34, under which it wrote `b`.
const TAKEOVER: &str = "
    1 acquire nil => ok {:token 33}
    1 release {:token 33} => ok {:token 33}
    2 acquire nil => ok {:token 34}
    2 fenced-write {:token 34 :id \"b\" :value 1} => ok {:token 34 :id \"b\" :value 1}";

/// A stale write shows in the resource's log or contents, even without logged tokens or an
/// acknowledgement.
#[test]
fn stale_writes_are_detected_from_any_evidence() {
    let late = |outcome: &str, reported: &str| {
        let write = "{:token 33 :id \"a\" :value 1}";
        fenced(&format!("{TAKEOVER}\n1 fenced-write {write} => {outcome} {write}\n{reported}"))
    };
    let log = "log resource-write :seq 1 :id \"b\" :accepted true
        log resource-write :seq 2 :id \"a\" :accepted true";
    assert_eq!(verdict("fenced-lock", &late("ok", log)), Verdict::Invalid);
    for outcome in ["ok", "info", "fail"] {
        let held = |ids| late(outcome, &format!("log snapshot :applied [{ids}]"));
        assert_eq!(verdict("fenced-lock", &held("\"b\" \"a\"")), Verdict::Invalid, "{outcome}");
    }
    let refused = late("fail", "log snapshot :applied [\"b\"]");
    assert_eq!(verdict("fenced-lock", &refused), Verdict::Valid);
}

/// A lease cannot be renewed after it was granted to another client.
#[test]
fn a_lease_is_renewed_too_late() {
    let events = "
        {:time 0 :process 1 :type :invoke :f :acquire :value [\"r\" nil]}
        {:time 1000000 :process 1 :type :ok :f :acquire :value [\"r\" {:token 33 :lease_ms 5}]}
        {:time 10000000 :process 2 :type :invoke :f :acquire :value [\"r\" nil]}
        {:time 11000000 :process 2 :type :ok :f :acquire :value [\"r\" {:token 34 :lease_ms 5}]}
        {:time 20000000 :process 1 :type :invoke :f :renew :value [\"r\" {:token 33}]}
        {:time 21000000 :process 1 :type :ok :f :renew :value [\"r\" {:token 33 :lease_ms 5}]}";
    assert_eq!(verdict("fenced-lock", events), Verdict::Invalid);
}

/// Clients may retry, reconnect as new processes, reacquire, and hold locks from before the
/// history.
#[test]
fn legitimate_client_behavior_is_not_a_violation() {
    let a = "{:token 33 :id \"a\" :value 1}";
    let again = format!(
        "1 acquire nil => ok {{:token 33}}
        1 fenced-write {a} => OUTCOME {a}
        2 acquire nil => ok {{:token 34}}
        2 fenced-write {{:token 34 :id \"b\" :value 1}} => ok {{:token 34 :id \"b\" :value 1}}
        3 fenced-write {a} => ok {a}
        log snapshot :applied [\"a\" \"b\"]"
    );
    let asked_anew = "
        1 acquire nil => ok {:token 33}
        1 acquire nil => ok {:token 34}
        1 release {:token 34} => ok {:token 34}
        2 acquire nil => ok {:token 35}";
    let renewed = format!(
        "1 renew {{:token 33}} => ok {{:token 33}}
        1 fenced-write {a} => ok {a}
        1 release {{:token 33}} => ok {{:token 33}}
        2 acquire nil => ok {{:token 34}}
        log snapshot :applied [\"a\"]"
    );
    let came_back = "
        1 acquire nil => ok {:token 33}
        1 release {:token 33} => info nil
        11 acquire nil => ok {:token 33}";
    let reported = "
        1 acquire nil => ok {:token 33}
        1 renew {:token 33} => fail {:token 33}
        2 acquire nil => ok {:token 34}";
    let revoked = "
        1 acquire nil => ok {:token 33}
        2 acquire nil => ok {:token 34}
        log revoked :token 33";
    let late_release = "
        1 acquire nil => ok {:token 33}
        1 release {:token 33} => info nil
        11 acquire nil => ok {:token 33}
        2 acquire nil => ok {:token 34}";
    let renewed_by_another_name = "
        1 acquire nil => ok {:token 33}
        1 renew {:token 33} => info nil
        11 renew {:token 33} => ok {:token 33}
        11 acquire nil => ok {:token 34}";
    let read = format!(
        "1 acquire nil => ok {{:token 33}}
        1 fenced-write {a} => ok {a}
        2 read nil => ok {{:values [\"a\"]}}"
    );
    let tries = ["info", "fail"].map(|outcome| again.replace("OUTCOME", outcome));
    assert_eq!(verdict("fenced-lock", &fenced(&tries[0])), Verdict::Valid);
    // The first attempt definitely failed.
    assert_eq!(verdict("fenced-lock", &fenced(&tries[1])), Verdict::Invalid);
    let excused = [asked_anew, &renewed, came_back, reported, revoked, late_release, &read];
    for events in excused.into_iter().chain([renewed_by_another_name]) {
        assert_eq!(verdict("fenced-lock", &fenced(events)), Verdict::Valid, "{events}");
    }
    // Only the holder's failed renewal can end a hold.
    let stranger = reported.replace("1 renew", "2 acquire nil => ok {:token 34}\n2 renew");
    assert_eq!(verdict("fenced-lock", &fenced(&stranger)), Verdict::Invalid);
    // A background renewal is concurrent with the release.
    let under_way = "
        {:process 1 :type :invoke :f :acquire :value [\"r\" nil]}
        {:process 1 :type :ok :f :acquire :value [\"r\" {:token 33}]}
        {:process 1 :type :invoke :f :release :value [\"r\" {:token 33}]}
        {:process 9 :type :invoke :f :renew :value [\"r\" {:token 33}]}
        {:process 9 :type :ok :f :renew :value [\"r\" {:token 33}]}
        {:process 1 :type :ok :f :release :value [\"r\" {:token 33}]}
        {:process 2 :type :invoke :f :acquire :value [\"r\" nil]}
        {:process 2 :type :ok :f :acquire :value [\"r\" {:token 34}]}";
    assert_eq!(verdict("fenced-lock", under_way), Verdict::Valid);
    let held = reported
        .replace("1 renew {:token 33} => fail {:token 33}", "3 read nil => ok {:values []}");
    assert_eq!(verdict("fenced-lock", &fenced(&held)), Verdict::Invalid);
}

/// Missing ids are not duplicates of each other.
#[test]
fn missing_ids_are_not_duplicates() {
    let nothing = calls(&[(1, "generate", "nil", "nil"), (2, "generate", "nil", "nil")]);
    assert_eq!(verdict("unique-ids", &nothing), Verdict::Unknown);
}

/// A witness uses a transaction's unique writes and the relevant read, even if other transactions
/// repeat its other writes.
#[test]
fn transactions_that_repeat_others() {
    let txns = |txns: &[(&str, &str)]| {
        let txn = |(process, (asked, answer)): (usize, &(&str, &str))| {
            format!(
                "{{:process {process} :type :invoke :f :txn :value [{asked}]}}
                 {{:process {process} :type :ok :f :txn :value [{answer}]}}"
            )
        };
        txns.iter().enumerate().map(txn).collect::<Vec<_>>().join("\n")
    };
    let in_between = txns(&[
        ("[:append 0 1] [:append 0 2]", "[:append 0 1] [:append 0 2]"),
        ("[:r 0 nil]", "[:r 0 [1]]"),
        ("[:append 0 2]", "[:append 0 2]"),
    ]);
    assert_eq!(verdict("list-append", &in_between), Verdict::Invalid);
    let missed = txns(&[
        ("[:w 0 4] [:w 0 5]", "[:w 0 4] [:w 0 5]"),
        ("[:r 0 nil]", "[:r 0 nil]"),
        ("[:w 0 4]", "[:w 0 4]"),
    ]);
    assert_eq!(verdict("rw-register", &missed), Verdict::Invalid);
    let both_ways = txns(&[
        ("[:append 0 1] [:append 0 2]", "[:append 0 1] [:append 0 2]"),
        ("[:r 0 nil] [:r 0 nil]", "[:r 0 [2 1]] [:r 0 [1 2]]"),
    ]);
    let own = txns(&[("[:append 0 1] [:r 0 nil]", "[:append 0 1] [:r 0 []]")]);
    let garbage = txns(&[("[:r 0 nil] [:r 1 nil]", "[:r 0 [7]] [:r 1 []]")]);
    for (events, level) in [
        (&both_ways, "read-uncommitted"),
        (&own, "snapshot-isolation"),
        (&own, "serializable"),
        (&garbage, "read-uncommitted"),
        (&garbage, "strong-session-serializable"),
    ] {
        let options = ModelOptions { consistency: Some(level.into()), ..ModelOptions::default() };
        let checker = checker("list-append", &options).expect("a model");
        let loaded = read(events.as_bytes(), &ReadOptions::default()).expect("a history");
        let analysis = checker.check(&loaded.history, &Budget::unlimited());
        assert_eq!(analysis.verdict, Verdict::Invalid, "{level}: {analysis:#?}");
    }
}

/// The example shapes in error messages are themselves accepted.
#[test]
fn suggested_shapes_are_accepted() {
    let result = |process: &str, f: &str, values: &[(&str, &str)]| {
        let event = |(kind, value): &(&str, &str)| {
            format!(r#"{{"process":{process},"type":"{kind}","f":"{f}","value":{value}}}"#)
        };
        let events = values.iter().map(event).collect::<Vec<_>>().join("\n");
        let loaded = read(events.as_bytes(), &ReadOptions::default()).expect("a history");
        let checker = checker("fenced-lock", &ModelOptions::default()).expect("a model");
        let undecided = checker.check(&loaded.history, &Budget::unlimited()).undecided;
        undecided.into_iter().map(|open| open.reason).find(|reason| reason.contains("shape"))
    };
    for f in ["acquire", "renew", "release", "fenced-write", "append", "read"] {
        let said = result("0", f, &[("invoke", "17"), ("ok", "17")]).expect("a reason");
        let (_, shape) = said.split_once("; expected ").expect("a shape");
        let (asked, answered) = shape.split_once(", answered by ").unwrap_or((shape, shape));
        assert_eq!(result("0", f, &[("invoke", asked), ("ok", answered)]), None, "{f}");
    }
    for f in ["resource-write", "snapshot", "granted", "expired", "revoked", "led"] {
        let said = result(r#""log""#, f, &[("info", "17")]).expect("a reason");
        let (_, shape) = said.split_once("; expected ").expect("a shape");
        assert_eq!(result(r#""log""#, f, &[("info", shape)]), None, "{f}");
    }
}

/// A renewal that omits its length does not make a lease permanent.
#[test]
fn a_renewal_may_omit_its_length() {
    let events = r#"
        {"process":0,"type":"invoke","f":"acquire","value":["a",null],"time":0}
        {"process":0,"type":"ok","f":"acquire","value":["a",{"token":1,"lease_ms":5000}],"time":10000000}
        {"process":0,"type":"invoke","f":"renew","value":["a",{"token":1}],"time":1000000000}
        {"process":0,"type":"ok","f":"renew","value":["a",{"token":1}],"time":1010000000}
        {"process":1,"type":"invoke","f":"acquire","value":["a",null],"time":60000000000}
        {"process":1,"type":"ok","f":"acquire","value":["a",{"token":2,"lease_ms":5000}],"time":60010000000}"#;
    assert_eq!(verdict("fenced-lock", events), Verdict::Valid);
}

/// Reading another transaction's value after writing the key still counts as an observation.
#[test]
fn reading_another_value_after_an_own_write_violates_snapshot_isolation() {
    let events = "
        {:process 2 :type :invoke :f :txn :value [[:w :x 1]]}
        {:process 0 :type :invoke :f :txn :value [[:r :x nil] [:w :x 2] [:r :x nil]]}
        {:process 1 :type :invoke :f :txn :value [[:w :x 3]]}
        {:process 2 :type :ok :f :txn :value [[:w :x 1]]}
        {:process 1 :type :ok :f :txn :value [[:w :x 3]]}
        {:process 0 :type :ok :f :txn :value [[:r :x 1] [:w :x 2] [:r :x 3]]}";
    for consistency in ["repeatable-read", "serializable"] {
        let options =
            ModelOptions { consistency: Some(consistency.into()), ..ModelOptions::default() };
        let checker = checker("rw-register", &options).expect("a model");
        let loaded = read(events.as_bytes(), &ReadOptions::default()).expect("a history");
        let analysis = checker.check(&loaded.history, &Budget::unlimited());
        assert_eq!(analysis.verdict, Verdict::Invalid, "{consistency}: {analysis:?}");
    }
}

/// A disconnected client keeps its lease until it expires.
#[test]
fn a_lease_outlives_the_connection_of_its_holder() {
    let events = |renewed: &str| {
        format!(
            r#"{{"process":0,"type":"invoke","f":"acquire","value":["a",null],"time":0}}
               {{"process":0,"type":"ok","f":"acquire","value":["a",{{"token":1,"lease_ms":5000}}],"time":10000000}}
               {{"process":0,"type":"invoke","f":"renew","value":["a",{{"token":1}}],"time":1000000000}}
               {{"process":0,"type":"{renewed}","f":"renew","value":["a",{{"token":1}}],"time":1100000000}}
               {{"process":1,"type":"invoke","f":"acquire","value":["a",null],"time":2000000000}}
               {{"process":1,"type":"ok","f":"acquire","value":["a",{{"token":2,"lease_ms":5000}}],"time":2010000000}}"#
        )
    };
    assert_eq!(verdict("fenced-lock", &events("info")), Verdict::Invalid);
    assert_eq!(verdict("fenced-lock", &events("ok")), Verdict::Invalid);
}

/// A register may have a numeric initial value.
#[test]
fn a_register_that_begins_with_a_number() {
    let events = calls(&[
        (0, "read", "nil", "0"),
        (0, "cas", "[0 3]", "[0 3]"),
        (1, "write", "0", "0"),
        (1, "read", "nil", "0"),
    ]);
    assert_eq!(verdict("cas-register", &events), Verdict::Invalid);
    assert_eq!(verdict("cas-register:0", &events), Verdict::Valid);
    assert_eq!(verdict("cas-register:7", &events), Verdict::Invalid);
    let loaded = read_with(&events, &ReadOptions::default()).expect("a history");
    let plain = checker("cas-register", &ModelOptions::default()).expect("a model");
    let analysis = plain.check(&loaded, &Budget::unlimited());
    let advice = "If it began with 0, the model is cas-register:0.";
    assert!(analysis.anomalies[0].sentences.contains(&advice.into()), "{analysis:#?}");
    let forgotten = events + &calls(&[(2, "read", "nil", "nil")]);
    assert_eq!(verdict("cas-register:0", &forgotten), Verdict::Invalid);
}

/// The summary names operations that were not checked.
#[test]
fn unchecked_set_operations_are_named() {
    let events =
        calls(&[(0, "add", "1", "1"), (0, "read", "nil", "[1]"), (0, "final-read", "nil", "[]")]);
    let history = read_with(&events, &ReadOptions::default()).expect("a history");
    let set = checker("set-full", &ModelOptions::default()).expect("a model");
    let summary = set.check(&history, &Budget::unlimited()).summary;
    assert!(summary.ends_with("; not checked: operations such as final-read (op 4)"), "{summary}");
}

/// In Jepsen's Hazelcast lock tests, each operation has a unique name and its reply identifies the
/// client.
#[test]
fn replies_may_identify_lock_clients() {
    let call = |process, f, name: &str, client: &str| {
        let answer = format!("{{:client \"{client}\", :fence 5, :uid \"{name}\"}}");
        calls(&[(process, f, &format!("\"{name}\""), &answer)])
    };
    let acquired = call(0, "acquire", "u1", "hz.1");
    let released = call(0, "release", "u2", "hz.1");
    let next = call(1, "acquire", "u3", "hz.2");
    assert_eq!(verdict("lock", &[&*acquired, &released, &next].concat()), Verdict::Valid);
    assert_eq!(verdict("lock", &[&*acquired, &next].concat()), Verdict::Invalid);
    let by_another = [&*acquired, &call(1, "release", "u2", "hz.2")].concat();
    assert_eq!(verdict("lock", &by_another), Verdict::Invalid);
    let twice = [&*acquired, &call(0, "acquire", "u4", "hz.1"), &released].concat();
    // Another reply identifies the client of an indeterminate operation.
    let crashed = call(0, "acquire", "u5", "hz.1").replace(":ok", ":info");
    let then_released = [&*acquired, &released, &crashed, &released].concat();
    assert_eq!(verdict("lock", &then_released), Verdict::Valid);
    assert_eq!(verdict("lock", &twice), Verdict::Invalid);
}

/// A bank in which transfers open accounts.
#[test]
fn a_transfer_opens_an_account() {
    let read = (1, "read", "nil", "{0 95, 3 5}");
    let transfer = (0, "transfer", "{:from 0, :to 3, :amount 5}", "{:from 0, :to 3, :amount 5}");
    let first = (0, "read", "nil", "{0 100}");
    assert_eq!(verdict("bank", &calls(&[first, transfer, read])), Verdict::Valid);
    assert_eq!(verdict("bank", &calls(&[first, read])), Verdict::Invalid);
}

/// A failed dequeue may carry its reason in place of its value.
#[test]
fn a_queue_that_was_found_empty() {
    let enqueued = (0, "enqueue", "1", "1");
    let found_empty = calls(&[(0, "dequeue", "nil", ":exhausted")]).replace(":ok", ":fail");
    let lost = calls(&[enqueued]) + &found_empty;
    assert_eq!(verdict("total-queue", &lost), Verdict::Invalid);
    assert_eq!(verdict("total-queue", &calls(&[enqueued])), Verdict::Unknown);
}

/// In Jepsen's etcd tests, register values carry versions assigned by the store.
#[test]
fn values_with_versions() {
    let written = calls(&[
        (0, "read", "[nil nil]", "[nil nil]"),
        (0, "write", "[nil 2]", "[1 2]"),
        (1, "cas", "[nil [2 4]]", "[2 [2 4]]"),
    ]);
    let read = |value: &str| written.clone() + &calls(&[(0, "read", "[nil nil]", value)]);
    for model in ["cas-register", "staleness"] {
        assert_eq!(
            verdict(model, &read("[2 4]").replace("{:p", "{:time 1 :p")),
            Verdict::Valid,
            "{model}"
        );
    }
    assert_eq!(verdict("cas-register", &read("[1 2]")), Verdict::Invalid);
    let keyed = calls(&[
        (0, "write", "[:k [nil 2]]", "[:k [1 2]]"),
        (0, "read", "[:k [nil nil]]", "[:k [nil nil]]"),
    ]);
    let options = ModelOptions { keyed: true, ..ModelOptions::default() };
    let checker = checker("cas-register", &options).expect("a model");
    let loaded = read_with(&keyed, &ReadOptions { keyed: true, ..ReadOptions::default() });
    let analysis = checker.check(&loaded.expect("a history"), &Budget::unlimited());
    assert_eq!(analysis.anomalies[0].kind, "stale-read", "{analysis:#?}");
}

/// Balances may be a list.
#[test]
fn balances_by_position() {
    let balances =
        |then| verdict("bank", &calls(&[(0, "read", "nil", "[10 10]"), (0, "read", "nil", then)]));
    assert_eq!(balances("[6 14]"), Verdict::Valid);
    assert_eq!(balances("[6 10]"), Verdict::Invalid);
}
