//! Chooses the surveys and rows of the next trial from the [table](crate::validate::crash_points).

use std::time::Duration;

use deposed_analysis::validation::Column;
use deposed_core::ChaCha8Rng;

use super::{Search, fit};
use crate::campaign::TrialConfig;
use crate::campaign::trial::{Focus, Goal, Purpose, Trial};
use crate::validate::avoidance::Avoidance;
use crate::validate::cluster::SizedCluster;
use crate::validate::coverage::Coverage;
use crate::validate::crash_points::{self, Row, Site};
use crate::validate::walk;

/// The longest trial, unless one row or the setup asks for more. Many short ones divide evenly among the workers, and
/// each can begin with a row in the first start.
const TRIAL_TIME: Duration = Duration::from_secs(60);

impl Search<'_> {
    /// A trial with the surveys that are missing, or else with the next rows.
    pub(super) fn crash_points(
        &self,
        avoided: &Avoidance,
        most: Duration,
        rng: &mut ChaCha8Rng,
    ) -> Option<Trial> {
        let cluster = &self.store.clusters[0].usable(self.records);
        let timers = self.store.timers;
        let coverage = &self.earlier.clone().with(self.records);
        let room = most.min(TRIAL_TIME.max(self.worthwhile_time()));
        let variant = self.store.variants().into_iter().next()?;
        let mut surveys = self.missing_surveys(cluster, coverage);
        let mut rows = Vec::new();
        let estimate = if surveys.is_empty() {
            rows = self.next_rows(cluster, coverage, avoided);
            fit(&mut rows, |row| row.time, room, most)?
        } else {
            fit(&mut surveys, |site| site.time(coverage, timers), room, most)?
        };
        let config = TrialConfig {
            workloads: self.filtered(variant.workloads, &avoided.workloads, rng),
            settings: variant.settings,
            // A guess at the time of a survey may be far too low, as for a catch-up.
            ..self.fixed_steps(estimate.max(room), most, rng)
        };
        let walk = walk::table(cluster, timers, (&surveys, &rows), &avoided.families, rng);
        let config = TrialConfig { faults: walk.faults, ..config };
        Some(Trial { credits: walk.credits, ..Trial::new(Purpose::CrashPoints, config, estimate) })
    }

    /// Returns the sites that no trial has surveyed or is surveying, with the first start first.
    fn missing_surveys<'c>(&self, cluster: &'c SizedCluster, coverage: &Coverage) -> Vec<Site<'c>> {
        let mut sites = Site::all(cluster);
        sites.retain(|site| {
            let goal = Goal::Survey { site: site.name() };
            coverage.attempts(&site.name()).is_open()
                && self.running_goals().all(|running| *running != goal)
        });
        sites.sort_by_key(|site| !site.is_first_start());
        sites
    }

    /// Returns the rows that no trial is playing, in the order for one trial. Once none is open, a search
    /// goes through the table again.
    fn next_rows<'c>(
        &self,
        cluster: &'c SizedCluster,
        coverage: &Coverage,
        avoided: &Avoidance,
    ) -> Vec<Row<'c>> {
        let is_running = |row: &Row<'_>| {
            let is_row = |goal: &Goal| matches!(goal, Goal::Row { name, .. } if *name == row.name);
            self.running_goals().any(is_row)
        };
        let is_open = |row: &Row<'_>| coverage.attempts(&row.name).is_open();
        let mut rows = crash_points::rows(cluster, coverage, self.store.timers);
        let only_open = self.focus == Some(Focus::CrashPoints) || rows.iter().any(is_open);
        rows.retain(|row| !is_running(row) && (is_open(row) || !only_open));
        rows.sort_by_key(|row| avoided.at_crash_points.contains(&row.action.fault.name));

        // Only a fault amid the clients' writes challenges most guarantees.
        let entries = self.open_entries(cluster, coverage);
        let lacks_challenge = entries
            .iter()
            .any(|entry| entry.column == Column::CrashPoints && entry.challenges == 0);
        let writing = Site::taking_writes(cluster).name();
        let ended = |row: &Row<'_>| self.store.probes.ended_by([(row.action.fault.family, None)]);
        let telling =
            (0..rows.len()).filter(|&at| lacks_challenge && rows[at].site.name() == writing);
        if let Some(at) = telling.min_by_key(|&at| ended(&rows[at]).len()) {
            rows[..=at].rotate_right(1);
        }
        // Probes are kept apart from the rows under which more is promised.
        let first = rows.first().map(ended);
        rows.retain(|row| Some(ended(row)) == first);
        // A trial has only one first start.
        let (first_starts, others): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.site.is_first_start());
        first_starts.into_iter().take(1).chain(others).collect()
    }
}
