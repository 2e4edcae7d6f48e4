//! Heals a cluster outside a run, for `deposed heal`.

use std::collections::BTreeMap;
use std::slice;

use anyhow::anyhow;

use deposed_nemeses::heal_all;
use futures_util::future::join_all;

use super::deployment::{all, connect};
use super::node_lock;
use crate::Failure;
use crate::cluster::inventory::NodeSpec;
use crate::cluster::{connect_node, machine_control};
use crate::event::Events;

/// Undoes every fault that the nodes have journaled, and returns the result for each node. An
/// unreachable node does not keep the others from being healed.
///
/// # Errors
/// If a live run holds any of the nodes, unless `force` is set. Nothing is changed then.
pub async fn heal(
    nodes: &[NodeSpec],
    force: bool,
    events: &Events,
) -> Result<BTreeMap<String, Result<(), Failure>>, Failure> {
    let holder = async |spec| node_lock::live_holder(&connect_node(spec).await.ok()?).await;
    if !force
        && let Some(run) = join_all(nodes.iter().map(holder)).await.into_iter().flatten().next()
    {
        return Err(Failure::infrastructure(anyhow!(
            "run {run} is still using this cluster and will heal it when it ends; stop that run, or pass --force to heal now and void its result"
        )));
    }
    let heal_node = async |spec: &NodeSpec| {
        // A powered-off node must be running before it accepts a connection.
        if let Some(control) = machine_control(spec) {
            control.release().await.map_err(Failure::infrastructure)?;
        }
        let node = connect(slice::from_ref(spec), events).await?;
        let healed = heal_all(&node).await;
        node_lock::revoke(&node, "deposed-heal").await;
        all(healed.into_values()).map(drop)
    };
    let results = join_all(nodes.iter().map(heal_node)).await;
    Ok(nodes.iter().map(|spec| spec.node.name.to_string()).zip(results).collect())
}
