//! Keeps faults and repairs within the [`Losses`] that the store tolerates.

use std::time::Duration;

use deposed_core::{Choice, FaultError, Losses};
use deposed_history::Disturbance;
use deposed_history::disturbance::Processes;
use tokio::time::{Instant, sleep, timeout};

use super::replicas;
use crate::Result;
use crate::schedule::coordinator::Coordinator;
use crate::schedule::driver::{Driver, TRIGGER_POLL_INTERVAL};

/// The time in which a replica that has its data says so.
const ANSWER_TIME: Duration = Duration::from_secs(3);

/// Returns the replicas that are without their data although no fault has stopped them, if that matters. Under a fault,
/// a replica may fail its checks for want of peers, so then only an exit counts.
pub(super) async fn down_by_themselves(run: &Coordinator) -> Vec<String> {
    let mut down = Vec::new();
    if run.shared.guarantees.tolerates_crashes.is_all() {
        return down;
    }
    let effects = run.locks.effects(true);
    for remote in run.cx.cluster.remotes() {
        let node = remote.node().name.to_string();
        let is_down = if effects.is_empty() {
            !matches!(timeout(ANSWER_TIME, run.cx.system.ready(&**remote)).await, Ok(Ok(())))
        } else {
            let is_stopped =
                effects.iter().any(|(other, effect)| *other == node && effect.restarts_store());
            !is_stopped && run.exited_service(&node).await.is_some()
        };
        down.extend(is_down.then_some(node));
    }
    down
}

fn count(run: &Coordinator, effects: &[(String, Disturbance)]) -> Losses {
    Losses::count(&replicas(run.cx.cluster.nodes(), &*run.cx.system), effects)
}

/// Holds an injection back while it would be too much, and healed replicas may yet rejoin. Returns the losses that it
/// then brings about, if any.
///
/// # Errors
/// If they are more than the store tolerates, unless the injection `may_probe`.
pub(super) async fn admit(
    driver: &mut Driver<'_>,
    choice: &Choice,
    may_probe: bool,
) -> Result<Option<Losses>> {
    let run = driver.run;
    let mut own = Vec::from_iter(driver.disturbances(choice));
    if count(run, &own).crashed == 0 {
        return Ok(None);
    }
    for node in down_by_themselves(run).await {
        own.push((node, Processes::Stopped.into()));
    }
    let with_own = |others: Vec<_>| count(run, &[others, own.clone()].concat());
    let tolerated = &run.shared.guarantees;
    let start = Instant::now();
    loop {
        let losses = with_own(run.locks.effects(true));
        let Some(setting) = losses.beyond(tolerated) else { return Ok(Some(losses)) };
        // Without a fault, every restart ends by itself. Under one, a replica may be unable to rejoin.
        let is_in_time =
            run.locks.quiet_period().is_some() || start.elapsed() < run.timing.failover_limit;
        if is_in_time && with_own(run.locks.effects(false)).beyond(tolerated).is_none() {
            sleep(TRIGGER_POLL_INTERVAL).await;
        } else if may_probe {
            return Ok(Some(losses));
        } else {
            return Err(FaultError::NoTarget(format!(
                "{} of {} replicas would be without their data, which is beyond {setting}",
                losses.crashed, losses.replicas
            )));
        }
    }
}

/// Returns whether the store tolerates that some nodes lose their memory, besides those that have not rejoined.
pub(super) fn tolerates_crash_of<'a>(
    run: &Coordinator,
    nodes: impl IntoIterator<Item = &'a String>,
) -> bool {
    let mut effects = run.locks.effects(true);
    effects.extend(nodes.into_iter().map(|node| (node.clone(), Processes::Stopped.into())));
    count(run, &effects).beyond(&run.shared.guarantees).is_none()
}
