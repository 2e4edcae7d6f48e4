//! Renders `junit.xml`: a test suite for the run, with a test case for each checker.

use std::time::Duration;

use deposed_analysis::{Check, Ending, Status};
use deposed_checkers::{Analysis, Verdict};
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};

use crate::summary::Report;
use crate::summary::headline::phrase;
use crate::summary::witness::abridge;
use crate::text::clean;

pub(super) fn render(report: &Report<'_>) -> String {
    let plan = report.run.plan;
    let mut suite = TestSuite::new(clean(&plan.system.name));
    suite.set_timestamp(plan.created).set_time(Duration::from_nanos(report.counts.span_ns));
    for (name, value) in [
        ("id", plan.id.clone()),
        ("seed", plan.seed.to_string()),
        ("version", plan.system_version().unwrap_or("unknown").into()),
        ("verdict", report.verdict().to_string()),
        ("failovers", report.timeline.failovers.len().to_string()),
        ("title", report.title()),
        ("reason", report.headline()),
        ("report", "report.html".into()),
    ] {
        suite.add_property((name, clean(&value).as_str()));
    }
    for mut case in report
        .run
        .checks
        .iter()
        .map(|check| check_case(report, check))
        .chain([coverage_case(report)])
        .chain(ending_case(report))
    {
        case.set_classname(clean(&format!("{}.{}", plan.system.name, plan.cell())));
        suite.add_test_case(case);
    }
    let mut junit = quick_junit::Report::new(clean(&format!("deposed {}", plan.cell())));
    junit.set_timestamp(plan.created).add_test_suite(suite);
    junit.to_string().expect("writing to memory cannot fail")
}

fn check_case(report: &Report<'_>, Check { analysis, elapsed_ms }: &Check) -> TestCase {
    let reasons: Vec<_> = analysis.undecided.iter().map(|part| clean(&part.reason)).collect();
    let mut status = match analysis.verdict {
        Verdict::Valid => TestCaseStatus::success(),
        Verdict::Unknown => TestCaseStatus::skipped(),
        Verdict::Invalid => TestCaseStatus::non_success(NonSuccessKind::Failure),
    };
    match analysis.anomalies.first() {
        None => status.set_message(reasons.join("; ")),
        Some(first) => status
            .set_message(clean(&first.summary))
            .set_type(clean(&first.name))
            .set_description([proofs(report, analysis), reasons].concat().join("\n")),
    };
    let mut case = TestCase::new(clean(&analysis.checker), status);
    case.set_time(Duration::from_millis(*elapsed_ms)).set_system_out(clean(&analysis.summary));
    case
}

/// Returns the lines of one proof for each kind of violation that a checker found.
fn proofs(report: &Report<'_>, analysis: &Analysis) -> Vec<String> {
    let mut lines = Vec::new();
    for finding in &report.findings {
        if finding.status == Status::Violation && std::ptr::eq(finding.analysis, analysis) {
            lines.push(clean(&format!("{}: {}", finding.name, phrase(finding))));
            let proof = finding.examples.iter().take(1).flat_map(|example| example.argument());
            lines.extend(abridge(proof.collect(), 30).iter().map(|line| format!("  {line}")));
        }
    }
    lines
}

/// Returns a test case that is skipped if the run did not test enough.
fn coverage_case(report: &Report<'_>) -> TestCase {
    let mut status =
        if report.gaps.is_empty() { TestCaseStatus::success() } else { TestCaseStatus::skipped() };
    status.set_message(report.gap_sentences().join(" "));
    TestCase::new("coverage", status)
}

/// Returns a test case for a run that did not end as planned.
fn ending_case(report: &Report<'_>) -> Option<TestCase> {
    let error = TestCaseStatus::non_success(NonSuccessKind::Error);
    let (mut status, kind) = match report.run.record.ending {
        Ending::Normal | Ending::Unknown => return None,
        Ending::Interrupted { .. } => (TestCaseStatus::skipped(), "interrupted"),
        Ending::Infrastructure { .. } => (error, "infrastructure"),
        Ending::Client { .. } => (error, "client"),
        Ending::Bug { .. } => (error, "bug"),
    };
    status.set_message(clean(&report.ending()?)).set_type(kind);
    Some(TestCase::new("run", status))
}
