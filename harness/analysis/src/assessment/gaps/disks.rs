//! The gap of a run in which a disk filled up that no fault had filled.
//!
//! A store on such a disk may crash or lose writes through no defect of its own, and nothing shows
//! which anomalies the disk caused. So the run has no findings, and is never `invalid`.

use deposed_history::Injection;
use deposed_history::disturbance::Disk;

use super::Gap;
use crate::{Assessment, Crash, GapCause, Run};

/// The text of `ENOSPC`, without its first letter, whose case varies.
const NO_SPACE: &str = "o space left on device";

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let Some(disk) = full_disk(assessment.run, &assessment.faults) else { return Vec::new() };
    let reason =
        format!("{disk} filled up without a fault, so the run says nothing about the store");
    // The store may have filled it, so other runs do not make up for this one.
    let advice = "make room on it, or let the store write less";
    vec![Gap::new(reason).advice(advice).caused_by(GapCause::Suspicious)]
}

/// Names a disk that filled up without a fault.
pub(super) fn full_disk(run: Run<'_>, faults: &[Injection]) -> Option<String> {
    // A store may delete the file that it could not finish, so that its disk has room again.
    let had_no_space = |crash: &&Crash| {
        let is_cause = |fault: &Injection| fault.disturbance_on(&crash.node).disk == Disk::Failing;
        crash.message.as_ref().is_some_and(|message| message.contains(NO_SPACE))
            && !faults.iter().any(is_cause)
    };
    let logged = || run.crashes.found.iter().find(had_no_space);
    let seen = run.record.full_disks.first().cloned();
    seen.or_else(|| Some(format!("a disk of {}", logged()?.node)))
}

#[cfg(test)]
mod tests {
    use deposed_checkers::{AnomalyKind, Budget, Checker, Verdict};

    use super::*;
    use crate::script::{history, plan};
    use crate::{Check, Crashes, RunRecord};

    #[test]
    fn a_disk_that_fills_without_a_fault_is_never_a_violation() {
        for (script, message, full_disks, expected) in [
            ("", "panic: I/O error", vec![], Verdict::Invalid),
            ("", "panic: I/O error", vec!["/ on n1".into()], Verdict::Unknown),
            ("", "panic: no space left on device", vec![], Verdict::Unknown),
            ("disk-full:n1 heal:n1", "panic: no space left on device", vec![], Verdict::Invalid),
        ] {
            let crash = Crash { message: Some(message.into()), ..Crash::on("n1") };
            assert_eq!(crash.kind, AnomalyKind::Crash);
            let crashes = &Crashes { found: vec![crash], ..Crashes::default() };
            let plan = &plan();
            let history = &history(&format!("ok:n1 ok:n2 {script}"));
            let analysis = crashes.check(history, &Budget::unlimited());
            let checks = &[Check { analysis, elapsed_ms: 0 }];
            let record = &RunRecord { full_disks, ..RunRecord::default() };
            let assessment = Assessment::new(Run { plan, record, history, crashes, checks });
            assert_eq!(assessment.verdict(), expected, "{script} {message}");
            assert_eq!(assessment.findings.is_empty(), expected == Verdict::Unknown);
            assert!(expected == Verdict::Invalid || !assessment.unjudged().is_empty());
        }
    }
}
