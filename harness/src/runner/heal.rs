//! Makes a cluster ready outside a run, for `deposed heal`.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use anyhow::anyhow;
use deposed_core::{Cluster, NodeState};
use deposed_nemeses::{heal_all, release_nodes};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::deployment::{all, connect};
use super::node_lock::{self, Holder};
use crate::Failure;
use crate::cluster::inventory::NodeSpec;
use crate::cluster::{connect_node, machine_control};
use crate::event::Events;

/// The policy of [`heal`] for a node that a live run holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfInUse {
    /// It waits for at most this time, and then changes nothing.
    Wait(Duration),
    /// It heals all the same. That run then ends without a verdict.
    Force,
}

/// The state of a node that no live run holds.
#[derive(Clone, Default)]
struct Idle {
    is_unreachable: bool,
    /// The killed run whose lock has not expired yet.
    dead_run: Option<String>,
}

/// Powers the nodes on, undoes every fault that they have journaled, and tears down every store that a
/// run has left there. Returns the result for each node: the names of those stores. An unreachable node
/// does not keep the others from being healed.
///
/// # Errors
/// If a live run still holds any of the nodes after the wait.
pub async fn heal(
    nodes: &[NodeSpec],
    if_in_use: IfInUse,
    events: &Events,
) -> Result<BTreeMap<String, Result<Vec<String>, Failure>>, Failure> {
    let start = Instant::now();
    let idle = async || match if_in_use {
        IfInUse::Wait(limit) => await_idle(nodes, start + limit, events).await,
        IfInUse::Force => Ok(vec![Idle::default(); nodes.len()]),
    };
    let mut locks = idle().await?;
    let power_on = async |spec| match machine_control(spec) {
        Some(control) => control.release().await.map_err(Failure::infrastructure),
        None => Ok(()),
    };
    let powered = join_all(nodes.iter().map(power_on)).await;
    // A node that was off has lost its lock, which a run that had powered it off will soon take again.
    if locks
        .iter()
        .zip(nodes)
        .any(|(lock, spec)| lock.is_unreachable && machine_control(spec).is_some())
    {
        sleep(node_lock::RENEWED_WITHIN).await;
        locks = idle().await?;
    }
    let me = &format!("deposed-heal-{:06x}", rand::random::<u32>() >> 8);
    let heal_node = async |((spec, idle), powered): ((&NodeSpec, Idle), Result<(), Failure>)| {
        powered?;
        let node = connect(slice::from_ref(spec), events).await?;
        lock(&node, me, idle.dead_run, if_in_use).await?;
        let healed = tokio::select! {
            healed = clean_up(&node, events) => healed,
            never = node_lock::renew(&node, me) => match never {},
        };
        node_lock::release(&node, me).await;
        healed
    };
    let results = join_all(nodes.iter().zip(locks).zip(powered).map(heal_node)).await;
    Ok(nodes.iter().map(|spec| spec.node.name.to_string()).zip(results).collect())
}

/// Waits until no live run holds a node.
async fn await_idle(
    nodes: &[NodeSpec],
    deadline: Instant,
    events: &Events,
) -> Result<Vec<Idle>, Failure> {
    let holder = async |spec| Some(node_lock::holder(&connect_node(spec).await.ok()?).await);
    let mut awaited = None;
    loop {
        // Seeing a renewal takes seconds, so this loop needs no pause.
        let holders = join_all(nodes.iter().map(holder)).await;
        let Some(Holder { run, .. }) = holders.iter().flatten().flatten().find(|it| it.is_alive)
        else {
            let idle = |answer: Option<Option<Holder>>| Idle {
                is_unreachable: answer.is_none(),
                dead_run: answer.flatten().map(|holder| holder.run),
            };
            return Ok(holders.into_iter().map(idle).collect());
        };
        if Instant::now() >= deadline {
            return Err(in_use(run));
        }
        if awaited.replace(run.clone()).as_ref() != Some(run) {
            events.warn(format!("waiting for the run {run}, which is using this cluster"));
        }
    }
}

/// Locks the one node of a cluster. Another run may have begun since it was found idle.
async fn lock(
    node: &Cluster,
    me: &str,
    dead_run: Option<String>,
    if_in_use: IfInUse,
) -> Result<(), Failure> {
    let mut overruled = dead_run;
    loop {
        let seized = node_lock::seize(&*node.remotes()[0], me, overruled.as_deref()).await;
        match seized.map_err(Failure::infrastructure)? {
            None => return Ok(()),
            Some(run) if if_in_use == IfInUse::Force => overruled = Some(run),
            Some(run) => return Err(in_use(&run)),
        }
    }
}

fn in_use(run: &str) -> Failure {
    Failure::infrastructure(anyhow!(
        "run {run} is still using this cluster and will heal it when it ends; stop that run, pass --wait, or pass --force to heal now and void its result"
    ))
}

/// Heals the one node of a cluster, and returns the names of the stores that were removed from it.
async fn clean_up(node: &Cluster, events: &Events) -> Result<Vec<String>, Failure> {
    all(heal_all(node).await.into_values())?;
    let (remote, mut removed) = (&*node.remotes()[0], Vec::new());
    for leftover in NodeState::leftovers(remote).await.map_err(Failure::infrastructure)? {
        let (node, system) = (&remote.node().name, leftover.system());
        match leftover.remove_leftover(remote).await.map_err(Failure::infrastructure)? {
            None => removed.push(system.to_owned()),
            Some(reason) => events.warn(format!("{system} on {node} was only stopped: {reason}")),
        }
    }
    release_nodes(node).await;
    Ok(removed)
}
