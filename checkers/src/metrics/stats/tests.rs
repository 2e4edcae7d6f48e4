//! Tests of `Stats` on known cases, and against an oracle on random runs.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::{
    Effect, Evidence, FaultAction, FaultEvent, Header, History, Op, OpType, Process, Value,
};

use serde_json::json;

use super::Stats;
use crate::random::Random;
use crate::{Analysis, Budget, Checker, Verdict};

fn call(process: u32, f: &str, end: Option<OpType>) -> Vec<Op> {
    let op = |kind| Op::new(kind, Process::Client(process), f, Value::Nil);
    std::iter::once(op(OpType::Invoke)).chain(end.map(op)).collect()
}

fn fault(action: FaultAction, seen: Option<Effect>) -> Op {
    fault_of("kill", 1, action, seen)
}

fn fault_of(name: &str, id: u64, action: FaultAction, seen: Option<Effect>) -> Op {
    FaultEvent {
        disturbances: Default::default(),
        fault: name.into(),
        id,
        spec: "kill:one".into(),
        action,
        choice: Value::Nil,
        nodes: vec!["n1".into()],
        evidence: seen.map(|effect| Evidence {
            effect,
            summary: "pid gone".into(),
            figures: Value::Nil,
        }),
    }
    .to_op()
}

fn analyze(ops: Vec<Vec<Op>>) -> Analysis {
    let ops: Vec<Op> = ops.into_iter().flatten().collect();
    Stats::default().check(&History::from_ops(Header::default(), &ops), &Budget::unlimited())
}

/// An operation without a completion counts as indeterminate.
#[test]
fn counts_by_function_and_outcome() {
    let analysis = analyze(vec![
        call(0, "read", Some(OpType::Ok)),
        call(1, "read", Some(OpType::Fail)),
        call(2, "read", None),
        call(3, "write", Some(OpType::Ok)),
    ]);
    assert_eq!(analysis.verdict, Verdict::Valid);
    assert_eq!(analysis.summary, "4 operations: 2 ok, 1 failed, 1 indeterminate");
    assert_eq!(analysis.details["by_f"]["read"]["info"], 1);
}

/// An operation that never succeeded makes the run vacuous, and so does an empty history.
#[test]
fn an_operation_that_never_succeeded_is_vacuous() {
    let analysis =
        analyze(vec![call(0, "read", Some(OpType::Ok)), call(1, "cas", Some(OpType::Fail))]);
    assert_eq!(analysis.verdict, Verdict::Unknown);
    assert_eq!(
        analysis.undecided[0].reason,
        "vacuous: no cas ever succeeded (1 invoked, 1 failed, 0 indeterminate)"
    );
    assert!(analyze(vec![]).undecided[0].reason.starts_with("vacuous"));
}

#[test]
fn a_fault_without_effect_is_vacuous() {
    let ok = call(0, "read", Some(OpType::Ok));
    let inject = |effect| {
        vec![
            fault(FaultAction::Plan, None),
            fault(FaultAction::Inject, None),
            fault(FaultAction::Inject, Some(effect)),
        ]
    };
    let planned = analyze(vec![ok.clone(), vec![fault(FaultAction::Plan, None)]]);
    assert_eq!(planned.undecided[0].reason, "vacuous: the fault kill was never injected");
    let skipped = analyze(vec![ok.clone(), inject(Effect::Skipped)]);
    assert_eq!(
        skipped.undecided[0].reason,
        "vacuous: the fault kill was never injected (1 skipped)"
    );
    let unseen = analyze(vec![ok.clone(), inject(Effect::Indeterminate)]);
    assert_eq!(
        unseen.undecided[0].reason,
        "vacuous: the fault kill was never seen to take effect (1 injected)"
    );
    assert_eq!(analyze(vec![ok, inject(Effect::Proven)]).verdict, Verdict::Valid);
}

/// The operations and faults of a random run.
#[derive(Debug, Default)]
struct Run {
    /// The function and outcome of each operation.
    calls: Vec<(&'static str, Option<OpType>)>,
    planned: BTreeSet<&'static str>,
    injected: Vec<(&'static str, Option<Effect>)>,
}

const FUNCTIONS: [&str; 2] = ["read", "write"];
const FAULTS: [&str; 3] = ["kill", "pause", "clock"];

fn random_run(random: &mut Random) -> Run {
    let mut run = Run::default();
    for _ in 0..random.below(6) {
        let ends =
            [Some(OpType::Ok), Some(OpType::Ok), Some(OpType::Fail), Some(OpType::Info), None];
        run.calls.push((FUNCTIONS[random.below(2) as usize], ends[random.below(5) as usize]));
    }
    for fault in FAULTS {
        if random.below(2) == 0 {
            run.planned.insert(fault);
            for _ in 0..random.below(4) {
                let seen = [
                    Some(Effect::Proven),
                    Some(Effect::Skipped),
                    Some(Effect::Indeterminate),
                    None,
                ];
                run.injected.push((fault, seen[random.below(4) as usize]));
            }
        }
    }
    run
}

/// The oracle: returns the reasons why a run is vacuous.
fn open(run: &Run) -> BTreeSet<String> {
    let mut open = BTreeSet::new();
    if run.calls.is_empty() {
        open.insert("no operation was invoked".to_owned());
    }
    for f in FUNCTIONS {
        let ended = |kinds: &[Option<OpType>]| {
            run.calls.iter().filter(|call| call.0 == f && kinds.contains(&call.1)).count()
        };
        let fail = ended(&[Some(OpType::Fail)]);
        let info = ended(&[Some(OpType::Info), None]);
        if ended(&[Some(OpType::Ok)]) == 0 && fail + info > 0 {
            let invoked = fail + info;
            open.insert(format!(
                "no {f} ever succeeded ({invoked} invoked, {fail} failed, {info} indeterminate)"
            ));
        }
    }
    for fault in FAULTS {
        let seen = |effects: &[Option<Effect>]| {
            run.injected.iter().filter(|one| one.0 == fault && effects.contains(&one.1)).count()
        };
        let skipped = seen(&[Some(Effect::Skipped)]);
        let doubtful = seen(&[Some(Effect::Indeterminate), None]);
        let proven = seen(&[Some(Effect::Proven)]) as u64;
        let reported = match (run.planned.contains(fault), proven, doubtful, skipped) {
            (true, 0, 0, 0) => Some(format!("the fault {fault} was never injected")),
            (true, 0, 0, _) => {
                Some(format!("the fault {fault} was never injected ({skipped} skipped)"))
            }
            (true, 0, ..) => Some(format!(
                "the fault {fault} was never seen to take effect ({doubtful} injected)"
            )),
            _ => None,
        };
        open.extend(reported);
    }
    open.into_iter().map(|why| format!("vacuous: {why}")).collect()
}

fn differs(random: &mut Random) -> Option<String> {
    let run = random_run(random);
    let mut ops = Vec::new();
    for fault in &run.planned {
        ops.push(fault_of(fault, 0, FaultAction::Plan, None));
    }
    for (id, &(fault, seen)) in (1..).zip(&run.injected) {
        ops.push(fault_of(fault, id, FaultAction::Inject, None));
        ops.extend(seen.map(|seen| fault_of(fault, id, FaultAction::Inject, Some(seen))));
    }
    for (process, &(f, end)) in (0..).zip(&run.calls) {
        ops.extend(call(process, f, end));
    }
    let history = History::from_ops(Header::default(), &ops);
    let stats = Stats::default();
    let analysis = stats.check(&history, &Budget::unlimited());
    let reported: Vec<String> = analysis.undecided.iter().map(|why| why.reason.clone()).collect();
    let expected = open(&run);
    let counts = |of: &[&str]| {
        let ends = run.calls.iter().filter(|call| of.contains(&call.0)).map(|call| call.1);
        let ended = |kind| ends.clone().filter(|end| *end == Some(kind)).count();
        let invoked = ends.clone().count();
        let ok = ended(OpType::Ok);
        let fail = ended(OpType::Fail);
        json!({ "invoked": invoked, "ok": ok, "fail": fail, "info": invoked - ok - fail })
    };
    let by_f = FUNCTIONS.iter().map(|f| (*f, counts(&[*f])));
    let by_f: BTreeMap<&str, serde_json::Value> =
        by_f.filter(|(_, counts)| counts["invoked"] != 0).collect();
    let verdict = if expected.is_empty() { Verdict::Valid } else { Verdict::Unknown };
    let agrees = analysis.verdict == verdict
        && reported.len() == expected.len()
        && reported.iter().all(|why| expected.contains(why))
        && analysis.details["all"] == counts(&FUNCTIONS)
        && analysis.details["by_f"] == json!(by_f);
    (!agrees).then(|| format!("{reported:?}, and not {expected:?}: {run:?}"))
}

#[test]
fn counts_agree_with_their_definition() {
    let mut random = Random::new(0x5eed_1234_5678_9abc);
    for _ in 0..4000 {
        assert_eq!(differs(&mut random), None);
    }
}
