//! The lane that runs a [`Scenario`].
//!
//! Each `inject` step has a task of its own (`injection`), which collects evidence and waits for
//! restarts in the background. The `director` takes the steps in order and tells these tasks when
//! to begin and when to heal.

mod director;
mod injection;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use deposed_core::scenario::{Condition, Role, Scenario, Step, Victim};
use deposed_core::{EventSender, Lane, LoadControl, Node, Stop, System};
use futures_util::future::{join, join_all, try_join_all};

use self::director::Director;
use self::injection::Handle;
use super::lane::{Coordinator, Driver, Fault, stream};
use crate::Result;

/// The [`Lane`] of a scenario.
pub(crate) struct ScenarioLane {
    scenario: Scenario,
    /// One fault for each `inject` step, in order.
    faults: Vec<Fault>,
    run: Arc<Coordinator>,
    seed: u64,
    load: LoadControl,
}

impl ScenarioLane {
    pub(crate) fn new(
        scenario: Scenario,
        faults: Vec<Fault>,
        run: Arc<Coordinator>,
        seed: u64,
    ) -> Self {
        Self { scenario, faults, run, seed, load: LoadControl::default() }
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

    async fn baseline(&mut self) -> Result<()> {
        let cx = crate::memo::memoized(&self.run.cx);
        let measuring = Vec::from_iter(self.faults.iter_mut().map(|f| f.baseline(&cx)));
        try_join_all(measuring).await.map(drop)
    }

    async fn drive(self: Box<Self>, events: EventSender, stop: Stop) -> Result<()> {
        let Self { scenario, faults, run, seed, load } = *self;
        let steps = scenario.steps.iter().enumerate();
        let positions = steps.filter(|(_, step)| matches!(step, Step::Inject { .. }));
        let (mut handles, mut injections) = (BTreeMap::new(), Vec::new());
        for ((index, fault), (position, _)) in (0..).zip(faults).zip(positions) {
            let (handle, link) = Handle::new(&fault);
            let driver = Driver::new(fault, &run, index, seed, events.clone(), stop.clone());
            handles.insert(position, handle);
            injections.push(injection::perform(driver, link));
        }
        let rng = stream(seed, injections.len() as u32);
        let director = Director::new(&scenario, &run, handles, events, load, rng);
        let ((), results) = join(director.direct(stop), join_all(injections)).await;
        results.into_iter().collect()
    }
}

/// Returns the nodes that can have a role: those that run the store itself.
fn members<'a>(nodes: impl IntoIterator<Item = &'a Node>, system: &dyn System) -> Vec<String> {
    nodes
        .into_iter()
        .filter(|node| system.is_replica(node))
        .map(|node| node.name.to_string())
        .collect()
}

/// Returns one message for each part of a scenario that this cluster and system cannot provide.
/// `faults` are those of its `inject` steps.
pub(crate) fn errors(
    scenario: &Scenario,
    faults: &[Fault],
    nodes: &[Node],
    system: &dyn System,
) -> Vec<String> {
    let conditions = scenario.steps.iter().flat_map(|step| match step {
        Step::Wait { any, .. } => &any[..],
        _ => &[],
    });
    let mut roles = Vec::from_iter(faults.iter().flat_map(|fault| fault.roles.clone()));
    let mut needs_leader = scenario.victim == Victim::Leader;
    for condition in conditions {
        match condition {
            Condition::Ready(role) => roles.push(*role),
            Condition::Failover => needs_leader = true,
            _ => {}
        }
    }
    let (mut errors, size) = (scenario.errors(), members(nodes, system).len());
    for role in Role::ALL.into_iter().filter(|role| roles.contains(role)) {
        needs_leader |= role == Role::Leader;
        if size < role.min_nodes() {
            let needed = role.min_nodes();
            errors.push(format!("the role `{role}` needs at least {needed} replicas, not {size}"));
        }
    }
    if needs_leader && system.primaries().is_none() {
        errors.push(format!(
            "the scenario needs to know the leader of {}; add [primaries] to its description",
            system.name()
        ));
    }
    errors
}
