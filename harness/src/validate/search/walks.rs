//! Chooses the cluster, workloads, settings and faults of the next walk.
//!
//! Walks differ in all of these, since a test that leaves some features out reaches states that one with all
//! of them does not (Groce et al., "Swarm testing", 2012).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_analysis::validation::{Column, EntryResult};
use deposed_checkers::Guarantee;
use deposed_core::{ChaCha8Rng, FaultFamily};
use rand::RngExt;
use rand::seq::SliceRandom;

use super::{RATE_MAX, RATE_MIN, Search};
use crate::campaign::TrialConfig;
use crate::campaign::trial::{End, Focus, Purpose, Trial};
use crate::validate::avoidance::Avoidance;
use crate::validate::baseline::LongFault;
use crate::validate::cluster::{SizedCluster, UsableFault};
use crate::validate::coverage::Coverage;
use crate::validate::walk::{self, Request, log_uniform};
use crate::validate::{alternatives, scorecard};

/// The time for the user's size of cluster, relative to that for another size. A lone node gets half of that.
const OWN_SIZE_WEIGHT: u32 = 4;
/// The number of walks of the usual length that fit into the budget of one worker.
const WALKS_PER_BUDGET: u32 = 12;
/// The number of walks on a cluster from one that tests only quorums to the next.
const WALKS_PER_QUORUM_WALK: usize = 3;
/// The bounds of the usual length, unless the store needs longer for a few long faults.
const WALK_TIME: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(180));
/// More faults than any store gets through in a second.
const INJECTIONS_PER_SECOND: f64 = 1.5;

const UPGRADES: Column = Column::Family(FaultFamily::Upgrade);
const STORMS: Column = Column::Family(FaultFamily::Storm);

/// An entry of the scorecard that is neither decided nor inapplicable.
pub(super) struct OpenEntry {
    pub(super) guarantee: Guarantee,
    pub(super) column: Column,
    pub(super) challenges: u64,
    /// Whether it was tried in vain, and the verdict does not need it.
    is_unfilled: bool,
}

impl<'a> Search<'a> {
    pub(super) fn walk(&self, avoided: &Avoidance, most: Duration, rng: &mut ChaCha8Rng) -> Trial {
        let probing = self.store.probes.draw_left_out(rng);
        let mut cluster = self.cluster().usable(self.records);
        cluster.faults.retain(|fault| !probing.contains(&fault.family));
        let cluster = &cluster;
        let timers = self.store.timers;
        let coverage = self.earlier.clone().with(self.records);
        let time = self.walk_time(most, rng);
        let tests_quorums = self.is_turn_of_quorums(cluster);
        let spoiling = &avoided.workloads | &avoided.workloads_in_walks;
        let has_one_workload = !tests_quorums && rng.random_ratio(1, 8);
        let (workloads, concurrency) =
            match has_one_workload.then(|| self.one_workload(Purpose::Walk, cluster, rng)) {
                Some(alone) if alone.0.iter().all(|name| !spoiling.contains(name)) => alone,
                _ => (self.filtered(self.neediest_group(&coverage), &spoiling, rng), 0),
            };

        let (fewest, mut aims) =
            self.least_challenged(&workloads, &self.open_entries(cluster, &coverage));
        let upgrades = self.is_turn_of_upgrade(cluster, &aims, rng);
        aims.retain(|&column| can_aim_at(column, avoided));
        aims.shuffle(rng);
        aims.truncate(self.aims_max(cluster, fewest, time));

        let kept = if tests_quorums { Vec::from_iter(cluster.columns()) } else { aims.clone() };
        let mut faults = self.faults(cluster, &kept, avoided, rng);
        faults.retain(|fault| !fault.is_upgrade() || upgrades);
        let upgrades = faults.iter().any(|fault| fault.is_upgrade());
        // An unfinished upgrade is inconclusive, so that walk ends with its steps and not with its time.
        let (injections, time_limit) = if upgrades {
            (
                (time.div_duration_f64(timers.failover * 2) as usize).max(cluster.replicas * 3),
                time * 3,
            )
        } else {
            ((time.as_secs_f64() * INJECTIONS_PER_SECOND) as usize, time)
        };
        let request = Request {
            cluster,
            faults: &faults,
            timers,
            aims: &aims,
            avoided: &avoided.families,
            tests_quorums,
            injections,
        };
        let walk = walk::plan(&request, coverage, rng);
        let config = TrialConfig {
            workloads,
            settings: self.settings(Purpose::Walk, avoided, rng),
            nodes: cluster.nodes,
            faults: walk.faults,
            concurrency,
            rate: Some(log_uniform(rng, RATE_MIN, RATE_MAX).round()),
            op_timeout: None,
            earlier_stalls: Default::default(),
            time: time_limit,
        };
        Trial { credits: walk.credits, ..Trial::new(Purpose::Walk, config, time) }
    }

    /// Draws the length of a walk, in whole seconds.
    fn walk_time(&self, most: Duration, rng: &mut ChaCha8Rng) -> Duration {
        let time = self.usual_walk_time().mul_f64(log_uniform(rng, 0.6, 1.7));
        // No time is left that is too short for another walk.
        let time = if time + WALK_TIME.0 / 2 > most { most } else { time };
        Duration::from_secs(time.as_secs())
    }

    fn walks_on(&self, cluster: &SizedCluster) -> usize {
        let walks = self.trials().filter(|trial| trial.purpose == Purpose::Walk);
        walks.filter(|trial| trial.config.nodes == cluster.nodes).count()
    }

    /// Whether the next walk on a cluster tests only quorums and elections.
    fn is_turn_of_quorums(&self, cluster: &SizedCluster) -> bool {
        cluster.can_move_leader && self.walks_on(cluster).is_multiple_of(WALKS_PER_QUORUM_WALK)
    }

    /// Draws whether the walk upgrades the store, if there is a second build. It mostly does while that
    /// column is among those with the fewest challenges.
    fn is_turn_of_upgrade(
        &self,
        cluster: &SizedCluster,
        least_challenged: &[Column],
        rng: &mut ChaCha8Rng,
    ) -> bool {
        let quarters = if least_challenged.contains(&UPGRADES) { 3 } else { 1 };
        rng.random_ratio(quarters, 4) && cluster.nodes == self.store.clusters[0].nodes
    }

    /// Returns the number of columns that a walk may begin by challenging. An entry without a challenge keeps
    /// the verdict open, so those get up to half of its time. But the first walk of quorums goes ahead, and a
    /// lone node fills no entry.
    fn aims_max(&self, cluster: &SizedCluster, fewest_challenges: u64, time: Duration) -> usize {
        let tests_quorums = self.is_turn_of_quorums(cluster);
        let is_first_of_quorums = tests_quorums && self.walks_on(cluster) == 0;
        if fewest_challenges > 0 || is_first_of_quorums || self.store.is_unreplicated(cluster.nodes)
        {
            return usize::from(!tests_quorums);
        }
        ((time / 2).div_duration_f64(LongFault::time(self.store.timers)) as usize).max(1)
    }

    fn usual_walk_time(&self) -> Duration {
        let usual = (self.budget / WALKS_PER_BUDGET).clamp(WALK_TIME.0, WALK_TIME.1);
        usual.max(LongFault::time(self.store.timers) * 3).max(self.worthwhile_time())
    }

    /// Returns the entries of the scorecard that a walk on a cluster can add to.
    pub(super) fn open_entries(
        &self,
        cluster: &SizedCluster,
        coverage: &Coverage,
    ) -> Vec<OpenEntry> {
        let scope = scorecard::scope(self.store, cluster.columns(), coverage);
        let mut open = Vec::new();
        let judgement = scorecard::judgement(self.store, &scope, self.records);
        for (guarantee, title, entry) in judgement.guarantees.entries() {
            if matches!(entry, EntryResult::NotChallenged { .. } | EntryResult::Held { .. })
                && let Some(&column) = scope.columns.iter().find(|column| column.title() == title)
            {
                let is_unfilled = judgement.is_unfilled(guarantee, title);
                open.push(OpenEntry {
                    guarantee,
                    column,
                    challenges: entry.challenges(),
                    is_unfilled,
                });
            }
        }
        open
    }

    /// Returns the fewest challenges in any of the entries that some workloads can add to, and the
    /// columns of the entries that have so few.
    fn least_challenged(&self, workloads: &[String], entries: &[OpenEntry]) -> (u64, Vec<Column>) {
        let own = self.store.workloads.iter().filter(|workload| workloads.contains(&workload.name));
        let own = BTreeSet::from_iter(own.flat_map(|workload| &workload.guarantees));
        // Some guarantees belong to no workload, and so to all.
        let of_workloads = self.store.guarantees();
        let is_own = |entry: &&OpenEntry| {
            own.contains(&entry.guarantee) || !of_workloads.contains(&entry.guarantee)
        };
        // These have trials of their own.
        let entries =
            entries.iter().filter(|entry| ![Column::CrashPoints, STORMS].contains(&entry.column));
        let is_extension = matches!(self.focus, Some(Focus::Verdict | Focus::Columns));
        let entries = entries.filter(|entry| !entry.is_unfilled || !is_extension);
        let counts = entries.filter(is_own).map(|entry| (entry.challenges, entry.column));
        let counts = BTreeSet::from_iter(counts);
        let fewest = counts.first().map_or(u64::MAX, |count| count.0);
        (
            fewest,
            counts.into_iter().filter(|count| count.0 == fewest).map(|count| count.1).collect(),
        )
    }

    /// Draws the faults of a walk. Half of the walks leave out some families that are not `kept`.
    fn faults(
        &self,
        cluster: &SizedCluster,
        kept: &[Column],
        avoided: &Avoidance,
        rng: &mut ChaCha8Rng,
    ) -> Vec<UsableFault> {
        let mut left_out = cluster.columns();
        let is_swarm = rng.random_bool(0.5);
        left_out.retain(|column| is_swarm && !kept.contains(column) && rng.random_ratio(1, 3));
        left_out.extend(avoided.families.iter().map(|&family| Column::Family(family)));
        // A clock beyond the store's bounds begins a probe, so most walks stay within them.
        let stays_in_bounds = rng.random_ratio(2, 3);
        let mut faults = cluster.faults.clone();
        for fault in &mut faults {
            if left_out.contains(&Column::Family(fault.family)) {
                fault.targets.clear();
                // A power loss at a crash point has the effects of any other.
                fault.at_crash_points &= fault.family != FaultFamily::PowerLoss;
            }
            fault.at_crash_points &= !left_out.contains(&Column::CrashPoints)
                && !avoided.at_crash_points.contains(&fault.name);
            fault
                .skews
                .retain(|&skew| !(stays_in_bounds && self.store.probes.is_beyond_bounds(skew)));
        }
        faults.retain(|fault| !fault.is_upgrade() || !avoided.families.contains(&fault.family));
        faults
    }

    /// Draws the settings of the next trial of some purpose: mostly all stress values, and the next of the
    /// alternatives.
    pub(super) fn settings(
        &self,
        purpose: Purpose,
        avoided: &Avoidance,
        rng: &mut ChaCha8Rng,
    ) -> BTreeMap<String, String> {
        let mut settings = self.store.stress.clone();
        if rng.random_ratio(1, 5) {
            settings.retain(|_, _| rng.random());
        }
        let alike = self.trials().filter(|trial| trial.purpose == purpose);
        let earlier = Vec::from_iter(alike.map(|trial| &trial.config.settings));
        settings.extend(alternatives::choose(&self.store.alternatives, &earlier, rng));
        settings.retain(|name, _| !avoided.settings.contains(name));
        settings
    }

    /// The size of cluster that has had the least of its share of the time.
    fn cluster(&self) -> &'a SizedCluster {
        let own = &self.store.clusters[0];
        let has_failed = |cluster: &&SizedCluster| {
            let walks = self.records.iter().filter(|record| record.trial.purpose == Purpose::Walk);
            let mut trials = walks.filter(|record| record.trial.config.nodes == cluster.nodes);
            trials.any(|record| {
                matches!(record.end(), Some(End::Unsupported { .. } | End::Failed { .. }))
            })
        };
        let used = |cluster: &&SizedCluster| {
            let is_own = cluster.nodes == own.nodes;
            let time = self.spent(|trial| {
                trial.purpose == Purpose::Walk && trial.config.nodes == cluster.nodes
            });
            // The other sizes begin once the user's has had two walks, which even a short budget has room for.
            match cluster.replicas {
                _ if is_own => time / OWN_SIZE_WEIGHT,
                1 => time * 2 + self.usual_walk_time() / 2,
                _ => time + self.usual_walk_time() * 3 / 8,
            }
        };
        let others = self.store.clusters[1..].iter().filter(|cluster| !has_failed(cluster));
        [own].into_iter().chain(others).min_by_key(used).unwrap_or(own)
    }

    /// Returns the group of workloads that has had the least time for its size. A group that can fill an
    /// empty entry of the scorecard is given as much time as all workloads together.
    fn neediest_group(&self, coverage: &Coverage) -> Vec<String> {
        let entries = &self.open_entries(&self.store.clusters[0].usable(self.records), coverage);
        let used = |group: &Vec<String>| {
            let is_open = self.least_challenged(group, entries).0 == 0;
            let size = if is_open { self.store.workloads.len() } else { group.len() };
            self.spent(|trial| trial.purpose == Purpose::Walk && trial.runs_any_of(group))
                / size as u32
        };
        self.store.groups().into_iter().min_by_key(used).unwrap_or_default()
    }
}

/// Whether a walk can begin by challenging a column. An upgrade is spread over the whole walk instead.
fn can_aim_at(column: Column, avoided: &Avoidance) -> bool {
    let is_avoided = matches!(column, Column::Family(family) if avoided.families.contains(&family));
    column != UPGRADES && !is_avoided
}
