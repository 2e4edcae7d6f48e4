//! The `disk-power-loss` fault: the store dies and its file system loses all unsynced writes.

use async_trait::async_trait;
use deposed_agent::disk::PowerCut;
use deposed_agent::{Observation, Spec};

use crate::Result;
use crate::network::sockets::require_ss;
use crate::node_fault::{NodeFault, Scope, TargetNode};

/// Proven if the store is down, a synced marker file survived and an unsynced one did not.
pub(super) struct PowerLoss;

fn spec(node: &TargetNode) -> Spec {
    Spec::PowerCut(PowerCut {
        processes: node.processes(),
        data: node.data.clone().into(),
        owned: node.data_directories(),
        start: Some(node.start_script()),
    })
}

#[async_trait]
impl NodeFault for PowerLoss {
    type State = ();
    const SCOPE: Scope = Scope::Disk;

    async fn check(&self, node: &TargetNode) -> Result<()> {
        require_ss(&*node.remote).await?;
        node.agent.check(spec(node)).await
    }

    async fn inject(&self, node: &TargetNode, (): &mut ()) -> Result<()> {
        if let Some(suppress_restart) = node.suppress_restart_script() {
            // A kill of no processes only journals and applies the suppression.
            let kill = deposed_agent::Kill {
                processes: Vec::new(),
                suppress_restart: Some(suppress_restart),
                stop: String::new(),
                start: node.start_script(),
            };
            node.agent.apply(&format!("{}-unit", node.injection), Spec::Kill(kill)).await?;
        }
        node.apply(spec(node)).await
    }

    async fn fire(&self, node: &TargetNode) -> Result<()> {
        node.agent.fire(&node.injection).await
    }

    async fn verify(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        node.ensure_down().await?;
        node.observe().await
    }

    async fn heal(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        let observation = node.undo().await?;
        node.agent.undo(&format!("{}-unit", node.injection)).await?;
        Ok(observation)
    }
}
