//! The faults `delete-pod`, `drain` and `rolling-update`, in which the orchestrator replaces members. Each is proven
//! if the processes that its members had are gone from their hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::Process;
use deposed_agent::deployment::ListMemberProcesses;
use deposed_core::{
    Choice, ClusterView, Consent, Effect, Evidence, FaultContext, FaultError, Nemesis,
    NemesisHooks, Orchestrator, Placement, Remote, Steps, Target, TargetBias, data_mounts, quote,
};
use deposed_history::Disturbance;
use deposed_history::disturbance::Disk;
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::cordon::Cordon;
use crate::evidence::{ensure, eventually, on_nodes};
use crate::kind::{Built, FaultArgs};
use crate::kubernetes::{
    self, COMMAND_TIME, Pod, ensure_permitted, failure, get, is_kubernetes, kubectl,
};
use crate::target::among;
use crate::{Result, members};

/// The time that the orchestrator gets for one step, such as to end a pod after its grace period.
const STEP_TIME: Duration = Duration::from_secs(30);

/// The request that makes the orchestrator replace members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Delete,
    Drain,
    Update,
}

impl Action {
    /// Returns the commands by which it changes anything, for a dry run.
    pub(super) const fn commands(self) -> &'static str {
        match self {
            Self::Delete => "kubectl delete pod POD --wait=false",
            Self::Drain => {
                "kubectl patch node HOST ...    # cordon it, and later remove that cordon\n\
                 kubectl create --raw /api/v1/namespaces/NAMESPACE/pods/POD/eviction -f -    # only members"
            }
            Self::Update => {
                "kubectl rollout restart OWNER    # or containers.update, if there is one"
            }
        }
    }
}

pub(super) fn build(action: Action, args: &FaultArgs<'_>) -> Built {
    let target = args.spec.target.as_ref().map(|target| among(target, &args.node_names()));
    Ok(Box::new(Replacement {
        action,
        target: target.transpose()?,
        orchestrator: None,
        volatile: BTreeSet::new(),
        owners: BTreeSet::new(),
        grace: Duration::ZERO,
        old: Vec::new(),
        cordons: Vec::new(),
    }))
}

struct Replacement {
    action: Action,
    target: Option<Target>,
    orchestrator: Option<Arc<dyn Orchestrator>>,
    /// The members whose data may end with their container.
    volatile: BTreeSet<String>,
    /// The objects to restart in an update, as `KIND/NAME`.
    owners: BTreeSet<String>,
    /// The longest time that a pod may take to shut down.
    grace: Duration,
    /// The containers whose end the current injection has asked for.
    old: Vec<OldContainer>,
    cordons: Vec<Cordon>,
}

struct OldContainer {
    member: String,
    placement: Placement,
    remote: Arc<dyn Remote>,
    main: Option<Process>,
}

impl OldContainer {
    async fn of(orchestrator: &dyn Orchestrator, member: &str) -> Result<Self> {
        let place = orchestrator.placement(member).zip(orchestrator.pin(member));
        let (placement, remote) =
            place.ok_or_else(|| FaultError::NoTarget(format!("{member} has no container")))?;
        let main = remote.ask(ListMemberProcesses).await?.first().copied();
        Ok(Self { member: member.to_owned(), placement, remote, main })
    }

    async fn ensure_ended(&self) -> Result<()> {
        let processes = self.remote.ask(ListMemberProcesses).await?;
        ensure!(
            self.main.is_none_or(|main| !processes.contains(&main)),
            "{} still runs as before",
            self.member
        );
        Ok(())
    }

    /// Says where the member's successor runs. Fails if none does.
    fn successor(&self, orchestrator: &dyn Orchestrator) -> Result<String> {
        let now = orchestrator.placement(&self.member);
        let new = now.filter(|now| now.is_running && now.generation != self.placement.generation);
        let missing =
            || FaultError::Contradicted(format!("{} has no new container yet", self.member));
        Ok(format!("{} has a new container on {}", self.member, new.ok_or_else(missing)?.host))
    }
}

impl Replacement {
    async fn update(&self, orchestrator: &dyn Orchestrator) -> Result<()> {
        let containers = orchestrator.containers();
        if let Some(script) = &containers.update {
            let done = orchestrator.script("containers.update", script, containers.timeout).await;
            return done.map(drop).map_err(|error| failure(&error));
        }
        let mut args = vec!["rollout", "restart"];
        args.extend(self.owners.iter().map(String::as_str));
        kubectl(orchestrator, &args).await.map(drop)
    }

    async fn inspect_pods(
        &mut self,
        cx: &FaultContext,
        orchestrator: &dyn Orchestrator,
    ) -> Result<()> {
        let containers = orchestrator.containers();
        let restarts_owners = self.action == Action::Update && containers.update.is_none();
        let mut strangers = BTreeMap::new();
        for node in cx.cluster.nodes() {
            let pod = Pod::of(orchestrator, &node.name).await;
            let pod = pod.map_err(|error| FaultError::Unsupported(error.to_string()))?;
            if !cx.system.services(node).iter().all(|service| pod.keeps(service.data.as_deref())) {
                self.volatile.insert(node.name.to_string());
            }
            self.grace = self.grace.max(pod.grace());
            if restarts_owners {
                let (owner, pods) = restartable_owner(orchestrator, &pod).await?;
                *strangers.entry(owner).or_insert(pods) -= 1;
            } else if self.action != Action::Update && pod.owner().is_none() {
                let reason =
                    format!("the pod {} has no owner that would create it again", pod.name);
                return Err(FaultError::Unsupported(reason));
            }
        }
        if let Some((owner, _)) = strangers.iter().find(|(_, pods)| **pods != 0) {
            return Err(FaultError::Unsupported(format!(
                "{owner} also has pods that are no members; give [containers] an `update` command that spares them"
            )));
        }
        self.owners = strangers.into_keys().collect();
        Ok(())
    }

    async fn check_rights(&self, orchestrator: &dyn Orchestrator) -> Result<()> {
        for owner in &self.owners {
            ensure_permitted(orchestrator, &["patch", owner]).await?;
        }
        match self.action {
            Action::Delete => ensure_permitted(orchestrator, &["delete", "pods"]).await,
            Action::Drain => {
                ensure_permitted(orchestrator, &["patch", "nodes", "--all-namespaces"]).await?;
                ensure_permitted(orchestrator, &["create", "pods", "--subresource=eviction"]).await
            }
            Action::Update => Ok(()),
        }
    }
}

/// Returns the object whose `rollout restart` replaces a pod, and the number of its pods.
async fn restartable_owner(orchestrator: &dyn Orchestrator, pod: &Pod) -> Result<(String, i64)> {
    let mut owner = pod.owner();
    while let Some(name) = owner {
        let object = get(orchestrator, &[&name]).await?;
        let strategies = [&object["spec"]["updateStrategy"], &object["spec"]["strategy"]];
        match object["kind"].as_str() {
            Some("ReplicaSet") => owner = kubernetes::owner_of(&object),
            Some("StatefulSet" | "Deployment" | "DaemonSet")
                if strategies.iter().any(|strategy| strategy["type"] == "RollingUpdate") =>
            {
                let pods = object["spec"]
                    .get("replicas")
                    .unwrap_or(&object["status"]["desiredNumberScheduled"]);
                return Ok((name, pods.as_i64().unwrap_or(0)));
            }
            _ => break,
        }
    }
    Err(FaultError::Unsupported(format!(
        "the owner of the pod {} makes no rolling updates by itself; give [containers] an `update` command",
        pod.name
    )))
}

/// Evicts one pod, which `kubectl drain` cannot: its selector applies to all namespaces.
async fn evict(orchestrator: &dyn Orchestrator, pod: &Pod) -> Result<()> {
    let namespace = &orchestrator.containers().namespace;
    let eviction = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": { "name": pod.name, "namespace": namespace },
        "deleteOptions": { "preconditions": { "uid": pod.uid } },
    });
    let path = format!("/api/v1/namespaces/{namespace}/pods/{}/eviction", pod.name);
    let script = format!(
        "printf %s {} | kubectl create --raw {} -f -",
        quote(&eviction.to_string()),
        quote(&path)
    );
    // A disruption budget refuses until the operator has moved the leader away.
    let deadline = Instant::now() + STEP_TIME;
    loop {
        match orchestrator.script(&format!("evict {}", pod.name), &script, COMMAND_TIME).await {
            Err(_) if Instant::now() < deadline => sleep(Duration::from_secs(2)).await,
            result => return result.map(drop).map_err(|error| failure(&error)),
        }
    }
}

/// Returns whether a container of an engine has the directory `data` in a volume or a directory of its host.
async fn has_volume(
    orchestrator: &dyn Orchestrator,
    member: &str,
    data: Option<&str>,
) -> Result<bool> {
    let container = orchestrator.placement(member).map(|placement| placement.container);
    let Some(deposed_agent::member::ContainerId::Engine { id, .. }) = container else {
        return Ok(false);
    };
    let listed =
        orchestrator.command(&["inspect", "--format={{json .Mounts}}", &id], COMMAND_TIME).await;
    let mounts = serde_json::from_str(&listed.map_err(|error| failure(&error))?)?;
    let all = kubernetes::items(&mounts);
    let own = data_mounts(all, |one| one["Destination"].as_str().unwrap_or_default(), data);
    Ok(own.iter().any(|mount| mount["RW"] == true && mount["Type"] != "tmpfs"))
}

#[async_trait]
impl Nemesis for Replacement {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        match (self.action, &self.orchestrator) {
            (Action::Update, _) => Ok(members::choose_all(view)),
            (Action::Drain, Some(orchestrator)) => {
                // Hosts are drained one at a time, unless the user says otherwise.
                let usual = (view.bias != TargetBias::Leader).then_some(&Target::One);
                let choice = members::choose_nodes(self.target.as_ref().or(usual), view, rng)?;
                Ok(members::with_whole_hosts(&**orchestrator, &choice))
            }
            _ => members::choose_nodes(self.target.as_ref(), view, rng),
        }
    }

    /// The orchestrator brings the members back by itself, and a [`Cordon`] has its own record.
    fn undo_steps(&self, _: &Choice) -> Vec<(String, Steps)> {
        Vec::new()
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        let orchestrator = &**members::orchestrator(cx)?;
        self.old.clear();
        self.cordons.clear();
        let old = on_nodes(&choice.nodes, |member| OldContainer::of(orchestrator, member)).await?;
        if self.action == Action::Update {
            self.old.extend(old.into_values());
            return self.update(orchestrator).await;
        }
        let pods = on_nodes(&choice.nodes, |member| Pod::of(orchestrator, member)).await?;
        for host in members::chosen_hosts(choice) {
            self.cordons.push(Cordon::guard(
                orchestrator,
                kubernetes::node_name(orchestrator, &host)?,
                name,
            )?);
        }
        for cordon in &self.cordons {
            cordon.set(orchestrator).await?;
        }
        for (member, container) in old {
            match self.action {
                Action::Drain => evict(orchestrator, &pods[&member]).await?,
                _ => drop(
                    kubectl(orchestrator, &["delete", "pod", &pods[&member].name, "--wait=false"])
                        .await?,
                ),
            }
            self.old.push(container);
        }
        Ok(())
    }

    async fn verify(&mut self, cx: &FaultContext, choice: &Choice, _: &str) -> Result<Evidence> {
        let orchestrator = &**members::orchestrator(cx)?;
        let mut limit = self.grace + STEP_TIME;
        if self.action == Action::Update {
            limit = orchestrator.containers().timeout.max(limit * self.old.len() as u32);
        }
        let deadline = Instant::now() + limit;
        for old in &self.old {
            eventually(deadline.duration_since(Instant::now()), || old.ensure_ended()).await?;
        }
        for cordon in &self.cordons {
            ensure!(cordon.is_in_effect(orchestrator).await?, "somebody has removed the cordon");
        }
        let nodes = choice.nodes.join(" ");
        let mut summary = match self.action {
            Action::Delete => format!("{nodes} deleted"),
            Action::Drain => {
                format!("{} cordoned, {nodes} evicted", members::chosen_hosts(choice).join(" "))
            }
            Action::Update => format!("{nodes} updated"),
        };
        summary += "; the old processes have ended";
        for member in choice.nodes.iter().filter(|member| self.volatile.contains(*member)) {
            summary += &format!("; {member} had no persistent volume for its data");
        }
        Ok(Evidence::new(Effect::Proven, summary))
    }

    /// A member that does not return is for the restart to find, which follows.
    async fn heal(&mut self, cx: &FaultContext, _: &Choice, _: &str) -> Result<Evidence> {
        let orchestrator = &**members::orchestrator(cx)?;
        let mut parts = Vec::new();
        for cordon in &mut self.cordons {
            parts.push(cordon.remove(orchestrator).await?);
        }
        for old in &self.old {
            let successor = eventually(STEP_TIME, || async { old.successor(orchestrator) }).await;
            parts.push(successor.unwrap_or_else(|error| error.to_string()));
        }
        Ok(Evidence::new(Effect::Proven, parts.join("; ")))
    }
}

#[async_trait]
impl NemesisHooks for Replacement {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        let orchestrator = &**members::orchestrator(cx)?;
        if self.action == Action::Drain {
            members::ensure_consent(orchestrator, Consent::Hosts)?;
        }
        if is_kubernetes(orchestrator) {
            self.inspect_pods(cx, orchestrator).await?;
            return self.check_rights(orchestrator).await;
        }
        for node in cx.cluster.nodes() {
            let data = cx.system.services(node).into_iter().find_map(|service| service.data);
            if !has_volume(orchestrator, &node.name, data.as_deref()).await? {
                self.volatile.insert(node.name.to_string());
            }
        }
        Ok(())
    }

    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        self.orchestrator = cx.cluster.orchestrator().cloned();
        Ok(())
    }

    fn disturbance(&self, declared: Disturbance) -> Disturbance {
        if self.volatile.is_empty() {
            declared
        } else {
            Disturbance { disk: Disk::WipedAtOnce, ..declared }
        }
    }

    fn disturbance_on(&self, node: &str, _: &Choice, declared: Disturbance) -> Disturbance {
        let disk = if self.volatile.contains(node) { Disk::WipedAtOnce } else { Disk::Intact };
        Disturbance { disk, ..declared }
    }
}
