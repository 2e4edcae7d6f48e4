//! Inserts failed cas operations into a linearization of the others (`PROOFS.md`, R5).
//!
//! A failed cas changes nothing. It fits wherever the register lacks the expected value at some
//! moment of its interval. Here that is the moment after `write 2`:
//!
//! ```text
//! |- write 1 -|       |- write 2 -|
//!                |- cas 1→3 fails -|
//! ```
//!
//! If the expected value was there before the cas began, the cas comes after all that saw this value. One that saw
//! it after the cas had returned then closes a cycle. In any other case, another linearization may have room for
//! the cas, and the search has to decide.

use super::clusters::Clusters;
use super::operation::{Action, OpId, RegisterHistory, ValueId};
use super::precedence::Violation;
use crate::linearizable::time::Time;

/// Finds a failed cas whose expected value was there both before it and after it.
pub(super) fn failed_without_change(
    register: &RegisterHistory,
    clusters: &Clusters,
) -> Option<Violation> {
    let ops = &register.ops;
    let mut first_to_return = register.per_value(None::<OpId>);
    let mut last_observer = register.per_value(None::<OpId>);
    for (id, op, value) in clusters.members(register).filter(|(_, op, _)| !op.is_optional()) {
        if first_to_return[value].is_none_or(|first| op.returned < ops[first].returned) {
            first_to_return[value] = Some(id);
        }
        if let Some(observed) = op.action.observed() {
            last_observer[observed] = Some(id);
        }
    }
    ops.iter_enumerated().find_map(|(failed, cas)| {
        let Action::FailedCas(value) = cas.action else { return None };
        let after = last_observer[value].filter(|&after| cas.returned < ops[after].invoked)?;
        if value == ValueId::INITIAL {
            return Some(Violation::Unchanged { before: None, failed, after });
        }
        let mut candidates = [clusters[value].writer, first_to_return[value]].into_iter().flatten();
        let before = candidates.find(|&before| ops[before].returned < cas.invoked)?;
        Some(Violation::Unchanged { before: Some(before), failed, after })
    })
}

/// Returns `order` with every failed cas, or `None` if one does not fit.
pub(super) fn with_failed_cas(
    register: &RegisterHistory,
    order: impl Iterator<Item = OpId>,
) -> Option<Vec<OpId>> {
    // Each operation takes effect as early as it can. Its rank orders those of one moment.
    let mut placed = Vec::new();
    let mut moment = Time::START;
    let mut changes = vec![((moment, 0), ValueId::INITIAL)];
    for (rank, id) in (0u32..).zip(order) {
        moment = moment.max(register.ops[id].invoked);
        placed.push(((moment, rank), id));
        changes.extend(register.ops[id].action.written().map(|value| ((moment, rank), value)));
    }
    for (id, cas) in register.ops.iter_enumerated() {
        let Action::FailedCas(expected) = cas.action else { continue };
        let next = changes.partition_point(|&((moment, _), _)| moment < cas.invoked);
        let place =
            if changes[next - 1].1 == expected { changes.get(next)?.0 } else { (cas.invoked, 0) };
        if place.0 > cas.returned {
            return None;
        }
        placed.push((place, id));
    }
    // The sort is stable, so a cas stays behind the write whose place it shares.
    placed.sort_by_key(|&(place, _)| place);
    Some(placed.into_iter().map(|(_, id)| id).collect())
}
