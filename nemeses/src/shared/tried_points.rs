//! A run's memory of crash points, from which an `untried` trigger learns what is new.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use deposed_history::CrashPoint;

/// The number of listed points that are remembered. Some stores have no end of them.
const SEEN_LIMIT: usize = 2000;

/// The plan's lists of tried crash points, as they grow during a run. Clones share them.
#[derive(Clone, Default)]
pub struct TriedPoints(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    lists: BTreeMap<String, BTreeSet<CrashPoint>>,
    /// The points that the run's tracers have listed, the most recent first.
    seen: Vec<CrashPoint>,
}

impl TriedPoints {
    /// Starts from the lists of [`FaultPlan::tried`](deposed_core::FaultPlan::tried).
    pub fn new(lists: BTreeMap<String, BTreeSet<CrashPoint>>) -> Self {
        Self(Arc::new(Mutex::new(State { lists, seen: Vec::new() })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn list(&self, name: &str) -> BTreeSet<CrashPoint> {
        self.state().lists.get(name).cloned().unwrap_or_default()
    }

    /// Returns the points that the store is known to have: those of all lists, and those seen.
    pub(crate) fn known(&self) -> BTreeSet<CrashPoint> {
        let state = self.state();
        state.lists.values().flatten().chain(&state.seen).cloned().collect()
    }

    pub(crate) fn add_tried(&self, list: &str, point: CrashPoint) {
        self.state().lists.entry(list.to_owned()).or_default().insert(point);
    }

    pub(crate) fn add_seen(&self, points: BTreeSet<CrashPoint>) {
        let seen = &mut self.state().seen;
        seen.retain(|point| !points.contains(point));
        seen.splice(..0, points);
        seen.truncate(SEEN_LIMIT);
    }
}
