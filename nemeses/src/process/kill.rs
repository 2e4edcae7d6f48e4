//! The `kill` fault: SIGKILL.

use async_trait::async_trait;
use deposed_agent::{Observation, Spec};
use deposed_core::ServiceAction;

use crate::Result;
use crate::node_fault::{NodeFault, TargetNode};

/// Kills the services. Proven if no process is left and their ports are closed.
pub(super) struct Kill;

#[async_trait]
impl NodeFault for Kill {
    type State = ();

    async fn inject(&self, node: &TargetNode, (): &mut ()) -> Result<()> {
        node.apply(Spec::Kill(deposed_agent::Kill {
            processes: node.processes(),
            suppress_restart: node.suppress_restart_steps(),
            stop: node.steps(&ServiceAction::Kill),
            start: node.steps(&ServiceAction::TryStart),
        }))
        .await
    }

    async fn verify(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        node.ensure_down().await?;
        node.observe().await
    }

    async fn heal(&self, node: &TargetNode, _: &mut Self::State) -> Result<Observation> {
        node.undo().await
    }
}
