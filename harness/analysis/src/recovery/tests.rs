use deposed_checkers::{Budget, Verdict};
use deposed_core::scenario::{Attempt, ExperimentEvent, ExperimentPart, Repair, Shortfall};
use deposed_core::{Death, Node, Span};
use deposed_history::{HarnessStall, Header, Op, OpType, StallCause, Value};

use super::*;
use crate::script::{NO_CRASHES, assert_gap, history, plan};
use crate::{Assessment, Check, CpuWait, Run, SECOND};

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

/// Returns the description of the first problem, and its doubt.
fn problem(record: &RunRecord, history: &History) -> (String, Option<Doubt>) {
    let recovery = Recovery::new(&three_nodes(), record, history, &NO_CRASHES);
    let problem = recovery.first_problem().expect("a problem");
    (problem.to_string(), problem.failure().and_then(|failure| failure.doubt))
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

/// Builds a history in which the last `fresh` calls use a new key, and all others the key `old`.
fn keyed(script: &str, fresh: usize) -> History {
    edited(script, Header { keyed: true, ..Header::default() }, |ops| {
        for (age, op) in ops.iter_mut().rev().filter(|op| op.node.is_some()).enumerate() {
            op.value = Value::pair(if age < 2 * fresh { "fresh" } else { "old" }, Value::Nil);
        }
    })
}

#[test]
fn every_kind_of_operation_and_every_node_must_serve_again() {
    let refusals = "refuse:n2 ".repeat(9);
    for (script, expected) in [
        ("ok-write:n1 ok:n1 ok:n2", ""),
        ("refuse-write:n1 refuse:n2 ok-write:n2 ok:n1 ok:n2", ""),
        ("refuse-write:n1 ok:n1 ok:n2", "no write succeeded again: read-only"),
        ("ok:n1 ok:n2", "did not try the operation write"),
        ("", "did not try"),
        ("refuse-write:n1 refuse:n2", "no operation succeeded again"),
        ("ok-write:n1 refuse:n1 refuse:n2", "no node could read the data"),
        ("ok-write:n1 ok:n1 refuse:n2", "n2 no longer served clients: read-only"),
        ("ok-write:n1 ok:n1", "did not try n2"),
        (&format!("ok-write:n1 ok:n1 ok:n2 {refusals}"), "n2 no longer served reads"),
    ] {
        assert_gap(&format!("ok:n1 ok:n2 ok-write:n1 final: {script}"), expected);
    }
}

#[test]
fn a_deposed_primary_may_refuse_if_standbys_do() {
    assert_gap("lead:n1 ok:n1 refuse:n2 lead:n2 ok:n2 final: refuse:n1 ok:n2", "");
    let both = "ok-write:n1 ok-write:n2 ".repeat(6);
    let after = "refuse-write:n1 ok-write:n2 ".repeat(6);
    let load = format!("ok:n1 refuse:n2 kill:n1 heal:n1 {both} {after}");
    assert_gap(&format!("{load} final: refuse-write:n1 ok-write:n2 refuse:n1 ok:n2"), "");
}

#[test]
fn a_node_that_served_alongside_others_is_no_standby() {
    for (turns, end, expected) in [
        (5, "refuse-write:n2 refuse:n2", "n2 no longer served clients"),
        (5, "refuse-write:n2 ok:n2", ""),
        (5, "refuse:n2", ""),
        (2, "refuse-write:n2 refuse:n2", ""),
    ] {
        let load = "ok:n1 ok:n2 ".repeat(turns);
        assert_gap(&format!("refuse:n2 {load} kill:n2 heal:n2 final: ok:n1 {end}"), expected);
    }
}

#[test]
fn a_node_that_accepted_writes_alongside_others_must_do_so_again() {
    let before = "ok-write:n1 ok-write:n2 ".repeat(4) + "ok-write:n1 ok-write:n2 refuse-write:n1";
    let refusals = "refuse-write:n2 ok-write:n1 ".repeat(4);
    let election = "refuse-write:n2 ".repeat(2);
    for (middle, last, expected) in [
        (format!("heal:n2 {refusals}"), "refuse-write:n2", "n2 no longer accepted writes"),
        (format!("heal:n2 {refusals}"), "ok-write:n2", ""),
        (format!("heal:n2 {refusals} ok-write:n2"), "refuse-write:n2", ""),
        (format!("{refusals} heal:n2"), "refuse-write:n2", ""),
        ("heal:n2".into(), &format!("{election} {election}"), ""),
    ] {
        let end = format!("final: {last} ok-write:n1 ok:n1 ok:n2");
        assert_gap(&format!("{before} kill:n2 {middle} {end}"), expected);
    }
}

#[test]
fn the_writes_of_the_load_must_resume_once_no_fault_is_active() {
    let refusals = "refuse-write:n1 ".repeat(4);
    for (script, expected) in [
        (format!("kill:n1 heal:n1 {refusals}"), "writes kept failing until the load ended, 4 of"),
        (format!("kill:n1 heal:n1 {refusals} ok-write:n1"), ""),
        (format!("kill:n1 {refusals} heal:n1 refuse-write:n1"), ""),
        // The load is aimed at a standby, or only reads for most of the time.
        (format!("kill:n1 heal:n1 {}", refusals.replace("n1", "n2")), ""),
        (format!("kill:n1 heal:n1 refuse-write:n1 {} refuse-write:n1", "ok:n1 ".repeat(30)), ""),
    ] {
        let before = "ok:n1 ok:n2 ok-write:n1 ok-write:n1 ok-write:n1 ok-write:n1";
        assert_gap(&format!("{before} {script} final: ok-write:n1 ok:n1 ok:n2"), expected);
    }
}

#[test]
fn writes_that_keep_failing_in_part_show_no_recovery() {
    let healthy = "ok-write:n1 ok-write:n2 ".repeat(5);
    let halved = "ok-write:n1 refuse-write:n1 ok-write:n2 refuse-write:n2 ".repeat(2);
    let final_refusal = "refuse-write:n1";
    for (before, after, last, expected) in [
        (&healthy, &halved, "", "until the load ended, 3 of them"),
        (&healthy, &(halved.clone() + "ok-write:n1"), final_refusal, "until the load ended"),
        (&healthy, &(halved.clone() + "ok-write:n1"), "", ""),
        (&healthy, &healthy, final_refusal, ""),
        (&(healthy.clone() + &halved), &halved, final_refusal, ""),
    ] {
        let load = format!("ok:n1 ok:n2 {before} kill:n1 heal:n1 {after}");
        assert_gap(&format!("{load} final: {last} ok-write:n1 ok:n1 ok:n2"), expected);
    }
}

/// A run in which `n2` refuses for `2 * refusals - 1` seconds. The recovery time is 15 s.
fn hung(fault: &str, refusals: usize) -> String {
    format!("ok:n1 ok:n2 {fault} final: ok:n1 {}", "refuse:n2 ".repeat(refusals))
}

#[test]
fn a_hung_node_is_a_violation_only_if_nothing_else_explains_it() {
    let healed = "partition:n2 heal:n2";
    let at = Span { from_ns: 9 * SECOND as i64, to_ns: 10 * SECOND as i64 };
    let node = "n2".into();
    let service = "db".into();
    let seen_ns = at.to_ns;
    let death = Death { node, service, status: None, at, seen_ns, ..Death::default() };
    for (script, record, doubt) in [
        (hung(healed, 16), record(0.5), None),
        (hung(healed, 16), record(4.0), None),
        (hung(healed, 16), record(5.0), Some(Doubt::BusyMachine)),
        (hung(healed, 16), RunRecord::default(), Some(Doubt::BusyMachine)),
        (hung(healed, 7), record(0.5), Some(Doubt::Brief)),
        (hung("partition:n2", 16), record(0.5), Some(Doubt::Harness)),
        (hung(healed, 16) + "unreachable:n2", record(0.5), Some(Doubt::Harness)),
        (hung("corrupt:n2 heal:n2", 16), record(0.5), Some(Doubt::Fault)),
        (hung("disk-full:n2 heal:n2", 16), record(0.5), Some(Doubt::Fault)),
        (hung("corrupt:n1 heal:n1", 16), record(0.5), None),
        (hung(healed, 16), RunRecord { deaths: vec![death], ..record(0.5) }, Some(Doubt::Died)),
    ] {
        let history = history(&script);
        let (text, found) = problem(&record, &history);
        assert!(text.starts_with("n2 no longer served clients"), "{text}");
        assert_eq!(found, doubt, "{script}");
        let expected = if doubt.is_none() { &["no-recovery"][..] } else { &[] };
        assert_eq!(violations(&record, &history), expected, "{script}");
    }
}

#[test]
fn a_node_that_stays_down_casts_doubt_on_the_store_even_if_the_run_is_incomplete() {
    let record = &RunRecord { missing: vec!["the scenario ended early".into()], ..record(0.5) };
    let plan = &three_nodes();
    let history = &history(&hung("partition:n2 heal:n2", 16));
    let run = Run { plan, record, history, crashes: &NO_CRASHES, checks: &[] };
    assert!(Assessment::new(run).gaps.iter().any(|gap| gap.cause == crate::GapCause::Store));
}

#[test]
fn failures_under_a_fault_or_in_a_stall_do_not_count() {
    let under_fault = format!("partition:n2 {} heal:n2", "refuse:n2 ".repeat(16));
    assert_eq!(problem(&record(0.5), &history(&hung(&under_fault, 2))).1, Some(Doubt::Brief));
    let stalled = edited(&hung("", 16), Header::default(), |ops| {
        let to = ops[ops.len() - 1].time;
        ops.push(
            HarnessStall { cause: StallCause::Controller, from: to - 20 * SECOND, to }.to_op(),
        );
    });
    assert_eq!(problem(&record(0.5), &stalled).1, Some(Doubt::Brief));
}

#[test]
fn a_node_that_stays_unready_is_a_violation() {
    let mut record = record(0.5);
    record.not_recovered.insert("n2".into(), "port closed".into());
    for (meanwhile, doubt) in [(10, None), (2, Some(Doubt::Brief))] {
        let load = format!("ok:n1 ok:n2 partition:n2 heal:n2 {}", "ok:n1 ".repeat(meanwhile));
        let found = problem(&record, &history(&format!("{load} final: ok:n1")));
        assert_eq!(found, ("n2 was not ready: port closed".into(), doubt));
    }
}

#[test]
fn data_that_stays_unreadable_is_named_by_its_key() {
    let script = |reads: &str| {
        format!("ok:n1 ok:n2 ok-write:n1 kill:n1 heal:n1 final: {reads} ok-write:n1 ok:n1 ok:n2")
    };
    let nowhere = keyed(&script(&"refuse:n1 refuse:n2 ".repeat(8)), 3);
    assert_eq!(
        problem(&record(0.5), &nowhere),
        ("no node could read key old: read-only".into(), None)
    );
    assert_eq!(violations(&record(0.5), &nowhere), ["unreadable-data"]);

    let mut ops: Vec<Op> = nowhere.ops().map(|op| op.to_op()).collect();
    ops.iter_mut().for_each(|op| op.time *= 2);
    let timed_out = History::from_ops(nowhere.header().clone(), &ops);
    assert_eq!(problem(&record(0.5), &timed_out).1, Some(Doubt::SlowReads));

    let on_one_node = keyed(&script(&format!("ok:n1 {}", "refuse:n2 ".repeat(16))), 3);
    assert!(
        problem(&record(0.5), &on_one_node).0.starts_with("n2 no longer served reads of key old")
    );
    assert_eq!(violations(&record(0.5), &on_one_node), ["no-recovery"]);
}

#[test]
fn a_store_that_reports_damage_cannot_plead_a_busy_machine() {
    let script = format!("ok:n1 ok:n2 ok-write:n1 final: {}", "refuse:n1 refuse:n2 ".repeat(8));
    let with_error = |error: &str| {
        edited(&script, Header::default(), |ops| {
            let failed = ops.iter_mut().filter(|op| op.kind == OpType::Fail);
            failed.for_each(|op| op.error = error.into());
        })
    };
    assert_eq!(violations(&record(40.0), &with_error("damaged: no stream")), ["unreadable-data"]);
    assert_eq!(violations(&record(40.0), &with_error("timeout")), [""; 0]);
    assert_eq!(violations(&record(0.5), &with_error("timeout")), ["no-recovery"]);
}

/// Returns a history that has a fault, and then a checkpoint whose first attempt has one shortfall.
fn failed_checkpoint(script: &str, shortfall: Shortfall, repair: Repair) -> History {
    edited(script, Header::default(), |ops| {
        let attempt = |after, shortfalls| {
            let attempt = Attempt {
                after,
                took_ns: 60 * SECOND,
                ended_ns: 0,
                shortfalls,
                has_served: true,
                has_converged: false,
            };
            ExperimentEvent::Checked { part: ExperimentPart::Checkpoint, attempt }
        };
        let began = ExperimentEvent::Began { experiment: 0, name: String::new() };
        for event in [began, attempt(None, vec![shortfall]), attempt(Some(repair), Vec::new())] {
            let last = ops.last().unwrap();
            ops.push(Op { index: last.index + 1, time: last.time + 60 * SECOND, ..event.to_op() });
        }
    })
}

#[test]
fn a_failed_checkpoint_is_a_violation_the_first_time_unless_something_explains_it() {
    let refusal = Shortfall::new(Duty::Read { node: Some("n2".into()) }, "refused");
    let stuck = Shortfall { attempts: 9, lasted_ns: 60 * SECOND, ..refusal };
    let down = Shortfall::new(Duty::Run { node: "n2".into() }, "no process");
    let healed = "ok:n2 partition:n2 heal:n2";
    for (script, shortfall, repair, runnable, doubt, is_problem) in [
        (healed, stuck.clone(), Repair::Restart, 0.5, None, false),
        (healed, stuck.clone(), Repair::Operator, 0.5, Some(Doubt::Operator), false),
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
        let recovery = Recovery::new(&three_nodes(), &record(runnable), &history, &NO_CRASHES);
        let [result] = &recovery.results[..] else { panic!("{recovery:?}") };
        assert_eq!(
            (result.failure().unwrap().doubt, result.is_problem()),
            (doubt, is_problem),
            "{result}"
        );
        assert_eq!(recovery.violations().len(), usize::from(doubt.is_none()));
    }
}
