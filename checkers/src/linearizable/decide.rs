//! The decision for one object, and the steps from an algorithm's result to a verified one.

use deposed_history::Call;

use super::model::CallView;
use super::object::Scope;
use super::operation::{MalformedOp, TimedOp, parse_view};
use super::reductions::Reductions;
use super::search::automaton::{Automaton, Entries, EntryId};
use super::search::dfs::{SearchOutcome, SearchResult};
use super::search::effort::{Effort, GaveUp};
use super::time::Time;
use super::verify::{ReplayError, VerifyError, replay, verify};
use super::witness::classify::classify;
use super::witness::explain::explain_dead_ends;
use super::witness::minimize::{minimize, minimize_part, minimize_window};
use super::witness::window::find_illegal_window;
use super::witness::{Draft, Witness};
use crate::analysis::CHECKER_BUG;
use crate::{Anomaly, AnomalyKind, Exhausted};

/// The result for one object.
#[derive(Debug)]
pub(crate) enum Decision {
    /// A linearization has been verified.
    Linearizable(Method),
    /// A violation whose witness has been verified.
    Violation(Box<Anomaly>),
    Undecided {
        /// The history is linearizable before this time.
        reached: Time,
        reason: String,
        /// Whether more effort may decide the object.
        retry: bool,
    },
}

impl Decision {
    /// The decision when the budget ran out before anything was known.
    pub(crate) fn exhausted(exhausted: Exhausted) -> Self {
        Self::undecidable(exhausted.to_string())
    }

    /// The decision for a witness that failed verification: undecided, never invalid.
    pub(crate) fn unverified(error: &VerifyError) -> Self {
        Self::undecidable(match error {
            VerifyError::Exhausted(exhausted) => {
                format!("a violation was found, but {exhausted} before its witness was verified")
            }
            error => format!(
                "a violation was found, but its witness failed verification ({error}): {CHECKER_BUG}"
            ),
        })
    }

    const fn undecidable(reason: String) -> Self {
        Self::Undecided { reached: Time::START, reason, retry: false }
    }

    /// Keeps the decision only if it is a violation.
    pub(crate) fn violation(self) -> Option<Self> {
        matches!(self, Self::Violation(_)).then_some(self)
    }
}

/// The method that showed an object to be linearizable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// An algorithm for unique values.
    Direct,
    Search,
}

/// A model together with the algorithms that check it.
pub(crate) trait ObjectChecker: Send + Sync {
    fn model_name(&self) -> &str;
    fn decide(&self, scope: Scope<'_>, effort: Effort) -> Decision;

    /// Whether values may be `[version value]` pairs.
    fn has_versions(&self) -> bool {
        false
    }
}

/// The fraction of the remaining time for each attempt to reduce the problem.
pub(super) const REDUCTION_SHARE: f64 = 0.1;

/// The fraction of the remaining time for minimizing a witness, which must still be verified.
const MINIMIZATION_SHARE: f64 = 0.5;

/// Decides as much as possible of an object that could not be parsed. A malformed operation cannot
/// have taken effect before its invocation, so a violation before that stands.
pub(crate) fn decide_unparsed<M: Reductions>(
    checker: &impl ObjectChecker,
    model: &M,
    scope: Scope<'_>,
    effort: Effort,
    malformed: &MalformedOp,
) -> Decision {
    let Scope { history, keyed, .. } = scope;
    let mut calls = &scope.calls[..scope.calls.partition_point(|&call| call < malformed.call)];
    let mut cut = malformed.call.call(history).invocation();
    // Operations pending at the cut lose their results, which can make them malformed too.
    for (count, call) in calls.iter().map(|id| id.call(history)).enumerate().rev() {
        let is_pending = call.completion().is_some_and(|completion| completion >= cut);
        let without_result = CallView::new(history, Call::open(call.invocation()), keyed);
        if is_pending && parse_view(model, &without_result).is_err() {
            (calls, cut) = (&calls[..count], call.invocation());
        }
    }
    let reason = malformed.describe(history);
    match checker.decide(Scope { history: &history.prefix(cut), calls, ..scope }, effort) {
        Decision::Linearizable(_) => {
            Decision::Undecided { reached: Time::at(cut), reason, retry: false }
        }
        Decision::Undecided { reached, reason: earlier, retry } => {
            let reason = format!("{reason}; before that, {earlier}");
            Decision::Undecided { reached, reason, retry }
        }
        violation @ Decision::Violation(_) => violation,
    }
}

/// Accepts an object if the verifier can replay `order`, the invocation times of a linearization.
pub(super) fn certify<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    order: &[Time],
    method: Method,
) -> Decision {
    // The search may have used all the time, so the replay gets the grace period.
    let reason = match replay(model, Scope { budget: &scope.budget.late(), ..scope }, order) {
        Ok(()) => return Decision::Linearizable(method),
        Err(ReplayError::Exhausted(exhausted)) => format!("{exhausted} before it was verified"),
        Err(error) => format!("it failed verification ({error}): {CHECKER_BUG}"),
    };
    Decision::undecidable(format!("a legal order was found, but {reason}"))
}

/// Turns the result of a search into a decision. `encode` is called only if a witness is needed;
/// its automaton must know the unknown state and the relaxed operations.
pub(crate) fn conclude<M: Reductions, A: Automaton>(
    model: &M,
    scope: Scope<'_>,
    result: SearchResult,
    encode: impl FnOnce() -> (A, Entries),
) -> Decision {
    let reached = match result.outcome {
        SearchOutcome::Legal => return certify(model, scope, &result.order, Method::Search),
        SearchOutcome::Illegal { reached } => reached,
        SearchOutcome::GaveUp { reached, why } => {
            let retry = !matches!(why, GaveUp::Budget(_));
            return Decision::Undecided { reached, reason: why.to_string(), retry };
        }
    };
    let (mut automaton, entries) = encode();
    let budget = scope.budget.share(MINIMIZATION_SHARE);
    let draft = minimize(&mut automaton, &entries, reached, &budget);
    match report_draft(model, scope, &mut automaton, &entries, &draft) {
        // The prefix that the search got through is still known to be linearizable.
        Decision::Undecided { reason, retry, .. } => Decision::Undecided { reached, reason, retry },
        decision => decision,
    }
}

/// Looks for a violation confined to a short window, and returns it once verified.
pub(crate) fn refute_window<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    (mut automaton, entries): (impl Automaton, Entries),
) -> Option<Decision> {
    let share = || scope.budget.share(REDUCTION_SHARE);
    let window = find_illegal_window(&mut automaton, &entries, &share()).ok()??;
    let draft = minimize_window(&mut automaton, &entries, window, &share());
    let scope = Scope { budget: &share(), ..scope };
    report_draft(model, scope, &mut automaton, &entries, &draft).violation()
}

/// Looks for a violation in the part of the history that `is_kept`, and returns it once verified.
/// The other operations must be reads or dispensable.
pub(super) fn refute_part<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    (mut automaton, entries): (impl Automaton, Entries),
    is_kept: impl Fn(EntryId) -> bool,
) -> Option<Decision> {
    let share = || scope.budget.share(MINIMIZATION_SHARE);
    let mut part = Draft::whole(&entries);
    part.ops.retain(|op| is_kept(op.original));
    let draft = minimize_part(&mut automaton, &part, &share())?;
    let scope = Scope { budget: &share(), ..scope };
    report_draft(model, scope, &mut automaton, &entries, &draft).violation()
}

/// Verifies, classifies and explains a draft that has no linearization.
fn report_draft<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    automaton: &mut dyn Automaton,
    entries: &Entries,
    draft: &Draft,
) -> Decision {
    let witness = match draft.decode(model, scope, entries) {
        Ok(witness) => witness,
        Err(malformed) => return Decision::undecidable(malformed.describe(scope.history)),
    };
    report(model, scope, &witness, |stuck| {
        let fork = model.fork_anomaly(&stuck.op);
        let consumes = |op: &M::Op| (model.fork_anomaly(op), model.requires(op));
        let is_like_stuck = |other: &TimedOp<M::Op>| consumes(&other.op) == consumes(&stuck.op);
        match fork {
            // A witness made only of such operations shows that nothing came between them.
            Some(fork) if witness.ops.len() > 1 && witness.ops.iter().all(is_like_stuck) => fork,
            _ => {
                let (invoked, _) = Time::interval(stuck.call.call(scope.history));
                let earlier = entries.raw.partition_point(|entry| entry.invoked < invoked);
                classify(automaton, entries, EntryId::new(earlier), fork)
            }
        }
    })
}

/// Verifies a witness and explains it. `classify` is given the operation that cannot be linearized.
pub(super) fn report<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    witness: &Witness<M::Op>,
    classify: impl FnOnce(&TimedOp<M::Op>) -> AnomalyKind,
) -> Decision {
    let witness = &witness.pruned(model);
    match verify(model, scope, witness) {
        Ok(refutation) => {
            let kind = classify(&witness.ops[refutation.stuck]);
            let anomaly = explain_dead_ends(model, scope, witness, &refutation, kind);
            Decision::Violation(Box::new(anomaly))
        }
        Err(error) => Decision::unverified(&error),
    }
}
