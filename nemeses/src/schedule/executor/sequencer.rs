//! Taking the steps of an experiment in order, and recording what came of each.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use deposed_agent::files::{ChangeFile, FileChange};
use deposed_core::scenario::{
    Condition, Experiment, ExperimentEvent, ExperimentPart, Load, Place, Role, Scenario, Step,
    StepRecord, StepResult,
};
use deposed_core::{
    ClusterView, EventSender, LoadControl, RemoteError, StateDetail, Stop, TargetBias,
    sample_states,
};
use deposed_history::OpType;
use futures_util::future::{join_all, select_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::assignment::{POLL_INTERVAL, POSITION_TIMEOUT, RoleAssignment};
use super::injection::{Handle, Stage};
use super::progress::{Comparison, Tolerance, compare_digests, until_caught_up, until_quiet};
use super::reaction::Reactions;
use super::turn::{self, Snapshot};
use crate::schedule::coordinator::Coordinator;
use crate::schedule::driver::TRIGGER_POLL_INTERVAL;

/// The function of the event that records a change of the load.
const LOAD_EVENT: &str = "client-load";
/// The writes that force a snapshot in a store that does not say how many do.
const DEFAULT_SNAPSHOT_AFTER: usize = 10_000;

/// The writes that show a node to have had its turn.
const WRITES_IN_TURN: usize = 10;

/// The reason why a step was not completed.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Interruption {
    /// The step could not be taken. The experiment goes on if it is optional.
    #[error("{0}")]
    Skipped(String),
    /// The step waited in vain. The experiment goes on if it is optional.
    #[error("that did not happen within {0:?}")]
    TimedOut(Duration),
    /// The cluster is in no state for further steps, which would only bury the cause.
    #[error("{0}")]
    Broken(String),
    #[error("the store stayed out of service after a checkpoint")]
    BeyondRepair,
    #[error("the run ended first; raise --time")]
    Stopped,
}

/// The steps of a run so far.
pub(super) struct Sequencer<'a> {
    scenario: &'a Scenario,
    run: &'a Coordinator,
    events: EventSender,
    load: &'a LoadControl,
    start: Instant,
    /// The position of the present experiment, and its steps.
    index: usize,
    steps: Vec<(ExperimentPart, &'a Step)>,
    /// The step at which it was given up, and why.
    interruption: Option<(usize, Interruption)>,
    /// The injections of each step that has any, by its position.
    injections: BTreeMap<usize, Vec<Handle>>,
    /// The results of the steps that did not get to begin their injection.
    uninjected: BTreeMap<usize, StepResult>,
    /// The faults that were active before each step so far.
    snapshots: Vec<Snapshot>,
    assignment: RoleAssignment<'a>,
    reactions: Reactions<'a>,
    /// The leader that a failover has to replace.
    incumbent: Option<String>,
    tolerance: Tolerance,
    /// Whether the last wait for `progress` ran out.
    is_stuck: bool,
    /// Whether a step of a series was not proven. An operator would not take the next node down either.
    has_series_failed: bool,
    /// The fewest log lines that ended a wait for `quiet`, or `u64::MAX` before the first.
    least_lines: AtomicU64,
}

impl<'a> Sequencer<'a> {
    pub(super) fn new(
        scenario: &'a Scenario,
        run: &'a Coordinator,
        events: EventSender,
        load: &'a LoadControl,
        rng: ChaCha8Rng,
    ) -> Self {
        let start = Instant::now();
        Self {
            scenario,
            run,
            assignment: RoleAssignment::new(run, events.clone(), rng, scenario.victim),
            reactions: Reactions::new(run, events.activity().clone(), start),
            events,
            load,
            start,
            index: 0,
            steps: Vec::new(),
            interruption: None,
            injections: BTreeMap::new(),
            uninjected: BTreeMap::new(),
            snapshots: Vec::new(),
            incumbent: None,
            tolerance: Tolerance::default(),
            is_stuck: false,
            has_series_failed: false,
            least_lines: u64::MAX.into(),
        }
    }

    /// Prepares the first experiment. Fails if the data could not be synced as the scenario demands.
    pub(super) async fn begin(&mut self) -> Result<(), RemoteError> {
        if let Some(Step::Workloads(names)) = self.scenario.steps().next() {
            self.load.focus_on(names);
        }
        self.incumbent = self.assignment.await_leaders(&[]).await.into_iter().next();
        if self.scenario.sync_first {
            self.sync_data().await?;
        }
        Ok(())
    }

    /// Turns to an experiment. `turns_so_far` counts it, if the run is prolonged for it.
    pub(super) fn begin_experiment(
        &mut self,
        index: usize,
        experiment: &'a Experiment,
        turns_so_far: Option<u64>,
    ) {
        self.index = index;
        self.steps = experiment.steps_in_parts().collect();
        self.snapshots.clear();
        self.assignment.group = index;
        self.reactions.turns_so_far = turns_so_far;
    }

    /// Skips the ending, because the checkpoint before it has failed.
    pub(super) fn give_up(&mut self) {
        if self.snapshots.len() < self.steps.len() {
            self.interruption.get_or_insert((self.snapshots.len(), Interruption::BeyondRepair));
        }
    }

    /// Returns the step at which the experiment was given up, if it was, and the reason.
    pub(super) const fn take_interruption(&mut self) -> Option<(usize, Interruption)> {
        self.interruption.take()
    }

    /// Takes some steps, or as many as it can, and then has the remaining faults healed.
    pub(super) async fn take_steps(
        &mut self,
        positions: Range<usize>,
        injections: BTreeMap<usize, Vec<Handle>>,
        mut stop: Stop,
    ) {
        self.injections = injections;
        self.assignment.is_disturbed = false;
        self.is_stuck = false;
        for position in positions {
            self.snapshots.push(self.snapshot());
            let result = match &self.interruption {
                Some((at, why)) => {
                    StepResult::Skipped { why: format!("step {} failed: {why}", at + 1) }
                }
                None => self.attempt(position, &mut stop).await,
            };
            // Whether an injection has had its effect is known only after its healing.
            if self.steps[position].1.fault().is_some() {
                self.uninjected.insert(position, result);
            } else {
                self.record(position, result).await;
            }
        }
        // An operation ends by itself, but perhaps only once the faults around it have been healed.
        let (operations, faults): (Vec<_>, Vec<_>) =
            self.handles().partition(|handle| handle.is_operation);
        for injection in faults.into_iter().rev().chain(operations) {
            injection.end().await;
        }
    }

    /// Records the results of the steps that inject, once their tasks have ended. Returns all injections.
    pub(super) async fn record_injections(&mut self) -> Vec<Handle> {
        for (position, otherwise) in std::mem::take(&mut self.uninjected) {
            let injection = &self.injections[&position][0];
            let result = injection.result().unwrap_or(otherwise);
            self.has_series_failed |=
                injection.is_in_series && injection.may_have_struck() && result != StepResult::Done;
            self.record(position, result).await;
        }
        std::mem::take(&mut self.injections).into_values().flatten().collect()
    }

    pub(super) async fn reset_load(&mut self) {
        let _ = self.set_load(Load::Normal).await;
    }

    /// Takes one step, and gives the experiment up if it cannot go on after that.
    async fn attempt(&mut self, position: usize, stop: &mut Stop) -> StepResult {
        let step = self.steps[position].1;
        tracing::info!(experiment = self.index + 1, "step {}: {step}", position + 1);
        let outcome = tokio::select! {
            biased;
            () = stop.wait() => Err(Interruption::Stopped),
            outcome = self.take(position) => outcome,
        };
        let Err(why) = outcome else { return StepResult::Done };
        tracing::info!("not done: {why}");
        let result = match why {
            Interruption::TimedOut(_) => StepResult::TimedOut,
            _ => StepResult::Skipped { why: why.to_string() },
        };
        if step.is_required()
            || !matches!(why, Interruption::Skipped(_) | Interruption::TimedOut(_))
        {
            self.interruption = Some((position, why));
        }
        result
    }

    async fn record(&self, position: usize, result: StepResult) {
        let (part, step) = self.steps[position];
        let turn_after = match step.conditions() {
            [Condition::Turn(name)] => Some(self.position_of(name, position)),
            _ => None,
        };
        let record = StepRecord {
            place: Place { experiment: self.index, part, position },
            step: step.to_string(),
            is_required: step.is_required(),
            result,
            turn_after,
        };
        // The interpreter ends the run itself if it cannot record.
        let _ = self.events.record(ExperimentEvent::Step(record).to_op()).await;
    }

    fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for (&position, injections) in &self.injections {
            for progress in injections.iter().map(|injection| injection.progress.borrow()) {
                if matches!(progress.stage, Stage::Pending | Stage::Active) {
                    snapshot.unhealed.push(position);
                }
                if progress.stage == Stage::Active {
                    snapshot.absent.extend_from_slice(&progress.absent);
                }
            }
        }
        snapshot
    }

    async fn sync_data(&self) -> Result<(), RemoteError> {
        for remote in self.assignment.free_remotes(&[]) {
            let services = self.run.cx.system.services(remote.node());
            for data in services.into_iter().filter_map(|service| service.data) {
                let sync = ChangeFile { path: data.into(), change: FileChange::SyncFileSystem };
                remote.ask(sync).await?;
            }
        }
        Ok(())
    }

    async fn take(&mut self, position: usize) -> Result<(), Interruption> {
        let step = self.steps[position].1;
        // What was planned for a damaged node is pointless once that has exited.
        if !step.is_required()
            && let Some(node) = self.run.node_with_exit(&self.damaged()).await
        {
            return Err(Interruption::Skipped(format!("{node} has given up on its damaged data")));
        }
        let taken = match step {
            Step::Inject { prefer, .. } => self.inject(position, 0, *prefer).await,
            Step::Heal { name } => {
                self.heal(self.position_of(name, position)).await;
                Ok(())
            }
            Step::Workloads(names) => {
                self.load.focus_on(names);
                Ok(())
            }
            Step::Wait { any, within, .. } if any.contains(&Condition::Progress) => {
                self.await_progress(any, *within, position).await
            }
            Step::Wait { any, within, is_optional: true } if *any == [Condition::Snapshot] => {
                self.await_snapshot(*within, position).await
            }
            Step::Wait { any, within, .. } => self.wait(any, *within, position).await,
            Step::Load(load) => self.set_load(*load).await,
            Step::Victim(rule) => {
                let chosen = self.assignment.reassign(*rule, &self.holding()).await;
                self.incumbent = self.assignment.last_leader().cloned();
                chosen.map_err(Interruption::Skipped)
            }
            Step::Lead { role, within } => self.lead(*role, *within, position).await,
        };
        let failure = self.handles().find_map(|handle| handle.progress.borrow().failure.clone());
        failure.map_or(taken, |reason| Err(Interruption::Broken(reason)))
    }

    /// Begins one of the injections of a step.
    async fn inject(
        &mut self,
        position: usize,
        index: usize,
        bias: TargetBias,
    ) -> Result<(), Interruption> {
        let holding = self.holding();
        let injection = &self.injections[&position][index];
        match injection.result() {
            // The setup has taken this step.
            Some(StepResult::Done) => return Ok(()),
            Some(StepResult::Skipped { why }) => return Err(Interruption::Skipped(why)),
            _ if injection.is_in_series && self.has_series_failed => {
                return Err(Interruption::Skipped("the step before it was not proven".into()));
            }
            _ => {}
        }
        let needs_leader = injection.needs_leader;
        for role in injection.roles.clone() {
            self.assignment.assign(role, &holding).await.map_err(Interruption::Skipped)?;
        }
        let mut primaries = Vec::new();
        if needs_leader {
            // A fault that overlaps others has its time, and may strike in the middle of an election.
            primaries = match holding.is_empty() || self.steps[position].1.is_required() {
                true => self.assignment.await_leaders(&holding).await,
                false => self.assignment.observe_leaders(&holding).await,
            };
            let own = self.injections.get_mut(&position).expect("the step injects");
            own[index].primaries.clone_from(&self.assignment.primaries);
        }
        let injection = &self.injections[&position][index];
        let nodes = self.run.cx.node_names();
        let removed = self.run.shared.removed.nodes();
        let mut available = injection.available(self.run, &nodes, &removed);
        // With the leader first, the same random numbers select the same roles in a replay.
        available.sort_by_key(|node| !primaries.contains(node));
        let roles = self.assignment.roles.clone();
        let view = ClusterView { nodes, available, removed, primaries, bias, roles };
        self.load.disturb().await;
        self.assignment.is_disturbed = true;
        injection.orders.send_modify(|orders| orders.begin = Some(view));
        injection.reached(Stage::Pending).await;
        Ok(())
    }

    async fn heal(&mut self, position: usize) {
        let injection = &self.injections[&position][0];
        let held = injection.holding();
        for pause in Vec::from_iter(self.handles().filter(|handle| handle.holds_up(injection))) {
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
    ) -> Result<(), Interruption> {
        self.assignment.assign(role, &self.holding()).await.map_err(Interruption::Skipped)?;
        let wanted = self.assignment.roles.nodes(role).to_vec();
        let within = within.unwrap_or(self.run.timing.failover_limit);
        for round in 0..self.injections[&position].len() {
            self.incumbent =
                self.assignment.await_leaders(&self.holding()).await.into_iter().next();
            if self.incumbent.as_ref().is_none_or(|leader| wanted.contains(leader)) {
                break;
            }
            self.inject(position, round, TargetBias::Leader).await?;
            let elected = self.wait(&[Condition::Failover], Some(within), position).await;
            self.injections[&position][round].end().await;
            match elected {
                Err(Interruption::Skipped(_) | Interruption::TimedOut(_)) => break,
                other => other?,
            }
        }
        tracing::info!(leader = self.incumbent, ?wanted, "stopped trying to move the leadership");
        Ok(())
    }

    async fn set_load(&mut self, load: Load) -> Result<(), Interruption> {
        let holding = self.holding();
        let free = self.assignment.free_remotes(&holding);
        let nodes = match load {
            Load::Burst(role) => {
                self.assignment.assign(role, &holding).await.map_err(Interruption::Skipped)?;
                Some(self.assignment.roles.nodes(role).to_vec())
            }
            Load::Writes(_) => {
                Some(free.iter().map(|remote| remote.node().name.to_string()).collect())
            }
            _ => None,
        };
        // New writes would soon carry a position that has gone back past its old value.
        if matches!(self.load.order().load, Load::Idle | Load::Reads | Load::Writes(_))
            && let Some(source) = self.run.cx.system.state_source()
        {
            let sampling = sample_states(source, free, StateDetail::Position, &self.events);
            let _ = timeout(POSITION_TIMEOUT, sampling).await;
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
    ) -> Result<(), Interruption> {
        // A leader that stays in service, as it does if its fault was skipped, rarely loses its role.
        let is_away = |leader| self.holding().contains(leader);
        let is_optional = !self.steps[position].1.is_required();
        if is_optional && any == [Condition::Failover] && !self.incumbent.iter().all(is_away) {
            return Err(Interruption::Skipped("no fault keeps the leader out of service".into()));
        }
        for condition in any {
            if let Some(role) = condition.role() {
                self.assignment
                    .assign(role, &self.holding())
                    .await
                    .map_err(Interruption::Skipped)?;
            }
        }
        let conditions = any.iter().map(|condition| Box::pin(self.until(condition, position)));
        let first = timeout(within.unwrap_or(Duration::MAX), select_all(conditions));
        let begun = self.handles().filter(|injection| injection.has_begun());
        let mut failures: FuturesUnordered<_> = begun.map(Handle::failure).collect();
        let successor = tokio::select! {
            met = first => met.map_err(|_| Interruption::TimedOut(within.unwrap_or_default()))?.0?,
            Some(reason) = failures.next() => return Err(Interruption::Broken(reason)),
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
    ) -> Result<(), Interruption> {
        let count = self.snapshot_after();
        let quarter = self.snapshot_after().div_ceil(4);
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
    ) -> Result<(), Interruption> {
        let is_offered =
            matches!(self.load.order().load, Load::Normal | Load::Full | Load::Writes(_));
        let leader = self.incumbent.as_ref();
        let absent =
            self.absent_minority().filter(|nodes| self.tolerance.expects_service(nodes, leader));
        let Some(absent) = absent.filter(|_| is_offered) else { return Ok(()) };
        // A later fault could get a stuck store going again, and so hide that it does not recover.
        if absent.is_empty() && !self.steps[position].1.is_required() {
            self.is_stuck = false;
            return match self.wait(any, within, position).await {
                Err(Interruption::TimedOut(_)) => {
                    Err(Interruption::Broken("the store stopped serving without a fault".into()))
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
        // A replica that needs its peers for its data is of no help before it has rejoined.
        if !absent.is_empty() && !self.run.shared.guarantees.tolerates_crashes.is_all() {
            let nodes = self.run.cx.node_names().into_iter();
            absent.extend(nodes.filter(|node| self.run.locks.is_restarting(node)));
        }
        (2 * absent.len() < self.run.cx.node_names().len()).then_some(absent)
    }

    /// Waits until a condition is met. For a failover, returns the new leader.
    async fn until(
        &self,
        condition: &Condition,
        position: usize,
    ) -> Result<Option<String>, Interruption> {
        let writes = |count| self.events.activity().writes_through(None, &[], count);
        match condition {
            Condition::Time(time) => sleep(*time).await,
            Condition::At(time) => sleep_until(self.start + *time).await,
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
                let remotes = self.assignment.free_remotes(&self.holding());
                let nodes = self.assignment.roles.nodes(*role);
                let awaits_answers = self.steps[position].1.is_required();
                until_caught_up(&self.run.cx, &self.events, remotes, nodes, awaits_answers).await;
            }
            Condition::Compared => {
                let remotes = self.assignment.free_remotes(&self.holding());
                if compare_digests(&self.run.cx, &self.events, remotes).await
                    == Comparison::Different
                {
                    return Err(Interruption::Skipped("the replicas differ".into()));
                }
            }
            Condition::Quiet => {
                let least = Some(self.least_lines.load(Ordering::Relaxed));
                let remotes = self.assignment.free_remotes(&self.holding());
                let quiet = until_quiet(
                    &self.run.cx,
                    remotes,
                    least.filter(|&position| position < u64::MAX),
                );
                self.least_lines.fetch_min(quiet.await, Ordering::Relaxed);
            }
            Condition::Fired(name) => self.named(name, position).reached(Stage::Active).await,
            Condition::Done(name) => self.named(name, position).reached(Stage::Removed).await,
            Condition::Noticed(name) => {
                self.reactions.until_noticed(self.named(name, position)).await
            }
            Condition::Turn(name) => {
                let injected = self.position_of(name, position);
                let hit = self.named(name, position).progress.borrow().nodes.clone();
                let members = self.assignment.members();
                turn::check(&self.snapshots[injected..], injected, &hit, &members)
                    .map_err(Interruption::Skipped)?;
                // A store that refuses to serve in this situation has passed the test.
                let _ = timeout(self.run.timing.failover_limit, writes(WRITES_IN_TURN)).await;
            }
        }
        Ok(None)
    }

    async fn until_ready(&self, node: &str) -> Result<(), Interruption> {
        let Coordinator { cx, locks, .. } = self.run;
        let Some(remote) = cx.cluster.remote(node) else { return Ok(()) };
        loop {
            // A restart polls the node itself.
            while locks.is_restarting(node) {
                sleep(TRIGGER_POLL_INTERVAL).await;
            }
            let was_undisturbed = locks.is_empty();
            match cx.system.ready(&**remote).await {
                Ok(()) if self.run.shared.removed.nodes().iter().all(|out| out != node) => {
                    return Ok(());
                }
                // A store is right to refuse damaged data.
                Err(deposed_core::SystemError::NotReady { .. })
                    if self.damaged().iter().any(|damaged| damaged == node) =>
                {
                    return Ok(());
                }
                // No fault will restart it, and further moves would only bury the cause.
                Err(deposed_core::SystemError::NotReady { .. }) if was_undisturbed => {
                    return Err(Interruption::Broken(format!("{node} is down without a fault")));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the nodes that active faults have taken out of service.
    fn holding(&self) -> Vec<String> {
        self.handles().flat_map(Handle::holding).chain(self.run.shared.removed.nodes()).collect()
    }

    /// Returns the nodes that should be running on damaged data.
    fn damaged(&self) -> Vec<String> {
        let holding = self.holding();
        self.handles().flat_map(Handle::damaged).filter(|node| !holding.contains(node)).collect()
    }

    fn handles(&self) -> impl Iterator<Item = &Handle> {
        self.injections.values().flatten()
    }

    fn named(&self, name: &str, position: usize) -> &Handle {
        &self.injections[&self.position_of(name, position)][0]
    }

    /// Returns the position of the injection that the step at `position` refers to by a name.
    fn position_of(&self, name: &str, position: usize) -> usize {
        let experiment = &self.scenario.experiments[self.index];
        experiment.injection(name, position).expect("the scenario was validated")
    }
}
