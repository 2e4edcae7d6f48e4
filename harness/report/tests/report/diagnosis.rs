//! The name, the place and the advice that a finding gets.

use std::time::Duration;

use deposed_analysis::{LogExcerpt, LogLine};
use deposed_checkers::{Guarantees, TotalQueue, TxnDurability};
use deposed_core::plan::{Protection, Timer, VendorStatement};
use serde_json::{Value, json};

use crate::samples::{self, Sample, Script, failover};

#[track_caller]
fn assert_says(page: &str, present: &[&str], absent: &[&str]) {
    for text in present {
        assert!(page.contains(text), "`{text}` is not in\n{page}");
    }
    for text in absent {
        assert!(!page.contains(text), "`{text}` is in\n{page}");
    }
}

#[test]
fn a_register_that_lost_its_data_is_not_said_to_have_stale_reads() {
    let page = samples::emptied_register().file("report.md");
    let present = ["lost writes on 1 key when the leader was killed", "**≤ 100%**"];
    assert_says(&page, &present, &["Confirm each read", "stale-read", "| Writes lost |"]);
}

#[test]
fn a_loss_in_a_crash_without_a_failover_is_not_blamed_on_a_deposed_leader() {
    let page = samples::emptied_register().file("report.md");
    assert_says(&page, &["recover every synced write"], &["A deposed leader"]);
}

#[test]
fn a_stale_write_is_shown_at_its_own_time_with_both_tokens() {
    let sample = samples::deposed_writer(false);
    let present = ["when the leader was paused", "accepted token 1 after token 2", "pause on n1"];
    assert_says(&sample.file("report.md"), &present, &["Longest"]);
    let witness = sample.file("report-witness-1.svg");
    assert_says(&witness, &["token 2 accepted", "token 1 accepted", "from 5.000 s"], &["at_ns"]);
    assert_says(&sample.file("report-timeline.svg"), &["<title>6.000 s</title>"], &[]);
}

#[test]
fn one_witness_of_two_anomalies_is_printed_once() {
    let sample = samples::deposed_writer(false);
    let lines = sample.report().verdict_lines();
    assert_eq!(lines.iter().filter(|line| line.text.contains("after token 2")).count(), 1);
    assert_says(&sample.file("report.md"), &["<summary>Witness: token-regression"], &[]);
}

#[test]
fn overlapping_terms_are_drawn_overlapping_and_fencing_that_held_is_not_advised() {
    let sample = samples::deposed_writer(true);
    let present = ["held, so the guarded resource came to no harm"];
    assert_says(&sample.file("report.md"), &present, &["Fence the old leader"]);
    // The second term begins after 4 s, and the first ends 2.1 s later.
    let present = ["leads in epoch 1", "leads in epoch 2", ">4 s<", ">2.1 s<"];
    assert_says(&sample.file("report-witness-1.svg"), &present, &["from_ns"]);
}

#[test]
fn a_setting_is_advised_only_if_it_was_off() {
    let page = |value: &str| {
        let mut sample = failover(false, &[]);
        sample.plan.system.protections = vec![Protection {
            name: "standby".into(),
            prevents: vec!["durability".into()],
            on: [("synchronous".into(), value.into())].into(),
            off: [("synchronous".into(), "other".into())].into(),
            ..Protection::default()
        }];
        sample.file("report.md")
    };
    let present = [
        "synchronous=true, which this run has not tried",
        "--protections=standby",
        "on disk at a quorum",
    ];
    assert_says(&page("true"), &present, &[]);
    let present = ["had synchronous=false, which did not prevent it"];
    assert_says(&page("false"), &present, &["--protections", "on disk at a quorum"]);
}

#[test]
fn the_vendors_position_is_the_one_on_the_anomaly() {
    let page = |subjects: &[&str]| {
        let statement = |subject: &&str| VendorStatement {
            subject: (*subject).into(),
            quote: format!("About {subject}"),
            source: String::new(),
        };
        let mut sample: Sample = failover(false, &[]);
        sample.plan.system.statements = subjects.iter().map(statement).collect();
        sample.file("report.md")
    };
    assert_says(
        &page(&["fencing", "durability", "lost-acked-write"]),
        &["About lost-acked-write"],
        &[],
    );
    assert_says(&page(&["fencing", "durability"]), &["About durability"], &[]);
    assert_says(&page(&["fencing", "stale-read"]), &["cites no documentation"], &[]);
}

#[test]
fn an_uncertain_loss_is_one_range() {
    let mut script = Script::default();
    for element in 1..=3 {
        script.operation(element * 100, 0, "n1", "enqueue", [json!(element), json!(element)]);
    }
    script.operation(400, 1, "n1", "dequeue", [Value::Null, Value::Null]);
    script.0.last_mut().unwrap().kind = deposed_history::OpType::Info;
    script.operation(500, 0, "n1", "dequeue", [Value::Null, Value::Null]);
    let page = script.check("queue", 1, &TotalQueue::new(&Guarantees::default())).file("report.md");
    assert_says(&page, &["2 to 3 of 3 acknowledged writes lost", "**2 to 3**"], &[]);
}

#[test]
fn a_store_without_a_leader_gets_no_advice_on_promotions() {
    let mut script = Script::default();
    script.operation(100, 0, "n1", "enqueue", [json!(1), json!(1)]);
    script.operation(500, 0, "n1", "dequeue", [Value::Null, Value::Null]);
    let page = script.check("queue", 1, &TotalQueue::new(&Guarantees::default())).file("report.md");
    assert_says(&page, &["on disk at a quorum", "## Timeline"], &["promote", "Failover timeline"]);
}

#[test]
fn a_loss_of_register_transactions_is_a_lower_bound() {
    let mut script = Script::default();
    let txn = |f: &str, value: Value| [json!([[f, 1, value]]), json!([[f, 1, value]])];
    script.operation(1_000, 0, "n1", "txn", txn("w", json!(5)));
    script.0.push(deposed_history::Op {
        time: 2_000 * samples::MS,
        ..deposed_history::LogEvent::FinalPhase.to_op()
    });
    script.operation(2_001, 0, "n1", "txn", txn("r", Value::Null));
    let page = script.check("rw-register", 2, &TxnDurability).file("report.md");
    assert_says(&page, &["at least 1 of 1 acknowledged write lost", "**≥ 1**"], &[]);
}

#[test]
fn writes_that_a_later_power_loss_destroyed_are_not_charged_to_a_failover() {
    let lost_in_failover = |kept_from: u64| {
        let mut script = Script::default();
        script.fault("partition", 2_000, 4_000, "n1", &Value::Null);
        script.fault("disk-power-loss", 7_000, 8_000, "n2", &Value::Null);
        script.leaders(0, &[("n1", 1)]);
        script.leaders(3_000, &[("n2", 2)]);
        let times = [1_000, 1_500, 4_000, 6_000, 9_000];
        for at in times {
            let node = if at < 3_000 { "n1" } else { "n2" };
            script.operation(at, 0, node, "add", [json!(at), json!(at)]);
        }
        let kept = Vec::from_iter(times.into_iter().filter(|&at| at >= kept_from));
        script.operation(9_500, 0, "n2", "read", [Value::Null, json!(kept)]);
        let sample = script.check("set", 10, &deposed_checkers::SetFull::default());
        sample.report().timeline.failovers[0].lost.len()
    };
    assert_eq!(lost_in_failover(4_000), 2);
    assert_eq!(lost_in_failover(9_000), 0);
}

#[test]
fn a_title_does_not_call_an_operation_of_the_store_a_fault() {
    let mut script = Script::default();
    script.fault("operation", 900, 2_000, "n1", &Value::Null);
    script.operation(1_000, 0, "n1", "add", [json!(1), json!(1)]);
    script.operation(3_000, 0, "n1", "read", [Value::Null, json!([])]);
    let title = script.check("set", 3, &deposed_checkers::SetFull::default()).report().title();
    assert!(title.ends_with("lost while operation ran"), "{title}");
}

#[test]
fn the_story_comes_first_and_quotes_the_logs_of_the_right_nodes_at_the_right_times() {
    let log = |node: &str, lines: &[(i64, &str)]| {
        let line = |&(ms, text): &(i64, &str)| LogLine {
            time_ns: Some(ms * 1_000_000),
            text: text.into(),
            ..LogLine::default()
        };
        let file = format!("nodes/{node}/store.log");
        LogExcerpt { node: node.into(), file, lines: lines.iter().map(line).collect(), omitted: 0 }
    };
    let mut sample = failover(false, &[]);
    sample.logs = vec![
        log(
            "n1",
            &[
                (3_000, "truncating an old segment"),
                (6_950, "stepping down"),
                (8_500, "rewinding to 20"),
            ],
        ),
        log("n2", &[(4_900, "became leader")]),
        log("n3", &[(5_000, "n2 became leader, I hear")]),
    ];
    let page = sample.file("report.md");
    let first_screen = page.split("What broke").next().unwrap();
    let present = [
        "report-timeline.svg",
        "n1 acknowledges 50 writes that will be lost, until 1.91 s after the takeover.",
        "3 s after the fault began. n2/store logged: `became leader`",
        "n1 no longer reports leading, 2 s after it was replaced. n1/store logged: `stepping down`",
        "now discards those writes. n1/store logged: `rewinding to 20`",
        "report-cluster.svg",
    ];
    assert_says(first_screen, &present, &["old segment", "I hear"]);
    assert_says(
        &sample.file("report-cluster.svg"),
        &["old leader", "successor", "cut", "50 requests"],
        &[],
    );
}

#[test]
fn the_time_of_a_failover_comes_with_the_timers_that_were_changed() {
    let timer = |name: &str, value, vendor| Timer {
        name: name.into(),
        value: Duration::from_secs(value),
        vendor: Duration::from_secs(vendor),
    };
    let mut sample = failover(false, &[]);
    sample.plan.system.timers = vec![timer("down-after", 2, 30), timer("heartbeat", 1, 1)];
    let present =
        ["No write survives for 3.01 s, with down-after at 2 s instead of the vendor's 30 s."];
    assert_says(&sample.file("report.md"), &present, &["heartbeat"]);
}

#[test]
fn a_page_has_no_words_for_what_its_store_lacks() {
    assert_says(&failover(false, &[]).file("report.md"), &[], &["token", " lock", "mutex"]);
    let mut script = Script::default();
    script.operation(100, 0, "n1", "enqueue", [json!(1), json!(1)]);
    script.operation(500, 0, "n1", "dequeue", [Value::Null, Value::Null]);
    let page = script.check("queue", 1, &TotalQueue::new(&Guarantees::default())).file("report.md");
    assert_says(&page, &[], &["token", "eader", "ailover"]);
}
