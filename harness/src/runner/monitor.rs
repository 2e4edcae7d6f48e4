//! Records leadership, the positions of replicas and unreachable nodes throughout a run.

use std::future::pending;
use std::time::Duration;

use deposed_core::plan::Limits;
use deposed_core::{EventSender, FaultError, Lane, Stop};
use deposed_history::{HarnessStall, StallCause};
use futures_util::future::join3;
use tokio::sync::mpsc::UnboundedReceiver;

use super::deployment::Deployment;
use super::leaders::record_primaries;
use super::replicas;

/// A lane that injects nothing and only observes.
pub(super) struct Monitor {
    pub(super) deployment: Deployment,
    pub(super) limits: Limits,
    /// The length of each time in which a node was unreachable, as soon as that is over.
    pub(super) silences: UnboundedReceiver<Duration>,
}

#[async_trait::async_trait]
impl Lane for Monitor {
    fn name(&self) -> String {
        "monitor".into()
    }

    async fn drive(self: Box<Self>, events: EventSender, stop: Stop) -> Result<(), FaultError> {
        let Self { deployment, limits, silences } = *self;
        let (primaries, stalls) =
            (record_primaries(&deployment, &events), record_silences(silences, &events));
        tokio::select! {
            _ = join3(primaries, stalls, pending::<()>()) => {}
            () = replicas::sample(&deployment, limits.convergence_time(), &events, stop) => {}
        }
        Ok(())
    }
}

/// Marks the times in which clients may have failed because of the controller's own link.
async fn record_silences(mut silences: UnboundedReceiver<Duration>, events: &EventSender) {
    while let Some(length) = silences.recv().await {
        let op =
            HarnessStall { cause: StallCause::Unreachable, from: 0, to: length.as_nanos() as u64 };
        let op = op.to_op();
        // The interpreter itself ends the run if the history cannot be written.
        let _ = events.record_nemesis(&op.f, op.kind, op.value).await;
    }
}
