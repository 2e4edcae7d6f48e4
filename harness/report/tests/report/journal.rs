//! Logs, faults, leaders and witnesses on one clock, and the report of a crash.

use deposed_analysis::{Check, Crash, LogExcerpt, LogLine};
use deposed_checkers::{AnomalyKind, Budget, Checker};
use deposed_core::Span;
use deposed_report::journal_lines;

use crate::samples::{MS, failover, stale_read_under_pause};

fn line(ms: u64, stamped: bool, text: &str) -> LogLine {
    LogLine { number: ms, time_ns: Some((ms * MS) as i64), stamped, text: text.into(), repeats: 0 }
}

#[test]
fn the_journal_merges_everything_in_run_time() {
    let sample = stale_read_under_pause(1_500, 2_500);
    let lines =
        vec![LogLine { repeats: 7, ..line(2_100, true, "retry") }, line(2_900, false, "odd")];
    let log = LogExcerpt { node: "n1".into(), file: "nodes/n1/db.log".into(), lines, omitted: 0 };
    let window = Span { from_ns: 1_900 * MS as i64, to_ns: 3_005 * MS as i64 };
    let lines = journal_lines(&sample.report().journal(&[log], window));
    let starts = [
        "    1.900  FAULT    #1500 pause n1 has been active since",
        "    2.000  WITNESS  T2 begins: write",
        "    2.010  WITNESS  T2 ends: ok",
        "    2.100  n1/db    [and 7 like it] retry",
        "    2.500  FAULT    #1500 pause n1 is being healed",
        "    2.500  FAULT    #1500 pause n1 ends; proven",
        "   ~2.900  n1/db    odd",
        "    3.000  WITNESS  T3 begins: read",
    ];
    assert_eq!(lines.len(), starts.len(), "{lines:#?}");
    assert!(lines.iter().zip(starts).all(|(line, start)| line.starts_with(start)), "{lines:#?}");
}

#[test]
fn a_fault_anywhere_in_the_span_of_a_witness_is_named_and_logs_cover_that_span() {
    let sample = stale_read_under_pause(2_200, 2_400);
    let report = sample.report();
    assert!(report.title().contains("when the leader was paused"), "{}", report.title());
    let focus = report.focus().unwrap();
    assert!(focus.from_ns < 1_000 * MS as i64 && focus.to_ns > 3_010 * MS as i64, "{focus:?}");
}

#[test]
fn a_crash_shows_its_trace_its_time_and_its_fault() {
    let mut sample = failover(true, &[]);
    sample.crashes.found.push(Crash {
        frames: Vec::new(),
        kind: AnomalyKind::Crash,
        node: "n1".into(),
        time_ns: Some(4_000 * MS as i64),
        restart_after: None,
        event: "n1 logged a crash".into(),
        message: Some("panic: nil map".into()),
        status: None,
        file: Some("nodes/n1/db.log".into()),
        pattern: Some("^panic".into()),
        lines: vec![line(4_000, false, "panic: nil map"), line(4_000, false, "\tmain.go:7")],
    });
    let analysis = (&sample.crashes).check(&sample.history, &Budget::unlimited());
    sample.checks.push(Check { analysis, elapsed_ms: 0 });
    let markdown = sample.file("report.md");
    for expected in ["when the leader was partitioned", "happened at 4 s, under", "    main.go:7"] {
        assert!(markdown.contains(expected), "{expected}: {markdown}");
    }
}
