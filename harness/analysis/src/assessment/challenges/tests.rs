//! Tests of the definitions on scripted runs. Each shows a challenge, and then takes away one of its
//! conditions at a time.

use std::time::Duration;

use deposed_checkers::Guarantee::{self, *};
use deposed_checkers::{Analysis, Anomaly, AnomalyKind, Challenges, Undecided, Verdict};
use deposed_core::Node;
use deposed_core::plan::Plan;
use deposed_core::scenario::{
    Attempt, Duty, ExperimentEvent, ExperimentPart, Place, Shortfall, StepRecord, StepResult,
};
use deposed_history::disturbance::{Clock, ControlPlane, Disk, Links, Processes};
use deposed_history::fencing::LogEvent;
use deposed_history::{
    Disturbance, Effect, Evidence, FaultAction, FaultEvent, Header, History, Leader, Leadership,
    Op, OpType, Process, ReplicaState, Server, StateQuery, Value,
};
use serde_json::json;

use crate::script::{NO_CRASHES, through_service};
use crate::{Assessment, Check, GuaranteeStatus, Run, RunRecord, SECOND};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Builds a history whose events are 10 ms apart.
///
/// `lead:1` makes n1 the leader, `wait:5` lets 5 s pass, `pause:1` or `power-loss:12` begins a fault
/// of that family, and `heal:` ends all, or `heal:2` those on n2. `compare:123` has those nodes give digests.
/// `split:1` is a partition that lists its far side too. With `fence:1` n3 powers n1 off, and `logged:` is an entry of the resource's log.
/// `storm:123:4` is a storm with four elections. All faults are in one experiment. `check:` is a checkpoint that passes, `check:2` one that n2 fails, and
/// `turn:2` the turn of that node after its first fault. Faults after `ending:` are in that part.
/// `write:2` is an operation of n2's client on the key `k`, and
/// `write:2:x` one on `x`. A final `!` makes it fail, `?` time out, and `(` wait until `):`. A
/// `watch:2:5-7` asks for the events after 5, and gets those up to 7. A lease lasts 2 s.
/// `served-by:1` names the server of the last operation. The clients of such a script go through a Service.
/// `replaced:1:2` says that the last fault lost n1, and was free of leaks for 2 s. With `own-client:`, any write may lock.
/// With `no-lease:`, the store may have two leaders. With `service:`, the clients go through a Service.
fn history(script: &str) -> History {
    let mut ops = Vec::new();
    let mut now = 0;
    let mut active = Vec::new();
    let mut waiting = Vec::new();
    let mut place = Place { part: ExperimentPart::Strike, ..Place::default() };
    let mut first_faults = std::collections::BTreeMap::new();
    for word in script.split_whitespace() {
        let (word, outcome) = word.split_at(word.trim_end_matches(['!', '?', '(']).len());
        let parts = Vec::from_iter(word.split(':'));
        let nodes = Vec::from_iter(parts[1].chars().map(|digit| format!("n{digit}")));
        let fault = |event: &FaultEvent, action| {
            let elections = parts.get(2).and_then(|count| count.parse::<u64>().ok());
            let figures = match elections.filter(|_| event.fault == "storm") {
                Some(count) => json!({ "n1": { deposed_core::ELECTIONS_FIGURE: count } }).into(),
                None => Value::Nil,
            };
            let proven = Evidence { effect: Effect::Proven, summary: "".into(), figures };
            [None, Some(proven)]
                .map(|evidence| FaultEvent { action, evidence, ..event.clone() }.to_op())
        };
        let events: Vec<Op> = match parts[0] {
            "wait" => {
                now += parts[1].parse::<u64>().unwrap() * SECOND;
                continue;
            }
            "served-by" => {
                let reply: &mut Op = ops.last_mut().unwrap();
                reply.server = Server { node: &nodes[0], epoch: None, leader: true }.to_value();
                continue;
            }
            "lead" => {
                let leaders = vec![Leader { node: nodes[0].clone(), ..Leader::default() }];
                vec![Leadership { leaders, ..Leadership::default() }.to_op()]
            }
            "begin" => vec![ExperimentEvent::Began { experiment: 0, name: String::new() }.to_op()],
            "end" => vec![ExperimentEvent::Ended { is_cut_off: false }.to_op()],
            "ending" => {
                place.part = ExperimentPart::Ending;
                continue;
            }
            "check" => {
                let refuses = |node: &String| {
                    Shortfall::new(Duty::Read { node: Some(node.clone()) }, "refused")
                };
                let attempt = Attempt {
                    after: None,
                    took_ns: 0,
                    ended_ns: 0,
                    shortfalls: nodes.iter().map(refuses).collect(),
                    has_served: true,
                    has_converged: outcome.is_empty(),
                    unasked: Vec::new(),
                };
                vec![
                    ExperimentEvent::Checked {
                        part: place.part.max(ExperimentPart::Checkpoint),
                        attempt,
                    }
                    .to_op(),
                ]
            }
            "turn" => {
                let turn_after = first_faults.get(&nodes).copied();
                let step = StepRecord {
                    place,
                    step: String::new(),
                    is_required: true,
                    result: StepResult::Done,
                    turn_after,
                };
                vec![ExperimentEvent::Step(step).to_op()]
            }
            "logged" => {
                let (token, id, value, at) = Default::default();
                vec![
                    LogEvent::Write { resource: "k", seq: 1, token, id, value, accepted: true, at }
                        .to_op(),
                ]
            }
            "final" => vec![LogEvent::FinalPhase.to_op()],
            "heal" => {
                let is_meant = |event: &mut FaultEvent| nodes.is_empty() || event.nodes == nodes;
                let healed = active.extract_if(.., is_meant);
                healed.flat_map(|event| fault(&event, FaultAction::Heal)).collect()
            }
            "compare" => {
                let query = ops.len() as u64;
                let position = query;
                let digest = |node: &String| ReplicaState {
                    query,
                    node: node.clone(),
                    position,
                    digest: Some(position.to_string()),
                };
                let question = StateQuery { id: query, linearizable: false }.to_op();
                [question]
                    .into_iter()
                    .chain(nodes.iter().map(|name| digest(name).to_op()))
                    .collect()
            }
            "replaced" => {
                let length = parts[2].parse::<u64>().unwrap() * SECOND;
                let figures = json!({ deposed_core::Containers::LEAK_FREE_FIGURE: length }).into();
                let evidence =
                    Some(Evidence { effect: Effect::Proven, summary: "".into(), figures });
                let cut: &FaultEvent = active.last().unwrap();
                vec![FaultEvent { action: FaultAction::Hold, evidence, ..cut.clone() }.to_op()]
            }
            "own-client" | "no-lease" | "service" => continue,
            ")" => std::mem::take(&mut waiting),
            family @ ("partition" | "pause" | "crash" | "power-loss" | "disk-full" | "clock"
            | "storm" | "lost-replies" | "host-partition" | "fence" | "split") => {
                let offset_ms: i64 = parts.get(2).map_or(60_000, |ms| ms.parse().unwrap());
                let disturbance: Disturbance = match family {
                    "partition" | "split" => Links::CutOff.into(),
                    "host-partition" => {
                        Disturbance { links: Links::CutOff, ..ControlPlane::HostCutOff.into() }
                    }
                    "pause" => Processes::Paused.into(),
                    "storm" => Links::Stormy.into(),
                    "lost-replies" => Links::ClientsUnanswered.into(),
                    "crash" => Processes::Stopped.into(),
                    "fence" => Processes::PoweredOff.into(),
                    "power-loss" => Disk::LosesUnsynced.into(),
                    "disk-full" => Disk::Failing.into(),
                    _ => Clock::JumpMs(offset_ms).into(),
                };
                place.position += 1;
                first_faults.entry(nodes.clone()).or_insert(place.position);
                let choice = match family {
                    "fence" => json!({ "by": "n3" }),
                    _ => json!({ Place::PARAMETER: place }),
                };
                let mut disturbances = std::collections::BTreeMap::new();
                if family == "split" {
                    disturbances.extend(NODES.map(|node| (node.into(), Links::FarSide.into())));
                }
                disturbances.extend(nodes.iter().map(|node| (node.clone(), disturbance)));
                active.push(FaultEvent {
                    fault: family.into(),
                    id: ops.len() as u64,
                    spec: family.into(),
                    action: FaultAction::Inject,
                    choice: choice.into(),
                    nodes: disturbances.keys().cloned().collect(),
                    disturbances,
                    evidence: None,
                });
                fault(&active[active.len() - 1], FaultAction::Inject).into()
            }
            f => {
                let [invoke, end] = operation(f, &nodes[0], parts.get(2).copied(), outcome);
                if outcome == "(" {
                    waiting.push(end);
                    vec![invoke]
                } else {
                    vec![invoke, end]
                }
            }
        };
        for op in events {
            now += SECOND / 100;
            ops.push(Op { index: ops.len() as u64, time: now, ..op });
        }
    }
    History::from_ops(Header { keyed: true, ..Header::default() }, &ops)
}

fn operation(f: &str, node: &str, detail: Option<&str>, outcome: &str) -> [Op; 2] {
    let value = match detail.and_then(|range| range.split_once('-')) {
        Some((after, last)) => {
            let [after, last] = [after, last].map(|number| number.parse::<i64>().unwrap());
            let events = Vec::from_iter((after + 1..=last).map(|revision| [revision, revision]));
            json!(["k", { "after": after, "events": events }])
        }
        None if f == "fenced-write" => json!(["k", { "token": 1, "id": "g1", "value": 1 }]),
        None => json!([detail.unwrap_or("k"), { "token": 1, "lease_ms": 2000 }]),
    };
    let (kind, error) = match outcome {
        "!" if f == "acquire" => (OpType::Fail, deposed_core::LOCKED),
        "!" => (OpType::Fail, "not the leader"),
        "?" => (OpType::Info, "timeout"),
        _ => (OpType::Ok, ""),
    };
    let process = Process::Client(node[1..].parse().unwrap());
    [OpType::Invoke, kind].map(|kind| Op {
        node: Some(node.into()),
        error: error.into(),
        ..Op::new(kind, process, f, value.clone().into())
    })
}

/// Assesses a script between a calm in which n1 leads and all nodes serve, and a final phase.
fn assess(guarantee: Guarantee, script: &str, analysis: Analysis) -> (Verdict, GuaranteeStatus) {
    let mut plan = Plan::default();
    plan.cluster.nodes = NODES.map(|name| Node::new(name, [10, 0, 0, 1].into())).into();
    plan.cluster.client_nodes = NODES.map(Into::into).into();
    plan.workload.guarantees = vec![guarantee];
    plan.system.failover_time = Some(Duration::from_secs(1));
    plan.system.writes_may_strand_locks = script.contains("own-client");
    plan.system.guarantees.lease = script.contains("no-lease").then_some(false);
    plan.system.service = script.contains("service:").then(|| "primary".into());
    plan.required.failovers = Some(0);
    let calm = "write:1:x write:2:x write:3:x read:1:x read:2:x read:3:x";
    let history =
        &history(&format!("lead:1 {calm} wait:9 begin: {script} end: wait:9 final: {calm}"));
    let history = if script.contains("served-by") { &through_service(history) } else { history };
    let record = &RunRecord::default();
    let checks = &[Check { analysis, elapsed_ms: 0 }];
    let assessment =
        Assessment::new(Run { plan: &plan, record, history, crashes: &NO_CRASHES, checks });
    // The gaps that these short scripts leave elsewhere are not under test.
    let status = super::Scene::new(&assessment).weigh(guarantee);
    (status.verdict(), status)
}

/// Asserts for each script the faults that challenged a guarantee, or a part of what was missing.
#[track_caller]
fn assert_challenges(guarantee: Guarantee, cases: &[(&str, &str)]) {
    for (script, expected) in cases {
        match assess(guarantee, script, Analysis::valid("workload", "")) {
            (_, GuaranteeStatus::Held { challenges, .. }) => {
                assert_eq!(Vec::from_iter(challenges.into_keys()).join(" "), *expected, "{script}");
            }
            (Verdict::Valid, GuaranteeStatus::NotChallenged { reason, .. }) => {
                let is_expected = expected.contains(' ') && reason.contains(expected);
                assert!(is_expected, "{script}: {reason}");
            }
            other => panic!("{script}: {other:?}"),
        }
    }
}

#[test]
fn durability_needs_a_fresh_write_on_the_nodes_that_were_hit_and_a_later_read() {
    assert_challenges(
        Durability,
        &[
            ("write:1 crash:1 heal: read:2", "crash"),
            ("write:1 crash:2 heal: read:2", "neither the leader"),
            ("write:1 wait:2 crash:1 heal: read:2", "no write had just"),
            ("write:1? crash:1 heal: read:2", "no write had just"),
            ("write:1 read:1 crash:1 heal:", "no read"),
            ("write:1 crash:1 heal: write:2 read:2", "no read"),
            ("append:1 crash:1 heal: append:2 read:2", "crash"),
            ("write:1 partition:1 read:1 heal:", "no read"),
            ("write:1 power-loss:1 heal: read:2", "never had to serve"),
            ("write:1 power-loss:12 heal: read:2", "power-loss"),
            ("write:1 read:1", "no fault"),
        ],
    );
}

#[test]
fn durability_is_not_challenged_while_stranded_locks_stop_the_old_leaders_clients() {
    let blocked = "append:1:log write:2 served-by:1 cas:2( host-partition:1 write:1( wait:1 ): heal: read:2:log";
    assert_challenges(Durability, &[(blocked, "waited for the locks")]);
    for (from, to) in [
        ("cas:2(", "cas:2"),
        ("cas:2(", "write:2("),
        ("write:1(", "write:1"),
        ("write:1(", "write:1:y("),
    ] {
        assert_challenges(Durability, &[(blocked.replace(from, to).as_str(), "host-partition")]);
    }
    assert_challenges(Durability, &[(blocked.replace("host-", "").as_str(), "partition")]);
    let by_write = blocked.replace("cas:2(", "own-client: write:2(");
    let on_other_key = by_write.replace("write:1(", "write:1:y(");
    let missing = "not known to have `short_locks`";
    assert_challenges(Durability, &[(&by_write, missing), (&on_other_key, missing)]);
    // Without a Service, each connection stays on its server's host.
    assert_challenges(Durability, &[(&by_write.replace("served-by:1 ", ""), "host-partition")]);
}

#[test]
fn an_old_leader_whose_clients_wait_for_stranded_locks_has_not_refused_them() {
    let blocked = "write:1 write:2 served-by:1 cas:2( host-partition:1 write:1( wait:1 ): \
                   lead:2 write:2 served-by:2 write:1? heal:";
    let free = blocked.replace("cas:2(", "cas:2");
    assert_challenges(OneLeader, &[(blocked, "waited for the locks"), (&free, "host-partition")]);
}

#[test]
fn a_cut_that_loses_its_member_counts_up_to_the_last_look_for_a_leak() {
    let cut = |seconds| {
        format!("partition:1 wait:1 write:2 wait:2 read:1! wait:2 replaced:1:{seconds} heal:")
    };
    assert_challenges(
        LinearizableReads,
        &[
            (&cut(4), "partition"),
            (&cut(2), "no read of a changed key"),
            (&cut(0), "no write was acknowledged"),
        ],
    );
    assert_challenges(Progress, &[(&cut(2), "partition"), (&cut(0), "served no write")]);
    // The old leader may still be cut off, with a write that the others have lost.
    let read_early = "write:1 partition:1 wait:1 read:1 replaced:1:0 heal:";
    assert_challenges(Durability, &[(read_early, "no read and no log")]);
}

#[test]
fn a_leader_that_is_powered_off_before_its_successor_writes_has_been_challenged() {
    let in_time = "pause:1 fence:1 lead:2 write:2 write:1? read:1? wait:1 heal: logged:";
    let is_held = |guarantee, script: String| {
        let (_, status) = assess(guarantee, &script, Analysis::valid("workload", ""));
        matches!(status, GuaranteeStatus::Held { .. })
    };
    assert!(!is_held(Fencing, in_time.replace("logged:", "")));
    for guarantee in [Fencing, LinearizableReads] {
        assert_challenges(guarantee, &[(in_time, "pause")]);
        for (from, to) in [
            ("fence:1 lead:2 write:2", "lead:2 write:2 fence:1"),
            ("fence:1", "write:2? fence:1"),
            ("fence:1", "write:2( fence:1 ):"),
            ("fence:1", "fence:3"),
            ("pause:1", "no-lease: pause:1"),
            ("pause:1", "crash:1"),
            ("pause:1 fence:1 lead:2 write:2", "lead:3 wait:2 pause:1 fence:1 write:3"),
            ("write:2", "write:2?"),
            ("write:1? read:1?", "write:2 read:2"),
        ] {
            assert!(!is_held(guarantee, in_time.replace(from, to)), "{guarantee:?}: {to}");
        }
        let (summary, sentences, witness, edges) = Default::default();
        let kind = AnomalyKind::DualLeader;
        let anomaly = Anomaly { kind, key: None, summary, sentences, witness, edges };
        let two_leaders = Analysis::from_findings("workload", "", vec![anomaly], vec![]);
        let (_, status) = assess(guarantee, in_time, two_leaders);
        assert!(!matches!(status, GuaranteeStatus::Held { .. }), "{status:?}");
    }
}

#[test]
fn a_storm_needs_an_election_and_a_write_in_its_midst() {
    assert_challenges(
        Durability,
        &[
            ("storm:123:4 write:1 heal: read:2", "storm"),
            ("storm:123:0 write:1 heal: read:2", "no election"),
            ("write:1 storm:123:4 heal: write:1 read:2", "no write had just"),
        ],
    );
}

#[test]
fn a_lost_reply_challenges_only_if_some_client_gave_up_a_write() {
    assert_challenges(
        Guarantee::WritesOnce,
        &[
            ("lost-replies:2 append:2? heal: read:1", "lost-replies"),
            ("lost-replies:2 append:1? heal: read:1", "no write was in flight"),
            ("lost-replies:2 append:1 heal: read:1", "no write was in flight"),
        ],
    );
}

#[test]
fn a_fault_of_storage_needs_a_restart_and_peers_that_cannot_repair_the_node() {
    let challenged = |script: &str| match assess(Durability, script, Analysis::valid("w", "")).1 {
        GuaranteeStatus::Held { challenges, .. } => challenges.contains_key("disk-full"),
        _ => false,
    };
    let complete = "crash:3 append:1 disk-full:2 append:1 crash:1 crash:2 heal:3 heal:2 append:2 \
                    turn:2 heal:1 read:1";
    assert!(challenged(complete));
    for step in ["crash:2", "turn:2", "read:1"] {
        assert!(!challenged(&complete.replace(step, "")), "without {step}");
    }
    assert!(!challenged("disk-full:123 append:1 heal: read:1"));
    assert!(challenged("disk-full:123 append:1 heal: crash:123 heal: read:1"));
}

#[test]
fn convergence_needs_a_comparison_at_the_checkpoint() {
    assert_challenges(
        Convergence,
        &[
            ("compare:1 partition:3 write:1 heal: compare:123 check:", "partition"),
            ("compare:1 partition:3 write:1 heal: compare:123 check:?", "not seen to agree"),
            (
                "compare:1 partition:3 write:1 heal: crash:3 write:1 heal: compare:123 check:",
                "crash",
            ),
        ],
    );
}

#[test]
fn recovery_needs_a_passed_checkpoint_before_any_restart() {
    assert_challenges(
        Recovery,
        &[
            ("partition:3 heal: check:", "partition"),
            ("partition:3 heal:", "no checkpoint"),
            ("partition:3 heal: crash:1 heal: check:", "crash"),
            ("partition:3 fence:3 heal: check:", "partition"),
            ("partition:3 fence:1 heal: check:", "was restarted"),
            ("split:3 fence:1 heal: check:", "split"),
            ("split:2 fence:1 heal: check:", "was restarted"),
            ("clock:3 fence:3 heal: check:", "was restarted"),
            ("partition:3 heal: fence:3 heal: check:", "was restarted"),
            ("partition:3 heal: check: ending: crash:3 heal: check:", "crash partition"),
            ("partition:3 heal: check:3 ending: crash:3 heal: check:", "crash"),
        ],
    );
}

#[test]
fn a_fault_that_excuses_a_crash_does_not_show_that_there_is_none() {
    assert_challenges(
        NoCrash,
        &[("pause:1 heal:", "pause"), ("disk-full:1 heal:", "does not promise")],
    );
}

#[test]
fn a_write_can_be_repeated_only_if_a_fault_interrupts_it() {
    assert_challenges(
        WritesOnce,
        &[
            ("crash:1 append:2? heal: read:2", "crash"),
            ("append:1 crash:1 append:2! heal: read:2", "in flight"),
        ],
    );
}

#[test]
fn fresh_reads_need_a_changed_key_and_a_read_that_reaches_a_node_that_was_hit() {
    assert_challenges(
        LinearizableReads,
        &[
            ("partition:1 write:2 read:1? heal:", "partition"),
            ("partition:1 write:2 read:3 heal:", "no read"),
            ("partition:1 write:2 read:1:y heal:", "no read"),
            ("partition:1 read:1 write:2 heal:", "no read"),
            ("partition:1 write:2! read:1 heal:", "no write"),
            ("crash:1 write:2 heal: read:1", "crash"),
            ("crash:1 write:2 read:1! heal:", "no read"),
            ("crash:1 write:2 heal: wait:5 read:1", "no read"),
            ("write:1 crash:123 heal: read:1", "crash"),
            ("pause:1 write:2 read:1( heal: ):", "pause"),
            ("pause:1 write:2 read:1? heal: read:1", "was waiting"),
            ("", ""),
        ],
    );
}

#[test]
fn a_wrong_clock_challenges_reads_only_if_it_is_far_off_on_a_node_that_is_out_of_touch() {
    assert_challenges(
        LinearizableReads,
        &[
            ("clock:1 partition:1 write:2 read:1! heal:", "clock partition"),
            ("clock:1:5 partition:1 write:2 read:1! heal:", "partition"),
            ("clock:3 partition:1 write:2 read:1! read:3 heal:", "partition"),
            ("clock:1 write:2 read:1 heal:", "only while its node is cut off"),
        ],
    );
}

#[test]
fn a_lock_must_be_kept_through_a_long_fault_and_then_asked_for() {
    assert_challenges(
        MutualExclusion,
        &[
            ("acquire:2 pause:1 wait:3 renew:2 heal: acquire:3!", "pause"),
            ("acquire:2 pause:3 wait:3 renew:2 heal: acquire:1!", "neither the leader"),
            ("acquire:2 pause:1 wait:1 heal: acquire:3!", "shorter than the lease"),
            ("acquire:2 crash:1 wait:1 heal: acquire:3!", "crash"),
            ("acquire:2 pause:1 wait:3 heal: acquire:3", "no client kept"),
            ("acquire:2 wait:3 pause:1 wait:3 renew:2! heal: acquire:3", "no client kept"),
            ("acquire:2 pause:1 wait:3 renew:2 release:2 heal: acquire:3", "no client kept"),
            ("acquire:2 pause:1 wait:3 renew:2 heal: acquire:3? acquire:3:y", "nobody asked"),
        ],
    );
}

#[test]
fn leadership_needs_writes_on_both_sides() {
    assert_challenges(
        OneLeader,
        &[
            ("partition:1 lead:2 write:2 write:1? heal:", "partition"),
            ("partition:1 lead:2 write:2 heal:", "old leader after"),
            ("partition:1 lead:2 write:1? heal: write:2", "through a new leader"),
            ("partition:1 write:2 write:1? heal:", "no failover"),
            (
                "partition:1 lead:2 write:1? wait:2 write:2 replaced:1:1 heal:",
                "through a new leader",
            ),
        ],
    );
}

#[test]
fn a_watch_must_deliver_again_without_subscribing_anew() {
    assert_challenges(
        ChangeEvents,
        &[
            ("watch:1:0-2 pause:1 write:2 watch:1:2-2? heal: watch:1:2-3", "pause"),
            // The client had that event before the pause, and has not left its node for it.
            ("watch:1:0-1 pause:1 write:2 watch:1:1-2 heal: watch:1:2-3", "pause"),
            ("watch:1:0-2 pause:1 write:2 heal: watch:1:2-2 watch:1:0-3", "no watch"),
            ("watch:1:0-2 pause:1 write:2 heal: watch:1:1-1 watch:1:2-3", "no watch"),
            ("watch:3:0-2 pause:1 write:2 heal: watch:3:2-3", "no watch"),
            ("watch:1:0-2 pause:1 heal: watch:1:2-3", "no write"),
        ],
    );
}

#[test]
fn progress_needs_a_write_while_the_leader_is_out() {
    assert_challenges(
        Progress,
        &[
            ("crash:1 write:2 heal:", "crash"),
            ("crash:3 write:2 heal:", "neither the leader"),
            ("crash:1 write:2! heal: write:2", "served no write"),
            ("clock:1 write:2 heal:", "no fault that can break it"),
        ],
    );
}

#[test]
fn a_guarantee_without_any_of_its_operations_makes_the_run_unknown() {
    let silent = || Analysis::valid("workload", "");
    for (guarantee, script) in [(ChangeEvents, "watch:1:0-0"), (MutualExclusion, "acquire:1")] {
        assert_eq!(assess(guarantee, script, silent()).0, Verdict::Unknown, "{script}");
    }
}

#[test]
fn a_checker_can_supply_its_own_challenges() {
    let script = "crash:1 heal: pause:1 heal:";
    assert_challenges(Other, &[(script, "does not say")]);
    let mut analysis = Analysis::valid("own", "");
    // The first injection follows a poll, six operations and the beginning of its experiment.
    let own = Challenges { injections: [14].into(), missing: "no job ran".into() };
    analysis.figures.challenges.insert(Other, own);
    let expected = GuaranteeStatus::Held {
        challenges: [("crash".into(), vec![14])].into(),
        missed: [("pause".into(), "no job ran".into())].into(),
    };
    assert_eq!(assess(Other, script, analysis).1, expected);
}

#[test]
fn an_undecided_check_in_a_mix_concerns_the_guarantees_of_its_own_workload() {
    let mut plan = Plan::default();
    plan.workload.guarantees = vec![Durability, MutualExclusion];
    plan.workload.parts =
        [("queue".into(), vec![Durability]), ("lock".into(), vec![MutualExclusion])].into();
    let history = &history("write:1 read:1 final: write:1 read:1");
    let window = (history.last_position(), history.last_position());
    let undecided = vec![Undecided::new(window, "in doubt")];
    let analysis = Analysis::from_findings("total-queue", "", Vec::new(), undecided);
    let analysis = Analysis { workload: Some("queue".into()), ..analysis };
    let record = &RunRecord::default();
    let checks = &[Check { analysis, elapsed_ms: 0 }];
    let mut assessment =
        Assessment::new(Run { plan: &plan, record, history, crashes: &NO_CRASHES, checks });
    assessment.gaps.clear();
    let mut table = crate::assessment::guarantees::table(&assessment);
    table.retain(|row| matches!(&row.status, GuaranteeStatus::NotTested { reason, .. } if reason.contains("in doubt")));
    assert_eq!(Vec::from_iter(table.iter().map(|row| row.guarantee)), [Durability]);
}

#[test]
fn through_a_service_a_read_reaches_the_server_of_its_session() {
    assert_challenges(
        LinearizableReads,
        &[
            ("read:3 served-by:1 partition:1 write:2 served-by:2 read:3! heal:", "partition"),
            ("partition:1 write:2 served-by:2 read:1! heal:", "no read of a changed key"),
            (
                "partition:1 write:2 served-by:2 read:1 served-by:2 heal:",
                "no read of a changed key",
            ),
            ("crash:1 write:2 served-by:2 heal: read:3", "crash"),
        ],
    );
}

#[test]
fn a_client_that_names_a_paused_server_is_not_trusted() {
    let challenge = "read:3 served-by:1 partition:1 write:2 served-by:2 read:3! heal:";
    assert_challenges(
        LinearizableReads,
        &[
            (&format!("{challenge} wait:9 pause:3 read:2 served-by:2 heal:"), "partition"),
            (&format!("{challenge} wait:9 pause:3 read:2 served-by:3 heal:"), "name its server"),
            (
                &format!("service: {challenge} wait:9 pause:3 read:2 served-by:3 heal:"),
                "name its server",
            ),
            // A Service leads even the client of a paused node to another.
            (&format!("service: {challenge} wait:9 pause:3 read:3 heal:"), "partition"),
            (&format!("{challenge} wait:9 pause:3 read:3 heal:"), "name its server"),
            // The holder of a lock needs no node to reach the resource.
            (&format!("{challenge} wait:9 pause:3 fenced-write:3 heal:"), "partition"),
            (&format!("{challenge} wait:9 partition:3 fenced-write:3 heal:"), "partition"),
        ],
    );
}
