//! The `packets` fault, which degrades links between nodes.
//!
//! It uses netem on the senders if they all support it, and otherwise NFQUEUE on the receivers. It
//! is proven if the store uses an affected link, every link affected packets, and pings show the
//! requested delay.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use deposed_agent::netem::{Netem, Outgoing, PeerLink, Shape, Ssh};
use deposed_agent::nfqueue::Nfqueue;
use deposed_agent::{Protocol, Spec};
use deposed_core::{
    Choice, ClusterView, Effect, Evidence, FaultContext, FaultError, Nemesis, TargetBias,
};
use futures_util::future::join_all;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::topology::{Topology, connections_on};
use crate::Result;
use crate::agents::Agents;
use crate::evidence::{combine, ensure, on_nodes, sh};
use crate::kind::{Built, FaultArgs};
use crate::syntax::{Keyword, TIME_UNITS, log_uniform, node_list, option_index, quantity, split};
use crate::target::Target;

pub(super) const OPTIONS: [Keyword; 7] = [
    ("loss", "drop packets: loss=10%"),
    ("delay", "add latency: delay=50ms"),
    ("jitter", "vary the latency: delay=50ms+jitter=20ms"),
    ("duplicate", "deliver packets twice: duplicate=5%"),
    ("reorder", "let packets skip the delay: delay=20ms+reorder=25%"),
    ("corrupt", "flip a bit: corrupt=1%"),
    ("rate", "limit the bandwidth: rate=1mbit"),
];
const DEFAULT_DELAY_MS: f64 = 50.0;

/// Directed links as `(sender, receiver)`.
type Links = BTreeSet<(String, String)>;

pub(super) fn build(args: &FaultArgs<'_>) -> Built {
    let nodes = args.node_names();
    if nodes.len() < 2 {
        return Err("this fault needs at least 2 nodes".into());
    }
    if args.qualifier.is_some() {
        return Err("this fault acts on whole links and cannot target a service or port".into());
    }
    let (option, target) = args.option_and_target(&OPTIONS);
    let (target, peers) = match target.and_then(|text| text.split_once('/')) {
        Some((one, other)) if one.contains("..") || other.contains("..") => {
            return Err(
                "give either links, as in n1..n2+n1..n3, or two sides, as in n1/n2+n3".into()
            );
        }
        Some((one, other)) => (Some(one), Some(Target::parse(other, &nodes)?)),
        None => (target, None),
    };
    let (links, target) = match target {
        Some(text) if text.contains("..") => (Some(parse_links(text, &nodes)?), None),
        text => (None, text.map(|text| Target::parse(text, &nodes)).transpose()?),
    };
    let shape = option.map(parse_shape).transpose()?;
    Ok(Box::new(Packets {
        shape,
        links,
        target,
        peers,
        agents: args.shared.agents.clone(),
        topology: Topology::default(),
        shaping_nodes: Vec::new(),
    }))
}

/// Returns the field that an option sets, its default value and its units.
fn setting<'a>(
    shape: &'a mut Shape,
    option: &str,
) -> (&'a mut f64, f64, &'static [(&'static str, f64)]) {
    const PERCENT: &[(&str, f64)] = &[("%", 1.0)];
    match option {
        "loss" => (&mut shape.loss_pct, 20.0, PERCENT),
        "delay" => (&mut shape.delay_ms, DEFAULT_DELAY_MS, TIME_UNITS),
        "jitter" => (&mut shape.jitter_ms, 10.0, TIME_UNITS),
        "duplicate" => (&mut shape.duplicate_pct, 20.0, PERCENT),
        "reorder" => (&mut shape.reorder_pct, 20.0, PERCENT),
        "corrupt" => (&mut shape.corrupt_pct, 5.0, PERCENT),
        _ => (&mut shape.rate_kbit, 1000.0, &[("kbit", 1.0), ("mbit", 1e3), ("gbit", 1e6)]),
    }
}

/// Adds the delay that jitter and reordering need.
fn with_implied_delay(mut shape: Shape) -> Shape {
    if (shape.jitter_ms > 0.0 || shape.reorder_pct > 0.0) && shape.delay_ms == 0.0 {
        shape.delay_ms = DEFAULT_DELAY_MS.max(shape.jitter_ms);
    }
    shape
}

/// Parses options such as `delay=50ms+loss=1%`.
fn parse_shape(text: &str) -> Result<Shape, String> {
    let mut shape = Shape::default();
    for (option, amount) in text.split('+').map(|part| split(part, '=')) {
        let usage = OPTIONS[option_index(option, &OPTIONS)?].1;
        let (field, default, units) = setting(&mut shape, option);
        *field = amount
            .map_or(Some(default), |text| quantity(text, units).filter(|value| *value > 0.0))
            .ok_or_else(|| format!("expected a positive amount with a unit ({usage})"))?;
    }
    let shape = with_implied_delay(shape);
    shape.validation_error().map_or(Ok(shape), |error| Err(error.into()))
}

fn draw_shape(rng: &mut ChaCha8Rng) -> Shape {
    let mut shape = Shape::default();
    for _ in 0..rng.random_range(1..=2) {
        let option = OPTIONS[rng.random_range(0..OPTIONS.len())].0;
        let (field, default, _) = setting(&mut shape, option);
        // Only a long delay lets a message arrive after the events that have made it obsolete.
        let most = if option == "delay" { 20.0 } else { 2.0 };
        *field = default * log_uniform(0.2..most, rng);
    }
    with_implied_delay(shape)
}

/// Parses links such as `n1..n2+n3..n2`.
fn parse_links(text: &str, nodes: &[String]) -> Result<Links, String> {
    let parse = |link: &str| {
        let (from, to) = link.split_once("..").ok_or("expected a link such as n1..n2")?;
        node_list(&format!("{from}+{to}"), nodes, &[])?;
        Ok((from.to_owned(), to.to_owned()))
    };
    text.split('+').map(parse).collect()
}

/// Returns the links between `targets` and all other `nodes`, in both directions.
fn links_of(targets: &[String], nodes: &[String]) -> Links {
    let pairs = targets.iter().flat_map(|a| nodes.iter().flat_map(move |b| [(a, b), (b, a)]));
    pairs.filter(|(a, b)| a != b).map(|(a, b)| (a.clone(), b.clone())).collect()
}

/// The parameters of one injection.
#[derive(Serialize, Deserialize)]
struct Degradation {
    shape: Shape,
    links: Links,
    seed: u64,
}

struct Packets {
    shape: Option<Shape>,
    links: Option<Links>,
    target: Option<Target>,
    /// The other ends of the target's links, if not all of them are meant.
    peers: Option<Target>,
    agents: Agents,
    topology: Topology,
    /// The nodes that shape traffic for the current injection.
    shaping_nodes: Vec<String>,
}

impl Packets {
    /// Returns each node's part of the fault, using netem if possible.
    async fn specs(
        &self,
        cx: &FaultContext,
        fault: &Degradation,
    ) -> Result<BTreeMap<String, Spec>> {
        let (topology, shape) = (&self.topology, fault.shape);
        let (mut outgoing, mut incoming) =
            (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for (from, to) in &fault.links {
            let ssh = |client, server| {
                topology.ssh_port(server).filter(|_| topology.is_controller(client))
            };
            let exempt = [ssh(from, to).map(Ssh::ToPeer), ssh(to, from).map(Ssh::FromHere)]
                .into_iter()
                .flatten()
                .collect();
            outgoing.entry(from.clone()).or_default().push(Outgoing {
                peers: topology.addresses(to),
                shape,
                exempt,
            });
            incoming.entry(to.clone()).or_default().push(PeerLink {
                peers: topology.addresses(from),
                shape,
                exempt: topology.ssh_exemptions(to, from),
            });
        }
        let senders = Vec::from_iter(outgoing.keys().cloned());
        let netem: &BTreeMap<String, Spec> = &outgoing
            .into_iter()
            .map(|(node, links)| (node, Spec::Netem(Netem { links })))
            .collect();
        let check = |node| async move {
            self.agents.on(cx.remote(node)?).await?.check(netem[node].clone()).await
        };
        let reason = match on_nodes(&senders, check).await {
            Err(FaultError::Unsupported(reason)) => reason,
            result => return result.map(|_| netem.clone()),
        };
        if let Some((node, _)) = topology.hosts.iter().find(|(_, host)| !host.has_iptables) {
            return Err(FaultError::Unsupported(format!(
                "{node} needs iptables because netem cannot be used ({reason}); install iptables"
            )));
        }
        tracing::info!(reason, "using NFQUEUE instead of netem");
        Ok(incoming
            .into_iter()
            .map(|(node, links)| (node, Spec::Nfqueue(Nfqueue { links, seed: fault.seed })))
            .collect())
    }
}

async fn is_shaping(cx: &FaultContext, node: &str) -> Result<bool> {
    let script = "tc qdisc show; for t in iptables ip6tables; do $t -w 5 -t mangle -S DEPOSED-QUEUE; done; true";
    let output = sh(&**cx.remote(node)?, script).await?;
    Ok(output.contains("qdisc prio de05: ") || output.contains("-j NFQUEUE"))
}

/// Pings over each link from `node`, which also gives idle links packets to act on.
async fn check_delay(cx: &FaultContext, node: &str, fault: &Degradation) -> Result<()> {
    // ping goes on waiting for the replies that were lost.
    let limit = (1.2 + 2.0 * (fault.shape.delay_ms + fault.shape.jitter_ms) / 1e3).min(6.0);
    let mut script = String::new();
    for (_, to) in fault.links.iter().filter(|(from, _)| from == node) {
        // -U measures in user space, so that the time in a receiver's queue is included.
        let address = cx.remote(to)?.node().addr;
        script += &format!(
            "timeout -s INT {limit:.1} ping -Unq -c 8 -i 0.02 -W 2 {address} | grep ^rtt &\n"
        );
    }
    // Jitter and reordering lower the mean.
    let minimum = (fault.shape.delay_ms - fault.shape.jitter_ms) / 2.0;
    let output = sh(&**cx.remote(node)?, script + "wait").await?;
    for mean in output.lines().filter_map(|line| line.split('/').nth(4)?.parse::<f64>().ok()) {
        ensure!(mean >= minimum, "a ping took only {mean:.1} ms");
    }
    Ok(())
}

#[async_trait]
impl Nemesis for Packets {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        self.topology = Topology::survey(cx, &self.agents).await?;
        // A random shape may be pure duplication, which needs NFQUEUE.
        let shape = self.shape.unwrap_or(Shape { duplicate_pct: 1.0, ..Shape::default() });
        let links = links_of(&cx.node_names(), &cx.node_names());
        self.specs(cx, &Degradation { shape, links, seed: 0 }).await.map(drop)
    }

    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        self.topology.discover_store_ports(cx).await
    }

    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        let bias = if self.target.is_some() { TargetBias::Any } else { view.bias };
        let view = &ClusterView { bias, ..view.clone() };
        let target = self.target.clone().unwrap_or_else(|| Target::draw(view, rng));
        let peers = self.peers.as_ref().map_or(view.available.clone(), |it| it.select(view, rng));
        let links =
            self.links.clone().unwrap_or_else(|| links_of(&target.select(view, rng), &peers));
        if links.is_empty() {
            return Err(FaultError::NoTarget(format!("no available link matches `{target}`")));
        }
        let nodes: BTreeSet<String> = links.iter().cloned().flat_map(|(a, b)| [a, b]).collect();
        let fault = Degradation {
            shape: self.shape.unwrap_or_else(|| draw_shape(rng)),
            links,
            seed: rng.random::<u32>().into(),
        };
        Ok(Choice { nodes: nodes.into_iter().collect(), parameters: json!(fault) })
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        self.topology.refresh_addresses(cx, &choice.nodes).await?;
        let specs = &self.specs(cx, &Degradation::deserialize(&choice.parameters)?).await?;
        self.shaping_nodes = specs.keys().cloned().collect();
        let agents = &self.agents;
        let apply = |node| async move {
            agents.on(cx.remote(node)?).await?.apply(name, specs[node].clone()).await
        };
        on_nodes(&self.shaping_nodes, apply).await.map(drop)
    }

    async fn verify(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let fault = Degradation::deserialize(&choice.parameters)?;
        let Self { topology, agents, .. } = &*self;
        on_nodes(&choice.nodes, |node| check_delay(cx, node, &fault)).await?;
        // Only TCP has connections to show which links the store uses.
        if topology.store_protocols.is_empty()
            && topology.store_ports.iter().all(|port| port.protocol == Protocol::Tcp)
        {
            let connections = connections_on(cx, &choice.nodes, &topology.store_ports).await?;
            let connected = |a: &str, b: &str| {
                connections
                    .get(a)
                    .into_iter()
                    .flatten()
                    .any(|end| topology.owner(end.peer.ip()) == Some(b))
            };
            ensure!(
                fault.links.iter().any(|(a, b)| connected(a, b) || connected(b, a)),
                "the store has no connection over these links"
            );
        }
        let mut observations = Vec::new();
        for node in &self.shaping_nodes {
            observations.push(async move {
                ensure!(is_shaping(cx, node).await?, "the traffic shaping is gone");
                agents.on(cx.remote(node)?).await?.verify(name).await
            });
        }
        let results = join_all(observations).await;
        Ok(combine(self.shaping_nodes.iter().cloned().zip(results).collect()))
    }

    async fn heal(&mut self, cx: &FaultContext, _: &Choice, name: &str) -> Result<Evidence> {
        let agents = &self.agents;
        on_nodes(&self.shaping_nodes, |node| async move {
            agents.on(cx.remote(node)?).await?.undo(name).await?;
            ensure!(!is_shaping(cx, node).await?, "traffic is still being shaped");
            Ok(())
        })
        .await?;
        Ok(Evidence::new(
            Effect::Proven,
            format!("traffic shaping removed from {}", self.shaping_nodes.join(" ")),
        ))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn options_have_units_and_defaults() {
        let none = Shape::default();
        assert_eq!(
            parse_shape("rate=2mbit+loss=1.5%"),
            Ok(Shape { rate_kbit: 2000.0, loss_pct: 1.5, ..none })
        );
        assert_eq!(parse_shape("reorder"), Ok(Shape { reorder_pct: 20.0, delay_ms: 50.0, ..none }));
    }

    #[test]
    fn random_shapes_are_valid() {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        for _ in 0..500 {
            assert_eq!(draw_shape(&mut rng).validation_error(), None);
        }
    }
}
