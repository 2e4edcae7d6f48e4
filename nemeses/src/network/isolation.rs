//! The faults `api-partition`, `host-api-partition` and `host-partition`. The far end may have no agent, so the
//! member or its host drops both directions.
//!
//! As for any partition, the evidence is the traffic that was there anyway. A cut is disproven if a connection
//! received data across it, or if the host's kubelet renewed its lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_agent::network::{Handshake, Network, chain_name};
use deposed_agent::{BlockAction, Cut, Roaming, Spec, SshExemption};
use deposed_core::{
    Choice, ClusterView, Effect, Evidence, FaultContext, FaultError, Nemesis, NemesisHooks,
    Orchestrator, Steps, Target, majority, minority,
};
use deposed_history::Disturbance;
use deposed_history::disturbance::Links;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::firewall::blocked_packets;
use super::grudge::Grudge;
use super::partition::{IN_FLIGHT, TRAFFIC_WAIT, find_leak, ping};
use super::topology::{Topology, connections_on};
use super::traffic::Traffic;
use crate::evidence::{ensure, eventually, on_nodes};
use crate::kind::{Built, FaultArgs};
use crate::kubernetes::{self, ApiServer};
use crate::shared::SharedState;
use crate::target::among;
use crate::{Result, members};

/// The time in which the API server answers, unless another fault has stopped it.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// The name of the API server among the obstructed links. No node can have it.
pub(super) const API_SERVER: &str = "the API server";

/// The two sides of a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sides {
    MemberAndApi,
    HostAndApi,
    /// The far side has the other hosts, their pods and the API server.
    HostAndRest,
}

pub(crate) fn build(sides: Sides, args: &FaultArgs<'_>) -> Built {
    let target = args.spec.target.as_ref().map(|target| among(target, &args.node_names()));
    Ok(Box::new(Isolation {
        sides,
        target: target.transpose()?,
        shared: SharedState { agents: args.shared.agents.apart(), ..args.shared.clone() },
        orchestrator: None,
        api: ApiServer::default(),
        node_networks: Vec::new(),
        members: Topology::default(),
        hosts: Topology::default(),
        pingable: BTreeMap::new(),
        connected: BTreeSet::new(),
        grudge: Grudge::default(),
        applied_at: Instant::now(),
        renewals: BTreeMap::new(),
        leak: None,
    }))
}

struct Isolation {
    sides: Sides,
    target: Option<Target>,
    shared: SharedState,
    orchestrator: Option<Arc<dyn Orchestrator>>,
    api: ApiServer,
    node_networks: Vec<(String, Vec<Network>)>,
    members: Topology,
    hosts: Topology,
    /// The hosts that each host could ping before any fault.
    pingable: BTreeMap<String, Vec<String>>,
    /// The members or hosts that could connect to the API server before any fault.
    connected: BTreeSet<String>,
    /// The links between members that the current cut severs.
    grudge: Grudge,
    applied_at: Instant,
    /// The time in the lease of each host's kubelet, as first read during the current cut.
    renewals: BTreeMap<String, Value>,
    /// Traffic that crossed the current cut.
    leak: Option<String>,
}

impl Isolation {
    /// Returns the context whose nodes get the rules: the members, or the hosts.
    fn site(&self, cx: &FaultContext) -> Result<FaultContext> {
        if self.sides == Sides::MemberAndApi { Ok(cx.clone()) } else { members::on_hosts(cx) }
    }

    /// Returns those of its nodes that a choice cuts off.
    fn near_side(&self, choice: &Choice) -> Vec<String> {
        if self.sides == Sides::MemberAndApi {
            choice.nodes.clone()
        } else {
            members::chosen_hosts(choice)
        }
    }

    /// Returns the addresses of a host and its pods, and those of all others.
    fn networks(
        &self,
        cx: &FaultContext,
        host: &str,
    ) -> Result<(BTreeSet<Network>, BTreeSet<Network>)> {
        let orchestrator = &**members::orchestrator(cx)?;
        let name = kubernetes::node_name(orchestrator, host)?;
        let mut own = BTreeSet::new();
        let mut others = BTreeSet::new();
        let mut add = |is_own, networks: Vec<Network>| {
            if is_own { own.extend(networks) } else { others.extend(networks) }
        };
        for (node, networks) in &self.node_networks {
            add(*node == name, networks.clone());
        }
        for other in self.hosts.hosts.keys() {
            add(
                other == host,
                self.hosts.addresses(other).into_iter().map(Network::from).collect(),
            );
        }
        for placement in orchestrator.placements().borrow().values() {
            add(
                placement.host == host,
                placement.addresses.iter().copied().map(Network::from).collect(),
            );
        }
        // Some network plugins ignore the ranges that Kubernetes has given to the hosts.
        others.retain(|other| own.iter().all(|own| !other.contains(own.address)));
        Ok((own, others))
    }

    /// Refuses a host that the cluster or deposed cannot do without.
    fn check_host(&self, cx: &FaultContext, host: &str) -> Result<()> {
        let (own, _) = self.networks(cx, host)?;
        let is_own = |ip| own.iter().any(|network| network.contains(ip));
        let mut ssh_sources = self.hosts.hosts.values().filter_map(|one| Some(one.ssh?.ip()));
        let is_local = self.hosts.hosts[host].ssh.is_some_and(|ssh| ssh.ip().is_loopback())
            || super::clients::is_own_address(members::on_hosts(cx)?.remote(host)?.node().addr);
        let reason = if self.api.ips().into_iter().any(is_own) {
            "runs the API server, so it cannot be cut off from that"
        } else if is_local || ssh_sources.any(is_own) {
            "carries deposed's own channel, which this would cut; run deposed on another machine"
        } else {
            return Ok(());
        };
        Err(FaultError::Unsupported(format!("{host} {reason}")))
    }

    fn spec(&self, cx: &FaultContext, node: &str, name: &str) -> Result<Spec> {
        let topology = if self.sides == Sides::MemberAndApi { &self.members } else { &self.hosts };
        let host = &topology.hosts[node];
        let mut networks = BTreeSet::from_iter(self.api.ips().into_iter().map(Network::from));
        if self.sides == Sides::HostAndRest {
            networks.extend(self.networks(cx, node)?.1);
        }
        networks.retain(|network| network.address.is_ipv4() || host.firewall.filters_ipv6);
        let ssh = host.ssh.map(|ssh| SshExemption::ToSshd { from: ssh.ip(), port: ssh.port() });
        Ok(Spec::Cut(Cut {
            chain: chain_name(name),
            exemptions: ssh.into_iter().collect(),
            sources: BTreeSet::new(),
            connections: BTreeSet::new(),
            networks,
            roaming: Roaming::default(),
            action: BlockAction::Drop,
            ports: if self.severs_members() {
                self.members.store_traffic.0.clone()
            } else {
                self.api.ports()
            },
            all_traffic: self.sides == Sides::HostAndRest,
        }))
    }

    fn severs_members(&self) -> bool {
        self.grudge.links().next().is_some()
    }

    /// Names the traffic that is the evidence.
    fn counted(&self) -> &'static str {
        if self.severs_members() { "the store's packets" } else { "the API server's packets" }
    }

    async fn count_dropped(
        &self,
        site: &FaultContext,
        nodes: &[String],
        name: &str,
    ) -> Result<BTreeMap<String, u64>> {
        let count = |node| async move {
            self.shared.agents.on(site.remote(node)?).await?.verify(name).await?;
            Ok(blocked_packets(&**site.remote(node)?, name, true).await?.values().sum::<u64>())
        };
        let dropped = on_nodes(nodes, count).await?;
        ensure!(
            dropped.values().any(|&packets| packets > 0),
            "none of {} was dropped",
            self.counted()
        );
        Ok(dropped)
    }

    async fn find_leak(&mut self, cx: &FaultContext, choice: &Choice) -> Result<Option<String>> {
        // Unlike the rules in a member, those of a host can be bypassed. So even the first look must be able to tell.
        tokio::time::sleep((3 * IN_FLIGHT).saturating_sub(self.applied_at.elapsed())).await;
        let window = self.applied_at.elapsed().saturating_sub(IN_FLIGHT);
        let mut present = cx.node_names();
        let moved = moved_members(cx, choice);
        present.retain(|member| members::address(cx, member).is_ok() && !moved.contains(member));
        for (member, ends) in connections_on(cx, &present, &Traffic(self.api.ports())).await? {
            let mut active =
                ends.iter().filter(|end| end.last_received.is_some_and(|age| age < window));
            if choice.nodes.contains(&member)
                && active.any(|end| self.api.addresses.contains(&end.peer))
            {
                return Ok(Some(format!("{member} still receives data from the API server")));
            }
        }
        for host in members::chosen_hosts(choice) {
            if let Some(now) = last_renewal(&**members::orchestrator(cx)?, &host).await
                && *self.renewals.entry(host.clone()).or_insert_with(|| now.clone()) != now
            {
                return Ok(Some(format!("the kubelet of {host} still reaches the API server")));
            }
        }
        find_leak(
            cx,
            &self.members,
            &self.members.store_traffic,
            &present,
            &self.grudge,
            self.applied_at,
        )
        .await
    }

    async fn reaches_api(&self, site: &FaultContext, node: &str) -> Result<bool> {
        let addresses = self.api.endpoints.iter().copied().collect();
        Ok(site.remote(node)?.ask(Handshake { addresses, within: ANSWER_TIME }).await?)
    }

    /// Fails unless a member or host reaches all that it did before any fault. Returns what that is.
    async fn ensure_reconnected(&self, site: &FaultContext, node: &str) -> Result<Vec<String>> {
        let mut peers = self.pingable.get(node).cloned().unwrap_or_default();
        peers.retain(|peer| peer != node);
        let answered = ping(site, node, &peers).await?;
        for peer in &peers {
            ensure!(answered.contains(peer), "{peer} is still unreachable");
        }
        if self.connected.contains(node) {
            ensure!(self.reaches_api(site, node).await?, "the API server is still unreachable");
            peers.push(API_SERVER.into());
        }
        Ok(peers)
    }
}

/// Returns the members that have left the hosts of a choice.
fn moved_members(cx: &FaultContext, choice: &Choice) -> Vec<String> {
    let hosts = members::chosen_hosts(choice);
    let has_moved = |member: &&String| {
        members::placement(cx, member).is_some_and(|now| !hosts.contains(&now.host))
    };
    choice.nodes.iter().filter(|_| !hosts.is_empty()).filter(has_moved).cloned().collect()
}

/// Returns the time at which a host's kubelet last renewed its lease, if the API server tells.
async fn last_renewal(orchestrator: &dyn Orchestrator, host: &str) -> Option<Value> {
    let args = ["--namespace=kube-node-lease", "lease", &orchestrator.name_of_host(host)?];
    let lease = tokio::time::timeout(ANSWER_TIME, kubernetes::get(orchestrator, &args)).await;
    lease.ok()?.ok()?["spec"].get("renewTime").cloned()
}

#[async_trait]
impl Nemesis for Isolation {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        let choice = members::choose_nodes(self.target.as_ref(), view, rng)?;
        Ok(match self.orchestrator.as_ref().filter(|_| self.sides != Sides::MemberAndApi) {
            Some(orchestrator) => members::with_whole_hosts(&**orchestrator, &choice),
            None => choice,
        })
    }

    /// The agent journals the undo of what it applies.
    fn undo_steps(&self, _: &Choice) -> Vec<(String, Steps)> {
        Vec::new()
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        self.members.refresh_addresses(cx, &choice.nodes).await?;
        self.grudge = Grudge::default();
        for host in members::chosen_hosts(choice) {
            self.check_host(cx, &host).map_err(|error| FaultError::NoTarget(error.to_string()))?;
            if self.sides == Sides::HostAndRest {
                let inside = members::members_on(&**members::orchestrator(cx)?, &[host]);
                let outside =
                    Vec::from_iter(cx.node_names().into_iter().filter(|one| !inside.contains(one)));
                self.grudge.cut(&inside, &outside);
            }
        }
        self.shared.obstructed.add(name, self.grudge.links().chain([(API_SERVER, API_SERVER)]));
        let (this, site) = (&*self, &self.site(cx)?);
        let apply = |node| async move {
            this.shared
                .agents
                .on(site.remote(node)?)
                .await?
                .apply(name, this.spec(cx, node, name)?)
                .await
        };
        on_nodes(&self.near_side(choice), apply).await?;
        (self.applied_at, self.leak) = (Instant::now(), None);
        self.renewals.clear();
        Ok(())
    }

    async fn verify(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let (site, near_side) = (self.site(cx)?, self.near_side(choice));
        let (names, nodes) = (near_side.join(" "), choice.nodes.join(" "));
        let cut = match self.sides {
            Sides::MemberAndApi => format!("{nodes} | the API server"),
            Sides::HostAndApi => format!("host {names} with {nodes} | the API server"),
            Sides::HostAndRest => {
                format!("host {names} with {nodes} | the other hosts and the API server")
            }
        };
        let wait = TRAFFIC_WAIT.saturating_sub(self.applied_at.elapsed());
        let dropped = eventually(wait, || self.count_dropped(&site, &near_side, name)).await;
        if self.leak.is_none() {
            self.leak = self.find_leak(cx, choice).await?;
        }
        let dropped = match (dropped, self.leak.clone()) {
            (_, Some(reason)) | (Err(FaultError::Contradicted(reason)), None) => {
                return Ok(Evidence::new(Effect::Indeterminate, format!("{cut}: {reason}")));
            }
            (dropped, None) => dropped?,
        };
        let total: u64 = dropped.values().sum();
        let mut figures = Value::from_iter(
            dropped.iter().map(|(node, packets)| (node, json!({ "packets": packets }))),
        );
        for member in self.grudge.receivers() {
            if self.grudge.senders(&member).count() + 1 == cx.cluster.nodes().len() {
                figures[member]["isolated"] = true.into();
            }
        }
        let mut summary = format!("{cut}: {total} of {} dropped", self.counted());
        for member in moved_members(cx, choice) {
            summary += &format!("; it ended for {member} when that was replaced on another host");
        }
        Ok(Evidence { effect: Effect::Proven, summary, figures })
    }

    async fn heal(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let (this, site) = (&*self, &self.site(cx)?);
        let mut nodes = self.near_side(choice);
        on_nodes(&nodes, |node| super::links::remove(&this.shared.agents, site, node, name))
            .await?;
        self.shared.obstructed.remove(name);
        if self.shared.obstructed.separate(API_SERVER, API_SERVER) {
            return Ok(Evidence::new(Effect::Proven, "rules removed; other faults remain"));
        }
        nodes.retain(|node| members::address(site, node).is_ok());
        let mut summary = String::from("rules removed");
        for (node, reached) in on_nodes(&nodes, |node| this.ensure_reconnected(site, node)).await? {
            summary.extend(
                (!reached.is_empty()).then(|| format!("; {node} reaches {}", reached.join(", "))),
            );
        }
        Ok(Evidence::new(Effect::Proven, summary))
    }
}

#[async_trait]
impl NemesisHooks for Isolation {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        let orchestrator = members::orchestrator(cx)?;
        self.api = ApiServer::find(&**orchestrator).await?;
        self.members = Topology::survey(cx).await?;
        if self.sides == Sides::MemberAndApi {
            if orchestrator.placements().borrow().values().any(|one| one.uses_host_network) {
                return Err(FaultError::Unsupported(
                    "a member in its host's network cannot be cut off alone; use `host-api-partition`".into(),
                ));
            }
            return Ok(());
        }
        self.hosts = Topology::survey(&members::on_hosts(cx)?).await?;
        self.node_networks = kubernetes::node_networks(&**orchestrator).await?;
        members::hosts_of(&**orchestrator, &cx.node_names())
            .iter()
            .try_for_each(|host| self.check_host(cx, host))
    }

    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        self.orchestrator = cx.cluster.orchestrator().cloned();
        self.members.discover_store_ports(cx).await?;
        let site = self.site(cx)?;
        let nodes = site.node_names();
        let mut connected = on_nodes(&nodes, |node| self.reaches_api(&site, node)).await?;
        connected.retain(|_, is_connected| *is_connected);
        self.connected = connected.into_keys().collect();
        if self.sides == Sides::HostAndRest {
            self.pingable = on_nodes(&nodes, |node| ping(&site, node, &nodes)).await?;
        }
        Ok(())
    }

    async fn look_for_leak(
        &mut self,
        cx: &FaultContext,
        choice: &Choice,
    ) -> Result<Option<String>> {
        self.find_leak(cx, choice).await
    }

    fn nodes_without_quorum(&self, view: &ClusterView, choice: &Choice) -> Vec<String> {
        // A leader that is cut off from the API server may lose its lease, or be given up by its operator.
        if choice.nodes.len() < majority(view.nodes.len()) {
            choice.nodes.clone()
        } else {
            Vec::new()
        }
    }

    fn disturbance_on(&self, _: &str, choice: &Choice, declared: Disturbance) -> Disturbance {
        let members = self.members.hosts.len();
        let has_all_on_one_host =
            choice.nodes.len() == members && members::chosen_hosts(choice).len() == 1;
        let links = if self.sides != Sides::HostAndRest || has_all_on_one_host {
            Links::Intact
        } else if choice.nodes.len() <= minority(members) {
            Links::CutOff
        } else {
            Links::Cut
        };
        Disturbance { links, ..declared }
    }
}
