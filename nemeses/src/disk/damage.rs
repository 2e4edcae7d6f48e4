//! The `corrupt` and `wipe` faults: kill the store, damage its data, and run it on the result.
//!
//! A damaged node may forget votes and acknowledgements, and no quorum protocol survives that at any
//! moment: together with a node that is behind, it forms a majority that lacks a committed write. Two
//! rules keep the fault fair.
//!
//! - The node stays down until the others have acknowledged writes without it and, if the system
//!   tells positions, have reached the node's own. Whatever it had acknowledged is then on a majority
//!   of intact nodes, and any election that it voted in is over.
//!   The same holds before it gets its original data back, which makes it forget too.
//! - It counts against the limit of a minority until its [`DamageOutcome`] ends the damage.
//!
//! Healing may remove the only evidence that the store ran on wrong data, so digests are compared first.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::disk::{self, Corruption, FileChoice, Remedy};
use deposed_agent::files::{InspectPath, PathKind, ReadFile};
use deposed_agent::{Observation, Spec};
use deposed_core::{
    Command, DamageOutcome, FaultError, Service, ServiceAction, Target, minority, run_step,
};
use deposed_history::Disturbance;
use deposed_history::disturbance::Disk;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::evidence::ensure;
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{FaultScope, NodeFault, TargetNode, TargetService, adapt};
use crate::replicas::{self, Comparison};
use crate::shared::DamageLog;
use crate::syntax::{Keyword, option_index, split};

pub(super) const OPTIONS: [Keyword; 2] = [
    ("flip", "flip one bit, in any file or as in flip=*.wal"),
    ("truncate", "cut off the end of any file, or as in truncate=*.db"),
];
pub(super) const WIPE_OPTIONS: [Keyword; 1] =
    [("at-once", "start the node again although the others may lack writes that it had")];

/// The time that a store gets for an election and some writes, in failovers and at least.
const PATIENCE: (u32, Duration) = (3, Duration::from_secs(10));
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn corrupt(args: &FaultArgs<'_>) -> Built {
    let option = args.option();
    let (name, pattern) = split(option.unwrap_or_default(), '=');
    let files = pattern.unwrap_or("*").to_owned();
    if files.is_empty() {
        return Err("expected a file pattern, as in flip=*.wal".into());
    }
    let both = [Corruption::Flip { files: files.clone() }, Corruption::Truncate { files }];
    let choices = match option {
        Some(_) => vec![both[option_index(name, &OPTIONS)?].clone()],
        // Truncations of a file are much alike, while each flip hits another field.
        None => vec![both[0].clone(), both[0].clone(), both[1].clone()],
    };
    let mut damage = Damage::new(choices, args);
    // Whoever names nodes, or more than a minority, gets them.
    damage.max_nodes = match &args.spec.target {
        Some(Target::Nodes(_)) => usize::MAX,
        Some(target) if target.size(replicas(args)) > damage.minority => usize::MAX,
        _ => damage.minority.max(1),
    };
    adapt(damage, args)
}

pub(super) fn wipe(args: &FaultArgs<'_>) -> Built {
    let option = args.option();
    option.map(|option| option_index(option, &WIPE_OPTIONS)).transpose()?;
    let damage = Damage { at_once: option.is_some(), ..Damage::new(vec![Corruption::Wipe], args) };
    let count = replicas(args);
    let max_nodes = damage.max_nodes;
    let nemesis = adapt(damage, args)?;
    let target = args.spec.target.clone().unwrap_or(Target::One);
    if max_nodes == 0 || target.size(count) > max_nodes {
        return Err(format!(
            "a majority must keep its data: at most {max_nodes} of {count} nodes can be wiped"
        )
        .into());
    }
    Ok(nemesis)
}

fn patience(node: &TargetNode) -> Duration {
    (node.cx.system.info().failover_time.unwrap_or_default() * PATIENCE.0).max(PATIENCE.1)
}

/// Has one of the other nodes run each service's `rejoin_on_peer` about a wiped node.
async fn announce_return(node: &TargetNode) -> Result<()> {
    for TargetService { service, .. } in &node.services {
        let mut commands = Vec::new();
        for peer in node.cx.cluster.remotes() {
            let same = node
                .cx
                .system
                .services(peer.node())
                .into_iter()
                .find(|one| one.name == service.name);
            let script = same.and_then(|mut one| one.rejoin_on_peer.remove(&node.name));
            commands.extend(script.map(|script| (peer, script)));
        }
        let deadline = Instant::now() + patience(node);
        // Any peer may be down or cut off, or may not be the leader, so they take turns.
        for (turn, (peer, script)) in (1..).zip(commands.iter().cycle()) {
            let command = Command::new(script).deadline(patience(node));
            match run_step(&***peer, "rejoin_on_peer", command).await {
                Ok(_) => break,
                Err(error) if turn >= commands.len() && Instant::now() > deadline => {
                    let reason =
                        format!("it got its data back, because no peer let it return: {error}");
                    return Err(FaultError::Contradicted(reason));
                }
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }
    Ok(())
}

/// Counts the nodes that hold data of the targeted service.
fn replicas(args: &FaultArgs<'_>) -> usize {
    let targeted = |service: &Service| {
        service.data.is_some()
            && args.spec.services.first().map_or(!service.auxiliary, |name| *name == service.name)
    };
    args.nodes.iter().filter(|node| args.system.services(node).iter().any(targeted)).count()
}

struct Damage {
    choices: Vec<Corruption>,
    /// The size of the largest minority of the replicas.
    minority: usize,
    /// The most nodes that may count as damaged.
    max_nodes: usize,
    /// Whether the node is started without waiting for the others.
    at_once: bool,
    log: DamageLog,
}

/// The progress of an injection on one node.
#[derive(Default)]
struct State {
    /// The wait until the others can do without the node, while it lasts.
    waiting: Option<JoinHandle<bool>>,
    /// The evidence of the damage. It is collected once, before the store can change the file.
    evidence: Option<Result<Observation>>,
    /// The result of letting the store run on the damage.
    start: Option<Result<()>>,
    /// Whether it was ready on the damage when healing began.
    was_ready: Option<bool>,
    /// The comparison of its data with its peers' at that time.
    comparison: Option<Comparison>,
}

/// The change that the agent reports having made.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Change {
    Byte { file: String, kind: String, offset: u64, is: u8 },
    Length { file: String, kind: String, is: u64 },
    Everything {},
}

impl Damage {
    fn new(choices: Vec<Corruption>, args: &FaultArgs<'_>) -> Self {
        let minority = minority(replicas(args));
        let log = args.shared.damage.clone();
        Self { choices, minority, max_nodes: minority, at_once: false, log }
    }

    fn file_choice(&self, node: &TargetNode, corruption: &Corruption) -> FileChoice {
        let (prefix, pattern) = match corruption {
            Corruption::Flip { files } => ("flip=", &**files),
            Corruption::Truncate { files } => ("truncate=", &**files),
            Corruption::Wipe => ("wipe", "*"),
        };
        let mut choice = FileChoice { nodes: node.cx.node_names(), ..FileChoice::default() };
        if pattern == "*" {
            choice.spared.extend(
                node.services.iter().flat_map(|running| running.service.unverified.clone()),
            );
        }
        for (option, &times) in &self.log.log().corruptions {
            choice.tried.extend(option.strip_prefix(prefix).map(|kind| (kind.to_owned(), times)));
        }
        choice
    }

    /// Confirms the change that the agent reports, and notes the kind of file.
    async fn inspect(&self, node: &TargetNode) -> Result<Observation> {
        let mut observation = node.observe().await?;
        let change = Change::deserialize(&observation.figures["change"])
            .map_err(|_| FaultError::Contradicted("the agent reports no change".into()))?;
        let option = match change {
            Change::Byte { file, kind, offset, is } => {
                let found = node
                    .remote
                    .ask(ReadFile { path: file.into(), offset: Some(offset), length: 1 })
                    .await?
                    .0;
                ensure!(found == [is], "the byte at {offset} is {found:?}, not {is}");
                Some(format!("flip={kind}"))
            }
            Change::Length { file, kind, is } => {
                let found = node.remote.ask(InspectPath { path: file.clone().into() }).await?;
                ensure!(found == PathKind::File { length: is }, "{file} does not have {is} bytes");
                Some(format!("truncate={kind}"))
            }
            Change::Everything {} => {
                let found = node.remote.ask(InspectPath { path: node.data.clone().into() }).await?;
                ensure!(found == PathKind::Directory { entries: 0 }, "{} is not empty", node.data);
                None
            }
        };
        if let Some(option) = option {
            *self.log.log().corruptions.entry(option.clone()).or_default() += 1;
            observation.figures["option"] = option.into();
        }
        Ok(observation)
    }

    /// Begins to wait until the others can do without a node that is down, and had reached `position`.
    fn await_peers(&self, node: &TargetNode, position: Option<u64>) -> JoinHandle<bool> {
        let cx = node.cx.clone();
        let name = node.name.clone();
        let limit = patience(node);
        let writes = self.log.await_writes(limit);
        tokio::spawn(async move {
            // The node may have gone further since it was asked, and may have been down already.
            let goal = position.max(replicas::position_of_peers(&cx, &name).await);
            writes.await.unwrap_or(false) && replicas::peers_reach(&cx, &name, goal, limit).await
        })
    }

    /// Starts the store on the damage as soon as that is fair.
    async fn begin(&self, node: &TargetNode, waiting: Option<JoinHandle<bool>>) -> Result<()> {
        if let Some(waiting) = waiting
            && !waiting.await.unwrap_or(false)
        {
            // The healing of another fault must not start it on the damage either.
            node.undo().await?;
            return Err(FaultError::Contradicted(format!(
                "the other nodes acknowledged too few writes within {:?}, or stayed behind, so this \
                 one got its data back: it may have the only copy of some",
                patience(node)
            )));
        }
        if self.choices == [Corruption::Wipe]
            && let Err(error) = announce_return(node).await
        {
            node.undo().await?;
            return Err(error);
        }
        // A store that another fault has stopped is started when that one is healed.
        if !node.processes().is_empty() {
            node.start().await?;
        }
        Ok(())
    }

    /// Returns whether the store is ready on the damage. If not, it is left stopped, which tells
    /// the agent to restore the original data.
    async fn try_store(&self, node: &TargetNode) -> Result<bool> {
        // Joining with an empty disk can fail for want of peers, and the old data may be of no use
        // to a node that has begun to join. So that gets another attempt.
        if node.processes().is_empty() || self.choices == [Corruption::Wipe] {
            node.start().await?;
        }
        if node.cx.system.ready(&*node.remote).await.is_ok() {
            return Ok(true);
        }
        node.kill().await?;
        // If the others cannot do without the node, only its return can help them.
        if node.parameter("waits").unwrap_or(false) {
            let _ = self.log.await_writes(patience(node)).await;
        }
        Ok(false)
    }
}

#[async_trait]
impl NodeFault for Damage {
    type State = State;
    const SCOPE: FaultScope = FaultScope::Directory;
    const SHOWS_USE_OF_DATA: bool = true;

    fn disturbance_on(&self, _: &str, parameters: &Value, declared: Disturbance) -> Disturbance {
        let is_at_once = declared.disk == Disk::Wiped && parameters["waits"] == false;
        if is_at_once { Disk::WipedAtOnce.into() } else { declared }
    }

    fn reserve(&self, nodes: &[String]) -> bool {
        let damaged = &mut self.log.log().nodes;
        let added = nodes.iter().filter(|node| !damaged.contains(*node)).count();
        let allowed = damaged.len() + added <= self.max_nodes;
        if allowed {
            damaged.extend(nodes.iter().cloned());
        }
        allowed
    }

    fn draw(&self, nodes: &[String], rng: &mut ChaCha8Rng) -> Value {
        let corruption = &self.choices[rng.random_range(0..self.choices.len())];
        let waits = !self.at_once && nodes.len() <= self.minority;
        json!({ "corruption": corruption, "seed": rng.random::<u32>(), "waits": waits })
    }

    async fn inject(&self, node: &TargetNode, state: &mut State) -> Result<()> {
        let corruption = node.parameter("corruption")?;
        let damage = disk::Damage {
            data: node.data.clone().into(),
            choice: self.file_choice(node, &corruption),
            corruption,
            seed: node.parameter("seed")?,
            stop: node.steps(&ServiceAction::Kill),
            start: node.steps(&ServiceAction::TryStart),
            runs: node.steps(&ServiceAction::EnsureRunning),
        };
        let position = replicas::position(&node.cx, &node.name).await;
        node.apply(Spec::Damage(damage)).await?;
        state.evidence = Some(self.inspect(node).await);
        if node.parameter("waits").unwrap_or(false) {
            state.waiting = Some(self.await_peers(node, position));
        }
        Ok(())
    }

    /// A scenario goes on during the wait, so that it can choose the writes.
    async fn has_fired(&self, _: &TargetNode, state: &mut State) -> Result<bool> {
        Ok(state.waiting.as_ref().is_none_or(JoinHandle::is_finished))
    }

    async fn verify(&self, node: &TargetNode, state: &mut State) -> Result<Observation> {
        let unchanged = || FaultError::Contradicted("nothing was changed".into());
        let observation = state.evidence.clone().ok_or_else(unchanged)??;
        let start = match state.start.take() {
            Some(start) => start,
            None => self.begin(node, state.waiting.take()).await,
        };
        state.start.insert(start).clone().map(|()| observation)
    }

    async fn heal(&self, node: &TargetNode, state: &mut State) -> Result<Observation> {
        let has_begun = matches!(state.start, Some(Ok(())));
        if has_begun && state.was_ready.is_none() {
            state.was_ready = Some(self.try_store(node).await?);
        }
        let may_be_reverted = state.was_ready == Some(true) && self.choices != [Corruption::Wipe];
        if may_be_reverted && state.comparison.is_none() {
            let clients = self.log.log().activity.clone();
            let comparing = replicas::compare(&node.cx, &node.name, &clients, patience(node));
            state.comparison = Some(comparing.await);
        }
        let mut observation = node.undo().await?;
        let (parent, name) = node.data.rsplit_once('/').unwrap_or_default();
        let backup = format!("{parent}/.deposed-backup-{name}");
        ensure!(
            node.remote.ask(InspectPath { path: backup.clone().into() }).await? == PathKind::Absent,
            "the backup {backup} still exists"
        );
        let (outcome, story) = match Remedy::deserialize(&observation.figures["remedy"]).ok() {
            Some(Remedy::Restored) | None if !has_begun => {
                (DamageOutcome::Untried, "the store was not started on the damage")
            }
            Some(Remedy::Restored) => (DamageOutcome::Refused, "the store gave up"),
            Some(Remedy::Reverted) => (DamageOutcome::Reverted, "the store ran"),
            Some(Remedy::SetAside) => (DamageOutcome::Kept, "the store ran"),
            _ if replicas::catches_up(&node.cx, &node.name, patience(node)).await => {
                (DamageOutcome::CaughtUp, "the store caught up")
            }
            _ => (DamageOutcome::Kept, "the store was not seen to catch up"),
        };
        self.log.note_outcome(&node.name, outcome);
        let mut figures = json!(outcome);
        let data = match &state.comparison {
            None | Some(Comparison::Impossible) => "",
            Some(Comparison::Inconclusive) => "; its digest could not be compared before that",
            Some(Comparison::Same) => "; before that, it had the digest of its peers",
            Some(Comparison::Different(difference)) => {
                figures["difference"] = json!(difference);
                "; before that, its digest differed from a peer's"
            }
        };
        observation.summary = format!("{story}, and {}{data}", observation.summary);
        Ok(Observation { figures, ..observation })
    }
}
