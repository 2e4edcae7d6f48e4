//! Tells a store that is down, for all its data or a part, from one that has only lost some nodes.
//!
//! A checkpoint asks nothing of the clients once it has found a node down. And how many nodes a store can do without
//! differs from store to store. So only two cases are certain: every replica is down, or no node answers some final reads.

use deposed_core::scenario::{
    Attempt, Duty, ExperimentRecord, ReadBackOccasion, ReadBackRecord, Shortfall, last_checkpoint,
};
use deposed_history::Outcome;

use crate::{Run, SECOND};

impl Run<'_> {
    /// Returns whether the store was down at the first checkpoint after a time, in nanoseconds since the start of the run.
    pub(crate) fn was_down_after(&self, time_ns: u64) -> bool {
        let mut later = self.attempts();
        later.retain(|attempt| attempt.ended_ns >= time_ns);
        let Some(first) = later.first() else { return false };
        self.has_no_replica_up(first)
            || later.iter().all(Attempt::needs_repair) && self.has_ended_down()
    }

    /// Returns whether the store was still down after the last repair.
    pub(crate) fn has_ended_down(&self) -> bool {
        let Some(last) = self.attempts().pop().filter(Attempt::needs_repair) else { return false };
        let is_unanswered = |read_back: ReadBackRecord| {
            read_back.occasion == ReadBackOccasion::Final
                && !self.record.follows_signal(read_back.ended.time)
                && unread_in(&read_back.attempt).is_some()
        };
        self.has_no_replica_up(&last)
            || ReadBackRecord::all(self.history).pop().is_some_and(is_unanswered)
    }

    /// Returns the attempts at all checkpoints, in order.
    pub(crate) fn attempts(&self) -> Vec<Attempt> {
        let experiments = ExperimentRecord::all(self.history).into_iter();
        let checkpoints = experiments.flat_map(|experiment| experiment.checkpoints);
        let earlier = checkpoints.flat_map(|checkpoint| checkpoint.attempts);
        earlier.chain(last_checkpoint(self.history)).collect()
    }

    fn has_no_replica_up(&self, attempt: &Attempt) -> bool {
        let cluster = &self.plan.cluster;
        let nodes = cluster.nodes.iter().map(|node| node.name.to_string());
        let mut replicas = nodes.filter(|node| !cluster.helpers.contains(node));
        let is_down = |node| {
            let duty = Duty::Run { node };
            attempt.shortfalls.iter().any(|shortfall| shortfall.duty == duty)
        };
        !attempt.shortfalls.is_empty() && replicas.all(is_down) && !self.served_at(attempt.ended_ns)
    }

    /// Returns whether the store has served in the second before a time, and no process has died since. A node that
    /// waits for its dead peers never becomes ready, but may serve all the same.
    fn served_at(&self, time_ns: u64) -> bool {
        let deaths = self.record.deaths.iter().filter(|death| death.at.from_ns <= time_ns as i64);
        let last_death_ns = deaths.map(|death| death.at.to_ns.max(0) as u64).max().unwrap_or(0);
        let lately = time_ns.saturating_sub(SECOND).max(last_death_ns)..=time_ns;
        let mut served = self.history.calls().iter().filter(|call| call.outcome() == Outcome::Ok);
        served.any(|call| lately.contains(&self.history.op(call.invocation()).time()))
    }
}

/// Returns the shortfall of a read-back in which no node would read some acknowledged data.
pub(crate) fn unread_in(attempt: &Attempt) -> Option<&Shortfall> {
    let mut shortfalls = attempt.shortfalls.iter();
    shortfalls.find(|shortfall| shortfall.duty.node().is_none() && shortfall.has_worked)
}
