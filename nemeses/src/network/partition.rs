//! The `partition`, `reject` and `delay` faults, which cut links between nodes.
//!
//! The evidence is the store's own traffic; no test packets are sent while the fault is active. A cut is
//! proven if the rules blocked packets on the store's ports or in its own IP protocols, and
//! disproven if a connection of the store received data across it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_agent::network::Ping;
use deposed_agent::{BlockAction, Cut, LinkEffect, LinkFault, Spec};
use deposed_core::{
    Choice, ClusterView, Effect, Evidence, FaultContext, FaultError, Nemesis, NemesisHooks,
    ServicePort, Steps, majority,
};
use deposed_history::Disturbance;
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use serde_json::{Value, json};

use super::firewall::blocked_packets;
use super::grudge::{Grudge, Partition, Shape};
use super::links;
use super::services::ServiceConnection;
use super::topology::{Topology, connections_on};
use super::traffic::Traffic;
use crate::agents::Agents;
use crate::evidence::{ensure, eventually, on_nodes};
use crate::kind::{Built, FaultArgs};
use crate::shared::ObstructedLinks;
use crate::{Result, members};

/// The time that the store gets to send something across a new cut.
pub(super) const TRAFFIC_WAIT: Duration = Duration::from_secs(1);
/// The time in which packets that had already passed the firewall may still reach their socket.
pub(super) const IN_FLIGHT: Duration = Duration::from_millis(250);

/// The treatment of packets on a cut link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Drop,
    /// Answer TCP with a reset and everything else with "port unreachable".
    Reject,
    /// Keep them, and deliver them when the fault is healed.
    Delay,
}

pub(super) fn build(mode: Mode, args: &FaultArgs<'_>) -> Built {
    if args.nodes.len() < 2 {
        return Err("a partition needs at least 2 nodes".into());
    }
    let shape = args.spec.target.as_ref().map(|target| Shape::of(target, &args.node_names()));
    Ok(Box::new(Partitioner {
        mode,
        shape: shape.transpose()?,
        only: (!args.spec.services.is_empty()).then(|| Traffic::of(args)).transpose()?,
        agents: args.shared.agents.clone(),
        obstructed: args.shared.obstructed.clone(),
        topology: Topology::default(),
        pingable: BTreeMap::new(),
        applied_at: Instant::now(),
        translated: BTreeMap::new(),
        masquerading: None,
        leak: None,
    }))
}

struct Partitioner {
    mode: Mode,
    /// The shape of every partition, or `None` to draw one each time.
    shape: Option<Shape>,
    /// The only traffic to cut.
    only: Option<Traffic>,
    agents: Agents,
    obstructed: ObstructedLinks,
    topology: Topology,
    /// The peers that each node could ping before any fault.
    pingable: BTreeMap<String, Vec<String>>,
    applied_at: Instant,
    /// The [connections](Cut::connections) through a Service across the current cut, by receiver and sender.
    translated: BTreeMap<(String, String), BTreeSet<(SocketAddr, u16)>>,
    /// A Service through which the members could get past any cut.
    masquerading: Option<SocketAddr>,
    /// Traffic that crossed the current cut. It is remembered because its connection may close.
    leak: Option<String>,
}

impl Partitioner {
    /// Returns the traffic whose packets are the evidence.
    fn traffic(&self) -> &Traffic {
        self.only.as_ref().unwrap_or(&self.topology.store_traffic)
    }

    fn spec(&self, name: &str, receiver: &str, grudge: &Grudge) -> Spec {
        let topology = &self.topology;
        let mut roaming = topology.roaming(receiver, |sender| grudge.drops(receiver, sender));
        let firewall = topology.hosts[receiver].firewall;
        roaming.addresses.retain(|ip| ip.is_ipv4() || firewall.filters_ipv6);
        let entry = LinkFault {
            roaming,
            ports: self.traffic().0.clone(),
            all_traffic: self.only.is_none(),
            ..links::entry(name, receiver, grudge.senders(receiver), LinkEffect::Keep, topology)
        };
        let action = match self.mode {
            Mode::Drop => BlockAction::Drop,
            Mode::Reject => BlockAction::Reject,
            Mode::Delay => return Spec::Links(entry),
        };
        let LinkFault { chain, exemptions, peers, roaming, ports, all_traffic, .. } = entry;
        let sources = peers.into_values().flatten().collect();
        let own = self.translated.iter().filter(|(link, _)| link.0 == receiver);
        let connections = own.flat_map(|(_, connections)| connections).copied().collect();
        let networks = BTreeSet::new();
        Spec::Cut(Cut {
            chain,
            exemptions,
            sources,
            connections,
            networks,
            roaming,
            action,
            ports,
            all_traffic,
        })
    }

    /// Returns the number of the store's packets that a receiver has blocked, for each sender that it blocks.
    async fn blocked_on(
        &self,
        cx: &FaultContext,
        receiver: &str,
        name: &str,
    ) -> Result<BTreeMap<String, u64>> {
        if self.mode == Mode::Delay {
            let links = links::status(&self.agents, cx, receiver, name).await?.links.into_iter();
            return Ok(links.map(|(sender, counts)| (sender, counts.store_packets)).collect());
        }
        let counters =
            blocked_packets(&**cx.remote(receiver)?, name, self.topology.has_ipv6()).await?;
        let mut by_sender = BTreeMap::new();
        let mut senders = cx.node_names();
        senders.retain(|sender| {
            members::address(cx, sender).is_ok_and(|ip| counters.contains_key(&ip))
        });
        for sender in senders {
            let mut addresses = self.topology.addresses(&sender);
            let translated = self.translated.get(&(receiver.to_owned(), sender.clone()));
            addresses.extend(translated.into_iter().flatten().map(|(service, _)| service.ip()));
            let packets = addresses.iter().filter_map(|ip| counters.get(ip)).sum();
            by_sender.insert(sender, packets);
        }
        Ok(by_sender)
    }

    /// Returns the number of the store's packets that were blocked, in total and by link.
    async fn count_blocked(
        &self,
        cx: &FaultContext,
        grudge: &Grudge,
        name: &str,
    ) -> Result<(u64, Value)> {
        let receivers = grudge.receivers();
        let blocked = on_nodes(&receivers, |node| self.blocked_on(cx, node, name)).await?;
        let mut total = 0;
        let mut figures = json!({});
        for (receiver, sender) in grudge.links() {
            let no_rule = || {
                FaultError::Contradicted(format!("{receiver} has no firewall rule for {sender}"))
            };
            let packets = *blocked[receiver].get(sender).ok_or_else(no_rule)?;
            total += packets;
            figures[receiver]["dropped"][sender] = packets.into();
        }
        if self.only.is_none() {
            for node in &receivers {
                let cut = |peer: &String| grudge.drops(node, peer) && grudge.drops(peer, node);
                if cx.node_names().iter().all(|peer| peer == node || cut(peer)) {
                    figures[node]["isolated"] = true.into();
                }
            }
        }
        ensure!(total > 0, "no packet of the store was blocked");
        Ok((total, figures))
    }

    /// Notes the connections through a Service that the cut must block one by one. Returns a connection that
    /// it cannot block, if there is one.
    async fn survey_services(
        &mut self,
        cx: &FaultContext,
        grudge: &Grudge,
    ) -> Result<Option<String>> {
        let mut leak = self.masquerading.map(|service| {
            format!("the Service {service} masquerades the members, so use host-partition")
        });
        for connection in
            self.topology.services.connections(cx, &self.topology.store_traffic).await?
        {
            let ServiceConnection { client, end, server } = &connection;
            match server {
                None if grudge.links().any(|link| link.0 == client || link.1 == client) => {
                    leak = leak.or(connection.masquerade(self.applied_at.elapsed()));
                }
                Some((server, port)) if grudge.drops(client, server) && self.cuts_port(*port) => {
                    // Unless the server drops its requests too, the client simply connects again.
                    if self.mode == Mode::Delay || !grudge.drops(server, client) {
                        leak = Some(format!(
                            "{client} still hears {server} through the Service {}",
                            end.peer
                        ));
                    }
                    let link = (client.clone(), server.clone());
                    self.translated.entry(link).or_default().insert((end.peer, end.local.port()));
                }
                _ => {}
            }
        }
        Ok(leak)
    }

    fn cuts_port(&self, port: u16) -> bool {
        self.only.as_ref().is_none_or(|only| only.0.contains(&ServicePort::Tcp(port)))
    }
}

/// Looks for a connection of the store that has received data across a cut since that was applied.
pub(super) async fn find_leak(
    cx: &FaultContext,
    topology: &Topology,
    traffic: &Traffic,
    nodes: &[String],
    grudge: &Grudge,
    applied_at: Instant,
) -> Result<Option<String>> {
    let window = applied_at.elapsed().saturating_sub(IN_FLIGHT);
    let connections = connections_on(cx, nodes, traffic).await?;
    Ok(grudge.links().find_map(|link @ (receiver, sender)| {
        let ends = connections.get(receiver)?.iter();
        let mut active = ends.filter(|end| end.last_received.is_some_and(|age| age < window));
        let end = active.find(|end| topology.leads_to(&connections, link, end))?;
        Some(format!(
            "{receiver} still receives the store's traffic from {sender} (as {})",
            end.peer
        ))
    }))
}

/// Returns those of `peers` that answer a ping from `node`.
pub(super) async fn ping(cx: &FaultContext, node: &str, peers: &[String]) -> Result<Vec<String>> {
    let addresses = peers.iter().map(|peer| members::address(cx, peer)).collect::<Result<_>>()?;
    let interval = Duration::from_millis(200);
    let ping = Ping { addresses, requests: 10, replies: 1, interval, within: 10 * interval };
    let round_trips = cx.remote(node)?.ask(ping).await?;
    Ok(peers
        .iter()
        .zip(round_trips)
        .filter(|(_, times)| !times.is_empty())
        .map(|(peer, _)| peer.clone())
        .collect())
}

#[async_trait]
impl Nemesis for Partitioner {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        let shape = self.shape.clone().unwrap_or_else(|| Shape::draw(view, rng));
        let shape = shape.with_roles(&view.roles);
        // A shape that names nodes waits for them. Other shapes leave out unreachable nodes.
        let nodes = if shape.names_nodes() { &view.nodes } else { &view.available };
        shape
            .check(nodes.len())
            .map_err(|_| FaultError::NoTarget("too few nodes are reachable".into()))?;
        let partition = shape.partition(nodes, &view.primaries, rng);
        let ends: BTreeSet<&str> = partition.grudge.links().flat_map(|(a, b)| [a, b]).collect();
        if ends.is_empty() {
            return Err(FaultError::NoTarget("there is no leader".into()));
        }
        Ok(Choice {
            nodes: ends.into_iter().map(str::to_owned).collect(),
            parameters: json!(partition),
        })
    }

    /// The agent journals the undo of what it applies.
    fn undo_steps(&self, _: &Choice) -> Vec<(String, Steps)> {
        Vec::new()
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        let grudge = &Partition::deserialize(&choice.parameters)
            .map_err(|error| FaultError::NoTarget(format!("malformed partition: {error}")))?
            .grudge;
        self.topology.refresh_addresses(cx, &choice.nodes).await?;
        (self.applied_at, self.translated) = (Instant::now(), BTreeMap::new());
        self.leak = self.survey_services(cx, grudge).await?;
        self.obstructed.add(name, grudge.links());
        let this = &*self;
        on_nodes(&grudge.receivers(), |node| async move {
            this.agents.on(cx.remote(node)?).await?.apply(name, this.spec(name, node, grudge)).await
        })
        .await?;
        self.applied_at = Instant::now();
        Ok(())
    }

    async fn verify(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let Partition { grudge, mut cut, .. } = Partition::deserialize(&choice.parameters)?;
        cut.extend(self.only.as_ref().map(|traffic| format!(" on {traffic}")));
        let wait = TRAFFIC_WAIT.saturating_sub(self.applied_at.elapsed());
        let blocked = eventually(wait, || self.count_blocked(cx, &grudge, name)).await;
        if self.leak.is_none() {
            self.leak = self.look_for_leak(cx, choice).await?;
        }
        let (total, figures) = match (blocked, self.leak.clone()) {
            (_, Some(reason)) | (Err(FaultError::Contradicted(reason)), None) => {
                return Ok(Evidence::new(Effect::Indeterminate, format!("{cut}: {reason}")));
            }
            (blocked, None) => blocked?,
        };
        let agents = &self.agents;
        on_nodes(&grudge.receivers(), |node| async move {
            agents.on(cx.remote(node)?).await?.verify(name).await
        })
        .await?;
        let verb = match self.mode {
            Mode::Drop => "dropped",
            Mode::Reject => "rejected",
            Mode::Delay => "kept back",
        };
        let summary = format!(
            "{cut}: {total} of the store's packets {verb} on {} links",
            grudge.links().count()
        );
        Ok(Evidence { effect: Effect::Proven, summary, figures })
    }

    async fn heal(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let this = &*self;
        let delivered = on_nodes(&choice.nodes, |node| async move {
            let kept = links::remove(&this.agents, cx, node, name).await?.links;
            ensure!(
                members::address(cx, node).is_err()
                    || blocked_packets(&**cx.remote(node)?, name, this.topology.has_ipv6())
                        .await?
                        .is_empty(),
                "the firewall rules are still present"
            );
            Ok(kept.values().map(|counts| counts.passed).sum::<u64>())
        });
        let delivered: u64 = delivered.await?.values().sum();
        self.obstructed.remove(name);
        let mut present = choice.nodes.clone();
        present.retain(|node| members::address(cx, node).is_ok());
        let present = &present;
        let pinged = on_nodes(present, |node| async move {
            let mut peers = this.pingable.get(node).cloned().unwrap_or_default();
            peers.retain(|peer| peer != node && present.contains(peer));
            peers.retain(|peer| !this.obstructed.separate(node, peer));
            let answered = ping(cx, node, &peers).await?;
            for peer in &peers {
                ensure!(answered.contains(peer), "{peer} is still unreachable");
            }
            Ok(peers.len())
        });
        let links: usize = pinged.await?.values().sum();
        let mut summary = match links {
            0 => "rules removed; other faults remain, or ping did not work before either".into(),
            links => format!("rules removed, {links} links answer ping"),
        };
        if self.mode == Mode::Delay {
            summary.insert_str(0, &format!("{delivered} packets delivered, "));
        }
        Ok(Evidence::new(Effect::Proven, summary))
    }
}

#[async_trait]
impl NemesisHooks for Partitioner {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        self.topology = Topology::survey(cx).await?;
        Ok(())
    }

    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        self.topology.discover_store_ports(cx).await?;
        let known = &self.topology.store_traffic;
        if let Some(unused) = self.traffic().without(known) {
            return Err(FaultError::Unsupported(format!(
                "the store does not use {unused}; its ports are {known}"
            )));
        }
        let nodes = cx.node_names();
        self.masquerading = self.topology.services.find_masquerading(cx).await?;
        self.pingable = on_nodes(&nodes, |node| ping(cx, node, &nodes)).await?;
        Ok(())
    }

    async fn look_for_leak(
        &mut self,
        cx: &FaultContext,
        choice: &Choice,
    ) -> Result<Option<String>> {
        let Partition { grudge, .. } = Partition::deserialize(&choice.parameters)?;
        let (topology, traffic) = (&self.topology, self.traffic());
        let direct =
            find_leak(cx, topology, traffic, &choice.nodes, &grudge, self.applied_at).await?;
        Ok(direct.or(self.survey_services(cx, &grudge).await?))
    }

    fn nodes_without_quorum(&self, view: &ClusterView, choice: &Choice) -> Vec<String> {
        let Ok(Partition { grudge, .. }) = Partition::deserialize(&choice.parameters) else {
            return Vec::new();
        };
        let lacks_quorum = |node: &&String| {
            let peers = view
                .nodes
                .iter()
                .filter(|peer| !grudge.drops(node, peer) && !grudge.drops(peer, node));
            peers.count() < majority(view.nodes.len())
        };
        view.nodes.iter().filter(lacks_quorum).cloned().collect()
    }

    fn disturbance_on(&self, node: &str, choice: &Choice, declared: Disturbance) -> Disturbance {
        let Ok(partition) = Partition::deserialize(&choice.parameters) else { return declared };
        let nodes = Vec::from_iter(self.topology.hosts.keys().map(ToString::to_string));
        partition.links_of(node, &nodes).into()
    }
}
