//! The `stop` fault: a graceful shutdown, as an operator or a service manager would ask for it.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_core::{InputError, Service, Steps, Termination};
use deposed_history::StopFigures;
use serde_json::{Value, json};

use crate::Result;
use crate::evidence::{ensure, observed};
use crate::kind::FaultArgs;
use crate::node_fault::{NodeFault, TargetNode, start_all_steps};
use crate::syntax::{Keyword, TIME_UNITS, quantity};

/// Stops the services gracefully, the last one first. Proven if no process is left and their ports
/// are closed.
pub(super) struct GracefulStop {
    /// The time after which a service gets SIGKILL.
    grace: Duration,
}

pub(super) const OPTIONS: [Keyword; 1] = [(
    "grace=5s",
    "the time after which SIGKILL follows; a store may wait for peers that are away",
)];

impl GracefulStop {
    pub(super) const PATIENT: Self = Self { grace: Termination::GRACE_PERIOD };

    pub(super) fn new(args: &FaultArgs<'_>) -> Result<Self, InputError> {
        let ms = match args.spec.setting() {
            None if args.option().is_none() => return Ok(Self::PATIENT),
            Some(("grace", time)) => {
                quantity(time, TIME_UNITS).filter(|ms| (1e3..=3.6e6).contains(ms))
            }
            _ => None,
        };
        let ms =
            ms.ok_or("expected grace=TIME with a time from 1s to an hour, such as grace=5s")?;
        Ok(Self { grace: Duration::from_millis(ms as u64) })
    }
}

/// The way in which each service ended, by name.
pub(super) type Terminations = Vec<(String, Termination)>;

#[async_trait]
impl NodeFault for GracefulStop {
    type State = Terminations;

    fn undo_steps(&self, _: &str, services: &[Service], _: &Value) -> Option<Steps> {
        Some(start_all_steps(services))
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
        node.start().await?;
        Ok(observed("started", json!({})))
    }
}
