//! The lane that runs a [`Scenario`].
//!
//! Each injection has a task of its own (`injection`), which collects evidence and waits for
//! restarts in the background. The `sequencer` takes the steps in order and tells these tasks when
//! to begin and when to heal. The `assignment` finds the nodes of the roles.

mod assignment;
mod conflicts;
mod first_start;
mod injection;
mod progress;
mod sequencer;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use deposed_core::scenario::{Condition, Load, Role, Scenario, Step, Victim};
use deposed_core::{EventSender, FaultError, FirstStart, Lane, LoadControl, Node, Stop, System};
use futures_util::future::{join, join_all};
use tokio::sync::Mutex;
use tokio::time::Instant;

use self::injection::{Handle, Task};
use self::sequencer::Sequencer;
use super::coordinator::Coordinator;
use super::driver::stream;
use super::fault::Fault;
use crate::Result;
use crate::memo::memoized;
use deposed_core::FaultSpec;

/// The fault with which a `lead` step removes a leader. It needs no restart and no firewall.
const LEAD_FAULT: &str = "pause";
/// The elections that a `lead` step may cause. Among three nodes, it then fails one time in eight.
const LEAD_ROUNDS: usize = 3;

/// Returns the specification of every injection that a scenario may make, with its step's position.
pub(crate) fn injections(scenario: &Scenario) -> Vec<(usize, FaultSpec)> {
    let mut all = Vec::new();
    for (position, step) in scenario.steps.iter().enumerate() {
        match step {
            Step::Inject { fault, .. } => all.push((position, fault.clone())),
            Step::Lead { .. } => {
                all.extend(vec![
                    (position, FaultSpec::new(LEAD_FAULT).on(Role::Successor));
                    LEAD_ROUNDS
                ])
            }
            _ => {}
        }
    }
    all
}

/// The [`Lane`] of a scenario.
pub(crate) struct ScenarioLane {
    scenario: Scenario,
    faults: Vec<Fault>,
    /// For each of the [`injections`], its place in `faults`.
    places: Vec<usize>,
    run: Arc<Coordinator>,
    seed: u64,
    load: LoadControl,
}

/// The two inspections of the nodes that precede a run's first fault.
#[derive(Clone, Copy)]
enum Inspection {
    Prepare,
    Baseline,
}

impl ScenarioLane {
    /// Creates the lane from one fault for each of the [`injections`], and prepares those.
    ///
    /// A walk has hundreds. Equal faults that are never active together therefore share one nemesis,
    /// and so one inspection of the nodes.
    pub(crate) async fn new(
        scenario: Scenario,
        all: Vec<Fault>,
        run: Arc<Coordinator>,
        seed: u64,
    ) -> Result<Self> {
        let (mut faults, mut places) = (Vec::<Fault>::new(), Vec::new());
        for fault in all {
            let is_exclusive = fault.footprint().is_on_links();
            let shared = faults.iter().position(|other| is_exclusive && other.spec == fault.spec);
            places.push(shared.unwrap_or(faults.len()));
            if shared.is_none() {
                faults.push(fault);
            }
        }
        let mut lane = Self { scenario, faults, places, run, seed, load: LoadControl::default() };
        lane.inspect(Inspection::Prepare).await.map(|()| lane)
    }

    /// Lets the faults inspect the nodes. A walk goes without those that cannot work there.
    async fn inspect(&mut self, inspection: Inspection) -> Result<()> {
        let (cx, unsupported) = (&memoized(&self.run.cx), self.load.progress().unsupported);
        let mut inspecting = Vec::new();
        for fault in self.faults.iter_mut().filter(|it| !unsupported.contains_key(&it.need())) {
            inspecting.push(async move {
                let result = match inspection {
                    Inspection::Prepare => fault.prepare(cx).await,
                    Inspection::Baseline => fault.baseline(cx).await,
                };
                (fault.need(), result)
            });
        }
        for (need, result) in join_all(inspecting).await {
            match result {
                Err(error @ (FaultError::Unsupported(_) | FaultError::TracingForbidden { .. }))
                    if self.scenario.walk =>
                {
                    self.load.report(|it| drop(it.unsupported.insert(need, error.to_string())));
                }
                other => other?,
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Lane for ScenarioLane {
    fn name(&self) -> String {
        format!("scenario {}", self.scenario.name)
    }

    fn load_control(&self) -> Option<LoadControl> {
        Some(self.load.clone())
    }

    fn interrupts_first_start(&self) -> bool {
        self.faults.first().is_some_and(|fault| {
            fault.is_at_first_start()
                && !self.load.progress().unsupported.contains_key(&fault.need())
        })
    }

    async fn start_system(&mut self, events: EventSender) -> Result<FirstStart> {
        let Self { scenario, faults, run, seed, .. } = self;
        first_start::start_under(&mut faults[0], run, *seed, events, scenario).await
    }

    async fn baseline(&mut self) -> Result<()> {
        self.inspect(Inspection::Baseline).await
    }

    async fn drive(self: Box<Self>, events: EventSender, stop: Stop) -> Result<()> {
        let Self { scenario, faults, places, run, seed, load } = *self;
        let (unsupported, start) = (load.progress().unsupported, Instant::now());
        let (mut handles, mut links) = (BTreeMap::<usize, Vec<Handle>>::new(), Vec::new());
        for (&place, (step, _)) in places.iter().zip(injections(&scenario)) {
            let (handle, link) = Handle::new(&faults[place]);
            handles.entry(step).or_default().push(handle);
            // The task of a fault that is not supported has ended at once, so nothing waits for it.
            // Nor does anything wait for one that the setup has injected.
            let fault = &faults[place];
            if !unsupported.contains_key(&fault.need()) && !fault.is_at_first_start() {
                links.push((place, step, link));
            }
        }
        let faults = Vec::from_iter(faults.into_iter().map(Mutex::new));
        let mut tasks = Vec::new();
        for (index, (place, step, link)) in (0..).zip(links) {
            let is_optional = scenario.walk || matches!(scenario.steps[step], Step::Lead { .. });
            let (fault, events, stop) = (&faults[place], events.clone(), stop.clone());
            let task =
                Task { fault, run: &run, index, seed, events, stop, start, step, is_optional };
            tasks.push(task.perform(link));
        }
        let rng = stream(seed, tasks.len() as u32);
        let sequencer = Sequencer::new(&scenario, &run, handles, events, load, rng);
        let ((), results) = join(sequencer.take_steps(stop), join_all(tasks)).await;
        results.into_iter().collect()
    }
}

/// Returns the nodes that can have a role: those that run the store itself.
fn replicas<'a>(nodes: impl IntoIterator<Item = &'a Node>, system: &dyn System) -> Vec<String> {
    nodes
        .into_iter()
        .filter(|node| system.is_replica(node))
        .map(|node| node.name.to_string())
        .collect()
}

/// Returns one message for each part of a scenario that this cluster and system cannot provide.
/// `faults` are those of its [`injections`].
pub(crate) fn errors(
    scenario: &Scenario,
    faults: &[Fault],
    nodes: &[Node],
    system: &dyn System,
) -> Vec<String> {
    let mut roles = Vec::from_iter(faults.iter().flat_map(|fault| fault.spec.roles()));
    let is_about_leader = |rule| matches!(rule, Victim::Leader | Victim::FormerLeader);
    let mut needs_leader = is_about_leader(scenario.victim);
    let mut needs_positions = false;
    for step in &scenario.steps {
        match step {
            Step::Wait { any, .. } => {
                needs_leader |= any.contains(&Condition::Failover);
                needs_positions |=
                    any.iter().any(|it| matches!(it, Condition::CaughtUp(_) | Condition::Compared));
                roles.extend(any.iter().filter_map(Condition::role));
            }
            Step::Load(Load::Burst(role)) | Step::Lead { role, .. } => roles.push(*role),
            Step::Victim(rule) => needs_leader |= is_about_leader(*rule),
            _ => {}
        }
    }
    let (mut errors, size) = (scenario.errors(), replicas(nodes, system).len());
    errors.extend(first_start::errors(faults, nodes, system));
    errors.extend(conflicts::errors(scenario, faults));
    for role in Role::ALL.into_iter().filter(|role| roles.contains(role)) {
        needs_leader |= matches!(role, Role::Leader | Role::Successor | Role::FormerLeader);
        if size < role.min_nodes() {
            let needed = role.min_nodes();
            errors.push(format!("the role `{role}` needs at least {needed} replicas, not {size}"));
        }
    }
    if needs_positions && !scenario.walk && system.state_probe().is_none() {
        errors.push(format!(
            "`caught-up` and `compared` need the positions of the replicas of {}; add [state] to its description",
            system.name()
        ));
    }
    if needs_leader && system.primaries().is_none() {
        errors.push(format!(
            "the scenario needs to know the leader of {}; add [primaries] to its description",
            system.name()
        ));
    }
    errors
}
