//! The repairs after a checkpoint. Each is recorded like an injection, with `deposed` as the parameter `by`.
//! So it has evidence, and explains what any other restart explains.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::clock::service_timekeeper;
use deposed_agent::{Observation, Process};
use deposed_core::scenario::Repair;
use deposed_core::{Choice, Effect, EventSender, Evidence, Service, ServiceAction, Steps, Stop};
use deposed_history::FaultAction;
use deposed_history::disturbance::Processes;
use serde::Deserialize;
use serde_json::{Value, json};

use super::losses::{down_by_themselves, tolerates_crash_of};
use crate::Result;
use crate::evidence::observed;
use crate::kind::{FaultArgs, NemesisKind};
use crate::node_fault::{FaultScope, NodeFault, TargetNode, adapt, start_all_steps};
use crate::schedule::coordinator::Coordinator;
use crate::schedule::driver::{Driver, not_applied};

/// The number of a repair's lock. Injections count theirs from 1.
const LOCK: u32 = 0;
/// The time after which a service that is stuck gets SIGKILL.
const GRACE: Duration = Duration::from_secs(5);

/// Returns those of some nodes that a repair may restart.
pub(super) async fn restartable(mut nodes: Vec<String>, run: &Coordinator) -> Vec<String> {
    let down = down_by_themselves(run).await;
    // The stop of a store that is stuck may end in SIGKILL.
    let may_kill = !run.cx.system.info().declined_faults.contains_key("kill");
    nodes.retain(|node| may_kill && tolerates_crash_of(run, down.iter().chain([node])));
    nodes
}

/// Repairs some nodes, and waits until they are ready. A store that does not tolerate an outage is restarted one node
/// at a time, for as long as those rejoin.
pub(super) async fn perform(
    repair: Repair,
    nodes: Vec<String>,
    run: &Coordinator,
    events: &EventSender,
    stop: &Stop,
) -> Result<()> {
    if repair != Repair::Restart || run.shared.guarantees.tolerates_crashes.is_all() {
        return perform_at_once(repair, nodes, run, events, stop).await;
    }
    for node in nodes {
        perform_at_once(repair, vec![node.clone()], run, events, stop).await?;
        if run.locks.is_given_up(&node) {
            break;
        }
    }
    Ok(())
}

async fn perform_at_once(
    repair: Repair,
    nodes: Vec<String>,
    run: &Coordinator,
    events: &EventSender,
    stop: &Stop,
) -> Result<()> {
    let mut fault = run.unplanned_fault(kind(repair.fault_name(), repair == Repair::Restart))?;
    let choice = &Choice { nodes, parameters: json!({ "by": Repair::BY }) };
    run.locks.try_nest(LOCK, fault.footprint(), &choice.nodes);
    let mut driver = Driver::new(&mut fault, run, LOCK, events.clone(), stop.clone());
    let (event, name) = driver.announce(choice).await;
    let mut applied = driver.inject(choice, &name).await;
    if repair == Repair::Operator && applied.is_ok() {
        applied = follow_procedure(run).await;
    }
    let summary = match repair {
        Repair::Start => "a service was down at the checkpoint",
        Repair::Operator => "the store did not recover by itself, so [recover] was run",
        Repair::Restart => "stopped, since it was stuck or still traced after the checkpoint",
    };
    let evidence = applied
        .map_or_else(|error| not_applied(&error), |()| Evidence::new(Effect::Proven, summary));
    driver.record(&event, FaultAction::Inject, Some(evidence)).await;
    let evidence = driver.undo(choice, &event, &name).await;
    let recovered = driver.recover(choice, &event, &name, evidence).await;
    run.locks.unlock(LOCK);
    recovered.map(drop)
}

async fn follow_procedure(run: &Coordinator) -> Result<()> {
    let Some(procedure) = run.cx.system.recovery_procedure() else { return Ok(()) };
    run.operator.reset();
    for (node, output) in procedure.run(&run.cx.cluster).await? {
        tracing::info!(node, output, "[recover] has run");
    }
    Ok(())
}

/// Returns the nodes on which a process still has the timekeeper that a drift or a suspend has left.
pub(super) async fn traced_nodes(run: &Coordinator) -> Vec<String> {
    let mut traced = Vec::new();
    for remote in run.cx.cluster.remotes() {
        let Ok(agent) = run.shared.agents.on(remote).await else { continue };
        for service in run.cx.system.services(remote.node()) {
            let Ok(timekeeper) = agent.verify(&service_timekeeper(&service.name)).await else {
                continue;
            };
            let kept =
                Vec::<Process>::deserialize(&timekeeper.figures["processes"]).unwrap_or_default();
            let running = service.processes(&**remote).await.unwrap_or_default();
            if kept.iter().any(|kept| running.iter().any(|process| process.pid == kept.pid)) {
                traced.push(remote.node().name.to_string());
            }
        }
    }
    traced
}

/// Returns the kind of fault under which a start of services is recorded. With `stops`, it stops them first.
pub(in crate::schedule) fn kind(name: &str, stops: bool) -> NemesisKind {
    let build = move |args: &FaultArgs<'_>| adapt(Restart { stops }, args);
    NemesisKind::new(name, "bring the store back into service", build).causing(Processes::Stopped)
}

/// Stops the services if it has to. The driver starts them, as after any fault that stops them.
struct Restart {
    stops: bool,
}

#[async_trait]
impl NodeFault for Restart {
    type State = ();
    const SCOPE: FaultScope = FaultScope::Node;

    fn undo_steps(&self, _: &str, services: &[Service], _: &Value) -> Option<Steps> {
        Some(start_all_steps(services))
    }

    async fn inject(&self, node: &TargetNode, (): &mut ()) -> Result<()> {
        for target in node.services.iter().rev().filter(|_| self.stops) {
            if node.cx.system.info().declined_faults.contains_key("stop") {
                target.service.control(&*node.remote, ServiceAction::Kill).await?;
            } else {
                target.service.terminate(&*node.remote, GRACE).await?;
            }
        }
        Ok(())
    }

    async fn verify(&self, _: &TargetNode, (): &mut ()) -> Result<Observation> {
        Ok(observed("needs a start", json!({})))
    }

    async fn heal(&self, _: &TargetNode, (): &mut ()) -> Result<Observation> {
        Ok(observed("left to the restart", json!({})))
    }
}
