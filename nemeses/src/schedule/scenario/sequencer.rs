//! Taking the steps of a scenario in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use deposed_core::scenario::{Condition, Load, Role, Scenario, Step};
use deposed_core::{
    ClusterView, Command, EventSender, LoadControl, StateDetail, Stop, quote, sample_states,
};
use deposed_history::OpType;
use futures_util::future::{join_all, select_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use rand_chacha::ChaCha8Rng;
use tokio::time::{sleep, timeout};

use super::assignment::{POLL_INTERVAL, POSITION_TIMEOUT, RoleAssignment};
use super::injection::{Handle, Stage};
use super::progress::{Tolerance, until_caught_up, until_quiet, until_replicas_agree};
use crate::schedule::coordinator::Coordinator;
use crate::schedule::driver::TRIGGER_POLL_INTERVAL;

/// The function of the event that records a change of the load.
const LOAD_EVENT: &str = "client-load";
/// The writes that force a snapshot in a store that does not say how many do.
const DEFAULT_SNAPSHOT_AFTER: usize = 10_000;

/// The reason why a step was not completed.
enum Obstacle {
    /// The step could not be taken. A walk goes on with the next.
    Skipped(String),
    /// The cluster is in no state to go on.
    Fatal(String),
}

/// The state of a scenario while it runs.
pub(super) struct Sequencer<'a> {
    scenario: &'a Scenario,
    run: &'a Coordinator,
    /// The injections of each step that has any, by its position.
    injections: BTreeMap<usize, Vec<Handle>>,
    events: EventSender,
    load: LoadControl,
    assignment: RoleAssignment<'a>,
    /// The leader that a failover has to replace.
    incumbent: Option<String>,
    tolerance: Tolerance,
    /// Whether the last wait for `progress` ran out.
    is_stuck: bool,
    /// The fewest log lines that ended a wait for `quiet`, or `u64::MAX` before the first.
    least_lines: AtomicU64,
}

impl<'a> Sequencer<'a> {
    pub(super) fn new(
        scenario: &'a Scenario,
        run: &'a Coordinator,
        injections: BTreeMap<usize, Vec<Handle>>,
        events: EventSender,
        load: LoadControl,
        rng: ChaCha8Rng,
    ) -> Self {
        let assignment =
            RoleAssignment::new(run, events.clone(), rng, scenario.victim, scenario.walk);
        let (tolerance, least_lines) = (Tolerance::default(), u64::MAX.into());
        Self {
            scenario,
            run,
            injections,
            events,
            load,
            assignment,
            incumbent: None,
            tolerance,
            is_stuck: false,
            least_lines,
        }
    }

    /// Takes all steps, or as many as it can, and then has the remaining faults healed.
    pub(super) async fn take_steps(mut self, mut stop: Stop) {
        let Scenario { steps, walk, name, .. } = self.scenario;
        self.incumbent = self.assignment.await_leaders(&[]).await.into_iter().next();
        if self.scenario.sync_first {
            self.sync_data().await;
        }
        for (position, step) in steps.iter().enumerate() {
            let (number, count) = (position + 1, steps.len());
            tracing::info!(scenario = name, "step {number}: {step}");
            self.load.report(|progress| progress.steps_taken = number);
            let outcome = tokio::select! {
                biased;
                () = stop.wait() => match walk {
                    true => break,
                    false => Err(Obstacle::Fatal("the run ended first; raise --time".into())),
                },
                outcome = self.take(position) => outcome,
            };
            match outcome {
                Ok(()) => {}
                Err(Obstacle::Skipped(reason)) if *walk => {
                    tracing::info!("skipped: {reason}");
                    self.load.report(|progress| progress.steps_skipped.push(position));
                }
                Err(Obstacle::Skipped(reason) | Obstacle::Fatal(reason)) => {
                    let reason = format!(
                        "the scenario ended at step {number} of {count} ({step}): {reason}"
                    );
                    self.load.report(|progress| progress.unfinished = Some(reason));
                    break;
                }
            }
        }
        // An operation ends by itself, but perhaps only once the faults around it have been healed.
        let (operations, faults): (Vec<_>, Vec<_>) = self.handles().partition(|it| it.is_operation);
        for injection in faults.into_iter().rev().chain(operations) {
            injection.end().await;
        }
        if self.load.order().load != Load::Normal {
            let _ = self.set_load(Load::Normal).await;
        }
    }

    async fn sync_data(&self) {
        for remote in self.assignment.free_remotes(&[]) {
            let services = self.run.cx.system.services(remote.node());
            for data in services.into_iter().filter_map(|service| service.data) {
                let sync = Command::new(format!("sync -f {}", quote(&data))).idempotent();
                if let Err(error) = remote.run(sync).await {
                    tracing::warn!(%error, data, "cannot sync");
                }
            }
        }
    }

    async fn take(&mut self, position: usize) -> Result<(), Obstacle> {
        let step = &self.scenario.steps[position];
        // What a walk has planned for a damaged node is pointless once that has exited.
        if self.scenario.walk
            && matches!(step, Step::Inject { .. } | Step::Wait { .. } | Step::Lead { .. })
            && let Some(node) = self.exited_on_damage().await
        {
            return Err(Obstacle::Skipped(format!("{node} has given up on its damaged data")));
        }
        let taken = match step {
            Step::Inject { .. } => self.inject(position, 0).await,
            Step::Heal { name } => {
                let injection = self.scenario.injection(name, position);
                self.heal(injection.expect("the scenario was validated"), 0).await;
                Ok(())
            }
            Step::Wait { any, within } if any.contains(&Condition::Progress) => {
                self.await_progress(any, *within, position).await
            }
            Step::Wait { any, within } if self.scenario.walk && *any == [Condition::Snapshot] => {
                self.await_snapshot(*within, position).await
            }
            Step::Wait { any, within } => self.wait(any, *within, position).await,
            Step::Load(load) => self.set_load(*load).await,
            Step::Victim(rule) => {
                let chosen = self.assignment.reassign(*rule, &self.holding()).await;
                self.incumbent = self.assignment.last_leader().cloned();
                chosen.map_err(Obstacle::Skipped)
            }
            Step::Lead { role, within } => self.lead(*role, *within, position).await,
        };
        let failure = self.handles().find_map(|it| it.progress.borrow().failure.clone());
        failure.map_or(taken, |reason| Err(Obstacle::Fatal(reason)))
    }

    /// Begins one of the injections of a step.
    async fn inject(&mut self, position: usize, index: usize) -> Result<(), Obstacle> {
        let Handle { roles, names_primaries, .. } = &self.injections[&position][index];
        let (roles, names_primaries, holding) = (roles.clone(), *names_primaries, self.holding());
        // The setup has taken this step.
        if roles.contains(&Role::FirstStart) {
            return Ok(());
        }
        for &role in &roles {
            self.assignment.assign(role, &holding).await.map_err(Obstacle::Skipped)?;
        }
        let primaries = match roles.is_empty() && !self.scenario.walk || names_primaries {
            true => self.assignment.await_leaders(&holding).await,
            false => Vec::new(),
        };
        let injection = &self.injections[&position][index];
        if self.handles().any(|other| other.blocks(injection)) {
            return Err(Obstacle::Skipped("it conflicts with an active fault".into()));
        }
        let (nodes, removed) = (self.run.cx.node_names(), self.run.removed.nodes());
        let (available, roles) =
            (injection.available(&nodes, &removed), self.assignment.roles.clone());
        let view =
            ClusterView { nodes, available, removed, primaries, roles, ..ClusterView::default() };
        injection.orders.send_modify(|orders| orders.begin = Some(view));
        injection.reached(Stage::Pending).await;
        Ok(())
    }

    async fn heal(&mut self, position: usize, index: usize) {
        let injection = &self.injections[&position][index];
        let held = injection.holding();
        for pause in Vec::from_iter(self.handles().filter(|it| it.holds_up(injection))) {
            pause.end().await;
        }
        injection.end().await;
        if !held.is_empty() {
            self.assignment.returned = held;
        }
    }

    /// Removes one leader after another, until the node of `role` leads or the step's injections
    /// are used up.
    async fn lead(
        &mut self,
        role: Role,
        within: Option<Duration>,
        position: usize,
    ) -> Result<(), Obstacle> {
        self.assignment.assign(role, &self.holding()).await.map_err(Obstacle::Skipped)?;
        let wanted = self.assignment.roles.nodes(role).to_vec();
        let within = within.unwrap_or(self.run.timing.failover_limit);
        for round in 0..self.injections[&position].len() {
            self.incumbent =
                self.assignment.await_leaders(&self.holding()).await.into_iter().next();
            if self.incumbent.as_ref().is_none_or(|leader| wanted.contains(leader)) {
                break;
            }
            self.inject(position, round).await?;
            let elected = self.wait(&[Condition::Failover], Some(within), position).await;
            self.injections[&position][round].end().await;
            match elected {
                Err(Obstacle::Skipped(_)) => break,
                other => other?,
            }
        }
        tracing::info!(leader = self.incumbent, ?wanted, "stopped trying to move the leadership");
        Ok(())
    }

    async fn set_load(&mut self, load: Load) -> Result<(), Obstacle> {
        let holding = self.holding();
        let free = self.assignment.free_remotes(&holding);
        let nodes = match load {
            Load::Burst(role) => {
                self.assignment.assign(role, &holding).await.map_err(Obstacle::Skipped)?;
                Some(self.assignment.roles.nodes(role).to_vec())
            }
            Load::Writes(_) => Some(free.iter().map(|it| it.node().name.to_string()).collect()),
            _ => None,
        };
        // New writes would soon carry a position that has gone back past its old value.
        if matches!(self.load.order().load, Load::Idle | Load::Reads | Load::Writes(_))
            && let Some(probe) = self.run.cx.system.state_probe()
        {
            let sampling = sample_states(probe, free, StateDetail::Position, &self.events);
            let patience = if self.scenario.walk { POSITION_TIMEOUT } else { Duration::MAX };
            let _ = timeout(patience, sampling).await;
        }
        self.load.set(load, nodes);
        // The event also wakes the interpreter, which ends the run itself if it cannot record.
        let _ = self.events.record_nemesis(LOAD_EVENT, OpType::Info, load.to_string().into()).await;
        Ok(())
    }

    async fn wait(
        &mut self,
        any: &[Condition],
        within: Option<Duration>,
        position: usize,
    ) -> Result<(), Obstacle> {
        // A leader that stays in service, as it does if its fault was skipped, rarely loses its role.
        let is_away = |leader| self.holding().contains(leader);
        if self.scenario.walk && any == [Condition::Failover] && !self.incumbent.iter().all(is_away)
        {
            return Err(Obstacle::Skipped("no fault keeps the leader out of service".into()));
        }
        for condition in any {
            if let Some(role) = condition.role() {
                self.assignment.assign(role, &self.holding()).await.map_err(Obstacle::Skipped)?;
            }
        }
        let conditions = any.iter().map(|condition| Box::pin(self.until(condition, position)));
        let first = timeout(within.unwrap_or(Duration::MAX), select_all(conditions));
        let begun = self.handles().filter(|injection| injection.has_begun());
        let mut failures: FuturesUnordered<_> = begun.map(Handle::failure).collect();
        let successor = tokio::select! {
            met = first => met.map_err(|_| {
                Obstacle::Skipped(format!("that did not happen within {:?}", within.unwrap_or_default()))
            })?.0?,
            Some(reason) = failures.next() => return Err(Obstacle::Fatal(reason)),
        };
        drop(failures);
        if let Some(successor) = successor {
            self.assignment.note_leader(&successor);
            self.incumbent = Some(successor);
        }
        Ok(())
    }

    /// Waits for the writes that force a snapshot, but gives up early if they come too slowly.
    async fn await_snapshot(
        &mut self,
        within: Option<Duration>,
        position: usize,
    ) -> Result<(), Obstacle> {
        let (count, quarter) = (self.snapshot_after(), self.snapshot_after().div_ceil(4));
        self.wait(&[Condition::Writes(quarter)], within.map(|time| time / 4), position).await?;
        self.wait(&[Condition::Writes(count - quarter)], within, position).await
    }

    fn snapshot_after(&self) -> usize {
        self.run.cx.system.info().snapshot_after.unwrap_or(DEFAULT_SNAPSHOT_AFTER)
    }

    /// Waits for conditions that include `progress`, unless no write can be expected.
    async fn await_progress(
        &mut self,
        any: &[Condition],
        within: Option<Duration>,
        position: usize,
    ) -> Result<(), Obstacle> {
        let is_offered =
            matches!(self.load.order().load, Load::Normal | Load::Full | Load::Writes(_));
        let leader = self.incumbent.as_ref();
        let absent = self.absent_minority().filter(|it| self.tolerance.expects_service(it, leader));
        let Some(absent) = absent.filter(|_| is_offered) else { return Ok(()) };
        // A later fault could get a stuck store going again, and so hide that it does not recover.
        if self.scenario.walk && absent.is_empty() {
            self.is_stuck = false;
            return match self.wait(any, within.map(|time| time * 2), position).await {
                Err(Obstacle::Skipped(_)) => {
                    Err(Obstacle::Fatal("the store stopped serving without a fault".into()))
                }
                other => other,
            };
        }
        // A store that is still stuck shows nothing new. A later fault may get it going again.
        let within = within.map(|time| if self.is_stuck { time / 10 } else { time });
        let outcome = self.wait(any, within, position).await;
        if outcome.is_ok() || !self.is_stuck {
            self.tolerance.observe(absent, outcome.is_ok());
        }
        self.is_stuck = outcome.is_err();
        outcome
    }

    /// Returns the nodes that are out of the cluster, if the others are a majority on which no
    /// fault has any effect.
    fn absent_minority(&self) -> Option<BTreeSet<String>> {
        let mut absent = BTreeSet::new();
        for injection in self.handles() {
            let progress = injection.progress.borrow();
            match progress.stage {
                Stage::Due | Stage::Removed => {}
                Stage::Active if !progress.absent.is_empty() => {
                    absent.extend(progress.absent.iter().cloned());
                }
                Stage::Pending | Stage::Active => return None,
            }
        }
        (2 * absent.len() < self.run.cx.node_names().len()).then_some(absent)
    }

    /// Waits until a condition is met. For a failover, returns the new leader.
    async fn until(
        &self,
        condition: &Condition,
        position: usize,
    ) -> Result<Option<String>, Obstacle> {
        let writes = |count| self.events.activity().writes_through(None, &[], count);
        match condition {
            Condition::Time(time) => sleep(*time).await,
            Condition::Writes(count) => writes(*count).await,
            Condition::Snapshot => writes(self.snapshot_after()).await,
            Condition::Drained => self.load.drained().await,
            Condition::Failover => loop {
                let mut leaders = self.assignment.leaders(&self.holding()).await.into_iter();
                match leaders.next().filter(|leader| self.incumbent.as_ref() != Some(leader)) {
                    None => sleep(POLL_INTERVAL).await,
                    successor => return Ok(successor),
                }
            },
            Condition::Ready(role) => {
                let nodes = self.assignment.roles.nodes(*role).iter();
                let waiting = Vec::from_iter(nodes.map(|node| self.until_ready(node)));
                join_all(waiting).await.into_iter().collect::<Result<(), _>>()?;
            }
            Condition::Progress => {
                writes(1).await;
                if matches!(self.load.order().load, Load::Normal | Load::Full) {
                    self.events.activity().until_reads_are_served().await;
                }
            }
            Condition::CaughtUp(role) => {
                let (remotes, nodes) = (
                    self.assignment.free_remotes(&self.holding()),
                    self.assignment.roles.nodes(*role),
                );
                until_caught_up(&self.run.cx, &self.events, remotes, nodes, !self.scenario.walk)
                    .await;
            }
            Condition::Compared => {
                let remotes = self.assignment.free_remotes(&self.holding());
                until_replicas_agree(&self.run.cx, &self.events, remotes).await;
            }
            Condition::Quiet => {
                let least = Some(self.least_lines.load(Ordering::Relaxed));
                let remotes = self.assignment.free_remotes(&self.holding());
                let quiet = until_quiet(&self.run.cx, remotes, least.filter(|&it| it < u64::MAX));
                self.least_lines.fetch_min(quiet.await, Ordering::Relaxed);
            }
            Condition::Fired(name) => self.named(name, position).reached(Stage::Active).await,
            Condition::Done(name) => self.named(name, position).reached(Stage::Removed).await,
        }
        Ok(None)
    }

    async fn until_ready(&self, node: &str) -> Result<(), Obstacle> {
        let Coordinator { cx, locks, .. } = self.run;
        let Some(remote) = cx.cluster.remote(node) else { return Ok(()) };
        loop {
            // A restart polls the node itself.
            while locks.is_restarting(node) {
                sleep(TRIGGER_POLL_INTERVAL).await;
            }
            let was_undisturbed = locks.is_empty();
            match cx.system.ready(&**remote).await {
                Ok(()) if self.run.removed.nodes().iter().all(|out| out != node) => return Ok(()),
                // A store is right to refuse damaged data.
                Err(deposed_core::SystemError::NotReady { .. })
                    if self.damaged().iter().any(|it| it == node) =>
                {
                    return Ok(());
                }
                // No fault will restart it, and further moves would only bury the cause.
                Err(deposed_core::SystemError::NotReady { .. })
                    if was_undisturbed && self.scenario.walk =>
                {
                    return Err(Obstacle::Fatal(format!("{node} is down without a fault")));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the nodes that active faults have taken out of service.
    fn holding(&self) -> Vec<String> {
        self.handles().flat_map(Handle::holding).chain(self.run.removed.nodes()).collect()
    }

    /// Returns the nodes that should be running on damaged data.
    fn damaged(&self) -> Vec<String> {
        let holding = self.holding();
        self.handles().flat_map(Handle::damaged).filter(|node| !holding.contains(node)).collect()
    }

    /// Returns one of those on which a service has exited.
    async fn exited_on_damage(&self) -> Option<String> {
        let cx = &self.run.cx;
        for node in self.damaged() {
            let remote = &**cx.cluster.remote(&node)?;
            for service in cx.system.services(remote.node()) {
                if service.processes(remote).await.is_ok_and(|set| set.is_empty()) {
                    return Some(node);
                }
            }
        }
        None
    }

    fn handles(&self) -> impl Iterator<Item = &Handle> {
        self.injections.values().flatten()
    }

    fn named(&self, name: &str, position: usize) -> &Handle {
        let injection = self.scenario.injection(name, position);
        &self.injections[&injection.expect("the scenario was validated")][0]
    }
}
