//! The figures and statements of a report, in every format.

use deposed_analysis::{Ending, Results};
use deposed_checkers::{Stats, Verdict};
use deposed_history::Position;
use deposed_report::ShrinkSummary;
use serde_json::json;

use crate::samples::{self, MS, Sample, failover};

/// Returns the text of every format, the terminal's first.
fn formats(sample: &Sample) -> Vec<String> {
    let report = sample.report();
    let terminal = report
        .verdict_lines()
        .iter()
        .map(|line| format!("{} {}\n", line.label, line.text))
        .collect();
    let files = report.files().into_iter().filter(|file| !file.name.ends_with(".svg"));
    [terminal].into_iter().chain(files.map(|file| file.text)).collect()
}

/// After an intended change, run this with `INSTA_UPDATE=always` and review the difference.
#[test]
fn every_file_is_as_reviewed() {
    let sample = failover(false, &[]);
    for file in ["results.json", "report.md"] {
        insta::assert_snapshot!(file, sample.file(file));
    }
}

#[test]
fn metrics_match_the_script() {
    let lossy = failover(false, &[]).report().results().metrics;
    assert_eq!((lossy.lost_writes, lossy.acknowledged_writes), (Some(50), Some(120)));
    assert_eq!((lossy.availability, lossy.failover_ns), (Some(0.696266), vec![3_010 * MS]));
    assert_eq!(lossy.dual_leader_ns, Some((6_900 - 5_010) * MS));
    assert_eq!(lossy.violations["lost-acked-write"], 50);

    let safe = failover(true, &[]).report().results();
    assert_eq!(
        (safe.verdict, safe.failovers, safe.counts.ok_under_fault),
        (Verdict::Valid, Some(1), 30)
    );
    assert_eq!(
        (safe.metrics.availability, safe.metrics.failover_ns),
        (Some(0.696266), vec![3_010 * MS])
    );
    assert_eq!((safe.metrics.lost_writes, safe.metrics.latency_p99_ns), (Some(0), Some(10 * MS)));
    assert_eq!(samples::stale_read(0).report().results().metrics.lost_writes, None);
}

#[test]
fn two_leaders_are_counted_only_while_the_successor_leads() {
    let mut sample = failover(false, &[]);
    let window = &mut sample.checks[0].analysis.figures.dual_leader_windows[0];
    // Cast n1, which stops leading at 7 s, as the successor.
    std::mem::swap(&mut window.old, &mut window.new);
    window.to_ns = 10_000 * MS;
    assert_eq!(sample.report().results().metrics.dual_leader_ns, Some((7_000 - 5_010) * MS));
}

#[test]
fn waived_losses_lead_every_format() {
    let sample = failover(false, &["durability=false", "lease=false"]);
    let report = sample.report();
    let lead = "50 acknowledged writes lost; durability is waived";
    assert_eq!(report.verdict(), Verdict::Valid);
    assert!(report.headline().starts_with(lead), "{}", report.headline());
    assert!(report.title().ends_with("lost when the leader was partitioned; durability is waived"));
    let failover = "1 failover; n1 and n2 reported leading at once for 2 s.";
    for text in formats(&sample) {
        assert!(text.contains(lead) && text.contains(failover), "{text}");
    }
}

#[test]
fn every_guarantee_appears_in_every_format() {
    let sample = failover(false, &["lease=false"]);
    for text in formats(&sample).iter().filter(|text| !text.starts_with('{')) {
        let rows = ["Acknowledged writes survive", "One leader at a time", "No service crashes"];
        assert!(rows.iter().chain(&["violated", "held"]).all(|row| text.contains(row)), "{text}");
    }
}

#[test]
fn every_gap_appears_in_every_format() {
    let gaps: Vec<_> = (1..=40).map(|i| format!("n{i} never served a client")).collect();
    for sample in [failover(true, &[]), failover(false, &[]), samples::empty()] {
        for text in formats(&sample.with_gaps(&gaps)) {
            assert!(gaps.iter().all(|gap| text.contains(gap)), "{text}");
        }
    }
}

#[test]
fn a_run_says_what_it_did_not_challenge_and_a_failed_run_is_not_valid() {
    let mut sample = failover(true, &[]);
    assert!(formats(&sample).iter().all(|text| text.contains("No fault challenged")));
    sample.record.ending = Ending::Infrastructure { reason: "n3 went away".into() };
    assert_eq!(sample.report().verdict(), Verdict::Unknown);
    assert!(formats(&sample).iter().all(|text| text.contains("n3 went away")));
}

#[test]
fn an_unknown_title_is_short_and_its_advice_is_given_once() {
    let gap = "no failover happened, because the leader never changed; raise --time".to_owned();
    let sample = failover(true, &[]).with_gaps(&[gap]);
    let title = sample.report().title();
    assert!(title.ends_with(": inconclusive, because no failover happened"), "{title}");
    assert_eq!(sample.file("report.md").matches("the leader never changed").count(), 1);
}

#[test]
fn the_terminal_fits_80_columns_and_a_log_has_no_lock_vocabulary() {
    for sample in [failover(false, &[]), failover(true, &[])] {
        let checks = sample.checks.iter().map(deposed_report::check_line);
        let lines = checks.chain(sample.report().closing("report.html", "a2fe8d"));
        let text: String = lines.map(|line| format!("{line}\n")).collect();
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(!text.contains(" lock") && !text.contains("accepted"), "{text}");
    }
}

#[test]
fn only_unexplained_writes_through_an_isolated_node_cast_doubt_on_a_partition() {
    for (server, is_doubted) in [("n1", true), ("n2", false)] {
        let mut script = samples::Script::default();
        script.fault("partition", 1_000, 3_000, "n1", &json!({ "isolated": true }));
        let reply = json!(["log", { "id": "a1", "node": server, "epoch": 1 }]);
        script.operation(2_000, 0, "n1", "append", [json!(["log", { "id": "a1" }]), reply]);
        let names_no_server = json!(["log", { "id": "a2" }]);
        script.operation(2_500, 0, "n1", "append", [names_no_server.clone(), names_no_server]);
        let page = script.check("failover-log", 4, &Stats::default()).file("report.md");
        assert_eq!(page.contains("went on committing"), is_doubted, "{page}");
    }
}

#[test]
fn the_result_of_shrinking_is_shown() {
    let summary = "One fault reproduces it in 4 of 5 runs";
    let command = "deposed run --plan min";
    let shrink = Some(ShrinkSummary { summary: summary.into(), command: Some(command.into()) });
    let page = Sample { shrink, ..failover(false, &[]) }.file("report.md");
    assert!(page.contains(summary) && page.contains(command));
}

#[test]
fn output_is_repeatable_and_results_can_be_read_back() {
    let sample = failover(false, &[]);
    assert_eq!(sample.report().files(), failover(false, &[]).report().files());
    let results: Results = serde_json::from_str(&sample.file("results.json")).unwrap();
    assert_eq!(results, sample.report().results());
}

#[test]
fn markdown_refers_to_self_contained_diagrams() {
    let files = samples::crowded().report().files();
    let markdown = samples::find(&files, "report.md");
    assert_eq!(markdown.matches("report-witness-").count(), 9, "one for each kind");
    for image in markdown.lines().filter(|line| line.starts_with("![")) {
        let svg = samples::find(&files, image.split(['(', ')']).nth(1).unwrap());
        assert!(svg.starts_with("<svg") && svg.contains("<style>") && !svg.contains("var("));
    }
}

#[test]
fn hostile_text_is_neither_markup_nor_control_characters() {
    let sample = samples::hostile();
    let is_control = |c: char| c.is_control() && c != '\n' || c == '\u{202e}';
    assert!(!formats(&sample)[0].contains(is_control));
    for file in sample.report().files().iter().filter(|file| file.name != "results.json") {
        assert!(!file.text.contains(is_control), "{}", file.name);
        let outside_code: String = file.text.split("``").step_by(2).collect();
        assert!(!outside_code.contains("<img"), "{}", file.name);
    }
}

#[test]
fn a_long_history_is_reduced_to_the_window_around_its_witness() {
    let page = samples::stale_read(10_000).file("report.html");
    assert!(page.len() < 4_000_000, "{} bytes", page.len());
    assert!(page.contains("of 10,003 operations within"));
    assert!(page.contains("\"read → n3\"") && page.contains("\"write 0\\u003c"));
    assert!(!page.contains("\"write 9999\\u003c"));
}

#[test]
fn a_witness_marks_the_contradiction_and_counts_what_it_leaves_out() {
    let mut sample = samples::stale_read(97);
    assert_eq!(sample.report().title(), "store 3.0: stale reads on 1 key without any fault");
    let diagram = sample.file("report-witness-1.svg");
    for part in ["T3: read → n3", "operation ok offending", "curve contradictory"] {
        assert!(diagram.contains(part), "{part}");
    }
    let anomaly = &mut sample.checks[0].analysis.anomalies[0];
    anomaly.witness = (0..200).step_by(2).map(Position::new).collect();
    assert!(sample.file("report.md").contains("76 further operations"));
}
