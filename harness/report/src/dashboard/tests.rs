//! The formats of a suite's report, on scripted nights.

use chrono::DateTime;
use deposed_analysis::nightly::{CellResult, CellStatus, Figure, Night, Triage, TrialResult};
use deposed_analysis::{FindingSummary, Severity, Signature};

use super::*;

/// Returns the message of a night that has at most one.
fn notification(triage: &Triage<'_>, base: &str) -> Option<String> {
    let mut messages = notifications(triage, base);
    assert!(messages.len() <= 1, "{messages:?}");
    messages.pop()
}

#[test]
fn every_new_finding_is_named_in_some_message() {
    let crash = |letter| {
        Signature::new("toy", "crash").with_message(&format!("the part {letter} is broken"), &[])
    };
    let unexpected = Vec::from_iter(
        ('g'..='z').map(|letter| FindingSummary::new(crash(letter), Severity::Violation)),
    );
    let cell = CellResult {
        status: CellStatus::Failed,
        unexpected: unexpected.clone(),
        ..CellResult::default()
    };
    let nights = [Night { cells: vec![cell], ..Night::default() }];
    let messages = notifications(&Triage::new(&nights).unwrap(), "https://lab");
    assert!(
        messages.len() > 1 && messages.iter().all(|message| message.len() <= 2000),
        "{messages:?}"
    );
    assert!(unexpected.iter().all(|found| messages.concat().contains(&found.signature.id())));
}

#[test]
fn a_suite_that_no_longer_runs_has_no_metrics() {
    let day = |number| DateTime::UNIX_EPOCH + chrono::TimeDelta::days(number);
    let selection = [Night {
        suite: "part".into(),
        selection_of: Some("whole".into()),
        started: day(1),
        ..Night::default()
    }];
    let exported = |whole_began, today| {
        let whole =
            [Night { suite: "whole".into(), started: day(whole_began), ..Night::default() }];
        let text =
            metrics(&[Triage::new(&selection).unwrap(), Triage::new(&whole).unwrap()], day(today));
        ["part", "whole"].map(|name| text.contains(&format!("suite=\"{name}\"")))
    };
    assert_eq!(exported(0, 2), [true, true]);
    assert_eq!(exported(2, 3), [false, true]);
    assert_eq!(exported(2, 30), [false, false]);
}

#[test]
fn every_red_night_has_a_message_and_a_finding_is_new_until_it_was_told() {
    let signature = Signature::new("toy", "crash").with_message("data corrupt", &[]);
    let id = signature.id();
    let found = FindingSummary::new(signature, Severity::Violation);
    let mut nights = ["0", "1"].map(|day| {
        let cell = CellResult {
            status: CellStatus::Failed,
            unexpected: vec![found.clone()],
            link: Some(format!("{day}/report.html")),
            ..CellResult::default()
        };
        Night { path: day.into(), cells: vec![cell], ..Night::default() }
    });
    let text = |nights: &[Night]| notification(&Triage::new(nights).unwrap(), "https://lab/");
    let first = text(&nights[..1]).unwrap();
    for part in ["new: crash “data corrupt”", &id, "https://lab/0/report.html"] {
        assert!(first.contains(part), "{part}: {first}");
    }
    let second = text(&nights).unwrap();
    assert!(second.contains("is still failed") && !second.contains("new: "), "{second}");

    nights[0].is_untold = true;
    nights[1].cells = vec![CellResult { status: CellStatus::Passed, ..CellResult::default() }];
    assert!(text(&nights).unwrap().contains("new: crash “data corrupt”"));
    assert_eq!(text(&nights[1..]), None);
}

#[test]
fn a_message_fits_the_strictest_receiver() {
    let cell = |number| CellResult {
        name: format!("cell-{number}"),
        status: CellStatus::Error,
        detail: "<é>".repeat(500),
        link: Some("report.html".repeat(20)),
        ..CellResult::default()
    };
    let cells = (0..200).map(cell).collect();
    let problem = Some("&".repeat(9000));
    let nights = [Night { cells, problem, label: Some("<".repeat(900)), ..Night::default() }];
    let text = notification(&Triage::new(&nights).unwrap(), "https://lab").unwrap();
    assert!(text.len() <= 2000 && text.contains("cell-0") && text.contains(" more"), "{text}");
    assert!(problem_notification("suite run", &"<".repeat(9000)).len() <= 2000);
}

#[test]
fn a_slower_failover_is_posted_plotted_and_exported_although_its_cell_passes() {
    let night = |seconds: f64| {
        let figures = [(Figure::Failover, seconds)].into();
        let runs = vec![TrialResult { complete: true, figures, ..TrialResult::default() }];
        let name = "kills".into();
        let status = CellStatus::Passed;
        Night {
            cells: vec![CellResult { name, status, runs, ..CellResult::default() }],
            ..Night::default()
        }
    };
    let nights = [1.0, 1.0, 1.0, 10.0, 10.0, 10.0, 10.0].map(night);
    let posted = |count| notification(&Triage::new(&nights[..count]).unwrap(), "");
    assert_eq!([5, 7].map(posted), [None, None]);
    assert!(posted(6).unwrap().contains("longest failover of kills went from 1.00 s to 10.00 s"));
    let suites = [Triage::new(&nights).unwrap()];
    assert!(dashboard(&suites, DateTime::UNIX_EPOCH).contains("from 1.00 s to 10.00 s"));
    let sample = "deposed_cell_failover_seconds{suite=\"\",cell=\"kills\"} 10\n";
    assert!(metrics(&suites, DateTime::UNIX_EPOCH).contains(sample));
}

#[test]
fn a_night_that_cannot_start_is_red_in_every_format() {
    let nights = [Night { problem: Some("no such option".into()), ..Night::default() }];
    let triage = &Triage::new(&nights).unwrap();
    assert!(
        metrics(std::slice::from_ref(triage), DateTime::UNIX_EPOCH)
            .contains("deposed_suite_success{suite=\"\"} 0")
    );
    let page = dashboard(std::slice::from_ref(triage), DateTime::UNIX_EPOCH);
    assert!(!page.contains("No new findings"));
    for text in [page, junit(triage), markdown(triage), notification(triage, "").unwrap()] {
        assert!(text.contains("no such option"), "{text}");
    }
}
