//! The `packets` fault, which degrades links between nodes.
//!
//! The receivers queue the packets. The fault is proven if the store uses an affected link, every
//! link affected packets, and pings show the requested delay.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::network::Ping;
use deposed_agent::{LinkCounts, LinkEffect, Observation, Shape, Spec};
use deposed_core::{
    Choice, ClusterView, Effect, Evidence, FaultContext, FaultError, Nemesis, NemesisHooks,
    ServicePort, Steps, Target, TargetBias,
};
use futures_util::future::join_all;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::links;
use super::topology::{Topology, connections_on};
use crate::Result;
use crate::agents::Agents;
use crate::evidence::{combine, ensure, eventually, observed, on_nodes};
use crate::kind::{Built, FaultArgs};
use crate::shared::ObstructedLinks;
use crate::syntax::{Keyword, TIME_UNITS, log_uniform, option_index, quantity, split};
use crate::target::among;

pub(super) const OPTIONS: [Keyword; 5] = [
    ("loss", "drop packets: loss=10%"),
    ("delay", "add latency: delay=50ms"),
    ("jitter", "vary the latency: delay=50ms+jitter=20ms"),
    ("reorder", "let packets skip the delay: delay=20ms+reorder=25%"),
    ("rate", "limit the bandwidth: rate=1mbit"),
];
const DEFAULT_DELAY_MS: f64 = 50.0;
/// The time in which a packet must be affected on every link.
const TRAFFIC_WAIT: Duration = Duration::from_secs(3);

/// Directed links as `(sender, receiver)`.
type Links = BTreeSet<(String, String)>;

pub(super) fn build(args: &FaultArgs<'_>) -> Built {
    let nodes = args.node_names();
    if nodes.len() < 2 {
        return Err("this fault needs at least 2 nodes".into());
    }
    if !args.spec.services.is_empty() {
        return Err("this fault acts on whole links and cannot target a service or port".into());
    }
    let option = args.option();
    let sides = args.spec.target.as_ref().map_or(&[][..], Target::sides);
    let side = |index: usize| sides.get(index).map(|side| among(side, &nodes)).transpose();
    let target = side(0)?;
    let peers = side(1)?;
    let shape = option.map(parse_shape).transpose()?;
    Ok(Box::new(Packets {
        shape,
        target,
        peers,
        agents: args.shared.agents.clone(),
        obstructed: args.shared.obstructed.clone(),
        topology: Topology::default(),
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
        "reorder" => (&mut shape.reorder_pct, 20.0, PERCENT),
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

impl Degradation {
    /// Returns the nodes that queue packets.
    fn receivers(&self) -> Vec<String> {
        BTreeSet::from_iter(self.links.iter().map(|(_, to)| to.clone())).into_iter().collect()
    }

    /// Returns one receiver's part of the fault.
    fn spec(&self, name: &str, receiver: &str, topology: &Topology) -> Spec {
        let senders = self.links.iter().filter(|(_, to)| to == receiver).map(|(from, _)| from);
        let effect = LinkEffect::Shape { shape: self.shape, seed: self.seed };
        Spec::Links(links::entry(name, receiver, senders, effect, topology))
    }

    /// Returns whether anything has happened to the packets of a link.
    fn has_affected(&self, counts: &LinkCounts) -> bool {
        let delays = self.shape.delay_ms > 0.0 || self.shape.rate_kbit > 0.0;
        counts.lost + counts.reordered > 0 || (delays && counts.passed > 0)
    }
}

/// Such as `1204 packets held for 50.1 ms on average, 31 lost`.
fn describe(counts: &LinkCounts) -> String {
    let mean = counts.held_ns as f64 / counts.passed.max(1) as f64 / 1e6;
    let mut text = format!("{} packets held for {mean:.1} ms on average", counts.passed);
    for (count, what) in [(counts.lost, "lost"), (counts.reordered, "reordered")] {
        if count > 0 {
            text += &format!(", {count} {what}");
        }
    }
    text
}

struct Packets {
    shape: Option<Shape>,
    target: Option<Target>,
    /// The other ends of the target's links, if not all of them are meant.
    peers: Option<Target>,
    agents: Agents,
    obstructed: ObstructedLinks,
    topology: Topology,
}

impl Packets {
    /// Fails if the links have carried only our own pings.
    async fn ensure_store_packets(
        &self,
        cx: &FaultContext,
        fault: &Degradation,
        name: &str,
    ) -> Result<()> {
        let mut is_used = false;
        for receiver in fault.receivers() {
            let status = links::status(&self.agents, cx, &receiver, name).await?;
            is_used |= status.links.values().any(|counts| counts.store_packets > 0);
        }
        ensure!(is_used, "the store sent no packet over these links");
        Ok(())
    }

    /// Fails unless the fault has affected packets on every link to a receiver.
    async fn observe(
        &self,
        cx: &FaultContext,
        receiver: &str,
        fault: &Degradation,
        name: &str,
    ) -> Result<Observation> {
        let by_sender = links::status(&self.agents, cx, receiver, name).await?.links;
        ensure!(!by_sender.is_empty(), "no packet has been counted");
        let mut summaries = Vec::new();
        for (sender, counts) in &by_sender {
            let packets = counts.packets;
            ensure!(
                fault.has_affected(counts),
                "none of {packets} packets from {sender} was affected"
            );
            summaries.push(format!("from {sender}: {}", describe(counts)));
        }
        Ok(observed(summaries.join("; "), json!({ "from": by_sender })))
    }
}

/// Pings over each link from `node`, which also gives idle links packets to act on.
async fn check_delay(cx: &FaultContext, node: &str, fault: &Degradation) -> Result<()> {
    // Replies that were lost are waited for until then.
    let within = Duration::from_secs_f64(
        (1.2 + 2.0 * (fault.shape.delay_ms + fault.shape.jitter_ms) / 1e3).min(6.0),
    );
    let links = fault.links.iter().filter(|(from, _)| from == node);
    let addresses = links.map(|(_, to)| crate::members::address(cx, to)).collect::<Result<_>>()?;
    let ping =
        Ping { addresses, requests: 8, replies: 8, interval: Duration::from_millis(20), within };
    // Jitter and reordering lower the mean.
    let minimum = (fault.shape.delay_ms - fault.shape.jitter_ms) / 2.0;
    for times in cx.remote(node)?.ask(ping).await?.iter().filter(|times| !times.is_empty()) {
        let mean = times.iter().sum::<Duration>().as_secs_f64() * 1e3 / times.len() as f64;
        ensure!(mean >= minimum, "a ping took only {mean:.1} ms");
    }
    Ok(())
}

#[async_trait]
impl Nemesis for Packets {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        let bias = if self.target.is_some() { TargetBias::Any } else { view.bias };
        let view = &ClusterView { bias, ..view.clone() };
        let target = self.target.clone().unwrap_or_else(|| Target::draw(view, rng));
        let peers =
            self.peers.as_ref().map_or(view.available.clone(), |target| target.select(view, rng));
        let links = links_of(&target.select(view, rng), &peers);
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

    /// The agent journals the undo of what it applies.
    fn undo_steps(&self, _: &Choice) -> Vec<(String, Steps)> {
        Vec::new()
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        self.topology.refresh_addresses(cx, &choice.nodes).await?;
        let fault = &Degradation::deserialize(&choice.parameters)?;
        let this = &*self;
        this.obstructed.add(name, fault.links.iter().map(|(from, to)| (&**from, &**to)));
        let apply = |node| async move {
            let spec = fault.spec(name, node, &this.topology);
            this.agents.on(cx.remote(node)?).await?.apply(name, spec).await
        };
        on_nodes(&fault.receivers(), apply).await.map(drop)
    }

    async fn verify(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let fault = Degradation::deserialize(&choice.parameters)?;
        let topology = &self.topology;
        on_nodes(&choice.nodes, |node| check_delay(cx, node, &fault)).await?;
        // Only TCP has connections to show which links the store uses.
        let traffic = &topology.store_traffic;
        if traffic.0.iter().all(|port| matches!(port, ServicePort::Tcp(_))) {
            let connections = connections_on(cx, &choice.nodes, traffic).await?;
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
        } else {
            let (this, fault) = (&*self, &fault);
            eventually(TRAFFIC_WAIT, move || this.ensure_store_packets(cx, fault, name)).await?;
        }
        let receivers = fault.receivers();
        let this = &*self;
        let fault = &fault;
        let observations = receivers
            .iter()
            .map(|node| eventually(TRAFFIC_WAIT, move || this.observe(cx, node, fault, name)));
        let results = join_all(Vec::from_iter(observations)).await;
        Ok(combine(receivers.into_iter().zip(results).collect()))
    }

    async fn heal(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let receivers = Degradation::deserialize(&choice.parameters)?.receivers();
        on_nodes(&receivers, |node| links::remove(&self.agents, cx, node, name)).await?;
        self.obstructed.remove(name);
        Ok(Evidence::new(
            Effect::Proven,
            format!("traffic shaping removed from {}", receivers.join(" ")),
        ))
    }
}

#[async_trait]
impl NemesisHooks for Packets {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        self.topology = Topology::survey(cx).await?;
        Ok(())
    }

    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        self.topology.discover_store_ports(cx).await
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
