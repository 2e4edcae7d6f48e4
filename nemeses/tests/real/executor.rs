//! The executor without clients: scheduling, recorded events, and recovery from failures.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use deposed_core::plan::Plan;
use deposed_core::scenario::{Condition, ExperimentRecord, Scenario, Step, StepResult};
use deposed_core::{
    EventSender, FaultContext, FaultError, FaultPlan, NotRecorded, Stop, StopSender,
};
use deposed_history::{Disturbance, Effect, Header, History, Injection, Op, injections};
use deposed_nemeses::{Nemeses, heal_all};
use tokio::task::JoinHandle;

use crate::namespaces::Namespaces;
use crate::store::{DATA, LEFTOVERS, Store, cluster, until_clean};
use crate::{assert_fails, until};

/// A running executor and the history that it records.
struct Run {
    ops: Arc<Mutex<Vec<Op>>>,
    stop: StopSender,
    executor: JoinHandle<Result<Vec<String>, FaultError>>,
}

fn resolved(cx: &FaultContext, faults: FaultPlan, seed: u64) -> Plan {
    let mut plan = Plan { faults, seed, ..Plan::default() };
    plan.cluster.nodes = cx.cluster.nodes().cloned().collect();
    plan.limits.time = Duration::from_secs(600);
    Nemeses::builtin().resolve(&mut plan, &*cx.system).unwrap();
    plan
}

impl Run {
    /// Starts an executor with a history that accepts `capacity` events.
    async fn start(cx: &FaultContext, plan: FaultPlan, capacity: usize) -> Self {
        let (stop, stopped) = Stop::channel();
        let recorded = Arc::<Mutex<Vec<Op>>>::default();
        let ops = recorded.clone();
        let start = Instant::now();
        let events = EventSender::new(move |event| {
            let mut ops = ops.lock().unwrap();
            if ops.len() == capacity {
                return event.answer(Err(NotRecorded { reason: "the disk is full".into() }));
            }
            ops.push(Op { time: start.elapsed().as_nanos() as u64, ..event.op.clone() });
            event.answer(Ok(()));
        });
        let mut executor = Nemeses::builtin().executor(&resolved(cx, plan, 11), cx).await.unwrap();
        executor.baseline().await.unwrap();
        executor.load_control().stop_clients();
        Self { ops: recorded, stop, executor: tokio::spawn(executor.run(events, stopped)) }
    }

    fn history(&self) -> History {
        History::from_ops(Header::default(), &*self.ops.lock().unwrap())
    }

    fn injections(&self) -> Vec<Injection> {
        injections(&self.history())
    }

    async fn until_applied(&self, count: usize) {
        until("faults are applied", || {
            self.injections().iter().filter(|e| e.applied.is_some()).count() >= count
        })
        .await;
    }

    async fn finish(&mut self) -> Result<Vec<Injection>, FaultError> {
        self.stop.set();
        (&mut self.executor).await.unwrap()?;
        Ok(self.injections())
    }
}

/// Builds the plan that keeps one fault on `n1` for some time.
fn holding(fault: &str, time: Duration) -> FaultPlan {
    let inject = Step::inject(format!("{fault}:n1").parse().unwrap());
    FaultPlan::of(Scenario::of_steps(vec![inject, Step::wait(Condition::Time(time))]))
}

const FOREVER: Duration = Duration::from_secs(500);

#[tokio::test]
async fn by_default_faults_take_turns_and_hold_the_leader_until_a_failover() {
    let net = Namespaces::new(3);
    let store = Store::new(3);
    let leader = store.leader.clone();
    let cx = store.deploy(&net).await;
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
    assert_eq!(injections[1].hit_nodes(), ["n2"]);
    until_clean(&net).await;
}

#[tokio::test]
async fn the_seed_orders_the_faults_unless_they_name_nodes() {
    let (_net, cx) = cluster(1).await;
    for (specs, orders) in [(["kill", "pause"], 2), (["kill:n1", "pause"], 1)] {
        let plan = FaultPlan {
            faults: specs.map(|spec| spec.parse().unwrap()).into(),
            ..FaultPlan::default()
        };
        let mut first = BTreeSet::new();
        for seed in 0..6 {
            let drawn = resolved(&cx, plan.clone(), seed).faults.drawn.unwrap();
            first.insert(drawn.faults().next().unwrap().kind.clone());
        }
        assert_eq!(first.len(), orders, "{first:?}");
    }
}

#[tokio::test]
async fn a_fault_that_begins_a_probe_waits_until_the_others_have_had_their_share() {
    let (_net, cx) = cluster(1).await;
    for seed in 0..6 {
        let mut plan = Plan { seed, ..Plan::default() };
        plan.faults.faults = ["kill", "pause"].map(|spec| spec.parse().unwrap()).into();
        plan.cluster.nodes = cx.cluster.nodes().cloned().collect();
        plan.system.guarantees.apply("durability=except crash").unwrap();
        Nemeses::builtin().resolve(&mut plan, &*cx.system).unwrap();
        let drawn = plan.faults.drawn.unwrap();
        let first = Vec::from_iter(drawn.faults().take(4).map(|fault| &*fault.kind));
        assert_eq!(first, ["pause", "pause", "pause", "kill"]);
    }
}

#[tokio::test]
async fn an_injection_that_fails_leaves_its_experiment_unfinished() {
    let net = Namespaces::new(1);
    let mut store = Store::new(1);
    store.faults[0].scripts.values_mut().for_each(|scripts| scripts.inject += "; false");
    let cx = store.deploy(&net).await;
    let mut run = Run::start(&cx, holding("flag", FOREVER), usize::MAX).await;
    run.until_applied(1).await;
    assert_eq!(run.finish().await.unwrap()[0].effect(), Effect::Indeterminate);
    let [record] = &ExperimentRecord::all(&run.history())[..] else {
        panic!("expected one experiment")
    };
    assert!(
        matches!(record.result_of(0), Some(StepResult::Skipped { .. })) && !record.is_finished()
    );
}

#[tokio::test]
async fn a_fault_keeps_its_turn_during_an_election() {
    let net = Namespaces::new(1);
    let store = Store::new(1);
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
async fn every_step_is_recorded_with_its_result() {
    let (net, cx) = cluster(1).await;
    let inject = |fault: &str| Step::inject(fault.parse().unwrap());
    let within = Some(Duration::from_millis(50));
    let steps = vec![
        inject("flag:n1"),
        Step::heal("flag:n1"),
        Step::Wait { any: vec![Condition::Time(FOREVER)], within, is_optional: true },
        inject("disk-error:n1"),
        Step::wait(Condition::Time(FOREVER)),
        Step::heal("disk-error:n1"),
        inject("pause:n1"),
    ];
    let mut run = Run::start(&cx, FaultPlan::of(Scenario::of_steps(steps)), usize::MAX).await;
    run.until_applied(2).await;
    let [flag, disk, skipped] = &run.finish().await.unwrap()[..] else {
        panic!("{:?}", run.injections())
    };
    assert_eq!(flag.evidence.as_ref().unwrap().summary, "n1: raised");
    assert!(flag.is_healed() && !flag.has(Disturbance::excuses_crashes));
    assert!(disk.has(Disturbance::excuses_crashes));
    assert_eq!(skipped.effect(), Effect::Skipped);
    let record = ExperimentRecord::all(&run.history()).remove(0);
    assert_eq!(record.result_of(0), Some(&StepResult::Done));
    assert_eq!(record.result_of(2), Some(&StepResult::TimedOut));
    assert!(matches!(record.result_of(6), Some(StepResult::Skipped { .. })));
    assert!(record.is_cut_off && !record.is_finished());
    until_clean(&net).await;
}

#[tokio::test]
async fn a_failed_restart_is_recorded_as_a_finding_and_is_not_an_error() {
    let (net, cx) = cluster(1).await;
    net.node(1).sh(&format!("echo garbage >>{DATA}/beats"));
    let mut run = Run::start(&cx, holding("kill", FOREVER), usize::MAX).await;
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
async fn a_process_that_was_started_in_a_storm_may_exit_after_it() {
    let (net, cx) = cluster(2).await;
    let mut run = Run::start(&cx, holding("storm", FOREVER), usize::MAX).await;
    run.until_applied(1).await;
    net.node(1).sh("touch /run/doomed; pkill -x store || true");
    let is_started = || net.node(1).sh("ls /run/doomed || true").is_empty();
    until("the storm has started the store again", is_started).await;
    let injection = run.finish().await.unwrap().remove(0);
    assert!(injection.is_healed() && injection.failed_restarts().is_empty(), "{injection:?}");
}

#[tokio::test]
async fn an_unreachable_node_is_reported_and_later_healed_from_its_journal() {
    let scenario = async |fault| {
        let (net, cx) = cluster(1).await;
        let mut run = Run::start(&cx, holding(fault, FOREVER), usize::MAX).await;
        run.until_applied(1).await;
        net.node(1).set_unreachable(true);
        assert_fails(run.finish().await, "may still be active on n1");
        assert!(!run.injections()[0].is_healed());
        assert!(heal_all(&cx.cluster).await["n1"].is_err());
        net.node(1).set_unreachable(false);
        net.node(1).sh("iptables -N DEPOSED-reject-3; iptables -t mangle -N DEPOSED-storm-4");
        for _ in 0..2 {
            heal_all(&cx.cluster).await["n1"].as_ref().unwrap();
            assert_eq!(net.node(1).sh(LEFTOVERS), "");
        }
    };
    tokio::join!(scenario("pause"), scenario("flag"));
}

#[tokio::test]
async fn the_executor_heals_and_ends_when_the_history_is_full() {
    let (net, cx) = cluster(1).await;
    for capacity in 0..=5 {
        let run = Run::start(&cx, holding("pause", Duration::from_millis(50)), capacity).await;
        run.executor.await.unwrap().unwrap();
        assert_eq!(net.node(1).sh(LEFTOVERS), "");
    }
}
