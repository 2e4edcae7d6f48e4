//! The steps after a fault without which its damage stays hidden.
//!
//! A store serves from its memory what its disk has lost, a healthy peer repairs a node that returns,
//! and a restart repairs replication that has stopped. So a fault that strikes what a node stores counts
//! only if the node was restarted and then relied on, in this way:
//!
//! ```text
//! spare    ──×                        ┌── has only the victim to learn from
//! victim   ────── fault ──────×───────┴──
//! partner  ─────────────────×               ┌──
//! ```
//!
//! And a fault counts for convergence only if the replicas were compared before the next restart.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::disturbance::Disk;
use deposed_history::{Disturbance, Effect, state_samples};

use super::accesses::Access;
use super::window::{Challenged, FaultWindow, State, require};
use crate::{Assessment, Interval, SECOND};

/// The time in which nodes that have returned must elect a leader, in failover times.
const ELECTION_FAILOVERS: u64 = 2;

/// The events of a run that can reveal or repair the damage of a fault. Times are in nanoseconds.
pub(super) struct Endings<'a> {
    replicas: Vec<&'a str>,
    /// The times at which the store's processes ended, each with its node.
    stops: Vec<(&'a str, u64)>,
    /// The times for which faults kept nodes out of the cluster, in order.
    absences: Vec<(&'a str, Interval)>,
    /// For each node with digests, the times at which it gave one at the position of another node's.
    comparisons: BTreeMap<String, Vec<u64>>,
    /// The invocation times of the acknowledged writes, in order.
    writes: Vec<u64>,
    election_ns: u64,
}

impl<'a> Endings<'a> {
    pub(super) fn new(assessment: &'a Assessment<'a>, accesses: &[Access<'_>]) -> Self {
        let (plan, history) = (assessment.run.plan, assessment.run.history);
        let names = plan.cluster.nodes.iter().map(|node| &*node.name);
        let replicas = names.filter(|&name| plan.cluster.helpers.iter().all(|it| it != name));
        let deaths = assessment.run.record.deaths.iter();
        let mut stops = Vec::from_iter(deaths.map(|it| (&*it.node, it.at.from_ns.max(0) as u64)));
        let mut absences = Vec::new();
        for fault in assessment.faults.iter().filter(|it| it.effect() == Effect::Proven) {
            let from = fault.applied.unwrap_or(fault.begin).time;
            let time = Interval { from, to: fault.heal.map_or(u64::MAX, |heal| heal.time) };
            absences.extend(fault.absent_nodes().into_iter().map(|node| (node, time)));
            let is_stopped = |it: Disturbance| it.restarts_store() && it.disk != Disk::Failing;
            stops.extend(fault.nodes_where(is_stopped).into_iter().map(|node| (node, from)));
        }

        let mut digests = state_samples(history).unwrap_or_default();
        digests.retain(|sample| sample.state.digest.is_some());
        let (mut comparisons, mut answers) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for sample in &digests {
            *answers.entry((sample.asked, sample.state.position)).or_insert(0) += 1;
        }
        for sample in &digests {
            let times = comparisons.entry(sample.state.node.clone()).or_default();
            if answers[&(sample.asked, sample.state.position)] > 1 {
                times.push(history.op(sample.asked).time());
            }
        }
        let writes = accesses.iter().filter(|access| access.is_acknowledged_write());
        let failover_ns = plan.system.failover_time.map_or(SECOND, |time| time.as_nanos() as u64);
        Self {
            replicas: replicas.collect(),
            stops,
            absences,
            comparisons,
            writes: writes.map(|write| write.time.from).collect(),
            election_ns: failover_ns * ELECTION_FAILOVERS,
        }
    }

    /// Returns the time from which reads depend on what a fault has left on the disks of its nodes.
    pub(super) fn disk_decides_from(&self, window: &FaultWindow<'_>) -> Result<u64, &'static str> {
        let restarted = match window.state {
            State::Stopped => window.during.from,
            _ => self.restart(window).ok_or("the node was not restarted right after it")?,
        };
        // No peer can outvote the nodes that were hit.
        if window.hit_majority || self.replicas.len() < 3 {
            return Ok(restarted);
        }
        let alone = self.alone_with_laggards(window);
        let alone =
            alone.ok_or("the node never had to serve without the peers that could repair it")?;
        let first_write = self.writes.get(self.writes.partition_point(|&time| time < alone.from));
        // A store that refuses to serve in this situation has passed the test.
        let has_served = first_write.is_some_and(|&time| time < alone.to);
        let missing = "the peers that could repair the node returned too soon";
        require(has_served || alone.length() >= self.election_ns, missing)?;
        Ok(alone.from.max(restarted))
    }

    /// Returns the time by which all nodes of a fault had been stopped, during it or right after it.
    fn restart(&self, window: &FaultWindow<'_>) -> Option<u64> {
        let soon = Interval { from: window.fault?.begin.time, to: window.end };
        let first_stop = |node: &&str| self.stops_of(node, soon).min();
        let hit = self.replicas.iter().filter(|node| window.hits(node));
        hit.map(first_stop).collect::<Option<BTreeSet<u64>>>()?.pop_last()
    }

    /// Returns the time in which the node of a fault was back, and its only peers were those that had been
    /// away since before the fault.
    fn alone_with_laggards(&self, window: &FaultWindow<'_>) -> Option<Interval> {
        let (struck, returned) = (window.during.from, window.fault?.heal?.time);
        let (mut spares, mut partners) = (Vec::new(), Vec::new());
        for &peer in self.replicas.iter().filter(|node| !window.hits(node)) {
            let mut absences = self.absences.iter().filter(|(node, _)| *node == peer);
            let &(_, absence) = absences.find(|(_, absence)| absence.to > struck)?;
            if absence.from < struck { spares.push(absence) } else { partners.push(absence) }
        }
        let partners_gone = partners.iter().map(|absence| absence.from).max()?;
        let spares_back = spares.iter().map(|absence| absence.to).min()?;
        let to = partners.iter().map(|absence| absence.to).min()?;
        let from = returned.max(spares_back);
        (partners_gone < returned.min(spares_back) && from < to).then_some(Interval { from, to })
    }

    /// Requires that the nodes of a fault gave digests after it, and before they were next restarted. A
    /// store without digests is compared only by the final reads.
    pub(super) fn compared(&self, window: &FaultWindow<'_>) -> Challenged {
        let Some(healed) = window.fault.and_then(|fault| fault.healed) else { return Ok(()) };
        let is_compared = |(node, times): (&String, &Vec<u64>)| {
            let after = Interval { from: healed.time, to: u64::MAX };
            let restart = self.stops_of(node, after).min().unwrap_or(u64::MAX);
            times.iter().any(|time| (healed.time..restart).contains(time))
        };
        let mut hit = self.comparisons.iter().filter(|(node, _)| window.hits(node));
        require(hit.all(is_compared), "the replicas were not compared before the next restart")
    }

    fn stops_of(&self, node: &str, during: Interval) -> impl Iterator<Item = u64> {
        let own = self.stops.iter().filter(move |(stopped, _)| *stopped == node);
        own.map(|&(_, time)| time).filter(move |time| (during.from..=during.to).contains(time))
    }
}
