//! Gaps of a run whose load never got through to a node, or never with some kind of write.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::Guarantee;
use deposed_core::scenario::Duty;
use deposed_core::{Answer, UNPARSED};
use deposed_history::fencing::final_phase;
use deposed_history::{Call, Injection, OpType, Outcome, PRECONDITION, leadership};

use super::{Gap, lacked_processor, too_little};
use crate::route::entrance;
use crate::{Assessment, Ending, GapCause, Interval, Run, Symptom, is_write};

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let run = assessment.run;
    // After an early end, these would only restate it.
    if run.record.ending != Ending::Normal {
        return Vec::new();
    }
    unserved_writes(assessment).into_iter().chain(unserved_nodes(run)).collect()
}

/// Reports the replies that a client could not parse, although no fault had cut them off.
pub(super) fn unparsed_replies(
    assessment @ Assessment { run, excuses, waivers, .. }: &Assessment<'_>,
) -> Vec<Gap> {
    let unparsed = |call: &Call| {
        let error = run.history.op(call.last_event()).error().as_str()?.strip_prefix(UNPARSED)?;
        let during = Interval::of_operation(run.history, call);
        let node = run.history.op(call.invocation()).addressee();
        let is_judged = during.to < waivers.judged_until(Guarantee::Integrity)
            && !run.record.follows_signal(during.to);
        let is_restarted = |fault: &Injection| {
            fault.is_by_orchestrator() && Interval::of_fault(fault).overlaps(during)
        };
        let is_cut_short = excuses.cause(Symptom::Kill, node, during).is_some()
            || assessment.faults.iter().any(is_restarted);
        (is_judged && !is_cut_short).then_some((during.from, error))
    };
    let errors = Vec::from_iter(run.history.calls().iter().filter_map(unparsed));
    let Some((_, first)) = errors.first() else { return Vec::new() };
    let reason = format!("the client could not parse {} of the store's replies", errors.len());
    let advice = "if the store returned garbage, have the client report it as `garbled: VALUE`";
    let at_ms = time_in_one_experiment(assessment, errors.iter().map(|&(time_ns, _)| time_ns));
    let gap = Gap { at_ms, ..Gap::new(reason).quoting(first).advice(advice) };
    vec![gap.of(Guarantee::Integrity).caused_by(GapCause::Suspicious)]
}

/// Returns the first of some times in milliseconds, if they all lie in one experiment. Only that is then in doubt.
fn time_in_one_experiment(
    assessment: &Assessment<'_>,
    times_ns: impl Iterator<Item = u64> + Clone,
) -> Option<u64> {
    let (first, last) = times_ns.clone().min().zip(times_ns.max())?;
    let mut starts = assessment.experiments.iter().map(|experiment| experiment.began_ns);
    starts.all(|start| start <= first || last < start).then_some(first / 1_000_000)
}

/// Reports a kind of write that the store never served. That takes nothing away from what the other operations
/// have shown, since a challenge rests only on those that succeeded.
fn unserved_writes(assessment @ Assessment { run, faults, .. }: &Assessment<'_>) -> Option<Gap> {
    let history = run.history;
    let failover_ns = run.plan.system.failover_time.unwrap_or_default().as_nanos() as u64;
    let start = final_phase(history)?;
    let kind = |call: &Call| {
        let op = history.op(call.invocation());
        (op.workload(), op.f())
    };
    let writes =
        history.calls().iter().filter(|call| call.invocation() < start && is_write(history, call));
    let (mut failed, served): (Vec<_>, Vec<_>) =
        writes.partition(|call| Answer::of(history, call) == Answer::Unserved);
    let served = BTreeSet::from_iter(served.into_iter().map(kind));
    failed.retain(|call| !served.contains(&kind(call)));
    let is_calm = |call: &&&Call| {
        let failed_at = history.op(call.last_event()).time();
        faults.iter().all(|fault| Interval::of_fault(fault).distance(failed_at) > failover_ns)
    };
    let unexplained = failed.iter().rfind(is_calm);
    let last = unexplained.or(failed.last())?;
    let error = history.op(last.last_event()).error().as_str().unwrap_or("no reply");
    let reason = format!("no {} succeeded under load", kind(last).1);
    // A busy machine makes a store late. That it refuses a write, or gives an error at once, is odd all the same.
    let late_ns = (run.plan.limits.op_timeout / 2).as_nanos() as u64;
    let was_starved = |call: &&Call| {
        let during = Interval::of_operation(history, call);
        let is_late = call.outcome() != Outcome::Fail && during.to - during.from >= late_ns;
        is_late && lacked_processor(run.record, during)
    };
    let gap = if unexplained.is_none() {
        too_little(reason)
    } else if failed.iter().filter(is_calm).all(was_starved) {
        Gap::new(reason).caused_by(GapCause::Starved).advice("the machine was too busy to tell")
    } else {
        Gap::new(reason)
    };
    let at_ms = time_in_one_experiment(
        assessment,
        failed.iter().map(|call| history.op(call.invocation()).time()),
    );
    let (workload, function) = kind(last);
    let duty = Duty::Perform { function: function.into(), workload: workload.map(Into::into) };
    Some(Gap { at_ms, ..gap }.quoting(error).failing(duty).of(Guarantee::Recovery))
}

/// Reports the nodes on which no operation succeeded.
fn unserved_nodes(Run { plan, history, .. }: Run<'_>) -> Vec<Gap> {
    let leadership = leadership(history);
    let mut served = BTreeSet::new();
    let mut refused = BTreeSet::new();
    let mut last_error = BTreeMap::new();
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
    let only_primaries_serve =
        history.header().service.is_none() && !served.is_empty() && served.is_subset(&led);
    let nodes = plan.cluster.client_nodes.iter().map(String::as_str);
    nodes
        .filter(|node| !(served.contains(node) || only_primaries_serve && refused.contains(node)))
        .map(|node| match last_error.get(node) {
            Some(error) => Gap::new(format!("{} never served a client", entrance(history, node)))
                .quoting(error)
                .of(Guarantee::Recovery),
            None => too_little(format!("{} never received an operation", entrance(history, node)))
                .advice("raise --concurrency or --time"),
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
    fn a_reply_that_cannot_be_parsed_is_a_gap_unless_a_fault_cut_it_off() {
        assert_gap("ok:n1 ok:n2 unparsed:n1", "could not parse 1");
        assert_gap("ok:n1 ok:n2 kill:n1 unparsed:n1 heal:n1", "");
        assert_gap("ok:n1 ok:n2 kill:n2 unparsed:n1 heal:n2", "could not parse 1");
    }

    #[test]
    fn a_write_after_healing_does_not_stand_in_for_the_load() {
        let script = "ok:n1 ok:n2 refuse-write:n1 final: ok-write:n1 ok:n1 ok:n2";
        assert_gap(script, "no write succeeded under load");
    }
}
