//! The formats of a suite's report, on scripted nights.

use chrono::DateTime;
use deposed_analysis::nightly::{CellResult, CellStatus, Night, Triage};
use deposed_analysis::{FindingRecord, Severity, Signature};

use super::*;

#[test]
fn a_notification_names_and_links_a_finding_only_while_it_is_news() {
    let signature = Signature::new("toy", "crash").with_message("data corrupt", &[]);
    let id = signature.id();
    let found = FindingRecord::new(signature, Severity::Violation);
    let nights = ["0", "1"].map(|day| {
        let cell = CellResult {
            status: CellStatus::Failed,
            unexpected: vec![found.clone()],
            link: Some(format!("{day}/report.html")),
            ..CellResult::default()
        };
        Night { path: day.into(), cells: vec![cell], ..Night::default() }
    });
    let text = |nights| notification(&Triage::new(nights).unwrap(), "https://lab/");
    let first = text(&nights[..1]).unwrap();
    for part in ["new: crash “data corrupt”", &id, "https://lab/0/report.html"] {
        assert!(first.contains(part), "{part}: {first}");
    }
    assert_eq!(text(&nights), None);
}

#[test]
fn a_night_that_cannot_start_is_red_in_every_format() {
    let nights = [Night { problem: Some("no such option".into()), ..Night::default() }];
    let triage = &Triage::new(&nights).unwrap();
    assert!(metrics(triage).contains("deposed_suite_success{suite=\"\"} 0"));
    let page = dashboard(std::slice::from_ref(triage), DateTime::UNIX_EPOCH);
    assert!(!page.contains("No new findings"));
    for text in [page, junit(triage), markdown(triage), notification(triage, "").unwrap()] {
        assert!(text.contains("no such option"), "{text}");
    }
}
