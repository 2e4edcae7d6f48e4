//! The limits of the faults that a run exposed the store to: those that failed, leaked or were short.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::FaultFamily;
use deposed_history::{Call, Effect, History, Injection, Server, Value};

use crate::service::{is_progress, is_write, may_be_local};
use crate::stale_writes::is_write_of_holder;
use crate::{Assessment, acts_as};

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
        let mut all = Vec::from_iter(self.faults.iter().chain(&self.skipped_faults));
        // A search plans more moves than will turn out to be possible.
        if self.run.plan.faults.faults_are_optional() {
            all.retain(|injection| injection.effect() != Effect::Skipped);
        }
        let mut by_fault = Vec::new();
        for fault in self.coverage.keys() {
            let mut own =
                Vec::from_iter(all.iter().copied().filter(|injection| injection.fault == *fault));
            let of = own.len() as u64;
            own.retain(|injection| injection.effect() != Effect::Proven);
            if let Some(&first) = own.first() {
                by_fault.push(FailedInjections { first, count: own.len() as u64, of });
            }
        }
        by_fault
    }

    /// Counts, by node, the writes that its clients began and committed while a proven partition cut
    /// it off from every other node. A store that needs a quorum allows none, unless the partition
    /// missed some of its traffic.
    pub fn writes_while_isolated(&self) -> BTreeMap<&str, u64> {
        let mut counts = BTreeMap::new();
        for (node, _) in self.isolated_writes() {
            *counts.entry(node).or_default() += 1;
        }
        counts
    }

    /// Returns those writes, each with the node of its client.
    pub(crate) fn isolated_writes(&self) -> Vec<(&str, &Call)> {
        let history = self.run.history;
        // A client on the controller is not cut off, and may have moved to the new leader. If some
        // did, a reply that names no server may come from any node.
        let clients_move = self.run.plan.system.service.is_some()
            || !self.run.plan.load.on_nodes
                && history
                    .calls()
                    .iter()
                    .any(|call| is_served_by_own_node(history, call) == Some(false));
        let mut writes = Vec::new();
        for injection in self.proven_faults() {
            let isolated = isolated_nodes(injection);
            if isolated.is_empty() {
                continue;
            }
            for call in calls_within(history, injection) {
                let Some(node) = history.op(call.invocation()).node() else { continue };
                let is_committed = is_write(history, call)
                    && is_progress(history, call)
                    && !may_be_local(history, call)
                    && !is_write_of_holder(history, call);
                let went_through_node =
                    !clients_move || is_served_by_own_node(history, call) == Some(true);
                // A lost write is explained: its node did acknowledge it alone.
                let is_lost = self.timeline.lost.contains_key(&call.invocation());
                if isolated.contains(&node) && is_committed && went_through_node && !is_lost {
                    writes.push((node, call));
                }
            }
        }
        writes
    }

    /// Returns the system's failover time if nodes were taken out of service, but never for that
    /// long and without a failover. The rest of the cluster may then not have noticed.
    pub(crate) fn unreached_failover_time(&self) -> Option<Duration> {
        let time = self.run.plan.system.failover_time?;
        let is_replicated = self.run.plan.cluster.nodes.len() > 1;
        if !is_replicated || !self.timeline.failovers.is_empty() {
            return None;
        }
        let mut longest_ns = None;
        for outage in self.proven_faults().filter(|injection| is_outage(injection)) {
            let Some(heal) = outage.heal else { continue };
            longest_ns = longest_ns.max(Some(heal.time.saturating_sub(outage.begin.time)));
        }
        (Duration::from_nanos(longest_ns?) < time).then_some(time)
    }

    fn proven_faults(&self) -> impl Iterator<Item = &Injection> {
        self.faults.iter().filter(|injection| injection.effect() == Effect::Proven)
    }
}

/// Returns whether a fault takes nodes out of service. One that is only slowed down, or has one thread held, stays in it.
fn is_outage(injection: &Injection) -> bool {
    acts_as(injection, FaultFamily::Partition)
        || acts_as(injection, FaultFamily::Crash)
        || !injection.absent_nodes().is_empty()
}

/// Returns the calls that began and ended while a fault was in effect.
fn calls_within<'h>(history: &'h History, injection: &Injection) -> Vec<&'h Call> {
    let Some(applied) = injection.applied else { return Vec::new() };
    let Some(heal) = injection.heal else { return Vec::new() };
    let calls = history.calls();
    let first = calls.partition_point(|call| call.invocation() < applied.position);
    let begun = calls[first..].iter().take_while(|call| call.invocation() < heal.position);
    begun.filter(|call| call.completion().is_some_and(|end| end < heal.position)).collect()
}

/// Returns whether the client's own node served a call, or `None` if the reply names no server.
fn is_served_by_own_node(history: &History, call: &Call) -> Option<bool> {
    let server = Server::of(history.op(call.completion()?))?;
    Some(server.node == history.op(call.invocation()).node()?)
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
        let mut plan = plan();
        let record = RunRecord::default();
        let history = history(script);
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
                      ok-delete:n1 ok-write:n2 heal:n1 ok-write:n1 kill:n2 ok-write:n2 heal:n2";
        assess(script, |run| assert_eq!(run.writes_while_isolated(), [("n1", 2)].into()));
    }
}
