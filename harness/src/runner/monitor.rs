//! Polls leadership and service liveness throughout a run, and records every change.

use std::future::pending;
use std::time::{Duration, Instant};

use deposed_core::plan::Limits;
use deposed_core::{EventSender, FaultError, Lane, Remote, Stop};
use deposed_history::{Op, ServiceChange};
use futures_util::future::join3;
use tokio::time::sleep;

use super::deployment::{Deployment, on_each};
use super::leaders::record_primaries;
use super::replicas;

const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);

/// A lane that injects nothing and only observes.
pub(super) struct Monitor(pub(super) Deployment, pub(super) Limits);

#[async_trait::async_trait]
impl Lane for Monitor {
    fn name(&self) -> String {
        "monitor".into()
    }

    async fn drive(self: Box<Self>, events: EventSender, stop: Stop) -> Result<(), FaultError> {
        let liveness = on_each(&self.0.cluster, |remote| self.poll_services(remote, &events));
        tokio::select! {
            _ = join3(record_primaries(&self.0, &events), liveness, pending::<()>()) => {}
            () = replicas::sample(&self.0, self.1.convergence_time(), &events, stop) => {}
        }
        Ok(())
    }
}

impl Monitor {
    async fn poll_services(&self, remote: &dyn Remote, events: &EventSender) {
        let services = self.0.system.services(remote.node());
        // Setup has just seen every service running.
        let mut states = vec![(true, Instant::now()); services.len()];
        let mut poll_time = Duration::ZERO;
        loop {
            // On a slow node, polling must not take the CPU from the store.
            sleep((poll_time * 6).clamp(LIVENESS_INTERVAL, LIVENESS_INTERVAL * 15)).await;
            for (service, (was_running, since)) in services.iter().zip(&mut states) {
                let asked = Instant::now();
                // A node that stays unreachable is reported by the recovery check.
                let Ok(found) = service.processes(remote).await else { continue };
                poll_time = asked.elapsed();
                let running = !found.processes.is_empty();
                if running != *was_running {
                    let (node, within_ns) =
                        (remote.node().name.to_string(), since.elapsed().as_nanos() as u64);
                    record(
                        events,
                        ServiceChange { node, service: service.name.clone(), running, within_ns }
                            .to_op(),
                    )
                    .await;
                }
                (*was_running, *since) = (running, asked);
            }
        }
    }
}

async fn record(events: &EventSender, op: Op) {
    // The interpreter itself ends the run if the history cannot be written.
    let _ = events.record_nemesis(&op.f, op.kind, op.value).await;
}
