//! The suite dashboard in a browser.

use deposed_analysis::nightly::{
    CellResult, CellStatus, KnownIssue, Night, TestedConfig, Triage, TrialResult,
};
use deposed_analysis::{FindingSummary, Severity, Signature};
use deposed_report::dashboard::dashboard;
use serde_json::json;

use crate::chromium::Chromium;

const HOSTILE: &str = "\"'></script></title><img src=http://x.invalid onerror=alert(1)>";

fn cell(name: &str, status: CellStatus, anomaly: Option<&str>) -> CellResult {
    let run = TrialResult {
        version: Some(HOSTILE.into()),
        reason: HOSTILE.into(),
        complete: true,
        findings: Vec::from_iter(anomaly.map(|anomaly| {
            FindingSummary::new(
                Signature::new(name, anomaly).with_message(HOSTILE, &[]),
                Severity::Violation,
            )
        })),
        ..TrialResult::default()
    };
    CellResult {
        name: name.into(),
        about: HOSTILE.into(),
        detail: HOSTILE.into(),
        subject: TestedConfig { system: name.into(), ..TestedConfig::default() },
        status,
        unexpected: run.findings.clone(),
        link: Some(format!("{}.html", status.as_str())),
        runs: vec![run],
        ..CellResult::default()
    }
}

#[test]
fn the_dashboard_filters_links_to_reports_and_escapes_text() {
    let issue = KnownIssue {
        system: HOSTILE.into(),
        anomalies: vec!["crash".into()],
        link: "javascript:alert(1)".into(),
        reason: HOSTILE.into(),
        ..KnownIssue::default()
    };
    let night = |path: &str, alpha, beta| Night {
        suite: "s".into(),
        path: path.into(),
        cells: vec![
            cell(HOSTILE, CellStatus::Known, Some("crash")),
            alpha,
            cell("beta", beta, None),
        ],
        known_issues: vec![issue.clone()],
        ..Night::default()
    };
    let nights = [
        night("1", cell("alpha", CellStatus::Passed, None), CellStatus::Passed),
        night("2", cell("alpha", CellStatus::Failed, Some("stale-read")), CellStatus::NotRun),
    ];
    let mut browser = Chromium::start();
    browser.open(&dashboard(&[Triage::new(&nights).unwrap()], nights[1].started));
    assert_eq!(browser.text("h1"), "1 new or changed finding, of safety; 2 cells need attention");
    // The page was current when it was written, in 1970.
    assert_eq!(browser.eval("document.querySelector('.overdue').checkVisibility()"), true);
    assert_eq!(browser.text("#findings .badge"), "new");
    assert_eq!(browser.text(".grid .name"), HOSTILE);
    assert_eq!(browser.eval("document.querySelectorAll('img, [href^=javascript]').length"), 0);

    let visible = "[...document.querySelectorAll('.grid .name')].filter(e => e.checkVisibility()).map(e => e.innerText)";
    browser.click("#attention");
    assert_eq!(browser.eval(visible), json!(["alpha", "beta"]));
    browser.click("#filter");
    browser.call("Input.insertText", json!({ "text": "ALPHA" }));
    assert_eq!(browser.eval(visible), json!(["alpha"]));

    let page = browser.eval("location.pathname");
    let report = std::path::Path::new(page.as_str().unwrap()).with_file_name("failed.html");
    std::fs::write(report, "<h1>The report</h1>").unwrap();
    browser.follow(".grid .failed");
    assert_eq!(browser.text("h1"), "The report");
    assert_eq!(browser.incidents, [""; 0]);
}
