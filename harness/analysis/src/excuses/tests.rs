use deposed_checkers::AnomalyKind::{
    LeaseCutShort, LeaseOverlap, LostAckedWrite, LostElement, ReadOfUnwrittenValue, StaleRead,
    Transactional, UnexpectedElement,
};
use deposed_checkers::{Analysis, Anomaly, AnomalyKind, Verdict};

use super::*;
use crate::script::{NO_CRASHES, history};
use crate::{Assessment, Interval, Run, SECOND, Status};

/// Assesses a run in which the calls through `n2` witness an anomaly.
fn assess<T>(
    script: &str,
    kind: AnomalyKind,
    setting: &str,
    read: impl Fn(&Assessment<'_>) -> T,
) -> T {
    let (history, mut plan) = (history(script), Plan::default());
    plan.system.guarantees.apply(setting).unwrap();
    let calls = history.calls().iter().map(|call| call.invocation());
    let witness = calls.filter(|&at| history.op(at).node() == Some("n2")).collect();
    let (summary, sentences, edges) = Default::default();
    let anomaly = Anomaly { kind, key: None, summary, sentences, witness, edges };
    let analysis = Analysis::from_findings("workload", "", vec![anomaly], vec![]);
    let (checks, record) = (&[Check { analysis, elapsed_ms: 0 }], &RunRecord::default());
    let run = Run { plan: &plan, record, history: &history, crashes: &NO_CRASHES, checks };
    read(&Assessment::new(run))
}

/// Returns whether the anomaly is waived. It is reported in any case, and decides the verdict if not.
fn is_waived(script: &str, kind: AnomalyKind, setting: &str) -> bool {
    assess(script, kind, setting, |run| {
        let is_waived = matches!(run.findings[0].status, Status::Waived(_));
        assert_eq!(run.verdict() == Verdict::Invalid, !is_waived, "{script}");
        is_waived
    })
}

#[test]
fn durability_waives_only_what_a_rollback_with_a_cause_explains() {
    let long_after = format!("kill:n1 heal:n1 {}ok:n2", "ok:n1 ".repeat(100));
    for (script, kind, expected) in [
        ("ok:n2 kill:n1 heal:n1 ok:n2", LostAckedWrite, true),
        ("ok:n2 kill:n1 heal:n1 ok:n2", LeaseCutShort, true),
        ("ok:n2 kill:n1 heal:n1 ok:n2", Transactional("G1a"), false),
        ("ok:n2 kill:n1 heal:n1 ok:n2", ReadOfUnwrittenValue, false),
        ("ok:n2 ok:n2 kill:n1 heal:n1", Transactional("G2-item"), false),
        (&long_after, StaleRead, false),
        // A partition loses nothing by itself.
        ("partition:n2 ok:n2 heal:n2", StaleRead, false),
        ("lead:n1 partition:n2 ok:n2 heal:n2", StaleRead, false),
        ("lead:n1 partition:n1 lead:n3 heal:n1 ok:n2 ok:n2", Transactional("G2-item"), true),
        ("partition:n2 ok-write:n2 heal:n2 ok:n2", LostAckedWrite, true),
        // A loss does not make a cause of a fault that kept no write from being passed on.
        ("jump-5s:n2 ok-write:n2 heal:n2 ok:n2", LostAckedWrite, false),
        // The restart of a follower loses nothing, and a later fault's failover is not its doing.
        ("lead:n1 kill:n2 heal:n2 ok:n2", StaleRead, false),
        ("lead:n1 kill:n1 heal:n1 ok:n2", StaleRead, true),
        ("lead:n1 partition:n2 ok:n2 heal:n2 kill:n1 lead:n3 heal:n1", StaleRead, false),
    ] {
        assert!(!is_waived(script, kind.clone(), "durability=true"), "{script}");
        assert_eq!(is_waived(script, kind, "durability=false"), expected, "{script}");
    }
}

#[test]
fn only_what_can_follow_from_damage_counts_against_it_and_is_waived_with_it() {
    for (script, kind, follows) in [
        ("corrupt:n1 ok:n2 reverted:n1", StaleRead, true),
        ("corrupt:n1 kept:n1 ok:n2", StaleRead, true),
        ("corrupt:n1 caught-up:n1 ok:n2", UnexpectedElement, true),
        ("corrupt:n1 ok:n1 refused:n1 ok:n2", UnexpectedElement, true),
        ("corrupt:n1 refused:n1 ok:n2", UnexpectedElement, false),
        ("corrupt:n1 caught-up:n1 ok:n2", StaleRead, false),
        ("ok:n2 corrupt:n1 kept:n1 ok:n1", UnexpectedElement, false),
    ] {
        let status = assess(script, kind.clone(), "damage=true", |run| {
            let row = run.guarantees.iter().find(|row| row.guarantee == Guarantee::Damage);
            row.unwrap().status.as_str()
        });
        assert_eq!(status == "violated", follows, "{script}");
        assert!(!is_waived(script, kind.clone(), "damage=true"), "{script}");
        assert_eq!(is_waived(script, kind, "damage=false"), follows, "{script}");
    }
}

#[test]
fn a_wipe_that_does_not_wait_for_the_peers_explains_a_loss_unless_the_store_survives_amnesia() {
    for (wipe, kind, promise, expected) in [
        ("wipe-at-once", LostElement, "survives_amnesia=false", true),
        ("wipe-at-once", LostElement, "survives_amnesia=true", false),
        ("wipe-at-once", UnexpectedElement, "survives_amnesia=false", false),
        ("corrupt", LostElement, "survives_amnesia=false", false),
    ] {
        let script = format!("ok-write:n2 {wipe}:n1 caught-up:n1 ok:n2");
        assert_eq!(is_waived(&script, kind, promise), expected, "{script} {promise}");
    }
}

#[test]
fn only_a_clock_beyond_a_declared_bound_explains_anomalies() {
    let long_after = format!("jump-5s:n1 heal:n1 {}ok:n2", "ok:n1 ".repeat(11));
    for (script, kind, bound, expected) in [
        ("jump-5s:n1 ok:n2 heal:n1", LeaseOverlap, "clock_error=1s", true),
        ("jump-5s:n1 ok:n2 heal:n1", StaleRead, "clock_error=1s", true),
        ("jump-5s:n1 ok:n2 heal:n1", UnexpectedElement, "clock_error=1s", false),
        ("jump-5s:n1 ok:n2 heal:n1", LeaseOverlap, "clock_error=5s", false),
        ("jump-5s:n1 ok:n2 heal:n1", LeaseOverlap, "lease=true", false),
        ("jump-5s:n1 ok:n2 heal:n1", LeaseOverlap, "clock_drift=1%", false),
        ("drift-2%:n1 ok:n2 heal:n1", LeaseOverlap, "clock_drift=1%", true),
        ("drift-2%:n1 ok:n2 heal:n1", LeaseOverlap, "clock_drift=2%", false),
        ("ok:n2 jump-5s:n1 heal:n1", LeaseOverlap, "clock_error=1s", false),
        (&long_after, LeaseOverlap, "clock_error=1s", false),
    ] {
        assert_eq!(is_waived(script, kind, bound), expected, "{script} {bound}");
    }
}

#[test]
fn a_period_is_excused_for_the_guarantees_whose_violation_would_not_count() {
    let during = Interval { from: SECOND, to: 2 * SECOND };
    for (script, guarantee, expected) in [
        ("jump-5s:n1 ok:n2", Guarantee::MutualExclusion, true),
        ("disk-full:n1 ok:n2", Guarantee::Durability, false),
        ("kill:n1 ok:n2", Guarantee::NoCrash, false),
    ] {
        let is_excused = |run: &Assessment<'_>| run.excuses.excused(guarantee, during).is_some();
        assert_eq!(assess(script, StaleRead, "clock_error=1s", is_excused), expected, "{script}");
    }
}

#[test]
fn a_loss_is_not_settled_by_a_wrong_clock_if_another_fault_may_have_caused_it() {
    for (script, expected) in [
        ("ok-write:n2 kill:n1 heal:n1 jump-5s:n1 heal:n1 ok:n2", true),
        ("kill:n1 heal:n1 ok-write:n2 jump-5s:n1 heal:n1 ok:n2", false),
        ("jump-5s:n1 ok-write:n2 heal:n1 kill:n1 heal:n1 ok:n2", false),
    ] {
        let has_gap =
            |run: &Assessment<'_>| run.gaps.iter().any(|gap| gap.reason.contains("wrong clock"));
        assert_eq!(assess(script, LostElement, "clock_error=1s", has_gap), expected, "{script}");
    }
}

#[test]
fn a_waiver_needs_a_cause_for_every_occurrence_and_not_only_for_the_examples() {
    let history = &history("ok-write:n1 ok:n1 ok-write:n2 corrupt:n1 kept:n1 ok:n2");
    let [early_write, early_read, write, read] =
        [0, 1, 2, 3].map(|call| history.calls()[call].invocation());
    let is_waived = |occurrences: &[_]| {
        let (kind, witness, (key, summary, sentences, edges)) =
            (LostElement, vec![write, read], Default::default());
        let loss = Anomaly { kind, key, summary, sentences, witness, edges };
        let mut analysis = Analysis::from_findings("set", "", vec![loss], vec![]);
        analysis.figures.occurrences.insert(LostElement, occurrences.into());
        let (checks, mut plan) = (&[Check { analysis, elapsed_ms: 0 }], Plan::default());
        plan.system.guarantees.apply("damage=false").unwrap();
        let record = &RunRecord::default();
        let run = Run { plan: &plan, record, history, crashes: &NO_CRASHES, checks };
        Assessment::new(run).findings[0].status != Status::Violation
    };
    assert!(is_waived(&[(write, read)]));
    assert!(!is_waived(&[(early_write, early_read), (write, read)]));
}
