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
//! If it fits nowhere, another linearization may have room for it, and the search has to decide.

use super::operation::{Action, OpId, RegisterHistory, ValueId};
use crate::linearizable::time::Time;

/// Returns `order` with every failed cas, or `None` if one does not fit.
pub(super) fn with_failed_cas(
    register: &RegisterHistory,
    order: impl Iterator<Item = OpId>,
) -> Option<Vec<OpId>> {
    // Each operation takes effect as early as it can. Its rank orders those of one moment.
    let (mut placed, mut moment) = (Vec::new(), Time::START);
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
