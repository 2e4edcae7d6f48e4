//! Gaps of a run that should have tested a failover, or whose leadership is in doubt.

use deposed_checkers::Guarantee;
use deposed_history::leadership;

use super::{Gap, too_little};
use crate::{Assessment, Doubt, Ending, GapCause, Interval, LeaderOverlap, SECOND, Status};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    // After an early end, a missing failover would only restate it.
    let complete = assessment.run.record.ending == Ending::Normal;
    let missing = no_leader(assessment)
        .or_else(|| missing_failover(assessment))
        .or_else(|| old_leader_untested(assessment));
    let missing = missing.or_else(|| never_replaced(assessment));
    Vec::from_iter(missing.filter(|_| complete))
}

/// Reports the signs of two leaders that are no proof, from the time in which one leader was promised.
pub(super) fn signs_of_two_leaders(assessment: &Assessment<'_>) -> Vec<Gap> {
    let is_violated = (assessment.findings.iter())
        .any(|f| f.status == Status::Violation && f.guarantees.contains(&Guarantee::OneLeader));
    if is_violated {
        return Vec::new();
    }
    let timeline = &assessment.timeline;
    let until = assessment.waivers.judged_until(Guarantee::OneLeader);
    let overlaps = timeline.leader_overlaps.iter().filter(|overlap| overlap.time.from < until);
    let mut gaps = Vec::from_iter(two_writers(overlaps));
    if let Some(regression) =
        timeline.epoch_regressions.iter().find(|regression| regression.time < until)
    {
        let gap =
            Gap::new(format!("{regression}, so epochs do not tell which leader is the later one"));
        gaps.push(gap.advice(
            "check that the store keeps its term across restarts, and that [primaries] prints it",
        ));
    }
    gaps.into_iter()
        .map(|gap| gap.of(Guarantee::OneLeader).caused_by(GapCause::Suspicious))
        .collect()
}

fn required_failovers(assessment: &Assessment<'_>) -> u64 {
    let plan = assessment.run.plan;
    let is_expected = plan.workload.tests_failover && !plan.system.is_leaderless;
    plan.required.failovers.unwrap_or((is_expected && !plan.faults.is_empty()).into())
}

/// Reports a status query that never named a leader. Faults then miss the leader, whatever the workload.
fn no_leader(assessment: &Assessment<'_>) -> Option<Gap> {
    let was_asked = !leadership(assessment.run.history).is_empty();
    // A store on one node need not elect anyone.
    let is_replicated = assessment.run.plan.cluster.nodes.len() != 1;
    if assessment.timeline.polled {
        None
    } else if was_asked && is_replicated {
        let gap = too_little("[primaries] never reported a leader, so failovers could not be seen");
        Some(gap.advice("try it with `deposed doctor`, or remove it if the store has no leader"))
    } else {
        (required_failovers(assessment) > 0).then(|| {
            too_little("no leader was ever observed, so no failover can be shown").advice(
                "pass --min-failovers 0, or add [primaries] to system.toml if the store has a leader",
            )
        })
    }
}

fn missing_failover(assessment: &Assessment<'_>) -> Option<Gap> {
    let required = required_failovers(assessment);
    match assessment.timeline.failovers.len() as u64 {
        seen if seen >= required => None,
        0 => Some(too_little("no failover happened, because the leader never changed").advice(
            "target the leader (--faults kill:primaries or partition:primaries), and make \
             --fault-duration longer than the store's failure detection; if no failover is \
             expected, pass --min-failovers 0",
        )),
        seen => {
            let reason = format!("only {seen} of {required} required failovers happened");
            Some(too_little(reason).advice("raise --time"))
        }
    }
}

/// Reports a store that declares a failover time, and yet stood still for as long as its leader was
/// out. That is a violation only if it recurs.
fn never_replaced(assessment: &Assessment<'_>) -> Option<Gap> {
    let plan = assessment.run.plan;
    let timeline = &assessment.timeline;
    let is_expected = plan.required.failovers != Some(0) && plan.system.guarantees.progress;
    if !is_expected || !timeline.failovers.is_empty() {
        return None;
    }
    let is_leader = |node: &&str| timeline.terms.iter().any(|term| term.node == *node);
    let (_, stall) = assessment.recovery.stalls().find(|(_, stall)| {
        let mut active = (assessment.faults.iter())
            .filter(|fault| Interval::of_fault(fault).distance(stall.from_ns) == 0);
        matches!(stall.doubt, Some(Doubt::Once | Doubt::BusyMachine))
            && active.any(|fault| fault.absent_nodes().iter().any(is_leader))
    })?;
    let gap = Gap::new(format!("the leader was never replaced: {}", stall.summary));
    Some(gap.of(Guarantee::Progress).at(stall.from_ns).advice(
        "if the store does not fail over by itself, remove failover_time or pass --min-failovers 0",
    ))
}

/// Reports failovers that gave the old leader nothing to overwrite and no stale value to serve.
fn old_leader_untested(assessment: &Assessment<'_>) -> Option<Gap> {
    let plan = assessment.run.plan;
    let is_tested = assessment.timeline.failovers.iter().any(|f| f.tested_old_leader());
    if is_tested || plan.required.only_handovers || required_failovers(assessment) == 0 {
        return None;
    }
    let at_stake = [Guarantee::Fencing, Guarantee::OneLeader, Guarantee::LinearizableReads];
    let guarantee = at_stake.into_iter().find(|&guarantee| {
        plan.workload.tests_failover
            && plan.workload.guarantees.contains(&guarantee)
            && !plan.system.guarantees.waives(guarantee)
    })?;
    let advice = match (plan.faults.duration, plan.faults.interval) {
        _ if plan.system.service.is_some() && !assessment.timeline.names_primaries => {
            "through a Service, that shows only if replies name their `node`"
        }
        // The clients of a sharded store may have been busy with the logs of other shards.
        (None, None)
            if assessment.timeline.failovers.iter().any(|f| f.change.to.group.is_some()) =>
        {
            "raise --time, or write more logs at a time (-o logs=N) so that clients reach every group"
        }
        (None, None) => "raise --time, or target the leader (--faults pause:primaries)",
        _ => "raise --fault-duration, or omit it and --fault-interval so that faults wait for that",
    };
    let reason = "no failover tested the old leader, because no client wrote through its successor \
                  while the fault still held it";
    Some(too_little(reason).advice(advice).of(guarantee))
}

/// Reports the longest period in which two reported leaders both acknowledged writes. Without epochs in
/// the replies, a history cannot tell that from leadership that moved back and forth between polls.
fn two_writers<'a>(overlaps: impl Iterator<Item = &'a LeaderOverlap>) -> Option<Gap> {
    let contested = overlaps.filter(|overlap| overlap.writes.len() > 1 && !overlap.is_handover);
    let overlap = contested.max_by_key(|overlap| overlap.time.length())?;
    let list = |words: Vec<String>| words.join(" and ");
    let nodes = list(overlap.writes.iter().map(|(node, _)| node.clone()).collect());
    let counts = list(overlap.writes.iter().map(|(_, count)| count.to_string()).collect());
    let group = overlap.group.as_ref().map(|group| format!(" group {group}")).unwrap_or_default();
    let [from, to] = [overlap.time.from, overlap.time.to].map(|at| at as f64 / SECOND as f64);
    let writes = match overlap.is_named {
        true => format!("they acknowledged {counts} writes"),
        false => format!("their clients had {counts} writes acknowledged"),
    };
    let reason = format!(
        "{nodes} reported leading{group} at once from {from:.1} s to {to:.1} s and {writes}, which \
         suggests a split brain that the replies do not prove"
    );
    Some(Gap::new(reason).at(overlap.time.from).advice(
        "have replies name their `node` and `epoch`; if these nodes lead different shards, print \
         group=NAME in [primaries]",
    ))
}

#[cfg(test)]
mod tests {
    use crate::script::NO_CRASHES;
    use deposed_core::plan::Plan;

    use super::*;
    use crate::leadership::script::history;
    use crate::{Run, RunRecord};

    fn plan(tests_failover: bool) -> Plan {
        let mut plan = crate::script::plan();
        plan.workload.tests_failover = tests_failover;
        plan.workload.guarantees = vec![Guarantee::OneLeader];
        plan
    }

    /// Asserts that each script has exactly the expected gap of this module, or none.
    #[track_caller]
    fn assert_gaps(plan: &Plan, cases: &[(&str, &str)]) {
        for (script, expected) in cases {
            let history = history(script);
            let record = RunRecord::default();
            let run =
                Run { plan, record: &record, history: &history, crashes: &NO_CRASHES, checks: &[] };
            let assessment = Assessment::new(run);
            let gaps = [gaps(&assessment), signs_of_two_leaders(&assessment)].concat();
            assert_eq!(gaps.len(), usize::from(!expected.is_empty()), "{script}: {gaps:?}");
            assert!(
                gaps.iter().all(|gap| gap.to_string().contains(expected)),
                "{script}: {gaps:?}"
            );
        }
    }

    #[test]
    fn a_failover_workload_needs_writes_through_the_successor_during_the_fault() {
        let untested = "no failover tested the old leader";
        assert_gaps(
            &plan(true),
            &[
                ("w:a", "add [primaries]"),
                ("lead:a w:a", "never changed"),
                ("lead:a pause:a lead:b w:b heal:a", ""),
                ("lead:a pause:a lead:b via:c heal:a", ""),
                ("lead:a pause:a lead:b fail:b heal:a w:b", untested),
                ("lead:a pause:a lead:b via:a w:a heal:a", untested),
                ("lead:a pause:a via:c fail:c lead:b heal:a", untested),
                ("lead:a pause:c lead:b w:b heal:c", untested),
                ("lead:a/x+c/y pause:a lead:b/x+c/y w:c heal:a", untested),
            ],
        );
        let mut switchover = plan(true);
        switchover.required.only_handovers = true;
        assert_gaps(&switchover, &[("lead:a pause:a heal:a lead:b w:b", "")]);
    }

    #[test]
    fn a_status_query_that_never_names_a_leader_is_a_gap_in_any_workload() {
        assert_gaps(&plan(false), &[("w:a", ""), ("lead: w:a", "never reported a leader")]);
    }

    #[test]
    fn two_leaders_matter_only_if_both_acknowledge_writes_in_one_group() {
        let contested = "lead:a lead:a+b w:a w:b w:a lead:a";
        assert_gaps(
            &plan(false),
            &[
                (
                    contested,
                    "a and b reported leading at once from 0.2 s to 1.8 s and they acknowledged 2 and 1",
                ),
                ("lead:a lead:a+b via:a via:b lead:b", "their clients had 1 and 1"),
                ("lead:a w:a lead:a+b fail:a w:b lead:b via:a", ""),
                ("lead:a lead:a+b w:a1 w:a1 w:b2 lead:b", ""),
                ("lead:a lead:a+b w:a1 w:b2 w:a1@other lead:b", "they acknowledged 2 and 1"),
                ("lead:b w:b2 lead:a+b w:a1@other w:b2 lead:b", "they acknowledged 1 and 1"),
                ("lead:a lead:a+b w:a1 w:b1 lead:b", "they acknowledged 1 and 1"),
                ("lead:a lead:a+b w:a w:b lead:b", "they acknowledged 1 and 1"),
                ("lead:a/x+b/y w:a w:b w:a", ""),
                ("lead:a lead:a+b renew:a via:b lead:b", ""),
                ("lead:a lead:a+b delete:a via:b lead:b", ""),
            ],
        );
        let mut waived = plan(false);
        waived.system.guarantees.apply("lease=false").unwrap();
        assert_gaps(&waived, &[(contested, "")]);
    }

    #[test]
    fn an_epoch_that_goes_back_is_reported() {
        assert_gaps(
            &plan(false),
            &[
                ("lead:a1 lead:b3 lead:b1", "b's epoch went back from 3 to 1"),
                ("w:a2 w:a1", "a's epoch went back from 2 to 1"),
                ("lead:a3/x lead:a1/y w:a2 w:a1@other", ""),
                ("lead:a1 lead:b2 lead:a1+b2", ""),
            ],
        );
    }
}
