//! What the faults of a run share: the cluster, the timing, the locks and the record for a replay.

use std::cmp::Reverse;
use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use deposed_core::{FaultContext, Primary, ScheduledInjection};
use serde_json::json;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};

use super::locks::TargetLocks;
use super::timing::Timing;
use crate::agents::Agents;
use crate::shared::{DamageLog, Removed, SharedState};

/// The time between two looks at the cluster while a lane waits for a leader or for free nodes.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(400);
const PRIMARIES_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that the lanes of a run share.
pub(crate) struct Coordinator {
    pub(super) cx: FaultContext,
    pub(super) agents: Agents,
    pub(super) removed: Removed,
    pub(super) damage: DamageLog,
    pub(super) timing: Timing,
    /// The recorded injections, if the run repeats another.
    pub(super) replay: Option<Vec<ScheduledInjection>>,
    schedule_file: Mutex<File>,
    pub(super) locks: TargetLocks,
    /// Held by the lane whose turn it is.
    turn: Mutex<()>,
    /// Taken before `turn`. Tokio's mutex is fair, so turns go round robin.
    queue: Mutex<()>,
    leader_seen: AtomicBool,
    failover_missed: AtomicBool,
    next_id: AtomicU64,
}

/// The right to be the only active fault. It passes to the next lane when this is dropped.
pub(super) struct Turn<'a> {
    _turn: MutexGuard<'a, ()>,
    _place: Option<MutexGuard<'a, ()>>,
}

impl Coordinator {
    pub(crate) fn new(
        cx: FaultContext,
        SharedState { agents, damage, removed, .. }: SharedState,
        timing: Timing,
        replay: Option<Vec<ScheduledInjection>>,
        schedule_file: File,
    ) -> Self {
        Self {
            cx,
            agents,
            removed,
            damage,
            timing,
            replay,
            schedule_file: schedule_file.into(),
            locks: TargetLocks::default(),
            turn: Mutex::default(),
            queue: Mutex::default(),
            leader_seen: false.into(),
            failover_missed: false.into(),
            next_id: 1.into(),
        }
    }

    /// Waits for a lane's turn, if the lanes take turns. A series skips the queue, or it would
    /// advance by only one step in each round.
    pub(super) async fn take_turn(&self, is_series: bool) -> Option<Turn<'_>> {
        if !self.timing.takes_turns() {
            return None;
        }
        let place = if is_series { None } else { Some(self.queue.lock().await) };
        Some(Turn { _turn: self.turn.lock().await, _place: place })
    }

    /// Returns the id that the next injection will get.
    pub(super) fn next_id(&self) -> u64 {
        self.next_id.load(Ordering::Relaxed)
    }

    /// Returns an id for an injection.
    pub(super) fn allot_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns whether any node has been seen to lead. Until then, waiting for one may be futile.
    pub(super) fn has_seen_leader(&self) -> bool {
        self.leader_seen.load(Ordering::Relaxed)
    }

    /// Notes that a fault has waited for a new leader in vain.
    pub(super) fn miss_failover(&self) {
        self.failover_missed.store(true, Ordering::Relaxed);
    }

    /// Returns whether any fault has waited for a new leader in vain.
    pub(super) fn has_missed_failover(&self) -> bool {
        self.failover_missed.load(Ordering::Relaxed)
    }

    /// Returns the current primaries by group, highest epoch first, or none if they are not known.
    pub(super) async fn primaries(&self) -> Vec<Primary> {
        let Some(source) = self.cx.system.primaries() else { return Vec::new() };
        let answer = timeout(PRIMARIES_TIMEOUT, source.primaries(&self.cx.cluster)).await;
        let mut primaries = answer.ok().and_then(Result::ok).unwrap_or_default();
        self.leader_seen.fetch_or(!primaries.is_empty(), Ordering::Relaxed);
        primaries.sort_by_key(|primary| (primary.group.clone(), Reverse(primary.epoch)));
        primaries
    }

    /// Waits until each group of `former` has a primary, whether the same or another.
    pub(super) async fn await_primaries(&self, former: &[Primary]) {
        loop {
            let current = self.primaries().await;
            if former.iter().all(|old| current.iter().any(|new| new.group == old.group)) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Appends an injection to the run's schedule.
    pub(super) async fn save_for_replay(&self, injection: &ScheduledInjection) {
        let line = format!("{}\n", json!(injection));
        if let Err(error) = self.schedule_file.lock().await.write_all(line.as_bytes()) {
            tracing::warn!(fault = %injection.fault, %error, "cannot record the injection for replay");
        }
    }
}
