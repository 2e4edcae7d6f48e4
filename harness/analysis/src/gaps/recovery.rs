//! Gaps of a run in which the store did not serve its clients, or did not do so again after a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_checkers::Guarantee;
use deposed_core::plan::Plan;
use deposed_core::recovery::{BASELINE_WRITES_MIN, STEADY_WRITES_NS, ServingNodes};
use deposed_history::fencing::final_phase;
use deposed_history::{Call, Episode, History, OpRef, OpType, Outcome, PRECONDITION, leadership};

use super::Gap;
use super::nodes::Nodes;
use crate::{Assessment, Ending, Run, is_served, is_write};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let run = assessment.run;
    // After an early end, these would only restate it.
    if run.record.ending != Ending::Normal {
        return Vec::new();
    }
    let nodes = nodes(assessment);
    let (load, finals) = (nodes.load, nodes.finals);
    let mut gaps =
        Vec::from_iter(final_phase(run.history).and_then(|_| not_recovered(run, &nodes)));
    if gaps.is_empty() {
        let stopped = writes_stopped(run, load, &assessment.faults);
        gaps.extend(stopped.or_else(|| some_writes_stopped(run, &nodes)));
        gaps.extend(only_after_healing(run.history, load, finals));
    }
    gaps.extend(unserved_nodes(run).iter().map(Gap::new));
    gaps
}

/// Describes how the store failed to recover in a run that reached its end, if it did.
pub(crate) fn failed_recovery(assessment: &Assessment<'_>) -> Option<String> {
    let run = assessment.run;
    final_phase(run.history).filter(|_| run.record.ending == Ending::Normal)?;
    let unready = run.record.not_recovered.keys().next();
    let unready = unready.map(|node| format!("{node} was not ready after all faults were healed"));
    unready.or_else(|| not_recovered(run, &nodes(assessment)).map(|gap| gap.reason))
}

fn nodes<'a>(assessment: &'a Assessment<'_>) -> Nodes<'a> {
    let history = assessment.run.history;
    let (start, calls) = (final_phase(history), history.calls());
    let (load, finals) =
        calls.split_at(calls.partition_point(|c| start.is_none_or(|at| c.invocation() < at)));
    Nodes { history, faults: &assessment.faults, load, finals }
}

/// Returns whether every fault that had begun by this time was completely healed.
pub(crate) fn is_fault_free(faults: &[Episode], time: u64) -> bool {
    faults.iter().all(|f| time < f.begin.time || f.healed.is_some_and(|end| end.time < time))
}

/// Reports the first way in which the final phase failed to demonstrate recovery. A readiness check
/// may pass on a store that serves nothing, or only some kinds of operation.
fn not_recovered(run: Run<'_>, nodes: &Nodes<'_>) -> Option<Gap> {
    let (load, finals) = (nodes.load, nodes.finals);
    // If reads fail, nothing shows what became of the data, and no guarantee is tested.
    let unread = unread_keys(run.history, finals);
    let has_reads = |calls| succeeded(run.history, calls).iter().any(|(_, writes)| !writes);
    let was_read = unread.is_none() && (has_reads(finals) || !has_reads(load));
    let problem = failing_operations(run.history, load, finals)
        .or_else(|| silent_nodes(run, nodes))
        .or(unread)
        .or_else(|| nodes.read_only())
        .or_else(|| nodes.unreadable())?;
    let gap = Gap::new(format!("recovery was not shown after all faults were healed: {problem}"));
    let gap = if was_read { gap.of(Guarantee::Recovery) } else { gap };
    // Waiting does not help a node that cannot restart.
    if run.crashes.found.iter().any(|crash| crash.restart_after.is_some()) {
        return Some(gap);
    }
    Some(gap.advice("if it only needs longer, raise --recovery-time"))
}

/// A kind of operation: its function, and whether it writes.
fn kind<'h>(history: &'h History, call: &Call) -> (&'h str, bool) {
    (history.op(call.invocation()).f(), is_write(history, call))
}

fn succeeded<'h>(history: &'h History, calls: &[Call]) -> BTreeSet<(&'h str, bool)> {
    let ok = calls.iter().filter(|call| call.outcome() == Outcome::Ok);
    ok.map(|call| kind(history, call)).collect()
}

fn end<'h>(history: &'h History, call: &Call) -> OpRef<'h> {
    history.op(call.last_event())
}

pub(super) fn error<'h>(history: &'h History, call: &Call) -> &'h str {
    end(history, call).error().as_str().unwrap_or("no reply")
}

/// Returns what a read asks for: its key, or else its whole argument.
pub(super) fn object(history: &History, call: &Call) -> String {
    let op = history.op(call.invocation());
    let keyed = op.pair().filter(|_| history.header().keyed);
    keyed.map_or(op.value(), |(key, _)| key).to_string()
}

/// Names a kind of operation that succeeded under load, but never in the final phase.
fn failing_operations(history: &History, load: &[Call], finals: &[Call]) -> Option<String> {
    let failing = &succeeded(history, load) - &succeeded(history, finals);
    // A kind that was not attempted depends on one that was, as a release does on an acquire.
    let attempted = || finals.iter().filter(|call| failing.contains(&kind(history, call)));
    Some(match attempted().rfind(|call| is_write(history, call)).or(attempted().next_back()) {
        Some(last) => {
            let (f, error) = (kind(history, last).0, error(history, last));
            format!("no {f} succeeded again; the last error was: {error}")
        }
        None if finals.is_empty() && !failing.is_empty() => "no node was ready".into(),
        None => format!("the final phase attempted no {}", failing.first()?.0),
    })
}

/// Names the nodes that served, and then failed until the end. A standby may refuse by design.
fn silent_nodes(Run { plan, history, record, .. }: Run<'_>, nodes: &Nodes<'_>) -> Option<String> {
    let finals = nodes.finals;
    let (mut serving, mut served) = (ServingNodes::default(), BTreeSet::new());
    for call in history.calls() {
        let op = end(history, call);
        let Some(node) = op.node() else { continue };
        if serving.is_open(&node) {
            serving.observe(node, &op.to_op());
        }
        served.extend(is_served(history, call).then_some(node));
    }
    let all_serve = serving.all_serve(plan.cluster.client_nodes.len());
    if !all_serve {
        let peers = nodes.peers(|_| true);
        served.retain(|node| peers.contains(node));
    }
    // A node that never became ready is accounted for with the crashes.
    served.retain(|node| !record.not_recovered.contains_key(*node));
    let silence = |node: &str| {
        let own: Vec<_> = finals.iter().filter(|c| end(history, c).node() == Some(node)).collect();
        let answered = own.iter().rposition(|call| is_served(history, call));
        let failures = &own[answered.map_or(0, |last| last + 1)..];
        // The final phase took this node for a standby and did not insist, so one failure says little.
        if !all_serve && failures.len() < 2 {
            return None;
        }
        let (Some(first), Some(last)) = (failures.first(), failures.last()) else {
            return own.is_empty().then_some("the final phase sent it no operation");
        };
        let lasted = end(history, last).time().saturating_sub(end(history, first).time());
        (answered.is_none() || Duration::from_nanos(lasted) >= plan.limits.recovery_time())
            .then(|| error(history, last))
    };
    let (nodes, errors): (Vec<_>, Vec<_>) =
        served.into_iter().filter_map(|node| Some((node, silence(node)?))).unzip();
    Some(format!("{} no longer served clients: {}", nodes.join(" and "), errors.first()?))
}

/// Counts the objects that no node would read, however often it was asked.
fn unread_keys(history: &History, finals: &[Call]) -> Option<String> {
    let mut attempts = BTreeMap::<_, Vec<&Call>>::new();
    for call in finals.iter().filter(|call| !is_write(history, call)) {
        let request = (history.op(call.invocation()).f(), object(history, call));
        attempts.entry(request).or_default().push(call);
    }
    let is_unread =
        |calls: &&Vec<&Call>| calls.len() > 1 && calls.iter().all(|c| c.outcome() != Outcome::Ok);
    let unread: Vec<_> = attempts.values().filter(is_unread).collect();
    let error = error(history, unread.last()?.last()?);
    Some(format!("{} of {} final reads kept failing: {error}", unread.len(), attempts.len()))
}

/// Reports a kind of write that succeeded only in the final phase, where nothing puts it to the test.
fn only_after_healing(history: &History, load: &[Call], finals: &[Call]) -> Option<Gap> {
    let late = &succeeded(history, finals) - &succeeded(history, load);
    let last = load.iter().rfind(|c| is_write(history, c) && late.contains(&kind(history, c)))?;
    let (f, error) = (kind(history, last).0, error(history, last));
    Some(Gap::new(format!("no {f} succeeded under load; the last error was: {error}")))
}

/// Reports a store that served no writes for the rest of the load, so that later faults tested nothing.
fn writes_stopped(
    Run { plan, history, .. }: Run<'_>,
    load: &[Call],
    episodes: &[Episode],
) -> Option<Gap> {
    let writes = || load.iter().filter(|call| is_write(history, call));
    let end = |call: &Call| end(history, call).time();
    let last_served = writes().filter(|call| is_served(history, call)).map(end).max()?;
    let first_refused = writes()
        .map(|call| history.op(call.invocation()).time())
        .find(|&time| time > last_served)?;
    let last_refused = writes().map(end).max()?;
    // Episodes are in order of injection, and may overlap.
    let (mut fault_free, mut since) = (0, first_refused);
    for episode in episodes {
        fault_free += episode.begin.time.min(last_refused).saturating_sub(since);
        since = since.max(episode.healed.map_or(u64::MAX, |healed| healed.time));
    }
    let fault_free = Duration::from_nanos(fault_free + last_refused.saturating_sub(since));
    (fault_free > grace_period(plan)).then(|| {
        let gap = Gap::new(format!(
            "the store served no write after {} s, although {} s of load without any fault followed",
            last_served / 1_000_000_000,
            fault_free.as_secs()
        ));
        gap.advice("if it only needs longer, raise --recovery-time")
    })
}

/// Returns the fault-free time after which a store must serve writes again: a third of the run, from
/// 5 to 60 s, but never more than the plan's recovery time.
fn grace_period(plan: &Plan) -> Duration {
    let third = (plan.limits.time / 3).clamp(Duration::from_secs(5), Duration::from_secs(60));
    third.min(plan.limits.recovery_time())
}

/// Reports a store that served every write before the first fault, but failed a tenth or more of them
/// long after the last, and never recovered from that. One of its shards may be read-only.
fn some_writes_stopped(run: Run<'_>, nodes: &Nodes<'_>) -> Option<Gap> {
    let Run { plan, history, record, .. } = run;
    let time = |call: &Call| end(history, call).time();
    // A node that never became ready is accounted for with the crashes.
    let is_up = |call: &Call| {
        end(history, call).node().is_none_or(|node| !record.not_recovered.contains_key(node))
    };
    let writes = Vec::from_iter(nodes.load.iter().filter(|c| is_write(history, c) && is_up(c)));

    let first_fault = nodes.faults.first()?.begin.time;
    let before = Vec::from_iter(writes.iter().copied().filter(|call| time(call) < first_fault));
    if before.len() < BASELINE_WRITES_MIN || !before.iter().all(|call| is_served(history, call)) {
        return None;
    }

    let healed = nodes.faults.iter().map(|fault| Some(fault.healed?.time));
    let last_heal = healed.collect::<Option<Vec<_>>>()?.into_iter().max()?;
    let grace_end = last_heal + grace_period(plan).as_nanos() as u64;
    let after = writes.iter().copied().filter(|call| time(call) > grace_end);
    let (served, failed): (Vec<_>, Vec<_>) = after.partition(|call| is_served(history, call));
    let last_served = writes.iter().rfind(|call| is_served(history, call))?;
    let last = lasting_failure(nodes, &served, &failed, last_served)?;
    let total = served.len() + failed.len();
    (10 * failed.len() >= total).then(|| {
        let gap = Gap::new(format!(
            "no write failed before the first fault, but {} of {total} still did long after the \
             last; the last error was: {}",
            failed.len(),
            error(history, last)
        ));
        gap.of(Guarantee::Recovery).advice("if it only needs longer, raise --recovery-time")
    })
}

/// Returns a write that shows a partial outage to have lasted: one that failed in the final phase or
/// at the end of the load. `served` and `failed` are the load's writes after the grace period.
fn lasting_failure<'a>(
    &Nodes { history, finals, .. }: &Nodes<'a>,
    served: &[&Call],
    failed: &[&'a Call],
    last_served: &Call,
) -> Option<&'a Call> {
    let node = |call: &Call| end(history, call).node();
    let failing_nodes: BTreeSet<_> = failed.iter().map(|call| node(call)).collect();
    let served_until = history.op(last_served.invocation()).time();
    let is_late = |call: &&Call| served_until < end(history, call).time() + STEADY_WRITES_NS;
    let at_end_of_load = failed.iter().copied().rfind(is_late);
    if failing_nodes.len() > 1 {
        let in_final_phase =
            finals.iter().rfind(|c| is_write(history, c) && !is_served(history, c));
        return in_final_phase.or(at_end_of_load);
    }
    // One node may have just begun to serve again, so a failure in the final phase says little. If
    // it refuses all writes, it is judged by `Nodes::read_only`.
    at_end_of_load.filter(|_| served.iter().any(|call| failing_nodes.contains(&node(call))))
}

/// Reports the nodes on which no operation succeeded.
fn unserved_nodes(Run { plan, history, .. }: Run<'_>) -> Vec<String> {
    let leadership = leadership(history);
    let (mut served, mut refused, mut last_error) =
        (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
    for op in
        history.ops().filter(|op| op.process().client_id().is_some() && op.kind() != OpType::Invoke)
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
    use crate::script::{NO_CRASHES, assert_gap, history, plan};
    use crate::{Assessment, Run, RunRecord};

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
    fn every_kind_of_operation_and_every_node_must_serve_again() {
        let refusals = "refuse:n2 ".repeat(9);
        for (script, expected) in [
            ("ok-write:n1 ok:n1 ok:n2", ""),
            ("refuse-write:n1 refuse:n2 ok-write:n2 ok:n1 ok:n2", ""),
            (
                "refuse-write:n1 ok:n1 ok:n2",
                "no write succeeded again; the last error was: read-only",
            ),
            ("ok:n1 ok:n2", "attempted no write"),
            ("", "no node was ready"),
            ("ok-write:n1 refuse:n1 refuse:n2", "no read succeeded again"),
            ("ok-write:n1 ok:n1 refuse:n2", "n2 no longer served clients: read-only"),
            ("ok-write:n1 ok:n1", "n2 no longer served clients: the final phase sent it no"),
            (&format!("ok-write:n1 ok:n1 ok:n2 {refusals}"), "n2 no longer served"),
        ] {
            assert_gap(&format!("ok:n1 ok:n2 ok-write:n1 final: {script}"), expected);
        }
    }

    #[test]
    fn a_deposed_primary_may_refuse_if_standbys_do() {
        assert_gap("lead:n1 ok:n1 refuse:n2 lead:n2 ok:n2 final: refuse:n1 ok:n2", "");
    }

    #[test]
    fn a_write_after_healing_does_not_stand_in_for_the_load() {
        let script = "ok:n1 ok:n2 refuse-write:n1 final: ok-write:n1 ok:n1 ok:n2";
        assert_gap(script, "no write succeeded under load");
    }

    #[test]
    fn writes_that_keep_failing_in_part_show_no_recovery() {
        let (healthy, halved) = (
            "ok-write:n1 ".repeat(10),
            "ok-write:n1 refuse-write:n1 ok-write:n2 refuse-write:n2 ".repeat(2),
        );
        let final_refusal = "refuse-write:n1";
        for (before, after, last, expected) in [
            (&healthy, &halved, final_refusal, "3 of 6 still did"),
            (&healthy, &halved, "", "3 of 6 still did"),
            (&healthy, &(halved.clone() + "ok-write:n1"), "", ""),
            (&healthy, &healthy, final_refusal, ""),
            (&(healthy.clone() + &halved), &halved, final_refusal, ""),
        ] {
            let load = format!("ok:n1 ok:n2 {before} kill:n1 heal:n1 {after}");
            assert_gap(&format!("{load} final: {last} ok-write:n1 ok:n1 ok:n2"), expected);
        }
    }

    #[test]
    fn writes_through_a_node_that_stays_down_say_nothing_about_the_others() {
        let before = "ok-write:n1 ".repeat(10);
        let after = "ok-write:n1 ok-write:n2 refuse-write:n2 ".repeat(3);
        let script =
            format!("ok:n1 ok:n2 {before} corrupt:n2 heal:n2 {after} final: ok-write:n1 ok:n1");
        let mut record = RunRecord::default();
        record.not_recovered.insert("n2".into(), "bad checksum".into());
        let (plan, history) = (&plan(), &history(&script));
        let run = Run { plan, record: &record, history, crashes: &NO_CRASHES, checks: &[] };
        assert!(super::gaps(&Assessment::new(run)).is_empty());
    }

    #[test]
    fn writes_must_resume_once_no_fault_is_active() {
        let refusals = "refuse-write:n1 ".repeat(4);
        for (script, expected) in [
            (format!("kill:n1 heal:n1 {refusals}"), "served no write after 5 s, although 7 s"),
            (format!("kill:n1 heal:n1 {refusals} ok-write:n1"), ""),
            (format!("kill:n1 {refusals} heal:n1 refuse-write:n1"), ""),
        ] {
            let script = format!("ok:n1 ok:n2 ok-write:n1 {script} final: ok-write:n1 ok:n1 ok:n2");
            assert_gap(&script, expected);
        }
    }
}
