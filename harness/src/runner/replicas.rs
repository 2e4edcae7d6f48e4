//! Samples the replicas' positions during a run, and awaits their convergence at its end.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::recovery::STABLE_READS;
use deposed_core::{EventSender, Remote, StateDetail, Stop, System, sample_states};
use tokio::time::{Instant, sleep};

use super::deployment::Deployment;

/// The least and the greatest pause between two samples under load.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(4));
/// The least and the greatest pause while replicas catch up.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));

/// Samples positions until `stop` is set, and then takes the final samples. A replica that stays
/// behind, or runs and does not answer, is awaited until no position has changed for `convergence_time`.
pub(super) async fn sample(
    Deployment { system, cluster }: &Deployment,
    convergence_time: Duration,
    events: &EventSender,
    mut stop: Stop,
) {
    let Some(source) = system.state_source() else { return stop.wait().await };
    let remotes = || cluster.remotes().iter().map(|remote| &**remote).collect::<Vec<_>>();
    let under_load = async {
        let start = Instant::now();
        let mut took = Duration::ZERO;
        loop {
            // On a slow node, sampling must not take the CPU from the store. Nor does a long run
            // need as many samples a second as a short one: faults take their own around a restart.
            sleep((took * 20).max(start.elapsed() / 5).clamp(INTERVAL.0, INTERVAL.1)).await;
            let began = Instant::now();
            sample_states(source, remotes(), StateDetail::Position, events).await;
            took = began.elapsed();
        }
    };
    tokio::select! {
        () = under_load => {}
        () = stop.wait() => {}
    }

    let mut replicas = remotes();
    replicas.retain(|remote| source.covers(*remote));
    let mut highest: Vec<Option<u64>> = Vec::new();
    let mut behind = BTreeMap::new();
    let mut changed_at = Instant::now();
    loop {
        let began = Instant::now();
        let states = sample_states(source, replicas.clone(), StateDetail::Digest, events).await;
        if highest.is_empty() {
            // A dead replica is reported with the crashes. Asking it again would only cost time.
            for remote in replicas.clone() {
                let node = remote.node();
                let is_silent = states.iter().all(|state| *state.node != *node.name);
                if is_silent && is_dead(&**system, remote).await {
                    replicas.retain(|other| other.node() != node);
                }
            }
        }
        let agree = states.is_sorted_by(|a, b| (a.position, &a.digest) == (b.position, &b.digest));
        let have_all_answered = states.len() == replicas.len();
        if have_all_answered && agree {
            return;
        }
        // Positions may keep moving on an idle store, so the target is what was seen a while ago.
        highest.push(states.iter().map(|state| state.position).max());
        let earlier = &highest[..highest.len().saturating_sub(STABLE_READS - 1)];
        let target = earlier.iter().copied().max().flatten();
        // Silence is no progress, so a replica stays where it was last seen.
        let mut lagging = behind.clone();
        for state in states {
            if Some(state.position) < target {
                lagging.insert(state.node, state.position);
            } else {
                lagging.remove(&state.node);
            }
        }
        if lagging != behind {
            (behind, changed_at) = (lagging, Instant::now());
        }
        // A linearizable state query has nothing to wait for: lag is already a violation.
        let is_decided = have_all_answered && (behind.is_empty() || source.is_linearizable())
            || began.saturating_duration_since(changed_at) >= convergence_time;
        if !earlier.is_empty() && is_decided {
            return;
        }
        sleep((changed_at.elapsed() / 3).clamp(BACKOFF.0, BACKOFF.1)).await;
    }
}

/// Returns whether a service of a node is known to be dead.
async fn is_dead(system: &dyn System, remote: &dyn Remote) -> bool {
    for service in system.services(remote.node()) {
        if matches!(service.is_alive(remote).await, Ok(false)) {
            return true;
        }
    }
    false
}
