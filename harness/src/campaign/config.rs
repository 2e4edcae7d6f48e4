//! The parts of a plan that a search varies, and their simpler forms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_core::FaultPlan;
use deposed_core::scenario::{Scenario, Step};
use serde::{Deserialize, Serialize};

/// The parts of a plan that differ between the trials of a validation or of a reduction.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TrialConfig {
    pub(crate) workloads: Vec<String>,
    /// The system options that the search may change.
    pub(crate) settings: BTreeMap<String, String>,
    /// The size of the cluster. A smaller cluster uses the first nodes.
    pub(crate) nodes: usize,
    /// A scenario, or no faults at all.
    pub(crate) faults: FaultPlan,
    /// The number of clients, or 0 for as many as the workloads need.
    pub(crate) concurrency: usize,
    /// Operations per second, or `None` for as many as possible.
    pub(crate) rate: Option<f64>,
    /// The time for which clients wait under faults, if the store is too slow for the usual one.
    #[serde(default, with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    pub(crate) op_timeout: Option<Duration>,
    #[serde(with = "humantime_serde")]
    pub(crate) time: Duration,
    /// See [`Plan::earlier_stalls`](deposed_core::plan::Plan::earlier_stalls).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) earlier_stalls: BTreeSet<String>,
}

impl TrialConfig {
    /// Counts the injections.
    pub(crate) fn injections(&self) -> usize {
        self.faults.scenario.iter().flat_map(Scenario::faults).count()
    }

    pub(crate) fn with_scenario(&self, scenario: Scenario) -> Self {
        let faults = FaultPlan { scenario: Some(scenario), ..self.faults.clone() };
        Self { faults, ..self.clone() }
    }

    /// Returns the configurations that lack some of the faults or have shorter ones, the boldest first.
    pub(crate) fn with_simpler_faults(&self) -> Vec<Self> {
        let simpler = self.faults.scenario.iter().flat_map(Scenario::simpler);
        simpler.map(|scenario| self.with_scenario(scenario)).collect()
    }

    /// Leaves only one workload. If the workloads took turns, it keeps about the clients that it had.
    pub(crate) fn narrow_to(&mut self, workload: &str) {
        let share = self.concurrency / self.workloads.len().max(1);
        self.workloads = vec![workload.to_owned()];
        self.concurrency = 0;
        if let Some(scenario) =
            self.faults.scenario.as_mut().filter(|scenario| scenario.selects_workloads())
        {
            self.concurrency = share.next_multiple_of(self.nodes);
            for experiment in &mut scenario.experiments {
                *experiment = experiment.map_steps(|_, step| {
                    (!matches!(step, Step::Workloads(_))).then(|| step.clone())
                });
            }
        }
    }
}
