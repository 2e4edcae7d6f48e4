//! The faults between the clients and some nodes: `client-partition`, `late-requests` and `lost-replies`.
//!
//! The nodes act on the packets between the controller, on which the clients run, and the store's ports. So
//! these faults work with any client. Each is proven if it has affected such a packet. The clients of containers come
//! from the hosts instead.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::network::ListInterfaces;
use deposed_agent::{ConnectionShare, LinkEffect, Spec, SshExemption};
use deposed_core::{
    Choice, ClusterView, Effect, Evidence, FaultContext, FaultError, Nemesis, NemesisHooks, Node,
    Orchestrator, Steps, Target,
};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::links;
use super::topology::Topology;
use crate::agents::Agents;
use crate::evidence::{ensure, eventually, on_nodes};
use crate::kind::{Built, FaultArgs};
use crate::kubernetes::{Pod, is_kubernetes};
use crate::syntax::{Keyword, option_index};
use crate::target::among;
use crate::{Result, members};

/// The options of `client-partition`, in the order of [`SHARES`].
pub(super) const PARTITION_OPTIONS: [Keyword; 2] = [
    ("one", "cut off one busy client of each node, and let none connect anew"),
    ("half", "the same for every second one"),
];
const SHARES: [ConnectionShare; 2] = [ConnectionShare::One, ConnectionShare::Half];

/// The time that the clients get to use a link.
const TRAFFIC_WAIT: Duration = Duration::from_secs(1);
/// The name of the peer in a node's table of links.
const CLIENTS: &str = "clients";

/// The kind of fault on the link between the clients and a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientFault {
    /// Nothing passes.
    Partition,
    /// Requests arrive only when the fault is healed, when their clients have mostly given up.
    LateRequests,
    /// Requests arrive and take effect, but their replies do not.
    LostReplies,
}

pub(super) fn build(fault: ClientFault, args: &FaultArgs<'_>) -> Built {
    if !args.spec.services.is_empty() {
        return Err("this fault acts on whole links and cannot target a service or port".into());
    }
    let target = args.spec.target.as_ref().map(|target| among(target, &args.node_names()));
    let share = match args.option() {
        Some(word) => Some(SHARES[option_index(word, &PARTITION_OPTIONS)?]),
        None => None,
    };
    Ok(Box::new(ClientLinks {
        fault,
        share,
        target: target.transpose()?,
        agents: args.shared.agents.clone(),
        topology: Topology::default(),
    }))
}

struct ClientLinks {
    fault: ClientFault,
    /// The clients that a partition cuts off, unless that is all of them.
    share: Option<ConnectionShare>,
    target: Option<Target>,
    agents: Agents,
    topology: Topology,
}

impl ClientLinks {
    /// Returns the addresses from which the clients may reach a node, and the controller's SSH traffic.
    fn controller_for(&self, node: &Node) -> Result<(BTreeSet<IpAddr>, SshExemption)> {
        let unsupported =
            |reason: &str| FaultError::Unsupported(format!("{}: {reason}", node.name));
        let ssh = self.topology.hosts[&*node.name].ssh;
        let ssh = ssh
            .ok_or_else(|| unsupported("its SSH connection is unknown, so it cannot be spared"))?;
        // Behind NAT, only the node knows the address. With a jump host, only the controller does.
        let mut addresses = BTreeSet::from([ssh.ip()]);
        addresses.extend(own_address_towards(node.client_addr()));
        let is_of_a_node = |ip: &IpAddr| ip.is_loopback() || self.topology.owner(*ip).is_some();
        if addresses.iter().any(is_of_a_node) {
            return Err(unsupported(
                "the clients' packets cannot be told from a node's; run deposed on another machine",
            ));
        }
        Ok((addresses, SshExemption::ToSshd { from: ssh.ip(), port: ssh.port() }))
    }

    /// Returns the addresses from which clients reach containers: all that the hosts have.
    async fn host_addresses(
        &self,
        cx: &FaultContext,
        hosts: &FaultContext,
    ) -> Result<BTreeSet<IpAddr>> {
        let connections =
            self.topology.services.connections(cx, &self.topology.store_traffic).await?;
        if let Some(reason) = connections.iter().find_map(|one| one.masquerade(Duration::ZERO)) {
            return Err(FaultError::NoTarget(format!("{reason}, so it looks like a client")));
        }
        let mut addresses = BTreeSet::new();
        for host in hosts.cluster.remotes() {
            for interface in host.ask(ListInterfaces).await? {
                addresses.extend(interface.global_addresses());
            }
        }
        addresses.retain(|ip| ip.is_ipv4() || self.topology.has_ipv6());
        Ok(addresses)
    }

    /// Leaves out the ports on which the fault would fail a probe, since the kubelet has the clients' address.
    async fn spare_probes(
        &mut self,
        cx: &FaultContext,
        orchestrator: &dyn Orchestrator,
    ) -> Result<()> {
        let methods = ["tcpSocket", "httpGet", "grpc"];
        // The other faults let handshakes pass.
        let methods =
            if self.fault == ClientFault::Partition { &methods[..] } else { &methods[1..] };
        let ports = &mut self.topology.store_traffic.0;
        for member in cx.node_names() {
            *ports = &*ports - &Pod::of(orchestrator, &member).await?.probed_ports(methods);
        }
        if ports.is_empty() {
            let reason = "the kubelet probes the store's port, and its packets cannot be told from the clients'";
            return Err(FaultError::Unsupported(reason.into()));
        }
        Ok(())
    }

    async fn count_affected(
        &self,
        cx: &FaultContext,
        nodes: &[String],
        name: &str,
    ) -> Result<Evidence> {
        let statuses = on_nodes(nodes, |node| links::status(&self.agents, cx, node, name)).await?;
        let mut figures = json!({});
        let mut total = 0;
        for (node, status) in statuses {
            let packets = status.links.get(CLIENTS).map_or(0, |counts| counts.store_packets);
            figures[node]["packets"] = packets.into();
            total += packets;
        }
        ensure!(total > 0, "no packet of the store's clients was affected");
        let nodes = nodes.join(" ");
        let summary = match self.fault {
            ClientFault::Partition => {
                let clients = if self.share.is_some() { "some clients" } else { "the clients" };
                format!("{total} packets between {clients} and {nodes} dropped")
            }
            ClientFault::LateRequests => {
                format!("{total} packets from the clients to {nodes} kept back")
            }
            ClientFault::LostReplies => {
                format!("{total} packets from {nodes} to the clients dropped")
            }
        };
        Ok(Evidence { effect: Effect::Proven, summary, figures })
    }
}

/// Returns whether an address is one of the controller's.
pub(super) fn is_own_address(address: IpAddr) -> bool {
    own_address_towards(address) == Some(address)
}

/// Asks the routing table for the controller's address on the way to another. It sends nothing.
fn own_address_towards(address: IpAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).ok()?;
    socket.connect(SocketAddr::new(address, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[async_trait]
impl Nemesis for ClientLinks {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        members::choose_nodes(self.target.as_ref(), view, rng)
    }

    /// The agent journals the undo of what it applies.
    fn undo_steps(&self, _: &Choice) -> Vec<(String, Steps)> {
        Vec::new()
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        let mut from_hosts = None;
        if let Ok(hosts) = members::on_hosts(cx) {
            self.topology.refresh_addresses(cx, &choice.nodes).await?;
            from_hosts = Some(self.host_addresses(cx, &hosts).await?);
        }
        let (this, from_hosts) = (&*self, &from_hosts);
        let apply = |node| async move {
            let remote = cx.remote(node)?;
            let (addresses, ssh) = match from_hosts {
                Some(addresses) => (addresses.clone(), None),
                None => this.controller_for(remote.node()).map(|(own, ssh)| (own, Some(ssh)))?,
            };
            let effect = match this.fault {
                ClientFault::Partition => {
                    this.share.map_or(LinkEffect::Drop, LinkEffect::DropConnections)
                }
                ClientFault::LateRequests => LinkEffect::KeepData,
                ClientFault::LostReplies => LinkEffect::DropSentData,
            };
            let peers = [(CLIENTS.into(), addresses)].into();
            let mut entry = links::entry_for_addresses(name, peers, effect, &this.topology);
            entry.exemptions.extend(ssh);
            // The address may be that of a gateway, through which the node has other business.
            entry.all_traffic = false;
            this.agents.on(remote).await?.apply(name, Spec::Links(entry)).await
        };
        on_nodes(&choice.nodes, apply).await.map(drop)
    }

    async fn verify(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        eventually(TRAFFIC_WAIT, || self.count_affected(cx, &choice.nodes, name)).await
    }

    async fn heal(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let removed = on_nodes(&choice.nodes, |node| links::remove(&self.agents, cx, node, name));
        let statuses = removed.await?;
        let mut summary = String::from("rules removed");
        if self.fault == ClientFault::LateRequests {
            let all_counts = statuses.values().flat_map(|status| status.links.values());
            let delivered: u64 = all_counts.map(|counts| counts.passed).sum();
            summary.insert_str(0, &format!("{delivered} packets delivered, "));
        }
        Ok(Evidence::new(Effect::Proven, summary))
    }
}

#[async_trait]
impl NemesisHooks for ClientLinks {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        if cx.has_clients_on_nodes {
            return Err(FaultError::Unsupported(
                "clients on the nodes share the links of their nodes; use `partition` or `delay`"
                    .into(),
            ));
        }
        self.topology = Topology::survey(cx).await?;
        cx.cluster.nodes().try_for_each(|node| match members::placement(cx, &node.name) {
            Some(placement) if placement.uses_host_network => {
                Err(FaultError::Unsupported(format!(
                    "{} is in its host's network, so its packets cannot be told from the clients'",
                    node.name
                )))
            }
            Some(_) => Ok(()),
            None => self.controller_for(node).map(drop),
        })
    }

    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        self.topology.discover_store_ports(cx).await?;
        match cx.cluster.orchestrator() {
            Some(orchestrator) if is_kubernetes(&**orchestrator) => {
                self.spare_probes(cx, &**orchestrator).await
            }
            _ => Ok(()),
        }
    }
}
