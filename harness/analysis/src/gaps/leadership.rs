//! Gaps of a run that should have tested a failover.

use deposed_history::{failovers, leadership};

use super::Gap;
use crate::{Assessment, Ending, Run};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    // After an early end, a missing failover would only restate it.
    let complete = assessment.run.record.ending == Ending::Normal;
    Vec::from_iter(missing_failover(assessment.run).filter(|_| complete))
}

fn missing_failover(Run { plan, history, .. }: Run<'_>) -> Option<Gap> {
    let default = plan.workload.tests_failover && !plan.faults.is_empty();
    let required = plan.required.failovers.unwrap_or(default.into());
    let polls = leadership(history);
    let (reason, advice) = match failovers(history).len() as u64 {
        seen if seen >= required => return None,
        _ if polls.iter().all(|poll| poll.leaders.is_empty()) => (
            "no leader was ever observed, so no failover can be shown",
            "add or fix [primaries] in system.toml",
        ),
        0 => (
            "no failover happened, because the leader never changed",
            "target the leader (--faults kill:primaries or partition:primaries), and make \
             --fault-duration longer than the store's failure detection",
        ),
        seen => {
            let reason = format!("only {seen} of {required} required failovers happened");
            return Some(Gap::new(reason).advice("raise --time"));
        }
    };
    Some(
        Gap::new(reason)
            .advice(format!("{advice}; if no failover is expected, pass --min-failovers 0")),
    )
}

#[cfg(test)]
mod tests {
    use crate::RunRecord;
    use crate::script::{assert_gap_in, plan};

    #[test]
    fn a_failover_workload_needs_a_failover() {
        let mut plan = plan();
        plan.workload.tests_failover = true;
        for (script, expected) in
            [("", "[primaries]"), ("lead:n1", "never changed"), ("lead:n1 lead:n2", "")]
        {
            assert_gap_in(&plan, &RunRecord::default(), &format!("ok:n1 ok:n2 {script}"), expected);
        }
    }
}
