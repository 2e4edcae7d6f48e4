//! A fault at a crash point of a node's very first start.
//!
//! That start is part of the setup, so there are no clients, no leader and no sequencer yet. The node
//! is restarted as a supervisor would do it, with the same command, and the setup then goes on.

use std::sync::atomic::{AtomicBool, Ordering};

use deposed_core::scenario::{Role, Roles, Scenario};
use deposed_core::{
    ClusterView, Effect, EventSender, Evidence, FirstStart, Node, Stop, System, SystemError, quote,
};
use deposed_history::FaultAction;
use futures_util::future::join;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::injection::choose;
use super::{injections, replicas};
use crate::Result;
use crate::evidence::sh;
use crate::schedule::coordinator::Coordinator;
use crate::schedule::driver::{Driver, TRIGGER_POLL_INTERVAL, conclude, not_applied};
use crate::schedule::fault::Fault;

/// The number of the injection's lock and random numbers, which no later injection has.
const INDEX: u32 = u32::MAX;

impl Fault {
    pub(super) fn is_at_first_start(&self) -> bool {
        self.spec.is_at_first_start()
    }
}

/// Returns one message for each reason why the `faults` of a scenario cannot hit a first start.
pub(super) fn errors(faults: &[Fault], nodes: &[Node], system: &dyn System) -> Vec<String> {
    let (mut errors, role) = (Vec::new(), Role::FirstStart);
    for (index, fault) in faults.iter().enumerate().filter(|it| it.1.is_at_first_start()) {
        let spec = &fault.spec;
        if index > 0 || spec.trigger.is_none() {
            errors.push(format!("`{spec}`: `{role}` needs a trigger, and must be the first fault"));
        }
        let replicas = nodes.iter().filter(|node| system.is_replica(node));
        let mut services = replicas.flat_map(|node| system.services(node));
        if let Some(service) = services.find(|service| service.first_start_marker().is_none()) {
            errors.push(match service.unit {
                Some(unit) => format!("`{spec}`: {unit} had its first start before the run"),
                None => format!(
                    "`{spec}`: {} has a `bootstrap` command; if that may be run again after a \
                     crash, set `repeat_bootstrap = true`",
                    service.name
                ),
            });
        }
    }
    errors
}

/// Arms `fault` on a random replica, and starts the system. It is the first of `scenario`.
pub(super) async fn start_under(
    fault: &mut Fault,
    run: &Coordinator,
    seed: u64,
    events: EventSender,
    scenario: &Scenario,
) -> Result<FirstStart> {
    let Coordinator { cx, locks, timing, .. } = run;
    // With its signal to stop already set, the driver tries to heal only a few times.
    let mut driver = Driver::new(fault, run, INDEX, seed, events, Stop::channel().1);
    driver.step = injections(scenario).first().map(|&(position, _)| position);
    if !scenario.walk {
        driver.record_plan().await;
    }
    let candidates = replicas(cx.cluster.nodes(), &*cx.system);
    let node = candidates.choose(&mut driver.rng).cloned().unwrap_or_default();
    let (nodes, mut roles) = (cx.node_names(), Roles::default());
    roles.set(Role::FirstStart, vec![node.clone()]);
    let view = ClusterView { available: nodes.clone(), nodes, roles, ..ClusterView::default() };
    let planned = choose(&mut driver, &view)?;
    let choice = &planned.choice;

    mark_first_start(run, &node, true).await?;
    let (event, name) = driver.announce(&planned).await;
    let armed = driver.inject(choice, &name).await;
    let (start, is_over) = (Instant::now(), AtomicBool::new(false));
    let first_attempt = async {
        let result = cx.system.start_services(&cx.cluster).await;
        is_over.store(true, Ordering::Relaxed);
        (result, start.elapsed())
    };
    let strike = async {
        let nemesis = &mut driver.fault.nemesis;
        let evidence = match &armed {
            Ok(()) => {
                while let Ok(false) = nemesis.has_fired(cx, choice, &name).await
                    && !is_over.load(Ordering::Relaxed)
                {
                    sleep(TRIGGER_POLL_INTERVAL).await;
                }
                conclude(nemesis.verify(cx, choice, &name).await)
            }
            Err(error) => not_applied(error),
        };
        let (effect, runs_on) = (evidence.effect, !driver.fault.kind.disturbance.disables_node());
        driver.record(&event, FaultAction::Inject, Some(evidence)).await;
        if effect == Effect::Skipped {
            return driver.remove(choice, &name).await.map(|_| None);
        }
        let deadline = Instant::now() + timing.failover_limit;
        while runs_on && Instant::now() < deadline && !is_over.load(Ordering::Relaxed) {
            sleep(TRIGGER_POLL_INTERVAL).await;
        }
        Ok(Some((driver.undo(choice, &event, &name).await, start.elapsed())))
    };
    let ((first_result, ended_after), healing) = join(first_attempt, strike).await;
    locks.unlock(INDEX);
    let outcome = match healing? {
        None => FirstStart { victim: None, result: first_result },
        Some((mut evidence, healed_after)) => {
            let result = match first_result {
                // The restarted node has had nearly all of the time that a start may take.
                Err(SystemError::NotReady { .. }) if ended_after > healed_after * 5 => first_result,
                // This starts only the services that the first attempt did not get to.
                _ => cx.system.start_services(&cx.cluster).await,
            };
            add_outcome(&mut evidence, &node, &result);
            driver.record(&event, FaultAction::Heal, Some(evidence)).await;
            FirstStart { victim: Some(node.clone()), result }
        }
    };
    mark_first_start(run, &node, false).await?;
    Ok(outcome)
}

fn add_outcome(healing: &mut Evidence, victim: &str, result: &Result<(), SystemError>) {
    match result {
        Ok(()) => healing.summary += &format!("; {victim} is ready"),
        Err(error @ SystemError::NotReady { node, .. }) if node == victim => {
            healing.summary += &format!("; {victim} FAILED to restart");
            healing.figures[victim] = json!({ "failed_restart": error.to_string() });
        }
        Err(_) => healing.summary += "; the setup then failed",
    }
}

/// Tells the services of a node whether a restart is to repeat their first start.
async fn mark_first_start(run: &Coordinator, node: &str, is_first: bool) -> Result<()> {
    let remote = &**run.cx.remote(node)?;
    let services = run.cx.system.services(remote.node());
    let markers = services.iter().filter_map(|service| service.first_start_marker());
    let verb = if is_first { "install -D /dev/null" } else { "rm -f" };
    let commands = Vec::from_iter(markers.map(|marker| format!("{verb} {}", quote(&marker))));
    sh(remote, commands.join(" && ")).await.map(drop)
}
