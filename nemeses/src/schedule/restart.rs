//! Restarting a node's services after a fault, and deciding when the store has failed to recover.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_core::{
    Activity, FaultContext, FaultError, RemoteError, Service, ServiceAction, Stop, SystemError,
};
use tokio::time::sleep;

use super::coordinator::Coordinator;
use crate::Result;

/// The time that a start gets besides its waits once the workload has ended, in which the other faults are healed.
const GRACE_PERIOD: Duration = Duration::from_secs(20);
/// The number of times that a service gets the time of its checks, as long as its process lives.
const START_WAITS: u32 = 4;
/// The number of further attempts to start a container, while no fault is active.
const CONTAINER_RETRIES: u32 = 3;

pub(super) const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The outcome of restarting the services of one node.
pub(super) enum Restart {
    Ready,
    /// A service exited or stayed unready although no fault was active.
    Failed(String),
    /// Its container could not be started, so the store has had no chance.
    NotStarted(String),
    /// The node is up and has not joined, in a store that needs its operator. The checkpoint decides.
    AwaitsOperator,
    /// The run ended first. The checkpoint decides.
    Undecided,
    /// A later fault may stop the node again, and will restart it.
    TakenOver,
}

/// Starts the services of `node` and waits until they are up and have joined.
///
/// A failure counts against the store only if the whole attempt was free of faults, because a node
/// may well be unable to start while it is partitioned. For the same reason, a process that was started during
/// the fault may exit once. So may one that announces its exit, which a service manager would start again.
pub(super) async fn restart(
    run: &Coordinator,
    node: &str,
    activity: &Activity,
    mut stop: Stop,
) -> Restart {
    let Coordinator { cx, locks, .. } = run;
    // A store that waits for its operator lives on for ever, and the checkpoint calls one.
    let procedure = cx.system.recovery_procedure();
    let may_await_operator = procedure.is_some_and(|procedure| !procedure.occasions().is_empty());
    let waits_max = if may_await_operator { 1 } else { START_WAITS };
    let attempts = async {
        let mut excused = BTreeSet::new();
        let mut waits = 0;
        let mut retries = 0;
        loop {
            let period = locks.quiet_period();
            let inherited = running_services(cx, node).await;
            // A wait that a fault has spoiled proves nothing, so the one that counts begins as soon as it can.
            let calmed = async {
                while locks.quiet_period().is_none_or(|now| Some(now) == period) {
                    sleep(LOCK_POLL_INTERVAL).await;
                }
            };
            let Some(started) = start_services(run, node, activity, calmed).await.transpose()
            else {
                continue;
            };
            if let Err(FaultError::System(SystemError::NotReady { service, .. })) = &started
                && period.is_some()
                && !running_services(cx, node).await.contains(service)
                && (inherited.contains(service) || has_exited_on_purpose(run, node).await)
                && excused.insert(service.clone())
            {
                tracing::info!(node, service, "the service has exited, and gets another start");
                continue;
            }
            if let Err(FaultError::System(SystemError::NotReady { service, .. })) = &started
                && period.is_some()
                && waits + 1 < waits_max
                && running_services(cx, node).await.contains(service)
            {
                tracing::info!(node, service, "the service is still starting");
                waits += 1;
                continue;
            }
            match started {
                Ok(Restart::NotStarted(reason)) if retries < CONTAINER_RETRIES => {
                    tracing::info!(node, %reason, "retrying the start of a container");
                    retries += u32::from(period.is_some());
                }
                Ok(outcome) => return outcome,
                Err(FaultError::System(
                    error @ (SystemError::NotReady { .. }
                    | SystemError::Remote(RemoteError::Failed { .. })),
                )) if period.is_some() && period == locks.quiet_period() => {
                    return Restart::Failed(error.to_string());
                }
                Err(error) => tracing::info!(node, %error, "retrying a restart"),
            }
            sleep(Duration::from_secs(1)).await;
        }
    };
    let taken_over = async {
        while !locks.hand_over_restart(node) {
            sleep(LOCK_POLL_INTERVAL).await;
        }
    };
    // A start that the end of the run overtakes gets as long as any other.
    let services = cx.remote(node).map(|remote| cx.system.services(remote.node()));
    let allowed: Duration = services.iter().flatten().map(|service| service.start_timeout()).sum();
    let back_off: Duration = services.iter().flatten().map(Service::back_off_allowance).sum();
    let grace = allowed * waits_max + back_off + GRACE_PERIOD;
    tokio::select! {
        biased;
        () = taken_over => Restart::TakenOver,
        outcome = attempts => outcome,
        () = async { stop.wait().await; sleep(grace).await } => Restart::Undecided,
    }
}

async fn has_exited_on_purpose(run: &Coordinator, node: &str) -> bool {
    !run.cx.system.info().shutdown_patterns.is_empty() && run.exits.wait_for(node).await
}

/// Returns the names of the services that are known to be alive on `node`.
async fn running_services(cx: &FaultContext, node: &str) -> BTreeSet<String> {
    let mut running = BTreeSet::new();
    let Ok(remote) = cx.remote(node) else { return running };
    for service in cx.system.services(remote.node()) {
        if matches!(service.is_alive(&**remote).await, Ok(true)) {
            running.insert(service.name);
        }
    }
    running
}

/// Starts each service once the one before is up, and waits until all have joined or the store needs its operator.
/// Returns `None` if `cancelled` ends a wait.
async fn start_services(
    run: &Coordinator,
    node: &str,
    activity: &Activity,
    cancelled: impl Future<Output = ()>,
) -> Result<Option<Restart>> {
    let Coordinator { cx, locks, operator, .. } = run;
    let starting = operator.begin_start();
    tokio::pin!(cancelled);
    let remote = &**cx.remote(node)?;
    let mut services = cx.system.services(remote.node());
    services.sort_by_key(|service| service.stage);
    for service in &services {
        let started = service.control(remote, ServiceAction::Start).await;
        if service.is_container
            && let Err(SystemError::Remote(error @ RemoteError::Failed { .. })) = &started
        {
            return Ok(Some(Restart::NotStarted(error.to_string())));
        }
        started?;
        run.await_orchestrator().await;
        tokio::select! {
            ready = cx.system.service_ready(remote, service) => ready?,
            () = &mut cancelled => return Ok(None),
        }
    }
    drop(starting);
    tokio::select! {
        biased;
        joined = cx.system.joined(remote) => Ok(joined.map(|()| Some(Restart::Ready))?),
        () = cancelled => Ok(None),
        _ = operator.until_needed(locks, activity) => Ok(Some(Restart::AwaitsOperator)),
    }
}
