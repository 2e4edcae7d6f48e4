//! The controls, in which each [`Instrument`] must be seen to respond.
//!
//! A control that does not apply is skipped. One that cannot be carried out, for example because its fault is
//! not proven, counts as failed: its instrument has not been seen to work.

use std::time::Duration;

use deposed_agent::disk::FindInData;
use deposed_core::recovery::STABLE_READS;
use deposed_core::{Client, Instrument, Node, Primary, Remote, ServiceAction, StateDetail};
use deposed_workloads::client::Marker;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::client::ReplacedClient;
use super::faults::{Absence, under_fault};
use super::{Outcome, RETRY_PAUSE, Subject, insist, leaders_first};
use crate::event::Events;
use crate::runner::deployment::{Deployment, all, on_each};

/// The time for which a successor is awaited if the description has no `failover_time`.
const UNKNOWN_FAILOVER_LIMIT: Duration = Duration::from_secs(60);
/// The time for which a store is taken to need to do without a node, in the same case.
const USUAL_FAILOVER_TIME: Duration = Duration::from_secs(2);
/// The size of the smallest cluster that can tell a paused leader from a cut link.
const FAILOVER_NODES_MIN: usize = 3;

/// A store that is set up and healthy.
pub(super) struct Controls<'a> {
    pub(super) subject: &'a Subject,
    /// The time that the store took to set up.
    pub(super) setup_time: Duration,
    /// Whether nodes may be killed and paused.
    pub(super) may_inject: bool,
    /// Whether the store promises to replace a leader by itself.
    pub(super) promises_failover: bool,
    pub(super) events: &'a Events,
}

impl Controls<'_> {
    /// Carries out one control. That of [`Instrument::Data`] may destroy the store.
    pub(super) async fn run(&self, instrument: Instrument) -> Outcome {
        self.events.working(format!("trying the control of {}", instrument.name()));
        match instrument {
            Instrument::Digest => self.digest().await,
            Instrument::Client => self.client().await,
            Instrument::Primaries => self.primaries().await,
            Instrument::Data => self.data().await,
        }
    }

    /// A write must change the digest.
    async fn digest(&self) -> Outcome {
        let first = self.digests().await;
        let marker = self.subject.marker().filter(|_| !first.is_empty())?;
        Some(self.write_changes_digest(&marker, first).await)
    }

    /// Asks until [`STABLE_READS`] rounds in a row confirm the digests of the round before them, and returns those.
    /// A replica that has just returned may still be applying a change that does not advance its position.
    async fn settled_digests(
        &self,
        mut before: Vec<(u64, String)>,
    ) -> Result<Vec<(u64, String)>, String> {
        let deadline = Instant::now() + self.subject.election_limit();
        let mut confirmations = 0;
        while confirmations < STABLE_READS {
            sleep(RETRY_PAUSE).await;
            let now = self.digests().await;
            let Some([one, other]) = differing_digests(&before, &now) else {
                confirmations += 1;
                continue;
            };
            if Instant::now() >= deadline {
                return Err(format!(
                    "the digests `{one}` and `{other}` differ at one position, without any fault"
                ));
            }
            before = now;
            confirmations = 0;
        }
        Ok(before)
    }

    async fn write_changes_digest(
        &self,
        marker: &Marker,
        first: Vec<(u64, String)>,
    ) -> Result<String, String> {
        let before = self.settled_digests(first).await?;
        self.subject.write(marker).await?;
        let is_known =
            |(_, digest): &(u64, String)| before.iter().any(|(_, known)| known == digest);
        let look = async || {
            if self.digests().await.iter().all(is_known) {
                return Err(format!(
                    "a write has not changed the digest `{}`, so it would hide replicas that differ: make it \
                     cover the data that the client writes",
                    before[0].1
                ));
            }
            Ok("a write changes the digest".into())
        };
        insist(self.subject.election_limit(), look).await
    }

    /// Returns the position and the digest of each replica that gives them.
    async fn digests(&self) -> Vec<(u64, String)> {
        let Deployment { cluster, system } = &self.subject.deployment;
        let Some(source) = system.state_source() else { return Vec::new() };
        let states = on_each(cluster, |remote| source.state(remote, StateDetail::Digest)).await;
        states
            .into_values()
            .flatten()
            .filter_map(|(position, digest)| Some((position, digest?)))
            .collect()
    }

    /// With a node down, its client must fail or name another server.
    ///
    /// Even a client that routes fails if its node was the leader: its route is stale, and it has nobody to ask for a
    /// new one. So unless the node is known to follow, it is tried again, when it has lost the lead. And since it may
    /// keep or regain the lead, another node is tried too.
    async fn client(&self) -> Outcome {
        let system = &self.subject.deployment.system;
        // Through a Service, nothing is taken for the work of a member that the reply does not name.
        let has_service =
            system.info().containers.as_ref().is_some_and(|own| own.service.is_some());
        let marker = self.subject.marker().filter(|_| self.may_inject && !has_service)?;
        let absence = self.subject.absence(1)?;
        let leaders = self.subject.leaders().await;
        let nodes = leaders_first(self.subject.deployment.client_nodes(), &leaders);
        let mut replicas = nodes.iter().rev().filter(|node| system.is_replica(node));
        let node = replicas.next()?;
        let may_lead = leaders.is_empty() || leaders.iter().any(|leader| leader.node == *node);
        let tried = match replicas.next() {
            Some(other) if may_lead => vec![node, node, other],
            _ => vec![node],
        };
        for (round, down) in tried.into_iter().enumerate() {
            if round > 0 {
                // A node that has just returned may not yet serve, and so tell a driver of the others.
                let mut client = self.subject.client_of(node);
                let read = async || client.invoke(&marker.read).await;
                let _ = insist(self.subject.election_limit(), read).await;
            }
            if let Err(error) = self.client_needs(down, &nodes, &marker, absence).await {
                return Some(Err(error));
            }
        }
        Some(Ok(format!("while {} is down, its client fails or names another server", node.name)))
    }

    /// Takes one of `nodes` away, and fails if its client is served without naming another.
    ///
    /// The store may serve nobody at first. So a second client is asked for a key that the others are known to serve.
    async fn client_needs(
        &self,
        node: &Node,
        nodes: &[Node],
        marker: &Marker,
        absence: Absence,
    ) -> Result<(), String> {
        let name = &node.name;
        let others = Vec::from_iter(nodes.iter().filter(|other| *other != node).cloned());
        let [mut first, mut second] = [node; 2].map(|node| self.subject.client_of(node));
        // A driver that routes finds the other nodes while its own still answers.
        for client in [&mut first, &mut second] {
            let _ = client.invoke(&marker.read).await;
        }
        let hides_server = async {
            if is_served_unnamed(&mut first, marker, name).await {
                return Ok(true);
            }
            match self.marker_served_by(&others).await {
                Ok(served) => Ok(is_served_unnamed(&mut second, &served, name).await),
                Err(error) if self.promises_failover && nodes.len() >= FAILOVER_NODES_MIN => {
                    Err(format!("while {name} was down, the other nodes did not serve: {error}"))
                }
                // A store that needs this node has no other server that a client could go to.
                Err(_) => Ok(false),
            }
        };
        if self.during(absence, name, hides_server).await?? {
            return Err(format!(
                "while {name} was down, its client was served and named no other node, so stale reads on a node \
                 that is cut off would go unseen: turn off the driver's discovery, or put `node` into every reply"
            ));
        }
        Ok(())
    }

    /// Returns a marker that one of `nodes` has taken within the time of an election.
    async fn marker_served_by(&self, nodes: &[Node]) -> Result<Marker, String> {
        let limit = if nodes.is_empty() { Duration::ZERO } else { self.subject.election_limit() };
        // A new marker may be in another shard. One without replicas stays down.
        let round = async || {
            let marker = self.subject.marker().ok_or("the client has no markers")?;
            self.subject.write_through(nodes, &marker).await?;
            Ok(marker)
        };
        insist(limit, round).await
    }

    /// With the leader paused, the status query must name a successor.
    async fn primaries(&self) -> Outcome {
        let Deployment { cluster, system } = &self.subject.deployment;
        let info = system.info();
        let replicas = self.subject.replicas().len();
        // A store that fences has to wait for a power switch, which only a run operates.
        let can_fail_over = replicas > 1
            && cluster.nodes().count() >= FAILOVER_NODES_MIN
            && !info.uses_power_switch;
        if !can_fail_over
            || !self.promises_failover
            || !self.may_inject
            || self.subject.declines("pause")
        {
            return None;
        }
        let discovery = system.primaries()?;
        let Some(leader) = self.subject.leaders().await.into_iter().next() else {
            return Some(Err("no node reports a primary".into()));
        };
        let name = &leader.node.name;
        let limit = info
            .failover_time
            .map_or(UNKNOWN_FAILOVER_LIMIT, |time| self.subject.election_limit().max(time * 3));
        let others =
            Vec::from_iter(cluster.remotes().iter().filter(|remote| *remote.node() != leader.node));
        let is_successor =
            |primary: &Primary| primary.group == leader.group && primary.node != leader.node;
        let failover = async {
            let began = Instant::now();
            while began.elapsed() < limit {
                let answers =
                    join_all(others.iter().map(|remote| discovery.ask(cluster, &***remote))).await;
                if let Some(successor) = answers.into_iter().flatten().flatten().find(is_successor)
                {
                    return Some((successor.node.name, began.elapsed()));
                }
                sleep(RETRY_PAUSE / 2).await;
            }
            None
        };
        Some(match self.during(Absence::Pause, name, failover).await {
            Ok(Some((successor, took))) => Ok(format!(
                "{successor} succeeded the paused {name} after {:.1} s{}",
                took.as_secs_f64(),
                failover_advice(took, info.failover_time)
            )),
            Ok(None) => Err(format!(
                "while {name} was paused, no node named a successor within {limit:?}: make [primaries] ask each \
                 node for its present view, or raise `failover_time`. If the store never fails over, remove that \
                 and waive `progress`"
            )),
            Err(error) => Err(error),
        })
    }

    /// With every `data` emptied, the data must be gone. If it is not deposed's to empty, a write must arrive there.
    async fn data(&self) -> Outcome {
        let Deployment { cluster, system } = &self.subject.deployment;
        let may_empty = !system.info().attached && system.info().containers.is_none();
        let has_data = cluster
            .nodes()
            .any(|node| system.services(node).iter().any(|service| service.data.is_some()));
        if !may_empty && !has_data {
            return None;
        }
        let Some(marker) = self.subject.marker() else {
            let why = "the client has no write that can be looked for, so disk faults may miss the data: add `write` and `read`";
            return Some(Err(why.into()));
        };
        if may_empty {
            return Some(self.emptying_loses(&marker).await);
        }
        if let Err(error) = self.write_arrives(&marker).await {
            return Some(Err(error));
        }
        // A large compressed file can have the four bytes of one number by chance.
        Some(self.write_arrives(&self.subject.marker()?).await)
    }

    async fn write_arrives(&self, marker: &Marker) -> Result<String, String> {
        let Deployment { cluster, system } = &self.subject.deployment;
        self.subject.write(marker).await?;
        let limit = self.subject.election_limit();
        let search = async || {
            for remote in cluster.remotes() {
                for service in system.services(remote.node()) {
                    let Some(data) = service.data else { continue };
                    let request =
                        FindInData { data: data.into(), logs: service.logs, number: marker.number };
                    let found = remote.ask(request).await.map_err(|error| error.to_string())?;
                    if let Some(file) = found {
                        let node = &remote.node().name;
                        return Ok(format!("a write has arrived in {} on {node}", file.display()));
                    }
                }
            }
            Err(format!(
                "within {limit:?}, a write was not found in any file below `data`, so disk faults may miss the \
                 data: correct `data`, or leave it out if the store encrypts its files or writes them only later"
            ))
        };
        insist(limit, search).await
    }

    async fn emptying_loses(&self, marker: &Marker) -> Result<String, String> {
        let Deployment { cluster, system } = &self.subject.deployment;
        let node = self.subject.write(marker).await?;
        let emptied = on_each(cluster, |remote| self.stop_and_empty(remote)).await;
        all(emptied.into_values()).map_err(|error| error.to_string())?;
        let start = async |remote: &dyn Remote| {
            for service in system.services(remote.node()) {
                // Many stores cannot start without their data.
                let _ = service.control(remote, ServiceAction::TryStart).await;
            }
        };
        on_each(cluster, start).await;
        // A store that still had its data would serve it by then.
        let limit =
            self.setup_time * 2 + system.info().failover_time.unwrap_or(USUAL_FAILOVER_TIME);
        let mut client = self.subject.client_of(&node);
        let mut missing = vec![marker.clone()];
        match insist(limit, async || self.subject.look_for(&mut missing, &mut client).await).await {
            Ok(()) if missing.is_empty() => Err(
                "the data was still there after every `data` directory had been emptied, so disk faults would \
                 miss it: make the store keep its data in {{ data }}, or set `data` or `image_data`"
                    .into(),
            ),
            Ok(()) => Ok("with every `data` directory emptied, the data is gone".into()),
            Err(_) => Ok("with every `data` directory emptied, the store no longer answers reads".into()),
        }
    }

    async fn stop_and_empty(&self, remote: &dyn Remote) -> Result<(), deposed_core::SystemError> {
        let services = self.subject.deployment.system.services(remote.node());
        // A kill could lose the last write, wherever the store keeps it.
        self.subject.stop(remote).await?;
        for service in services.iter().filter(|service| service.data.is_some()) {
            service.control(remote, ServiceAction::Wipe).await?;
        }
        Ok(())
    }

    /// Observes something under a fault, and waits until the store has recovered from that.
    async fn during<T>(
        &self,
        absence: Absence,
        node: &str,
        observation: impl Future<Output = T>,
    ) -> Result<T, String> {
        let fault = &format!("{}:{node}", absence.kind());
        self.subject
            .await_health(absence)
            .await
            .map_err(|error| format!("before {fault}, {error}"))?;
        let observed = under_fault(fault, &self.subject.deployment, observation).await;
        let (seen, _) = observed.map_err(|error| format!("{fault}: {error}"))?;
        self.subject
            .bring_back(absence, 1)
            .await
            .map_err(|error| format!("after {fault}, {error}"))?;
        Ok(seen)
    }
}

/// Returns whether a client of `node` can read or write a marker without naming another server.
async fn is_served_unnamed(client: &mut ReplacedClient, marker: &Marker, node: &str) -> bool {
    for op in [&marker.read, &marker.write] {
        let is_served = client.invoke(op).await.is_ok();
        if is_served && client.server().is_none_or(|server| server.node == node) {
            return true;
        }
    }
    false
}

/// Finds an earlier and a later digest that differ at one position.
fn differing_digests<'a>(
    before: &'a [(u64, String)],
    now: &'a [(u64, String)],
) -> Option<[&'a str; 2]> {
    for (position, digest) in now {
        if let Some((_, earlier)) =
            before.iter().find(|(at, earlier)| at == position && earlier != digest)
        {
            return Some([earlier, digest]);
        }
    }
    None
}

/// Says what `failover_time` should be, unless the declared one covers a failover that `took` so long.
fn failover_advice(took: Duration, declared: Option<Duration>) -> String {
    // One measurement is rarely the longest.
    let ample = (took.as_secs_f64() * 1.5).ceil().max(1.0);
    match declared {
        Some(declared) if took <= declared => String::new(),
        Some(declared) => format!(
            ", which is more than the declared {declared:?}: set failover_time = \"{ample}s\""
        ),
        None => format!(": set failover_time = \"{ample}s\""),
    }
}
