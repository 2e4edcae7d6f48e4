//! The `corrupt` and `wipe` faults: kill the store, damage its data, and restart it on the result.
//!
//! A store that refuses to run on the damaged data gets the original back, so that the run can
//! continue. A run damages at most a minority of nodes, unless `corrupt` is given a target.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::disk::{self, Corruption};
use deposed_agent::{Observation, Spec};
use deposed_core::{FaultError, Service, quote};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Result;
use crate::evidence::ensure;
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{NodeFault, Scope, TargetNode, adapt};
use crate::syntax::{Keyword, option_index, split};
use crate::target::{Target, minority};

pub(super) const OPTIONS: [Keyword; 2] = [
    ("flip", "flip one bit, in any file or as in flip=*.wal"),
    ("truncate", "cut off the end of any file, or as in truncate=*.db"),
];
/// The time that the store gets to become ready on damaged data.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn corrupt(args: &FaultArgs<'_>) -> Built {
    let (option, target) = args.option_and_target(&OPTIONS);
    let (name, pattern) = split(option.unwrap_or_default(), '=');
    let files = pattern.unwrap_or("*").to_owned();
    if files.is_empty() {
        return Err("expected a file pattern, as in flip=*.wal".into());
    }
    let mut choices =
        vec![Corruption::Flip { files: files.clone() }, Corruption::Truncate { files }];
    if option.is_some() {
        choices = vec![choices.remove(option_index(name, &OPTIONS)?)];
    }
    let max_nodes = if target.is_some() { usize::MAX } else { minority(replicas(args)).max(1) };
    adapt(Damage { choices, max_nodes, damaged: args.shared.damaged.clone() }, args, target)
}

pub(super) fn wipe(args: &FaultArgs<'_>) -> Built {
    let (count, max_nodes) = (replicas(args), minority(replicas(args)));
    let damage =
        Damage { choices: vec![Corruption::Wipe], max_nodes, damaged: args.shared.damaged.clone() };
    let nemesis = adapt(damage, args, args.argument)?;
    match Target::parse(args.argument.unwrap_or("one"), &args.node_names())? {
        Target::One | Target::Minority if max_nodes > 0 => Ok(nemesis),
        // The nodes of a role are known only later, and are then held to the limit.
        Target::Role(_) if max_nodes > 0 => Ok(nemesis),
        Target::Nodes(names) if names.len() <= max_nodes => Ok(nemesis),
        _ => Err(format!(
            "a majority must keep its data: at most {max_nodes} of {count} nodes can be wiped"
        )
        .into()),
    }
}

/// Counts the nodes that hold data of the targeted service.
fn replicas(args: &FaultArgs<'_>) -> usize {
    let targeted = |service: &Service| {
        service.data.is_some()
            && args.qualifier.map_or(!service.auxiliary, |name| name == service.name)
    };
    args.nodes.iter().filter(|node| args.system.services(node).iter().any(targeted)).count()
}

struct Damage {
    choices: Vec<Corruption>,
    max_nodes: usize,
    damaged: Arc<Mutex<BTreeSet<String>>>,
}

/// The change that the agent reports having made.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Change {
    Byte { file: String, offset: u64, is: u64 },
    Length { file: String, is: u64 },
    Everything {},
}

#[async_trait]
impl NodeFault for Damage {
    /// Whether the store has been tried on the damaged data.
    type State = bool;
    const SCOPE: Scope = Scope::Directory;

    fn reserve(&self, nodes: &[String]) -> bool {
        let mut damaged = self.damaged.lock().unwrap_or_else(PoisonError::into_inner);
        let added = nodes.iter().filter(|node| !damaged.contains(*node)).count();
        let allowed = damaged.len() + added <= self.max_nodes;
        if allowed {
            damaged.extend(nodes.iter().cloned());
        }
        allowed
    }

    fn draw(&self, _: &[String], rng: &mut ChaCha8Rng) -> Value {
        let corruption = &self.choices[rng.random_range(0..self.choices.len())];
        json!({ "corruption": corruption, "seed": rng.random::<u32>() })
    }

    async fn inject(&self, node: &TargetNode, _: &mut bool) -> Result<()> {
        let damage = disk::Damage {
            data: node.data.clone().into(),
            // `harm` is the field's name in older schedules.
            corruption: node.parameter("harm").or_else(|_| node.parameter("corruption"))?,
            seed: node.parameter("seed")?,
            stop: node.script(Service::stop_script),
            start: node.start_script(),
            runs: node.script(Service::running_script),
        };
        node.apply(Spec::Damage(damage)).await
    }

    async fn verify(&self, node: &TargetNode, _: &mut bool) -> Result<Observation> {
        let observation = node.observe().await?;
        let change = Change::deserialize(&observation.figures["change"])
            .map_err(|_| FaultError::Contradicted("the agent reports no change".into()))?;
        let (script, expected) = match change {
            Change::Byte { file, offset, is } => {
                (format!("od -An -tu1 -j {offset} -N 1 {}", quote(&file)), is)
            }
            Change::Length { file, is } => (format!("stat -c %s {}", quote(&file)), is),
            Change::Everything {} => (format!("ls -A {} | wc -l", quote(&node.data)), 0),
        };
        let found = node.sh(&script).await?;
        ensure!(found.parse() == Ok(expected), "`{script}` prints {found}, not {expected}");
        Ok(observation)
    }

    async fn heal(&self, node: &TargetNode, tried: &mut bool) -> Result<Observation> {
        if !std::mem::replace(tried, true) {
            node.sh(node.start_script()).await?;
            let ready = tokio::time::timeout(READY_TIMEOUT, node.cx.system.ready(&*node.remote));
            // The agent restores the original data for a store that is not running.
            if !matches!(ready.await, Ok(Ok(()))) {
                node.sh(node.script(Service::stop_script)).await?;
            }
        }
        let observation = node.undo().await?;
        let (parent, name) = node.data.rsplit_once('/').unwrap_or_default();
        let backup = quote(&format!("{parent}/.deposed-backup-{name}"));
        ensure!(
            node.sh(format!("ls -d {backup}; true")).await?.is_empty(),
            "the backup {backup} still exists"
        );
        Ok(observation)
    }
}
