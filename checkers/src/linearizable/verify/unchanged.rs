//! Verifies that a register held the value which a failed cas expected, for all of its duration (`PROOFS.md`, R5).
//!
//! The general verifier would have to keep every write that timed out, since any of them could have made the cas
//! fail. But then nothing could have brought the value back.

use deposed_history::Outcome;

use crate::linearizable::object::{CallId, Scope};
use crate::linearizable::reductions::{Effect, Reductions};
use crate::linearizable::time::Time;

/// Returns whether `failed` is impossible, because the state that `after` requires lasted from `before`, or from
/// the start, until `after`.
pub(crate) fn verify_unchanged<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    before: Option<CallId>,
    failed: CallId,
    after: CallId,
) -> bool {
    let parse = |call: CallId| {
        let view = scope.view(call);
        let may_have_happened = view.outcome() != Outcome::Fail || view.is_precondition();
        model.parse(&view).ok().flatten().filter(|_| may_have_happened)
    };
    let interval = |call: CallId| Time::interval(call.call(scope.history));
    let precedes = |one: CallId, other: CallId| interval(one).1 < interval(other).0;
    let Some(state) = parse(after).and_then(|op| model.requires(&op)) else { return false };
    let sets_state =
        |op: &M::Op| !model.is_read_only(op) && model.effect(op) == Effect::Sets(state.clone());
    let leaves_state = |op: &M::Op| {
        sets_state(op) || model.is_read_only(op) && model.requires(op).as_ref() == Some(&state)
    };
    let writers = scope.calls.iter().filter_map(|&call| parse(call)).filter(sets_state).count();
    let occurs_once = writers + usize::from(model.init() == state) == 1;
    let held_before = match before {
        Some(before) => {
            precedes(before, failed) && parse(before).is_some_and(|op| leaves_state(&op))
        }
        None => model.init() == state,
    };
    let held_after = precedes(failed, after) && interval(after).1 != Time::NEVER;
    let is_impossible = parse(failed).is_some_and(|op| model.step(&state, &op).is_none());
    occurs_once && held_before && held_after && is_impossible
}
