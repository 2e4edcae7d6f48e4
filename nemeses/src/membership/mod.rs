//! The `remove-member` fault: its injection removes a node from the cluster, and its healing adds the
//! node back.
//!
//! Both need a quorum, which other faults may deny for a while. So the removal goes on in the
//! background like an armed trigger, and a scenario does not wait for the healing. Until the node is
//! ready again, it is among the [`Removed`] nodes and takes no other fault but those of the network.

mod change;
mod poll;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Choice, ClusterView, Effect, Evidence, FaultContext, FaultError, MEMBERSHIP_FAULT, Membership,
    Nemesis, NemesisHooks, Node, Steps, Target,
};
use deposed_history::Disturbance;
use deposed_history::disturbance::Processes;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::JoinSet;

use self::change::{Change, WayBack};
pub use self::poll::MemberList;
use crate::Result;
use crate::evidence::on_nodes;
use crate::kind::{Built, FaultArgs, NemesisKind};
use crate::node_fault::start_all_steps;
use crate::shared::Removed;
use crate::syntax::{Keyword, log_uniform, option_index};
use crate::target::among;

const OPTIONS: [Keyword; 4] = [
    ("running", "remove the node while it runs"),
    ("stopped", "kill the node first, as if it had failed"),
    ("restarted", "once it is out, start it again with its old data"),
    ("interrupted", "kill it while it joins; combine options with +"),
];
/// The figure in the evidence of healing that names a node which the store did not take back.
const FAILED_JOIN: &str = "failed_join";

/// Returns whether an attempt to heal failed only because the store did not take a node back.
pub(crate) fn has_failed_to_join(healing: &Evidence) -> bool {
    healing
        .figures
        .as_object()
        .into_iter()
        .flatten()
        .any(|(_, figures)| figures.get(FAILED_JOIN).is_some())
}

pub(crate) fn kind() -> NemesisKind {
    let about = "remove a node from the cluster, then add it back";
    let targets =
        Target::KEYWORDS.into_iter().filter(|keyword| matches!(keyword.0, "one" | "primaries"));
    NemesisKind { targets: targets.collect(), ..NemesisKind::new(MEMBERSHIP_FAULT, about, build) }
        .with_options(&OPTIONS)
        .causing(Disturbance { is_removed: true, ..Processes::Stopped.into() })
        .tracing()
        .destructive()
}

fn build(args: &FaultArgs<'_>) -> Built {
    let membership = args.system.membership().filter(|membership| membership.can_remove());
    let membership = membership.ok_or_else(|| {
        let name = args.system.name();
        format!(
            "{name} does not say how a node leaves and joins; add [membership] to its description"
        )
    })?;
    let replicas = Vec::from_iter(membership.scripts.keys().cloned());
    if replicas.len() < 3 {
        let count = replicas.len();
        return Err(format!("a majority must stay, which needs 3 replicas, not {count}").into());
    }
    if !args.spec.services.is_empty() {
        return Err("this fault acts on whole nodes and cannot target a service".into());
    }
    let option = args.option();
    let mut stopped = None;
    let mut interrupted = false;
    let mut restarted = false;
    for word in option.iter().flat_map(|text| text.split('+')) {
        match OPTIONS[option_index(word, &OPTIONS)?].0 {
            "interrupted" => interrupted = true,
            "restarted" => restarted = true,
            state => stopped = Some(state == "stopped"),
        }
    }
    if membership.stop_first && stopped == Some(false) {
        return Err("the system's [membership] has `stop_first`, so use `stopped`".into());
    }
    let target = args.spec.target.as_ref().map(|target| among(target, &replicas)).transpose()?;
    match &target {
        None | Some(Target::One | Target::Primaries | Target::Role(_)) => {}
        Some(Target::Nodes(names)) if names.len() == 1 => {}
        Some(_) => {
            return Err("an injection removes one node; use `one`, `primaries` or a name".into());
        }
    }
    let start = |node: &Node| (node.name.to_string(), start_all_steps(&args.system.services(node)));
    Ok(Box::new(RemoveMember {
        start_steps: args.nodes.iter().map(start).collect(),
        restarted,
        interrupted,
        stopped: stopped.or(membership.stop_first.then_some(true)),
        membership: Arc::new(membership.clone()),
        target,
        removed: args.shared.removed.clone(),
        active: None,
    }))
}

struct RemoveMember {
    membership: Arc<Membership>,
    target: Option<Target>,
    /// Whether the node is killed first, unless each injection draws that.
    stopped: Option<bool>,
    /// Whether the node is restarted with its old data once it is out.
    restarted: bool,
    /// Whether it is killed while it joins.
    interrupted: bool,
    /// The steps that start the services of each node.
    start_steps: BTreeMap<String, Steps>,
    removed: Removed,
    active: Option<MembershipInjection>,
}

#[derive(Serialize, Deserialize)]
struct Parameters {
    target: String,
    stopped: bool,
    #[serde(default)]
    restarted: bool,
    /// The place among the other members at which the turns to run a command begin.
    first_turn: usize,
    /// The time after which the node is killed, if it has been added and is not yet ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    kill_after_ms: Option<u64>,
}

struct MembershipInjection {
    change: Arc<Change>,
    /// The task that removes the node, until its result is in `evidence`.
    removal: JoinSet<Result<String>>,
    evidence: Result<String>,
    way_back: WayBack,
}

impl MembershipInjection {
    /// Waits until the node is out, or the attempts to remove it have been given up.
    async fn finish_removal(&mut self) {
        if let Some(Ok(result)) = self.removal.join_next().await {
            self.evidence = result;
        }
    }
}

#[async_trait]
impl Nemesis for RemoveMember {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        let replicas = &self.membership.scripts;
        let mut view = view.clone();
        view.available.retain(|node| replicas.contains_key(node));
        let target = self.target.clone().unwrap_or_else(|| match Target::draw(&view, rng) {
            Target::Primaries => Target::Primaries,
            _ => Target::One,
        });
        let mut nodes = target.select(&view, rng);
        nodes.truncate(1);
        if nodes.is_empty() {
            return Err(FaultError::NoTarget(format!("no available node matches `{target}`")));
        }
        let parameters = json!(Parameters {
            target: target.to_string(),
            stopped: self.stopped.unwrap_or_else(|| rng.random()),
            restarted: self.restarted,
            first_turn: rng.random_range(0..replicas.len() - 1),
            kill_after_ms: self.interrupted.then(|| log_uniform(1.0..500.0, rng) as u64),
        });
        Ok(Choice { nodes, parameters })
    }

    /// Without the controller, a node can only be started again. It cannot have itself added.
    fn undo_steps(&self, choice: &Choice) -> Vec<(String, Steps)> {
        let steps = |node: &String| Some((node.clone(), self.start_steps.get(node)?.clone()));
        choice.nodes.iter().filter_map(steps).collect()
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        let Parameters { stopped, restarted, first_turn, kill_after_ms, .. } =
            Parameters::deserialize(&choice.parameters)?;
        let replicas = &self.membership.scripts;
        let node = match &choice.nodes[..] {
            [node] if replicas.contains_key(node) => node,
            _ => return Err(FaultError::NoTarget(format!("{name} must name one replica"))),
        };
        if !self.removed.reserve(node, replicas.len()) {
            return Err(FaultError::NoTarget("a majority of the replicas must stay".into()));
        }
        let membership = self.membership.clone();
        let removed = self.removed.clone();
        let change = Arc::new(Change::new(cx.clone(), membership, removed, node, first_turn));
        let mut removal = JoinSet::new();
        let remover = change.clone();
        removal.spawn(async move {
            let evidence = remover.remove(stopped).await?;
            Ok(if restarted { evidence + &remover.restart_outside().await } else { evidence })
        });
        let evidence = Err(FaultError::Contradicted("the removal was cut off".into()));
        let way_back = WayBack::new(kill_after_ms.map(Duration::from_millis));
        self.active = Some(MembershipInjection { change, removal, evidence, way_back });
        Ok(())
    }

    async fn verify(&mut self, _: &FaultContext, _: &Choice, _: &str) -> Result<Evidence> {
        let Some(injection) = &mut self.active else { return Ok(nothing_changed(Effect::Skipped)) };
        injection.finish_removal().await;
        Ok(Evidence::new(Effect::Proven, injection.evidence.clone()?))
    }

    async fn heal(&mut self, _: &FaultContext, choice: &Choice, _: &str) -> Result<Evidence> {
        let Some(injection) = &mut self.active else { return Ok(nothing_changed(Effect::Proven)) };
        let summary = match injection.change.bring_back(&mut injection.way_back).await {
            Err(FaultError::Contradicted(reason)) => {
                let figures = choice.nodes.iter().map(|node| (node, json!({ FAILED_JOIN: true })));
                let effect = Effect::Indeterminate;
                let figures = figures.collect();
                return Ok(Evidence { effect, summary: reason, figures });
            }
            other => other?,
        };
        self.removed.release(&choice.nodes);
        self.active = None;
        Ok(Evidence::new(Effect::Proven, summary))
    }
}

#[async_trait]
impl NemesisHooks for RemoveMember {
    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        let replicas = Vec::from_iter(self.membership.scripts.keys().cloned());
        if self.membership.wipe {
            on_nodes(&replicas, |node| async move {
                for service in
                    change::services(cx, node)?.iter().filter(|service| service.data.is_some())
                {
                    let owned = service.owned_data(&**cx.remote(node)?).await;
                    owned.map_err(|error| FaultError::Unsupported(error.to_string()))?;
                }
                Ok(())
            })
            .await?;
        }
        // A list that left out a member would make us delete that member's data.
        MemberList::of(cx, &self.membership).await.map(drop)
    }

    async fn has_fired(&mut self, _: &FaultContext, _: &Choice, _: &str) -> Result<bool> {
        let Some(injection) = &mut self.active else { return Ok(true) };
        if let Some(Ok(result)) = injection.removal.try_join_next() {
            injection.evidence = result;
        }
        Ok(injection.removal.is_empty())
    }

    async fn before_healing(&mut self) {
        if let Some(injection) = &mut self.active {
            injection.finish_removal().await;
            // Healing tries again, and reports the error.
            let _ = injection.change.stop().await;
        }
    }
}

fn nothing_changed(effect: Effect) -> Evidence {
    Evidence::new(effect, "no node is out")
}
