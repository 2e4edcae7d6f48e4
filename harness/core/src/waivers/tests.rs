use std::time::Duration;

use deposed_checkers::Guarantee::{Durability, LeaseExpiry, LinearizableReads, MutualExclusion};
use deposed_checkers::{
    Analysis, Budget, Checker, LastWrite, LogContents, SetFull, Staleness, Verdict,
};
use deposed_history::disturbance::{Clock, Links, Processes};
use deposed_history::fencing::LogEvent;
use deposed_history::{Evidence, FaultAction, FaultEvent, Header, Op, OpType, Process, Value};
use serde_json::json;

use super::*;
use crate::scenario::{Attempt, ExperimentEvent, ReadBackOccasion};

/// Builds a history of a set. A number adds that element, a word of `r` and digits reads those elements, and
/// any other word is a fault that is healed at once. Each event takes a second.
fn history(script: &str) -> History {
    let mut ops = Vec::new();
    for (id, word) in (0..).zip(script.split(' ')) {
        let mut call = |f, argument, result| {
            ops.push(Op::new(OpType::Invoke, Process::Client(0), f, argument));
            ops.push(Op::new(OpType::Ok, Process::Client(0), f, result));
        };
        if let Ok(element) = word.parse::<i64>() {
            call("add", element.into(), element.into());
            continue;
        }
        if let Some(digits) = word.strip_prefix('r') {
            let elements = digits.bytes().map(|digit| Value::from(i64::from(digit - b'0')));
            call("read", Value::Nil, Vec::from_iter(elements).into());
            continue;
        }
        let (word, node) = word.split_once(':').unwrap_or((word, "n1"));
        let effect: Disturbance = match word {
            "partition" => Links::Cut.into(),
            "kill" | "second-kill" => Processes::Stopped.into(),
            "power-off" => Disk::LosesUnsynced.into(),
            "jump-5s" => Clock::JumpMs(5000).into(),
            "drift-2%" => Clock::DriftPpm(20_000).into(),
            "suspend" => Disturbance { clock: Clock::Stopped, ..Processes::Paused.into() },
            "wipe" | "second-wipe" => Disk::Wiped.into(),
            _ => Disk::WipedAtOnce.into(),
        };
        let mut effects = vec![(node.to_owned(), effect)];
        effects.extend(word.starts_with("second-").then(|| ("n3".to_owned(), effect)));
        let losses = crate::Losses::count(&["n1", "n2", "n3"].map(String::from), &effects);
        let proven =
            Evidence { effect: Effect::Proven, summary: String::new(), figures: Value::Nil };
        for action in [FaultAction::Inject, FaultAction::Heal] {
            for evidence in [None, Some(proven.clone())] {
                let event = FaultEvent {
                    fault: word.into(),
                    id,
                    spec: word.into(),
                    action,
                    choice: json!({ crate::Losses::PARAMETER: losses }).into(),
                    disturbances: [(node.into(), effect)].into(),
                    nodes: vec![node.into()],
                    evidence,
                };
                ops.push(event.to_op());
            }
        }
    }
    one_each_second(ops)
}

fn one_each_second(mut ops: Vec<Op>) -> History {
    for (index, op) in (0..).zip(&mut ops) {
        op.index = index;
        op.time = index * 1_000_000_000;
    }
    History::from_ops(Header::default(), &ops)
}

fn waivers(settings: &str, history: &History) -> Waivers {
    let mut guarantees = Guarantees::default();
    settings.split("; ").for_each(|setting| guarantees.apply(setting).unwrap());
    Waivers::new(&guarantees, history)
}

#[test]
fn a_probe_begins_with_the_first_fault_under_which_the_promise_is_not_given() {
    for (settings, script, guarantee, expected) in [
        ("durability=except power-loss", "partition kill power-off", Durability, Some("power-off")),
        ("durability=except power-loss", "power-off", LinearizableReads, Some("power-off")),
        ("durability=except power-loss", "power-off", MutualExclusion, None),
        ("durability=except crash", "power-off kill", Durability, Some("power-off")),
        // Fresh reads across a partition imply that it loses nothing.
        ("durability=false", "partition suspend kill", Durability, Some("kill")),
        ("durability=false; linearizable_reads=false", "partition", Durability, Some("partition")),
        ("clock_error=1s", "jump-5s", MutualExclusion, Some("jump-5s")),
        ("clock_error=5s", "jump-5s", MutualExclusion, None),
        ("clock_error=1s", "suspend", LeaseExpiry, Some("suspend")),
        ("clock_error=1s", "suspend", Durability, None),
        ("clock_error=1s", "suspend", LinearizableReads, None),
        ("clock_error=1s; lease=true", "suspend", LinearizableReads, Some("suspend")),
        ("clock_error=1s; rests_on_clocks=durability", "suspend", Durability, Some("suspend")),
        ("mutex=true", "jump-5s suspend drift-2%", MutualExclusion, Some("drift-2%")),
        ("clock_drift=2%", "drift-2%", MutualExclusion, None),
        ("clock_drift=0", "drift-2%", MutualExclusion, None),
        ("damage=true", "wipe", Durability, None),
        ("damage=true", "kill:n2 wipe", Durability, Some("wipe")),
        ("damage=true", "wipe-at-once", Durability, Some("wipe-at-once")),
        ("survives_amnesia=true", "wipe-at-once", Durability, None),
        ("tolerates_lost_disks=1 at any time", "wipe-at-once", Durability, None),
        ("tolerates_lost_disks=0", "kill wipe", Durability, Some("wipe")),
        ("damage=true", "second-kill second-wipe", Durability, Some("second-wipe")),
        ("tolerates_crashes=minority", "kill kill:n2 second-kill", Durability, Some("second-kill")),
        ("tolerates_crashes=2", "second-kill", Durability, None),
    ] {
        let waivers = waivers(settings, &history(script));
        let first = waivers.probe_of(guarantee).map(|probe| probe.fault.as_str());
        assert_eq!(first, expected, "{settings}: {script}");
    }
}

#[test]
fn an_anomaly_is_a_violation_before_the_probe_and_only_counted_in_it() {
    for (script, expected) in [
        ("1 2 r12 power-off r1 r1", Verdict::Valid),
        ("1 2 kill r1 r1", Verdict::Invalid),
        ("1 2 kill r1 power-off r1 r1", Verdict::Invalid),
        ("1 power-off r19 r19", Verdict::Invalid),
    ] {
        let history = history(script);
        let waivers = waivers("durability=except power-loss", &history);
        let checker = waivers.apply(Box::new(SetFull { linearizable: true }));
        let analysis = checker.check(&history, &Budget::unlimited());
        assert_eq!(analysis.verdict, expected, "{script}");
        assert!(expected == Verdict::Invalid || !analysis.figures.waived().is_empty());
    }
}

/// Checks writes with one outcome, reads, a probe of durability, and the same reads as the final ones. The first reads
/// may be stale and uncommitted, unless they are those of a read-back.
fn verdict_of_reads(
    checker: Box<dyn Checker>,
    outcome: OpType,
    writes: &[(&str, serde_json::Value)],
    replies: &[serde_json::Value],
    read_back: Option<ReadBackOccasion>,
) -> Verdict {
    verdict_within(
        &Budget::unlimited(),
        checker,
        &history_of_reads(outcome, writes, replies, read_back),
    )
}

fn history_of_reads(
    outcome: OpType,
    writes: &[(&str, serde_json::Value)],
    replies: &[serde_json::Value],
    read_back: Option<ReadBackOccasion>,
) -> History {
    let op = |kind, client, f: &str, value: &serde_json::Value| {
        Op::new(kind, Process::Client(client), f, json!(["key", value]).into())
    };
    let mut ops = Vec::new();
    for (client, (f, value)) in (1..).zip(writes) {
        ops.extend([op(OpType::Invoke, client, f, value), op(outcome, client, f, value)]);
    }
    let mut reads = Vec::new();
    for reply in replies {
        reads.push(op(OpType::Invoke, 0, "read", &json!(null)));
        reads.push(op(OpType::Ok, 0, "read", reply));
    }
    ops.extend_from_slice(&reads);
    if let Some(occasion) = read_back {
        ops.push(ExperimentEvent::ReadBackBegan { occasion }.to_op());
        ops.extend_from_slice(&reads);
        let attempt = Attempt { has_served: true, ..Attempt::default() };
        ops.push(ExperimentEvent::ReadBackEnded { attempt }.to_op());
    }
    ops.extend(history("power-off").ops().map(|op| op.to_op()));
    ops.push(LogEvent::FinalPhase.to_op());
    ops.extend(reads);
    one_each_second(ops)
}

fn verdict_within(budget: &Budget, checker: Box<dyn Checker>, history: &History) -> Verdict {
    let settings = "durability=except power-loss; linearizable_reads=false; committed_reads=false";
    let waivers = waivers(settings, history);
    let checker = waivers.apply(Box::new(AboutDurability(checker)));
    checker.check(history, budget).verdict
}

/// Stands in for a workload, which says what its checkers decide.
struct AboutDurability(Box<dyn Checker>);

impl Checker for AboutDurability {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.check_without(&Waived::default(), history, budget)
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        self.0.check_without(waived, history, budget).about(Durability)
    }
}

#[test]
fn the_read_back_before_a_probe_must_show_one_order_of_a_log() {
    let writes = ["a", "b"].map(|id| ("append", json!({ "id": id, "value": 1 })));
    let replies = [json!({ "values": ["a", "b"] }), json!({ "values": ["b", "a"] })];
    let verdict = |read_back| {
        verdict_of_reads(Box::new(LogContents), OpType::Info, &writes, &replies, read_back)
    };
    assert_eq!(verdict(None), Verdict::Valid);
    assert_eq!(verdict(Some(ReadBackOccasion::BeforeExperiment)), Verdict::Invalid);
    assert_eq!(verdict(Some(ReadBackOccasion::BeforeRepair)), Verdict::Unknown);
}

#[test]
fn the_read_back_before_a_probe_must_show_one_branch_of_a_register() {
    let writes = [("write", json!(1)), ("cas", json!([1, 2])), ("cas", json!([1, 3]))];
    let replies = [json!(2), json!(3)];
    let verdict = |read_back| {
        verdict_of_reads(
            Box::new(Staleness { keyed: true }),
            OpType::Info,
            &writes,
            &replies,
            read_back,
        )
    };
    assert_eq!(verdict(None), Verdict::Valid);
    assert_eq!(verdict(Some(ReadBackOccasion::BeforeExperiment)), Verdict::Unknown);
}

#[test]
fn a_probe_does_not_excuse_a_read_that_was_rolled_back_before_it() {
    let verdict = |read_back| {
        let unseen =
            history_of_reads(OpType::Info, &[("write", json!(1))], &[json!(null)], read_back);
        let mut ops = Vec::from_iter(unseen.ops().map(|op| op.to_op()));
        // The first read sees the write.
        ops[3].value = json!(["key", 1]).into();
        let history = one_each_second(ops);
        let waivers = waivers("durability=except power-loss; linearizable_reads=false", &history);
        waivers.apply(Box::new(LastWrite)).check(&history, &Budget::unlimited()).verdict
    };
    assert_ne!(verdict(None), Verdict::Invalid);
    assert_eq!(verdict(Some(ReadBackOccasion::BeforeExperiment)), Verdict::Invalid);
}

#[test]
fn a_probe_does_not_excuse_a_delete_that_was_lost_before_it() {
    let writes = [("write", json!(1)), ("delete", json!(null))];
    let verdict = |read_back| {
        verdict_of_reads(Box::new(LastWrite), OpType::Ok, &writes, &[json!(1)], read_back)
    };
    assert_ne!(verdict(None), Verdict::Invalid);
    assert_eq!(verdict(Some(ReadBackOccasion::BeforeExperiment)), Verdict::Invalid);
}

#[test]
fn a_read_back_that_was_not_checked_in_time_is_a_doubt() {
    let writes = ["a", "b"].map(|id| ("append", json!({ "id": id, "value": 1 })));
    let replies = [json!({ "values": ["a", "b"] }), json!({ "values": ["b", "a"] })];
    for occasion in [ReadBackOccasion::BeforeExperiment, ReadBackOccasion::BeforeRepair] {
        let history = history_of_reads(OpType::Info, &writes, &replies, Some(occasion));
        let spent = Budget::new(|| Duration::MAX, Duration::ZERO, u64::MAX, 1);
        assert_eq!(verdict_within(&spent, Box::new(LogContents), &history), Verdict::Unknown);
    }
}

#[test]
fn a_repair_that_brings_back_the_first_missing_writes_does_not_excuse_the_rest() {
    let call = |f, value: Value| {
        [OpType::Invoke, OpType::Ok].map(|kind| Op::new(kind, Process::Client(0), f, value.clone()))
    };
    let read = |count: i64| call("read", Vec::from_iter((0..count).map(Value::from)).into());
    for (restored, expected) in
        [(1, Verdict::Invalid), (99, Verdict::Unknown), (100, Verdict::Valid)]
    {
        let mut ops = Vec::from_iter((0..100).flat_map(|element| call("add", Value::Int(element))));
        let occasion = ReadBackOccasion::BeforeRepair;
        ops.push(ExperimentEvent::ReadBackBegan { occasion }.to_op());
        ops.extend(read(1));
        let attempt = Attempt { has_served: true, ..Attempt::default() };
        ops.push(ExperimentEvent::ReadBackEnded { attempt }.to_op());
        ops.extend(history("power-off").ops().map(|op| op.to_op()));
        ops.push(LogEvent::FinalPhase.to_op());
        ops.extend(read(restored));
        let checker = Box::new(SetFull { linearizable: false });
        let verdict = verdict_within(&Budget::unlimited(), checker, &one_each_second(ops));
        assert_eq!(verdict, expected, "{restored} restored");
    }
}
