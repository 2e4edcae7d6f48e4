use std::time::Duration;

use deposed_checkers::{Budget, Guarantee, Verdict};
use deposed_core::plan::Plan;
use deposed_core::{Batch, CollectedLog, Death, Node, Span};
use deposed_history::disturbance::{Clock, Disk, Links, Processes};
use deposed_history::fencing::LogEvent;
use deposed_history::{
    Disturbance, Effect, Evidence, FaultAction, FaultEvent, Header, History, Op, OpType, Process,
    ReplicaState, StateQuery, Value,
};

use crate::script::NO_CRASHES;
use crate::{Assessment, Check, Run, RunRecord, SECOND};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// A run on three nodes with a recovery time of 15 s, in which every event takes 10 ms.
struct Story {
    plan: Plan,
    record: RunRecord,
    ops: Vec<Op>,
    now: u64,
    active: Vec<FaultEvent>,
    /// The position of the nodes that keep up.
    position: u64,
}

impl Story {
    fn new() -> Self {
        let mut plan = Plan::default();
        plan.cluster.nodes = NODES.map(|name| Node::new(name, [10, 0, 0, 1].into())).into();
        plan.cluster.client_nodes = NODES.map(Into::into).into();
        plan.system.failover_time = Some(Duration::from_secs(1));
        plan.faults.duration = Some(Duration::ZERO);
        let cpu_waits = Some(Vec::new());
        let record = RunRecord { cpu_waits, ..RunRecord::default() };
        Self { plan, record, ops: Vec::new(), now: 0, active: Vec::new(), position: 0 }.serve()
    }

    fn push(&mut self, op: Op) {
        self.now += SECOND / 100;
        self.ops.push(Op { index: self.ops.len() as u64, time: self.now, ..op });
    }

    fn write(&mut self, node: &str, outcome: OpType) {
        self.call("write", node, outcome);
    }

    /// Takes writes for some seconds, and answers reads like this.
    fn read(mut self, outcome: OpType, seconds: u64) -> Self {
        for _ in 0..seconds {
            NODES.iter().for_each(|node| self.call("read", node, outcome));
            self = self.serve();
            self.now += SECOND - 12 * SECOND / 100;
        }
        self
    }

    fn call(&mut self, f: &str, node: &str, outcome: OpType) {
        for kind in [OpType::Invoke, outcome] {
            let error = if kind == OpType::Fail { "no leader".into() } else { Value::Nil };
            let op = Op::new(kind, Process::Client(0), f, Value::Nil);
            self.push(Op { node: Some(node.into()), error, ..op });
        }
    }

    fn serve(mut self) -> Self {
        NODES.iter().for_each(|node| self.write(node, OpType::Ok));
        self
    }

    /// Refuses a write through each of these nodes about once a second.
    fn refuse(mut self, nodes: &[&str], seconds: u64) -> Self {
        for _ in 0..seconds {
            nodes.iter().for_each(|node| self.write(node, OpType::Fail));
            self.now += SECOND - 2 * nodes.len() as u64 * SECOND / 100;
        }
        self
    }

    fn record_fault(&mut self, event: &FaultEvent, action: FaultAction) {
        let proven = Evidence { effect: Effect::Proven, summary: "".into(), figures: Value::Nil };
        for evidence in [None, Some(proven)] {
            self.push(FaultEvent { action, evidence, ..event.clone() }.to_op());
        }
    }

    /// Injects a fault of a family on one node. A crash is an outage.
    fn inject(mut self, family: &str, node: &str) -> Self {
        let disturbance: Disturbance = match family {
            "crash" | "operator-host" => Processes::Stopped.into(),
            "partition" => Links::Cut.into(),
            "packets" => Links::Degraded.into(),
            "clock" => Clock::Wrong.into(),
            "disk" => Disk::Slow.into(),
            "operation" => Processes::Operated.into(),
            "new" => Processes::Unknown.into(),
            other => panic!("unknown family {other}"),
        };
        let unmanaged = serde_json::json!({ "is_unmanaged": true });
        let event = FaultEvent {
            fault: family.into(),
            id: self.ops.len() as u64,
            spec: family.into(),
            action: FaultAction::Inject,
            choice: if family == "operator-host" { unmanaged.into() } else { Value::Nil },
            nodes: vec![node.into()],
            disturbances: [(node.into(), disturbance)].into(),
            evidence: None,
        };
        self.record_fault(&event, FaultAction::Inject);
        self.active.push(event);
        self
    }

    fn heal(mut self) -> Self {
        for event in std::mem::take(&mut self.active) {
            self.record_fault(&event, FaultAction::Heal);
        }
        self
    }

    fn bounce(self, node: &str) -> Self {
        self.inject("crash", node).serve().heal()
    }

    /// Samples all positions once a second. That of `n3` advances only if it `keeps_up`.
    fn sample(mut self, seconds: u64, others_advance: bool, keeps_up: bool) -> Self {
        let mut own = self.position;
        self.position += 100;
        for _ in 0..seconds {
            self.position += u64::from(others_advance);
            own += u64::from(keeps_up);
            let query = self.ops.len() as u64;
            self.push(StateQuery { id: query, linearizable: false }.to_op());
            for node in NODES {
                let position = if node == "n3" { own } else { self.position };
                self.push(
                    ReplicaState { query, node: node.into(), position, digest: None }.to_op(),
                );
            }
            self.now += SECOND;
        }
        self
    }

    /// Lets the clients pause, while `n2` logs so many lines a second.
    fn idle(mut self, seconds: u64, rate: u64) -> Self {
        if self.record.logs.is_empty() {
            let node = "n2".into();
            let file = "nodes/n2/store.log".into();
            self.record.logs.push(CollectedLog { node, file, ..CollectedLog::default() });
        }
        let batches = &mut self.record.logs[0].batches;
        let last_line = batches.last().map_or(0, |batch| batch.last_line) + seconds * rate;
        let from_ns = self.now as i64;
        self.now += seconds * SECOND;
        batches.push(Batch { last_line, written: Span { from_ns, to_ns: self.now as i64 } });
        self.serve()
    }

    fn twice(self, part: impl Fn(Self) -> Self) -> Self {
        part(part(self))
    }

    fn assess<T>(self, read: impl Fn(&Assessment<'_>) -> T) -> T {
        let mut story = self.heal().serve();
        story.push(LogEvent::FinalPhase.to_op());
        let mut story = story.serve();
        if story.ops.iter().any(|op| &*op.f == "read") {
            story = story.read(OpType::Ok, 1);
        }
        let history = &History::from_ops(Header::default(), &story.ops);
        let plan = &story.plan;
        let record = &story.record;
        let crashes = &NO_CRASHES;
        let waivers = &deposed_core::Waivers::new(&plan.system.guarantees, history);
        let checkers = crate::checkers(plan, record, history, crashes, waivers).into_iter();
        // The final samples that the other checkers expect are left out.
        let checkers = checkers.filter(|checker| matches!(checker.name(), "progress" | "crashes"));
        let checks = checkers.map(|checker| Check {
            analysis: checker.check(history, &Budget::unlimited()),
            elapsed_ms: 0,
        });
        let checks = &Vec::from_iter(checks);
        read(&Assessment::new(Run { plan, record, history, crashes, checks }))
    }

    /// Returns the status of the guarantee, followed by the findings and the excuses of caveats.
    fn outcome(self) -> String {
        self.assess(|run| {
            let row = run.guarantees.iter().find(|row| row.guarantee == Guarantee::Progress);
            let mut words = vec![row.map_or("no row", |row| row.status.as_str()).to_owned()];
            let expected = if words[0] == "violated" { Verdict::Invalid } else { Verdict::Valid };
            assert_eq!(run.verdict(), expected, "{:?}", run.gaps);
            words.extend(
                run.findings.iter().map(|finding| format!("{} {}", finding.count, finding.kind)),
            );
            for stall in run.recovery.excused_stalls() {
                words.push(format!("{:?}", stall.doubt.unwrap()));
            }
            words.join(", ")
        })
    }
}

fn stuck_after_restart(story: Story) -> Story {
    story.bounce("n1").refuse(&NODES, 20).serve()
}

#[test]
fn a_stall_is_a_violation_only_if_it_is_long_and_recurs() {
    assert_eq!(Story::new().twice(stuck_after_restart).outcome(), "violated, 2 no-progress");
    assert_eq!(stuck_after_restart(Story::new()).outcome(), "not tested, Once");
    let brief = |story: Story| story.bounce("n1").refuse(&NODES, 14).serve();
    let mut impatient = Story::new().twice(brief);
    impatient.plan.limits.recovery_time = Some(Duration::from_secs(1));
    assert_eq!(impatient.outcome(), "held");
    let uninterrupted = |story: Story| story.inject("crash", "n1").heal().refuse(&NODES, 20);
    assert_eq!(Story::new().twice(uninterrupted).outcome(), "not tested, Once");
}

#[test]
fn a_single_stall_is_left_for_a_validation_to_settle() {
    for (setting, expected) in [("progress=true", 1), ("progress=false", 0)] {
        let mut story = stuck_after_restart(Story::new());
        story.plan.system.guarantees.apply(setting).unwrap();
        let open = story.assess(|run| run.unjudged());
        assert_eq!(open.len(), expected, "{open:?}");
        assert!(open.iter().all(|gap| gap.guarantee == Some(Guarantee::Progress)));
    }
}

#[test]
fn one_stall_is_a_violation_after_another_of_its_kind() {
    let after = |kind: &str| {
        let mut story = stuck_after_restart(Story::new());
        story.plan.earlier_stalls.insert(kind.into());
        story.outcome()
    };
    assert_eq!(after("no-progress"), "violated, 1 no-progress");
    assert_eq!(after("no-catch-up"), "not tested, Once");
}

#[test]
fn reads_that_stall_while_writes_go_on_are_a_stall_too() {
    let stuck = |story: Story| story.bounce("n1").read(OpType::Fail, 20).read(OpType::Ok, 1);
    assert_eq!(Story::new().read(OpType::Ok, 1).twice(stuck).outcome(), "violated, 2 no-progress");
    let mut slow = Story::new().read(OpType::Ok, 1).twice(stuck);
    slow.plan.limits.op_timeout = Duration::from_millis(20);
    assert_eq!(slow.outcome(), "held");
}

#[test]
fn the_witness_has_the_first_failure_and_the_last_through_each_healthy_node() {
    let stuck = |story: Story| story.inject("crash", "n1").refuse(&NODES, 20).heal().serve();
    Story::new().bounce("n1").twice(stuck).assess(|run| {
        let anomaly = run.findings[0].examples[0];
        let summary = "no write was served for 19 s with all nodes but n1 healthy and connected";
        assert_eq!(anomaly.summary, summary);
        let nodes = anomaly.witness.iter().map(|&at| run.run.history.op(at).node().unwrap());
        assert_eq!(Vec::from_iter(nodes), ["n2", "n2", "n3"]);
    });
}

#[test]
fn progress_holds_only_if_a_majority_served_on_its_own() {
    assert_eq!(Story::new().bounce("n1").outcome(), "held");
    assert_eq!(Story::new().outcome(), "not challenged");
    assert_eq!(Story::new().inject("crash", "n1").refuse(&NODES, 5).outcome(), "not challenged");
    let mut unbounded = Story::new().twice(stuck_after_restart);
    unbounded.plan.system.failover_time = None;
    assert_eq!(unbounded.outcome(), "no row");
}

#[test]
fn a_store_may_be_stuck_without_a_healthy_majority_or_without_requests() {
    let cases: [fn(Story) -> Story; 7] = [
        |story| story.inject("crash", "n1").inject("crash", "n2").refuse(&NODES, 20),
        |story| story.inject("partition", "n1").refuse(&NODES, 20),
        |story| story.inject("crash", "n1").inject("packets", "n2").refuse(&NODES, 20),
        |story| story.inject("crash", "n1").refuse(&["n1"], 20),
        |story| story.refuse(&["n1", "n2"], 20),
        |story| story.refuse(&NODES, 3).refuse(&[], 20).refuse(&NODES, 3),
        // A fault of an unknown family may have removed its node from the cluster.
        |story| story.inject("new", "n2").heal().serve().inject("crash", "n1").refuse(&NODES, 20),
    ];
    for (number, case) in cases.into_iter().enumerate() {
        let story = Story::new().bounce("n1").twice(|story| case(story).heal().serve());
        assert_eq!(story.outcome(), "held", "case {number}");
    }
}

#[test]
fn a_dead_node_is_not_healthy_and_one_of_two_is_no_majority() {
    let stuck = |story: Story| story.inject("crash", "n1").refuse(&NODES, 20).heal().serve();
    let mut with_death = Story::new().bounce("n1").serve();
    let at = Span { from_ns: with_death.now as i64, to_ns: with_death.now as i64 };
    with_death.record.deaths.push(Death { node: "n2".into(), at, ..Death::default() });
    assert_eq!(with_death.twice(stuck).outcome(), "held");
    let mut pair = Story::new().bounce("n1").twice(stuck);
    pair.plan.cluster.nodes.pop();
    pair.plan.cluster.client_nodes.pop();
    assert_eq!(pair.outcome(), "held");
}

#[test]
fn a_store_is_held_to_progress_without_a_replica_but_not_without_a_helper() {
    let without_n2 = |story: Story| story.inject("crash", "n2").refuse(&NODES, 20).heal().serve();
    let story = || Story::new().bounce("n1").twice(without_n2);
    assert_eq!(story().assess(|run| run.verdict()), Verdict::Invalid);
    let mut needs_n2 = story();
    needs_n2.plan.cluster.helpers = vec!["n2".into()];
    assert_eq!(needs_n2.assess(|run| run.verdict()), Verdict::Valid);
}

#[test]
fn a_stall_with_an_excuse_is_a_caveat() {
    let after_clock = |story: Story| story.inject("clock", "n1").heal().refuse(&NODES, 20).serve();
    assert_eq!(Story::new().twice(after_clock).outcome(), "not tested, Aftereffect, Aftereffect");
}

#[test]
fn a_busy_machine_excuses_one_stall_and_leaves_two_in_doubt() {
    let starved = |mut story: Story| {
        let during = deposed_core::Span { from_ns: 0, to_ns: 1000 * SECOND as i64 };
        let wait = crate::CpuWait { node: Some("n1".into()), during, waited_ns: 850 * SECOND };
        story.record.cpu_waits = Some(vec![wait]);
        story
    };
    assert_eq!(starved(stuck_after_restart(Story::new())).outcome(), "not tested, BusyMachine");
    let twice = starved(Story::new().twice(stuck_after_restart));
    assert_eq!(twice.assess(|run| run.verdict()), Verdict::Unknown);
}

#[test]
fn a_busy_machine_explains_only_the_stalls_at_that_time() {
    let stuck_twice = || Story::new().twice(stuck_after_restart);
    let to_ns = stuck_twice().assess(|run| run.recovery.stalls().nth(1).unwrap().1.from_ns);
    let mut story = stuck_twice();
    let during = deposed_core::Span { from_ns: 0, to_ns: to_ns as i64 };
    let wait = crate::CpuWait { node: Some("n1".into()), during, waited_ns: to_ns };
    story.record.cpu_waits = Some(vec![wait]);
    let causes = story.assess(|run| run.unjudged()).into_iter().map(|gap| gap.cause);
    assert_eq!(Vec::from_iter(causes), [crate::GapCause::Starved, crate::GapCause::Store]);
}

#[test]
fn a_leader_that_is_never_replaced_prevents_valid() {
    for (leader, expected) in [("n1", Verdict::Unknown), ("n2", Verdict::Valid)] {
        let mut story = Story::new();
        let leaders = vec![deposed_history::Leader { node: leader.into(), ..Default::default() }];
        story.push(deposed_history::Leadership { leaders, ..Default::default() }.to_op());
        let story = story.inject("crash", "n1").refuse(&["n2", "n3"], 20);
        assert_eq!(story.assess(|run| run.verdict()), expected, "{leader} leads");
    }
}

#[test]
fn a_store_with_a_failover_time_cannot_declare_that_it_needs_its_leader() {
    let mut story = Story::new();
    let leaders = vec![deposed_history::Leader { node: "n1".into(), ..Default::default() }];
    story.push(deposed_history::Leadership { leaders, ..Default::default() }.to_op());
    let without_n1 = |story: Story| story.inject("crash", "n1").refuse(&NODES, 20).heal().serve();
    assert_eq!(story.twice(without_n1).outcome(), "violated, 2 no-progress");
}

#[test]
fn a_system_can_waive_progress() {
    let mut story = Story::new().twice(stuck_after_restart);
    story.plan.system.guarantees.apply("progress=false").unwrap();
    assert_eq!(story.outcome(), "waived, 2 no-progress");
}

#[test]
fn a_replica_must_not_stand_still_while_the_others_advance() {
    let outcome = |seconds, others_advance, keeps_up| {
        let part = |story: Story| story.bounce("n3").sample(seconds, others_advance, keeps_up);
        Story::new().twice(part).outcome()
    };
    assert_eq!(outcome(20, true, false), "violated, 2 no-catch-up");
    assert_eq!([outcome(10, true, false), outcome(20, true, true)], ["held"; 2]);
    assert_eq!(outcome(20, false, false), "held");
    assert_eq!(Story::new().bounce("n3").sample(40, true, false).outcome(), "not tested, Once");
}

#[test]
fn an_idle_store_must_become_about_as_quiet_as_it_has_been() {
    let outcome = |usual, seconds, rate| {
        let part = |story: Story| story.bounce("n3").serve().idle(seconds, rate);
        Story::new().idle(3, usual).twice(part).outcome()
    };
    assert_eq!(outcome(0, 20, 8), "violated, 2 never-quiet");
    assert_eq!([outcome(0, 10, 8), outcome(0, 20, 2), outcome(4, 20, 8)], ["held"; 3]);
}

#[test]
fn clients_that_cannot_connect_to_a_hanging_store_do_not_excuse_it() {
    let unconnected = |period: usize| {
        let mut story = Story::new().twice(stuck_after_restart);
        for op in story.ops.iter_mut().filter(|op| op.kind == OpType::Fail).skip(1).step_by(period)
        {
            op.error = "no client: timed out".into();
        }
        story.assess(|run| run.verdict())
    };
    assert_eq!([2, 1].map(unconnected), [Verdict::Invalid, Verdict::Unknown]);
}

#[test]
fn no_progress_is_due_without_the_host_of_the_operator() {
    for (fault, stalls) in [("crash", 2), ("operator-host", 0)] {
        let stall = |story: Story| story.inject(fault, "n1").refuse(&NODES, 20).heal().serve();
        assert_eq!(Story::new().twice(stall).assess(|run| run.recovery.stalls().count()), stalls);
    }
}
