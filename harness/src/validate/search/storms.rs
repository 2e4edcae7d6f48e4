//! Chooses the workloads and settings of the next trial of storms.

use std::time::Duration;

use deposed_core::{ChaCha8Rng, FaultFamily};

use super::Search;
use crate::campaign::TrialConfig;
use crate::campaign::trial::{Purpose, Trial};
use crate::validate::avoidance::Avoidance;
use crate::validate::walk;

/// The time after which a trial begins no further episode. Trials differ in their workloads and settings.
const TRIAL_TIME: Duration = Duration::from_secs(60);

impl Search<'_> {
    /// A trial with some episodes of a storm, unless the store has none or they would only run into a known finding.
    pub(super) fn storms(
        &self,
        avoided: &Avoidance,
        most: Duration,
        rng: &mut ChaCha8Rng,
    ) -> Option<Trial> {
        let cluster = &self.store.clusters[0].usable(self.records);
        let is_avoided = |family| avoided.families.contains(&family);
        if is_avoided(FaultFamily::Storm) || is_avoided(FaultFamily::Partition) {
            return None;
        }
        let coverage = self.earlier.clone().with(self.records);
        let room = most.min(TRIAL_TIME.max(self.worthwhile_time()));
        let (walk, estimate) =
            walk::storms(cluster, self.store.timers, room, &avoided.families, coverage, rng)?;
        if estimate > most {
            return None;
        }
        // Every group of workloads gets a turn, and then time in proportion to its size.
        let time_had = |group: &Vec<String>| {
            let is_own =
                |trial: &Trial| trial.purpose == Purpose::Storms && trial.runs_any_of(group);
            self.spent(is_own) / group.len() as u32
        };
        let group = self.store.groups().into_iter().min_by_key(time_had)?;
        let config = TrialConfig {
            workloads: self.filtered(
                group,
                &(&avoided.workloads | &avoided.workloads_in_walks),
                rng,
            ),
            settings: self.settings(Purpose::Storms, avoided, rng),
            faults: walk.faults,
            ..self.fixed_steps(estimate, most, rng)
        };
        Some(Trial { credits: walk.credits, ..Trial::new(Purpose::Storms, config, estimate) })
    }
}
