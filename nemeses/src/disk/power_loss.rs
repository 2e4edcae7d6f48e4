//! The `disk-power-loss` fault: the store dies and its file system loses all unsynced writes.
//!
//! A store that acknowledges a write just before it syncs it is exposed for a fraction of a
//! millisecond, which a cut at a random time almost always misses. So the cut waits for the store's
//! next sync, and stalls that and all further ones, as a slow disk would. A correct store acknowledges
//! nothing that depends on them.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::disk::PowerCut;
use deposed_agent::{Observation, Spec};

use crate::Result;
use crate::network::sockets::require_ss;
use crate::node_fault::{NodeFault, Scope, TargetNode};
use crate::process::trace::hold_syncs;

/// The longest wait for the store to sync. Many stores do so rarely or never.
const SYNC_WAIT: Duration = Duration::from_millis(200);
/// The time for which a sync is stalled: enough for a busy node to send its replies.
const STALL: Duration = Duration::from_millis(200);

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

fn stall_name(node: &TargetNode) -> String {
    format!("{}-stall", node.injection)
}

#[async_trait]
impl NodeFault for PowerLoss {
    /// The file whose sync was stalled.
    type State = Option<String>;
    const SCOPE: Scope = Scope::Disk;

    async fn check(&self, node: &TargetNode) -> Result<()> {
        require_ss(&*node.remote).await?;
        node.agent.check(spec(node)).await
    }

    async fn inject(&self, node: &TargetNode, stalled: &mut Self::State) -> Result<()> {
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
        node.apply(spec(node)).await?;
        // Where tracing is forbidden, the cut comes at a random time.
        *stalled = hold_syncs(node, &stall_name(node), SYNC_WAIT).await.unwrap_or_else(|error| {
            tracing::info!(node = node.name, %error, "cannot stall a sync");
            None
        });
        if stalled.is_some() {
            tokio::time::sleep(STALL).await;
        }
        Ok(())
    }

    async fn fire(&self, node: &TargetNode) -> Result<()> {
        node.agent.fire(&node.injection).await?;
        node.agent.undo(&stall_name(node)).await.map(drop)
    }

    async fn verify(&self, node: &TargetNode, stalled: &mut Self::State) -> Result<Observation> {
        node.ensure_down().await?;
        let mut observation = node.observe().await?;
        observation.summary += &match stalled {
            Some(file) => format!(", cut before a sync of {file}"),
            None => ", cut at a random time because no sync was seen".into(),
        };
        Ok(observation)
    }

    async fn heal(&self, node: &TargetNode, _: &mut Self::State) -> Result<Observation> {
        node.agent.undo(&stall_name(node)).await?;
        let observation = node.undo().await?;
        node.agent.undo(&format!("{}-unit", node.injection)).await?;
        Ok(observation)
    }
}
