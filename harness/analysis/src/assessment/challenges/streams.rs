//! The challenges of the guarantees about the consumers and producers of a stream.

use std::collections::{HashMap, HashSet};

use deposed_checkers::late_commits;
use deposed_core::{Answer, Function};
use deposed_history::{Call, History, ValueRef};

use super::accesses::Accesses;
use super::window::{Challenged, FaultWindow, SPARED_LEADER, require};
use crate::Interval;
use crate::service::steps;

/// Returns whether all writes among some accesses are sends to a stream.
pub(super) fn are_all_sends(accesses: &Accesses<'_>) -> bool {
    let request = |call: Call| accesses.history.op(call.invocation()).value();
    let mut writes = accesses.all.iter().filter(|access| !access.is_read()).peekable();
    writes.peek().is_some()
        && writes.all(|write| steps(request(write.call), "send").next().is_some())
}

/// Returns for each partition the start of the last poll that delivered records of it, in nanoseconds.
pub(super) fn last_deliveries(history: &History, until: u64) -> HashMap<ValueRef<'_>, u64> {
    let mut last = HashMap::new();
    for call in history.calls() {
        let reply = call.acknowledgement().map(|position| history.op(position));
        let Some(reply) = reply.filter(|reply| reply.time() <= until) else { continue };
        let polls = steps(reply.value(), "poll").filter_map(|poll| poll.get(1)?.as_map());
        for (partition, records) in polls.flat_map(|polled| polled.iter()) {
            if records.as_list().is_some_and(|records| !records.is_empty()) {
                last.insert(partition, history.op(call.invocation()).time());
            }
        }
    }
    last
}

/// Delivery is challenged if a fault hit a leader while records came in, and consumers got records from all of
/// those partitions after it.
pub(super) fn delivery(
    accesses: &Accesses<'_>,
    last_deliveries: &HashMap<ValueRef<'_>, u64>,
    window: &FaultWindow<'_>,
) -> Challenged {
    if window.fault.is_none() {
        return require(!last_deliveries.is_empty(), "no poll delivered a record");
    }
    require(!window.spared_leader, SPARED_LEADER)?;
    let around = Interval { from: window.before.from, ..window.extent() };
    let mut partitions = HashSet::new();
    for write in accesses.acknowledged_in(around) {
        let request = accesses.history.op(write.call.invocation()).value();
        partitions.extend(steps(request, "send").filter_map(|send| send.get(1)));
    }
    require(!partitions.is_empty(), "no record was acknowledged meanwhile")?;
    let is_delivered = |partition| last_deliveries.get(partition) >= Some(&window.back());
    require(partitions.iter().all(is_delivered), "a partition delivered no record afterwards")
}

/// Returns the times of the commits that the store had to refuse, and answered: those of a producer whose identity
/// had been taken over.
pub(super) fn zombie_commits(whole: &History) -> Vec<Interval> {
    let part = workload_with_takeovers(whole).map(|name| whole.part(name));
    let history = part.as_ref().unwrap_or(whole);
    let mut commits = late_commits(history);
    commits.retain(|call| Answer::of(history, call) != Answer::Unserved);
    commits.iter().map(|call| Interval::of_operation(history, call)).collect()
}

/// Returns the workload that leaves transactions open, if the history has several.
fn workload_with_takeovers(history: &History) -> Option<&str> {
    let begin =
        history.calls().iter().find(|call| Function::of(history, call) == Some(Function::Begin))?;
    history.op(begin.invocation()).workload()
}

/// Zombie fencing is challenged by such a commit during a fault of a leader, or right after it.
pub(super) fn zombie_fencing(commits: &[Interval], window: &FaultWindow<'_>) -> Challenged {
    require(!window.spared_leader, SPARED_LEADER)?;
    let is_challenge = commits.iter().any(|commit| commit.overlaps(window.and_after()));
    require(is_challenge, "the store answered no commit of a producer that had been replaced")
}
