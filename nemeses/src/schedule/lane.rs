//! The lane that drives one fault through a run: choose, inject, verify, hold, heal, and repeat.

use std::cmp::Reverse;
use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::{Spec, UndoScript};
use deposed_core::scenario::Role;
use deposed_core::{
    Choice, ClusterView, Effect, EventSender, Evidence, FaultContext, FaultError, Lane, Nemesis,
    Primary, Prolongation, ScheduledInjection, StateDetail, Stop, TargetBias, sample_states,
};
use deposed_history::{FaultAction, FaultEvent};
use futures_util::future::join_all;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::groups::{names, replaced, targeted};
use super::locks::TargetLocks;
use super::replay::by_role;
use super::restart::{Restart, restart};
use super::rotation::Rotation;
use super::timing::{QUICK_RESTART, Timing};
use crate::Result;
use crate::agents::Agents;
use crate::kind::{AT_CRASH_POINTS, NemesisKind};
use crate::membership::has_failed_to_join;
use crate::shared::{DamageLog, Removed, SharedState};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
pub(super) const TRIGGER_POLL_INTERVAL: Duration = Duration::from_millis(25);
const PRIMARIES_TIMEOUT: Duration = Duration::from_secs(5);
/// The time a fault stays active after a failover, so that both leaders get client requests.
const AFTER_FAILOVER: Duration = Duration::from_secs(2);
/// The writes that a new leader must acknowledge before its predecessor is let back.
const WRITES_THROUGH_SUCCESSOR: usize = 10;
/// The delay from which a replayed injection is reported as late.
const REPLAY_TOLERANCE: Duration = Duration::from_secs(1);
/// The number of attempts to heal after the run has ended.
const FINAL_HEAL_ATTEMPTS: u32 = 4;
/// The time without other faults in which a removed node has to join, besides a failover.
const JOIN_TIME: Duration = Duration::from_secs(30);

/// A parsed fault specification with its nemesis.
pub(crate) struct Fault {
    pub(crate) spec: String,
    pub(crate) kind: NemesisKind,
    pub(crate) nemesis: Box<dyn Nemesis>,
    /// Whether the specification names nodes. A replay does not replace those.
    pub(crate) names_nodes: bool,
    pub(crate) names_primaries: bool,
    /// Whether the fault waits for an untried crash point, of which there may be none left.
    pub(crate) is_exploring: bool,
    /// The roles of a scenario that the specification names.
    pub(crate) roles: Vec<Role>,
}

impl Fault {
    /// Names what the fault needs of the nodes: its kind, and whether it traces the store.
    pub(super) fn need(&self) -> String {
        let suffix = if self.spec.contains(' ') { AT_CRASH_POINTS } else { "" };
        format!("{}{suffix}", self.kind.name)
    }

    /// Checks the nodes before the system is set up.
    pub(crate) async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        self.nemesis.prepare(cx).await.map_err(|error| self.qualify(error))
    }

    /// Inspects the running system before the first injection.
    pub(super) async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        self.nemesis.baseline(cx).await.map_err(|error| self.qualify(error))
    }

    /// Prefixes a refusal with the specification that caused it.
    fn qualify(&self, error: FaultError) -> FaultError {
        match error {
            FaultError::Unsupported(reason) => {
                FaultError::Unsupported(format!("{}: {reason}", self.spec))
            }
            other => other,
        }
    }
}

/// The state that the lanes of a run share.
pub(crate) struct Coordinator {
    pub(super) cx: FaultContext,
    agents: Agents,
    pub(super) removed: Removed,
    damage: DamageLog,
    pub(super) timing: Timing,
    replay: Option<Vec<ScheduledInjection>>,
    schedule_file: Mutex<File>,
    pub(super) locks: TargetLocks,
    /// Held by the lane whose turn it is.
    turn: Mutex<()>,
    /// Taken before `turn`. Tokio's mutex is fair, so turns go round robin. A series skips the queue,
    /// or it would advance by only one step in each round.
    queue: Mutex<()>,
    /// Whether any node has been seen to lead. Until then, waiting for a leader may be futile.
    leader_seen: AtomicBool,
    next_id: AtomicU64,
}

impl Coordinator {
    pub(crate) fn new(
        cx: FaultContext,
        SharedState { agents, damage, removed, .. }: SharedState,
        timing: Timing,
        replay: Option<Vec<ScheduledInjection>>,
        schedule_file: File,
    ) -> Self {
        Self {
            cx,
            agents,
            removed,
            damage,
            timing,
            replay,
            schedule_file: schedule_file.into(),
            locks: TargetLocks::default(),
            turn: Mutex::default(),
            queue: Mutex::default(),
            leader_seen: false.into(),
            next_id: 1.into(),
        }
    }

    /// Returns the current primaries by group, highest epoch first, or none if they are not known.
    pub(super) async fn primaries(&self) -> Vec<Primary> {
        let Some(source) = self.cx.system.primaries() else { return Vec::new() };
        let answer = timeout(PRIMARIES_TIMEOUT, source.primaries(&self.cx.cluster)).await;
        let mut primaries = answer.ok().and_then(Result::ok).unwrap_or_default();
        self.leader_seen.fetch_or(!primaries.is_empty(), Ordering::Relaxed);
        primaries.sort_by_key(|primary| (primary.group.clone(), Reverse(primary.epoch)));
        primaries
    }

    /// Waits until each group of `former` has a primary, whether the same or another.
    async fn await_primaries(&self, former: &[Primary]) {
        loop {
            let current = self.primaries().await;
            if former.iter().all(|old| current.iter().any(|new| new.group == old.group)) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The [`Lane`] of one fault.
pub(crate) struct FaultLane {
    fault: Fault,
    run: Arc<Coordinator>,
    index: u32,
    seed: u64,
}

impl FaultLane {
    pub(crate) fn new(fault: Fault, run: Arc<Coordinator>, index: u32, seed: u64) -> Self {
        Self { fault, run, index, seed }
    }
}

#[async_trait]
impl Lane for FaultLane {
    fn name(&self) -> String {
        self.fault.spec.clone()
    }

    async fn baseline(&mut self) -> Result<()> {
        self.fault.baseline(&self.run.cx).await
    }

    async fn drive(self: Box<Self>, events: EventSender, stop: Stop) -> Result<()> {
        let Self { mut fault, run, index, seed } = *self;
        let mut driver = Driver::new(&mut fault, &run, index, seed, events, stop);
        driver.record_plan().await;
        driver.prolong();
        match &run.replay {
            Some(schedule) => driver.replay(schedule).await?,
            None => driver.generate().await?,
        }
        driver.prolongation = None;
        if !driver.history_closed {
            driver.stop.wait().await;
        }
        Ok(())
    }
}

/// One fault while its lane runs.
pub(super) struct Driver<'a> {
    pub(super) fault: &'a mut Fault,
    pub(super) run: &'a Coordinator,
    pub(super) index: u32,
    pub(super) rng: ChaCha8Rng,
    events: EventSender,
    stop: Stop,
    pub(super) start: Instant,
    /// The position of the step in a scenario that the injection belongs to.
    pub(super) step: Option<usize>,
    history_closed: bool,
    /// The primaries of all groups at the time of the last view.
    primaries: Vec<Primary>,
    injections: usize,
    /// The latest evidence for the current injection.
    evidence: Option<Evidence>,
    /// Held while the run has to wait for this lane: until its first turn, its series or its replay
    /// is over.
    prolongation: Option<Prolongation>,
}

/// An injection whose targets are locked.
pub(super) struct Planned {
    pub(super) at: Duration,
    pub(super) duration: Duration,
    pub(super) choice: Choice,
    pub(super) primaries: Vec<String>,
    /// The primaries that the fault should depose. If there are any, it is held beyond `duration`,
    /// until one of them has a successor and clients have written through it.
    pub(super) deposes: Vec<Primary>,
    pub(super) deviation: Option<String>,
}

impl<'a> Driver<'a> {
    pub(super) fn new(
        fault: &'a mut Fault,
        run: &'a Coordinator,
        index: u32,
        seed: u64,
        events: EventSender,
        stop: Stop,
    ) -> Self {
        let (rng, start) = (stream(seed, index), Instant::now());
        run.damage.watch(events.activity());
        Self {
            fault,
            run,
            index,
            rng,
            events,
            stop,
            start,
            step: None,
            history_closed: false,
            primaries: Vec::new(),
            injections: 0,
            evidence: None,
            prolongation: None,
        }
    }

    /// Keeps the run going until `prolongation` is dropped, within the overtime of the plan.
    fn prolong(&mut self) {
        let timing = &self.run.timing;
        let until = self.start.into_std() + timing.latest_end();
        self.prolongation = timing.has_overtime().then(|| self.events.activity().prolong(until));
    }

    /// Returns the timing of the current turn.
    fn timing(&self) -> Timing {
        let timing = &self.run.timing;
        if self.prolongation.is_some() { timing.with_overtime() } else { timing.clone() }
    }

    /// Records that the run is meant to inject this fault.
    pub(super) async fn record_plan(&mut self) {
        self.record(&self.event(0, &[], Value::Null), FaultAction::Plan, None).await;
    }

    /// Injects randomly chosen faults until there is no time for another.
    async fn generate(&mut self) -> Result<()> {
        let run = self.run;
        let mut next = run.timing.first_start(self.index);
        let mut never_injected =
            Some("the run ended before this fault's turn; raise --time".to_owned());
        let mut rotation = Rotation::new(self.fault.kind.restarts_services);
        while self.sleep_until(next).await {
            let timing = self.timing();
            let is_series = self.fault.nemesis.series().is_some();
            let queues = timing.takes_turns() && !is_series;
            let _place = if queues { Some(run.queue.lock().await) } else { None };
            let turn = if timing.takes_turns() { Some(run.turn.lock().await) } else { None };
            let mut view = self.view().await;
            // A former leader that rejoins can force an election seconds after it was healed. A
            // lane that gave up its turn for that would meet the same election in every round.
            let deadline = self.start.elapsed() + timing.failover_limit;
            while turn.is_some()
                && view.primaries.is_empty()
                && run.leader_seen.load(Ordering::Relaxed)
                && self.start.elapsed() < deadline
                && timing.fits(self.start.elapsed() + POLL_INTERVAL * 2)
                && self.sleep_until(self.start.elapsed() + POLL_INTERVAL).await
            {
                view = self.view().await;
            }
            let at = self.start.elapsed();
            if self.is_stopped() || !timing.fits(at) {
                break;
            }
            view.bias = timing.bias.unwrap_or(rotation.current());
            // A failed attempt uses no random numbers, so waiting does not change later choices.
            let mut rng = self.rng.clone();
            let choice = match self
                .fault
                .nemesis
                .choose(&view, &mut rng)
                .and_then(|choice| self.lock(choice))
            {
                Ok(choice) => choice,
                Err(error) => {
                    never_injected = never_injected.map(|_| error.to_string());
                    // A fault may never find a target.
                    self.prolongation.take_if(|_| !is_series && !run.timing.fits(at));
                    next = self.start.elapsed() + POLL_INTERVAL;
                    continue;
                }
            };
            let mut duration = timing.draw_duration(&mut rng);
            let gap = timing.draw_gap(&mut rng);
            rotation.advance(&mut rng);
            (self.rng, never_injected) = (rng, None);
            let disabled = self.fault.nemesis.disabled_nodes(&view, &choice);
            let deposes = replaced(&self.primaries, &disabled);
            let hits_leader = !deposes.is_empty();
            let hits_majority = disabled.len() * 2 > view.nodes.len();
            // A pair has no majority to lose: when it is split, the standby takes over.
            let is_pair = view.nodes.len() == 2 && !self.fault.kind.restarts_services;
            let until_failover = hits_leader
                && (!hits_majority || is_pair)
                && turn.is_some()
                && !timing.exact_duration;
            if self.fault.kind.instantaneous && !timing.exact_duration {
                duration = Duration::ZERO;
            } else if view.bias == TargetBias::Majority && hits_majority && !timing.exact_duration {
                duration = QUICK_RESTART;
            } else if !(until_failover && self.fault.kind.restarts_services) {
                // A leader that lives on needs time to notice the fault, even after its successor has.
                let id = run.next_id.load(Ordering::Relaxed);
                duration = duration.max(timing.detection_wait(at, id));
            }
            next = at + duration + gap;
            let (leader_known, former) = (!view.primaries.is_empty(), self.primaries.clone());
            self.inject_and_heal(Planned {
                at,
                duration,
                choice,
                primaries: names(&former),
                deposes: if until_failover { deposes } else { Vec::new() },
                deviation: None,
            })
            .await?;
            if turn.is_some() {
                if hits_leader || (hits_majority && leader_known) {
                    self.wait(
                        self.start.elapsed() + timing.failover_limit,
                        run.await_primaries(&former),
                    )
                    .await;
                }
                // Followers only have to catch up, which the next fault may as well disturb.
                let spared = leader_known && !hits_leader && !hits_majority;
                let rest = if spared { timing.rest / 2 } else { timing.rest };
                self.sleep_until(self.start.elapsed() + rest).await;
            }
            let Some(series) = self.fault.nemesis.series() else {
                self.prolongation = None;
                continue;
            };
            if turn.is_none() {
                self.sleep_until(self.start.elapsed() + timing.rest).await;
            }
            if series.done >= series.length || !self.may_go_on() {
                break;
            }
            next = run.timing.next_in_series(series);
        }
        if let Some(reason) = never_injected {
            self.record_skipped(Value::Null, reason).await;
        }
        Ok(())
    }

    /// Returns false if the last injection was a step of a series and was not proven. An operator
    /// would not take the next node down either.
    fn may_go_on(&self) -> bool {
        self.fault.nemesis.series().is_none()
            || self.evidence.as_ref().is_none_or(|evidence| evidence.effect == Effect::Proven)
    }

    /// Repeats this lane's part of a schedule and records every deviation from it.
    async fn replay(&mut self, schedule: &[ScheduledInjection]) -> Result<()> {
        for recorded in schedule {
            if recorded.fault != self.fault.spec {
                continue;
            }
            match self.plan_replay(recorded).await {
                Ok(planned) => self.inject_and_heal(planned).await?,
                Err(reason) => {
                    let text =
                        format!("the injection at {} ms was skipped: {reason}", recorded.at_ms);
                    self.record_skipped(json!({ "deviation": text }), text).await;
                }
            }
        }
        Ok(())
    }

    /// Waits until a recorded injection is due and its targets exist and are free.
    async fn plan_replay(&mut self, recorded: &ScheduledInjection) -> Result<Planned, String> {
        let [due, duration] = [recorded.at_ms, recorded.duration_ms].map(Duration::from_millis);
        let (mut next, is_series) = (due, self.fault.nemesis.series().is_some());
        if !self.may_go_on() {
            return Err("the step before it was not proven".into());
        }
        while self.sleep_until(next).await {
            let at = self.start.elapsed();
            let view = self.view().await;
            let choice = match (self.fault.names_nodes, self.fault.names_primaries) {
                _ if is_series => self.fault.nemesis.choose(&view, &mut self.rng),
                (true, true) => self.fault.nemesis.choose(&view, &mut self.rng),
                (true, false) => Ok(recorded.choice.clone()),
                _ if view.primaries.is_empty() && !recorded.primaries.is_empty() => {
                    Err(FaultError::NoTarget("there is no leader".into()))
                }
                _ => Ok(by_role(recorded, &names(&self.primaries))),
            };
            match choice.and_then(|choice| self.lock(choice)) {
                Ok(choice) => {
                    let deviation = (at > due + REPLAY_TOLERANCE)
                        .then(|| format!("started {:.1?} late", at - due));
                    return Ok(Planned {
                        at,
                        duration,
                        choice,
                        primaries: names(&self.primaries),
                        deposes: Vec::new(),
                        deviation,
                    });
                }
                Err(error) if at > due + self.run.timing.failover_limit => {
                    return Err(error.to_string());
                }
                Err(_) => next = self.start.elapsed() + POLL_INTERVAL,
            }
        }
        Err("the run ended first".into())
    }

    /// Performs one injection, from announcing it to releasing its lock.
    async fn inject_and_heal(&mut self, planned: Planned) -> Result<()> {
        let choice = &planned.choice;
        self.injections += 1;
        let (event, name) = self.announce(&planned).await;
        let applied = self.inject(choice, &name).await;
        let mut skipped = matches!(applied, Err(FaultError::NoTarget(_)));
        match applied {
            Ok(()) => {
                self.await_trigger(choice, &name).await;
                skipped = self.hold(&planned, &event, &name).await == Effect::Skipped;
            }
            Err(error) => {
                let effect = if skipped { Effect::Skipped } else { Effect::Indeterminate };
                self.record(
                    &event,
                    FaultAction::Inject,
                    Some(Evidence::new(effect, error.to_string())),
                )
                .await;
                // It may have taken effect, so a replay has to try it too.
                if !skipped {
                    self.save_for_replay(&planned, Duration::ZERO).await;
                }
            }
        }
        if skipped {
            self.remove(choice, &name).await?;
        } else {
            let evidence = self.undo(choice, &event, &name).await;
            self.recover(choice, &event, &name, evidence).await?;
        }
        self.run.locks.unlock(self.index);
        Ok(())
    }

    /// Records that an injection begins. Returns the template for its events, and its name.
    pub(super) async fn announce(&mut self, planned: &Planned) -> (FaultEvent, String) {
        let choice = &planned.choice;
        let id = self.run.next_id.fetch_add(1, Ordering::Relaxed);
        let name = format!(
            "{}-{id}",
            self.fault.kind.name.replace(|c: char| !c.is_ascii_alphanumeric(), "-")
        );
        let mut parameters = choice.parameters.clone();
        if let Some(deviation) = &planned.deviation {
            set_field(&mut parameters, "deviation", deviation.as_str());
        }
        if let Some(step) = self.step {
            set_field(&mut parameters, "step", step);
        }
        set_field(&mut parameters, "family", json!(self.fault.kind.family));
        let absent = self.absent_nodes(choice);
        if !absent.is_empty() {
            set_field(&mut parameters, "absent", absent);
        }
        let event = self.event(id, &choice.nodes, parameters);
        self.sample_positions(&choice.nodes).await;
        self.record(&event, FaultAction::Inject, None).await;
        (event, name)
    }

    /// Returns the nodes that an injection keeps entirely out of the cluster. One that is limited to
    /// some services or to a port leaves the rest of its nodes in.
    pub(super) fn absent_nodes(&self, choice: &Choice) -> Vec<String> {
        let is_limited = self.fault.spec.split(' ').next().is_some_and(|it| it.contains('@'));
        match self.fault.kind.is_outage && !is_limited {
            true => self.fault.nemesis.absent_nodes(choice),
            false => Vec::new(),
        }
    }

    /// Journals the fault's undo scripts on their nodes, and applies it.
    pub(super) async fn inject(&mut self, choice: &Choice, name: &str) -> Result<()> {
        if self.history_closed {
            return Err(FaultError::NoTarget("the history is closed".into()));
        }
        for (node, script) in self.fault.nemesis.undo_scripts(choice) {
            let agent = self.run.agents.on(self.run.cx.remote(&node)?).await?;
            let name = format!("{name}-undo");
            agent.apply(&name, Spec::UndoScript(UndoScript { name: name.clone(), script })).await?;
        }
        self.fault.nemesis.inject(&self.run.cx, choice, name).await
    }

    /// Waits until a fault that was only armed has struck, for as long as no other needs a turn.
    async fn await_trigger(&mut self, choice: &Choice, name: &str) {
        let limit = self.run.timing.trigger_wait().map(|wait| self.start.elapsed() + wait);
        // An error shows again in the evidence.
        while let Ok(false) = self.fault.nemesis.has_fired(&self.run.cx, choice, name).await
            && limit.is_none_or(|limit| self.start.elapsed() < limit)
            && self.sleep_until(self.start.elapsed() + TRIGGER_POLL_INTERVAL).await
        {
            // A trigger may never fire.
            let is_late = limit.is_none() && !self.run.timing.fits(self.start.elapsed());
            self.prolongation.take_if(|_| is_late);
        }
    }

    /// Keeps an applied fault active, and records evidence at the start and at the end. Returns the
    /// first conclusion, at once if the fault turns out to have been skipped.
    async fn hold(&mut self, planned: &Planned, event: &FaultEvent, name: &str) -> Effect {
        let (run, choice) = (self.run, &planned.choice);
        let (applied_at, outages) = (self.start.elapsed(), run.locks.outages(&choice.nodes));
        let mut evidence = conclude(self.fault.nemesis.verify(&run.cx, choice, name).await);
        if let Some(deviation) = &planned.deviation {
            evidence.summary += &format!(" (replay {deviation})");
        }
        let effect = evidence.effect;
        self.record(event, FaultAction::Inject, Some(evidence)).await;
        if effect == Effect::Skipped {
            return effect;
        }

        let mut end = applied_at + planned.duration;
        if !planned.deposes.is_empty() {
            end = end.max(self.outlast_failover(&planned.deposes, applied_at, event.id).await);
        }
        self.sleep_until(end).await;

        self.save_for_replay(planned, end.min(self.start.elapsed()) - applied_at).await;
        // A node that was frozen or powered off meanwhile cannot report: the first evidence stands.
        if run.locks.outages(&choice.nodes) == outages {
            let evidence = conclude(self.fault.nemesis.verify(&run.cx, choice, name).await);
            self.record(event, FaultAction::Hold, Some(evidence)).await;
        }
        effect
    }

    /// Waits until one of `former` has a successor and clients have written through it: only then
    /// has the old leader anything to overwrite. Returns the run time at which the fault may end.
    async fn outlast_failover(&mut self, former: &[Primary], since: Duration, id: u64) -> Duration {
        let (run, timing) = (self.run, self.timing());
        let cx = &run.cx;
        let Some(source) = cx.system.primaries() else { return since };
        let mut successor = None;
        let election =
            async { successor = Some(source.await_successor(&cx.cluster, former).await) };
        self.wait(since + timing.failover_wait(since, id), election).await;
        let elected = self.start.elapsed();
        let Some(successor) = successor else { return elected };

        let limit = elected + timing.failover_wait(elected, id);
        let (activity, former) = (self.events.activity().clone(), names(former));
        let successor = Some(&*successor.node.name);
        self.wait(limit, activity.writes_through(successor, &former, WRITES_THROUGH_SUCCESSOR))
            .await;
        self.start.elapsed().max(limit.min(elected + AFTER_FAILOVER))
    }

    /// Appends an injection that was held for `duration` to the run's schedule.
    pub(super) async fn save_for_replay(&self, planned: &Planned, duration: Duration) {
        let injection = ScheduledInjection {
            at_ms: planned.at.as_millis() as u64,
            duration_ms: duration.as_millis() as u64,
            fault: self.fault.spec.clone(),
            choice: planned.choice.clone(),
            primaries: planned.primaries.clone(),
        };
        let line = format!("{}\n", json!(injection));
        if let Err(error) = self.run.schedule_file.lock().await.write_all(line.as_bytes()) {
            tracing::warn!(fault = injection.fault, %error, "cannot record the injection for replay");
        }
    }

    /// Removes the fault, repeatedly until that is proven, the run is over, or the store has had a
    /// fair chance to take a removed node back.
    pub(super) async fn undo(
        &mut self,
        choice: &Choice,
        event: &FaultEvent,
        name: &str,
    ) -> Evidence {
        self.fault.nemesis.before_healing().await;
        self.record(event, FaultAction::Heal, None).await;
        let (locks, patience) = (&self.run.locks, JOIN_TIME + self.run.timing.failover_limit);
        locks.begin_healing(self.index);
        let (mut final_attempts, mut period, mut since) =
            (0, locks.healing_period(), Instant::now());
        loop {
            final_attempts += u32::from(self.is_stopped());
            let evidence = conclude(self.remove(choice, name).await);
            if period.is_none() || period != locks.healing_period() {
                (period, since) = (locks.healing_period(), Instant::now());
            }
            if evidence.effect == Effect::Proven
                || final_attempts == FINAL_HEAL_ATTEMPTS
                || has_failed_to_join(&evidence) && since.elapsed() > patience
            {
                return evidence;
            }
            tracing::warn!(name, "not healed yet: {}", evidence.summary);
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Restarts services if necessary, and records the `evidence` of [`Self::undo`] with the
    /// outcome. Returns the nodes that failed to restart.
    pub(super) async fn recover(
        &mut self,
        choice: &Choice,
        event: &FaultEvent,
        name: &str,
        mut evidence: Evidence,
    ) -> Result<Vec<String>> {
        // That is the store's doing, so the run goes on. Nothing may start a node that is no member.
        if has_failed_to_join(&evidence) {
            self.record(event, FaultAction::Heal, Some(evidence)).await;
            return self.discard_undo_scripts(choice, name).await.map(|()| choice.nodes.clone());
        }
        let (healed, mut failed) = (evidence.effect == Effect::Proven, Vec::new());
        if healed && self.fault.kind.restarts_services {
            failed = self.restart_services(&choice.nodes, &mut evidence).await;
            let seen = self.verify_restarted(choice, event, &failed).await;
            let seen = seen.filter(|_| failed.is_empty());
            evidence.summary.extend(seen.map(|summary| format!("; {summary}")));
        }
        self.record(event, FaultAction::Heal, Some(evidence)).await;
        self.sample_positions(&choice.nodes).await;
        healed.then_some(failed).ok_or_else(|| FaultError::NotHealed {
            fault: name.to_owned(),
            nodes: choice.nodes.join(" "),
        })
    }

    /// Adds the evidence that a fault has only after the restart, if any, to that of its injection.
    /// Returns its summary.
    async fn verify_restarted(
        &mut self,
        choice: &Choice,
        event: &FaultEvent,
        failed: &[String],
    ) -> Option<String> {
        let later = match self.fault.nemesis.series() {
            Some(_) if !failed.is_empty() => {
                Err(FaultError::Contradicted(format!("{} failed to restart", failed.join(" "))))
            }
            _ => self.fault.nemesis.verify_restarted(&self.run.cx, choice).await,
        };
        let (later, mut evidence) = (conclude(later.transpose()?), self.evidence.clone()?);
        if later.effect != Effect::Proven {
            evidence.effect = Effect::Indeterminate;
        }
        evidence.summary += &format!("; then {}", later.summary);
        self.record(event, FaultAction::Hold, Some(evidence)).await;
        Some(later.summary)
    }

    /// Records the positions of nodes that this fault is about to stop, or has just restarted.
    async fn sample_positions(&self, nodes: &[String]) {
        let cx = &self.run.cx;
        if let Some(probe) = cx.system.state_probe().filter(|_| self.fault.kind.restarts_services) {
            // Asking a store that is down would only run into the time limit.
            let up = nodes.iter().filter(|n| !self.run.locks.is_stopped_by_another(self.index, n));
            let remotes: Vec<_> = up.filter_map(|node| Some(&**cx.remote(node).ok()?)).collect();
            let sampling = sample_states(probe, remotes, StateDetail::Position, &self.events);
            // A node that does not answer at once must not hold up the schedule.
            let _ = tokio::time::timeout(Duration::from_millis(500), sampling).await;
        }
    }

    /// Makes one attempt to remove the fault. On success, discards the journaled undo scripts.
    pub(super) async fn remove(&mut self, choice: &Choice, name: &str) -> Result<Evidence> {
        let evidence = self.fault.nemesis.heal(&self.run.cx, choice, name).await?;
        if evidence.effect == Effect::Proven {
            self.discard_undo_scripts(choice, name).await?;
        }
        Ok(evidence)
    }

    async fn discard_undo_scripts(&self, choice: &Choice, name: &str) -> Result<()> {
        for (node, _) in self.fault.nemesis.undo_scripts(choice) {
            let agent = self.run.agents.on(self.run.cx.remote(&node)?).await?;
            agent.undo(&format!("{name}-undo")).await?;
        }
        Ok(())
    }

    /// Restarts the services of `nodes` and adds the outcomes to the evidence of healing. Returns
    /// the nodes that failed.
    pub(super) async fn restart_services(
        &self,
        nodes: &[String],
        evidence: &mut Evidence,
    ) -> Vec<String> {
        let Coordinator { cx, locks, .. } = self.run;
        locks.begin_recovery(self.index);
        let (mut restarts, mut failed) = (Vec::new(), Vec::new());
        // A step of a series is verified after the restart, and keeps its node until then.
        let is_series = self.fault.nemesis.series().is_some();
        for node in nodes {
            restarts.push(async move {
                let outcome = restart(cx, node, locks, self.stop.clone()).await;
                if !is_series {
                    locks.unlock_node(self.index, node);
                }
                (node, outcome)
            });
        }
        for (node, outcome) in join_all(restarts).await {
            let state = match outcome {
                Restart::Ready => "is ready",
                Restart::Undecided => "was not ready when the run ended",
                Restart::TakenOver => "is left to the next fault",
                Restart::Failed(reason) => {
                    failed.push(node.clone());
                    set_field(&mut evidence.figures, node, json!({ "failed_restart": reason }));
                    "FAILED to restart"
                }
            };
            evidence.summary += &format!("; {node} {state}");
        }
        failed
    }

    async fn view(&mut self) -> ClusterView {
        let nodes = self.run.cx.node_names();
        self.primaries = self.run.primaries().await;
        let in_use = self.events.activity().last_primary();
        let turn = self.index as usize + self.injections;
        let primaries = names(targeted(&self.primaries, in_use.as_deref(), turn));
        let (exclusion, removed) = (self.fault.kind.exclusion, self.run.removed.nodes());
        let mut available = self.run.locks.available(exclusion, &nodes);
        // A node that has failed to join is no longer locked.
        available.retain(|node| exclusion.is_on_links() || !removed.contains(node));
        ClusterView {
            nodes,
            available,
            primaries,
            removed,
            bias: TargetBias::default(),
            ..ClusterView::default()
        }
    }

    fn lock(&self, choice: Choice) -> Result<Choice> {
        match self.run.locks.try_lock(self.index, self.fault.kind.exclusion, &choice.nodes) {
            true => Ok(choice),
            false => {
                Err(FaultError::NoTarget(format!("another fault holds {}", choice.nodes.join(" "))))
            }
        }
    }

    fn is_stopped(&self) -> bool {
        self.history_closed || self.stop.is_set()
    }

    /// Waits for `condition`, at most until `deadline` in run time or until the lane is stopped.
    async fn wait(&mut self, deadline: Duration, condition: impl Future<Output = ()>) {
        if !self.history_closed {
            tokio::select! {
                _ = timeout_at(self.start + deadline, condition) => {}
                () = self.stop.wait() => {}
            }
        }
    }

    /// Sleeps until `time` in run time. Returns false if the lane was stopped.
    async fn sleep_until(&mut self, time: Duration) -> bool {
        self.wait(time, std::future::pending()).await;
        !self.is_stopped()
    }

    /// Builds the template for the events of one injection.
    fn event(&self, id: u64, nodes: &[String], parameters: Value) -> FaultEvent {
        FaultEvent {
            fault: self.fault.kind.name.clone(),
            id,
            lane: self.fault.spec.clone(),
            action: FaultAction::Plan,
            choice: parameters.into(),
            nodes: nodes.to_vec(),
            impact: self.fault.kind.impact,
            evidence: None,
        }
    }

    pub(super) async fn record(
        &mut self,
        template: &FaultEvent,
        action: FaultAction,
        evidence: Option<Evidence>,
    ) {
        if action != FaultAction::Heal {
            self.evidence.clone_from(&evidence);
        }
        let evidence = evidence.map(|Evidence { effect, summary, figures }| {
            tracing::info!(fault = template.fault, id = template.id, ?action, %effect, "{summary}");
            deposed_history::Evidence { effect, summary, figures: figures.into() }
        });
        if !self.history_closed {
            let op = FaultEvent { action, evidence, ..template.clone() }.to_op();
            self.history_closed =
                self.events.record_nemesis(&op.f, op.kind, op.value).await.is_err();
        }
    }

    pub(super) async fn record_skipped(&mut self, parameters: Value, reason: String) {
        let event = self.event(self.run.next_id.fetch_add(1, Ordering::Relaxed), &[], parameters);
        self.record(&event, FaultAction::Inject, None).await;
        self.record(&event, FaultAction::Inject, Some(Evidence::new(Effect::Skipped, reason)))
            .await;
    }
}

/// Returns the random numbers of the lane at `index`, which are independent of all others.
pub(super) fn stream(seed: u64, index: u32) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(u64::from(index) + 1);
    rng
}

/// Turns a failure to collect evidence into indeterminate evidence.
pub(super) fn conclude(result: Result<Evidence>) -> Evidence {
    result.unwrap_or_else(|error| Evidence::new(Effect::Indeterminate, error.to_string()))
}

/// Sets a field, first wrapping any value from a custom nemesis that is not an object.
fn set_field(object: &mut Value, key: &str, value: impl Into<Value>) {
    if !object.is_object() && !object.is_null() {
        *object = json!({ "value": object.take() });
    }
    object[key] = value.into();
}
