//! The faults that a run exposed the store to, and those that it left out.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::FaultFamily;
use deposed_history::{Call, Effect, Injection, Server, Value};

use super::challenges::hit_nodes;
use crate::service::{is_progress, is_write};
use crate::{Assessment, acts_as};

/// The families that any store can be given.
const FAMILIES: [FaultFamily; 7] = [
    FaultFamily::Partition,
    FaultFamily::Crash,
    FaultFamily::Pause,
    FaultFamily::PowerLoss,
    FaultFamily::Clock,
    FaultFamily::Disk,
    FaultFamily::Packets,
];

/// Something that is known to reveal bugs, and that a run did not do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Untried {
    /// A fault that lasts as long as the system's failover time, which is given.
    LongFault(Duration),
    /// A fault on the leader.
    Leader,
    /// A fault on followers only.
    Followers,
    /// A crash of a majority.
    MajorityCrash,
    /// A partition with a bridge, a ring or a link that works in one direction.
    PartialPartition,
    /// Any fault of a family.
    Family(FaultFamily),
    /// A fault at a chosen file operation or log line.
    CrashPoints,
    /// A load without a rate limit.
    FullRate,
}

/// The injections of one fault that were skipped or whose effect was not confirmed.
#[derive(Debug)]
pub struct FailedInjections<'a> {
    /// The first of them.
    pub first: &'a Injection,
    /// Their number.
    pub count: u64,
    /// The number of all injections of the fault.
    pub of: u64,
}

impl Assessment<'_> {
    /// Returns the failed injections of each fault that had any.
    pub fn failed_injections(&self) -> Vec<FailedInjections<'_>> {
        let all = self.faults.iter().chain(&self.skipped_faults);
        // A walk is planned with more moves than will turn out to be possible.
        let is_expected =
            |it: &Injection| self.run.plan.faults.is_walk() && it.effect() == Effect::Skipped;
        let all = all.filter(|injection| !is_expected(injection));
        let failed = all.clone().filter(|injection| injection.effect() != Effect::Proven);
        let of_fault = |fault: &String| {
            let mut own = failed.clone().filter(|injection| injection.fault == *fault);
            let of = all.clone().filter(|injection| injection.fault == *fault).count() as u64;
            Some(FailedInjections { first: own.next()?, count: 1 + own.count() as u64, of })
        };
        self.coverage.keys().filter_map(of_fault).collect()
    }

    /// Counts, by node, the writes that its clients began and committed while a proven partition cut
    /// it off from every other node. A store that needs a quorum allows none, unless the partition
    /// missed some of its traffic.
    pub fn writes_while_isolated(&self) -> BTreeMap<&str, u64> {
        let (history, mut writes) = (self.run.history, BTreeMap::new());
        let is_served_by_own_node = |call: &Call| {
            let server = Server::of(history.op(call.completion()?))?;
            Some(server.node == history.op(call.invocation()).node()?)
        };
        // A client on the controller is not cut off, and may have moved to the new leader. If some
        // did, a reply that names no server may come from any node.
        let clients_move = !self.run.plan.load.on_nodes
            && history.calls().iter().any(|call| is_served_by_own_node(call) == Some(false));
        for injection in self.proven_faults() {
            let (isolated, calls) = (isolated_nodes(injection), history.calls());
            let Some((from, to)) =
                injection.applied.zip(injection.heal).filter(|_| !isolated.is_empty())
            else {
                continue;
            };
            let later = &calls[calls.partition_point(|call| call.invocation() < from.position)..];
            for call in later.iter().take_while(|call| call.invocation() < to.position) {
                if let Some(node) = history.op(call.invocation()).node()
                    && isolated.contains(&node)
                    && call.completion().is_some_and(|end| end < to.position)
                    && is_write(history, call)
                    && is_progress(history, call)
                    && (!clients_move || is_served_by_own_node(call) == Some(true))
                    // A lost write is explained: its node did acknowledge it alone.
                    && !self.timeline.lost.contains_key(&call.invocation())
                {
                    *writes.entry(node).or_default() += 1;
                }
            }
        }
        writes
    }

    /// Returns what the run left out. Empty for a history that was recorded by another tool, or
    /// without the families of its faults.
    pub fn untried(&self) -> Vec<Untried> {
        let (plan, nodes) = (self.run.plan, self.run.plan.cluster.nodes.len());
        if nodes == 0 || self.faults.iter().any(|injection| injection.family().is_none()) {
            return Vec::new();
        }
        let proven = || self.proven_faults();
        let of = |family: FaultFamily| proven().filter(move |injection| acts_as(injection, family));
        let had = |family| of(family).next().is_some();
        let mut untried = Vec::from_iter(self.unreached_failover_time().map(Untried::LongFault));
        if nodes > 1 {
            let roles: Vec<bool> =
                proven().filter_map(|injection| self.hit_leader(injection)).collect();
            let partial = |injection: &Injection| {
                let shape = injection.choice.get("shape").and_then(Value::as_str);
                matches!(shape, Some("bridge" | "majorities-ring" | "one-way"))
            };
            let majority = |injection: &Injection| injection.nodes.len() * 2 > nodes;
            let missed = [
                (Untried::Leader, !roles.is_empty() && !roles.contains(&true)),
                (Untried::Followers, !roles.is_empty() && !roles.contains(&false)),
                (
                    Untried::MajorityCrash,
                    had(FaultFamily::Crash) && !of(FaultFamily::Crash).any(majority),
                ),
                (Untried::PartialPartition, had(FaultFamily::Partition) && !proven().any(partial)),
            ];
            untried.extend(missed.into_iter().filter_map(|(what, missed)| missed.then_some(what)));
        }
        let possible = |family: &FaultFamily| {
            nodes > 1 || !matches!(family, FaultFamily::Partition | FaultFamily::Packets)
        };
        let families = FAMILIES.into_iter().filter(possible);
        untried.extend(families.filter(|family| !had(*family)).map(Untried::Family));
        untried.extend(proven().all(|e| e.hits().is_empty()).then_some(Untried::CrashPoints));
        untried.extend(plan.load.rate.map(|_| Untried::FullRate));
        untried
    }

    /// Returns the system's failover time if nodes were taken out of service, but never for that
    /// long and without a failover. The rest of the cluster may then not have noticed.
    pub(crate) fn unreached_failover_time(&self) -> Option<Duration> {
        let time = self.run.plan.system.failover_time?;
        // A node that is only slowed down, or has one thread held, stays in service.
        let outages = self.proven_faults().filter(|injection| {
            acts_as(injection, FaultFamily::Partition)
                || acts_as(injection, FaultFamily::Crash)
                || !injection.absent_nodes().is_empty()
        });
        let longest =
            outages.filter_map(|e| Some(e.heal?.time.saturating_sub(e.begin.time))).max()?;
        let replicated = self.run.plan.cluster.nodes.len() > 1;
        (replicated && self.timeline.failovers.is_empty() && Duration::from_nanos(longest) < time)
            .then_some(time)
    }

    fn proven_faults(&self) -> impl Iterator<Item = &Injection> {
        self.faults.iter().filter(|injection| injection.effect() == Effect::Proven)
    }

    /// Returns whether a fault hit a leader, if there was one.
    fn hit_leader(&self, injection: &Injection) -> Option<bool> {
        let time = injection.begin.time;
        let terms = self.timeline.terms.iter().filter(|term| term.time.distance(time) == 0);
        let leaders: Vec<&str> = terms.map(|term| &*term.node).collect();
        let hit = hit_nodes(injection);
        (!leaders.is_empty()).then(|| hit.iter().any(|node| leaders.contains(node)))
    }
}

/// Returns the nodes that a partition cut off from every other node, in both directions.
fn isolated_nodes(injection: &Injection) -> Vec<&str> {
    let isolated = |node: &str| injection.evidence.as_ref()?.figures.get(node)?.get("isolated");
    let nodes = injection.nodes.iter().map(String::as_str);
    nodes.filter(|node| isolated(node) == Some(&Value::Bool(true))).collect()
}

#[cfg(test)]
mod tests {
    use crate::script::NO_CRASHES;
    use deposed_core::Node;

    use super::*;
    use crate::script::{history, plan};
    use crate::{Run, RunRecord};

    fn assess<T>(script: &str, read: impl Fn(&Assessment<'_>) -> T) -> T {
        let (mut plan, record, history) = (plan(), RunRecord::default(), history(script));
        plan.cluster.nodes = ["n1", "n2", "n3"].map(|n| Node::new(n, [10, 0, 0, 1].into())).into();
        read(&Assessment::new(Run {
            plan: &plan,
            record: &record,
            history: &history,
            crashes: &NO_CRASHES,
            checks: &[],
        }))
    }

    #[test]
    fn only_writes_committed_through_an_isolated_node_are_counted() {
        let script = "ok-write:n1 partition:n1 ok-write:n1 ok-write:n1 ok:n1 refuse-write:n1 \
                      ok-write:n2 heal:n1 ok-write:n1 kill:n2 ok-write:n2 heal:n2";
        assess(script, |run| assert_eq!(run.writes_while_isolated(), [("n1", 2)].into()));
    }

    #[test]
    fn what_was_proven_is_not_listed_as_untried() {
        use Untried::{Family, Followers, Leader, MajorityCrash, PartialPartition};
        let [crash, partition] = [FaultFamily::Crash, FaultFamily::Partition].map(Family);
        for (script, expected) in [
            ("lead:n1", vec![partition, crash]),
            ("lead:n1 kill:n1 heal:n1", vec![Followers, MajorityCrash, partition]),
            ("lead:n1 partition:n2 heal:n2", vec![Leader, PartialPartition, crash]),
            ("lead:n1 kill:n1 heal:n1 partition:n2 heal:n2", vec![MajorityCrash, PartialPartition]),
        ] {
            let mut untried = assess(script, |run| run.untried());
            untried
                .truncate(untried.iter().position(|u| *u == Family(FaultFamily::Pause)).unwrap());
            assert_eq!(untried, expected, "{script}");
        }
    }
}
