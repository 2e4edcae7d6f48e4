//! The `kill` fault: SIGKILL.

use async_trait::async_trait;
use deposed_agent::{Observation, Spec};
use deposed_core::Service;

use crate::Result;
use crate::network::sockets::require_ss;
use crate::node_fault::{NodeFault, TargetNode};

/// Kills the services. Proven if no process is left and their ports are closed.
pub(super) struct Kill;

#[async_trait]
impl NodeFault for Kill {
    type State = ();

    async fn check(&self, node: &TargetNode) -> Result<()> {
        require_ss(&*node.remote).await
    }

    async fn inject(&self, node: &TargetNode, (): &mut ()) -> Result<()> {
        node.apply(Spec::Kill(deposed_agent::Kill {
            processes: node.processes(),
            suppress_restart: node.suppress_restart_script(),
            stop: node.script(Service::stop_script),
            start: node.start_script(),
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
