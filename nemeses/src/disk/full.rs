//! The `disk-full` fault, which takes all free space on the store's file system.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::{Observation, Spec, disk};
use deposed_core::{Service, quote};
use tokio::time::timeout;

use crate::Result;
use crate::evidence::ensure;
use crate::node_fault::{FaultScope, NodeFault, TargetNode};

/// The time in which a node may recover by itself once there is space again.
const RESTART_AFTER: Duration = Duration::from_secs(15);

/// Proven if neither the agent nor `dd` can write to the data directory.
pub(super) struct DiskFull;

fn spec(node: &TargetNode) -> Spec {
    Spec::DiskFull(disk::DiskFull {
        data: node.data.clone().into(),
        owned: node.data_directories(),
        start: Some(node.start_script()),
    })
}

async fn is_writable(node: &TargetNode) -> Result<bool> {
    let file = quote(&format!("{}/.deposed-dd", node.data));
    let script =
        format!("dd if=/dev/zero of={file} bs=64k count=4 conv=fsync && echo ok; rm -f {file}");
    Ok(node.sh(script).await? == "ok")
}

#[async_trait]
impl NodeFault for DiskFull {
    type State = ();
    const SCOPE: FaultScope = FaultScope::Disk;

    async fn check(&self, node: &TargetNode) -> Result<()> {
        node.agent.check(spec(node)).await
    }

    async fn inject(&self, node: &TargetNode, (): &mut ()) -> Result<()> {
        node.apply(spec(node)).await
    }

    async fn verify(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        ensure!(!is_writable(node).await?, "dd can still write to the data directory");
        node.observe().await
    }

    async fn heal(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        let mut observation = node.undo().await?;
        ensure!(is_writable(node).await?, "dd still cannot write to the data directory");
        // A store is right to stay out of service until an operator restarts it.
        if timeout(RESTART_AFTER, node.cx.system.ready(&*node.remote)).await.is_err() {
            node.sh(node.script(Service::stop_script)).await?;
            node.sh(node.start_script()).await?;
            observation.summary += ", but the store was not ready and was restarted";
        }
        Ok(observation)
    }
}
