//! The cluster's network as faults see it: addresses, firewalls, SSH paths and the store's ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use deposed_agent::host::DescribeHost;
use deposed_agent::network::{
    Connection, Firewall, InspectFirewall, Interface, ListConnections, ListInterfaces,
    ListListeners,
};
use deposed_agent::{Mac, Roaming, SshExemption};
use deposed_core::{FaultContext, FaultError, ServicePort};

use super::services::Services;
use super::traffic::Traffic;
use crate::evidence::on_nodes;
use crate::{Result, members};

/// The limit on undeclared ports, each of which costs two firewall rules per peer address.
const MAX_DISCOVERED_PORTS: usize = 8;

/// IP protocols whose packets do not identify the store even if it has a raw socket for them: ICMP,
/// IGMP, TCP, UDP, ICMPv6, and the one that only sends.
const COMMON_PROTOCOLS: [u8; 6] = [1, 2, 6, 17, 58, 255];

/// The network configuration of one node.
#[derive(Default)]
pub(super) struct Host {
    pub(super) firewall: Firewall,
    /// The controller's address as this node sees it, with the port of this node's sshd.
    pub(super) ssh: Option<SocketAddr>,
    addresses: BTreeSet<IpAddr>,
    /// The Ethernet address of every interface, and whether the interface has a global IP address.
    interfaces: BTreeMap<Mac, bool>,
}

impl Host {
    fn set_interfaces(&mut self, interfaces: &[Interface]) {
        self.addresses = interfaces.iter().flat_map(Interface::global_addresses).collect();
        self.interfaces.clear();
        for interface in interfaces {
            // The members of a bond share its address.
            if let Some(mac) = interface.mac {
                *self.interfaces.entry(mac).or_default() |=
                    interface.global_addresses().next().is_some();
            }
        }
    }
}

/// The network configuration of all nodes.
#[derive(Default)]
pub(super) struct Topology {
    pub(super) hosts: BTreeMap<String, Host>,
    /// The ports and IP protocols that identify the store's traffic.
    pub(super) store_traffic: Traffic,
    /// The Services through which members may reach each other.
    pub(super) services: Services,
    /// Every address that a node has been seen with, other than the one that identifies it.
    secondary_addresses: BTreeSet<IpAddr>,
}

impl Topology {
    /// Inspects all nodes. Refuses nodes that share their address, or
    /// whose packets iptables cannot filter.
    pub(super) async fn survey(cx: &FaultContext) -> Result<Self> {
        let nodes = cx.node_names();
        let hosts = on_nodes(&nodes, |node| async move {
            let remote = cx.remote(node)?;
            let firewall = remote.ask(InspectFirewall).await?;
            let ssh = remote.ask(DescribeHost).await?.ssh;
            Ok(Host { firewall, ssh, ..Host::default() })
        });
        let mut topology = Self { hosts: hosts.await?, ..Self::default() };
        topology.refresh_addresses(cx, &nodes).await?;
        let has_ipv6 = |node: &str| topology.addresses(node).iter().any(IpAddr::is_ipv6);
        let has_ipv6_links = nodes.iter().filter(|node| has_ipv6(node)).count() > 1;
        for node in cx.cluster.nodes() {
            let name = &node.name;
            let host = &topology.hosts[&*node.name];
            let address = members::address(cx, name)?;
            let problem = if !topology.addresses(name).contains(&address) {
                format!(
                    "{address} does not identify {name}; give each node a unique address other than loopback"
                )
            } else if !host.firewall.filters_ipv4 {
                format!("{name}: iptables does not work; install iptables")
            } else if has_ipv6_links && has_ipv6(name) && !host.firewall.filters_ipv6 {
                format!("{name}: ip6tables does not work, so IPv6 would get past the fault")
            } else {
                continue;
            };
            return Err(FaultError::Unsupported(problem));
        }
        Ok(topology)
    }

    /// Re-reads the addresses of `nodes`, since a virtual IP may have moved. Fails with
    /// [`FaultError::NoTarget`] if one is a container without a network.
    pub(super) async fn refresh_addresses(
        &mut self,
        cx: &FaultContext,
        nodes: &[String],
    ) -> Result<()> {
        // The former address of a container may be anybody's by now.
        if cx.cluster.orchestrator().is_some() {
            self.secondary_addresses.clear();
            for (node, host) in &mut self.hosts {
                host.addresses = members::placement(cx, node)
                    .into_iter()
                    .flat_map(|own| own.addresses)
                    .collect();
            }
        }
        let list = |node| async move {
            let own = members::address(cx, node)?;
            Ok((own, cx.remote(node)?.ask(ListInterfaces).await?))
        };
        for (node, (own, interfaces)) in on_nodes(nodes, list).await? {
            let host = self.hosts.entry(node).or_default();
            host.set_interfaces(&interfaces);
            self.secondary_addresses.extend(host.addresses.iter().filter(|ip| **ip != own));
            host.addresses.insert(own);
        }
        Ok(())
    }

    /// Collects the ports and IP protocols that the services declare, and those that their
    /// processes listen on.
    pub(super) async fn discover_store_ports(&mut self, cx: &FaultContext) -> Result<()> {
        let nodes = cx.node_names();
        let listening = on_nodes(&nodes, |node| async move {
            let remote = &**cx.remote(node)?;
            let mut pids = Vec::new();
            for service in cx.system.services(remote.node()) {
                pids.extend(service.processes(remote).await?.iter().map(|p| p.pid));
            }
            let mut listeners = remote.ask(ListListeners { ports: None }).await?;
            listeners.retain(|listener| listener.pids.iter().any(|pid| pids.contains(pid)));
            Ok(listeners)
        });
        let listening = listening.await?.into_values().flatten().map(|listener| listener.port);
        let (mut protocols, mut ports): (Vec<_>, Vec<_>) =
            listening.partition(|port| matches!(port, ServicePort::Ip(_)));
        protocols.retain(|port| !COMMON_PROTOCOLS.map(ServicePort::Ip).contains(port));
        // Ordered by number, so that ephemeral ports are the first to be left out.
        ports.sort_unstable_by_key(|port| (port.number(), *port));
        ports.dedup();
        ports.truncate(MAX_DISCOVERED_PORTS);
        let services = cx.cluster.nodes().flat_map(|node| cx.system.services(node));
        let declared = services.flat_map(|service| service.ports);
        self.store_traffic = Traffic(declared.chain(ports).chain(protocols).collect());
        self.services = Services::find(cx).await?;
        Ok(())
    }

    /// Returns the addresses that only `node` has. A container bridge has the same one everywhere.
    pub(super) fn addresses(&self, node: &str) -> BTreeSet<IpAddr> {
        let all = self.hosts.get(node).into_iter().flat_map(|host| host.addresses.iter().copied());
        all.filter(|ip| self.owner(*ip) == Some(node)).collect()
    }

    /// Returns whether any node has been seen with an IPv6 address.
    pub(super) fn has_ipv6(&self) -> bool {
        let present = self.hosts.values().flat_map(|host| &host.addresses);
        present.chain(&self.secondary_addresses).any(IpAddr::is_ipv6)
    }

    /// Returns the only node that has `ip`.
    pub(super) fn owner(&self, ip: IpAddr) -> Option<&str> {
        let mut owners = self.hosts.iter().filter(|(_, host)| host.addresses.contains(&ip));
        let (node, _) = owners.next()?;
        (owners.next().is_none() && !ip.is_loopback()).then_some(node)
    }

    /// Returns the only node that has `ip`, unless `ip` may have moved since the addresses were read.
    fn fixed_owner(&self, ip: IpAddr) -> Option<&str> {
        self.owner(ip).filter(|_| !self.secondary_addresses.contains(&ip))
    }

    /// Returns whether `end`, one of the `connections` of `receiver`, leads to `sender`.
    ///
    /// Behind NAT, only the pair of ports identifies the other end. But ports are not unique: a
    /// client may use the same one as the sender does for a connection to itself or to a third node.
    /// So the other end must have sent something, and must be accounted for in no other way.
    pub(super) fn leads_to(
        &self,
        connections: &BTreeMap<String, Vec<Connection>>,
        (receiver, sender): (&str, &str),
        end: &Connection,
    ) -> bool {
        if let Some(owner) = self.fixed_owner(end.peer.ip()) {
            return owner == sender;
        }
        let is_paired =
            |end: &Connection| connections.values().flatten().any(|other| other.mirrors(end));
        let is_translated = |other: &Connection| {
            (other.local.port(), other.peer.port()) == (end.peer.port(), end.local.port())
                && other.has_sent
                && self.fixed_owner(other.peer.ip()).is_none_or(|owner| owner == receiver)
                && !is_paired(other)
                && !is_paired(end)
        };
        let mut others = connections.get(sender).into_iter().flatten();
        others.any(|other| other.mirrors(end) || is_translated(other))
    }

    /// Describes the addresses that may move, for a `receiver` that drops the packets of some nodes.
    pub(super) fn roaming(&self, receiver: &str, drops: impl Fn(&str) -> bool) -> Roaming {
        let mut roaming =
            Roaming { addresses: self.secondary_addresses.clone(), ..Roaming::default() };
        // VRRP can give all nodes an interface with the same Ethernet address.
        let is_unique =
            |mac| self.hosts.values().filter(|host| host.interfaces.contains_key(mac)).count() == 1;
        for (node, host) in self.hosts.iter().filter(|(node, _)| *node != receiver) {
            let own = host.interfaces.iter().filter(|(mac, in_use)| **in_use && is_unique(*mac));
            let side = if drops(node) { &mut roaming.blocked } else { &mut roaming.open };
            side.extend(own.map(|(mac, _)| mac));
        }
        roaming
    }

    /// Returns whether the controller's SSH connections originate on `node`.
    fn is_controller(&self, node: &str) -> bool {
        self.hosts
            .values()
            .filter_map(|host| host.ssh)
            .any(|ssh| self.owner(ssh.ip()) == Some(node))
    }

    fn ssh_port(&self, node: &str) -> Option<u16> {
        Some(self.hosts.get(node)?.ssh?.port())
    }

    /// Returns the traffic from `sender` that `receiver` must accept to keep SSH working, even if
    /// the controller runs on one of them.
    pub(super) fn ssh_exemptions(&self, receiver: &str, sender: &str) -> BTreeSet<SshExemption> {
        let inbound = self.hosts.get(receiver).and_then(|host| host.ssh);
        let mut exemptions = BTreeSet::from_iter(
            inbound.map(|ssh| SshExemption::ToSshd { from: ssh.ip(), port: ssh.port() }),
        );
        if let Some(port) = self.ssh_port(sender).filter(|_| self.is_controller(receiver)) {
            exemptions.extend(
                self.addresses(sender)
                    .into_iter()
                    .map(|from| SshExemption::FromSshd { from, port }),
            );
        }
        exemptions
    }
}

/// Lists the TCP connections of `nodes` that have a port of `traffic` at either end.
pub(super) async fn connections_on(
    cx: &FaultContext,
    nodes: &[String],
    traffic: &Traffic,
) -> Result<BTreeMap<String, Vec<Connection>>> {
    on_nodes(nodes, |node| async move {
        let tcp = traffic.0.iter().filter(|port| matches!(port, ServicePort::Tcp(_)));
        let list = ListConnections { ports: tcp.map(|port| port.number()).collect() };
        let mut connections = cx.remote(node)?.ask(list).await?;
        connections.retain(|connection| !connection.peer.ip().is_loopback());
        Ok(connections)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `local>peer`, with the last part of each address, or `local?peer` if nothing was sent.
    fn connection(text: &str) -> Connection {
        let (local, peer) = text.split_once(['>', '?']).unwrap();
        let [local, peer] = [local, peer].map(|end| format!("10.0.0.{end}").parse().unwrap());
        Connection { local, peer, last_received: None, has_sent: text.contains('>') }
    }

    #[test]
    fn a_client_that_uses_the_same_port_as_a_node_is_not_taken_for_it() {
        let mut topology = Topology::default();
        for n in 1..=3 {
            let addresses = [IpAddr::from([10, 0, 0, n])].into();
            topology.hosts.insert(format!("n{n}"), Host { addresses, ..Host::default() });
        }
        // The first connection of n1 is in question. 254 belongs to a client or to a NAT gateway.
        for (n1, n2, leads_to_n2) in [
            ("1:70>2:50", "", true),
            ("1:70>3:50", "2:50>1:70", false),
            ("1:70>254:50", "2:50>1:70", true),
            ("1:70>254:50", "2:50>253:70", true),
            ("1:70>254:50", "2:50>2:70", false),
            ("1:70>254:50", "2:50>3:70", false),
            ("1:70>254:50", "2:50?1:70", false),
            ("1:70>254:50 1:70>2:50", "2:50>1:70", false),
        ] {
            let connections = BTreeMap::from([("n1", n1), ("n2", n2)].map(|(node, ends)| {
                (node.to_owned(), Vec::from_iter(ends.split_whitespace().map(connection)))
            }));
            let found = topology.leads_to(&connections, ("n1", "n2"), &connections["n1"][0]);
            assert_eq!(found, leads_to_n2, "{n1} and {n2}");
        }
    }
}
