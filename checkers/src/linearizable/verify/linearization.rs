//! Verifies a linearization, the certificate of `valid`, by replaying it against the model.

use deposed_history::Outcome;

use crate::Exhausted;
use crate::linearizable::object::{CallId, Scope};
use crate::linearizable::reductions::Reductions;
use crate::linearizable::time::Time;

/// The reason why an order is not a linearization.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error("it repeats an operation, or has one that did not happen to this object")]
    Foreign,
    #[error("operation {} follows one that was invoked after it returned", .0.index())]
    Late(CallId),
    #[error("the model does not allow operation {} at its place", .0.index())]
    Illegal(CallId),
    #[error("operation {} is missing", .0.index())]
    Missing(CallId),
    #[error("{0}")]
    Exhausted(#[from] Exhausted),
}

/// Verifies that `order`, in which each operation is named by its invocation, is legal, respects real
/// time and lacks no definite operation. It uses none of the model's [`Reductions`].
pub(crate) fn replay<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    order: &[Time],
) -> Result<(), ReplayError> {
    let interval = |call: CallId| Time::interval(call.call(scope.history));
    let parse = |call| {
        let view = scope.view(call);
        if view.outcome() == Outcome::Fail && !view.is_precondition() {
            return Ok(None);
        }
        model.parse(&view).map_err(|_| ReplayError::Illegal(call))
    };
    let mut is_placed = vec![false; scope.calls.len()];
    let mut state = model.init();
    let mut latest_invocation = Time::START;
    for invoked in scope.budget.pace(order) {
        let invoked = *invoked?;
        let found = scope.calls.binary_search_by_key(&invoked, |&call| interval(call).0);
        let at = found.ok().filter(|&at| !is_placed[at]).ok_or(ReplayError::Foreign)?;
        let call = scope.calls[at];
        if interval(call).1 < latest_invocation {
            return Err(ReplayError::Late(call));
        }
        let op = parse(call)?.ok_or(ReplayError::Foreign)?;
        state = model.step(&state, &op).ok_or(ReplayError::Illegal(call))?;
        (is_placed[at], latest_invocation) = (true, latest_invocation.max(invoked));
    }
    for (&call, is_placed) in scope.calls.iter().zip(is_placed) {
        if !is_placed && interval(call).1 != Time::NEVER && parse(call)?.is_some() {
            return Err(ReplayError::Missing(call));
        }
    }
    Ok(())
}
