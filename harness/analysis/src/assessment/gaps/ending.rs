//! Gaps of a run that ended early, or whose records are incomplete.

use super::Gap;
use crate::{Assessment, Ending, GapCause, Status};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let record = assessment.run.record;
    // A run that stops at a violation still makes its checkpoint and its final reads.
    let has_violation =
        assessment.findings.iter().any(|finding| finding.status == Status::Violation);
    let is_whole = has_violation && record.ending.is_as_planned();
    let early = early_end(&record.ending)
        .filter(|_| !is_whole)
        .map(|reason| Gap::new(reason).caused_by(GapCause::Harness));
    let missing = record.missing.iter().map(|reason| Gap::new(reason).caused_by(GapCause::Records));
    early.into_iter().chain(missing).chain(record.unfinished.iter().map(Gap::new)).collect()
}

fn early_end(ending: &Ending) -> Option<String> {
    Some(match ending {
        Ending::Normal => return None,
        Ending::Interrupted { by } => format!("the run was stopped early by {by}"),
        Ending::CrashedInSetup => {
            "the store crashed during setup, so nothing else was tested".into()
        }
        Ending::Client { reason } => format!("the client failed, not the store: {reason}"),
        Ending::Infrastructure { reason } => format!("the run failed: {reason}"),
        Ending::Bug { reason } => format!("a bug in deposed ended the run: {reason}"),
        Ending::Unknown => {
            "the run has no record of finishing, so recovery and node logs are unchecked".into()
        }
    })
}

#[cfg(test)]
mod tests {
    use deposed_checkers::{Budget, Checker, Verdict};

    use crate::script::{assert_gap_in, history, plan};
    use crate::{Assessment, Check, Crashes, Ending, Run, RunRecord, checkers};

    #[test]
    fn a_failed_setup_is_the_only_gap() {
        let plan = &plan();
        let history = &history("");
        let crashes = &Crashes::default();
        for record in &[
            RunRecord { ending: Ending::CrashedInSetup, ..RunRecord::default() },
            RunRecord { missing: vec!["the setup failed".into()], ..RunRecord::default() },
        ] {
            let check = |checker: &dyn Checker| Check {
                analysis: checker.check(history, &Budget::unlimited()),
                elapsed_ms: 0,
            };
            let waivers = &deposed_core::Waivers::new(&plan.system.guarantees, history);
            let checkers = checkers(plan, record, history, crashes, waivers);
            let checks = &Vec::from_iter(checkers.iter().map(|checker| check(&**checker)));
            let assessment = Assessment::new(Run { plan, record, history, crashes, checks });
            let [gap] = &assessment.gaps[..] else { panic!("{:?}", assessment.gaps) };
            assert!(gap.reason.contains("setup"), "{gap}");
            assert_eq!(assessment.verdict(), Verdict::Unknown);
        }
    }

    #[test]
    fn an_incomplete_run_is_not_valid() {
        let complete = RunRecord::default;
        for (record, expected) in [
            (RunRecord { ending: Ending::Unknown, ..complete() }, "no record"),
            (
                RunRecord { ending: Ending::Interrupted { by: "SIGINT".into() }, ..complete() },
                "SIGINT",
            ),
            (RunRecord { missing: vec!["no logs".into()], ..complete() }, "no logs"),
        ] {
            assert_gap_in(&plan(), &record, "ok:n1 ok:n2", expected);
        }
    }
}
