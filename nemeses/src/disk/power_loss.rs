//! The `disk-power-loss` and `partial-power-loss` faults: the store dies, and its file system loses
//! all unsynced writes, or some of them.
//!
//! A store that acknowledges a write just before it syncs it is exposed for a fraction of a
//! millisecond, which a cut at a random time almost always misses. So the cut waits for the store's
//! next sync, and stalls that and all further ones, as a slow disk would. A correct store acknowledges
//! nothing that depends on them.
//!
//! A store that is already stopped loses what it left unsynced, and the fault that stopped it starts it.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::disk::PowerCut;
use deposed_agent::{Observation, Spec};
use deposed_core::{ServiceAction, Steps};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::Result;
use crate::node_fault::{FaultScope, NodeFault, TargetNode};
use crate::process::trace::hold_syncs;

/// The longest wait for the store to sync. Many stores do so rarely or never.
const SYNC_WAIT: Duration = Duration::from_millis(200);
/// The time for which a sync is stalled: enough for a busy node to send its replies.
const STALL: Duration = Duration::from_millis(200);

/// The share of the unsynced data that is lost.
#[derive(Clone, Copy)]
pub(super) enum Loss {
    Total,
    Partial,
}

impl Loss {
    pub(super) fn draw(self, rng: &mut ChaCha8Rng) -> Value {
        match self {
            Self::Total => json!({}),
            Self::Partial => json!({ "seed": rng.random::<u32>() }),
        }
    }
}

/// Proven if the store is down, a synced marker file survived and an unsynced one did not.
pub(super) struct PowerLoss(pub(super) Loss);

/// Describes the cut, with the parameters of [`Loss::draw`]. Its undo takes the steps `start`.
pub(super) fn power_cut(node: &TargetNode, start: Option<Steps>) -> Spec {
    Spec::PowerCut(PowerCut {
        processes: node.processes(),
        data: node.data.clone().into(),
        owned: node.data_directories(),
        stop: node.steps(&ServiceAction::Kill),
        start,
        partial: node.parameters["seed"].as_u64(),
    })
}

fn stall_name(node: &TargetNode) -> String {
    format!("{}-stall", node.injection)
}

#[async_trait]
impl NodeFault for PowerLoss {
    /// The file whose sync was stalled.
    type State = Option<String>;
    const SCOPE: FaultScope = FaultScope::Disk;

    fn draw(&self, _: &[String], rng: &mut ChaCha8Rng) -> Value {
        self.0.draw(rng)
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        node.agent.check(power_cut(node, None)).await
    }

    async fn inject(&self, node: &TargetNode, stalled: &mut Self::State) -> Result<()> {
        if node.is_stopped() {
            return node.apply(power_cut(node, None)).await;
        }
        if let Some(suppress_restart) = node.suppress_restart_steps() {
            // A kill of no processes only journals and applies the suppression.
            let kill = deposed_agent::Kill {
                processes: Vec::new(),
                suppress_restart: Some(suppress_restart),
                stop: Steps::default(),
                start: node.steps(&ServiceAction::TryStart),
            };
            node.agent.apply(&format!("{}-unit", node.injection), Spec::Kill(kill)).await?;
        }
        node.apply(power_cut(node, Some(node.steps(&ServiceAction::TryStart)))).await?;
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
        if !node.is_stopped() {
            node.ensure_down().await?;
        }
        let mut observation = node.observe().await?;
        observation.summary += &match stalled {
            _ if node.is_stopped() => ", cut while the store was stopped".into(),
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
