//! Recovery from outside a run: undoing whatever an earlier run left on the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use deposed_agent::Heal;
use deposed_core::{Cluster, Remote, data_disk};
use futures_util::future::join_all;

use crate::Result;

/// Heals every node and returns the result for each. Idempotent.
///
/// Boots machines that are off, undoes the faults in each node's journal, and
/// removes deposed's firewall rules. Every run starts with this: otherwise the expiring lease of a
/// dead run could restart a service in the middle of the next one.
pub async fn heal_all(cluster: &Cluster) -> BTreeMap<String, Result<()>> {
    heal_with(cluster, Heal::Leftovers).await
}

/// Like [`heal_all`], for a run that goes on. A store keeps the time that its monotonic clock has lost or
/// gained, since to give that back would be another fault. [`release_nodes`] must follow.
pub async fn heal_faults(cluster: &Cluster) -> BTreeMap<String, Result<()>> {
    heal_with(cluster, Heal::Faults).await
}

/// Removes what outlasts the faults of a run: the clocks that [`heal_faults`] has left wrong, and a
/// [disk](data_disk) that is no longer used. `deposed heal` makes up for a node that misses this.
pub async fn release_nodes(cluster: &Cluster) {
    let release = async |remote: &Arc<dyn Remote>| {
        let _ = remote.ask(Heal::Everything).await;
        let _ = data_disk::remove(&**remote).await;
    };
    join_all(cluster.machines().remotes().iter().map(release)).await;
}

async fn heal_with(cluster: &Cluster, extent: Heal) -> BTreeMap<String, Result<()>> {
    // A host heals every member that is or was on it.
    let cluster = cluster.machines();
    let healing: Vec<_> = cluster.remotes().iter().map(|remote| heal(&**remote, extent)).collect();
    let results = join_all(healing).await;
    cluster.nodes().map(|node| node.name.to_string()).zip(results).collect()
}

async fn heal(remote: &dyn Remote, extent: Heal) -> Result<()> {
    if let Some(machine) = remote.machine_control() {
        machine.release().await?;
    }
    Ok(remote.ask(extent).await?)
}
