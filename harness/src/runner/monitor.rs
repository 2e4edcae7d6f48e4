//! Polls leadership and the positions of replicas throughout a run.

use std::future::pending;

use deposed_core::plan::Limits;
use deposed_core::{EventSender, FaultError, Lane, Stop};
use futures_util::future::join;

use super::deployment::Deployment;
use super::leaders::record_primaries;
use super::replicas;

/// A lane that injects nothing and only observes.
pub(super) struct Monitor(pub(super) Deployment, pub(super) Limits);

#[async_trait::async_trait]
impl Lane for Monitor {
    fn name(&self) -> String {
        "monitor".into()
    }

    async fn drive(self: Box<Self>, events: EventSender, stop: Stop) -> Result<(), FaultError> {
        tokio::select! {
            _ = join(record_primaries(&self.0, &events), pending::<()>()) => {}
            () = replicas::sample(&self.0, self.1.convergence_time(), &events, stop) => {}
        }
        Ok(())
    }
}
