//! The steps of one injection: announce, inject, undo and
//! recover. Each is recorded in the history with its evidence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_agent::{Spec, UndoSteps};
use deposed_core::scenario::Place;
use deposed_core::{
    Choice, ClusterView, Containers, Effect, EventSender, Evidence, FaultError, Losses,
    StateDetail, Stop, sample_states,
};
use deposed_history::{Disturbance, FaultAction, FaultEvent};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::coordinator::Coordinator;
use super::fault::Fault;
use super::replacement::StruckContainers;
use super::restart::{Restart, restart};
use crate::Result;
use crate::evidence::on_nodes;
use crate::membership::has_failed_to_join;

pub(super) const TRIGGER_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The time for a question to a node. One that does not answer at once must not hold up the experiment.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// The number of attempts to heal after the run has ended.
const FINAL_HEAL_ATTEMPTS: u32 = 4;
/// The least time without other faults in which a removed node has to join, besides a failover.
const JOIN_TIME: Duration = Duration::from_secs(30);
/// The changes of membership that a return can take: a node that is killed while it joins is removed and added again.
const JOIN_COMMANDS: u32 = 3;

/// One fault while it is being injected and healed.
pub(super) struct Driver<'a> {
    pub(super) fault: &'a mut Fault,
    pub(super) run: &'a Coordinator,
    pub(super) index: u32,
    pub(super) events: EventSender,
    stop: Stop,
    /// The place of the step that the injection belongs to, if a plan has it.
    pub(super) place: Option<Place>,
    /// The replicas that are without their data once it has struck, if it takes any.
    pub(super) losses: Option<Losses>,
    /// Whether it may leave nobody to carry out a failover.
    pub(super) leaves_unmanaged: bool,
    pub(super) struck: StruckContainers,
    history_closed: bool,
    /// The latest evidence for the current injection.
    pub(super) evidence: Option<Evidence>,
}

impl<'a> Driver<'a> {
    pub(super) fn new(
        fault: &'a mut Fault,
        run: &'a Coordinator,
        index: u32,
        events: EventSender,
        stop: Stop,
    ) -> Self {
        run.shared.damage.watch(events.activity());
        Self {
            fault,
            run,
            index,
            events,
            stop,
            place: None,
            losses: None,
            leaves_unmanaged: false,
            struck: StruckContainers::default(),
            history_closed: false,
            evidence: None,
        }
    }

    /// Records that the run is meant to inject this fault.
    pub(super) async fn record_plan(&mut self) {
        self.record(&self.event(0, &[], Value::Null), FaultAction::Plan, None).await;
    }

    /// Records that an injection begins. Returns the template for its events, and its name.
    pub(super) async fn announce(&mut self, choice: &Choice) -> (FaultEvent, String) {
        let id = self.run.allot_id();
        let name = format!(
            "{}-{id}",
            self.fault.kind.name.replace(|c: char| !c.is_ascii_alphanumeric(), "-")
        );
        let mut parameters = choice.parameters.clone();
        if self.leaves_unmanaged {
            set_field(&mut parameters, Containers::UNMANAGED_PARAMETER, true);
        }
        let disturbances = self.disturbances(choice);
        let event = FaultEvent { disturbances, ..self.event(id, &choice.nodes, parameters) };
        self.sample_positions(&choice.nodes).await;
        for node in &choice.nodes {
            if self.fault.footprint().powers_off()
                && !self.run.locks.is_stopped_by_another(self.index, node)
            {
                let _ = tokio::time::timeout(ANSWER_WAIT, self.run.note_lapse(node)).await;
            }
        }
        self.record(&event, FaultAction::Inject, None).await;
        (event, name)
    }

    /// Returns the effect of an injection on each of its nodes.
    pub(super) fn disturbances(&self, choice: &Choice) -> BTreeMap<String, Disturbance> {
        let Fault { kind, nemesis, is_partial, .. } = &*self.fault;
        let on_node = |node: &String| {
            let exact = nemesis.disturbance_on(node, choice, kind.disturbance);
            (node.clone(), Disturbance { is_partial: *is_partial, ..exact })
        };
        choice.nodes.iter().map(on_node).collect()
    }

    /// Returns the nodes on which the effect of an injection has a property.
    pub(super) fn nodes_where(
        &self,
        choice: &Choice,
        property: fn(Disturbance) -> bool,
    ) -> Vec<String> {
        let disturbances = self.disturbances(choice).into_iter();
        disturbances
            .filter(|&(_, disturbance)| property(disturbance))
            .map(|(node, _)| node)
            .collect()
    }

    /// Returns the nodes that an injection takes out of service.
    pub(super) fn disabled_nodes(&self, view: &ClusterView, choice: &Choice) -> Vec<String> {
        let mut nodes = BTreeSet::from_iter(self.nodes_where(choice, Disturbance::disables_node));
        nodes.extend(self.fault.nemesis.nodes_without_quorum(view, choice));
        Vec::from_iter(nodes)
    }

    /// Journals the fault's undo steps on their nodes, and applies it.
    pub(super) async fn inject(&mut self, choice: &Choice, name: &str) -> Result<()> {
        if self.history_closed {
            return Err(FaultError::NoTarget("the history is closed".into()));
        }
        self.struck = StruckContainers::note(&self.run.cx, self.fault, &choice.nodes).await;
        // A member's new container has no lease yet.
        for node in choice.nodes.iter().filter(|_| self.run.cx.cluster.orchestrator().is_some()) {
            self.run.shared.agents.on(self.run.cx.remote(node)?).await?.renew().await?;
        }
        for (node, steps) in self.fault.nemesis.undo_steps(choice) {
            let agent = self.run.shared.agents.on(self.run.cx.remote(&node)?).await?;
            let name = format!("{name}-undo");
            agent.apply(&name, Spec::UndoSteps(UndoSteps { name: name.clone(), steps })).await?;
        }
        self.fault.nemesis.inject(&self.run.cx, choice, name).await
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
        let locks = &self.run.locks;
        let command_time =
            self.run.cx.system.membership().map_or(Duration::ZERO, |own| own.timeout);
        let patience = JOIN_TIME.max(command_time * JOIN_COMMANDS) + self.run.timing.failover_limit;
        locks.begin_healing(self.index);
        let mut final_attempts = 0;
        let mut period = locks.healing_period();
        let mut since = Instant::now();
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
            return self.discard_undo_steps(choice, name).await.map(|()| choice.nodes.clone());
        }
        let healed = evidence.effect == Effect::Proven;
        let mut failed = Vec::new();
        if healed && self.fault.footprint().restarts_services() {
            failed = self.restart_services(&choice.nodes, &mut evidence).await;
            let seen = self.verify_restarted(choice, event, &failed).await;
            let seen = seen.filter(|_| failed.is_empty());
            evidence.summary.extend(seen.map(|summary| format!("; {summary}")));
        } else if healed {
            // A probe that failed because of the fault may have got a container killed.
            self.run.await_orchestrator().await;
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
        let later = conclude(later.transpose()?);
        let mut evidence = self.evidence.clone()?;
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
        if let Some(source) =
            cx.system.state_source().filter(|_| self.fault.footprint().restarts_services())
        {
            // Asking a store that is down would only run into the time limit.
            let up = nodes.iter().filter(|n| !self.run.locks.is_stopped_by_another(self.index, n));
            let remotes: Vec<_> = up.filter_map(|node| Some(&**cx.remote(node).ok()?)).collect();
            let sampling = sample_states(source, remotes, StateDetail::Position, &self.events);
            let _ = tokio::time::timeout(ANSWER_WAIT, sampling).await;
        }
    }

    /// Makes one attempt to remove the fault. On success, discards the journaled undo steps.
    /// A node that the store has fenced has to boot first.
    pub(super) async fn remove(&mut self, choice: &Choice, name: &str) -> Result<Evidence> {
        self.run.locks.begin_healing(self.index);
        while self.run.locks.is_fenced(self.index, &choice.nodes) {
            sleep(TRIGGER_POLL_INTERVAL).await;
        }
        self.struck.release_former(&self.run.cx, name).await;
        let evidence = self.fault.nemesis.heal(&self.run.cx, choice, name).await?;
        if evidence.effect == Effect::Proven {
            if self.fault.footprint().powers_off() {
                on_nodes(&choice.nodes, |node| self.run.restore_standing_delays(node)).await?;
            }
            self.discard_undo_steps(choice, name).await?;
        }
        Ok(evidence)
    }

    async fn discard_undo_steps(&self, choice: &Choice, name: &str) -> Result<()> {
        for (node, _) in self.fault.nemesis.undo_steps(choice) {
            let agent = self.run.shared.agents.on(self.run.cx.remote(&node)?).await?;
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
        let locks = &self.run.locks;
        locks.begin_recovery(self.index);
        let mut restarts = Vec::new();
        let mut failed = Vec::new();
        // A step of a series is verified after the restart, and keeps its node until then.
        let is_series = self.fault.nemesis.series().is_some();
        for node in nodes {
            restarts.push(async move {
                let outcome =
                    restart(self.run, node, self.events.activity(), self.stop.clone()).await;
                locks.note_restart(node, matches!(outcome, Restart::Ready | Restart::TakenOver));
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
                Restart::AwaitsOperator => {
                    failed.push(node.clone());
                    let state = "is up, but has not joined a store that needs its operator";
                    let figures = json!({ "failed_restart": format!("{node} {state}"), "awaits_operator": true });
                    set_field(&mut evidence.figures, node, figures);
                    state
                }
                Restart::NotStarted(reason) => {
                    failed.push(node.clone());
                    let mut figures = json!({ "failed_restart": reason });
                    set_field(&mut figures, Containers::NOT_STARTED_FIGURE, reason);
                    set_field(&mut evidence.figures, node, figures);
                    "could not be started"
                }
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

    fn is_stopped(&self) -> bool {
        self.history_closed || self.stop.is_set()
    }

    /// Builds the template for the events of one injection.
    fn event(&self, id: u64, nodes: &[String], mut parameters: Value) -> FaultEvent {
        if let Some(place) = self.place {
            set_field(&mut parameters, Place::PARAMETER, json!(place));
        }
        if let Some(losses) = self.losses {
            set_field(&mut parameters, Losses::PARAMETER, json!(losses));
        }
        FaultEvent {
            fault: self.fault.kind.name.clone(),
            id,
            spec: self.fault.spec.to_string(),
            action: FaultAction::Plan,
            choice: parameters.into(),
            nodes: nodes.to_vec(),
            disturbances: BTreeMap::new(),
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
            let event = FaultEvent { action, evidence, ..template.clone() };
            self.run.operator.observe(&event);
            self.history_closed = self.events.record(event.to_op()).await.is_err();
        }
    }

    pub(super) async fn record_skipped(&mut self, reason: String) {
        let event = self.event(self.run.allot_id(), &[], Value::Null);
        self.record(&event, FaultAction::Inject, None).await;
        self.record(&event, FaultAction::Inject, Some(Evidence::new(Effect::Skipped, reason)))
            .await;
    }
}

/// Turns a failure to collect evidence into indeterminate evidence.
pub(super) fn conclude(result: Result<Evidence>) -> Evidence {
    result.unwrap_or_else(|error| Evidence::new(Effect::Indeterminate, error.to_string()))
}

/// Turns a failure to apply a fault into evidence. Only one that found no target changed nothing.
pub(super) fn not_applied(error: &FaultError) -> Evidence {
    let skipped = matches!(error, FaultError::NoTarget(_));
    Evidence::new(if skipped { Effect::Skipped } else { Effect::Indeterminate }, error.to_string())
}

/// Sets a field, first wrapping any value from a custom nemesis that is not an object.
pub(super) fn set_field(object: &mut Value, key: &str, value: impl Into<Value>) {
    if !object.is_object() && !object.is_null() {
        *object = json!({ "value": object.take() });
    }
    object[key] = value.into();
}
