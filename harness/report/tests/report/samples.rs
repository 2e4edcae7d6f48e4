//! Scripted runs whose figures are known exactly. All times are in milliseconds.

use std::time::Duration;

use deposed_analysis::{Assessment, Check, Crashes, Ending, LogExcerpt, LogLine, Run, RunRecord};
use deposed_checkers::{
    Budget, Checker, Fencing, Guarantee, Guarantees, Linearizable, ModelKind, Registers,
};
use deposed_core::Node;
use deposed_core::plan::{Plan, VendorStatement};
use deposed_history::fencing::Stamp;
use deposed_history::{Header, History, LogEvent, Op, OpType, Process};
use deposed_report::{OutputFile, Report, ShrinkSummary};
use serde_json::{Value, json};

pub(crate) const MS: u64 = 1_000_000;
pub(crate) const HOSTILE: &str =
    "</script><img src=http://127.0.0.1:9/ onerror=alert(1)><!--\"'`|*]]>\u{202e}\0\x1b[31m";

pub(crate) struct Sample {
    pub(crate) plan: Plan,
    pub(crate) record: RunRecord,
    pub(crate) history: History,
    pub(crate) crashes: Crashes,
    pub(crate) checks: Vec<Check>,
    pub(crate) logs: Vec<LogExcerpt>,
    pub(crate) shrink: Option<ShrinkSummary>,
}

impl Sample {
    pub(crate) fn report(&self) -> Report<'_> {
        let Self { plan, record, history, crashes, checks, logs, shrink } = self;
        let assessment = Assessment::new(Run { plan, record, history, crashes, checks });
        Report { assessment, logs, milestones: logs, shrink: shrink.as_ref() }
    }

    pub(crate) fn file(&self, name: &str) -> String {
        find(&self.report().files(), name).into()
    }

    pub(crate) fn with_gaps(mut self, reasons: &[String]) -> Self {
        self.record.missing.extend_from_slice(reasons);
        self
    }
}

pub(crate) fn find<'f>(files: &'f [OutputFile], name: &str) -> &'f str {
    &files.iter().find(|file| file.name == name).expect(name).text
}

#[derive(Default)]
pub(crate) struct Script(pub(crate) Vec<Op>);

impl Script {
    /// Adds a successful operation that takes 10 ms.
    pub(crate) fn operation(
        &mut self,
        at: u64,
        process: u32,
        node: &str,
        f: &str,
        values: [Value; 2],
    ) {
        for ((kind, at), value) in
            [(OpType::Invoke, at), (OpType::Ok, at + 10)].into_iter().zip(values)
        {
            let op = Op::new(kind, Process::Client(process), f, value.into());
            self.0.push(Op { time: at * MS, node: Some(node.into()), ..op });
        }
    }

    fn nemesis(&mut self, at: u64, kind: OpType, f: &str, value: Value) {
        self.0.push(Op { time: at * MS, ..Op::new(kind, Process::Nemesis, f, value.into()) });
    }

    pub(crate) fn leaders(&mut self, at: u64, leaders: &[(&str, u64)]) {
        let leaders = leaders.iter().map(|(node, epoch)| json!({ "node": node, "epoch": epoch }));
        self.nemesis(at, OpType::Info, "leaders", json!({ "leaders": Vec::from_iter(leaders) }));
    }

    pub(crate) fn fault(&mut self, name: &str, from: u64, to: u64, node: &str, figures: &Value) {
        let disturbance = match name {
            "kill" | "repair" | "recover" => json!({ "processes": "stopped" }),
            "disk-power-loss" => json!({ "processes": "stopped", "disk": "loses-unsynced" }),
            "pause" => json!({ "processes": "paused" }),
            "partition" => json!({ "links": "cut" }),
            "clock" => json!({ "clock": "wrong" }),
            "jump" => json!({ "clock": { "jump-ms": 5000 } }),
            "operation" => json!({ "processes": "operated" }),
            _ => json!({ "processes": "unknown" }),
        };
        for (action, at) in [("inject", from), ("heal", to)] {
            let mut event = json!({ "id": from, "spec": name, "action": action, "nodes": [node] });
            event["choice"] = json!({ "target": "primaries" });
            if matches!(name, "repair" | "recover") {
                event["choice"] = json!({ "by": "deposed" });
            }
            event["disturbances"][node] = disturbance.clone();
            self.nemesis(at, OpType::Invoke, name, event.clone());
            event["effect"] = "proven".into();
            event["summary"] = format!("seen on {node}").into();
            event["figures"][node] = figures.clone();
            self.nemesis(at, OpType::Info, name, event);
        }
    }

    pub(crate) fn check(mut self, workload: &str, seconds: u64, checker: &dyn Checker) -> Sample {
        self.0.sort_by_key(|op| op.time);
        self.0.iter_mut().zip(0..).for_each(|(op, index)| op.index = index);
        let history = History::from_ops(Header { keyed: true, ..Header::default() }, &self.0);
        let checks =
            vec![Check { analysis: checker.check(&history, &Budget::unlimited()), elapsed_ms: 1 }];
        let mut plan = Plan { id: "7f3a".into(), deposed: "1.0".into(), ..Plan::new("store", 42) };
        plan.argv =
            ["/opt/deposed", "run", "--run-dir", "/srv/x", "my store"].map(Into::into).into();
        plan.system.name = "store".into();
        plan.system.version = Some("3.0".into());
        let quote = "Commits are durable".into();
        let source = "https://example.com/docs".into();
        plan.system.statements =
            vec![VendorStatement { subject: "durability".into(), quote, source }];
        plan.workload.name = workload.into();
        plan.workload.guarantees = vec![Guarantee::Durability, Guarantee::LinearizableReads];
        plan.workload.guarantees.push(match workload {
            "failover-log" => Guarantee::OneLeader,
            "fenced-register" => Guarantee::Fencing,
            _ => Guarantee::Linearizability,
        });
        plan.faults.faults = vec!["partition:primaries".parse().unwrap()];
        plan.cluster.nodes =
            (1..=3).map(|i| Node::new(format!("n{i}"), [10, 0, 0, i].into())).collect();
        plan.load.concurrency = 3;
        plan.limits.time = Duration::from_secs(seconds);
        Sample {
            plan,
            record: RunRecord::default(),
            history,
            checks,
            crashes: Crashes::default(),
            logs: vec![],
            shrink: None,
        }
    }
}

/// A leader is partitioned at 2 s and replaced at 5 s. Unless replication is synchronous, it
/// acknowledges ten writes a second until 7 s, and all 50 are lost.
pub(crate) fn failover(synchronous: bool, guarantees: &[&str]) -> Sample {
    let mut script = Script::default();
    script.fault("partition", 2_000, 8_000, "n1", &Value::Null);
    script.leaders(0, &[("n1", 1)]);
    script.leaders(5_000, &[("n1", 1), ("n2", 2)]);
    script.leaders(7_000, &[("n2", 2)]);
    let mut kept = Vec::new();
    for (epoch, node, times) in [(1, "n1", 100..7_000), (2, "n2", 5_000..10_000)] {
        for at in times.step_by(100) {
            let id = format!("{node}-{at}");
            let reply = json!(["log", { "id": id, "node": node, "epoch": epoch }]);
            script.operation(
                at,
                epoch,
                node,
                "append",
                [json!(["log", { "id": id, "value": 1 }]), reply],
            );
            if epoch == 2 || at < 2_000 {
                kept.push(id);
            } else if synchronous {
                let reply = script.0.last_mut().unwrap();
                (reply.kind, reply.value) = (OpType::Fail, json!(["log", { "id": id }]).into());
            }
        }
    }
    script.0.push(Op { time: 11_000 * MS, ..LogEvent::FinalPhase.to_op() });
    let reply = json!(["log", { "id": "final", "node": "n2", "epoch": 2 }]);
    script.operation(
        11_001,
        0,
        "n2",
        "append",
        [json!(["log", { "id": "final", "value": 1 }]), reply],
    );
    kept.push("final".into());
    for (at, process, node) in [(11_021, 0, "n2"), (11_041, 1, "n1")] {
        let values = [json!(["log", null]), json!(["log", { "values": kept }])];
        script.operation(at, process, node, "read", values);
    }
    let mut declared = Guarantees::default();
    guarantees.iter().for_each(|guarantee| declared.apply(guarantee).unwrap());
    let mut sample = script.check("failover-log", 10, &Fencing::new(&declared));
    sample.plan.system.guarantees = declared;
    sample.plan.system.set.insert("synchronous".into(), synchronous.to_string());
    sample.plan.system.options = sample.plan.system.set.clone();
    sample
}

/// A leader is paused from 2 s to 6 s and replaced at 4 s. When it resumes, it believes for 100 ms
/// that it still leads, and its write reaches a volume that does or does not check tokens.
pub(crate) fn deposed_writer(fenced: bool) -> Sample {
    let mut script = Script::default();
    script.fault("pause", 2_000, 6_000, "n1", &Value::Null);
    script.leaders(0, &[("n1", 1)]);
    script.leaders(4_000, &[("n2", 2)]);
    let mut log = Vec::new();
    for (seq, (at, node, token)) in
        (1..).zip([(1_000, "n1", 1), (5_000, "n2", 2), (6_000, "n1", 1)])
    {
        let id = format!("w{seq}");
        let accepted = seq < 3 || !fenced;
        let write = json!(["volume", { "token": null, "id": id, "value": 1 }]);
        script.operation(
            if seq == 3 { 1_990 } else { at },
            seq as u32,
            node,
            "fenced-write",
            [write.clone(), write],
        );
        if seq == 3 {
            script.0.last_mut().unwrap().kind = OpType::Info;
        }
        let at = Some(Stamp { at_ns: at * MS, error_ns: 0 });
        let resource = "volume";
        let token = Some(token);
        let id = Some(&*id);
        log.push(
            LogEvent::Write { resource, seq, token, id, value: 1.into(), accepted, at }.to_op(),
        );
    }
    for (node, epoch, from, to) in [("n1", 1, 0, 6_100), ("n2", 2, 4_000, 9_000)] {
        log.push(
            LogEvent::LeaderPeriod { node, epoch, from_ns: from * MS, to_ns: to * MS, error_ns: 0 }
                .to_op(),
        );
    }
    script.0.extend(log.into_iter().map(|entry| Op { time: 30_000 * MS, ..entry }));
    script.check("fenced-register", 10, &Fencing::default())
}

/// A register that is empty after a kill at 2 s.
pub(crate) fn emptied_register() -> Sample {
    let mut script = Script::default();
    script.operation(1_000, 0, "n1", "write", [json!(["k", 1]), json!(["k", 1])]);
    script.fault("kill", 2_000, 3_000, "n1", &Value::Null);
    script.0.push(Op { time: 4_000 * MS, ..LogEvent::FinalPhase.to_op() });
    script.operation(4_001, 0, "n1", "read", [json!(["k", null]), json!(["k", null])]);
    script.check("register", 4, &Registers)
}

/// A stale read at 3 s, of a key on a node that are both called `name`, followed by `filler` writes.
fn stale_read_script(name: &str, filler: u64) -> Script {
    let mut script = Script::default();
    let write = |key: &str, value: &str| [json!([key, value]), json!([key, value])];
    script.operation(1_000, 0, "n1", "write", write(name, name));
    script.operation(2_000, 1, "n2", "write", write(name, "new"));
    script.operation(3_000, 2, name, "read", [json!([name, null]), json!([name, name])]);
    // The filler is long, and grows sixfold when it is escaped.
    for i in 0..filler {
        script.operation(4_000 + 20 * i, 0, "n1", "write", write("other", &format!("{i:<<120}")));
    }
    script
}

fn registers() -> Linearizable {
    Linearizable::new(ModelKind::CasRegister).keyed(true)
}

/// The stale read, whose witness lasts from 1 s to 3 s, with a pause between two times in ms.
pub(crate) fn stale_read_under_pause(from: u64, to: u64) -> Sample {
    let mut script = stale_read_script("n3", 0);
    script.fault("pause", from, to, "n1", &Value::Null);
    script.check("register", 5, &registers())
}

pub(crate) fn stale_read(filler: u64) -> Sample {
    stale_read_script("n3", filler).check("register", 5 + filler / 50, &registers())
}

pub(crate) fn empty() -> Sample {
    let ending = Ending::Infrastructure { reason: "n3 refused the connection".into() };
    Sample {
        record: RunRecord { ending, ..RunRecord::default() },
        ..Script::default().check("register", 10, &registers())
    }
}

/// A stale read in which every string from outside tries to be markup.
pub(crate) fn hostile() -> Sample {
    let mut script = stale_read_script(HOSTILE, 7);
    script.fault(HOSTILE, 1_500, 3_500, HOSTILE, &Value::Null);
    script.leaders(0, &[(HOSTILE, 1)]);
    script.leaders(1_800, &[("n2", 2)]);
    let mut sample = script.check(HOSTILE, 5, &registers()).with_gaps(&[HOSTILE.into()]);
    let text = || HOSTILE.to_owned();
    (sample.plan.id, sample.plan.system.name) = (text(), text());
    sample.plan.argv.push(text());
    sample.plan.system.statements = vec![VendorStatement {
        subject: text(),
        quote: text(),
        source: "javascript:alert(1)".into(),
    }];
    sample.checks[0].analysis.anomalies[0].kind = text().into();
    let lines = vec![LogLine { number: 1, text: text(), ..LogLine::default() }];
    sample.logs = vec![LogExcerpt { node: text(), file: text(), lines, omitted: 0 }];
    sample.record.ending = Ending::Bug { reason: text() };
    sample
}

/// Many short faults, failovers and kinds of anomaly.
pub(crate) fn crowded() -> Sample {
    let mut script = stale_read_script("n3", 300);
    for i in 0..60 {
        let at = i as u64 * 170;
        let node = ["n1", "n2", "database-3.eu-west.example.com"][i % 3];
        script.fault(["clock", "disk-power-loss"][i % 2], at, at + 300, node, &json!({}));
        script.leaders(at + 50, &[(node, at)]);
    }
    let mut sample = script.check("register", 10, &registers());
    let anomalies = &mut sample.checks[0].analysis.anomalies;
    for i in 0..40 {
        anomalies.push(deposed_checkers::Anomaly {
            kind: format!("kind-{}", i % 8).into(),
            ..anomalies[0].clone()
        });
    }
    sample
}
