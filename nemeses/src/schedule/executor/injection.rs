//! The task that carries out one injection, from choosing nodes to restarting
//! them, and the handle by which the sequencer controls it.

use std::time::Duration;

use deposed_core::scenario::{Place, Role, StepResult};
use deposed_core::{
    Choice, ClusterView, Containers, Effect, EventSender, Evidence, FaultContext, FaultError,
    FaultFamily, FaultSpec, Primary, Stop, Target,
};
use deposed_history::{Disturbance, FaultAction, FaultEvent};
use rand_chacha::ChaCha8Rng;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::footprint::Footprint;
use crate::members::ensure_allowed;
use crate::schedule::coordinator::Coordinator;
use crate::schedule::driver::{Driver, TRIGGER_POLL_INTERVAL, conclude, not_applied, set_field};
use crate::schedule::fault::Fault;
use crate::schedule::replacement::LeakWatch;

/// The stages of an injection, in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    #[default]
    Due,
    /// A trigger is armed, the fault waits for the store to start, or an administrative operation is running.
    Pending,
    /// The fault is in effect.
    Active,
    /// The fault is gone. Its services may still be starting.
    Removed,
}

/// The state of an injection as the sequencer sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct Progress {
    pub(super) stage: Stage,
    /// The nodes that the fault hits.
    pub(super) nodes: Vec<String>,
    /// The nodes that the fault takes out of service while it is active.
    pub(super) disabled: Vec<String>,
    /// The nodes that it keeps entirely out of the cluster, if that is all that it does.
    pub(super) absent: Vec<String>,
    /// The time from which the fault was in effect.
    pub(super) active_since: Option<Instant>,
    /// The latest conclusion about the fault's effect, with the evidence for it.
    effect: Option<(Effect, String)>,
    /// The reason why the experiment cannot go on.
    pub(super) failure: Option<String>,
}

/// The sequencer's instructions so far.
#[derive(Debug, Clone, Default)]
pub(super) struct Orders {
    /// The cluster in which to inject the fault, once its step has come.
    pub(super) begin: Option<ClusterView>,
    /// Whether to heal the fault, or to skip it if it has not begun.
    pub(super) end: bool,
}

/// The sequencer's end of the connection to one injection.
pub(super) struct Handle {
    /// The specification as the scenario has it.
    pub(super) spec: FaultSpec,
    /// The roles that the fault targets.
    pub(super) roles: Vec<Role>,
    /// Whether the fault's nodes may depend on who leads at the moment.
    pub(super) needs_leader: bool,
    /// Whether the fault is a single event, which ends by itself.
    pub(super) is_operation: bool,
    /// Whether it is a step of a series, such as a rolling upgrade.
    pub(super) is_in_series: bool,
    /// Whether any node will do as its target, so that it should have one that no other fault has.
    draws_nodes: bool,
    pub(super) footprint: Footprint,
    /// The primaries of all groups when its nodes were chosen, if it needed to know them.
    pub(super) primaries: Vec<Primary>,
    pub(super) orders: watch::Sender<Orders>,
    pub(super) progress: watch::Receiver<Progress>,
}

/// The injection's end of that connection.
pub(super) struct Link {
    orders: watch::Receiver<Orders>,
    progress: watch::Sender<Progress>,
}

impl Handle {
    pub(super) fn new(spec: &FaultSpec, fault: &Fault) -> (Self, Link) {
        let orders = watch::Sender::default();
        let progress = watch::Sender::default();
        let handle = Self {
            roles: fault.spec.roles(),
            spec: spec.clone(),
            needs_leader: fault.spec.roles().is_empty() || fault.spec.names_primaries(),
            is_in_series: fault.nemesis.series().is_some(),
            draws_nodes: matches!(fault.spec.target, None | Some(Target::One | Target::Minority)),
            primaries: Vec::new(),
            is_operation: fault.kind.instantaneous,
            footprint: fault.footprint(),
            progress: progress.subscribe(),
            orders,
        };
        let link = Link { orders: handle.orders.subscribe(), progress };
        (handle, link)
    }

    /// Waits until the injection is at `stage` or beyond, or its task has ended. Does not wait
    /// for one whose step was skipped.
    pub(super) async fn reached(&self, stage: Stage) {
        if self.has_begun() {
            let _ = self.progress.clone().wait_for(|progress| progress.stage >= stage).await;
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.orders.borrow().begin.is_some()
    }

    /// Returns whether the fault may have changed anything.
    pub(super) fn may_have_struck(&self) -> bool {
        self.progress.borrow().effect.as_ref().is_some_and(|(effect, _)| *effect != Effect::Skipped)
    }

    /// Returns what came of the injection, or `None` if nothing is known because it never began.
    pub(super) fn result(&self) -> Option<StepResult> {
        let (effect, evidence) = self.progress.borrow().effect.clone()?;
        Some(match effect {
            Effect::Proven => StepResult::Done,
            Effect::Skipped => StepResult::Skipped { why: evidence },
            Effect::Indeterminate => {
                StepResult::Skipped { why: format!("its effect was not proven: {evidence}") }
            }
        })
    }

    /// Returns the nodes that the fault keeps out of service at the moment.
    pub(super) fn holding(&self) -> Vec<String> {
        let progress = self.progress.borrow();
        if progress.stage == Stage::Active { progress.disabled.clone() } else { Vec::new() }
    }

    /// Returns the nodes that the fault can hit. Only a fault of the network hits `removed` ones.
    pub(super) fn available(
        &self,
        run: &Coordinator,
        nodes: &[String],
        removed: &[String],
    ) -> Vec<String> {
        let is_on_links = self.footprint.is_on_links();
        let mut available = nodes.to_vec();
        if self.draws_nodes && !is_on_links && !self.is_operation {
            available = run.locks.available(self.footprint, nodes);
        }
        // A fault may be nested within others on purpose.
        if available.is_empty() {
            available = nodes.to_vec();
        }
        available.retain(|node| is_on_links || !removed.contains(node));
        available
    }

    /// Returns the nodes that have been started on the fault's damage, until it is healed.
    pub(super) fn damaged(&self) -> Vec<String> {
        let progress = self.progress.borrow();
        let is_damaged = progress.stage == Stage::Active && self.footprint.effect.damages_data();
        if is_damaged { progress.nodes.clone() } else { Vec::new() }
    }

    /// Returns whether this is a pause of a process that must run for `clock` to be healed.
    pub(super) fn holds_up(&self, clock: &Self) -> bool {
        let wrong = clock.progress.borrow().clone();
        (self.footprint.family(), clock.footprint.family())
            == (FaultFamily::Pause, FaultFamily::Clock)
            && wrong.stage == Stage::Active
            && self.holding().iter().any(|node| wrong.nodes.contains(node))
    }

    /// Waits for a reason why the experiment cannot go on, which may never come.
    pub(super) async fn failure(&self) -> String {
        let mut progress = self.progress.clone();
        let failure = progress.wait_for(|state| state.failure.is_some()).await;
        match failure.ok().and_then(|progress| progress.failure.clone()) {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// Heals or skips the injection, and waits until its fault is gone, unless that needs a quorum.
    pub(super) async fn end(&self) {
        self.orders.send_modify(|orders| orders.end = true);
        if self.footprint.family() != FaultFamily::Membership {
            self.reached(Stage::Removed).await;
        }
    }
}

impl Link {
    /// Tells the sequencer what is known about the fault's effect.
    pub(super) fn conclude(&self, effect: Effect, evidence: &str) {
        self.progress.send_modify(|progress| progress.effect = Some((effect, evidence.to_owned())));
    }
    fn enter(&self, stage: Stage) {
        self.progress.send_modify(|progress| progress.stage = stage);
    }

    fn fail(&self, reason: String) {
        self.progress.send_modify(|progress| _ = progress.failure.get_or_insert(reason));
    }

    /// Waits for the order to end. A sequencer that is gone counts as that order.
    async fn ended(&self) {
        let _ = self.orders.clone().wait_for(|orders| orders.end).await;
    }

    /// Waits until a fault on `nodes` has to end: by order, or because a node that the store has powered off is
    /// about to boot. The boot removes all faults on that node, so they end with the first that is healed.
    async fn until_over(&self, run: &Coordinator, nodes: &[String]) {
        let boot_due = async {
            while !run.locks.is_boot_due(nodes) {
                sleep(TRIGGER_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            () = self.ended() => {}
            () = boot_due => {}
        }
    }
}

/// The inputs of the task of one injection.
pub(super) struct Task<'a> {
    /// The fault, which injections that are never active together may share.
    pub(super) fault: &'a Mutex<Fault>,
    pub(super) run: &'a Coordinator,
    /// The number of the injection's lock.
    pub(super) lock: u32,
    pub(super) rng: ChaCha8Rng,
    pub(super) events: EventSender,
    pub(super) stop: Stop,
    pub(super) place: Place,
    /// Whether the experiment ends if the fault is not injected.
    pub(super) is_required: bool,
    /// Whether the user has asked for it, even if it is more than the store tolerates.
    pub(super) may_probe: bool,
}

impl Task<'_> {
    /// Injects the fault when ordered to, and heals it when ordered to.
    pub(super) async fn perform(self, mut link: Link) -> Result<()> {
        let orders = link.orders.wait_for(|orders| orders.begin.is_some() || orders.end).await;
        let Some(view) = orders.ok().and_then(|orders| orders.begin.clone()) else { return Ok(()) };
        let Self { fault, run, lock, mut rng, events, stop, place, is_required, may_probe } = self;
        let mut fault = fault.lock().await;
        let mut driver = Driver::new(&mut fault, run, lock, events, stop);
        driver.place = Some(place);
        let chosen = tokio::select! {
            biased;
            chosen = choose(&mut driver, &view, &mut rng, may_probe) => chosen,
            () = link.ended() => Err(FaultError::NoTarget("its time was over before the replicas had rejoined".into())),
        };
        let choice = match chosen {
            Ok(choice) => choice,
            Err(error) => {
                link.conclude(Effect::Skipped, &error.to_string());
                if is_required {
                    link.fail(format!("{} was not injected: {error}", driver.fault.spec));
                }
                driver.record_skipped(error.to_string()).await;
                return Ok(());
            }
        };
        let disabled = driver.disabled_nodes(&view, &choice);
        let absent = driver.nodes_where(&choice, Disturbance::is_absence);
        link.progress.send_modify(|state| (state.disabled, state.absent) = (disabled, absent));
        link.progress.send_modify(|state| state.nodes.clone_from(&choice.nodes));
        let (event, name) = driver.announce(&choice).await;
        let mut injection = AnnouncedInjection { driver, link, choice, event, name, is_required };
        let effect = match injection.driver.fault.kind.instantaneous {
            true => injection.operate().await,
            false => injection.hold().await,
        };
        injection.heal(effect).await
    }
}

/// Chooses the nodes of an injection, and locks them.
pub(super) async fn choose(
    driver: &mut Driver<'_>,
    view: &ClusterView,
    rng: &mut ChaCha8Rng,
    may_probe: bool,
) -> Result<Choice> {
    ensure_allowed(&driver.run.cx, driver.fault.kind.disturbance).await?;
    let choice = driver.fault.nemesis.choose(view, rng)?;
    driver.losses = super::losses::admit(driver, &choice, may_probe).await?;
    let (run, effect) = (driver.run, driver.fault.footprint().effect);
    let active = run.locks.effects(false);
    driver.leaves_unmanaged =
        run.managers.are_lost(&run.cx, &choice.nodes, effect, &active).await?;
    if !driver.run.locks.try_nest(driver.index, driver.fault.footprint(), &choice.nodes) {
        let nodes = choice.nodes.join(" ");
        return Err(FaultError::NoTarget(format!("it conflicts with an active fault on {nodes}")));
    }
    driver.run.locks.note_effects(driver.index, driver.disturbances(&choice));
    Ok(choice)
}

/// An injection that has been announced in the history.
struct AnnouncedInjection<'a> {
    driver: Driver<'a>,
    link: Link,
    choice: Choice,
    event: FaultEvent,
    name: String,
    is_required: bool,
}

impl AnnouncedInjection<'_> {
    /// Runs an administrative operation, or another fault that is a single event.
    async fn operate(&mut self) -> Effect {
        let Self { driver, link, choice, event, name, .. } = self;
        let run = driver.run;
        let choice = &*choice;
        let stops = run.locks.stops(&choice.nodes);
        link.enter(Stage::Pending);
        let applied = driver.inject(choice, name).await;
        let stopped = async {
            while run.locks.stops(&choice.nodes) == stops {
                sleep(TRIGGER_POLL_INTERVAL).await;
            }
        };
        let evidence = match applied {
            Err(error @ FaultError::NoTarget(_)) => not_applied(&error),
            applied => {
                // A command that is broken fails just like one that is interrupted.
                let mut figures = serde_json::json!({});
                for node in choice.nodes.iter().filter(|_| applied.is_err()) {
                    figures[node][deposed_history::Injection::UNNOTICED_FIGURE] = true.into();
                }
                let verifying = async {
                    match applied {
                        Ok(()) => {
                            conclude(driver.fault.nemesis.verify(&run.cx, choice, name).await)
                        }
                        Err(error) => {
                            // The news of a kill can arrive after the error that it caused.
                            sleep(TRIGGER_POLL_INTERVAL * 10).await;
                            not_applied(&error)
                        }
                    }
                };
                // To be interrupted is what such an operation is run for, and it leaves no result
                // that could be verified.
                tokio::select! {
                    biased;
                    () = stopped => Evidence {
                        effect: Effect::Proven,
                        summary: "started; the store was stopped before the result could be checked".into(),
                        figures,
                    },
                    evidence = verifying => evidence,
                }
            }
        };
        let effect = evidence.effect;
        driver.record(event, FaultAction::Inject, Some(evidence)).await;
        effect
    }

    /// Applies a lasting fault and keeps it until it is over, or until it has lost a member.
    async fn hold(&mut self) -> Effect {
        let applied = self.apply().await;
        let evidence = match &applied {
            Ok(()) => self.await_effect().await,
            Err(error) => not_applied(error),
        };
        let Self { driver, link, choice, event, name, is_required } = self;
        let run = driver.run;
        let effect = evidence.effect;
        let nested = run.locks.nested_within(driver.index);
        if *is_required && (applied.is_err() || effect == Effect::Skipped) {
            link.fail(format!("{} was not injected: {}", driver.fault.spec, evidence.summary));
        }
        driver.record(event, FaultAction::Inject, Some(evidence)).await;
        if effect == Effect::Skipped {
            return effect;
        }
        link.progress.send_modify(|progress| progress.active_since = Some(Instant::now()));
        link.enter(Stage::Active);
        let mut looks = LeakWatch::default();
        tokio::select! {
            () = link.until_over(run, &choice.nodes) => {}
            () = driver.struck.until_lost(&run.cx) => {}
            () = driver.struck.watch_for_leak(&run.cx, driver.fault, choice, &mut looks) => {}
        }
        if let Some(leak) = looks.leak.filter(|_| applied.is_ok()) {
            let evidence = Evidence::new(Effect::Indeterminate, leak);
            driver.record(event, FaultAction::Hold, Some(evidence)).await;
            return effect;
        }
        if record_loss(driver, event, looks.leak_free).await {
            return effect;
        }
        // Another fault on the same nodes may have removed what the evidence rests on.
        let undisturbed = nested == run.locks.nested_within(driver.index);
        // The evidence of a storm is all that has happened in it.
        let is_storm = driver.fault.kind.family() == FaultFamily::Storm;
        let may_lapse = may_lapse(driver);
        if applied.is_ok() && (undisturbed || is_storm || may_lapse || effect != Effect::Proven) {
            let evidence = conclude(driver.fault.nemesis.verify(&run.cx, choice, name).await);
            if record_loss(driver, event, looks.leak_free).await {
                return effect;
            }
            // So may a store that has given up because of the fault. The first evidence then stands.
            let is_lost = effect == Effect::Proven && evidence.effect != Effect::Proven;
            let stops_store = driver.fault.footprint().restarts_services();
            if !is_lost
                || stops_store
                || may_lapse
                || run.node_with_exit(&choice.nodes).await.is_none()
            {
                driver.record(event, FaultAction::Hold, Some(evidence)).await;
            }
        }
        effect
    }

    /// Applies the fault. One that needs a running store, on nodes that other faults have stopped,
    /// is armed until they start.
    async fn apply(&mut self) -> Result<()> {
        let Self { driver, link, choice, name, .. } = self;
        let run = driver.run;
        let is_stopped =
            choice.nodes.iter().all(|node| run.locks.is_stopped_by_another(driver.index, node));
        let applied = driver.inject(choice, name).await;
        if !is_stopped || !matches!(applied, Err(FaultError::NoTarget(_))) {
            return applied;
        }
        link.enter(Stage::Pending);
        tokio::select! {
            () = until_started(&run.cx, &choice.nodes) => {}
            () = link.until_over(run, &choice.nodes) => return applied,
        }
        driver.inject(choice, name).await
    }

    /// Waits for the fault's trigger, if it has one, and returns the first evidence.
    async fn await_effect(&mut self) -> Evidence {
        let Self { driver, link, choice, name, .. } = self;
        let footprint = driver.fault.footprint();
        let run = driver.run;
        let nemesis = &mut driver.fault.nemesis;
        let fired = loop {
            // After an error, the verification below says what is wrong.
            if nemesis.has_fired(&run.cx, choice, name).await.unwrap_or(true) {
                break true;
            }
            link.enter(Stage::Pending);
            tokio::select! {
                () = sleep(TRIGGER_POLL_INTERVAL) => {}
                () = link.until_over(run, &choice.nodes) => break false,
            }
        };
        // A store may well run on after a call that failed.
        let may_run_on = footprint.has_trigger && footprint.effect.excuses_crashes();
        if fired && footprint.restarts_services() && !may_run_on {
            run.locks.count_stop(&choice.nodes);
        }
        conclude(nemesis.verify(&run.cx, choice, name).await)
    }

    async fn heal(self, effect: Effect) -> Result<()> {
        let Self { mut driver, link, choice, event, name, .. } = self;
        let choice = &choice;
        let result = if effect == Effect::Skipped {
            let removed = driver.remove(choice, &name).await.map(drop);
            driver.run.locks.begin_recovery(driver.index);
            link.enter(Stage::Removed);
            // A trigger that never fired still owes the restarts that earlier faults left to it.
            let nodes = driver.run.locks.inherited_restarts(driver.index);
            let mut unrecorded = Evidence::new(Effect::Skipped, "");
            for node in driver.restart_services(&nodes, &mut unrecorded).await {
                link.fail(format!("{node} failed to restart"));
            }
            removed
        } else {
            let evidence = driver.undo(choice, &event, &name).await;
            driver.run.locks.begin_recovery(driver.index);
            if evidence.effect != Effect::Proven {
                link.fail(format!("{} was not healed", driver.fault.spec));
            }
            link.enter(Stage::Removed);
            let healed = driver.recover(choice, &event, &name, evidence).await;
            healed.map(|failed| {
                failed.iter().for_each(|node| link.fail(format!("{node} failed to restart")));
            })
        };
        if let Some(evidence) = &driver.evidence {
            link.conclude(evidence.effect, &evidence.summary);
        }
        driver.run.locks.unlock(driver.index);
        result
    }
}

/// Among containers a cut may begin to leak, and a paused operator may be replaced.
fn may_lapse(driver: &Driver<'_>) -> bool {
    driver.run.cx.cluster.orchestrator().is_some()
        && matches!(driver.fault.kind.family(), FaultFamily::Partition | FaultFamily::ControlPlane)
}

/// Records that a fault has ended with one of its members, and returns whether it has. The first evidence then stands,
/// for the time in which it was `leak_free`.
async fn record_loss(driver: &mut Driver<'_>, event: &FaultEvent, leak_free: Duration) -> bool {
    let loss = driver.struck.loss(&driver.run.cx).await;
    let Some((loss, mut evidence)) = loss.zip(driver.evidence.clone()) else { return false };
    evidence.summary += &format!("; it ended when {loss}");
    if may_lapse(driver) {
        set_field(&mut evidence.figures, Containers::LEAK_FREE_FIGURE, leak_free.as_nanos() as u64);
    }
    driver.record(event, FaultAction::Hold, Some(evidence)).await;
    true
}

/// Waits until every service of `nodes` has a process.
async fn until_started(cx: &FaultContext, nodes: &[String]) {
    for node in nodes {
        let Some(remote) = cx.cluster.remote(node) else { continue };
        for service in cx.system.services(remote.node()) {
            while !service.processes(&**remote).await.is_ok_and(|set| !set.is_empty()) {
                sleep(TRIGGER_POLL_INTERVAL).await;
            }
        }
    }
}
