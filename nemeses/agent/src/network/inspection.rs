//! Requests that observe the node's network, for the evidence of faults.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use serde::{Deserialize, Serialize};

use super::chain::Family;
use super::cut::Mac;
use crate::session::Session;
use crate::sys::process_tree;
use crate::sys::sockets::{self, Connection, ServicePort};
use crate::sys::tool::find_program;
use crate::{AgentError, Request, Result};

/// Lists the sockets that listen.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListListeners {
    /// The only ports of interest, or `None` for all.
    pub ports: Option<Vec<ServicePort>>,
}

/// A listening TCP socket, or an unconnected UDP or raw socket.
#[derive(Debug, Serialize, Deserialize)]
pub struct Listener {
    /// Its port.
    pub port: ServicePort,
    /// The processes that have the socket open.
    pub pids: Vec<u32>,
}

impl Request for ListListeners {
    type Reply = Vec<Listener>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Vec<Listener>> {
        let found =
            self.ports.map_or_else(sockets::listening, |ports| sockets::listening_on(&ports));
        let listener = |port| Listener { port, pids: Vec::new() };
        let mut by_inode =
            BTreeMap::from_iter(found.iter().map(|one| (one.inode, listener(one.port))));
        let pids = if found.is_empty() { Vec::new() } else { process_tree::all_pids() };
        for pid in pids {
            for inode in sockets::held_by(pid) {
                by_inode.entry(inode).and_modify(|listener| listener.pids.push(pid));
            }
        }
        Ok(by_inode.into_values().collect())
    }
}

/// Lists the TCP connections.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListConnections {
    /// The ports of which one must be at either end.
    pub ports: BTreeSet<u16>,
}

impl Request for ListConnections {
    type Reply = Vec<Connection>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Vec<Connection>> {
        let mut all = sockets::connections().map_err(|error| {
            let reason = format!("{error}; the kernel needs the module tcp_diag");
            AgentError::new("list the connections", reason)
        })?;
        all.retain(|end| {
            self.ports.contains(&end.local.port()) || self.ports.contains(&end.peer.port())
        });
        Ok(all)
    }
}

/// Lists the network interfaces.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListInterfaces;

/// A network interface.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Interface {
    /// Its Ethernet address.
    pub mac: Option<Mac>,
    /// Its IP addresses, including those for loopback and for the link alone.
    pub addresses: Vec<IpAddr>,
}

impl Interface {
    /// Returns the addresses that are neither for loopback nor for the link alone.
    pub fn global_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().copied().filter(|address| match address {
            IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
            IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
        })
    }
}

impl Request for ListInterfaces {
    type Reply = Vec<Interface>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Vec<Interface>> {
        let mut by_name = BTreeMap::<String, Interface>::new();
        for entry in getifaddrs().map_err(|errno| AgentError::new("list the interfaces", errno))? {
            let Some(address) = entry.address else { continue };
            // An address with a label, such as eth0:1, is one of eth0.
            let name = entry.interface_name.split(':').next().unwrap_or_default();
            let interface = by_name.entry(name.into()).or_default();
            interface.addresses.extend(address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip())));
            interface.addresses.extend(address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip())));
            if let Some(link) = address.as_link_addr()
                && link.hatype() == libc::ARPHRD_ETHER
                && !entry.flags.contains(InterfaceFlags::IFF_LOOPBACK)
            {
                interface.mac = link.addr().map(Mac);
            }
        }
        Ok(by_name.into_values().collect())
    }
}

/// Asks which packets the node can filter.
#[derive(Debug, Serialize, Deserialize)]
pub struct InspectFirewall;

/// The reply to [`InspectFirewall`].
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Firewall {
    /// Whether iptables works.
    pub filters_ipv4: bool,
    /// Whether ip6tables works too.
    pub filters_ipv6: bool,
}

impl Request for InspectFirewall {
    type Reply = Firewall;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Firewall> {
        let works = |family: Family| family.list("INPUT").is_ok();
        let filters_ipv4 = works(Family::V4) && find_program("iptables-restore").is_some();
        Ok(Firewall { filters_ipv4, filters_ipv6: filters_ipv4 && works(Family::V6) })
    }
}

/// Lists the rules of a chain with their counters, in the syntax of iptables-save(8). A chain that
/// does not exist has none.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListRules {
    /// The chain, in the table `filter`.
    pub chain: String,
    /// Whether to ask ip6tables too.
    pub includes_ipv6: bool,
}

impl Request for ListRules {
    type Reply = String;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<String> {
        let families =
            Family::ALL.into_iter().filter(|&family| family == Family::V4 || self.includes_ipv6);
        let lists = families.filter_map(|family| family.list(&self.chain).ok());
        Ok(lists.collect())
    }
}
