//! The latest night as JUnit XML, as OpenMetrics text and as a chat message.

use deposed_analysis::nightly::{CellResult, CellStatus, FindingState, Night, Triage};
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};

use super::wording;

/// Chat services truncate or reject long messages.
const CHANGES_MAX: usize = 25;

/// Renders one test case per cell. Known issues are skipped cases; missing results are errors.
pub fn junit(triage: &Triage<'_>) -> String {
    let mut suite = TestSuite::new(triage.latest.suite.as_str());
    for cell in &triage.latest.cells {
        let mut status = match cell.status {
            CellStatus::Passed => TestCaseStatus::success(),
            CellStatus::Known | CellStatus::Tolerated => TestCaseStatus::skipped(),
            CellStatus::Failed | CellStatus::Missed => {
                TestCaseStatus::non_success(NonSuccessKind::Failure)
            }
            CellStatus::Unknown | CellStatus::NotRun | CellStatus::Error => {
                TestCaseStatus::non_success(NonSuccessKind::Error)
            }
        };
        status.set_type(cell.status.as_str()).set_message(wording::result(cell));
        let mut case = TestCase::new(cell.name.as_str(), status);
        case.set_classname(format!("{}.{}", triage.latest.suite, cell.subject.system));
        case.add_properties(wording::local_link(triage.latest, cell).map(|link| ("report", link)));
        if let Some(run) = cell.runs.last().filter(|run| !run.is_validation) {
            case.add_property(("seed", &*run.seed.to_string())).set_system_out(run.reason.as_str());
        }
        suite.add_test_case(case);
    }
    if let Some(problem) = &triage.latest.problem {
        let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
        status.set_message(problem.as_str());
        suite.add_test_case(TestCase::new("the execution", status));
    }
    let mut report = quick_junit::Report::new("deposed");
    report.set_timestamp(triage.latest.started).add_test_suite(suite);
    report.to_string().expect("writing to memory cannot fail")
}

/// Renders gauges in the subset of OpenMetrics that Prometheus's text format shares.
pub fn metrics(triage: &Triage<'_>) -> String {
    let (night, mut text) = (triage.latest, String::new());
    let quote = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let mut gauge = |name: &str, help: &str, label: Option<&str>, samples: Vec<(&str, f64)>| {
        text += &format!("# HELP deposed_{name} {help}\n# TYPE deposed_{name} gauge\n");
        for (key, value) in samples {
            let label =
                label.map(|label| format!(",{label}=\"{}\"", quote(key))).unwrap_or_default();
            text +=
                &format!("deposed_{name}{{suite=\"{}\"{label}}} {value}\n", quote(&night.suite));
        }
    };
    let started = vec![("", night.started.timestamp() as f64)];
    gauge("suite_start_timestamp_seconds", "Start of the latest execution.", None, started);
    gauge(
        "suite_success",
        "Whether the execution finished and all cells are green.",
        None,
        vec![("", night.status().is_green().into())],
    );
    let cells = CellStatus::ALL.map(|status| (status.as_str(), night.count(status) as f64));
    gauge("suite_cells", "Cells by status.", Some("status"), cells.into());
    let findings = FindingState::ALL.map(|state| {
        (state.as_str(), triage.findings.iter().filter(|f| f.state == state).count() as f64)
    });
    gauge("suite_findings", "Findings by state.", Some("state"), findings.into());
    let green = night.cells.iter().map(|cell| (&*cell.name, cell.status.is_green().into()));
    gauge("cell_success", "Whether the cell is green.", Some("cell"), green.collect());
    let retries = night.cells.iter().map(|cell| (&*cell.name, cell.retries.len() as f64));
    gauge("cell_retries", "Attempts that had to be repeated.", Some("cell"), retries.collect());
    text + "# EOF\n"
}

/// Describes the changes since the previous night, escaped for Slack, if there are any.
/// `base` is the address or path at which the reader finds the results directory.
pub fn notification(triage: &Triage<'_>, base: &str) -> Option<String> {
    let base = base.trim_end_matches('/');
    let link = |cell: &CellResult| {
        cell.link.as_ref().map(|link| format!("\n  {base}/{link}")).unwrap_or_default()
    };
    let mut lines = Vec::from_iter(triage.latest.problem.clone());
    if lines.is_empty() && matches!(triage.nights, [.., Night { problem: Some(_), .. }, _]) {
        lines.push("the problem of the previous execution is gone".into());
    }
    let fails = |impact| triage.latest.fail_on.includes(impact);
    let findings = triage.findings.iter().filter(|it| it.is_news && fails(it.impact()));
    lines.extend(findings.map(|f| {
        format!("{}: {}{}", f.state.as_str(), wording::finding_line(f), link(f.last.cell))
    }));
    // An intermittent known issue is not news.
    let cells = triage
        .changed_cells()
        .filter(|(cell, before)| !(cell.status.is_green() && before.is_green()));
    lines.extend(cells.map(|(cell, _)| {
        format!(
            "{} is now {}: {}{}",
            cell.name,
            cell.status.as_str(),
            wording::result(cell),
            link(cell)
        )
    }));
    if lines.len() > CHANGES_MAX {
        let more = lines.split_off(CHANGES_MAX).len();
        lines.push(format!("and {more} more"));
    }
    let text = format!(
        "deposed {} ({} UTC)\n• {}\n{base}/dashboard.html",
        wording::headline(triage.latest),
        wording::date(triage.latest),
        lines.join("\n• ")
    );
    (!lines.is_empty()).then(|| escape_for_slack(&text))
}

/// Words a problem that could not be recorded in any night, escaped for Slack.
pub fn problem_notification(command: &str, problem: &str) -> String {
    escape_for_slack(&format!("deposed {command} failed\n• {problem}"))
}

fn escape_for_slack(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
