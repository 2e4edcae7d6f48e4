//! Whole lanes: scheduling, replay, recorded events, and recovery from failures.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use deposed_core::{
    EventSender, FaultContext, FaultError, FaultPlan, NotRecorded, SCHEDULE_FILE,
    ScheduledInjection, Stop, StopSender,
};
use deposed_history::{Disturbance, Effect, Header, History, Injection, Op, Process, injections};
use deposed_nemeses::{Nemeses, heal_all};
use serde_json::json;
use tokio::task::JoinSet;

use crate::namespaces::Namespaces;
use crate::store::{DATA, LEFTOVERS, Store, cluster, until_clean};
use crate::{assert_fails, until};

/// Running lanes and the history that they record.
struct Run {
    dir: tempfile::TempDir,
    ops: Arc<Mutex<Vec<Op>>>,
    stop: StopSender,
    lanes: JoinSet<Result<(), FaultError>>,
}

impl Run {
    /// Starts the lanes with a history that accepts `capacity` events.
    async fn start(cx: &FaultContext, plan: FaultPlan, capacity: usize) -> Self {
        let (stop, stopped) = Stop::channel();
        let mut run = Self {
            dir: tempfile::tempdir().unwrap(),
            ops: Arc::default(),
            stop,
            lanes: JoinSet::new(),
        };
        let (ops, start) = (run.ops.clone(), Instant::now());
        let events = EventSender::new(move |event| {
            let mut ops = ops.lock().unwrap();
            if ops.len() == capacity {
                return event.answer(Err(NotRecorded { reason: "the disk is full".into() }));
            }
            let op = Op::new(event.kind, Process::Nemesis, &event.f, event.value.clone());
            ops.push(Op { time: start.elapsed().as_nanos() as u64, ..op });
            event.answer(Ok(()));
        });
        let mut lanes = Nemeses::builtin()
            .lanes(&plan, cx, 11, Duration::from_secs(600), run.dir.path())
            .await
            .unwrap()
            .faults;
        for lane in &mut lanes {
            lane.baseline().await.unwrap();
        }
        for lane in lanes {
            run.lanes.spawn(lane.drive(events.clone(), stopped.clone()));
        }
        run
    }

    fn injections(&self) -> Vec<Injection> {
        injections(&History::from_ops(Header::default(), &*self.ops.lock().unwrap()))
    }

    async fn until_applied(&self, count: usize) {
        until("faults are applied", || {
            self.injections().iter().filter(|e| e.applied.is_some()).count() >= count
        })
        .await;
    }

    async fn finish(&mut self) -> Result<Vec<Injection>, FaultError> {
        self.stop.set();
        std::mem::take(&mut self.lanes).join_all().await.into_iter().collect::<Result<(), _>>()?;
        Ok(self.injections())
    }
}

/// Builds a replay of `(fault, at_ms, duration_ms)` on `n1`, recorded while `n1` led.
fn replay(injections: &[(&str, u64, u64)]) -> FaultPlan {
    let injection = |&(fault, at_ms, duration_ms): &(&str, u64, u64)| ScheduledInjection {
        at_ms,
        duration_ms,
        fault: fault.parse().unwrap(),
        choice: deposed_core::Choice {
            nodes: vec!["n1".into()],
            parameters: json!({ "fail": ["write"], "fsync_ms": 0 }),
        },
        primaries: vec!["n1".into()],
    };
    FaultPlan { schedule: Some(injections.iter().map(injection).collect()), ..FaultPlan::default() }
}

const FOREVER: u64 = 500_000;

#[tokio::test]
async fn by_default_faults_take_turns_and_hold_the_leader_until_a_failover() {
    let (net, store) = (Namespaces::new(3), Store::new(3));
    let leader = store.leader.clone();
    let cx = store.deploy(&net).await;
    // The seed of these runs gives the partition the first turn.
    let plan = FaultPlan {
        faults: ["kill", "partition"].map(deposed_core::FaultSpec::new).into(),
        ..FaultPlan::default()
    };
    let mut run = Run::start(&cx, plan, usize::MAX).await;
    run.until_applied(1).await;
    // Longer than any default duration.
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert!(matches!(run.injections()[..], [Injection { heal: None, .. }]));
    *leader.lock().unwrap() = 1;
    run.until_applied(2).await;
    let injections = run.finish().await.unwrap();
    assert!(
        injections.iter().all(|e| e.effect() == Effect::Proven && e.is_healed()),
        "{injections:?}"
    );
    assert!(injections[0].healed.unwrap().position < injections[1].begin.position);
    assert_eq!(injections[1].nodes, ["n2"]);

    // Replayed under another leader, both faults follow the role.
    *leader.lock().unwrap() = 2;
    let text = std::fs::read_to_string(run.dir.path().join(SCHEDULE_FILE)).unwrap();
    let mut schedule = ScheduledInjection::parse_lines(&text).unwrap();
    assert!(schedule[0].duration_ms > 6000);
    (schedule[0].at_ms, schedule[1].at_ms) = (0, 500);
    let mut run =
        Run::start(&cx, FaultPlan { schedule: Some(schedule), ..FaultPlan::default() }, usize::MAX)
            .await;
    run.until_applied(2).await;
    let injections = run.finish().await.unwrap();
    assert_eq!(injections[0].choice.get("cut").unwrap().as_str(), Some("n3 | n2 n1"));
    assert_eq!([injections[0].hit_nodes(), injections[0].absent_nodes()], [["n3"]; 2]);
    assert_eq!(injections[1].nodes, ["n3"]);
    until_clean(&net).await;
}

#[tokio::test]
async fn the_seed_orders_the_faults_unless_they_name_nodes() {
    let (_net, cx) = cluster(1).await;
    let dir = tempfile::tempdir().unwrap();
    for (specs, orders) in [(["kill", "pause"], 2), (["kill:n1", "pause"], 1)] {
        let plan = FaultPlan {
            faults: specs.map(|spec| spec.parse().unwrap()).into(),
            ..FaultPlan::default()
        };
        let (nemeses, mut first) = (Nemeses::builtin(), BTreeSet::new());
        for seed in 0..6 {
            let lanes = nemeses.lanes(&plan, &cx, seed, Duration::from_secs(60), dir.path()).await;
            first.insert(lanes.unwrap().faults[0].name());
        }
        assert_eq!(first.len(), orders, "{first:?}");
    }
}

#[tokio::test]
async fn an_injection_that_fails_is_still_recorded_for_replay() {
    let (net, mut store) = (Namespaces::new(1), Store::new(1));
    store.faults[0].scripts.values_mut().for_each(|scripts| scripts.inject += "; false");
    let cx = store.deploy(&net).await;
    let mut run = Run::start(&cx, replay(&[("flag", 0, FOREVER)]), usize::MAX).await;
    run.until_applied(1).await;
    assert_eq!(run.finish().await.unwrap()[0].effect(), Effect::Indeterminate);
    let text = std::fs::read_to_string(run.dir.path().join(SCHEDULE_FILE)).unwrap();
    assert_eq!(ScheduledInjection::parse_lines(&text).unwrap()[0].fault.kind, "flag");
}

#[tokio::test]
async fn a_fault_keeps_its_turn_during_an_election() {
    let (net, store) = (Namespaces::new(1), Store::new(1));
    let leader = store.leader.clone();
    let cx = store.deploy(&net).await;
    let faults = ["flag:n1", "pause:primaries", "kill:n1"].map(|spec| spec.parse().unwrap()).into();
    let mut run = Run::start(&cx, FaultPlan { faults, ..FaultPlan::default() }, usize::MAX).await;
    run.until_applied(1).await;
    *leader.lock().unwrap() = usize::MAX;
    until("the first fault is healed", || run.injections()[0].is_healed()).await;
    // Longer than the rest between turns.
    tokio::time::sleep(Duration::from_secs(6)).await;
    *leader.lock().unwrap() = 0;
    run.until_applied(2).await;
    assert_eq!(run.finish().await.unwrap()[1].fault, "pause");
}

#[tokio::test]
async fn a_blocked_replay_waits_quietly_and_reports_its_deviations() {
    let (net, cx) = cluster(1).await;
    let plan = replay(&[("flag", 0, 1500), ("disk-error", 200, 0), ("pause", FOREVER, 1)]);
    let mut run = Run::start(&cx, plan, usize::MAX).await;
    run.until_applied(2).await;
    let [flag, late, skipped] = &run.finish().await.unwrap()[..] else {
        panic!("{:?}", run.injections())
    };
    assert_eq!(flag.evidence.as_ref().unwrap().summary, "n1: raised");
    assert!(flag.is_healed() && !flag.has(Disturbance::excuses_crashes));
    assert!(late.has(Disturbance::excuses_crashes));
    assert!(late.deviation().unwrap().ends_with("late"));
    assert!(skipped.deviation().unwrap().ends_with("the run ended first"));
    assert_eq!(skipped.effect(), Effect::Skipped);
    until_clean(&net).await;
}

#[tokio::test]
async fn a_failed_restart_is_recorded_as_a_finding_and_is_not_an_error() {
    let (net, cx) = cluster(1).await;
    net.node(1).sh(&format!("echo garbage >>{DATA}/beats"));
    let mut run = Run::start(&cx, replay(&[("kill", 0, FOREVER)]), usize::MAX).await;
    run.until_applied(1).await;
    let injection = run.finish().await.unwrap().remove(0);
    assert!(injection.is_healed());
    assert!(
        matches!(injection.failed_restarts()[..], [("n1", reason)] if reason.contains("damaged data")),
        "{injection:?}"
    );
    assert!(heal_all(&cx.cluster).await["n1"].is_ok());
}

#[tokio::test]
async fn an_unreachable_node_is_reported_and_later_healed_from_its_journal() {
    let scenario = async |fault| {
        let (net, cx) = cluster(1).await;
        let mut run = Run::start(&cx, replay(&[(fault, 0, FOREVER)]), usize::MAX).await;
        run.until_applied(1).await;
        net.node(1).set_unreachable(true);
        assert_fails(run.finish().await, "may still be active on n1");
        assert!(!run.injections()[0].is_healed());
        assert!(heal_all(&cx.cluster).await["n1"].is_err());
        net.node(1).set_unreachable(false);
        net.node(1).sh("iptables -N DEPOSED; iptables -N DEPOSED-REJECT");
        for _ in 0..2 {
            heal_all(&cx.cluster).await["n1"].as_ref().unwrap();
            assert_eq!(net.node(1).sh(LEFTOVERS), "");
        }
    };
    tokio::join!(scenario("pause"), scenario("flag"));
}

#[tokio::test]
async fn a_lane_heals_and_ends_when_the_history_is_full() {
    let (net, cx) = cluster(1).await;
    for capacity in 0..=3 {
        let mut run = Run::start(&cx, replay(&[("pause", 0, 50)]), capacity).await;
        run.lanes.join_next().await.unwrap().unwrap().unwrap();
        assert_eq!(net.node(1).sh(LEFTOVERS), "");
    }
}
