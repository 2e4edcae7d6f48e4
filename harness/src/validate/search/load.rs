//! Gives each experiment enough load.
//!
//! A workload finds most of its anomalies only under contention, which it lacks in a mix. So a validation begins
//! with each workload alone. That also measures the store: if it is too slow for all workloads at once, later
//! experiments take a few in turn.

use std::time::Duration;

use deposed_core::ChaCha8Rng;
use deposed_core::scenario::{Condition, Step};

use super::Search;
use crate::shrink::TrialConfig;
use crate::validate::baseline::time_alone;
use crate::validate::coverage::Coverage;
use crate::validate::trial::{Purpose, Record, Trial};
use crate::validate::walk::{self, WARM_UP};

/// The mean number of clients of a workload that runs alone.
const CLIENTS_ALONE: usize = 30;
/// The operations per second below which a workload has little to lose when a fault strikes.
const RATE_PER_WORKLOAD_MIN: f64 = 20.0;

impl Search<'_> {
    /// A trial without faults, in which the workloads that have not yet run alone do so one after another.
    pub(super) fn contention(
        &self,
        coverage: &Coverage,
        most: Duration,
        rng: &mut ChaCha8Rng,
    ) -> Option<Trial> {
        let cluster = &self.store.clusters[0];
        let turn = time_alone(self.budget);
        let open_in = |mut group: Vec<String>| {
            group.retain(|workload| self.is_open(coverage, &walk::name_alone(workload)));
            group.truncate(most.div_duration_f64(turn) as usize);
            (!group.is_empty()).then_some(group)
        };
        let workloads = self.store.groups().into_iter().find_map(open_in)?;
        let walk = walk::each_alone(cluster, &workloads, turn, rng);
        let estimate = turn * workloads.len() as u32;
        let config = TrialConfig {
            settings: self.store.stress.clone(),
            nodes: cluster.nodes,
            faults: walk.faults,
            concurrency: (CLIENTS_ALONE * workloads.len()).next_multiple_of(cluster.nodes),
            rate: None,
            time: estimate + turn,
            workloads,
        };
        Some(Trial { credits: walk.credits, ..Trial::new(Purpose::Contention, config, estimate) })
    }

    /// Lets the experiments of a trial take a few workloads in turn, if the store is too slow for them all.
    pub(super) fn share_load(&self, config: &mut TrialConfig) {
        let measured =
            self.records.iter().filter(|record| record.trial.purpose == Purpose::Contention);
        let capacity = measured
            .filter_map(Record::checked_run)
            .filter_map(|run| run.throughput)
            .reduce(f64::max);
        let at_once = capacity
            .map_or(usize::MAX, |capacity| (capacity / RATE_PER_WORKLOAD_MIN) as usize)
            .max(1);
        let Some(scenario) =
            config.faults.scenario.as_mut().filter(|_| at_once < config.workloads.len())
        else {
            return;
        };
        let mut turns = config.workloads.iter().cycle().skip(self.records.len() * at_once);
        for experiment in &mut scenario.experiments {
            let selected = turns.by_ref().take(at_once).cloned().collect();
            experiment.setup.insert(0, Step::Workloads(selected));
        }
        // The trial may end before each has had a turn, and a checker needs something to check.
        if let Some(first) = scenario.experiments.first_mut() {
            first.setup.insert(0, Step::wait(Condition::Time(WARM_UP)));
        }
    }
}
