//! Deciding when a store has waited long enough for its `[recover]`.
//!
//! That is so if one of the procedure's occasions has come, every fault is healed, no node is still starting, and
//! the clients' writes have then failed for the recovery time. Its nodes' time to join is not awaited.
//!
//! It must not run sooner. Some stores also try to recover by themselves, and that may be what loses their data. An
//! operator who came first would hide it.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use deposed_core::scenario::Shortfall;
use deposed_core::{Activity, DEFAULT_FAILOVER_TIME, FaultContext, ProcedureOccasion};
use deposed_history::{FaultEvent, Header, History, Op, injections};
use tokio::time::sleep;

use super::locks::TargetLocks;
use crate::lock;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The store's operator, with its knowledge of a run.
pub(super) struct Operator {
    /// Empty if the store has no procedure.
    occasions: Vec<ProcedureOccasion>,
    replicas: Vec<String>,
    failover_time: Duration,
    recovery_time: Duration,
    /// Has one more owner for each node that is not yet up.
    starts: Arc<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The events of the faults since the last reset. Their times are only their order.
    events: Vec<Op>,
    is_due: bool,
    /// The fault-free period in which all nodes were seen to be up, and since when.
    calm: Option<(u64, Instant)>,
    has_ended_wait: bool,
}

impl Operator {
    pub(super) fn new(cx: &FaultContext, recovery_time: Duration) -> Self {
        let procedure = cx.system.recovery_procedure();
        Self {
            occasions: procedure
                .map(|procedure| procedure.occasions().to_vec())
                .unwrap_or_default(),
            replicas: super::executor::replicas(cx.cluster.nodes(), &*cx.system),
            failover_time: cx.system.info().failover_time.unwrap_or(DEFAULT_FAILOVER_TIME),
            recovery_time,
            starts: Arc::default(),
            state: Mutex::default(),
        }
    }

    /// Notes an event of the history. The analysis decides by the same rule whether the procedure was due.
    pub(super) fn observe(&self, event: &FaultEvent) {
        if self.occasions.is_empty() {
            return;
        }
        let mut state = lock(&self.state);
        let index = state.events.len() as u64;
        state.events.push(Op { index, time: index, ..event.to_op() });
        let faults = injections(&History::from_ops(Header::default(), &state.events));
        state.is_due =
            self.occasions.iter().any(|occasion| occasion.has_come(&faults, &self.replicas));
    }

    /// Forgets the faults so far, because the store has got over them or gets its procedure now.
    pub(super) fn reset(&self) {
        *lock(&self.state) = State::default();
    }

    /// Returns whether one of the procedure's occasions has come.
    pub(super) fn is_due(&self) -> bool {
        lock(&self.state).is_due
    }

    /// Returns whether [`Self::until_needed`] has ended a wait, so that some node may still be joining.
    pub(super) fn has_ended_wait(&self) -> bool {
        lock(&self.state).has_ended_wait
    }

    /// Counts a node as starting for as long as the result lives.
    #[must_use]
    pub(super) fn begin_start(&self) -> Arc<()> {
        let start = Arc::clone(&self.starts);
        lock(&self.state).calm = None;
        start
    }

    /// Waits until the store needs its procedure, which may be never. Returns what it has failed to do.
    pub(super) async fn until_needed(&self, locks: &TargetLocks, activity: &Activity) -> Shortfall {
        let asked = Instant::now();
        loop {
            if let Some(since) = self.due_since(locks)
                && let Some(outage) = activity.outage(since, self.recovery_time, asked)
            {
                lock(&self.state).has_ended_wait = true;
                return outage;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn due_since(&self, locks: &TargetLocks) -> Option<Instant> {
        let period = locks.quiet_period()?;
        let mut state = lock(&self.state);
        if !state.is_due || Arc::strong_count(&self.starts) > 1 {
            return None;
        }
        state.calm.take_if(|(earlier, _)| *earlier != period);
        Some(state.calm.get_or_insert_with(|| (period, Instant::now())).1)
    }

    /// Returns whether the store may be serving: unless writes fail through every node for a failover time, or up to `limit`.
    pub(super) async fn sees_service(&self, activity: &Activity, limit: Duration) -> bool {
        let start = Instant::now();
        while !activity.has_served_write_since(start) {
            if activity.outage(start, self.failover_time, start).is_some() {
                return false;
            }
            if start.elapsed() >= limit.max(self.failover_time) {
                return activity.outage(start, Duration::ZERO, start).is_none();
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }
}
