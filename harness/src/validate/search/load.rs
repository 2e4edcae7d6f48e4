//! Gives each experiment enough load, and no more than the store can serve.
//!
//! A workload finds most of its anomalies only under contention, which it lacks in a mix. So a validation begins
//! with each workload alone. That also measures the store. Later trials ask for a part of what it served then, wait
//! for several times as long as it took, and take a few workloads in turn if it is too slow for all at once.

use std::time::Duration;

use deposed_analysis::RunSummary;
use deposed_core::ChaCha8Rng;
use deposed_core::scenario::{Condition, Step};

use super::{RATE_MIN, Search};
use crate::campaign::TrialConfig;
use crate::campaign::trial::{Purpose, Record, Trial};
use crate::validate::baseline::{name_alone, time_alone};
use crate::validate::coverage::Coverage;
use crate::validate::store::WALK_OP_TIMEOUT;
use crate::validate::walk::{self, WARM_UP};

/// The mean number of clients of a workload that runs alone.
const CLIENTS_ALONE: usize = 30;
/// The operations per second below which a workload has little to lose when a fault strikes.
const RATE_PER_WORKLOAD_MIN: f64 = 20.0;

/// The part of its throughput without faults that a trial asks of a store. The rest is for catching up, for the
/// faults' own work, and for the other jobs.
const LOAD_SHARE: f64 = 0.25;

/// The time for which clients wait, in median latencies under a full load, and the most that this may be.
const TIMEOUT_LATENCIES: u32 = 10;
const TIMEOUT_MAX: Duration = Duration::from_secs(10);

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
            group.retain(|workload| self.is_open(coverage, &name_alone(workload)));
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
            op_timeout: None,
            earlier_stalls: Default::default(),
            time: (estimate * 3).min(Duration::from_secs(most.as_secs())).max(estimate + turn),
            workloads,
        };
        Some(Trial { credits: walk.credits, ..Trial::new(Purpose::Contention, config, estimate) })
    }

    fn measurements(&self) -> impl Iterator<Item = &RunSummary> {
        let alone =
            self.records.iter().filter(|record| record.trial.purpose == Purpose::Contention);
        alone.filter_map(Record::checked_run)
    }

    /// The operations per second that the store served without faults, once that is known.
    fn capacity(&self) -> Option<f64> {
        self.measurements().filter_map(|run| run.throughput).reduce(f64::max)
    }

    /// The number of workloads that the store can serve together.
    pub(super) fn workloads_at_once(&self) -> usize {
        self.capacity()
            .map_or(usize::MAX, |capacity| (capacity / RATE_PER_WORKLOAD_MIN) as usize)
            .max(1)
    }

    /// Fits the rate, the timeout and the working clients of a trial to the store.
    pub(super) fn adapt_load(&self, config: &mut TrialConfig) {
        let most =
            self.capacity().map_or(RATE_MIN, |capacity| (capacity * LOAD_SHARE).ceil().max(1.0));
        config.rate = config.rate.map(|rate| rate.min(most));
        let latency = self.measurements().filter_map(|run| run.healthy_write_latency_ns).max();
        let timeout = latency
            .map(|ns| (Duration::from_millis(ns / 1_000_000) * TIMEOUT_LATENCIES).min(TIMEOUT_MAX));
        config.op_timeout = timeout.filter(|&timeout| timeout > WALK_OP_TIMEOUT);
        let at_once = self.workloads_at_once();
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
