//! Keeps faults and repairs within the [`Losses`] that the store tolerates.

use deposed_core::{Choice, FaultError, Losses};
use deposed_history::Disturbance;
use deposed_history::disturbance::Processes;
use tokio::time::{Instant, sleep};

use super::replicas;
use crate::Result;
use crate::schedule::coordinator::Coordinator;
use crate::schedule::driver::{Driver, TRIGGER_POLL_INTERVAL};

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
    let own = Vec::from_iter(driver.disturbances(choice));
    if count(run, &own).crashed == 0 {
        return Ok(None);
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
