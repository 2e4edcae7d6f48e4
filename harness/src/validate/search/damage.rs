//! The table of damage, which has a row for each kind of the store's files, and several flips in each.
//!
//! Most flipped bits either break a record, which any parser notices, or lie in bytes that nobody reads. So
//! one flip says little about a kind of file. The node lists its files and takes a kind that has had the
//! fewest flips, so the table needs no survey.

use std::time::Duration;

use deposed_core::{ChaCha8Rng, FaultFamily};

use super::Search;
use crate::campaign::TrialConfig;
use crate::campaign::trial::{Purpose, Topic, Trial};
use crate::validate::avoidance::Avoidance;
use crate::validate::walk::{self, FLIP};

/// The flips that complete the row of one kind of file.
const FLIPS_PER_KIND: usize = 10;
/// The longest trial, unless one flip or the setup asks for more. Short ones divide evenly among the workers.
const TRIAL_TIME: Duration = Duration::from_secs(60);

impl Search<'_> {
    /// A trial with the next flips of the table, unless that is complete.
    pub(super) fn damage(
        &self,
        avoided: &Avoidance,
        most: Duration,
        rng: &mut ChaCha8Rng,
    ) -> Option<Trial> {
        if avoided.families.contains(&FaultFamily::Damage) {
            return None;
        }
        let cluster = &self.store.clusters[0].usable(self.records);
        let timers = self.store.timers;
        let coverage = self.earlier.clone().with(self.records);
        // The node spreads the flips evenly, so only their total matters. Attempts are counted, so that a
        // store in which no flip takes effect does not use up the time.
        let wanted = FLIPS_PER_KIND * coverage.flips().len().max(1);
        let left = wanted.checked_sub(coverage.count(Topic::Situation, FLIP).tried as usize)?;
        let each = coverage.usual_time(FLIP, timers.failover + timers.ending());
        let flips = (most.min(TRIAL_TIME.max(self.worthwhile_time())).div_duration_f64(each)
            as usize)
            .max(1)
            .min(left);
        if flips == 0 || each > most {
            return None;
        }
        let walk = walk::flips(cluster, timers, flips, coverage, rng)?;
        let variant = self.store.variants().into_iter().next()?;
        let estimate = each * flips as u32;
        let config = TrialConfig {
            workloads: self.filtered(variant.workloads, &avoided.workloads, rng),
            settings: variant.settings,
            faults: walk.faults,
            ..self.fixed_steps(estimate, most, rng)
        };
        Some(Trial { credits: walk.credits, ..Trial::new(Purpose::Damage, config, estimate) })
    }
}
