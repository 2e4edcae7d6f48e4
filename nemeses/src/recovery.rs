//! Recovery from outside a run: undoing whatever an earlier run left on the nodes.

use std::collections::BTreeMap;

use deposed_core::{Cluster, Command, Remote};
use futures_util::future::join_all;

use crate::Result;
use crate::network::firewall::cleanup_script;

/// Heals every node and returns the result for each. Idempotent.
///
/// Boots machines that are off, undoes the faults in each node's journal, and
/// removes deposed's firewall rules. Every run starts with this: otherwise the expiring lease of a
/// dead run could restart a service in the middle of the next one.
pub async fn heal_all(cluster: &Cluster) -> BTreeMap<String, Result<()>> {
    let healing: Vec<_> = cluster.remotes().iter().map(|remote| heal(&**remote)).collect();
    let results = join_all(healing).await;
    cluster.nodes().map(|node| node.name.to_string()).zip(results).collect()
}

async fn heal(remote: &dyn Remote) -> Result<()> {
    if let Some(machine) = remote.machine_control() {
        machine.release().await?;
    }
    let script = format!(
        r#"# undo all faults
        PATH=$PATH:/usr/sbin:/sbin failed=0
        for agent in /var/lib/deposed-agent/agent-*; do
            [ ! -x "$agent" ] || "$agent" heal || failed=1
        done
        ({}) && exit $failed"#,
        cleanup_script()
    );
    remote.run(Command::new(script).idempotent()).await?;
    Ok(())
}
