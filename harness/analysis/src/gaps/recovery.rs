//! Gaps of a run in which the store did not serve its clients, or did not do so again after a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_history::fencing::final_phase;
use deposed_history::{Call, Episode, History, OpType, PRECONDITION, leadership};

use super::Gap;
use crate::{Assessment, Ending, Run, is_served, is_write};

/// The bounds of the fault-free time after which a store must serve writes again. Between them, it
/// is a third of the run.
const RECOVERY_TIME: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let run = assessment.run;
    // After an early end, these would only restate it.
    if run.record.ending != Ending::Normal {
        return Vec::new();
    }
    let mut gaps = Vec::from_iter(failed_final_reads(run.history));
    gaps.extend(writes_stopped(run, &assessment.faults));
    gaps.extend(unserved_nodes(run));
    gaps.iter().map(Gap::new).collect()
}

/// Reports final operations whose last attempt failed. A readiness check may pass on a store that
/// serves nothing, and a history without reads after the faults satisfies most models.
fn failed_final_reads(history: &History) -> Option<String> {
    let start = final_phase(history)?;
    let mut last_attempts = BTreeMap::new();
    for call in history.calls().iter().filter(|call| call.invoke > start) {
        let op = history.op(call.invoke);
        if op.process().client().is_some() {
            let keyed = op.pair().filter(|_| history.header().keyed);
            let object = keyed.map_or(op.value(), |(key, _)| key).to_string();
            last_attempts.insert((op.f(), object), call.complete().unwrap_or(call.invoke));
        }
    }
    let attempts = last_attempts.values().map(|&position| history.op(position));
    let failed: Vec<_> = attempts.filter(|op| op.kind() != OpType::Ok).collect();
    let error = failed.last()?.error().as_str().unwrap_or("no reply");
    Some(format!(
        "the store did not recover: {} of {} final reads kept failing after all faults were healed: {error}",
        failed.len(),
        last_attempts.len()
    ))
}

/// Reports a store that stopped serving writes for good. Readiness checks and final reads
/// pass on a read-only store, and later faults test nothing.
fn writes_stopped(Run { plan, history, .. }: Run<'_>, episodes: &[Episode]) -> Option<String> {
    let writes = || history.calls().iter().filter(|call| is_write(history, call));
    let end = |call: &Call| history.op(call.complete().unwrap_or(call.invoke)).time();
    let last_served = writes().filter(|call| is_served(history, call)).map(end).max()?;
    let first_refused =
        writes().map(|call| history.op(call.invoke).time()).find(|&time| time > last_served)?;
    let last_refused = writes().map(end).max()?;
    // Episodes are in order of injection, and may overlap.
    let (mut fault_free, mut since) = (0, first_refused);
    for episode in episodes {
        fault_free += episode.begin.time.min(last_refused).saturating_sub(since);
        since = since.max(episode.healed.map_or(u64::MAX, |healed| healed.time));
    }
    let fault_free = Duration::from_nanos(fault_free + last_refused.saturating_sub(since));
    let (shortest, longest) = RECOVERY_TIME;
    (fault_free > (plan.limits.time / 3).clamp(shortest, longest)).then(|| {
        format!(
            "the store did not recover: it served no write after {} s, although {} s without any \
             fault followed; if it only needs longer, raise --time",
            last_served / 1_000_000_000,
            fault_free.as_secs()
        )
    })
}

/// Reports the nodes on which no operation succeeded.
fn unserved_nodes(Run { plan, history, .. }: Run<'_>) -> Vec<String> {
    let leadership = leadership(history);
    let (mut served, mut refused, mut last_error) =
        (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
    for op in
        history.ops().filter(|op| op.process().client().is_some() && op.kind() != OpType::Invoke)
    {
        let (Some(node), error) = (op.node(), op.error().as_str().unwrap_or_default()) else {
            continue;
        };
        if op.kind() == OpType::Ok || error == PRECONDITION {
            served.insert(node);
        } else if op.kind() == OpType::Fail && !error.starts_with("no client") {
            refused.insert(node);
        }
        last_error.insert(node, error);
    }
    // Where only primaries serve, a replica that connects and refuses is working as designed.
    let led: BTreeSet<&str> =
        leadership.iter().flat_map(|poll| &poll.leaders).map(|leader| &*leader.node).collect();
    let only_primaries_serve = !served.is_empty() && served.is_subset(&led);
    let nodes = plan.cluster.client_nodes.iter().map(String::as_str);
    nodes
        .filter(|node| !(served.contains(node) || only_primaries_serve && refused.contains(node)))
        .map(|node| match last_error.get(node) {
            Some(error) => format!("{node} never served a client; the last error was: {error}"),
            None => {
                format!("{node} never received an operation; raise --concurrency or --time")
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::script::assert_gap;

    #[test]
    fn every_node_must_serve_unless_it_is_a_replica_that_refuses() {
        for (script, expected) in [
            ("ok:n1", "n2 never received"),
            ("ok:n1 refuse:n2", "n2 never served"),
            ("lead:n1 ok:n1 refuse:n2", ""),
            ("lead:n1 ok:n1 unreachable:n2", "n2 never served"),
        ] {
            assert_gap(script, expected);
        }
    }

    #[test]
    fn final_reads_must_succeed_eventually() {
        for (script, expected) in [
            ("refuse:n1", ""),
            ("final: refuse:n1 ok:n2", ""),
            ("final: refuse:n1 refuse:n2", "1 of 1 final reads kept failing"),
            ("corrupt:n1 no-restart:n1 final: unreachable:n1", "final reads kept failing"),
        ] {
            assert_gap(&format!("ok:n1 ok:n2 {script}"), expected);
        }
    }

    #[test]
    fn writes_must_resume_once_no_fault_is_active() {
        let refusals = "refuse-write:n1 ".repeat(4);
        for (script, expected) in [
            (format!("kill:n1 heal:n1 {refusals}"), "served no write after 5 s, although 7 s"),
            (format!("kill:n1 heal:n1 {refusals} ok-write:n1"), ""),
            (format!("kill:n1 {refusals} heal:n1 refuse-write:n1"), ""),
        ] {
            let script = format!("ok:n1 ok:n2 ok-write:n1 {script} final: ok:n1");
            assert_gap(&script, expected);
        }
    }
}
