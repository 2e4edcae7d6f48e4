use deposed_checkers::{Analysis, AnomalyKind, Budget, Guarantee, Undecided, Verdict};
use deposed_core::Node;
use deposed_core::scenario::{
    Attempt, ExperimentEvent, ExperimentPart, ReadBackOccasion, Repair, Shortfall,
};
use deposed_history::{Header, Op};

use super::*;
use crate::script::{NO_CRASHES, history, plan};
use crate::{Assessment, Check, CpuWait, Crash, Crashes, GapCause, Impact, Run, SECOND};

/// The record of a run on a machine with two processors and this many runnable tasks.
fn record(runnable: f64) -> RunRecord {
    let during = deposed_core::Span { from_ns: 0, to_ns: 1000 * SECOND as i64 };
    let waited_ns = (during.to_ns as f64 * (1.0 - 2.0 / runnable.max(2.0))) as u64;
    RunRecord {
        cpu_waits: Some(vec![CpuWait { node: None, during, waited_ns }]),
        ..RunRecord::default()
    }
}

fn three_nodes() -> Plan {
    let mut plan = plan();
    plan.cluster.nodes = ["n1", "n2", "n3"].map(|n| Node::new(n, [10, 0, 0, 1].into())).into();
    plan
}

/// Returns the kinds of the violations that an assessment finds.
fn violations(record: &RunRecord, history: &History) -> Vec<String> {
    let plan = &three_nodes();
    let crashes = &NO_CRASHES;
    let waivers = &deposed_core::Waivers::new(&plan.system.guarantees, history);
    let checks =
        crate::checkers(plan, record, history, crashes, waivers).into_iter().map(|checker| Check {
            analysis: checker.check(history, &Budget::unlimited()),
            elapsed_ms: 0,
        });
    let checks = &Vec::from_iter(checks);
    let assessment = Assessment::new(Run { plan, record, history, crashes, checks });
    assert_eq!(assessment.verdict() == Verdict::Invalid, !assessment.findings.is_empty());
    assessment.findings.iter().map(|finding| finding.kind.to_string()).collect()
}

fn edited(script: &str, header: Header, edit: impl FnOnce(&mut Vec<Op>)) -> History {
    let mut ops: Vec<Op> = history(script).ops().map(|op| op.to_op()).collect();
    edit(&mut ops);
    History::from_ops(header, &ops)
}

/// Returns a history that ends with some events of the executor, a minute apart.
fn ending_with(script: &str, events: impl IntoIterator<Item = ExperimentEvent>) -> History {
    edited(script, Header::default(), |ops| {
        for event in events {
            let last = ops.last().unwrap();
            ops.push(Op { index: last.index + 1, time: last.time + 60 * SECOND, ..event.to_op() });
        }
    })
}

fn attempt(after: Option<Repair>, shortfalls: &[Shortfall]) -> Attempt {
    Attempt {
        after,
        took_ns: 60 * SECOND,
        shortfalls: shortfalls.into(),
        has_served: true,
        ..Attempt::default()
    }
}

fn lasting(duty: Duty, error: &str) -> Shortfall {
    Shortfall { attempts: 9, lasted_ns: 30 * SECOND, ..Shortfall::new(duty, error) }
}

/// Returns the guarantee and the cause of each gap.
fn gaps(record: &RunRecord, history: &History) -> Vec<(Option<Guarantee>, GapCause)> {
    let run = Run { plan: &three_nodes(), record, history, crashes: &NO_CRASHES, checks: &[] };
    Assessment::new(run).gaps.iter().map(|gap| (gap.guarantee, gap.cause)).collect()
}

const HEALED: &str = "ok:n1 ok:n2 ok-write:n1 partition:n2 heal:n2 final:";

#[test]
fn a_gap_says_whether_the_machine_was_busy() {
    let unready = [lasting(Duty::Ready { node: "n2".into() }, "port closed")];
    let attempts = [attempt(None, &unready), attempt(Some(Repair::Restart), &[])];
    let history =
        &ending_with(HEALED, attempts.map(|attempt| ExperimentEvent::CheckedLast { attempt }));
    let busy = |record: &RunRecord| {
        let run = Run { plan: &three_nodes(), record, history, crashes: &NO_CRASHES, checks: &[] };
        Vec::from_iter(Assessment::new(run).unjudged().iter().map(|gap| gap.had_busy_machine))
    };
    assert_eq!(busy(&record(50.0)), [true]);
    assert_eq!(busy(&RunRecord::default()), [false]);
}

#[test]
fn the_last_checkpoint_is_judged_like_any_other() {
    let unready = [lasting(Duty::Ready { node: "n2".into() }, "port closed")];
    let attempts = [attempt(None, &unready), attempt(Some(Repair::Restart), &[])];
    let history =
        ending_with(HEALED, attempts.map(|attempt| ExperimentEvent::CheckedLast { attempt }));
    assert_eq!(violations(&record(0.5), &history), ["no-recovery"]);
    assert_eq!(gaps(&record(0.5), &history), []);
    // A slow recovery casts no doubt on safety, and only samples can show that a machine was busy.
    assert_eq!(violations(&record(50.0), &history), [""; 0]);
    assert_eq!(gaps(&record(50.0), &history), [(Some(Guarantee::Recovery), GapCause::Store)]);
    let late = attempt(None, &[Shortfall { has_ended: true, ..unready[0].clone() }]);
    let history = ending_with(HEALED, [ExperimentEvent::CheckedLast { attempt: late }]);
    assert_eq!(gaps(&record(50.0), &history), [(Some(Guarantee::Recovery), GapCause::Starved)]);
    assert_eq!(
        gaps(&RunRecord::default(), &history),
        [(Some(Guarantee::Recovery), GapCause::Store)]
    );
}

#[test]
fn a_store_that_ends_out_of_service_is_not_valid_whatever_excuses_that() {
    let attempt = attempt(None, &[Shortfall::new(Duty::Run { node: "n2".into() }, "no process")]);
    let history = ending_with(HEALED, [ExperimentEvent::CheckedLast { attempt }]);
    assert_eq!(gaps(&record(0.5), &history), [(Some(Guarantee::Recovery), GapCause::Store)]);
}

#[test]
fn a_node_that_was_down_leaves_recovery_open_unless_its_death_was_judged_and_it_came_back() {
    let down = || attempt(None, &[Shortfall::new(Duty::Run { node: "n2".into() }, "no process")]);
    let back = || vec![down(), attempt(Some(Repair::Restart), &[])];
    let crash = Crashes { found: vec![Crash::on("n2")], ..Crashes::default() };
    let death = crate::Gap::new("n2 was killed").of(Guarantee::NoCrash).at(SECOND);
    let doubt = Crashes { gaps: vec![death], ..Crashes::default() };
    for (crashes, attempts, is_open) in
        [(&crash, back(), false), (&crash, vec![down()], true), (&doubt, back(), true)]
    {
        let events = attempts.into_iter().map(|attempt| ExperimentEvent::CheckedLast { attempt });
        let history = &ending_with(HEALED, events);
        let analysis = deposed_checkers::Checker::check(&crashes, history, &Budget::unlimited());
        let checks = &[Check { analysis, elapsed_ms: 0 }];
        let run = Run { plan: &three_nodes(), record: &record(0.5), history, crashes, checks };
        let doubts = Assessment::new(run).unjudged();
        let of_recovery = doubts.iter().any(|gap| gap.guarantee == Some(Guarantee::Recovery));
        assert_eq!(of_recovery, is_open, "{doubts:?}");
    }
}

/// A doubt without a time would concern every fault of the run.
#[test]
fn only_a_check_that_lacks_the_reads_of_a_store_that_stayed_down_is_dated_by_that() {
    let attempt = attempt(None, &[Shortfall::new(Duty::Run { node: "n2".into() }, "no process")]);
    let history = &ending_with(HEALED, [ExperimentEvent::CheckedLast { attempt }]);
    let unread = Undecided::whole(history, "no final read").for_lack_of_reads();
    let too_hard = Undecided::whole(history, "the time budget ran out");
    let (plan, record) = (&three_nodes(), &record(0.5));
    for (parts, is_dated) in [(vec![unread.clone()], true), (vec![unread, too_hard], false)] {
        let analysis = Analysis::from_findings("set-full", "", Vec::new(), parts);
        let checks = &[Check { analysis, elapsed_ms: 0 }];
        let run = Run { plan, record, history, crashes: &NO_CRASHES, checks };
        let doubts = Assessment::new(run).unjudged();
        let doubt = doubts.iter().find(|doubt| doubt.reason.contains("set-full")).unwrap();
        assert_eq!(doubt.at_ms.is_some(), is_dated, "{doubt:?}");
    }
}

#[test]
fn a_store_is_down_if_no_replica_runs_or_none_answers_the_final_reads() {
    let down = |nodes: &[&str]| {
        let lacks = |node: &&str| Shortfall::new(Duty::Run { node: (*node).into() }, "no process");
        let attempt = attempt(None, &Vec::from_iter(nodes.iter().map(lacks)));
        vec![ExperimentEvent::CheckedLast { attempt }]
    };
    let unread = lasting(Duty::ReadBack { node: None, keys: vec!["old".into()] }, "no quorum");
    let unanswered = vec![
        ExperimentEvent::ReadBackBegan { occasion: ReadBackOccasion::Final },
        ExperimentEvent::ReadBackEnded { attempt: attempt(None, &[unread]) },
    ];
    let all = || down(&["n1", "n2", "n3"]);
    for (events, was_down, has_ended_down) in [
        (down(&["n1", "n2"]), false, false),
        ([down(&["n1", "n2"]), unanswered].concat(), true, true),
        (all(), true, true),
        ([all(), down(&[])].concat(), true, false),
        // The store had got over the crash before something else took it down.
        ([down(&[]), all()].concat(), false, true),
    ] {
        let (plan, record, history) = (&three_nodes(), &record(0.5), &ending_with(HEALED, events));
        let unread = Undecided::whole(history, "no final read").for_lack_of_reads();
        let analysis = Analysis::from_findings("set-full", "", Vec::new(), vec![unread]);
        let checks = &[Check { analysis, elapsed_ms: 0 }];
        let kind = AnomalyKind::CannotRestart;
        let refusal = Crash { kind: kind.clone(), time_ns: Some(0), ..Crash::on("n1") };
        let crashes = &Crashes { found: vec![refusal], ..Crashes::default() };
        let run = Run { plan, record, history, crashes, checks };
        let impact = Impact::in_run(&kind, &run, &Recovery::default(), &[]);
        assert_eq!(impact == Impact::Availability, was_down);
        let doubts = Assessment::new(run).unjudged();
        assert_eq!(doubts.iter().any(|doubt| doubt.reason.contains("[recover]")), has_ended_down);
    }

    // A write a moment before the attempt shows service, unless a process has died after it.
    let history = &edited("ok-write:n2", Header::default(), |ops| {
        ops[1].time = 1;
        ops.push(Op { index: 2, time: 9, ..all()[0].to_op() });
    });
    let death = deposed_core::Death {
        node: "n2".into(),
        service: "store".into(),
        status: None,
        at: deposed_core::Span { from_ns: 2, to_ns: 3 },
        seen_ns: 3,
        dependent: false,
        lacked_memory: false,
    };
    for (deaths, is_down) in [(vec![], false), (vec![death], true)] {
        let (plan, record) = (&three_nodes(), &RunRecord { deaths, ..record(0.5) });
        let run = Run { plan, record, history, crashes: &NO_CRASHES, checks: &[] };
        assert_eq!((run.was_down_after(0), run.has_ended_down()), (is_down, is_down));
    }
}

/// Returns a history whose final reads fail with an error, and perhaps again after a restart.
fn unreadable(error: &str, stays: bool) -> History {
    let unread = [lasting(Duty::ReadBack { node: None, keys: vec!["old".into()] }, error)];
    let attempts =
        [attempt(None, &unread), attempt(Some(Repair::Restart), &unread[..usize::from(stays)])];
    let began = || ExperimentEvent::ReadBackBegan { occasion: ReadBackOccasion::Final };
    ending_with(
        HEALED,
        attempts
            .into_iter()
            .flat_map(|attempt| [began(), ExperimentEvent::ReadBackEnded { attempt }]),
    )
}

#[test]
fn data_that_cannot_be_read_while_a_node_is_down_is_no_further_finding() {
    let down = attempt(None, &[Shortfall::new(Duty::Run { node: "n2".into() }, "no process")]);
    let unread =
        attempt(None, &[lasting(Duty::ReadBack { node: None, keys: Vec::new() }, "refused")]);
    let history = ending_with(
        HEALED,
        [
            ExperimentEvent::CheckedLast { attempt: down },
            ExperimentEvent::ReadBackBegan { occasion: ReadBackOccasion::Final },
            ExperimentEvent::ReadBackEnded { attempt: unread },
        ],
    );
    assert_eq!(violations(&record(0.5), &history), [""; 0]);
    assert!(
        gaps(&record(0.5), &history).contains(&(Some(Guarantee::Durability), GapCause::Suspicious))
    );
}

#[test]
fn data_that_is_read_after_a_repair_is_safe_and_its_failure_stays_a_finding() {
    for (stays, expected) in
        [(false, &[][..]), (true, &[(Some(Guarantee::Durability), GapCause::Suspicious)])]
    {
        let history = unreadable("the shard is offline", stays);
        assert_eq!(violations(&record(0.5), &history), ["no-recovery"]);
        assert_eq!(gaps(&record(0.5), &history), expected);
    }
}

#[test]
fn a_store_that_reports_damage_cannot_plead_a_busy_machine() {
    assert_eq!(
        violations(&record(40.0), &unreadable("damaged: no stream", true)),
        ["unreadable-data"]
    );
    assert_eq!(violations(&record(40.0), &unreadable("timeout", true)), [""; 0]);
}

/// Returns a history that has a fault, and then a checkpoint whose first attempt has one shortfall.
fn failed_checkpoint(script: &str, shortfall: Shortfall, repair: Repair) -> History {
    let checked = |attempt| ExperimentEvent::Checked { part: ExperimentPart::Checkpoint, attempt };
    ending_with(
        &format!("experiment:0 {script}"),
        [checked(attempt(None, &[shortfall])), checked(attempt(Some(repair), &[]))],
    )
}

#[test]
fn a_failed_checkpoint_is_a_violation_the_first_time_unless_something_explains_it() {
    let refusal = Shortfall::new(Duty::Read { node: Some("n2".into()) }, "refused");
    let stuck = Shortfall { attempts: 9, lasted_ns: 60 * SECOND, ..refusal };
    let down = Shortfall::new(Duty::Run { node: "n2".into() }, "no process");
    let healed = "ok:n2 partition:n2 heal:n2";
    for (script, shortfall, repair, runnable, doubt, is_problem) in [
        (healed, stuck.clone(), Repair::Restart, 0.5, None, false),
        (healed, stuck.clone(), Repair::Operator, 0.5, None, false),
        (healed, down, Repair::Start, 0.5, Some(Doubt::Died), false),
        (
            "ok:n2 disk-full:n2 heal:n2",
            stuck.clone(),
            Repair::Restart,
            0.5,
            Some(Doubt::Fault),
            false,
        ),
        (healed, stuck.clone(), Repair::Restart, 50.0, Some(Doubt::BusyMachine), true),
        (
            healed,
            Shortfall { lasted_ns: SECOND, ..stuck.clone() },
            Repair::Restart,
            0.5,
            Some(Doubt::Brief),
            true,
        ),
        (
            healed,
            Shortfall { has_worked: false, ..stuck },
            Repair::Restart,
            0.5,
            Some(Doubt::Partial),
            true,
        ),
    ] {
        let history = failed_checkpoint(script, shortfall, repair);
        let recovery = Recovery::new(&three_nodes(), &record(runnable), &history);
        let [result] = &recovery.results[..] else { panic!("{recovery:?}") };
        assert_eq!(
            (result.failure().unwrap().doubt, result.is_problem()),
            (doubt, is_problem),
            "{result}"
        );
    }
}

#[test]
fn an_operator_excuses_an_outage_only_on_the_declared_occasions() {
    for (after, script, is_excused) in [
        ("null", "kill:n1 heal:n1", false),
        ("null", "kill:n1 heal:n1 kill:n2 heal:n2", false),
        ("null", "kill:n1 no-restart:n1 kill:n2 heal:n2", true),
        ("null", "partition:n1 kill:n2 heal:n2", true),
        (r#"["power-loss"]"#, "partition:n1 kill:n2 heal:n2", false),
        (r#"["power-loss"]"#, "power-off:n1 heal:n1", true),
    ] {
        let mut plan = three_nodes();
        plan.system.recover_after = serde_json::from_str(after).unwrap();
        let stuck = lasting(Duty::Read { node: None }, "refused");
        let history = failed_checkpoint(script, stuck, Repair::Operator);
        let recovery = Recovery::new(&plan, &record(0.5), &history);
        let doubt = recovery.results[0].failure().unwrap().doubt;
        assert_eq!(doubt, is_excused.then_some(Doubt::Operator), "{after}: {script}");
    }
}

#[test]
fn an_operator_whose_effect_was_not_seen_leaves_a_doubt() {
    let stuck = attempt(None, &[lasting(Duty::Read { node: None }, "refused")]);
    let cut_off = Attempt { has_served: false, ..attempt(Some(Repair::Operator), &[]) };
    let events = [stuck, cut_off].map(|attempt| ExperimentEvent::CheckedLast { attempt });
    let history = ending_with("partition:n1 kill:n2 heal:n2", events);
    let recovery = Recovery::new(&three_nodes(), &record(0.5), &history);
    assert_eq!(recovery.results[0].failure().unwrap().doubt, Some(Doubt::Harness));
}

#[test]
fn a_claim_that_is_lost_before_the_operator_comes_leaves_a_doubt() {
    let attempt = attempt(None, &[lasting(Duty::Read { node: None }, "refused")]);
    let history =
        ending_with("partition:n1 kill:n2 heal:n2", [ExperimentEvent::CheckedLast { attempt }]);
    assert_eq!(violations(&record(0.5), &history), ["no-recovery"]);
    assert_eq!(violations(&RunRecord { has_lost_claim: true, ..record(0.5) }, &history), [""; 0]);
}

#[test]
fn an_operator_who_helps_only_after_a_restart_excuses_nothing() {
    let stuck = &[lasting(Duty::Read { node: None }, "refused")];
    let failed =
        [None, Some(Repair::Operator), Some(Repair::Restart)].map(|after| attempt(after, stuck));
    let attempts = failed.into_iter().chain([attempt(Some(Repair::Operator), &[])]);
    let events = attempts.map(|attempt| ExperimentEvent::CheckedLast { attempt });
    let history = ending_with("partition:n1 kill:n2 heal:n2", events);
    let recovery = Recovery::new(&three_nodes(), &record(0.5), &history);
    assert_eq!(recovery.results[0].failure().unwrap().doubt, None);
}

#[test]
fn a_duty_that_was_only_late_does_not_hide_one_that_was_never_met() {
    let late = Shortfall { has_ended: true, ..lasting(Duty::Read { node: None }, "refused") };
    let stuck = lasting(Duty::CatchUp { node: "n2".into() }, "it stayed behind");
    let attempts = [attempt(None, &[late, stuck]), attempt(Some(Repair::Restart), &[])];
    let history =
        ending_with(HEALED, attempts.map(|attempt| ExperimentEvent::CheckedLast { attempt }));
    assert_eq!(gaps(&record(50.0), &history), [(Some(Guarantee::Recovery), GapCause::Store)]);
}

#[test]
fn a_probe_does_not_excuse_data_that_could_not_be_read_before_it() {
    let mut plan = three_nodes();
    plan.system.guarantees.apply("durability=except power-loss").unwrap();
    let unread = [lasting(Duty::ReadBack { node: None, keys: Vec::new() }, "timeout")];
    let read_back = |occasion, shortfalls| {
        let attempt = Attempt { has_served: true, ..attempt(None, shortfalls) };
        [ExperimentEvent::ReadBackBegan { occasion }, ExperimentEvent::ReadBackEnded { attempt }]
            .map(|event| event.to_op())
    };
    for (before, after, is_in_doubt) in
        [(&unread[..], &unread[..], true), (&[], &unread, false), (&unread, &[], false)]
    {
        let history = &edited("power-off:n1 heal:n1 ok:n1 ok:n2", Header::default(), |ops| {
            ops.splice(..0, read_back(ReadBackOccasion::BeforeExperiment, before));
            ops.extend(read_back(ReadBackOccasion::Final, after));
            for (index, op) in (0..).zip(ops) {
                (op.index, op.time) = (index, index * SECOND);
            }
        });
        let run =
            Run { plan: &plan, record: &record(0.5), history, crashes: &NO_CRASHES, checks: &[] };
        let doubts = Assessment::new(run).unjudged();
        assert_eq!(
            doubts.iter().any(|gap| gap.guarantee == Some(Guarantee::Durability)),
            is_in_doubt
        );
    }
}

#[test]
fn the_end_of_a_budget_does_not_take_back_a_failed_checkpoint() {
    let stuck = lasting(Duty::WriteSteadily, "refused");
    let history = &failed_checkpoint("ok:n1 ok:n2 partition:n2 heal:n2", stuck, Repair::Restart);
    let ending = crate::Ending::Interrupted { by: "SIGTERM".into() };
    let record = &RunRecord { ending, ..record(0.5) };
    let run = Run { plan: &three_nodes(), record, history, crashes: &NO_CRASHES, checks: &[] };
    let open = Assessment::new(run).unjudged().into_iter().map(|gap| gap.guarantee);
    assert_eq!(Vec::from_iter(open), [Some(Guarantee::Recovery)]);
}

#[test]
fn a_wrong_clock_excuses_no_outage_that_lasts_longer_or_comes_in_a_later_experiment() {
    for (later, seconds, is_excused) in [("", 2, true), ("", 60, false), ("experiment:1", 2, false)]
    {
        let stuck = Shortfall {
            lasted_ns: seconds * SECOND,
            ..lasting(Duty::Read { node: None }, "refused")
        };
        let checked = ExperimentEvent::CheckedLast { attempt: attempt(None, &[stuck]) };
        let history = ending_with(&format!("drift-2%:n1 heal:n1 {later}"), [checked]);
        let recovery = Recovery::new(&three_nodes(), &record(0.5), &history);
        let doubt = recovery.results[0].failure().unwrap().doubt;
        assert_eq!(doubt == Some(Doubt::Fault), is_excused, "{later} {seconds}");
    }
}

#[test]
fn after_a_lost_claim_the_final_reads_count_only_if_they_had_ended() {
    let attempt = Attempt { has_served: true, ..Attempt::default() };
    let mut ops = [
        deposed_history::LogEvent::FinalPhase.to_op(),
        ExperimentEvent::ReadBackBegan { occasion: ReadBackOccasion::Final }.to_op(),
        ExperimentEvent::ReadBackEnded { attempt: attempt.clone() }.to_op(),
        ExperimentEvent::CheckedLast { attempt }.to_op(),
    ];
    (0..).zip(&mut ops).for_each(|(time, op)| op.time = time);
    for (confirmed_ns, judged) in [(Some(2), 0), (Some(3), 3)] {
        let record = RunRecord { has_lost_claim: true, confirmed_ns, ..RunRecord::default() };
        let part = record.judged_part(History::from_ops(Header::default(), &ops));
        assert_eq!(part.ops().count(), judged);
    }
}
