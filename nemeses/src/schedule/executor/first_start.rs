//! A fault at a crash point of a node's very first start.
//!
//! That start is part of the setup, so there are no clients, no leader and no sequencer yet. The node
//! is restarted as a supervisor would do it, with the same command, and the setup then goes on.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use deposed_core::scenario::{Place, Role, Roles, Scenario};
use deposed_core::{
    ClusterView, Effect, EventSender, Evidence, FaultError, FaultSpec, Node, Service,
    ServiceAction, Steps, Stop, System, SystemError,
};
use deposed_history::FaultAction;
use futures_util::future::join;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::injection::choose;
use super::pool::PlannedInjection;
use super::{Executor, injections, replicas, stream};
use crate::Result;
use crate::schedule::coordinator::Coordinator;
use crate::schedule::driver::{Driver, TRIGGER_POLL_INTERVAL, conclude, not_applied};
use crate::schedule::fault::Fault;

/// The number of the injection's lock, which no later injection has.
const INDEX: u32 = u32::MAX;

/// The outcome of [`Executor::start_system`].
#[derive(Debug)]
pub struct FirstStart {
    /// The node on which the fault struck, if its trigger fired.
    pub victim: Option<String>,
    /// Whether all services became ready in the end.
    pub result: Result<(), SystemError>,
}

impl Executor {
    /// Returns whether there is a fault for the system's very first start. The setup then leaves that
    /// start to [`Self::start_system`].
    pub fn interrupts_first_start(&self) -> bool {
        self.first_start_injection().is_some()
    }

    /// Calls [`System::start_services`] under the fault for the first start, and heals that.
    ///
    /// # Errors
    /// If there is no such fault, or a node cannot be reached.
    pub async fn start_system(&mut self, events: EventSender) -> Result<FirstStart> {
        let missing = || FaultError::Unsupported("no fault is for the first start".into());
        let PlannedInjection { spec, part, position, .. } =
            self.first_start_injection().ok_or_else(missing)?;
        let mut fault = self.pool.get(&spec, 0).lock().await;
        // With its signal to stop already set, the driver tries to heal only a few times.
        let mut driver = Driver::new(&mut fault, &self.run, INDEX, events, Stop::channel().1);
        driver.place = Some(Place { experiment: 0, part, position });
        let outcome = start_under(&mut driver, self.seed).await;
        self.first_start = driver.evidence.map(|evidence| evidence.effect);
        outcome
    }

    fn first_start_injection(&self) -> Option<PlannedInjection<'_>> {
        let first = injections(self.scenario.experiments.first()?).next()?;
        (first.spec.is_at_first_start() && self.pool.obstacle(&first.spec).is_none())
            .then_some(first)
    }
}

/// Returns one message for each reason why the `faults` of a scenario cannot hit a first start.
pub(super) fn errors(
    scenario: &Scenario,
    faults: &BTreeMap<FaultSpec, Fault>,
    nodes: &[Node],
    system: &dyn System,
) -> Vec<String> {
    let mut errors = Vec::new();
    let role = Role::FirstStart;
    let first = scenario.experiments.first().and_then(|experiment| experiment.faults().next());
    for (index, spec) in scenario.faults().enumerate() {
        if !faults.get(spec).is_some_and(|fault| fault.spec.is_at_first_start()) {
            continue;
        }
        if index > 0 || first.is_none() || spec.trigger.is_none() {
            errors.push(format!("`{spec}`: `{role}` needs a trigger, and must be the first fault"));
        }
        let replicas = nodes.iter().filter(|node| system.is_replica(node));
        let mut services = replicas.flat_map(|node| system.services(node));
        if let Some(service) = services.find(|service| !service.can_repeat_first_start()) {
            errors.push(match service.unit {
                Some(unit) => format!("`{spec}`: {unit} had its first start before the run"),
                None if service.is_container => {
                    format!("`{spec}`: the orchestrator makes the first start")
                }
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

/// Arms the driver's fault on a random replica, and starts the system.
async fn start_under(driver: &mut Driver<'_>, seed: u64) -> Result<FirstStart> {
    let run = driver.run;
    let Coordinator { cx, locks, timing, .. } = run;
    let rng = &mut stream(seed, Role::FirstStart.keyword(), 0);
    let candidates = replicas(cx.cluster.nodes(), &*cx.system);
    let node = candidates.choose(rng).cloned().unwrap_or_default();
    let nodes = cx.node_names();
    let mut roles = Roles::default();
    roles.set(Role::FirstStart, vec![node.clone()]);
    let view = ClusterView { available: nodes.clone(), nodes, roles, ..ClusterView::default() };
    let choice = &choose(driver, &view, rng, true).await?;

    mark_first_start(run, &node, true).await?;
    let (event, name) = driver.announce(choice).await;
    let armed = driver.inject(choice, &name).await;
    let start = Instant::now();
    let is_over = AtomicBool::new(false);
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
        let effect = evidence.effect;
        let runs_on = !driver.fault.kind.disturbance.disables_node();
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
    let steps = Steps::for_each(
        services.iter().map(Service::id),
        &ServiceAction::RepeatFirstStart(is_first),
    );
    Ok(remote.ask(steps).await?)
}
