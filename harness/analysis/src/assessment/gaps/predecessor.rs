//! The clients of a run that had lost the nodes, and woke up during this one.

use deposed_checkers::Verdict;

use crate::{Assessment, Gap, GapCause, Run};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    if !may_explain_anomaly(assessment.run) {
        return Vec::new();
    }
    let reason = "an earlier run on these nodes woke up, and its clients may have caused the anomalies of this one";
    vec![Gap::new(reason).advice("repeat the run").caused_by(GapCause::Harness)]
}

/// Returns whether a check has failed that such a client could have misled.
pub(super) fn may_explain_anomaly(run: Run<'_>) -> bool {
    run.record.has_met_predecessor
        && run.checks.iter().any(|check| check.analysis.verdict == Verdict::Invalid)
}
