//! A finding names what deposed did, and no more than is known.

use deposed_checkers::{AnomalyKind, Registers};
use deposed_core::FaultFamily;
use deposed_report::Issue;
use deposed_report::scorecard::ScorecardFinding;
use serde_json::{Value, json};

use crate::samples::{Sample, Script};

/// A register has a stale read at `at` ms. Each fault lasts a second from its time.
fn stale_read(faults: &[(&str, u64)], at: u64) -> Sample {
    let mut script = Script::default();
    for &(name, from) in faults {
        script.fault(name, from, from + 1_000, "n1", &Value::Null);
    }
    for (at, f, value) in
        [(at - 60, "write", 1), (at - 40, "write", 2), (at, "read", 1), (at + 20, "read", 2)]
    {
        script.operation(at, 0, "n1", f, [json!(["k", value]), json!(["k", value])]);
    }
    script.check("register", 10, &Registers)
}

/// Asserts that the title, the page, the issue and the title in a scorecard each contain their part.
#[track_caller]
fn assert_told(sample: &Sample, parts: [&str; 4]) {
    let report = sample.report();
    let seen = &report.finding_records()[0];
    let in_scorecard = ScorecardFinding::default()
        .word_title(&Default::default(), seen, |_| Some(FaultFamily::Clock));
    let texts =
        [report.title(), sample.file("report.md"), report.issue(&Issue::default()), in_scorecard];
    for (text, part) in texts.iter().zip(parts) {
        assert!(text.replace('\\', "").contains(part), "`{part}` is not in\n{text}");
    }
}

#[test]
fn the_repairs_before_a_finding_are_named_with_the_fault_that_led_to_them() {
    let faults = [("pause", 1_000), ("recover", 3_000), ("repair", 5_000)];
    assert_told(
        &stale_read(&faults, 7_000),
        [
            "after deposed ran [recover] and restarted n1, as a repair after the leader was paused",
            "deposed runs [recover] on n1.",
            "if none is, restart the store.",
            "; deposed also ran [recover] and restarted the store",
        ],
    );
    let later = stale_read(&[("repair", 1_000), ("pause", 3_000)], 3_500).report().title();
    assert!(later.ends_with("when the leader was paused; deposed also restarted n1"), "{later}");
    assert!(stale_read(&faults, 1_500).report().title().ends_with("when the leader was paused"));
}

#[test]
fn a_healing_is_named_only_if_it_was_the_last_thing_before_the_anomaly() {
    let back = "after the clock jumped back to the right time";
    assert_told(
        &stale_read(&[("jump", 1_000)], 2_100),
        [back, "jumps back to the right time, and the anomaly follows", back, back],
    );
    for faults in [&[("jump", 1_500)][..], &[("jump", 1_000), ("pause", 1_500)], &[("kill", 1_000)]]
    {
        assert_eq!(
            stale_read(faults, 2_100).report().finding_records()[0].follows,
            None,
            "{faults:?}"
        );
    }
}

#[test]
fn the_last_fault_is_named_even_if_it_had_ended_long_before() {
    let page = stale_read(&[("pause", 1_000), ("kill", 3_000)], 20_000).file("report.md");
    assert!(page.contains("The last before it, kill n1, had ended 1"), "{page}");
}

#[test]
fn a_divergence_is_not_put_down_to_the_last_fault() {
    let mut sample = stale_read(&[("partition", 1_000), ("kill", 3_000)], 5_000);
    sample.checks[0].analysis.anomalies[0].kind = AnomalyKind::ReplicaDivergence;
    let title = sample.report().title();
    assert!(
        title.ends_with("after 2 faults (kill and partition), any of which may be the cause"),
        "{title}"
    );
    let page = sample.file("report.md");
    assert!(
        page.contains("Any fault since partition n1") && !page.contains("n1 is killed"),
        "{page}"
    );
}
