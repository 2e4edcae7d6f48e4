//! The adapter for faults that act on each target node independently.
//!
//! A [`NodeFault`] describes one node's part. The adapter selects nodes and services, checks the
//! ownership of data, runs all nodes concurrently and combines their evidence.

mod clocks;
mod target_node;

use std::collections::BTreeMap;

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_core::{
    Choice, ClusterView, Evidence, FaultContext, FaultError, InputError, Nemesis, NemesisHooks,
    Service, Steps, Target, TargetBias, data_disk,
};
use deposed_history::Disturbance;
use futures_util::future::join_all;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
pub(crate) use target_node::start_all_steps;
pub use target_node::{TargetNode, TargetService};

use crate::Result;
use crate::agents::Agents;
use crate::evidence::{at_node, combine, on_nodes};
use crate::kind::{Built, FaultArgs};
use crate::syntax::unknown;
use crate::target::among;

/// The part of a node that a fault acts on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultScope {
    /// The processes of the selected services.
    Processes,
    /// The data directory of the first selected service, and all services that share it.
    Directory,
    /// The file system under that directory, and all services of the node.
    Disk,
    /// The whole node, whether or not any service runs.
    Node,
}

/// One node's part of a fault. [`adapt`] turns it into a [`Nemesis`].
///
/// A fault that changes anything must supply [`undo_steps`](Self::undo_steps), so that the node
/// recovers even if the controller dies.
#[async_trait]
pub trait NodeFault: Send + Sync + 'static {
    /// The state kept for each node from injection to healing.
    type State: Default + Send + Sync;
    /// The part of a node that the fault acts on.
    const SCOPE: FaultScope = FaultScope::Processes;
    /// Whether the fault leaves out nodes on which its services are not running. If other faults
    /// have stopped all its nodes, a scenario injects it when they start.
    const NEEDS_PROCESSES: bool = matches!(Self::SCOPE, FaultScope::Processes);
    /// Whether the fault also hits auxiliary services, unless it names some.
    const HITS_AUXILIARY: bool = matches!(Self::SCOPE, FaultScope::Node);
    /// Whether the evidence of a disk fault shows by itself that a stopped store uses the data
    /// directory. Otherwise the store must have been seen to, since the run began.
    const SHOWS_USE_OF_DATA: bool = false;
    /// Whether the fault traces the store. It then has no target while a clock fault does, which after
    /// a drift or a suspend is until the store restarts.
    const TRACES: bool = false;

    /// Returns the effect on a node under the `parameters` of a choice, if that is more exact than what
    /// the kind of fault has `declared`.
    fn disturbance_on(
        &self,
        _node: &str,
        _parameters: &Value,
        declared: Disturbance,
    ) -> Disturbance {
        declared
    }

    /// Checks, from the system's description alone, that the fault applies to a service.
    ///
    /// # Errors
    /// If it does not. The service is left out, and the user sees the message only if that leaves
    /// no target or excludes a node that they named.
    fn applies_to(&self, _node: &str, _service: &Service) -> Result<(), InputError> {
        Ok(())
    }

    /// Reserves `nodes` against a limit for the whole run. Returns false if it would be exceeded.
    fn reserve(&self, _nodes: &[String]) -> bool {
        true
    }

    /// Draws the parameters of an injection as a JSON object.
    fn draw(&self, _nodes: &[String], _rng: &mut ChaCha8Rng) -> Value {
        json!({})
    }

    /// Returns the steps that undo the fault on a node, given the selected services and the
    /// drawn parameters. They are journaled before the injection, and the node takes them as root only if
    /// the controller dies or fails to heal the fault. So they must also succeed if nothing was
    /// injected. The built-in faults that the node's agent applies itself need none.
    fn undo_steps(&self, _node: &str, _services: &[Service], _parameters: &Value) -> Option<Steps> {
        None
    }

    /// Refuses a node on which the fault cannot work. Must not change anything.
    ///
    /// # Errors
    /// [`FaultError::Unsupported`], with the remedy. It refuses the run.
    async fn check(&self, _node: &TargetNode) -> Result<()> {
        Ok(())
    }

    /// Applies the fault.
    ///
    /// # Errors
    /// As for [`Nemesis::inject`]. [`Self::heal`] is called in any case.
    async fn inject(&self, node: &TargetNode, state: &mut Self::State) -> Result<()>;

    /// Sets off a fault that [`Self::inject`] has only prepared, on all nodes at the same moment.
    ///
    /// # Errors
    /// As for [`Self::inject`].
    async fn fire(&self, _node: &TargetNode) -> Result<()> {
        Ok(())
    }

    /// Returns whether the fault has struck on this node. See [`NemesisHooks::has_fired`].
    ///
    /// # Errors
    /// If the node cannot be asked. That ends the wait.
    async fn has_fired(&self, _node: &TargetNode, _state: &mut Self::State) -> Result<bool> {
        Ok(true)
    }

    /// Observes the effect of the fault, just after injecting and again just before healing. The
    /// fault is proven if the observation [holds](Observation::holds) on every node.
    ///
    /// # Errors
    /// [`FaultError::NoTarget`] if the fault turned out to change nothing on this node. Any other
    /// error makes the injection indeterminate.
    async fn verify(&self, node: &TargetNode, state: &mut Self::State) -> Result<Observation>;

    /// Returns what was measured on a node although [`Self::verify`] found that nothing changed.
    fn figures_if_skipped(&self, _state: &Self::State) -> Option<Value> {
        None
    }

    /// Removes the fault and observes that it is gone.
    ///
    /// # Errors
    /// If the fault may still be active. The call is then repeated, as it is after an observation
    /// that does not hold.
    async fn heal(&self, node: &TargetNode, state: &mut Self::State) -> Result<Observation>;
}

/// Builds the nemesis for `fault` on the target and the services that `args` names. Without a target,
/// each injection draws its own.
///
/// # Errors
/// If the target or a service is unknown, or if the fault applies to none of the selected services.
pub fn adapt<F: NodeFault>(fault: F, args: &FaultArgs<'_>) -> Built {
    let named = &args.spec.services;
    if F::SCOPE == FaultScope::Node && !named.is_empty() {
        return Err("this fault acts on whole nodes and cannot target a service".into());
    }
    let uses_data = matches!(F::SCOPE, FaultScope::Directory | FaultScope::Disk);
    if uses_data && named.len() > 1 {
        return Err("a disk fault acts on the data of one service; name only one".into());
    }
    let mut services = BTreeMap::<String, Vec<Service>>::new();
    let mut known = Vec::new();
    let mut obstacle = InputError::from("no service matches; name one as in kill@SERVICE");
    for node in args.nodes {
        for service in args.system.services(node) {
            known.extend((!known.contains(&service.name)).then(|| service.name.clone()));
            let selected = match named.is_empty() {
                true => !service.auxiliary || F::HITS_AUXILIARY,
                false => named.contains(&service.name),
            };
            match fault.applies_to(&node.name, &service) {
                _ if !selected => {}
                Err(reason) => obstacle = reason,
                Ok(()) if uses_data && service.data.is_none() => {
                    obstacle = "the service declares no `data` directory".into()
                }
                Ok(()) => services.entry(node.name.to_string()).or_default().push(service),
            }
        }
    }
    if let Some(name) = named.iter().find(|name| known.iter().all(|known| known != *name)) {
        return Err(unknown("service", name, known.iter().map(String::as_str)).into());
    }
    let target = args.spec.target.as_ref().map(|target| among(target, &args.node_names()));
    let target = target.transpose()?;
    let mut candidates: Vec<String> = services.keys().cloned().collect();
    match &target {
        _ if services.is_empty() => return Err(obstacle),
        Some(Target::Nodes(names)) => match names.iter().find(|name| !candidates.contains(name)) {
            Some(name) => return Err(format!("on {name}, {obstacle}").into()),
            None => candidates.clone_from(names),
        },
        Some(target) => drop(among(target, &candidates)?),
        None => {}
    }
    let agents = args.shared.agents.clone();
    let qualifier = (!named.is_empty()).then(|| named.join("+"));
    Ok(Box::new(Adapter {
        fault,
        target,
        qualifier,
        candidates,
        services,
        agents,
        active: Vec::new(),
        footprints: BTreeMap::new(),
        reaches: BTreeMap::new(),
        at_baseline: BTreeMap::new(),
        load_began: None,
    }))
}

struct Adapter<F: NodeFault> {
    fault: F,
    target: Option<Target>,
    qualifier: Option<String>,
    /// The nodes that can be targeted.
    candidates: Vec<String>,
    /// The selected services of each node.
    services: BTreeMap<String, Vec<Service>>,
    agents: Agents,
    active: Vec<(TargetNode, F::State)>,
    /// For disk faults, whether the store has been seen to use the data directory of each node.
    footprints: BTreeMap<String, Result<()>>,
    /// For disk faults, whether the store has been seen to write nowhere else on each node.
    reaches: BTreeMap<String, Result<()>>,
    /// For disk faults, each node before the first fault, unless its data was out of reach then. It
    /// stands in for a node whose store is stopped.
    at_baseline: BTreeMap<String, Result<TargetNode>>,
    /// For disk faults, the time of the baseline, which is taken just before the clients begin.
    load_began: Option<tokio::time::Instant>,
}

impl<F: NodeFault> Adapter<F> {
    /// Looks up the processes and data that the fault would act on now. Once the system is
    /// `deployed`, this fails unless the data directory provably belongs to the run.
    async fn resolve(&self, cx: &FaultContext, name: &str, deployed: bool) -> Result<TargetNode> {
        let remote = cx.remote(name)?.clone();
        let mut affected =
            self.services.get(name).cloned().ok_or_else(|| {
                FaultError::NoTarget(format!("the fault does not apply to {name}"))
            })?;
        let mut data = String::new();
        if matches!(F::SCOPE, FaultScope::Directory | FaultScope::Disk) {
            let declared = affected[0].data.clone().unwrap_or_default();
            data =
                if deployed { affected[0].owned_data(&*remote).await? } else { declared.clone() };
            let within = |a: &str, b: &str| std::path::Path::new(a).starts_with(b);
            affected = cx.system.services(remote.node());
            affected.retain(|service| {
                F::SCOPE == FaultScope::Disk
                    || service
                        .data
                        .as_ref()
                        .is_some_and(|dir| within(dir, &declared) || within(&declared, dir))
            });
        }
        affected.sort_by_key(|service| service.stage);
        let mut services = Vec::new();
        for service in affected {
            services.push(TargetService { processes: service.processes(&*remote).await?, service });
        }
        let agent = self.agents.on(&remote).await?;
        Ok(TargetNode {
            name: name.to_owned(),
            cx: cx.clone(),
            remote,
            agent,
            services,
            data,
            injection: String::new(),
            parameters: Value::Null,
        })
    }

    /// Looks for the store's files on the active nodes, unless an earlier injection found some.
    async fn find_footprints(&mut self) {
        let load_began = self.load_began;
        let mut searches = Vec::new();
        for (node, _) in &self.active {
            if matches!(self.footprints.get(&node.name), Some(Ok(())))
                || node.is_stopped() && F::SHOWS_USE_OF_DATA
            {
                continue;
            }
            let running = match self.at_baseline.get(&node.name) {
                Some(earlier) if node.is_stopped() => earlier.as_ref(),
                _ => Ok(node),
            };
            searches.push(async move {
                let found = match running {
                    Ok(running) => running.ensure_footprint(load_began).await,
                    Err(error) => Err(error.clone()),
                };
                (node.name.clone(), found)
            });
        }
        let found = join_all(searches).await;
        self.footprints.extend(found);
    }

    /// Looks for data beyond the fault's reach on the active nodes, unless an earlier injection
    /// found some: a store that has just restarted may not have opened it yet.
    async fn find_reaches(&mut self) {
        let mut searches = Vec::new();
        for (node, _) in &self.active {
            if !matches!(self.reaches.get(&node.name), Some(Err(FaultError::Contradicted(_)))) {
                searches.push(async { (node.name.clone(), node.ensure_reach().await) });
            }
        }
        let found = join_all(searches).await;
        self.reaches.extend(found);
    }

    /// Gives a file system of its own to the data that is in deposed's directory. Returns the reason why
    /// some node does not allow that.
    async fn make_disks(&self, cx: &FaultContext) -> Result<Option<String>> {
        let is_ours = |data: &String| std::path::Path::new(data).starts_with(data_disk::DATA_ROOT);
        let mut nodes = self.candidates.clone();
        nodes.retain(|node| {
            self.services[node].iter().filter_map(|service| service.data.as_ref()).any(is_ours)
        });
        let gib = cx.system.info().lab_disk_gib;
        let make = |node| async move { Ok(data_disk::make(&**cx.remote(node)?, gib).await?) };
        Ok(on_nodes(&nodes, make).await?.into_values().flatten().next())
    }

    async fn check(&self, cx: &FaultContext, deployed: bool) -> Result<Vec<TargetNode>> {
        let check = |name| async move {
            let node = self.resolve(cx, name, deployed).await?;
            self.fault.check(&node).await.map(|()| node)
        };
        Ok(on_nodes(&self.candidates, check).await?.into_values().collect())
    }
}

#[async_trait]
impl<F: NodeFault> Nemesis for Adapter<F> {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        let mut view = ClusterView { nodes: self.candidates.clone(), ..view.clone() };
        view.available.retain(|node| self.candidates.contains(node));
        if self.target.is_some() {
            view.bias = TargetBias::Any;
        }
        let mut target = self.target.clone().unwrap_or_else(|| Target::draw(&view, rng));
        // Rejection sampling: a fault with a limit accepts only some sets of nodes.
        for _ in 0..1000 {
            let nodes = target.select(&view, rng);
            if !nodes.is_empty() && self.fault.reserve(&nodes) {
                let mut parameters = self.fault.draw(&nodes, rng);
                parameters["target"] = match &self.qualifier {
                    Some(services) => format!("{target}@{services}").into(),
                    None => target.to_string().into(),
                };
                return Ok(Choice { nodes, parameters });
            }
            target = self.target.clone().unwrap_or(Target::One);
        }
        Err(FaultError::NoTarget(format!("no available node matches `{target}`")))
    }

    fn undo_steps(&self, choice: &Choice) -> Vec<(String, Steps)> {
        choice
            .nodes
            .iter()
            .filter_map(|node| {
                let services = self.services.get(node)?;
                Some((node.clone(), self.fault.undo_steps(node, services, &choice.parameters)?))
            })
            .collect()
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        self.active.clear();
        // A replayed choice has not been through `choose`.
        if !self.fault.reserve(&choice.nodes) {
            return Err(FaultError::NoTarget("a majority must keep its data".into()));
        }
        // Resolving every node first lets all refusals precede any change, and makes the fault
        // nearly simultaneous.
        for mut node in
            on_nodes(&choice.nodes, |node| self.resolve(cx, node, true)).await?.into_values()
        {
            (node.injection, node.parameters) = (name.to_owned(), choice.parameters.clone());
            if F::TRACES && node.has_own_clocks().await {
                self.active.clear();
                let reason =
                    format!("{} is traced for the sake of its clocks until it restarts", node.name);
                return Err(FaultError::NoTarget(reason));
            }
            if !F::NEEDS_PROCESSES || !node.is_stopped() {
                self.active.push((node, F::State::default()));
            }
        }
        if self.active.is_empty() {
            return Err(FaultError::NoTarget(format!(
                "the store is not running on {}",
                choice.nodes.join(" ")
            )));
        }
        if matches!(F::SCOPE, FaultScope::Directory | FaultScope::Disk) {
            self.find_footprints().await;
            self.find_reaches().await;
        }
        let steps: Vec<_> =
            self.active.iter_mut().map(|(node, state)| self.fault.inject(node, state)).collect();
        let results = join_all(steps).await;
        first_error(by_node(&self.active, results))?;
        let steps: Vec<_> = self.active.iter().map(|(node, _)| self.fault.fire(node)).collect();
        first_error(by_node(&self.active, join_all(steps).await))
    }

    async fn verify(&mut self, _: &FaultContext, _: &Choice, _: &str) -> Result<Evidence> {
        let steps: Vec<_> =
            self.active.iter_mut().map(|(node, state)| self.fault.verify(node, state)).collect();
        let results = join_all(steps).await;
        let mut results = by_node(&self.active, results);
        for (node, result) in &mut results {
            let searches = [&self.footprints, &self.reaches];
            if let Some(missed) =
                searches.iter().find_map(|by_node| by_node.get(node)?.as_ref().err())
            {
                *result = Err(missed.clone());
            }
        }
        let mut evidence = combine(results);
        for (node, state) in &self.active {
            if evidence.figures.get(&node.name).is_none()
                && let Some(figures) = self.fault.figures_if_skipped(state)
            {
                evidence.figures[&node.name] = figures;
            }
        }
        Ok(evidence)
    }

    async fn heal(&mut self, _: &FaultContext, _: &Choice, _: &str) -> Result<Evidence> {
        let steps: Vec<_> =
            self.active.iter_mut().map(|(node, state)| self.fault.heal(node, state)).collect();
        let results = join_all(steps).await;
        Ok(combine(by_node(&self.active, results)))
    }
}

#[async_trait]
impl<F: NodeFault> NemesisHooks for Adapter<F> {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        // Until setup, an attached store's processes would look like foreign users of its disk.
        if F::SCOPE == FaultScope::Disk && cx.system.info().attached {
            return Ok(());
        }
        let obstacle = if F::SCOPE == FaultScope::Disk { self.make_disks(cx).await? } else { None };
        match (self.check(cx, false).await, obstacle) {
            (Err(FaultError::Unsupported(reason)), Some(obstacle)) => Err(FaultError::Unsupported(
                format!("{reason} (deposed could not make one: {obstacle})"),
            )),
            (checked, _) => checked.map(drop),
        }
    }

    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        if matches!(F::SCOPE, FaultScope::Processes | FaultScope::Node) {
            return Ok(());
        }
        self.load_began = Some(tokio::time::Instant::now());
        let nodes = self.check(cx, true).await?;
        if !F::SHOWS_USE_OF_DATA {
            let mut searches = Vec::new();
            for node in nodes {
                searches.push(async move {
                    let reach = node.ensure_reach().await;
                    (node.name.clone(), reach.map(|()| node))
                });
            }
            self.at_baseline = join_all(searches).await.into_iter().collect();
        }
        Ok(())
    }

    fn disturbance_on(&self, node: &str, choice: &Choice, declared: Disturbance) -> Disturbance {
        self.fault.disturbance_on(node, &choice.parameters, declared)
    }

    async fn has_fired(&mut self, _: &FaultContext, _: &Choice, _: &str) -> Result<bool> {
        let steps: Vec<_> =
            self.active.iter_mut().map(|(node, state)| self.fault.has_fired(node, state)).collect();
        join_all(steps).await.into_iter().try_fold(true, |all, fired| Ok(fired? && all))
    }
}

fn first_error(results: Vec<(String, Result<()>)>) -> Result<()> {
    results.into_iter().try_for_each(|(node, result)| result.map_err(|error| at_node(&node, error)))
}

fn by_node<S, T>(active: &[(TargetNode, S)], results: Vec<T>) -> Vec<(String, T)> {
    active.iter().map(|(node, _)| node.name.clone()).zip(results).collect()
}
