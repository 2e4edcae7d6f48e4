//! The `storm` fault, in which every node closes and opens its links and restarts the store by itself.
//!
//! The rules are the agent's ([`Storm`]). The controller only draws the rates of an episode, and watches
//! who leads. A storm is proven if it has closed links on the store's packets, or has restarted the store.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::{Closure, LinkEffect, LinkStatus, Spec, Storm, StormRates, StormRestart};
use deposed_core::{
    Choice, ClusterView, DEFAULT_FAILOVER_TIME, ELECTIONS_FIGURE, Effect, Evidence, FaultContext,
    FaultError, LEADER_POLL_INTERVAL, Nemesis, NemesisHooks, Node, Primary, Service, ServiceAction,
    Steps, StormRule, Target,
};
use deposed_history::Disturbance;
use deposed_history::disturbance::Processes;
use futures_util::future::join_all;
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::JoinSet;

use super::links;
use super::topology::Topology;
use crate::agents::Agents;
use crate::evidence::{at_node, ensure, eventually, on_nodes};
use crate::kind::{Built, FaultArgs};
use crate::shared::ObstructedLinks;
use crate::syntax::{Keyword, log_uniform};
use crate::target::among;
use crate::{Result, lock};

pub(super) const OPTIONS: [Keyword; 1] =
    [("without=restart+late", "leave out some of the rules restart, late, keep and drop")];

/// The time that a storm gets to meet the store's first packets.
const TRAFFIC_WAIT: Duration = Duration::from_secs(5);

pub(super) fn build(args: &FaultArgs<'_>) -> Built {
    if args.nodes.len() < 2 {
        return Err("a storm needs at least 2 nodes".into());
    }
    if !args.spec.services.is_empty() {
        return Err("this fault acts on whole links and cannot target a service or port".into());
    }
    let replicas = args.nodes.iter().filter(|node| args.system.is_replica(node)).count();
    let tolerated = args.shared.guarantees.tolerates_crashes;
    let mut rules = StormRule::parse_option(args.option())?;
    // An orchestrator waits ever longer before it starts a container again.
    if args.system.info().containers.is_some() {
        rules.remove(&StormRule::Restart);
    }
    Ok(Box::new(Storms {
        restarted_max: if tolerated.is_all() { usize::MAX } else { tolerated.among(replicas) },
        rules,
        target: among(args.spec.target.as_ref().unwrap_or(&Target::All), &args.node_names())?,
        failover_time: args.system.info().failover_time.unwrap_or(DEFAULT_FAILOVER_TIME),
        agents: args.shared.agents.clone(),
        obstructed: args.shared.obstructed.clone(),
        topology: Topology::default(),
        elections: None,
    }))
}

/// The parameters of one injection.
#[derive(Serialize, Deserialize)]
struct Episode {
    rates: StormRates,
    seed: u64,
    /// The nodes that never restart the store. No node knows when another has rejoined, so the same few crash throughout.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    spared: Vec<String>,
}

/// Draws the rates of an episode. All times are scaled by the failover time, so that closures end on either
/// side of the store's timeouts. No one setting suits every store or bug, so episodes differ widely.
fn draw_rates(failover_time: Duration, rng: &mut ChaCha8Rng) -> StormRates {
    let mut time = |multiples: Range<f64>| failover_time.mul_f64(log_uniform(multiples, rng));
    let silence = time(0.15..0.5);
    let calm = time(0.3..1.0)..time(2.0..6.0);
    let closed = time(0.05..0.3)..time(1.5..4.0);
    let lateness = time(0.02..0.2)..time(2.0..8.0);
    StormRates {
        packets_max: log_uniform(8.0..128.0, rng) as u32,
        calm_chance: rng.random_range(0.0..0.4),
        calm,
        closed,
        lateness,
        silence,
        answer_time: silence / 4,
        restart_chance: log_uniform(0.1..0.7, rng),
    }
}

/// A poll for new leaders, which lasts until it is dropped. It misses those that lead only between two polls.
struct Elections {
    won_by_node: Arc<Mutex<BTreeMap<String, u64>>>,
    _poll: JoinSet<()>,
}

impl Elections {
    /// Begins to count, if the system names its leaders.
    async fn watch(cx: &FaultContext) -> Option<Self> {
        let mut known = cx.system.primaries()?.primaries(&cx.cluster).await.unwrap_or_default();
        let won_by_node = Arc::<Mutex<BTreeMap<String, u64>>>::default();
        let counts = won_by_node.clone();
        let cx = cx.clone();
        let mut poll = JoinSet::new();
        poll.spawn(async move {
            while let Some(primaries) = cx.system.primaries() {
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                let found = primaries.primaries(&cx.cluster).await.unwrap_or_default();
                for winner in winners(&mut known, found) {
                    *lock(&counts).entry(winner).or_default() += 1;
                }
            }
        });
        Some(Self { won_by_node, _poll: poll })
    }
}

/// Returns the nodes whose reports in a poll are not yet `known`, and adds those. A leader that is merely
/// silent for a while has not been elected again.
fn winners(known: &mut Vec<Primary>, found: Vec<Primary>) -> Vec<String> {
    // The first leader to be seen may have been in office all along.
    if known.is_empty() {
        *known = found;
        return Vec::new();
    }
    // Without epochs, a node's next term can only be told from its last by another leader in between.
    let is_replaced = |old: &Primary| {
        old.epoch.is_none()
            && !found.contains(old)
            && found.iter().any(|new| new.group == old.group)
    };
    known.retain(|old| !is_replaced(old));
    let new = Vec::from_iter(found.into_iter().filter(|report| !known.contains(report)));
    known.extend_from_slice(&new);
    new.iter().map(|report| report.node.name.to_string()).collect()
}

struct Storms {
    rules: BTreeSet<StormRule>,
    /// The most nodes that restart the store in one episode.
    restarted_max: usize,
    target: Target,
    failover_time: Duration,
    agents: Agents,
    obstructed: ObstructedLinks,
    topology: Topology,
    elections: Option<Elections>,
}

impl Storms {
    /// Returns one node's part of an episode.
    fn part_of(&self, episode: &Episode, cx: &FaultContext, node: &Node) -> Storm {
        let closure = |rule: &StormRule| match rule {
            StormRule::Drop => Some(Closure::Drop),
            StormRule::Keep => Some(Closure::Keep),
            StormRule::Late => Some(Closure::Late),
            StormRule::Restart => None,
        };
        let mut services = cx.system.services(node);
        services.retain(|service| !service.auxiliary);
        services.sort_by_key(|service| service.stage);
        let steps = |action| Steps::for_each(services.iter().map(Service::id), &action);
        let restart = StormRestart {
            stop: steps(ServiceAction::Kill),
            start: steps(ServiceAction::TryStart),
            ports: services.iter().flat_map(|service| service.ports.clone()).collect(),
        };
        let position = cx.cluster.nodes().take_while(|other| other.name != node.name).count();
        let is_spared = episode.spared.iter().any(|name| **name == *node.name);
        Storm {
            rates: episode.rates.clone(),
            closures: self.rules.iter().filter_map(closure).collect(),
            restart: (self.rules.contains(&StormRule::Restart) && !is_spared).then_some(restart),
            seed: episode.seed.wrapping_add(position as u64),
        }
    }

    /// Sums up a storm so far: `9 packets dropped, 8 held and 3 delivered late; 2 restarts; 4 elections seen`.
    fn describe(&self, Tally { dropped, held, late, restarts }: &Tally) -> String {
        let mut text = format!(
            "{dropped} packets dropped, {held} held and {late} delivered late; {restarts} restarts"
        );
        if let Some(elections) = &self.elections {
            text +=
                &format!("; {} elections seen", lock(&elections.won_by_node).values().sum::<u64>());
        }
        text
    }

    async fn observe(&self, cx: &FaultContext, nodes: &[String], name: &str) -> Result<Evidence> {
        let asked = nodes.iter().map(|node| links::status(&self.agents, cx, node, name));
        let mut figures = json!({});
        let mut total = Tally::default();
        let mut errors = Vec::new();
        for (node, status) in nodes.iter().zip(join_all(asked).await) {
            match status {
                Ok(status) => {
                    let mut own = Tally::default();
                    own.add(&status);
                    total.add(&status);
                    figures[node] = json!(own);
                }
                // A node that the store has fenced has lost its part, and the others go on.
                Err(error) if is_off(cx, node).await.unwrap_or(false) => {
                    errors.push(at_node(node, error))
                }
                Err(error) => return Err(at_node(node, error)),
            }
        }
        if errors.len() == nodes.len() {
            return Err(errors.remove(0));
        }
        ensure!(
            total.dropped + total.held + total.restarts > 0,
            "no packet of the store met a closed link"
        );
        if let Some(elections) = &self.elections {
            let won_by_node = lock(&elections.won_by_node);
            for node in cx.node_names() {
                figures[&node][ELECTIONS_FIGURE] =
                    won_by_node.get(&node).copied().unwrap_or(0).into();
            }
        }
        let mut summary = self.describe(&total);
        summary.extend(errors.iter().map(|error| format!("; {error}")));
        Ok(Evidence { effect: Effect::Proven, summary, figures })
    }
}

async fn is_off(cx: &FaultContext, node: &str) -> Result<bool> {
    Ok(crate::machine::control(&**cx.remote(node)?)?.look().await?.is_off)
}

/// The counts of a storm's restarts, and of its packets on the links that the store uses.
#[derive(Default, Serialize)]
struct Tally {
    dropped: u64,
    held: u64,
    late: u64,
    restarts: u64,
}

impl Tally {
    fn add(&mut self, status: &LinkStatus) {
        self.restarts += status.restarts;
        for counts in status.links.values().filter(|counts| counts.store_packets > 0) {
            self.dropped += counts.lost;
            self.held += counts.kept;
            self.late += counts.reordered;
        }
    }
}

#[async_trait]
impl Nemesis for Storms {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        let nodes = self.target.select(view, rng);
        if nodes.is_empty() {
            return Err(FaultError::NoTarget(format!(
                "no available node matches `{}`",
                self.target
            )));
        }
        let rates = draw_rates(self.failover_time, rng);
        let seed = rng.random::<u32>().into();
        let mut spared = nodes.clone();
        spared.shuffle(rng);
        spared.truncate(nodes.len().saturating_sub(self.restarted_max));
        Ok(Choice { nodes, parameters: json!(Episode { rates, seed, spared }) })
    }

    /// The agent journals the undo of what it applies.
    fn undo_steps(&self, _: &Choice) -> Vec<(String, Steps)> {
        Vec::new()
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        let episode = &Episode::deserialize(&choice.parameters)?;
        let all = &cx.node_names();
        self.topology.refresh_addresses(cx, &choice.nodes).await?;
        self.elections = Elections::watch(cx).await;
        let stormy =
            choice.nodes.iter().flat_map(|node| all.iter().map(move |peer| (&**node, &**peer)));
        self.obstructed.add(name, stormy);
        let this = &*self;
        let apply = |node| async move {
            let remote = cx.remote(node)?;
            let effect = LinkEffect::Storm(this.part_of(episode, cx, remote.node()).into());
            let peers = all
                .iter()
                .filter(|peer| *peer != node && !this.topology.addresses(peer).is_empty());
            let entry = links::entry(name, node, peers, effect, &this.topology);
            this.agents.on(remote).await?.apply(name, Spec::Links(entry)).await
        };
        on_nodes(&choice.nodes, apply).await.map(drop)
    }

    async fn verify(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        eventually(TRAFFIC_WAIT, || self.observe(cx, &choice.nodes, name)).await
    }

    async fn heal(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        let removed = on_nodes(&choice.nodes, |node| links::remove(&self.agents, cx, node, name));
        let mut total = Tally::default();
        removed.await?.values().for_each(|status| total.add(status));
        let summary = format!("all links open after {}", self.describe(&total));
        self.elections = None;
        self.obstructed.remove(name);
        Ok(Evidence::new(Effect::Proven, summary))
    }
}

#[async_trait]
impl NemesisHooks for Storms {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        self.topology = Topology::survey(cx).await?;
        Ok(())
    }

    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        self.topology.discover_store_ports(cx).await
    }

    fn disturbance_on(&self, node: &str, choice: &Choice, declared: Disturbance) -> Disturbance {
        let episode = Episode::deserialize(&choice.parameters);
        if episode.is_ok_and(|episode| episode.spared.iter().any(|name| name == node)) {
            return Disturbance { processes: Processes::Running, ..declared };
        }
        declared
    }

    fn disturbance(&self, declared: Disturbance) -> Disturbance {
        if self.rules.contains(&StormRule::Restart) {
            return declared;
        }
        Disturbance { processes: Processes::Running, ..declared }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the elections in polls such as `a1 - a1 b2`: a node, its epoch if it has one, and `-` for nobody.
    fn elections(polls: &str) -> usize {
        let reports = |poll: &str| {
            let node = Node::new(&poll[..1], [10, 0, 0, 1].into());
            let report = Primary { node, epoch: poll[1..].parse().ok(), group: None };
            Vec::from_iter((poll != "-").then_some(report))
        };
        let mut polls = polls.split(' ').map(reports);
        let mut known = polls.next().unwrap();
        polls.map(|found| winners(&mut known, found).len()).sum()
    }

    #[test]
    fn only_a_new_leader_or_a_new_epoch_is_an_election() {
        for (polls, expected) in [
            ("a1 - a1", 0),
            ("a - a", 0),
            ("- a1", 0),
            ("a1 a2", 1),
            ("a1 b2 a1 b2", 1),
            ("a b - a", 2),
        ] {
            assert_eq!(elections(polls), expected, "{polls}");
        }
    }
}
