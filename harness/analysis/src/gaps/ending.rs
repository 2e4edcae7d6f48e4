//! Gaps of a run that ended early, or whose records are incomplete.

use super::Gap;
use crate::{Assessment, Ending};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let record = assessment.run.record;
    early_end(&record.ending).iter().chain(&record.missing).map(Gap::new).collect()
}

fn early_end(ending: &Ending) -> Option<String> {
    Some(match ending {
        Ending::Normal => return None,
        Ending::Interrupted { by } => format!("the run was stopped early by {by}"),
        Ending::CrashedInSetup => {
            "the store crashed during setup, so nothing else was tested".into()
        }
        Ending::Client { reason } => format!("the client failed, not the store: {reason}"),
        Ending::Infrastructure { reason } => format!("the run failed, not the store: {reason}"),
        Ending::Bug { reason } => format!("a bug in deposed ended the run: {reason}"),
        Ending::Unknown => {
            "the run has no record of finishing, so recovery and node logs are unchecked".into()
        }
    })
}

#[cfg(test)]
mod tests {
    use crate::script::{assert_gap_in, plan};
    use crate::{Ending, RunRecord};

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
