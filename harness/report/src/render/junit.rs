//! Renders `junit.xml`: a test suite for the run, with a test case for each guarantee.

use std::time::Duration;

use deposed_analysis::{Ending, GuaranteeResult, Standing, Status};
use deposed_checkers::AnomalyKind;
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};

use crate::summary::Report;
use crate::summary::headline::phrase;
use crate::summary::witness::abridge;
use crate::text::clean;

pub(super) fn render(report: &Report<'_>) -> String {
    let plan = report.run.plan;
    let mut suite = TestSuite::new(clean(&plan.system.name));
    suite.set_timestamp(plan.created).set_time(Duration::from_nanos(report.counts.span_ns));
    let failovers = report.timeline.polled.then_some(report.timeline.failovers.len());
    for (name, value) in [
        ("id", plan.id.clone()),
        ("seed", plan.seed.to_string()),
        ("version", plan.system_version().unwrap_or("unknown").into()),
        ("verdict", report.verdict().to_string()),
        ("failovers", failovers.map_or("unknown".into(), |count| count.to_string())),
        ("title", report.title()),
        ("reason", report.headline()),
        ("report", "report.html".into()),
    ] {
        suite.add_property((name, clean(&value).as_str()));
    }
    for mut case in report
        .guarantees
        .iter()
        .map(|result| guarantee_case(report, result))
        .chain([coverage_case(report)])
        .chain(ending_case(report))
    {
        case.set_classname(clean(&format!("{}.{}", plan.system.name, plan.cell())));
        suite.add_test_case(case);
    }
    let checks =
        report.analyses().map(|a| clean(&format!("{} {}: {}", a.checker, a.verdict, a.summary)));
    suite.set_system_out(Vec::from_iter(checks).join("\n"));
    let mut junit = quick_junit::Report::new(clean(&format!("deposed {}", plan.cell())));
    junit.set_timestamp(plan.created).add_test_suite(suite);
    junit.to_string().expect("writing to memory cannot fail")
}

/// Returns a test case that passes only if the guarantee held.
fn guarantee_case(report: &Report<'_>, result: &GuaranteeResult) -> TestCase {
    let summary = clean(&format!("{}: {}", result.standing.as_str(), report.basis(result)));
    let mut status = match result.standing {
        Standing::Held { .. } => TestCaseStatus::success(),
        Standing::Waived { .. } | Standing::NotChallenged { .. } | Standing::NotTested { .. } => {
            TestCaseStatus::skipped()
        }
        Standing::Violated { .. } => TestCaseStatus::non_success(NonSuccessKind::Failure),
    };
    status.set_message(summary.clone());
    if let Standing::Violated { anomalies } = &result.standing {
        status.set_description(proofs(report, anomalies).join("\n"));
        if let Some(worst) = anomalies.first() {
            status.set_type(clean(worst.as_str()));
        }
    }
    let mut case = TestCase::new(result.guarantee.title(), status);
    case.set_system_out(summary);
    case
}

/// Returns the lines of one proof for each of these kinds of violation.
fn proofs(report: &Report<'_>, kinds: &[AnomalyKind]) -> Vec<String> {
    let mut lines = Vec::new();
    for finding in &report.findings {
        if finding.status == Status::Violation && kinds.contains(finding.kind) {
            lines.push(clean(&format!("{}: {}", finding.kind, phrase(finding))));
            let example = finding.examples.iter().take(1);
            let proof = example.flat_map(|example| {
                [example.summary.clone()].into_iter().chain(example.argument())
            });
            lines.extend(abridge(proof.collect(), 30).iter().map(|line| format!("  {line}")));
        }
    }
    lines
}

/// Returns a test case that is skipped if the run did not test enough.
fn coverage_case(report: &Report<'_>) -> TestCase {
    let reasons = [report.gap_sentences(), report.undecided()].concat();
    let mut status =
        if reasons.is_empty() { TestCaseStatus::success() } else { TestCaseStatus::skipped() };
    status.set_message(clean(&reasons.join(" ")));
    TestCase::new("coverage", status)
}

/// Returns a test case for a run that did not end as planned.
fn ending_case(report: &Report<'_>) -> Option<TestCase> {
    let error = TestCaseStatus::non_success(NonSuccessKind::Error);
    let (mut status, kind) = match report.run.record.ending {
        Ending::Normal | Ending::CrashedInSetup | Ending::Unknown => return None,
        Ending::Interrupted { .. } => (TestCaseStatus::skipped(), "interrupted"),
        Ending::Infrastructure { .. } => (error, "infrastructure"),
        Ending::Client { .. } => (error, "client"),
        Ending::Bug { .. } => (error, "bug"),
    };
    status.set_message(clean(&report.ending()?)).set_type(kind);
    Some(TestCase::new("run", status))
}
