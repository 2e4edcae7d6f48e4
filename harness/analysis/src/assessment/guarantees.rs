//! The result of a run for each guarantee.
//!
//! The absence of anomalies is not enough for a guarantee to hold. Its checkers must have decided,
//! no gap may concern it, and something in the history must have [challenged](super::challenges) it.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{Analysis, AnomalyKind, Guarantee, Verdict};
use deposed_history::Disturbance;

use super::challenges::Scene;
use super::status::{GuaranteeResult, GuaranteeStatus};
use crate::findings::may_also_break;
use crate::{Assessment, Finding, Gap, GapCause, Status};

/// Decides the workload's guarantees, those of every run, and any other that a finding breaks.
pub(crate) fn table(assessment: &Assessment<'_>) -> Vec<GuaranteeResult> {
    let plan = assessment.run.plan;
    let mut rows = BTreeSet::from(Guarantee::OF_EVERY_RUN);
    rows.extend(plan.workload.guarantees.iter().copied());
    if plan.system.failover_time.is_some() {
        rows.insert(Guarantee::Progress);
    }
    if assessment.faults.iter().any(|fault| fault.has(Disturbance::damages_data)) {
        rows.insert(Guarantee::Damage);
    }
    rows.extend(assessment.analyses().filter_map(|analysis| analysis.guarantee));
    rows.extend(assessment.gaps.iter().filter_map(|gap| gap.guarantee));
    for finding in assessment.findings.iter().filter(|finding| finding.status != Status::Permitted)
    {
        rows.extend(finding.guarantees.iter().copied());
    }

    let scene = Scene::new(assessment);
    let row =
        |guarantee| GuaranteeResult { guarantee, status: decide(assessment, &scene, guarantee) };
    rows.into_iter().map(row).collect()
}

/// Returns a gap for each guarantee of the workload that no operation put to the test.
pub(crate) fn further_gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for GuaranteeResult { guarantee, status } in &assessment.guarantees {
        // An obstacle is reported already.
        if let GuaranteeStatus::NotTested { reason, advice, required: true } = status
            && obstacle(assessment, *guarantee).is_none()
        {
            let gap = Gap::new(reason).of(*guarantee);
            gaps.push(Gap { advice: advice.clone(), cause: GapCause::TooLittleTested, ..gap });
        }
    }
    gaps
}

/// A guarantee is violated, or else waived, or else judged by its challenges.
fn decide(assessment: &Assessment<'_>, scene: &Scene<'_>, guarantee: Guarantee) -> GuaranteeStatus {
    let violations = anomaly_kinds(assessment, |finding| violates(finding, guarantee));
    if !violations.is_empty() {
        return GuaranteeStatus::Violated { anomalies: violations };
    }

    let is_waived = assessment.waivers.at_end().contains(guarantee);
    let waived = anomaly_kinds(assessment, |finding| match finding.status {
        // It violates another guarantee, and would violate this one too if it were promised.
        Status::Violation => is_waived && finding.kind.guarantees().contains(&guarantee),
        Status::Waived(_) => finding.guarantees.contains(&guarantee),
        Status::Permitted => false,
    });
    if !is_waived && waived.is_empty() {
        return weigh(assessment, scene, guarantee);
    }

    // Until its probe began, the guarantee was promised, and may have held. But without the final reads, a write
    // that was lost before the probe shows only as a stale read.
    let probe = assessment.waivers.probe_of(guarantee);
    let may_have_lost = guarantee == Guarantee::Durability
        && assessment
            .findings
            .iter()
            .any(|finding| violates(finding, Guarantee::LinearizableReads));
    let mut held_in = BTreeMap::new();
    if probe.is_some()
        && !may_have_lost
        && let GuaranteeStatus::Held { challenges, .. } = weigh(assessment, scene, guarantee)
    {
        held_in = challenges;
    }
    let from_ms = probe.map(|probe| probe.begin.time / 1_000_000);
    let is_undecided = probe.is_some()
        && checks_of(assessment, guarantee).iter().any(|check| check.figures.is_probe_undecided);
    GuaranteeStatus::Waived { anomalies: waived, from_ms, is_undecided, challenges: held_in }
}

/// Decides whether a guarantee without anomalies has held, or was not tested.
fn weigh(assessment: &Assessment<'_>, scene: &Scene<'_>, guarantee: Guarantee) -> GuaranteeStatus {
    match obstacle(assessment, guarantee) {
        Some(gap) => GuaranteeStatus::not_tested(gap, true),
        None => scene.weigh(guarantee),
    }
}

fn violates(finding: &Finding<'_>, guarantee: Guarantee) -> bool {
    finding.status == Status::Violation && finding.guarantees.contains(&guarantee)
}

/// Returns the kinds of some findings, each once, in the order of the findings.
fn anomaly_kinds(
    assessment: &Assessment<'_>,
    select: impl Fn(&Finding<'_>) -> bool,
) -> Vec<AnomalyKind> {
    let mut kinds = Vec::new();
    for finding in &assessment.findings {
        if select(finding) && !kinds.contains(finding.kind) {
            kinds.push(finding.kind.clone());
        }
    }
    kinds
}

/// Returns the first reason why the checkers' silence says nothing about a guarantee.
fn obstacle(assessment: &Assessment<'_>, guarantee: Guarantee) -> Option<Gap> {
    let gaps = || assessment.gaps.iter();
    let own = gaps().find(|gap| gap.guarantee == Some(guarantee));
    if let Some(gap) = own.or_else(|| gaps().find(|gap| gap.guarantee.is_none())) {
        return Some(gap.clone());
    }
    if assessment.run.checks.is_empty() {
        return Some(Gap::new("no checker ran"));
    }
    let is_broken = |&own: &_| assessment.findings.iter().any(|finding| violates(finding, own));
    let mut broken = Guarantee::ALL.into_iter().filter(is_broken);
    if let Some(reason) = broken.find_map(|own| may_also_break(own, guarantee)) {
        return Some(Gap::new(reason));
    }
    for check in checks_of(assessment, guarantee) {
        if let Some(part) = check.undecided.first() {
            return Some(Gap::new(format!("not decided by {}: {}", check.checker, part.reason)));
        }
        if check.verdict == Verdict::Invalid && check.figures.one_per_key {
            return Some(Gap::new("the check of a key stops at its first violation"));
        }
    }
    None
}

fn checks_of<'a>(assessment: &'a Assessment<'_>, guarantee: Guarantee) -> Vec<&'a Analysis> {
    let mut checks =
        Vec::from_iter(assessment.analyses().filter(|check| check.guarantee == Some(guarantee)));
    if checks.is_empty() {
        // In a mix, a check says nothing about the guarantees of the other workloads.
        let workloads = &assessment.run.plan.workload;
        checks.extend(assessment.analyses().filter(|check| {
            check.guarantee.is_none()
                && workloads.guarantees_of(check.workload.as_deref()).contains(&guarantee)
        }));
    }
    checks
}

#[cfg(test)]
mod tests {
    use deposed_checkers::{Anomaly, Budget, Checker, Undecided};
    use deposed_core::plan::Plan;

    use super::*;
    use crate::script::history;
    use crate::{Check, Run, RunRecord};

    fn plan(guarantees: &[Guarantee], settings: &[&str]) -> Plan {
        let mut plan = Plan::default();
        plan.workload.guarantees = guarantees.into();
        settings.iter().for_each(|setting| plan.system.guarantees.apply(setting).unwrap());
        plan
    }

    /// Returns the verdict, and the results of the workload's guarantees.
    fn results(plan: &Plan, script: &str, analyses: Vec<Analysis>) -> (Verdict, Vec<&'static str>) {
        let checks =
            Vec::from_iter(analyses.into_iter().map(|analysis| Check { analysis, elapsed_ms: 0 }));
        let history = history(script);
        let record = RunRecord::default();
        let crashes = &Default::default();
        let assessment = Assessment::new(Run {
            plan,
            record: &record,
            history: &history,
            crashes,
            checks: &checks,
        });
        let rows = assessment
            .guarantees
            .iter()
            .filter(|row| plan.workload.guarantees.contains(&row.guarantee));
        (assessment.verdict(), rows.map(|row| row.status.as_str()).collect())
    }

    fn silent() -> Analysis {
        Analysis::valid("workload", "")
    }

    fn finding(kind: AnomalyKind) -> Analysis {
        let (summary, sentences, witness, edges) = Default::default();
        let anomaly = Anomaly { kind, key: None, summary, sentences, witness, edges };
        Analysis::from_findings("workload", "", vec![anomaly], vec![])
    }

    #[test]
    fn a_silent_checker_is_not_enough_for_a_guarantee_to_hold() {
        let both = [Guarantee::Durability, Guarantee::LinearizableReads];
        let check = |settings, script| results(&plan(&both, settings), script, vec![silent()]);
        assert_eq!(
            check(&[], "ok-write:n1 ok:n1"),
            (Verdict::Valid, vec!["not challenged", "held"])
        );
        assert_eq!(check(&[], "ok:n1 ok-write:n1"), (Verdict::Unknown, vec!["not tested"; 2]));
        let waived = ["durability=false", "linearizable_reads=false"];
        let script = "kill:n1 heal:n1 final: ok:n1 ok-write:n1";
        assert_eq!(check(&waived, script), (Verdict::Valid, vec!["waived"; 2]));
    }

    #[test]
    fn recovery_from_a_fault_must_be_shown() {
        let verdict = |end| {
            let script = format!("ok-write:n1 kill:n1 heal:n1 ok-write:n1 ok:n1 {end}");
            results(&plan(&[Guarantee::Durability], &[]), &script, vec![silent()]).0
        };
        assert_eq!(
            ["", "final: ok-write:n1 ok:n1"].map(verdict),
            [Verdict::Unknown, Verdict::Valid]
        );
    }

    #[test]
    fn a_node_that_cannot_restart_has_not_recovered_unless_that_was_no_longer_promised() {
        // Each word takes two seconds, so the second fault lasts from 8 s to 11 s.
        let survived = "ok-write:n1 kill:n1 heal:n1 ok-write:n1";
        let end = "final: ok-write:n1 ok:n1";
        for (fault, crash_s, expected) in
            [("kill", 11, "violated"), ("corrupt", 5, "violated"), ("corrupt", 11, "waived")]
        {
            let kind = AnomalyKind::CannotRestart;
            let time_ns = Some(crash_s * crate::SECOND as i64);
            let found = vec![crate::Crash { kind, time_ns, ..crate::Crash::on("n2") }];
            let crashes = &crate::Crashes { found, ..Default::default() };
            let history = &history(&format!("{survived} {fault}:n2 heal:n2 {end}"));
            let analysis = crashes.check(history, &Budget::unlimited());
            let checks = &[Check { analysis, elapsed_ms: 0 }];
            let plan = &plan(&[], &["damage=false"]);
            let record = &RunRecord::default();
            let rows = Assessment::new(Run { plan, record, history, crashes, checks }).guarantees;
            let result_of = |guarantee| {
                rows.iter().find(|row| row.guarantee == guarantee).unwrap().status.as_str()
            };
            assert_eq!(Guarantee::OF_EVERY_RUN.map(result_of), [expected, "violated"], "{fault}");
        }
    }

    #[test]
    fn replicas_converge_only_if_the_data_of_each_was_compared() {
        let mut plan = plan(&[Guarantee::Convergence], &[]);
        plan.cluster.client_nodes = vec!["n1".into(), "n2".into()];
        for (end, expected) in [
            ("", "not tested"),
            ("position:n1 position:n2", "not tested"),
            ("digest:n1 digest:n2", "not tested"),
            ("first-digest:n1 digest:n1 digest:n2", "held"),
            ("first-digest:n1 digest:n1 digest:n2 position:n3", "not tested"),
            ("digest:n1 ok-write:n1 digest:n1 digest:n2", "not tested"),
            ("own-read:n1", "not tested"),
            ("own-read:n1 own-read:n2", "held"),
        ] {
            let script = format!("ok:n1 ok:n2 ok-write:n1 final: ok-write:n1 ok:n1 ok:n2 {end}");
            let analyses = vec![silent().about(Guarantee::Convergence)];
            assert_eq!(
                results(&plan, &script, analyses),
                (Verdict::Valid, vec![expected]),
                "{end}"
            );
        }
    }

    #[test]
    fn a_run_that_needs_no_failover_is_valid_without_testing_leadership() {
        let plan = plan(&[Guarantee::OneLeader], &[]);
        let result = results(&plan, "ok-write:n1 ok:n1", vec![silent()]);
        assert_eq!(result, (Verdict::Valid, vec!["not challenged"]));
    }

    #[test]
    fn a_violation_breaks_its_own_guarantees() {
        let all = [Guarantee::Durability, Guarantee::LinearizableReads, Guarantee::Linearizability];
        let check = |settings, one_per_key| {
            let mut stale = finding(AnomalyKind::StaleRead);
            stale.figures.one_per_key = one_per_key;
            results(&plan(&all, settings), "ok-write:n1 ok:n1", vec![stale]).1
        };
        assert_eq!(check(&[], false), ["not challenged", "violated", "violated"]);
        assert_eq!(check(&[], true), ["not tested", "violated", "violated"]);
    }

    #[test]
    fn writes_are_not_known_to_survive_if_replicas_disagree_or_a_counter_is_wrong() {
        let plan = plan(&[Guarantee::Durability], &[]);
        let script = "ok-write:n1 kill:n1 heal:n1 ok:n2 final: ok-write:n1 ok:n1";
        let durability = |analysis| results(&plan, script, vec![analysis]).1;
        assert_eq!(durability(silent()), ["held"]);
        assert_eq!(durability(finding(AnomalyKind::DigestMismatch)), ["not tested"]);
        assert_eq!(durability(finding(AnomalyKind::CounterOutOfBounds)), ["not tested"]);
    }

    #[test]
    fn a_register_with_stale_reads_that_loses_an_update_is_not_linearizable() {
        let plan = plan(&[Guarantee::Linearizability], &["linearizable_reads=false"]);
        let analyses = vec![finding(AnomalyKind::LostUpdate)];
        assert_eq!(results(&plan, "ok-write:n1 ok:n1", analyses).1, ["violated"]);
    }

    #[test]
    fn only_what_can_follow_from_damage_counts_against_it() {
        use AnomalyKind::{StaleRead, UnexpectedElement};
        for (script, kind, follows) in [
            ("corrupt:n1 ok:n2 reverted:n1", StaleRead, true),
            ("corrupt:n1 kept:n1 ok:n2", StaleRead, true),
            ("corrupt:n1 caught-up:n1 ok:n2", UnexpectedElement, true),
            ("corrupt:n1 ok:n1 refused:n1 ok:n2", UnexpectedElement, true),
            ("corrupt:n1 refused:n1 ok:n2", UnexpectedElement, false),
            ("corrupt:n1 caught-up:n1 ok:n2", StaleRead, false),
        ] {
            let mut analysis = finding(kind);
            analysis.anomalies[0]
                .witness
                .extend(history(script).calls().last().map(|call| call.invocation()));
            let (_, rows) = results(&plan(&[Guarantee::Damage], &[]), script, vec![analysis]);
            assert_eq!(rows == ["violated"], follows, "{script}");
        }
    }

    #[test]
    fn an_undecided_checker_leaves_only_its_own_guarantees_untested() {
        let part = Undecided::new(Default::default(), "no time");
        let undecided = Analysis::from_findings("slow", "", vec![], vec![part]);
        let plan = plan(&[Guarantee::LinearizableReads], &[]);
        let check = |analysis| results(&plan, "ok-write:n1 ok:n1", vec![silent(), analysis]);
        assert_eq!(check(undecided.clone()), (Verdict::Unknown, vec!["not tested"]));
        assert_eq!(
            check(undecided.about(Guarantee::Convergence)),
            (Verdict::Unknown, vec!["held"])
        );
    }
}
