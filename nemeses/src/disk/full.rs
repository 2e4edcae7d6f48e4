//! The `disk-full` fault, which takes all free space on the store's file system.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::files::TryWrite;
use deposed_agent::{Observation, Spec, disk};
use deposed_core::ServiceAction;
use tokio::time::timeout;

use crate::Result;
use crate::evidence::ensure;
use crate::node_fault::{FaultScope, NodeFault, TargetNode};

/// The time in which a node may recover by itself once there is space again.
const RESTART_AFTER: Duration = Duration::from_secs(15);

/// Proven if the file system has no space left, and a new file in the data directory cannot be written.
pub(super) struct DiskFull;

fn spec(node: &TargetNode) -> Spec {
    Spec::DiskFull(disk::DiskFull {
        data: node.data.clone().into(),
        owned: node.data_directories(),
        start: Some(node.steps(&ServiceAction::TryStart)),
    })
}

async fn is_writable(node: &TargetNode) -> Result<bool> {
    Ok(node.remote.ask(TryWrite { directory: node.data.clone().into() }).await?)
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
        ensure!(!is_writable(node).await?, "the data directory can still be written to");
        node.observe().await
    }

    async fn heal(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        let mut observation = node.undo().await?;
        ensure!(is_writable(node).await?, "the data directory still cannot be written to");
        // A store is right to stay out of service until an operator restarts it.
        if timeout(RESTART_AFTER, node.cx.system.ready(&*node.remote)).await.is_err() {
            node.kill().await?;
            node.start().await?;
            observation.summary += ", but the store was not ready and was restarted";
        }
        Ok(observation)
    }
}
