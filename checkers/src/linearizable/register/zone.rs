//! The zone algorithm, which decides registers with unique values in O(n log n).
//!
//! A value that is written once is current for a single period, which holds its write and all its
//! reads. These operations are the value's *cluster*. A cas ends one value's period and begins the
//! next, so it links two clusters into a *chain*. A linearization can only put whole chains one
//! after another, and the question is whether real time allows some order of them.
//!
//! ```text
//! chain of 1:  |- write 1 -|                    |- read 1 -|
//! its zone:                [--------------------]
//! chain of 2:                  |- write 2 -|
//! ```
//!
//! The *zone* of a chain lies between its earliest return and its latest invocation. If the return
//! comes first, as for 1, the zone is *forward*: the chain must be current throughout. Otherwise it
//! is *backward*: the chain need only be current at one moment in it. Here the backward zone of 2
//! lies inside the forward zone of 1, so there is no linearization. The only other conflict between
//! chains is that two forward zones overlap.
//!
//! This follows Gibbons and Korach, "Testing shared memories" (SIAM J. Comput., 1997), extended to
//! cas, failed cas and indeterminate operations. `PROOFS.md` proves lemmas Z1 to Z6.

use super::clusters::{Cluster, Clusters};
use super::failed_cas::all_failed_cas_fit;
use super::operation::{Action, OpId, Operation, RegisterHistory, ValueId};
use crate::linearizable::time::Time;

/// The result of the zone algorithm.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ZoneOutcome {
    Linearizable,
    Violation(Violation),
    /// A relevant value may have been written twice, or a failed cas could not be placed.
    Undecided,
}

/// A reason that no linearization exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Violation {
    /// `observer` saw a value that was never written.
    Unwritten { observer: OpId },
    /// `observer` returned before any write of its value was invoked. This also applies when values
    /// repeat.
    NotYetWritten { observer: OpId },
    /// `observer` returned before `writer`, the only writer of its value, was invoked.
    Future { observer: OpId, writer: OpId },
    /// Two cas operations replaced the same value.
    Fork { first: OpId, second: OpId },
    /// A cycle of cas operations passes through `value`.
    Cycle { value: ValueId },
    /// `later` belongs to a value that came after that of `earlier` in a chain, but returned before
    /// `earlier` was invoked.
    Backwards { earlier: OpId, later: OpId },
    /// The chains that start with these values must each precede the other.
    Overlap { one: ValueId, other: ValueId },
}

/// The zone of a chain (Z3).
#[derive(Debug, Clone, Copy)]
struct Zone {
    /// The first value of the chain.
    head: ValueId,
    first_return: Time,
    last_invocation: Time,
}

/// Runs the zone algorithm on one register.
pub(super) fn check_zones(register: &RegisterHistory) -> ZoneOutcome {
    let Some(clusters) = Clusters::new(register) else {
        return not_yet_written(register).map_or(ZoneOutcome::Undecided, ZoneOutcome::Violation);
    };
    let zones = check_observers(register, &clusters).and_then(|()| zones(register, &clusters));
    match zones.and_then(check_overlaps) {
        Err(violation) => ZoneOutcome::Violation(violation),
        Ok(()) if all_failed_cas_fit(register, &clusters) => ZoneOutcome::Linearizable,
        Ok(()) => ZoneOutcome::Undecided,
    }
}

/// Finds an operation that returned before any write of its value was invoked (Z6).
fn not_yet_written(register: &RegisterHistory) -> Option<Violation> {
    let mut first_write = register.per_value(Time::NEVER);
    first_write[ValueId::INITIAL] = Time::START;
    for op in register.ops.iter() {
        if let Some(value) = op.action.written() {
            first_write[value] = first_write[value].min(op.invoked);
        }
    }
    let is_early =
        |op: &Operation| op.action.observed().is_some_and(|value| first_write[value] > op.returned);
    let (observer, _) = register.ops.iter_enumerated().find(|(_, op)| is_early(op))?;
    Some(Violation::NotYetWritten { observer })
}

/// Checks that each observed value was written in time, and replaced by at most one cas (Z2).
fn check_observers(register: &RegisterHistory, clusters: &Clusters) -> Result<(), Violation> {
    for (observer, op) in
        register.ops.iter_enumerated().filter(|&(id, op)| clusters.took_effect(id, op))
    {
        let Some(value) = op.action.observed() else { continue };
        match clusters[value].writer {
            None if value != ValueId::INITIAL => return Err(Violation::Unwritten { observer }),
            Some(writer) if register.ops[writer].invoked > op.returned => {
                return Err(Violation::Future { observer, writer });
            }
            _ => {}
        }
        if let Action::Cas { .. } = op.action
            && let Some(first) = clusters[value].successor.and_then(|next| clusters[next].writer)
            && first != observer
        {
            return Err(Violation::Fork { first, second: observer });
        }
    }
    Ok(())
}

/// Computes the zone of each chain, and checks the order inside it (Z2).
fn zones(register: &RegisterHistory, clusters: &Clusters) -> Result<Vec<Zone>, Violation> {
    let mut zones = Vec::new();
    let mut is_in_a_chain = register.per_value(false);
    for head in clusters.heads() {
        let mut zone = Zone { head, first_return: Time::NEVER, last_invocation: Time::START };
        for value in clusters.chain(head) {
            let Cluster { first_return, last_invocation, .. } = clusters[value];
            let ops = || register.ops.iter_enumerated();
            if first_return < zone.last_invocation
                && let Some((earlier, _)) = ops().find(|(_, op)| op.invoked == zone.last_invocation)
                && let Some((later, _)) = ops().find(|(_, op)| op.returned == first_return)
            {
                return Err(Violation::Backwards { earlier, later });
            }
            zone.first_return = zone.first_return.min(first_return);
            zone.last_invocation = zone.last_invocation.max(last_invocation);
            is_in_a_chain[value] = true;
        }
        zones.push(zone);
    }
    // A cycle has no head.
    match clusters.values().find(|&value| !is_in_a_chain[value]) {
        Some(value) => Err(Violation::Cycle { value }),
        None => Ok(zones),
    }
}

/// Checks that forward zones are disjoint, and that none contains a backward zone (Z4).
fn check_overlaps(mut zones: Vec<Zone>) -> Result<(), Violation> {
    let is_forward = |zone: &mut Zone| zone.first_return < zone.last_invocation;
    let mut forward: Vec<Zone> = zones.extract_if(.., is_forward).collect();
    forward.sort_unstable_by_key(|zone| zone.first_return);
    for pair in forward.windows(2) {
        if pair[1].first_return < pair[0].last_invocation {
            return Err(Violation::Overlap { one: pair[0].head, other: pair[1].head });
        }
    }
    for backward in zones {
        let begun = forward.partition_point(|zone| zone.first_return < backward.last_invocation);
        if let Some(around) = forward[..begun].last()
            && backward.first_return < around.last_invocation
        {
            return Err(Violation::Overlap { one: around.head, other: backward.head });
        }
    }
    Ok(())
}
