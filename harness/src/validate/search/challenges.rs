//! Fills the entries that people come for: each guarantee under partitions, crashes, pauses and clock jumps, and
//! durability under a power loss.
//!
//! These trials strike the leader with long faults and nothing else. They have no endings, which would take as long
//! again and add no challenge. A workload with a finding under some fault sits out, because its check stops at the
//! first violation and so spoils the guarantees that it shares with others.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_analysis::validation::Column;
use deposed_checkers::Guarantee;
use deposed_core::ChaCha8Rng;
use deposed_core::FaultFamily::{self, Clock, Crash, Partition, Pause, PowerLoss};

use super::{Search, fit};
use crate::campaign::TrialConfig;
use crate::campaign::trial::{End, Goal, Purpose, Record, Topic, Trial};
use crate::validate::baseline::LongFault;
use crate::validate::cluster::{SizedCluster, TargetRule};
use crate::validate::findings::FindingGroup;
use crate::validate::store::StoreWorkload;
use crate::validate::timers::Skew;
use crate::validate::walk;

/// The challenges that each of those entries should have.
const HANDFUL: u64 = 5;

/// The number of faults after which an entry is left as it is.
const TRIES_MAX: u64 = 2 * HANDFUL;

/// The least time that a trial has room for.
const TRIAL_TIME_MIN: Duration = Duration::from_secs(120);

/// An entry that has too few challenges.
struct Need {
    guarantee: Guarantee,
    family: FaultFamily,
    /// The challenges that it has, or will have if the running trials bring theirs.
    challenges: u64,
    missing: u64,
    tries: u64,
}

impl Search<'_> {
    /// A trial for the entry that has had the least, and for those that the same workloads can fill.
    pub(super) fn challenges(
        &self,
        findings: &[FindingGroup<'_>],
        most: Duration,
        rng: &mut ChaCha8Rng,
    ) -> Option<Trial> {
        let cluster = &self.store.clusters[0].usable(self.records);
        let mut needs = self.needs(cluster);
        needs.sort_by_key(|need| (need.tries, need.challenges));
        let neediest = needs.first()?;
        let workloads = self.workloads_for(&needs, &spoiled_by(neediest.family, findings));
        let ended = |family| self.store.probes.ended_by([(family, None)]);
        let is_compatible = |need: &&Need| {
            let is_spoiled = need.family != neediest.family
                && spoiled_by(need.family, findings).iter().any(|name| workloads.contains(name));
            self.can_test(&workloads, need.guarantee)
                && ended(need.family) == ended(neediest.family)
                && !is_spoiled
        };
        let mut faults = Vec::new();
        for round in 0..HANDFUL {
            let mut families = Vec::new();
            for need in needs.iter().filter(is_compatible).filter(|need| need.missing > round) {
                if !families.contains(&need.family) {
                    families.push(need.family);
                    faults.extend(self.long_fault(cluster, need.family, need.tries + round));
                }
            }
        }
        let timers = self.store.timers;
        let room = self.worthwhile_time().max(TRIAL_TIME_MIN).min(most);
        let estimate = fit(&mut faults, |_| LongFault::time(timers) - timers.ending(), room, most)?;
        let walk = walk::challenges(cluster, timers, &faults, rng);
        let config = TrialConfig {
            workloads,
            settings: self.store.stress.clone(),
            faults: walk.faults,
            ..self.fixed_steps(estimate, most, rng)
        };
        Some(Trial {
            credits: walk.credits,
            goes_on: true,
            ..Trial::new(Purpose::Challenges, config, estimate)
        })
    }

    fn needs(&self, cluster: &SizedCluster) -> Vec<Need> {
        let mut needs = Vec::new();
        for entry in self.open_entries(cluster, self.earlier) {
            let Column::Family(family) = entry.column else { continue };
            let wanted = match family {
                Partition | Crash | Pause | Clock => HANDFUL,
                _ => u64::from(Column::is_required(family.title(), entry.guarantee)),
            };
            if entry.challenges >= wanted {
                continue;
            }
            let tries_in = |record: &Record| self.tries_in(record, entry.guarantee, family);
            let running = self.records.iter().filter(|record| record.outcome.is_none());
            let challenges = entry.challenges + running.map(tries_in).sum::<u64>();
            let tries = self.records.iter().map(tries_in).sum();
            // An entry that these faults have never filled is left to the walks sooner.
            let tries_left =
                if challenges == 0 { HANDFUL } else { TRIES_MAX }.saturating_sub(tries);
            let missing = wanted.saturating_sub(challenges).min(tries_left);
            if missing > 0 && self.long_fault(cluster, family, 0).is_some() {
                needs.push(Need { guarantee: entry.guarantee, family, challenges, missing, tries });
            }
        }
        needs
    }

    /// Counts the faults of a family with which a trial set out to challenge a guarantee.
    fn tries_in(&self, record: &Record, guarantee: Guarantee, family: FaultFamily) -> u64 {
        let aims_at_entries =
            matches!(record.trial.purpose, Purpose::Challenges | Purpose::Replay { .. });
        let counts = aims_at_entries && record.end() != Some(&End::CutOff) && !record.was_starved();
        if !counts || !self.can_test(&record.trial.config.workloads, guarantee) {
            return 0;
        }
        let goal = Goal::Choice { topic: Topic::Challenge, name: family.title().into() };
        record.trial.credits.iter().flatten().filter(|credit| credit.goal == goal).count() as u64
    }

    /// Whether some workloads test a guarantee. Those that belong to no workload belong to all.
    fn can_test(&self, workloads: &[String], guarantee: Guarantee) -> bool {
        let testing =
            self.store.workloads.iter().filter(|workload| workload.guarantees.contains(&guarantee));
        testing.clone().next().is_none()
            || testing.clone().any(|workload| workloads.contains(&workload.name))
    }

    /// Chooses workloads that can run together: one for the first of the needs even if it is `spoiled`, then one for
    /// each of the others, and then as many more as the store can serve.
    fn workloads_for(&self, needs: &[Need], spoiled: &BTreeSet<String>) -> Vec<String> {
        let mut all = Vec::from_iter(&self.store.workloads);
        // A slow store sees other workloads in each trial.
        let offset = self.records.len() % all.len().max(1);
        all.rotate_left(offset);
        all.sort_by_key(|workload| (spoiled.contains(&workload.name), !workload.mixes));
        let testing = |need: &Need| {
            all.iter().copied().find(|workload| workload.guarantees.contains(&need.guarantee))
        };
        let Some(first) = testing(&needs[0]).or(all.first().copied()) else { return Vec::new() };
        let may_join = |workload: &&StoreWorkload| {
            first.mixes && workload.mixes && !spoiled.contains(&workload.name)
        };
        let mut chosen = vec![first.name.clone()];
        for workload in needs.iter().filter_map(testing).chain(all.iter().copied()).filter(may_join)
        {
            if chosen.len() < self.workloads_at_once() && !chosen.contains(&workload.name) {
                chosen.push(workload.name.clone());
            }
        }
        chosen.sort();
        chosen
    }

    /// The fault for one of the tries at a family, if the cluster allows any.
    fn long_fault(
        &self,
        cluster: &SizedCluster,
        family: FaultFamily,
        tries: u64,
    ) -> Option<LongFault> {
        let target = match family {
            PowerLoss => TargetRule::All,
            _ if cluster.can_move_leader => TargetRule::LEADER,
            _ => TargetRule::FOLLOWER,
        };
        let jumps = match self.store.probes.is_beyond_bounds(Skew::LargeJumpBack) {
            true => [Skew::SmallJumpBack, Skew::SmallJumpAhead],
            false => [Skew::LargeJumpBack, Skew::LargeJumpAhead],
        };
        let jump = (family == Clock).then_some(jumps[tries as usize % jumps.len()]);
        let mut long = LongFault { target, parts: vec![(family, jump)] };
        let exists =
            |long: &LongFault, part| cluster.faults.iter().any(|fault| long.can_use(fault, part));
        // A wrong clock makes a node serve stale data only once that node is out of touch.
        let ends_nothing = |other| self.store.probes.ended_by([(other, None)]).is_empty();
        let outage = [Partition, Pause]
            .into_iter()
            .find(|&other| exists(&long, (other, None)) && ends_nothing(other));
        long.parts.extend(outage.filter(|_| family == Clock).map(|other| (other, None)));
        exists(&long, long.parts[0]).then_some(long)
    }
}

/// Returns the workloads that have shown a finding which may need nothing but a family of faults.
fn spoiled_by(family: FaultFamily, findings: &[FindingGroup<'_>]) -> BTreeSet<String> {
    let mut spoiled = BTreeSet::new();
    for finding in findings {
        let suspects = finding.suspects();
        if suspects.is_empty() || suspects.contains(&Column::Family(family)) {
            let showing = finding
                .occurrences
                .iter()
                .filter_map(|&(trial, violation)| trial.workload_of(violation));
            spoiled.extend(showing.cloned());
        }
    }
    spoiled
}
