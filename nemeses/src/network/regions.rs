//! The standing delays between the regions of a plan. They are entries in the nodes' tables of links like
//! those of faults, but last from the end of the setup to the end of the run.

use std::time::Duration;

use deposed_agent::network::Ping;
use deposed_agent::{LinkEffect, ListFaults, Shape, Spec};
use deposed_core::{FaultContext, Regions};

use super::links;
use super::topology::Topology;
use crate::Result;
use crate::agents::Agents;
use crate::evidence::{ensure, eventually, on_nodes};

/// The time that a node gets to count a packet.
const COUNTS_WAIT: Duration = Duration::from_secs(3);

/// The delays of one run.
pub(crate) struct StandingDelays {
    regions: Regions,
    topology: Topology,
    agents: Agents,
}

impl StandingDelays {
    /// Applies the delays on all nodes, and measures them.
    pub(crate) async fn apply(
        regions: &Regions,
        cx: &FaultContext,
        agents: &Agents,
    ) -> Result<Self> {
        let topology = Topology::survey(cx).await?;
        let delays = Self { regions: regions.clone(), topology, agents: agents.clone() };
        let nodes = cx.node_names();
        on_nodes(&nodes, |node| delays.restore(cx, node)).await?;
        on_nodes(&nodes, |node| delays.measure(cx, node)).await?;
        Ok(delays)
    }

    /// Gives a node the entries that it lacks, as after a reboot.
    pub(crate) async fn restore(&self, cx: &FaultContext, node: &str) -> Result<()> {
        let remote = cx.remote(node)?;
        let active = remote.ask(ListFaults).await?;
        for (number, (peers, round_trip)) in self.other_regions(node).enumerate() {
            let name = entry_name(number);
            if active.contains(&name) {
                continue;
            }
            // Each end delays what it receives.
            let shape =
                Shape { delay_ms: round_trip.as_secs_f64() * 1e3 / 2.0, ..Shape::default() };
            let effect = LinkEffect::Shape { shape, seed: 0 };
            let mut entry = links::entry(&name, node, peers.iter(), effect, &self.topology);
            entry.is_standing = true;
            let agent = self.agents.on(remote).await?;
            agent.renew().await?;
            agent.apply(&name, Spec::Links(entry)).await?;
        }
        Ok(())
    }

    /// Fails if a node no longer applies its delays, as when its forwarder has died.
    pub(crate) async fn verify(&self, cx: &FaultContext, node: &str) -> Result<()> {
        for number in 0..self.other_regions(node).count() {
            links::status(&self.agents, cx, node, &entry_name(number)).await?;
        }
        Ok(())
    }

    /// Returns whether a node has all its entries, which it lacks from a loss of power until they are restored.
    pub(crate) async fn are_installed(&self, cx: &FaultContext, node: &str) -> Result<bool> {
        let active = cx.remote(node)?.ask(ListFaults).await?;
        Ok((0..self.other_regions(node).count()).all(|number| active.contains(&entry_name(number))))
    }

    /// Fails if a ping from a node gets to another region too quickly, or is not seen to get there at all.
    async fn measure(&self, cx: &FaultContext, node: &str) -> Result<()> {
        for (peers, round_trip) in self.other_regions(node) {
            let addresses = peers.iter().map(|peer| crate::members::address(cx, peer));
            let ping = Ping {
                addresses: addresses.collect::<Result<_>>()?,
                requests: 3,
                replies: 1,
                interval: Duration::from_millis(20),
                within: round_trip + Duration::from_secs(1),
            };
            for (peer, times) in peers.iter().zip(cx.remote(node)?.ask(ping).await?) {
                let Some(least) = times.into_iter().min() else {
                    eventually(COUNTS_WAIT, || self.ensure_delayed(cx, node, peer)).await?;
                    continue;
                };
                ensure!(
                    least >= round_trip.mul_f64(0.9),
                    "a ping to {peer} took {least:.1?}, although their regions are {round_trip:?} apart"
                );
            }
        }
        Ok(())
    }

    /// Fails unless a host that answers no pings has delayed some packet of a sender, by its own count.
    async fn ensure_delayed(&self, cx: &FaultContext, sender: &str, host: &str) -> Result<()> {
        let mut delayed = 0;
        for number in 0..self.other_regions(host).count() {
            let status = links::status(&self.agents, cx, host, &entry_name(number)).await?;
            delayed += status.links.get(sender).map_or(0, |counts| counts.passed);
        }
        ensure!(
            delayed > 0,
            "{host} neither answered a ping nor delayed a packet: allow ICMP between the nodes"
        );
        Ok(())
    }

    /// Returns the nodes of each region that is some time away from a node, with the round-trip time.
    fn other_regions(&self, node: &str) -> impl Iterator<Item = (&[String], Duration)> {
        let own = self.regions.region_of(node).unwrap_or_default();
        let all = self
            .regions
            .iter()
            .map(move |(name, nodes)| (nodes, self.regions.round_trip(own, name)));
        all.filter(|(_, round_trip)| !round_trip.is_zero())
    }
}

fn entry_name(number: usize) -> String {
    format!("region-{number}")
}
