//! The times in which an orchestrator kept a member waiting, or may have killed one without deposed's knowing.

use deposed_core::{Containers, Span};
use deposed_history::Injection;
use deposed_history::disturbance::ControlPlane;
use deposed_history::orchestrator::{Action, DatedAction, blind_from};

use crate::Interval;

/// Returns whether a fault on a host may have taken the operator or the API server with it. No failover is then due.
pub(crate) fn leaves_unmanaged(fault: &Injection) -> bool {
    fault.choice.get(Containers::UNMANAGED_PARAMETER).is_some()
}

/// Returns the time up to which a cut that ended with its member was seen not to leak.
pub(crate) fn leak_free_until(fault: &Injection) -> Option<u64> {
    let length = fault.evidence.as_ref()?.figures.get(Containers::LEAK_FREE_FIGURE)?;
    Some(fault.applied?.time + length.as_int()?.unsigned_abs())
}

/// Returns the error with which the start of a container has failed after a fault, if one has.
pub(crate) fn why_not_started(fault: &Injection) -> Option<&str> {
    let figures = &fault.healing.as_ref()?.figures;
    let mut own = fault.nodes.iter().filter_map(|node| figures.get(node));
    own.find_map(|figures| figures.get(Containers::NOT_STARTED_FIGURE)?.as_str())
}

/// Returns the times in which a member, or else any, waited for the orchestrator to start its container again.
/// They are disjoint and in order.
pub(crate) fn back_offs(actions: &[DatedAction], member: Option<&str>) -> Vec<Interval> {
    let mut waits = Vec::new();
    for (index, begin) in actions.iter().enumerate() {
        let Action::BackingOff { member: own } = &begin.action else { continue };
        if member.is_some_and(|member| member != own) {
            continue;
        }
        let end = actions[index..].iter().find(|later| {
            matches!(&later.action, Action::Started { member, .. } | Action::Deleted { member } if member == own)
        });
        let from = begin.from_ns.max(0) as u64;
        let to = end.map_or(u64::MAX, |end| end.to_ns.max(0) as u64);
        waits.push(Interval { from, to: to.max(from) });
    }
    Interval::union(waits)
}

/// Returns the nanoseconds of an interval that lie in those [`back_offs`].
pub(crate) fn backed_off_ns(
    actions: &[DatedAction],
    member: Option<&str>,
    during: Interval,
) -> u64 {
    let rest = during.without(&back_offs(actions, member));
    during.length().saturating_sub(rest.into_iter().map(Interval::length).sum())
}

/// Returns why the orchestrator may have killed a member at a time although the history shows no kill, as a clause.
///
/// A deletion shows in the pod itself. A failed probe shows only in an event, which a kubelet may never deliver.
pub(crate) fn why_kill_may_be_unreported(
    actions: &[DatedAction],
    faults: &[Injection],
    member: &str,
    at: Span,
) -> Option<&'static str> {
    if blind_from(actions).is_some_and(|from_ns| from_ns <= at.to_ns) {
        return Some("deposed could not watch the orchestrator");
    }
    let mut is_probed = false;
    let mut is_throttled = false;
    let own = actions.iter().filter(|dated| dated.action.member() == Some(member));
    for dated in own.filter(|dated| dated.from_ns <= at.to_ns) {
        match dated.action {
            Action::Started { has_probe, .. } => is_probed = has_probe,
            Action::Throttled { .. } => is_throttled = true,
            Action::Deleted { .. } => is_throttled = false,
            _ => {}
        }
    }
    let silences_kubelet = |fault: &Injection| {
        use ControlPlane::{ApiServerPaused, HostCutOff};
        matches!(fault.disturbance_on(member).control_plane, HostCutOff | ApiServerPaused)
            && at.overlaps(Interval::of_fault(fault).into())
    };
    if is_probed && is_throttled {
        Some("its kubelet was dropping events")
    } else if is_probed && faults.iter().any(silences_kubelet) {
        Some("its kubelet could not report")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use deposed_checkers::{Analysis, AnomalyKind, Guarantee, Guarantees};
    use deposed_core::Waivers;
    use deposed_history::injections;

    use crate::script::{NO_CRASHES, assert_gap, history, plan};
    use crate::{Assessment, Check, Run, RunRecord, SECOND};

    #[test]
    fn a_kill_begins_a_probe_when_it_happens_and_so_does_lasting_blindness() {
        let mut settings = Guarantees::default();
        settings.apply("durability=except crash").unwrap();
        for (script, second) in [
            ("cut-host:n1 ok:n2 heal:n1", None),
            ("cut-host:n1 ok:n2 heal:n1 probe:n1@3", Some(3)),
            ("ok:n1 blind:pods kill:n1", Some(2)),
            ("ok:n1 blind:pods watching:pods", None),
        ] {
            let waivers = Waivers::new(&settings, &history(script));
            let probe = waivers.probe_of(Guarantee::Durability);
            assert_eq!(probe.map(|probe| probe.begin.time / SECOND), second, "{script}");
        }
        assert_gap("ok:n1 ok:n2 blind:pods", "could not watch");
    }

    #[test]
    fn a_kill_does_not_excuse_what_an_earlier_fault_may_have_lost() {
        let mut plan = plan();
        plan.system.guarantees.apply("durability=except crash").unwrap();
        let mut analysis = Analysis::valid("set", "");
        let losses = analysis.figures.permitted.entry(AnomalyKind::LostElement).or_default();
        (losses.count, losses.waived) = (1, Some("durability".into()));
        let checks = &[Check { analysis, elapsed_ms: 0 }];
        let record = &RunRecord::default();
        for (script, is_in_doubt) in [
            ("partition:n1 heal:n1 probe:n1", true),
            ("partition:n1 fence:n1", true),
            ("partition:n1 heal:n1 blind:pods", true),
            ("read-back: partition:n1 heal:n1 exited:n1", true),
            ("partition:n1 heal:n1 read-back: ok:n2 probe:n1", false),
            ("read-back: partition:n1 kill:n2", false),
            ("probe:n1", false),
        ] {
            let history = &history(&format!("ok-write:n1 {script} ok:n2"));
            let run = Run { plan: &plan, record, history, crashes: &NO_CRASHES, checks };
            let gaps = Assessment::new(run).gaps;
            let has_gap = gaps.iter().any(|gap| gap.to_string().contains("would excuse its loss"));
            assert_eq!(has_gap, is_in_doubt, "{script}: {gaps:?}");
        }
    }

    #[test]
    fn kills_count_against_what_the_store_tolerates() {
        let mut settings = Guarantees::default();
        settings.apply("tolerates_crashes=minority").unwrap();
        for (kills, is_beyond) in [
            ("probe:n1 probe:n2", true),
            ("deleted:n1 wiped:n1", true),
            ("probe:n1 started:n1 probe:n2", false),
        ] {
            let waivers = Waivers::new(&settings, &history(&format!("started:n3 {kills}")));
            assert_eq!(waivers.probe_of(Guarantee::Durability).is_some(), is_beyond, "{kills}");
        }
    }

    #[test]
    fn the_very_effect_of_a_fault_is_no_outage_of_its_own() {
        for (script, expected) in [
            ("kill:n1 exited:n1 started:n1 heal:n1", "kill"),
            ("delete-pod:n1 deleted:n1 exited:n1 started:n1 heal:n1", "delete-pod"),
            ("partition:n1 deleted:n1 exited:n1 started:n1 heal:n1", "partition deletion"),
            ("ok:n1 kill:n2 exited:n1@0", "container-restart kill"),
        ] {
            let names = injections(&history(script)).into_iter().map(|injection| injection.fault);
            assert_eq!(Vec::from_iter(names).join(" "), expected);
        }
    }
}
