//! The latest night as JUnit XML.

use deposed_analysis::nightly::{CellStatus, Triage};
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};

use super::wording;

/// Renders one test case per cell. Known issues and deferred cells are skipped cases; missing results are errors.
pub fn junit(triage: &Triage<'_>) -> String {
    let mut suite = TestSuite::new(triage.latest.suite.as_str());
    for cell in &triage.latest.cells {
        let mut status = match cell.status {
            CellStatus::Passed => TestCaseStatus::success(),
            CellStatus::Deferred | CellStatus::Known | CellStatus::Tolerated => {
                TestCaseStatus::skipped()
            }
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
        if let Some(run) = cell.runs.last()
            && let Some(seed) = run.seed
        {
            case.add_property(("seed", &*seed.to_string())).set_system_out(run.reason.as_str());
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
