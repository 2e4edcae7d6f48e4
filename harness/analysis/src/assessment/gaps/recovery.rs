//! The gaps of a run in which the store was not shown to serve again after its faults.

use deposed_checkers::Guarantee;

use super::Gap;
use crate::Assessment;
use crate::recovery::{Doubt, RecoveryResult, Subject};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let recovery = &assessment.recovery;
    let Some(problem) = recovery.first_problem() else { return Vec::new() };
    let mut gap =
        Gap::new(format!("recovery was not shown after all faults were healed: {problem}"));
    if !recovery.results.iter().any(leaves_data_unchecked) {
        gap = gap.of(Guarantee::Recovery);
    }
    let doubt = problem.failure().and_then(|failure| failure.doubt);
    let advice = match doubt {
        Some(Doubt::Brief | Doubt::Partial) => "if it only needs longer, raise --recovery-time",
        Some(Doubt::BusyMachine) => {
            "a busy machine may have slowed the store down, so repeat the run on an idle one"
        }
        Some(Doubt::WrongClock) => {
            "if the store relies on its clocks, declare the guarantee `clock_error`"
        }
        Some(Doubt::Fault) => {
            "a store may refuse to serve after a disk fault, a late removal or a clock beyond its bounds, so repeat the run without one"
        }
        Some(Doubt::SlowReads) => "if a read only needs longer, raise --op-timeout",
        _ => return vec![gap],
    };
    vec![gap.advice(advice)]
}

/// Reports stalls of writes that would be a violation but for the machine's load.
pub(super) fn recurring_stalls(assessment: &Assessment<'_>) -> Vec<Gap> {
    let mut stalls = assessment.recovery.stalls().filter(|(subject, stall)| {
        matches!(subject, Subject::Majority)
            && matches!(stall.doubt, Some(Doubt::BusyMachine | Doubt::Once))
    });
    let Some((_, second)) = stalls.nth(1) else { return Vec::new() };
    let gap = Gap::new(format!("more than once on a busy machine, {}", second.summary));
    vec![gap.of(Guarantee::Progress).advice("repeat the run on an idle one")]
}

/// If reads fail, nothing shows what became of the data, and no guarantee is tested.
fn leaves_data_unchecked(result: &RecoveryResult) -> bool {
    result.is_problem()
        && matches!(
            result.subject,
            Subject::Store
                | Subject::Keys { node: None, .. }
                | Subject::Operation { writes: false, .. }
        )
}
