//! Places failed cas operations for the zone algorithm (`PROOFS.md`, Z5).
//!
//! A failed cas changes nothing. It fits into a linearization of the other operations if the
//! register lacks the expected value at some moment of its interval. Here that is certain, because
//! 1 is gone by the time the cas returns:
//!
//! ```text
//! |- write 1 -|  |- write 2 -|
//!                   |- cas 1→3 fails -|
//! ```
//!
//! If `write 2` returned later than the cas, it would depend on the linearization, and the search
//! would have to decide.

use std::ops::Range;

use index_vec::IndexVec;

use super::clusters::Clusters;
use super::operation::{Action, Operation, RegisterHistory, ValueId};
use crate::linearizable::time::Time;

/// Whether every failed cas fits into every linearization of the other operations.
pub(super) fn all_failed_cas_fit(register: &RegisterHistory, clusters: &Clusters) -> bool {
    let failed = || {
        register.ops.iter().filter_map(|op| match op.action {
            Action::FailedCas(expected) => Some((op, expected)),
            _ => None,
        })
    };
    if failed().next().is_none() {
        return true;
    }
    let possible = possible_periods(register, clusters);
    // For each operation, the earliest return of a mutation among it and those invoked later.
    let mut next_change = vec![Time::NEVER; register.ops.len() + 1];
    for (index, op) in register.ops.iter().enumerate().rev() {
        let returned = op.action.written().map_or(Time::NEVER, |_| op.returned);
        next_change[index] = next_change[index + 1].min(returned);
    }
    // The periods in which some value is certainly current. They are disjoint.
    let period = |value: ValueId| clusters[value].first_return..clusters[value].last_invocation;
    let mut certain: Vec<ValueId> = clusters.values().filter(|&v| !period(v).is_empty()).collect();
    certain.sort_unstable_by_key(|&value| period(value).start);

    let is_overwritten = |cas: &Operation, expected: ValueId| {
        let seen = clusters[expected].first_return;
        next_change[register.ops.raw.partition_point(|op| op.invoked <= seen)] < cas.returned
    };
    let meets_another_value = |cas: &Operation, expected: ValueId| {
        let over = certain.partition_point(|&value| period(value).end <= cas.invoked);
        let mut during = certain[over..].iter().take_while(|&&v| period(v).start < cas.returned);
        during.any(|&value| value != expected)
    };
    failed().all(|(cas, expected)| {
        clusters[expected].is_empty()
            || cas.invoked < possible[expected].start
            || possible[expected].end < cas.returned
            || is_overwritten(cas, expected)
            || meets_another_value(cas, expected)
    })
}

/// For each value, the bounds that its own chain puts on the period in which it is current.
fn possible_periods(
    register: &RegisterHistory,
    clusters: &Clusters,
) -> IndexVec<ValueId, Range<Time>> {
    let mut periods = register.per_value(Time::START..Time::NEVER);
    let mut chain = Vec::new();
    for head in clusters.heads() {
        chain.extend(clusters.chain(head));
        let mut start = Time::START;
        for &value in &chain {
            let written = clusters[value].writer.map(|writer| register.ops[writer].invoked);
            periods[value].start = start.max(written.unwrap_or(Time::START));
            start = start.max(clusters[value].last_invocation);
        }
        let mut end = Time::NEVER;
        for value in chain.drain(..).rev() {
            periods[value].end = end;
            end = end.min(clusters[value].first_return);
        }
    }
    periods
}
