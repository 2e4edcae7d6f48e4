//! Recovery from outside a run: undoing whatever an earlier run left on the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use deposed_core::{Cluster, Command, Remote, data_disk};
use futures_util::future::join_all;

use crate::Result;
use crate::agents::PATH;
use crate::network::firewall::cleanup_script;

/// Heals every node and returns the result for each. Idempotent.
///
/// Boots machines that are off, undoes the faults in each node's journal, and
/// removes deposed's firewall rules. Every run starts with this: otherwise the expiring lease of a
/// dead run could restart a service in the middle of the next one.
pub async fn heal_all(cluster: &Cluster) -> BTreeMap<String, Result<()>> {
    let agents = r#"for agent in /var/lib/deposed-agent/agent-*; do
            [ ! -x "$agent" ] || "$agent" heal || failed=1
        done"#;
    heal_with(cluster, agents).await
}

/// Like [`heal_all`], for a run that goes on. A store keeps the time that its monotonic clock has lost or
/// gained, since to give that back would be another fault. [`release_nodes`] must follow.
pub async fn heal_faults(cluster: &Cluster) -> BTreeMap<String, Result<()>> {
    heal_with(cluster, &format!("{PATH} heal-faults || failed=1")).await
}

/// Removes what outlasts the faults of a run: the clocks that [`heal_faults`] has left wrong, and a
/// [disk](data_disk) that is no longer used. `deposed heal` makes up for a node that misses this.
pub async fn release_nodes(cluster: &Cluster) {
    let release = async |remote: &Arc<dyn Remote>| {
        let _ = remote.run(Command::new(format!("{PATH} heal")).idempotent()).await;
        let _ = data_disk::remove(&**remote).await;
    };
    join_all(cluster.remotes().iter().map(release)).await;
}

/// Heals every node, with a script that calls its agents and sets `failed` if one fails.
async fn heal_with(cluster: &Cluster, agents: &str) -> BTreeMap<String, Result<()>> {
    let healing: Vec<_> = cluster.remotes().iter().map(|remote| heal(&**remote, agents)).collect();
    let results = join_all(healing).await;
    cluster.nodes().map(|node| node.name.to_string()).zip(results).collect()
}

async fn heal(remote: &dyn Remote, agents: &str) -> Result<()> {
    if let Some(machine) = remote.machine_control() {
        machine.release().await?;
    }
    let script = format!(
        r#"# undo all faults
        PATH=$PATH:/usr/sbin:/sbin failed=0
        {agents}
        ({}) && exit $failed"#,
        cleanup_script()
    );
    remote.run(Command::new(script).idempotent()).await?;
    Ok(())
}
