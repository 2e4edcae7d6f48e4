//! The `stop` fault: a graceful shutdown, as an operator or a service manager would ask for it.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_core::{Service, Termination};
use deposed_history::StopFigures;
use serde_json::{Value, json};

use super::kill::Kill;
use crate::Result;
use crate::evidence::{ensure, observed};
use crate::kind::FaultArgs;
use crate::node_fault::{NodeFault, TargetNode};

/// Stops the services gracefully, the last one first. Proven if no process is left and their ports
/// are closed.
pub(super) struct GracefulStop {
    /// The time after which a service gets SIGKILL.
    grace: Duration,
}

/// The least grace period in a walk, in seconds.
const WALK_GRACE_MIN: u64 = 5;

impl GracefulStop {
    pub(super) const PATIENT: Self = Self { grace: Termination::GRACE_PERIOD };

    /// A walk often stops a node whose peers are away. The store may wait for those, and they return
    /// only after the stop.
    pub(super) fn new(args: &FaultArgs<'_>) -> Self {
        if !args.shared.is_walk {
            return Self::PATIENT;
        }
        let failover_time = args.system.info().failover_time.unwrap_or_default();
        let seconds = (failover_time * 2).as_secs().max(WALK_GRACE_MIN);
        Self { grace: Duration::from_secs(seconds).min(Termination::GRACE_PERIOD) }
    }
}

/// The way in which each service ended, by name.
pub(super) type Terminations = Vec<(String, Termination)>;

#[async_trait]
impl NodeFault for GracefulStop {
    type State = Terminations;

    fn undo_script(&self, _: &str, services: &[Service], _: &Value) -> Option<String> {
        // A store that does not start must not make the undo fail.
        let start = |service: &Service| format!("({}) || true", service.start_script());
        Some(Vec::from_iter(services.iter().map(start)).join("\n"))
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        Kill.check(node).await
    }

    async fn inject(&self, node: &TargetNode, ended: &mut Terminations) -> Result<()> {
        for target in node.services.iter().rev() {
            let termination = target.service.terminate(&*node.remote, self.grace).await?;
            ended.push((target.service.name.clone(), termination));
        }
        Ok(())
    }

    async fn verify(&self, node: &TargetNode, ended: &mut Terminations) -> Result<Observation> {
        ensure!(ended.len() == node.services.len(), "not every service was stopped");
        node.ensure_down().await?;
        let summaries = Vec::from_iter(ended.iter().map(|(name, how)| format!("{name} {how}")));
        let figures =
            StopFigures { needed_sigkill: ended.iter().any(|(_, how)| how.killed_after.is_some()) };
        Ok(observed(summaries.join(", "), json!(figures)))
    }

    async fn heal(&self, node: &TargetNode, _: &mut Terminations) -> Result<Observation> {
        node.sh(node.start_script()).await?;
        Ok(observed("started", json!({})))
    }
}
