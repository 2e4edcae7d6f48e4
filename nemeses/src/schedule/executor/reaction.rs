//! The condition `noticed`: a fault has lasted until the store had to react to it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use deposed_core::{Activity, Primary};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::injection::{Handle, Stage};
use crate::schedule::coordinator::Coordinator;
use crate::schedule::groups::{names, replaced};
use crate::schedule::timing::Timing;

/// The time a fault stays active after a failover, so that both leaders get client requests.
const AFTER_FAILOVER: Duration = Duration::from_secs(2);
/// The writes that a new leader must acknowledge before its predecessor is let back.
const WRITES_THROUGH_SUCCESSOR: usize = 10;

/// The waits for the store's reaction in one run.
pub(super) struct Reactions<'a> {
    run: &'a Coordinator,
    activity: Activity,
    /// The start of the run.
    start: Instant,
    /// The number of the present turn, while the run is prolonged for it.
    pub(super) turns_so_far: Option<u64>,
    /// Whether a fault has waited for a new leader in vain.
    has_missed_failover: AtomicBool,
}

impl<'a> Reactions<'a> {
    pub(super) fn new(run: &'a Coordinator, activity: Activity, start: Instant) -> Self {
        Self { run, activity, start, turns_so_far: None, has_missed_failover: false.into() }
    }

    /// Waits until the store has had to react to a fault, or has had ample time to.
    pub(super) async fn until_noticed(&self, injection: &Handle) {
        injection.reached(Stage::Active).await;
        let progress = injection.progress.borrow().clone();
        let Some(since) = progress.active_since else { return };
        let nodes = self.run.cx.node_names().len();
        let restarts = injection.footprint.restarts_services();
        // A pair has no majority to lose: when it is split, the standby takes over.
        let can_fail_over = progress.disabled.len() * 2 <= nodes || nodes == 2 && !restarts;
        let deposed = replaced(&injection.primaries, &progress.disabled);
        let deposes = can_fail_over && !deposed.is_empty();
        let timing = match self.turns_so_far {
            Some(_) => self.run.timing.with_overtime(),
            None => self.run.timing.clone(),
        };
        if deposes {
            self.outlast_failover(&deposed, since, &timing).await;
        }
        // A leader that lives on needs time to notice the fault, even after its successor has.
        if !(deposes && restarts) {
            sleep_until(since + timing.detection_wait(since - self.start, self.turns())).await;
        }
    }

    /// Waits until one of `former` has a successor and clients have written through it: only then
    /// has the old leader anything to overwrite.
    async fn outlast_failover(&self, former: &[Primary], since: Instant, timing: &Timing) {
        let cx = &self.run.cx;
        let Some(source) = cx.system.primaries() else { return };
        // A store that does not fail over at all costs the run only one long wait.
        let is_patient =
            self.turns_so_far.is_some() && !self.has_missed_failover.load(Ordering::Relaxed);
        let limits = if is_patient { timing.patient() } else { timing.clone() };
        let deadline = since + limits.failover_wait(since - self.start, self.turns());
        let deadline = deadline.max(Instant::now() + AFTER_FAILOVER);
        let Ok(successor) = timeout_at(deadline, source.await_successor(&cx.cluster, former)).await
        else {
            return self.has_missed_failover.store(true, Ordering::Relaxed);
        };

        let elected = Instant::now();
        let deadline = elected + timing.failover_wait(elected - self.start, self.turns());
        let former = names(former);
        let writes = self.activity.writes_through(
            Some(&successor.node.name),
            &former,
            WRITES_THROUGH_SUCCESSOR,
        );
        let _ = timeout_at(deadline, writes).await;
        sleep_until(deadline.min(elected + AFTER_FAILOVER)).await;
    }

    /// Beyond the first turns, no time has to be left for the others.
    fn turns(&self) -> u64 {
        self.turns_so_far.unwrap_or(u64::MAX)
    }
}
