//! The faults `slow-api` and `slow-operator`, which delay the packets that the API server or the operator receives.
//! Each is proven if it has held such packets back. Those of deposed's own kubectl are not delayed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::{LinkEffect, LinkFault, Shape, Spec};
use deposed_core::{
    Choice, Cluster, ClusterView, Consent, DEFAULT_FAILOVER_TIME, Effect, Evidence, FaultContext,
    FaultError, Nemesis, NemesisHooks, Remote, Steps,
};
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use serde_json::json;

use super::isolation::API_SERVER;
use super::links;
use super::partition::TRAFFIC_WAIT;
use super::topology::Topology;
use crate::evidence::{ensure, eventually, on_nodes};
use crate::kind::{Built, FaultArgs};
use crate::kubernetes::{ApiServer, is_kubernetes};
use crate::shared::SharedState;
use crate::syntax::{Keyword, TIME_UNITS, log_uniform, quantity};
use crate::{Result, members};

pub(crate) const OPTIONS: [Keyword; 1] = [("2s", "the delay of each packet")];
/// The longest delay that the table of links takes.
const DELAY_MAX_MS: f64 = 60e3;

/// A program that decides about the store without being a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Manager {
    ApiServer,
    Operator,
}

impl Manager {
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::ApiServer => API_SERVER,
            Self::Operator => "the operator",
        }
    }
}

/// Returns the host and the port of every instance of the API server.
pub(crate) async fn api_instances(
    cx: &FaultContext,
    api: &ApiServer,
) -> Result<Vec<(Arc<dyn Remote>, u16)>> {
    let site = members::on_hosts(cx)?;
    let mut hosts = Topology::default();
    hosts.refresh_addresses(&site, &site.node_names()).await?;
    let mut instances = Vec::new();
    for endpoint in &api.endpoints {
        let Some(host) = hosts.owner(endpoint.ip()) else {
            return Err(FaultError::Unsupported(format!(
                "the API server at {endpoint} is out of deposed's reach; add its host to cluster.toml if you can"
            )));
        };
        instances.push((site.remote(host)?.clone(), endpoint.port()));
    }
    Ok(instances)
}

pub(crate) fn build(manager: Manager, args: &FaultArgs<'_>) -> Built {
    let parse = |text| {
        let ms = quantity(text, TIME_UNITS).filter(|ms| (1.0..=DELAY_MAX_MS).contains(ms));
        ms.ok_or("expected a delay from 1ms to 60s, such as 2s")
    };
    Ok(Box::new(Latency {
        manager,
        delay_ms: args.option().map(parse).transpose()?,
        failover_time: args.system.info().failover_time.unwrap_or(DEFAULT_FAILOVER_TIME),
        shared: args.shared.clone(),
        api: ApiServer::default(),
        hosts: Topology::default(),
        members: Topology::default(),
        receivers: Cluster::new(Vec::new()),
    }))
}

struct Latency {
    manager: Manager,
    delay_ms: Option<f64>,
    failover_time: Duration,
    shared: SharedState,
    api: ApiServer,
    hosts: Topology,
    members: Topology,
    /// The hosts or containers that delay packets in the current injection.
    receivers: Cluster,
}

impl Latency {
    /// Returns the hosts or containers that are to delay packets, and the addresses of the senders.
    async fn ends(&self, cx: &FaultContext) -> Result<(Vec<Arc<dyn Remote>>, BTreeSet<IpAddr>)> {
        let orchestrator = &**members::orchestrator(cx)?;
        let placements = orchestrator.placements().borrow().clone();
        let mut senders =
            BTreeSet::from_iter(placements.into_values().flat_map(|one| one.addresses));
        let operators = members::operators(cx).await;
        if self.manager == Manager::Operator {
            // The containers of a pod share its network namespace.
            let by_network = BTreeMap::from_iter(
                operators?.into_iter().map(|one| (one.1.addresses.clone(), one)),
            );
            let (remotes, placements): (Vec<_>, Vec<_>) = by_network.into_values().unzip();
            if placements.iter().any(|placement| placement.uses_host_network) {
                members::ensure_consent(orchestrator, Consent::HostNetwork)?;
                members::ensure_consent(orchestrator, Consent::Hosts)?;
                members::ensure_direct_channels(orchestrator)?;
            }
            senders.extend(self.api.ips());
            return Ok((remotes, senders));
        }
        senders
            .extend(operators.into_iter().flatten().flat_map(|(_, placement)| placement.addresses));
        senders.extend(self.hosts.hosts.keys().flat_map(|host| self.hosts.addresses(host)));
        // A scheduler beside the API server would lose its lease, and exit.
        senders.retain(|ip| !self.api.ips().contains(ip));
        let instances = api_instances(cx, &self.api).await?;
        Ok((instances.into_iter().map(|(host, _)| host).collect(), senders))
    }

    fn site(&self, cx: &FaultContext) -> FaultContext {
        FaultContext { cluster: self.receivers.clone(), ..cx.clone() }
    }

    async fn observe(&self, site: &FaultContext, delay_ms: f64, name: &str) -> Result<Evidence> {
        let nodes = site.node_names();
        let statuses =
            on_nodes(&nodes, |node| links::status(&self.shared.agents, site, node, name)).await?;
        let all_counts = statuses.values().flat_map(|status| status.links.values());
        let packets: u64 = all_counts.map(|counts| counts.packets).sum();
        let manager = self.manager.title();
        ensure!(packets > 0, "no packet to {manager} was delayed");
        let summary = format!("{packets} packets to {manager} held back for {delay_ms} ms");
        Ok(Evidence { effect: Effect::Proven, summary, figures: json!(statuses) })
    }
}

fn delay_ms(choice: &Choice) -> Result<f64> {
    Ok(f64::deserialize(&choice.parameters["delay_ms"])?)
}

#[async_trait]
impl Nemesis for Latency {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        // A request takes several packets, so these delays lie on either side of the store's timeouts.
        let drawn = self.failover_time.as_secs_f64() * 1e3 * log_uniform(0.05..1.0, rng);
        let delay_ms = self.delay_ms.unwrap_or(drawn.ceil().min(DELAY_MAX_MS));
        Ok(Choice { parameters: json!({ "delay_ms": delay_ms }), ..members::choose_all(view) })
    }

    /// The agent journals the undo of what it applies.
    fn undo_steps(&self, _: &Choice) -> Vec<(String, Steps)> {
        Vec::new()
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        self.receivers = Cluster::new(Vec::new());
        self.shared.agents = self.shared.agents.apart();
        let ends = self.ends(cx).await;
        let (receivers, senders) = ends.map_err(|error| FaultError::NoTarget(error.to_string()))?;
        self.receivers = Cluster::new(receivers);
        let shape = Shape { delay_ms: delay_ms(choice)?, ..Shape::default() };
        let peers = [("cluster".into(), senders)].into();
        let entry = links::entry_for_addresses(
            name,
            peers,
            LinkEffect::Shape { shape, seed: 0 },
            &self.members,
        );
        let entry =
            LinkFault { ports: &entry.ports | &self.api.ports(), all_traffic: false, ..entry };
        self.shared.obstructed.add(name, [(API_SERVER, API_SERVER)].into_iter());
        for receiver in self.receivers.remotes() {
            self.shared.agents.on(receiver).await?.apply(name, Spec::Links(entry.clone())).await?;
        }
        Ok(())
    }

    async fn verify(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let (site, delay_ms) = (self.site(cx), delay_ms(choice)?);
        eventually(TRAFFIC_WAIT, || self.observe(&site, delay_ms, name)).await
    }

    async fn heal(&mut self, cx: &FaultContext, _: &Choice, name: &str) -> Result<Evidence> {
        let site = self.site(cx);
        let nodes = site.node_names();
        let statuses =
            on_nodes(&nodes, |node| links::remove(&self.shared.agents, &site, node, name)).await?;
        self.shared.obstructed.remove(name);
        let all_counts = statuses.values().flat_map(|status| status.links.values());
        let delivered: u64 = all_counts.map(|counts| counts.passed).sum();
        Ok(Evidence::new(Effect::Proven, format!("{delivered} packets delivered, rules removed")))
    }
}

#[async_trait]
impl NemesisHooks for Latency {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        let orchestrator = &**members::orchestrator(cx)?;
        if is_kubernetes(orchestrator) {
            self.api = ApiServer::find(orchestrator).await?;
        }
        self.hosts = Topology::survey(&members::on_hosts(cx)?).await?;
        Ok(())
    }

    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        // An operator also asks the members.
        if self.manager == Manager::Operator {
            self.members.discover_store_ports(cx).await?;
        }
        self.ends(cx).await.map(drop)
    }
}
