//! The controller's side of the nodes' tables of links: building an entry, and reading what it has done.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use deposed_agent::network::chain_name;
use deposed_agent::{LinkEffect, LinkFault, LinkStatus, Roaming};
use deposed_core::FaultContext;
use serde::Deserialize;

use super::topology::Topology;
use crate::Result;
use crate::agents::Agents;

/// Returns the entry by which an injection acts on all traffic between `node` and some `peers`.
pub(super) fn entry<'a>(
    injection: &str,
    node: &str,
    peers: impl Iterator<Item = &'a String>,
    effect: LinkEffect,
    topology: &Topology,
) -> LinkFault {
    let mut fault = entry_for_addresses(injection, BTreeMap::new(), effect, topology);
    for peer in peers {
        let mut addresses = topology.addresses(peer);
        addresses.retain(|ip| ip.is_ipv4() || topology.hosts[node].firewall.filters_ipv6);
        fault.peers.insert(peer.clone(), addresses);
        fault.exemptions.extend(topology.ssh_exemptions(node, peer));
    }
    fault
}

/// Returns an entry without exemptions, for peers that need not be nodes.
pub(super) fn entry_for_addresses(
    injection: &str,
    peers: BTreeMap<String, BTreeSet<IpAddr>>,
    effect: LinkEffect,
    topology: &Topology,
) -> LinkFault {
    LinkFault {
        chain: chain_name(injection),
        peers,
        roaming: Roaming::default(),
        exemptions: BTreeSet::new(),
        ports: topology.store_traffic.0.clone(),
        all_traffic: true,
        effect,
        is_standing: false,
    }
}

/// Returns what an injection's entry on a node has done so far. Fails if it is no longer in effect.
pub(super) async fn status(
    agents: &Agents,
    cx: &FaultContext,
    node: &str,
    injection: &str,
) -> Result<LinkStatus> {
    let observation = agents.on(cx.remote(node)?).await?.verify(injection).await?;
    Ok(LinkStatus::deserialize(observation.figures)?)
}

/// Takes an injection's entry out of a node's table, and returns all that it has done.
pub(super) async fn remove(
    agents: &Agents,
    cx: &FaultContext,
    node: &str,
    injection: &str,
) -> Result<LinkStatus> {
    match agents.on(cx.remote(node)?).await?.undo(injection).await {
        // The rules of a container have gone with its network.
        Err(_) if crate::members::address(cx, node).is_err() => Ok(LinkStatus::default()),
        undone => Ok(LinkStatus::deserialize(undone?.figures)?),
    }
}
