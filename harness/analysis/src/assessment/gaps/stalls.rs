//! The gap of a run that deposed itself was unable to drive for much of its time.

use std::time::Duration;

use deposed_history::{StallCause, stalls};

use super::Gap;
use crate::{Assessment, GapCause, SECOND};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let run = assessment.run;
    let planned = run.plan.limits.time;
    let mut stalls = stalls(run.history);
    stalls.retain(|stall| Duration::from_nanos(stall.from) < planned);
    let total = stalls
        .iter()
        .map(|s| Duration::from_nanos(s.to).min(planned) - Duration::from_nanos(s.from));
    let total: Duration = total.sum();
    let longest = stalls.iter().max_by_key(|stall| stall.to - stall.from);
    // Clients may have failed for as long as a store may take to recover, and nobody can say why.
    let hides_outage = stalls.iter().any(|stall| {
        stall.cause == StallCause::Unreachable
            && Duration::from_nanos(stall.to - stall.from) >= run.plan.limits.recovery_time()
    });
    let gap = longest.filter(|_| 2 * total > planned || hides_outage).map(|longest| {
        let (cause, advice) = match longest.cause {
            StallCause::Controller => ("the controller was stalled", "do not suspend or overload it"),
            StallCause::ClientStart => ("all clients were restarting", "raise --concurrency"),
            StallCause::Unreachable => {
                ("the controller could not reach a node by SSH", "check the link to the nodes")
            }
        };
        let lost = total.as_secs();
        let at = longest.from / SECOND;
        let reason = format!(
            "{lost} of {} s tested nothing: {cause} from {at} s on, which says nothing about the store",
            planned.as_secs()
        );
        // A stall that was over before the final reads does not explain what those lack.
        let reaches_end = stalls.iter().any(|stall| stall.to >= assessment.load_ns);
        let cause = if reaches_end { GapCause::Harness } else { GapCause::TooLittleTested };
        Gap::new(reason).advice(advice).caused_by(cause)
    });
    Vec::from_iter(gap)
}

#[cfg(test)]
mod tests {
    use deposed_history::{HarnessStall, Header, History, Op};

    use super::*;
    use crate::script::{history, plan};
    use crate::{Run, RunRecord};

    #[test]
    fn an_unreachable_node_is_a_failure_of_the_harness_and_casts_no_doubt() {
        let mut ops = Vec::from_iter(history("ok:n1 refuse:n2").ops().map(|op| op.to_op()));
        ops.push(
            HarnessStall { cause: StallCause::Unreachable, from: 4 * SECOND, to: 30 * SECOND }
                .to_op(),
        );
        let history = &History::from_ops(Header::default(), &ops);
        let plan = &plan();
        let record = &RunRecord::default();
        let crashes = &Default::default();
        let assessment = Assessment::new(Run { plan, record, history, crashes, checks: &[] });
        assert!(assessment.gaps[0].reason.contains("could not reach a node by SSH"));
        assert!(assessment.gaps.len() > 1 && assessment.unjudged().is_empty());
    }

    #[test]
    fn a_stall_is_neither_an_outage_nor_testing() {
        for (seconds, gaps) in [(5, 0), (9, 1)] {
            // A write is in flight throughout the stall.
            let script = history("ok-write:n1 ok-write:n2 ok-write:n1");
            let mut ops: Vec<Op> = script.ops().map(|op| op.to_op()).collect();
            ops.iter_mut().for_each(|op| op.time = op.index.div_ceil(2) * SECOND / 2);
            let from = ops[4].time;
            let to = ops[4].time + seconds * SECOND;
            ops[5].time = to;
            ops.insert(5, HarnessStall { cause: StallCause::Controller, from, to }.to_op());
            let history = &History::from_ops(Header::default(), &ops);
            let plan = &plan();
            let record = &RunRecord::default();
            let crashes = &Default::default();
            let assessment = Assessment::new(Run { plan, record, history, crashes, checks: &[] });
            assert_eq!((assessment.metrics.availability, assessment.gaps.len()), (Some(1.0), gaps));
            assert_eq!(assessment.metrics.latency_p99_ns, Some(SECOND / 2));
            assert_eq!(assessment.metrics.stalled_ns, seconds * SECOND);
        }
    }
}
