//! Records leadership, the positions of replicas, unreachable nodes and the store's own outages
//! throughout a run.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use deposed_core::plan::Limits;
use deposed_core::{EventSender, Stop};
use deposed_history::{HarnessStall, StallCause};
use deposed_nemeses::OwnOutages;
use futures_util::future::{join, join3};
use tokio::sync::mpsc::UnboundedReceiver;

use super::deployment::Deployment;
use super::leaders::record_primaries;
use super::replicas;

/// Injects nothing of its own accord, and lasts until after the final phase. `silences` gives the length of each
/// time in which a node was unreachable, as soon as that is over.
pub(super) async fn run(
    deployment: Deployment,
    limits: Limits,
    silences: UnboundedReceiver<Duration>,
    own_outages: Arc<OwnOutages>,
    events: EventSender,
    stop: Stop,
) {
    let primaries = record_primaries(&deployment, &events);
    let stalls = record_silences(silences, &events);
    let outages = own_outages.serve(events.clone(), stop.clone());
    let positions = replicas::sample(&deployment, limits.convergence_time(), &events, stop);
    tokio::select! {
        _ = join3(primaries, stalls, pending::<()>()) => {}
        _ = join(outages, positions) => {}
    }
}

/// Marks the times in which clients may have failed because of the controller's own link.
async fn record_silences(mut silences: UnboundedReceiver<Duration>, events: &EventSender) {
    while let Some(length) = silences.recv().await {
        let op =
            HarnessStall { cause: StallCause::Unreachable, from: 0, to: length.as_nanos() as u64 };
        // The interpreter itself ends the run if the history cannot be written.
        let _ = events.record(op.to_op()).await;
    }
}
