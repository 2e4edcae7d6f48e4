//! Records leadership, the positions of replicas, unreachable nodes, the orchestrator's actions and the store's own outages
//! throughout a run.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use deposed_core::plan::Limits;
use deposed_core::{ClockReading, Cluster, EventSender, Stop};
use deposed_history::{HarnessStall, StallCause};
use deposed_nemeses::OwnOutages;
use futures_util::future::join3;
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
    let actions = record_actions(&deployment.cluster, &events, stop.clone());
    let positions = replicas::sample(&deployment, limits.convergence_time(), &events, stop);
    tokio::select! {
        _ = join3(primaries, stalls, pending::<()>()) => {}
        _ = join3(outages, positions, actions) => {}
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

/// Records what the orchestrator has done since the setup began, with its timestamps on the controller's clock.
async fn record_actions(cluster: &Cluster, events: &EventSender, mut stop: Stop) {
    let Some(orchestrator) = cluster.orchestrator() else { return };
    let mut actions = orchestrator.events();
    let offsets_ms = clock_offsets_ms(orchestrator.hosts()).await;
    loop {
        let next = tokio::select! {
            biased;
            next = actions.recv() => next,
            () = stop.wait() => None,
        };
        let Some((seen, mut event)) = next else { return };
        let placement = event.action.member().and_then(|member| orchestrator.placement(member));
        let offset_ms = placement.and_then(|placement| offsets_ms.get(&placement.host).copied());
        event.stamp_ms = event.stamp_ms.map(|stamp_ms| stamp_ms - offset_ms.unwrap_or(0));
        event.queued_ms = seen.elapsed().as_millis() as u32;
        let _ = events.record(event.to_op()).await;
    }
}

/// Returns by how much each host's clock is ahead of the controller's, if that can be measured.
async fn clock_offsets_ms(hosts: &Cluster) -> BTreeMap<String, i64> {
    let mut offsets = BTreeMap::new();
    for host in hosts.remotes() {
        if let Ok(clock) = ClockReading::take(&**host).await
            && u128::from(clock.offset_ns.unsigned_abs()) > clock.error.as_nanos()
        {
            offsets.insert(host.node().name.to_string(), clock.offset_ns / 1_000_000);
        }
    }
    offsets
}
