//! The parts of a plan that a search varies, and their simpler forms.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::scenario::Scenario;
use deposed_core::{FaultPlan, ScheduledInjection};
use serde::{Deserialize, Serialize};

/// The fault-free time that a compacted schedule keeps at its start, in milliseconds.
const WARM_UP_MS: u64 = 2000;
/// The fault-free time that a compacted schedule keeps between faults and at its end.
const RECOVERY_MS: u64 = 5000;
const MIN_DURATION_MS: u64 = 500;

/// The parts of a plan that differ between the trials of a validation or of a reduction.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TrialConfig {
    pub(crate) workloads: Vec<String>,
    /// The system options that the search may change.
    pub(crate) settings: BTreeMap<String, String>,
    /// The size of the cluster. A smaller cluster uses the first nodes.
    pub(crate) nodes: usize,
    /// A scenario, a schedule ordered by start time, or no faults at all.
    pub(crate) faults: FaultPlan,
    /// The number of clients, or 0 for as many as the workloads need.
    pub(crate) concurrency: usize,
    /// Operations per second, or `None` for as many as possible.
    pub(crate) rate: Option<f64>,
    #[serde(with = "humantime_serde")]
    pub(crate) time: Duration,
}

impl TrialConfig {
    /// Counts the injections.
    pub(crate) fn injections(&self) -> usize {
        self.schedule().len() + self.faults.scenario.iter().flat_map(Scenario::faults).count()
    }

    pub(super) fn schedule(&self) -> &[ScheduledInjection] {
        self.faults.schedule.as_deref().unwrap_or_default()
    }

    pub(super) fn with_scenario(&self, scenario: Scenario) -> Self {
        let faults = FaultPlan { scenario: Some(scenario), ..self.faults.clone() };
        Self { faults, ..self.clone() }
    }

    fn with_schedule(&self, schedule: Vec<ScheduledInjection>) -> Self {
        let faults = FaultPlan { schedule: Some(schedule), ..self.faults.clone() };
        Self { faults, ..self.clone() }
    }

    /// Returns the configurations that lack some of the faults or have shorter ones, the boldest first. For a
    /// schedule this is delta debugging (Zeller and Hildebrandt, 2002).
    pub(super) fn with_simpler_faults(&self) -> Vec<Self> {
        if let Some(scenario) = &self.faults.scenario {
            return scenario.simpler().into_iter().map(|it| self.with_scenario(it)).collect();
        }
        let (len, mut variants) = (self.schedule().len(), Vec::new());
        let mut parts = 2;
        while parts < len * 2 {
            variants.extend(self.slices(parts.min(len)).into_iter().map(Self::compacted));
            parts *= 2;
        }
        // Some findings need the original timing.
        if len > 1 {
            variants.extend(self.slices(2));
            variants.extend(self.slices(len).split_off(len));
        }
        if len > 0 {
            variants.push(self.clone().compacted());
        }
        for index in (0..len).filter(|&at| self.schedule()[at].duration_ms >= 2 * MIN_DURATION_MS) {
            let mut schedule = self.schedule().to_vec();
            schedule[index].duration_ms /= 2;
            variants.push(self.with_schedule(schedule));
        }
        variants
    }

    /// Returns each of `parts` slices of the schedule, then the complement of each.
    pub(super) fn slices(&self, parts: usize) -> Vec<Self> {
        let (schedule, len) = (self.schedule(), self.schedule().len());
        let select = |part, keep| {
            let indices = (0..len).filter(|index| (index * parts / len == part) == keep);
            self.with_schedule(indices.map(|index| schedule[index].clone()).collect())
        };
        let sides = [true, false].into_iter();
        sides.flat_map(|keep| (0..parts).map(move |part| select(part, keep))).collect()
    }

    /// Shortens the idle periods of the schedule. Overlapping faults keep their relative timing.
    pub(super) fn compacted(mut self) -> Self {
        let (mut removed, mut horizon) = (0, WARM_UP_MS);
        for injection in self.faults.schedule.iter_mut().flatten() {
            removed += (injection.at_ms - removed).saturating_sub(horizon);
            injection.at_ms -= removed;
            horizon = horizon.max(injection.at_ms + injection.duration_ms + RECOVERY_MS);
        }
        self.time = self.time.min(Duration::from_millis(horizon));
        self
    }
}
