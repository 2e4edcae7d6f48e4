//! Taking the steps of a scenario in order.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::scenario::{Condition, Role, Roles, Scenario, Step, Victim};
use deposed_core::{ClusterView, EventSender, LoadControl, Primary, Stop, sample_positions};
use futures_util::future::{join_all, select_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, timeout};

use super::injection::{Handle, Stage};
use super::members;
use crate::schedule::groups::{names, targeted};
use crate::schedule::lane::Coordinator;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of a scenario while it runs.
pub(super) struct Director<'a> {
    scenario: &'a Scenario,
    run: &'a Coordinator,
    /// The injections, by the position of their step.
    injections: BTreeMap<usize, Handle>,
    events: EventSender,
    load: LoadControl,
    rng: ChaCha8Rng,
    roles: Roles,
    /// The leaders that a failover has to replace.
    incumbents: Vec<Primary>,
}

impl<'a> Director<'a> {
    pub(super) fn new(
        scenario: &'a Scenario,
        run: &'a Coordinator,
        injections: BTreeMap<usize, Handle>,
        events: EventSender,
        load: LoadControl,
        rng: ChaCha8Rng,
    ) -> Self {
        let (roles, incumbents) = Default::default();
        Self { scenario, run, injections, events, load, rng, roles, incumbents }
    }

    /// Takes all steps, or as many as it can, and then has the remaining faults healed.
    pub(super) async fn direct(mut self, mut stop: Stop) {
        let steps = &self.scenario.steps;
        self.incumbents = self.leaders().await;
        for (position, step) in steps.iter().enumerate() {
            tracing::info!(scenario = self.scenario.name, "step {}: {step}", position + 1);
            let outcome = tokio::select! {
                biased;
                () = stop.wait() => Err("the run ended first; raise --time".to_owned()),
                outcome = self.take(position) => outcome,
            };
            if let Err(reason) = outcome {
                let (number, count) = (position + 1, steps.len());
                self.load.give_up(format!(
                    "the scenario ended at step {number} of {count} ({step}): {reason}"
                ));
                break;
            }
        }
        for injection in self.injections.values().rev() {
            injection.end().await;
        }
        self.load.resume();
    }

    /// Takes one step. The error is the reason why the scenario cannot go on.
    async fn take(&mut self, position: usize) -> Result<(), String> {
        match &self.scenario.steps[position] {
            Step::Inject { .. } => self.inject(position).await?,
            Step::Heal { name } => self.named(name, position).end().await,
            Step::Wait { any, within } => self.wait(any, *within, position).await?,
            Step::PauseClients => self.load.pause().await,
            Step::ResumeClients => {
                // New writes would soon carry a position that has gone back past its old value.
                let cx = &self.run.cx;
                sample_positions(&*cx.system, &cx.cluster, &self.events).await;
                self.load.resume();
            }
        }
        let failure = |injection: &Handle| injection.progress.borrow().failure.clone();
        self.injections.values().find_map(failure).map_or(Ok(()), Err)
    }

    async fn inject(&mut self, position: usize) -> Result<(), String> {
        let Handle { roles, names_primaries, .. } = &self.injections[&position];
        let (roles, names_primaries) = (roles.clone(), *names_primaries);
        self.assign(&roles).await?;
        // Asking a cluster with faults for its leader can take seconds.
        let primaries = match roles.is_empty() || names_primaries {
            true => names(&self.leaders().await),
            false => Vec::new(),
        };
        let nodes = self.run.cx.node_names();
        let (available, roles) = (nodes.clone(), self.roles.clone());
        let view = ClusterView { nodes, available, primaries, roles, ..ClusterView::default() };
        let injection = &self.injections[&position];
        injection.orders.send_modify(|orders| orders.begin = Some(view));
        injection.reached(Stage::Pending).await;
        Ok(())
    }

    async fn wait(
        &mut self,
        any: &[Condition],
        within: Option<Duration>,
        position: usize,
    ) -> Result<(), String> {
        for condition in any {
            if let Condition::Ready(role) = condition {
                self.assign(&[*role]).await?;
            }
        }
        let conditions = any.iter().map(|condition| Box::pin(self.until(condition, position)));
        let first = timeout(within.unwrap_or(Duration::MAX), select_all(conditions));
        let mut failures: FuturesUnordered<_> =
            self.injections.values().map(Handle::failure).collect();
        let successor = tokio::select! {
            met = first => met.map(|(successor, ..)| successor).map_err(|_| {
                format!("that did not happen within {:?}", within.unwrap_or_default())
            })?,
            Some(reason) = failures.next() => return Err(reason),
        };
        drop(failures);
        if let Some(successor) = successor {
            self.incumbents = vec![successor];
        }
        Ok(())
    }

    /// Waits until a condition is met. For a failover, returns the new leader.
    async fn until(&self, condition: &Condition, position: usize) -> Option<Primary> {
        match condition {
            Condition::Time(time) => sleep(*time).await,
            Condition::Writes(count) => {
                self.events.activity().writes_through(None, &[], *count).await;
            }
            Condition::Failover => {
                let cx = &self.run.cx;
                let source = cx.system.primaries()?;
                return Some(source.await_successor(&cx.cluster, &self.incumbents).await);
            }
            Condition::Ready(role) => {
                let cx = &self.run.cx;
                let nodes = self.roles.nodes(*role).iter();
                let remotes = nodes.filter_map(|node| cx.cluster.remote(node));
                let waiting = Vec::from_iter(remotes.map(|remote| async move {
                    while cx.system.ready(&**remote).await.is_err() {
                        sleep(POLL_INTERVAL).await;
                    }
                }));
                join_all(waiting).await;
            }
            Condition::Fired(name) => self.named(name, position).reached(Stage::Active).await,
            Condition::Done(name) => self.named(name, position).reached(Stage::Removed).await,
        }
        None
    }

    /// Gives nodes to those of `roles` that have none.
    async fn assign(&mut self, roles: &[Role]) -> Result<(), String> {
        let (cx, victim) = (&self.run.cx, self.scenario.victim);
        for &role in roles {
            if !self.roles.nodes(role).is_empty() {
                continue;
            }
            let has_victim = !self.roles.nodes(Role::Victim).is_empty();
            let leaders = match role {
                Role::Others if has_victim => Vec::new(),
                _ => names(&self.leaders().await),
            };
            let nodes = members(cx.cluster.nodes(), &*cx.system);
            self.roles.assign(role, victim, &nodes, leaders.first(), &mut self.rng);
            if self.roles.nodes(role).is_empty() {
                let leader = if victim == Victim::Leader { "the victim" } else { "`leader`" };
                return Err(format!("no node leads, so none can be {leader}"));
            }
        }
        Ok(())
    }

    /// Returns the leaders of the group that clients use, highest epoch first. If the store has
    /// leaders but none at the moment, waits for as long as an election may take.
    async fn leaders(&self) -> Vec<Primary> {
        let deadline = Instant::now() + self.run.timing.failover_limit;
        loop {
            let leaders = self.run.primaries().await;
            let may_come = self.run.cx.system.primaries().is_some() && Instant::now() < deadline;
            if !leaders.is_empty() || !may_come {
                let in_use = self.events.activity().last_primary();
                return targeted(&leaders, in_use.as_deref(), 0).to_vec();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn named(&self, name: &str, position: usize) -> &Handle {
        let injection = self.scenario.injection(name, position);
        &self.injections[&injection.expect("the names in the scenario were validated")]
    }
}
