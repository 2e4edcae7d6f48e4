//! The operations and faults that put each guarantee to the test.

use std::collections::BTreeMap;

use deposed_checkers::Guarantee;
use deposed_core::{Function, SUSPENSION_OPTION, damages_data};
use deposed_history::fencing::{LogEvent, final_phase};
use deposed_history::{Call, Effect, History, Outcome, Position, state_samples};

use crate::checks::{compared_digests, compared_reads};
use crate::counts::FaultPeriods;
use crate::stale_writes::stale_writes;
use crate::{Assessment, Gap, Interval, RecoveryState, Standing, is_progress, is_served, is_write};

/// Decides whether a guarantee that no anomaly breaks was held, or was not put to the test.
pub(crate) fn weigh(assessment: &Assessment<'_>, guarantee: Guarantee) -> Standing {
    if let Some(gap) = outside_the_plan(assessment, guarantee) {
        return Standing::not_tested(gap, false);
    }
    if guarantee == Guarantee::Convergence {
        return weigh_convergence(assessment);
    }
    if guarantee == Guarantee::Progress {
        return weigh_progress(assessment);
    }
    let history = assessment.run.history;
    let (calls, missing) = testing(assessment, guarantee);
    let Some(end) = calls.iter().map(|call| Interval::of_operation(history, call).to).max() else {
        return Standing::not_tested(missing, is_required(assessment, guarantee));
    };
    // These are judged after the last fault, whenever their operations ran.
    let is_cumulative =
        matches!(guarantee, Guarantee::Durability | Guarantee::WritesOnce | Guarantee::NoCrash);
    let mut faults = proven_faults(assessment, if is_cumulative { u64::MAX } else { end });
    if guarantee == Guarantee::Damage {
        let damage = || assessment.faults.iter().filter(|fault| damages_data(fault));
        faults.retain(|name, _| damage().any(|fault| fault.fault == *name));
    }
    let periods = FaultPeriods::new(&assessment.faults);
    let under_fault =
        calls.iter().filter(|call| periods.contain(history.op(call.invocation()).time()));
    Standing::Held {
        operations: calls.len() as u64,
        under_fault: under_fault.count() as u64,
        faults,
    }
}

/// Counts, by fault, the proven injections that began no later than `end`, in nanoseconds.
fn proven_faults(assessment: &Assessment<'_>, end: u64) -> BTreeMap<String, u64> {
    let mut faults = BTreeMap::new();
    for fault in &assessment.faults {
        if fault.effect() == Effect::Proven && fault.begin.time <= end {
            *faults.entry(fault.fault.clone()).or_default() += 1;
        }
    }
    faults
}

/// Returns whether the plan was meant to produce operations that test a guarantee.
fn is_required(assessment: &Assessment<'_>, guarantee: Guarantee) -> bool {
    let workload = &assessment.run.plan.workload;
    let is_promised = workload.guarantees.contains(&guarantee);
    match guarantee {
        Guarantee::Recovery => true,
        // A primary that a lease or a power switch stops in time never sends a stale token.
        Guarantee::Fencing if workload.tests_failover => {
            is_promised && !has_resource_log(assessment.run.history)
        }
        Guarantee::Fencing => is_promised && workload.options.get(SUSPENSION_OPTION) != Some(&0),
        _ => is_promised,
    }
}

/// Convergence holds if the data of every replica was compared with another's: by digests at one
/// position, or by final reads that name who served them. An equal position is no evidence, and
/// neither is a read through a node, which may have passed it on.
///
/// Many stores offer neither, and no setting of a run changes that, so the run stays `valid`.
fn weigh_convergence(assessment: &Assessment<'_>) -> Standing {
    let history = assessment.run.history;
    let samples = state_samples(history).unwrap_or_default();
    // One entry for each answer that was compared.
    let mut compared = compared_reads(history);
    compared.extend(compared_digests(&samples));
    let mut uncompared: Vec<&str> = if samples.is_empty() {
        assessment.run.plan.cluster.client_nodes.iter().map(String::as_str).collect()
    } else {
        samples.iter().map(|sample| &*sample.state.node).collect()
    };
    uncompared.sort_unstable();
    uncompared.dedup();
    uncompared.retain(|node| !compared.contains(node));
    if uncompared.is_empty() && !compared.is_empty() {
        let faults = proven_faults(assessment, u64::MAX);
        return Standing::Held { operations: compared.len() as u64, under_fault: 0, faults };
    }
    let nodes = uncompared.join(", ");
    let gap = if samples.iter().any(|sample| sample.state.digest.is_some()) {
        Gap::new(format!("{nodes} gave no digest at the same position as another node"))
    } else if compared.is_empty() {
        Gap::new("no digest and no read showed the data of more than one replica")
            .advice("add a `digest` to [state], or read from each replica and name it in `node`")
    } else {
        Gap::new(format!("{nodes} did not serve a final read of every key"))
    };
    Standing::not_tested(gap, false)
}

/// Progress holds if there was no lapse at all, and the store served writes after a fault. On three
/// nodes or more, it must have served some while a minority was out. No plan requires that.
fn weigh_progress(assessment: &Assessment<'_>) -> Standing {
    if let Some((_, lapse)) = assessment.recovery.lapses().next() {
        return Standing::not_tested(Gap::new(lapse.describe()), false);
    }
    let served = assessment.recovery.results.iter().find_map(|result| match &result.state {
        RecoveryState::Progressed(served) if served.writes > 0 => Some(served),
        _ => None,
    });
    let has_minority = assessment.run.plan.cluster.nodes.len() > 2;
    let gap = match served {
        Some(served) if served.without_minority > 0 || !has_minority => {
            let (operations, under_fault) = (served.writes, served.without_minority);
            return Standing::Held { operations, under_fault, faults: served.faults.clone() };
        }
        Some(_) => Gap::new("no write was served while only a minority was stopped or cut off"),
        None => Gap::new("no write was served after a fault by a majority known to be healthy"),
    };
    Standing::not_tested(gap, false)
}

/// Explains why a guarantee needs something that the run did not have, and did not have to have.
/// A plan that requires a failover or a fault and gets none has a gap instead.
fn outside_the_plan(assessment: &Assessment<'_>, guarantee: Guarantee) -> Option<Gap> {
    let timeline = &assessment.timeline;
    let has_successor =
        !timeline.failovers.is_empty() || !timeline.polled && timeline.terms.len() > 1;
    let needs_successor = guarantee == Guarantee::OneLeader
        || guarantee == Guarantee::Fencing && assessment.run.plan.workload.tests_failover;
    let is_tested = timeline.failovers.iter().any(|failover| failover.tested_old_leader());
    if needs_successor && !timeline.failovers.is_empty() && !is_tested {
        Some(
            Gap::new("no client wrote through a new leader while a fault held the old one").advice(
                "use --faults partition:primaries or pause:primaries, without --fault-duration",
            ),
        )
    } else if needs_successor && !has_successor {
        Some(
            Gap::new("no failover was seen")
                .advice("use --faults partition:primaries or pause:primaries"),
        )
    } else if matches!(guarantee, Guarantee::Recovery | Guarantee::Progress)
        && assessment.faults.is_empty()
        && assessment.recovery.lapses().next().is_none()
    {
        Some(Gap::new("no fault was injected"))
    } else {
        None
    }
}

/// Returns the operations that test a guarantee, and what is missing if there are none.
fn testing<'h>(assessment: &Assessment<'h>, guarantee: Guarantee) -> (Vec<&'h Call>, Gap) {
    let history = assessment.run.history;
    let is = |call: &Call, functions: &[Function]| {
        Function::of(history, call).is_some_and(|f| functions.contains(&f))
    };
    // In a mix, a guarantee is tested only by the workloads that exist to test it.
    let workloads = &assessment.run.plan.workload;
    let is_general = !workloads.guarantees.contains(&guarantee);
    let counts = move |call: &&Call| {
        let workload = history.op(call.invocation()).workload();
        is_general || workloads.guarantees_of(workload).contains(&guarantee)
    };
    let ok = || history.calls().iter().filter(counts).filter(|call| call.outcome() == Outcome::Ok);
    let of = |functions: &'static [Function]| ok().filter(move |call| is(call, functions));
    let writes = || ok().filter(|call| is_write(history, call) && is_progress(history, call));
    let updates = || writes().filter(|call| !is(call, &[Function::Dequeue]));
    let last_read = || {
        of(&[Function::Read, Function::Txn, Function::Dequeue])
            .next_back()
            .map(|call| call.invocation())
    };
    let longer = |missing| Gap::new(missing).advice("raise --time or --rate");
    match guarantee {
        Guarantee::Durability | Guarantee::WritesOnce => {
            let end = if has_resource_log(history) { Some(Position::NEVER) } else { last_read() };
            let mut read_back: Vec<_> = updates().filter(|call| call.completion() < end).collect();
            // Some workloads read back only their recent keys, and their checker counts those writes.
            let tracked = assessment.metrics.acknowledged_writes.unwrap_or(0) as usize;
            if guarantee == Guarantee::Durability && (1..read_back.len()).contains(&tracked) {
                read_back.drain(..read_back.len() - tracked);
            }
            let missing =
                Gap::new("no read and no log of the resource shows which writes took effect");
            (read_back, missing.advice("collect the resource's log, or use a workload that reads"))
        }
        Guarantee::LinearizableReads | Guarantee::CounterBounds => {
            let first =
                writes().filter_map(|call| call.completion()).min().unwrap_or(Position::NEVER);
            let reads = of(&[Function::Read]).filter(|call| call.invocation() > first);
            (reads.collect(), longer("no read followed an acknowledged write"))
        }
        Guarantee::MutualExclusion => {
            let requests = history.calls().iter().filter(|call| is(call, &[Function::Acquire]));
            let mut answered: Vec<_> = requests.filter(|call| is_served(history, call)).collect();
            if answered.len() < 2 {
                answered.clear();
            }
            (answered, longer("fewer than two requests for a lock were answered"))
        }
        Guarantee::Fencing => {
            let advice = if !assessment.run.plan.workload.tests_failover {
                "raise --time to many leases; a lock must be freed when its holder is suspended, \
                 and a client must report a refusal as `stale-token`"
            } else if has_resource_log(history) {
                "use --faults pause:primaries; a leader that stops in time sends no such write"
            } else {
                "collect the resource's log"
            };
            let missing =
                Gap::new("no write with a superseded token was seen to reach the resource");
            (stale_writes(history), missing.advice(advice))
        }
        Guarantee::OneLeader => (writes().collect(), longer("no write was acknowledged")),
        Guarantee::Fifo => {
            let is_delivery = |call: &&Call| {
                call.completion().is_some_and(|complete| !history.op(complete).value().is_nil())
            };
            (
                of(&[Function::Dequeue]).filter(is_delivery).collect(),
                longer("nothing was delivered"),
            )
        }
        Guarantee::LeaseExpiry => {
            (of(&[Function::PutLeased]).collect(), longer("no lease was granted"))
        }
        Guarantee::ChangeEvents => {
            (of(&[Function::Watch]).collect(), longer("no watch was answered"))
        }
        Guarantee::Recovery | Guarantee::Convergence => {
            let start = final_phase(history).unwrap_or(Position::NEVER);
            let finals = ok().filter(|call| call.invocation() > start);
            (finals.collect(), Gap::new("no operation succeeded in the final phase"))
        }
        Guarantee::Damage => {
            let damage = assessment.faults.iter().filter(|fault| damages_data(fault));
            let mut proven = damage.filter(|fault| fault.effect() == Effect::Proven);
            let start = proven.next().map_or(Position::NEVER, |fault| fault.begin.position);
            let later = ok().filter(|call| call.invocation() > start);
            (later.collect(), Gap::new("no operation succeeded after proven damage"))
        }
        Guarantee::Linearizability
        | Guarantee::Isolation
        | Guarantee::Integrity
        | Guarantee::Progress
        | Guarantee::NoCrash
        | Guarantee::Other => (ok().collect(), longer("no operation succeeded")),
    }
}

fn has_resource_log(history: &History) -> bool {
    history.ops().any(|op| matches!(LogEvent::parse(op), Some(LogEvent::Write { .. })))
}
