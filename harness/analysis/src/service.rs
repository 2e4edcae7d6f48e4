//! Outages, availability and latency as the clients experienced them while the load was running.
//!
//! Only writes that survived count as service. A deposed leader that acknowledges writes which are
//! then lost is no better for its clients than one that refuses them.

use std::collections::BTreeSet;

use deposed_core::plan::Plan;
use deposed_core::{Answer, Function};
use deposed_history::fencing::final_phase;
use deposed_history::{Call, History, ListRef, Outcome, Position, ValueRef, injections, stalls};

use crate::Check;
use crate::interval::{Interval, SECOND};
use crate::statistics::percentile;

/// The shortest wait for a write that is an outage.
const OUTAGE_MIN: u64 = SECOND / 4;
/// An outage is also at least this many times the median latency of a write, so that a slow store
/// does not count as down.
const OUTAGE_LATENCIES: u64 = 10;
/// The shortest time without a pending write in which clients count as not trying.
pub(crate) const IDLE_MIN: u64 = SECOND;
/// That time is also at least this many times the median interval between writes, so that a low
/// rate does not count as idle.
const IDLE_INTERVALS: u64 = 20;

/// Measurements of the load phase, which excludes the final phase.
#[derive(Debug)]
pub(crate) struct Service {
    /// The end of the load phase.
    pub(crate) end: u64,
    /// The waits for a surviving write, in order. Each lasts from the first attempt after one such
    /// write to the acknowledgement of the next. Stalls and idle periods are cut out.
    pub(crate) write_gaps: Vec<Interval>,
    /// The waits that are long enough to be outages.
    pub(crate) outages: Vec<Interval>,
    /// The latencies of successful operations in nanoseconds, ascending.
    pub(crate) latencies: Vec<u64>,
    /// The median latency of the writes that were served before the first fault, in nanoseconds.
    pub(crate) healthy_write_latency: Option<u64>,
    /// The time in the load phase for which deposed itself could not test, in nanoseconds.
    pub(crate) stalled: u64,
    /// The fraction of the time in which clients tried to write that lies outside outages,
    /// or `None` if no write was attempted.
    pub(crate) availability: Option<f64>,
    /// Whether any operation succeeded in the final phase.
    pub(crate) has_final_reads: bool,
}

impl Service {
    pub(crate) fn new(plan: &Plan, history: &History, checks: &[Check]) -> Self {
        let lost = lost_writes(checks);
        let ops = history.calls();
        let start = final_phase(history).unwrap_or(Position::NEVER);
        let (load, finals) = ops.split_at(ops.partition_point(|op| op.invocation() < start));
        let last = load.iter().map(|op| Interval::of_operation(history, op).to).max();
        let planned = plan.limits.time.as_nanos() as u64;
        // The load outlasts the planned time for a fault's first turn, and while the store recovers.
        let last_start = load.last().map_or(0, |op| Interval::of_operation(history, op).from);
        let load_end = planned.max(last_start);
        let end = last.unwrap_or(0).min(load_end);

        let stalls = stalls(history).into_iter().map(|s| Interval { from: s.from, to: s.to });
        let stalls: Vec<_> = stalls.collect();
        let is_stalled =
            |time: Interval| stalls.iter().any(|s| s.from < time.to && time.from < s.to);

        let mut attempts = Vec::new();
        let mut served = Vec::new();
        let mut latencies = Vec::new();
        for op in load {
            let time = Interval::of_operation(history, op);
            if let Some(is_served) = serves_write(history, op) {
                attempts.push(Interval { to: op.completion().map_or(end, |_| time.to), ..time });
                served.extend((is_served && !lost.contains(&op.invocation())).then_some(time));
            }
            latencies.extend(
                (op.outcome() == Outcome::Ok && !is_stalled(time)).then_some(time.length()),
            );
        }
        latencies.sort_unstable();
        let mut write_latencies = Vec::from_iter(served.iter().map(|time| time.length()));
        write_latencies.sort_unstable();
        let typical = percentile(&write_latencies, 50).unwrap_or(0);
        let shortest = typical.saturating_mul(OUTAGE_LATENCIES).max(OUTAGE_MIN);

        let first_fault = injections(history).first().map_or(u64::MAX, |fault| fault.begin.time);
        let healthy = served.iter().filter(|time| time.to < first_fault && !is_stalled(**time));
        let mut healthy_latencies = Vec::from_iter(healthy.map(|time| time.length()));
        healthy_latencies.sort_unstable();

        let untested = Interval::union(idle_periods(&attempts).into_iter().chain(stalls.clone()));
        let attempts = Interval::union(attempts);
        let write_gaps: Vec<_> =
            waits(&served, &attempts, end).flat_map(|wait| wait.without(&untested)).collect();
        let outages: Vec<_> =
            write_gaps.iter().copied().filter(|gap| gap.length() >= shortest).collect();
        let down: u64 = outages.iter().map(|outage| outage.length()).sum();
        let total_until = |periods: &[Interval], end: u64| {
            periods.iter().map(|time| time.to.min(end).saturating_sub(time.from)).sum()
        };
        let tested = end.saturating_sub(total_until(&untested, end));
        Self {
            end,
            write_gaps,
            outages,
            stalled: total_until(&stalls, load_end),
            latencies,
            healthy_write_latency: percentile(&healthy_latencies, 50),
            availability: (!attempts.is_empty() && tested > 0)
                .then(|| 1.0 - down as f64 / tested as f64),
            has_final_reads: finals.iter().any(|op| op.outcome() == Outcome::Ok),
        }
    }
}

/// Returns the invocations of the acknowledged writes that a checker found to be lost.
pub(crate) fn lost_writes(checks: &[Check]) -> BTreeSet<Position> {
    checks.iter().flat_map(|check| &check.analysis.figures.lost_writes).copied().collect()
}

/// Returns whether an operation shows that the store takes writes, or `None` if it shows neither.
pub(crate) fn serves_write(history: &History, op: &Call) -> Option<bool> {
    match (Answer::of(history, op), Function::of(history, op).filter(|_| is_write(history, op))?) {
        // Waiting for a lock that another client holds is not an outage.
        (Answer::Progress, _) | (Answer::Declined, Function::Acquire) => Some(true),
        // A write that is fenced off went through a deposed leader or holder.
        (Answer::Unserved, _) | (Answer::Declined, Function::FencedWrite) => Some(false),
        (Answer::Declined, _) => None,
    }
}

/// Returns the periods between writes in which clients did not try to write, because the load was
/// stopped or only read. `attempts` are the times of all writes, in order of invocation.
pub(crate) fn idle_periods(attempts: &[Interval]) -> Vec<Interval> {
    let intervals = attempts.windows(2).map(|two| two[1].from.saturating_sub(two[0].from));
    let mut intervals = Vec::from_iter(intervals);
    intervals.sort_unstable();
    let typical = percentile(&intervals, 50).unwrap_or(0);
    let shortest = typical.saturating_mul(IDLE_INTERVALS).max(IDLE_MIN);
    let busy = Interval::union(attempts.iter().copied());
    let pauses = busy.windows(2).map(|two| Interval { from: two[0].to, to: two[1].from });
    pauses.filter(|pause| pause.length() > shortest).collect()
}

/// Returns the part of each interval between two served writes from its first attempt to its last.
/// `attempts` are the disjoint periods in which some write was pending, in order.
pub(crate) fn waits(
    served: &[Interval],
    attempts: &[Interval],
    end: u64,
) -> impl Iterator<Item = Interval> {
    let mut times: Vec<u64> = served.iter().map(|time| time.to.min(end)).chain([0, end]).collect();
    times.sort_unstable();
    times.dedup();
    (1..times.len()).filter_map(move |at| {
        let from = times[at - 1];
        let to = times[at];
        let first = attempts.partition_point(|attempt| attempt.to <= from);
        let within = attempts.get(first..attempts.partition_point(|attempt| attempt.from < to))?;
        Some(Interval { from: within.first()?.from.max(from), to: within.last()?.to.min(to) })
    })
}

/// Returns whether the store processed an operation. A correct rejection is service too.
pub fn is_served(history: &History, op: &Call) -> bool {
    Answer::of(history, op) != Answer::Unserved
}

/// Returns whether an operation did what it is for: see [`Answer::Progress`].
pub fn is_progress(history: &History, op: &Call) -> bool {
    Answer::of(history, op) == Answer::Progress
}

/// Returns whether an operation changes the store if it makes progress.
pub fn is_write(history: &History, op: &Call) -> bool {
    Function::of(history, op)
        .is_some_and(|f| f.writes(&history.op(op.invocation()).value().to_value()))
}

/// Returns whether a leader may acknowledge a write without its peers. It may renew a lease by itself, as etcd's does.
/// And a deletion may have found no key, which leaves nothing to replicate.
pub(crate) fn may_be_local(history: &History, op: &Call) -> bool {
    matches!(Function::of(history, op), Some(Function::Renew | Function::Delete))
}

/// Returns the steps with one name in the value of an operation on a stream.
pub(crate) fn steps<'h>(value: ValueRef<'h>, name: &'h str) -> impl Iterator<Item = ListRef<'h>> {
    let all = value.as_list().into_iter().flat_map(ListRef::iter).filter_map(ValueRef::as_list);
    all.filter(move |step| step.get(0).and_then(ValueRef::as_str) == Some(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::{history, plan};

    #[test]
    fn a_time_without_writes_is_no_outage() {
        let down = |meanwhile: &str| {
            let before = "ok-write:n1 ".repeat(5);
            let meanwhile = meanwhile.repeat(30);
            let script =
                format!("{before} refuse-write:n1 {meanwhile} refuse-write:n1 ok-write:n1");
            Service::new(&plan(), &history(&script), &[])
                .outages
                .iter()
                .map(|outage| outage.length() / SECOND)
                .sum::<u64>()
        };
        assert_eq!([down("refuse-write:n1 "), down("ok:n1 ")], [63, 0]);
    }
}
