//! Small scripted runs for tests.

use std::time::Duration;

use deposed_core::plan::Plan;
use deposed_core::scenario::{Attempt, ExperimentEvent, ReadBackOccasion, Repair};
use deposed_history::disturbance::{Clock, ControlPlane, Disk, Links, Processes};
use deposed_history::orchestrator::{Action, KillCause};
use deposed_history::{
    Build, Disturbance, Effect, Evidence, FaultAction, FaultEvent, Header, History, Leader,
    Leadership, Op, OpRef, OpType, Process, UpgradeStep, Value,
};
use serde_json::json;

use crate::{Assessment, Crashes, Run, RunRecord};

/// The result of a search that found nothing.
pub(crate) static NO_CRASHES: Crashes = Crashes {
    found: Vec::new(),
    unlisted: 0,
    excused: 0,
    excused_examples: Vec::new(),
    gaps: Vec::new(),
};

/// Builds a history with one event per word, such as `ok:n1` or `kill:n2`.
pub(crate) fn history(script: &str) -> History {
    let mut ops = Vec::new();
    let mut id = 0;
    for (word, node) in script.split_whitespace().map(|word| word.split_once(':').unwrap()) {
        let injected: Option<Disturbance> = match word {
            "partition" => Some(Links::Cut.into()),
            "cut-host" => Some(ControlPlane::HostCutOff.into()),
            "delete-pod" => Some(Processes::Restarted.into()),
            "jump-5s" => Some(Clock::JumpMs(5000).into()),
            "drift-2%" => Some(Clock::DriftPpm(20_000).into()),
            "slow-disk" => Some(Disk::Slow.into()),
            "kill" | "stop" | "fence" | "recover" => Some(Processes::Stopped.into()),
            "storm" => {
                Some(Disturbance { links: Links::Stormy, ..Processes::KilledRepeatedly.into() })
            }
            "power-off" => Some(Disk::LosesUnsynced.into()),
            "remove-member" => Some(Disturbance { is_removed: true, ..Processes::Stopped.into() }),
            "upgrade" | "roll-back" => Some(Processes::Upgraded.into()),
            "disk-full" => Some(Disk::Failing.into()),
            "corrupt" => Some(Disk::Corrupted.into()),
            "wipe-at-once" => Some(Disk::WipedAtOnce.into()),
            _ => None,
        };
        id += u64::from(injected.is_some());
        let f = match word.rsplit_once('-') {
            Some((_, f @ ("write" | "delete"))) => f,
            _ => "read",
        };
        let client = |kind, error: &str| {
            [OpType::Invoke, kind].map(|kind| Op {
                node: Some(node.into()),
                error: error.into(),
                ..Op::new(kind, Process::Client(0), f, Value::Nil)
            })
        };
        let step =
            |build| json!(UpgradeStep { build, steps: 2, members: plan().cluster.client_nodes });
        let (name, choice) = match word {
            "upgrade" => (word, step(Build::New)),
            "roll-back" => ("upgrade", step(Build::Old)),
            "jump-5s" | "drift-2%" => ("clock", json!(null)),
            "fence" => (word, json!({ "by": "n2" })),
            "recover" => (word, json!({ "by": Repair::BY })),
            "wipe-at-once" => ("wipe", json!(null)),
            _ => (word, json!(null)),
        };
        let (effect, summary) = match word {
            "wrong-build" => (Effect::Indeterminate, "it runs the other build"),
            "unconfirmed" => (Effect::Indeterminate, "it is still listed"),
            _ => (Effect::Proven, ""),
        };
        let fault = |action, figures: serde_json::Value| {
            let proven = Evidence { effect, summary: summary.into(), figures: figures.into() };
            [None, Some(proven)].map(|evidence| {
                FaultEvent {
                    fault: name.into(),
                    id,
                    spec: word.into(),
                    action,
                    choice: choice.clone().into(),
                    disturbances: injected
                        .iter()
                        .map(|&disturbance| (node.into(), disturbance))
                        .collect(),
                    nodes: vec![node.into()],
                    evidence,
                }
                .to_op()
            })
        };
        match word {
            "ok" | "ok-write" | "ok-delete" => ops.extend(client(OpType::Ok, "")),
            "refuse" | "refuse-write" => ops.extend(client(OpType::Fail, "read-only")),
            "late-write" => ops.extend(client(OpType::Info, "timeout")),
            "unreachable" => ops.extend(client(OpType::Fail, "no client: timeout")),
            "partition" => {
                ops.extend(fault(FaultAction::Inject, json!({ node: { "isolated": true } })))
            }
            _ if injected.is_some() => ops.extend(fault(FaultAction::Inject, json!(null))),
            "heal" => ops.extend(fault(FaultAction::Heal, json!(null))),
            "refused" | "reverted" | "caught-up" | "kept" => {
                ops.extend(fault(FaultAction::Heal, json!({ node: { "outcome": word } })))
            }
            "differed" => {
                let difference =
                    json!({ "position": 7, "digest": "a", "peer": "n2", "peer_digest": "b" });
                let figures = json!({ "outcome": "reverted", "difference": difference });
                ops.extend(fault(FaultAction::Heal, json!({ node: figures })));
            }
            "unparsed" => ops.extend(client(OpType::Info, "unparsed: extra data")),
            "garbled" => ops.extend(client(OpType::Fail, "garbled: 1x")),
            "wrong-build" | "unconfirmed" => {
                ops.extend(fault(FaultAction::Hold, json!(null)).into_iter().skip(1))
            }
            "no-restart" => ops
                .extend(fault(FaultAction::Heal, json!({ node: { "failed_restart": "bad log" } }))),
            "not-started" => {
                let figures = json!({ "failed_restart": "no port", "not_started": "no port" });
                ops.extend(fault(FaultAction::Heal, json!({ node: figures })));
            }
            "final" => ops.push(deposed_history::fencing::LogEvent::FinalPhase.to_op()),
            "experiment" => {
                let experiment = node.parse().unwrap();
                ops.push(ExperimentEvent::Began { experiment, name: String::new() }.to_op());
            }
            "read-back" => {
                let occasion = ReadBackOccasion::BeforeExperiment;
                ops.push(ExperimentEvent::ReadBackBegan { occasion }.to_op());
                let attempt = Attempt { has_served: true, ..Attempt::default() };
                ops.push(ExperimentEvent::ReadBackEnded { attempt }.to_op());
            }
            "own-read" => {
                let server = deposed_history::Server { node, epoch: None, leader: false };
                let [invoke, ok] = client(OpType::Ok, "");
                ops.extend([invoke, Op { server: server.to_value(), ..ok }]);
            }
            "position" | "digest" | "first-digest" => {
                let digest = (word != "position").then(|| word.into());
                let state = deposed_history::ReplicaState {
                    query: 0,
                    node: node.into(),
                    position: if word == "first-digest" { 0 } else { 7 },
                    digest,
                };
                ops.push(deposed_history::StateQuery { id: 0, linearizable: false }.to_op());
                ops.push(state.to_op());
            }
            "lead" => {
                let leaders = vec![Leader { node: node.into(), ..Leader::default() }];
                ops.push(Leadership { leaders, ..Leadership::default() }.to_op());
            }
            other => ops.push(report(other, node, ops.len() as i64)),
        }
    }
    (0..)
        .zip(&mut ops)
        .for_each(|(index, op)| (op.index, op.time) = (index, index * 1_000_000_000));
    History::from_ops(Header::default(), &ops)
}

/// Builds the orchestrator's report at second `now`. `probe:n1@2` tells of a kill in second 2.
fn report(word: &str, rest: &str, now: i64) -> Op {
    let (member, second) =
        rest.split_once('@').map_or((rest, now), |(node, at)| (node, at.parse().unwrap()));
    let member = member.to_owned();
    let action = match word {
        "probe" => Action::Killed { member, cause: KillCause::FailedProbe, message: None },
        "deleted" => Action::Killed { member, cause: KillCause::Deletion, message: None },
        "exited" => Action::Exited { member, code: 1 },
        "back-off" => Action::BackingOff { member },
        "started" => Action::Started { member, has_probe: true },
        "wiped" => Action::Wiped { member },
        "throttled" => Action::Throttled { member },
        "blind" => Action::Blind { to: member },
        "watching" => Action::Watching { to: member },
        other => panic!("unknown word {other}"),
    };
    Op { wall: Some(now * 1_000_000_000), ..action.stamped(Some(second * 1000)).to_op() }
}

/// Returns the same events as those of clients that went through a Service.
pub(crate) fn through_service(history: &History) -> History {
    let header = Header { service: Some("primary".into()), ..history.header().clone() };
    History::from_ops(header, &Vec::from_iter(history.ops().map(OpRef::to_op)))
}

/// A plan of 15 s with the client nodes `n1` and `n2`, under `kill`.
pub(crate) fn plan() -> Plan {
    let mut plan = Plan::default();
    plan.cluster.client_nodes = vec!["n1".into(), "n2".into()];
    plan.faults.faults = vec![deposed_core::FaultSpec::new("kill")];
    plan.limits.time = Duration::from_secs(15);
    plan
}

/// Asserts that a complete run of [`plan`] has exactly the expected gap, or none if that is empty.
#[track_caller]
pub(crate) fn assert_gap(script: &str, expected: &str) {
    assert_gap_in(&plan(), &RunRecord::default(), script, expected);
}

/// Asserts that a run has exactly the expected gap, or none if `expected` is empty.
#[track_caller]
pub(crate) fn assert_gap_in(plan: &Plan, record: &RunRecord, script: &str, expected: &str) {
    let history = history(script);
    let crashes = &Crashes::default();
    let gaps = Assessment::new(Run { plan, record, history: &history, crashes, checks: &[] }).gaps;
    assert_eq!(gaps.len(), usize::from(!expected.is_empty()), "{script}: {gaps:?}");
    assert!(gaps.iter().all(|gap| gap.to_string().contains(expected)), "{script}: {gaps:?}");
}
