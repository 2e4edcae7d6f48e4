//! Gaps in the evidence of faults.

use deposed_checkers::Guarantee;
use deposed_core::FaultPlan;
use deposed_core::scenario::Duty;
use deposed_history::orchestrator::blind_from;
use deposed_history::{Effect, Injection, UPGRADE_FAULT};

use super::{Gap, too_little};
use crate::{Assessment, GapCause, SECOND};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let incomplete = unfinished_upgrade(assessment).into_iter().chain(too_short(assessment));
    unhealed(assessment).into_iter().chain(incomplete).chain(blind_watch(assessment)).collect()
}

/// Reports the faults that may still be active.
pub(super) fn unhealed(assessment: &Assessment<'_>) -> Vec<Gap> {
    let unhealed = assessment.faults.iter().filter(|injection| !injection.is_healed());
    // The last checkpoint judges a member that the orchestrator has not brought back.
    unhealed.filter(|injection| !injection.is_by_orchestrator()).map(not_healed).collect()
}

/// Reports that the orchestrator may have acted unseen.
fn blind_watch(assessment: &Assessment<'_>) -> Option<Gap> {
    let seconds = blind_from(&assessment.timeline.orchestrator)?.max(0) as u64 / SECOND;
    let reason = format!(
        "deposed could not watch the orchestrator from {seconds} s on, so it may have missed kills"
    );
    let gap = Gap::new(reason).advice("the run's log has the error of the watch");
    Some(gap.caused_by(GapCause::Records))
}

/// Reports a fault that may still be active. Only the store can end a removal.
fn not_healed(injection: &Injection) -> Gap {
    let fault = &injection.fault;
    let nodes = injection.nodes.join(" ");
    match &injection.healing {
        Some(healing) if injection.has(|disturbance| disturbance.is_removed) => {
            Gap::new(format!("{nodes} was not seen to rejoin after {fault}: {}", healing.summary))
                .advice(format!("see nodes/{nodes}/, and try [membership] with `deposed doctor`"))
                .of(Guarantee::Recovery)
                .failing(Duty::Run { node: nodes })
                .at(injection.begin.time)
        }
        _ => Gap::new(format!("{fault} on {nodes} was not verified as healed"))
            .caused_by(GapCause::Harness),
    }
}

/// Reports an upgrade of which a step is missing or was not proven.
fn unfinished_upgrade(assessment: &Assessment<'_>) -> Option<Gap> {
    let upgrade = assessment.upgrade.as_ref().filter(|upgrade| !upgrade.is_complete())?;
    let reason = format!("the upgrade ended after {} of {} steps", upgrade.proven, upgrade.steps);
    let mut steps = assessment.faults.iter().filter(|fault| fault.fault == UPGRADE_FAULT);
    let faults = &assessment.run.plan.faults;
    Some(match steps.find(|step| step.effect() != Effect::Proven) {
        Some(step) => {
            let evidence =
                step.evidence.as_ref().map_or("no evidence was recorded", |e| &e.summary);
            too_little(format!("{reason}: {evidence}"))
        }
        None if faults.scenario.is_some() => {
            too_little(reason).advice("each injection of `upgrade` moves one node")
        }
        None => too_little(reason).advice("raise --time"),
    })
}

/// Reports faults that were cut short to fit into the run. Timing that the user chose is taken
/// to be intended.
fn too_short(assessment: &Assessment<'_>) -> Option<Gap> {
    let plan = assessment.run.plan;
    let time = assessment.unreached_failover_time()?;
    let FaultPlan { interval: None, duration: None, scenario: None, .. } = &plan.faults else {
        return None;
    };
    let has_none_to_show = plan.workload.tests_failover && plan.system.is_leaderless;
    plan.required.failovers.map_or(!has_none_to_show, |count| count > 0).then(|| {
        too_little(format!("no fault lasted as long as the system's failover time of {time:?}"))
            .advice("raise --time")
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use deposed_core::Node;

    use crate::RunRecord;
    use crate::script::{assert_gap, assert_gap_in, history, plan};

    #[test]
    fn a_default_duration_must_reach_the_failover_time() {
        // The scripted fault lasts 2 s.
        for (failover_s, duration, expected) in
            [(2, None, ""), (3, None, "failover time of 3s"), (3, Some(Duration::from_secs(2)), "")]
        {
            let mut plan = plan();
            plan.cluster.nodes = ["n1", "n2"].map(|n| Node::new(n, [10, 0, 0, 1].into())).into();
            plan.system.failover_time = Some(Duration::from_secs(failover_s));
            plan.faults.duration = duration;
            assert_gap_in(&plan, &RunRecord::default(), "ok:n1 ok:n2 kill:n1 heal:n1", expected);
            (plan.workload.tests_failover, plan.system.is_leaderless) = (true, true);
            assert_gap_in(&plan, &RunRecord::default(), "ok:n1 ok:n2 kill:n1 heal:n1", "");
        }
    }

    #[test]
    fn a_half_upgraded_cluster_is_not_valid() {
        for (rest, expected) in [
            ("", "the upgrade ended after 1 of 2 steps; raise --time"),
            ("upgrade:n2 wrong-build:n2 heal:n2", "after 1 of 2 steps: it runs the other build"),
            ("upgrade:n2 heal:n2", ""),
            ("roll-back:n1 heal:n1", ""),
        ] {
            assert_gap(&format!("ok:n1 ok:n2 upgrade:n1 heal:n1 {rest}"), expected);
        }
    }

    #[test]
    fn an_action_may_fail_under_a_fault() {
        let mut plan = plan();
        plan.system.actions = vec!["stop".into()];
        let refused = |script| crate::faults::refused_actions(&plan, &history(script)).len();
        assert_eq!(refused("disk-full:n1 stop:n1 heal:n1"), 1);
        assert_eq!(refused("disk-full:n1 heal:n1 stop:n1 heal:n1"), 0);
        assert_eq!(refused("disk-full:n1 kill:n1 heal:n1"), 0);
    }

    #[test]
    fn every_fault_must_be_healed() {
        assert_gap("ok:n1 ok:n2 kill:n1 heal:n1", "");
        assert_gap("ok:n1 ok:n2 kill:n1", "not verified as healed");
    }
}
