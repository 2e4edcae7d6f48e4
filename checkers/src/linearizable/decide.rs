//! The decision for one object, and the steps from a search result to a verified anomaly.

use deposed_history::{Call, Value};

use super::model::Malformed;
use super::object::Scope;
use super::reductions::Reductions;
use super::search::automaton::{Automaton, Entry};
use super::search::dfs::{SearchOutcome, SearchResult};
use super::search::effort::Effort;
use super::search::limits::GaveUp;
use super::subhistory::{Draft, Start, Subhistory, TimedOp, interval, parse_call};
use super::verify::{VerifyError, verify};
use super::witness::classify::name;
use super::witness::explain::from_refutation;
use super::witness::minimize::{minimize, minimize_from_start, minimize_prefix, minimize_window};
use super::witness::window::find_illegal_window;
use crate::analysis::CHECKER_BUG;
use crate::{Anomaly, Exhausted};

/// The result for one object.
#[derive(Debug)]
pub(crate) enum Decision {
    Linearizable(Method),
    Violation(Box<Anomaly>),
    /// The history is linearizable before the time `reached`. `retry` is set if more effort may
    /// decide it.
    Undecided {
        reached: u32,
        why: Reason,
        retry: bool,
    },
}

impl Decision {
    /// Keeps the decision only if it is a verified violation.
    pub(super) fn violation(self) -> Option<Self> {
        matches!(self, Self::Violation(_)).then_some(self)
    }
}

/// The reason an object is undecided.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Reason {
    #[error(transparent)]
    GaveUp(GaveUp),
    #[error("{0}")]
    Message(String),
}

/// The method that showed an object to be linearizable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// A polynomial-time algorithm or another shortcut.
    Direct,
    /// A search.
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

/// The witness size above which a second way of minimizing is tried.
const SMALL_WITNESS: usize = 6;

/// An object's encoded history, from which a witness is extracted.
pub(crate) struct Encoded<A> {
    pub(crate) automaton: A,
    pub(crate) entries: Vec<Entry>,
    /// The parts that the history was projected onto; empty for the whole object.
    pub(crate) parts: Vec<Value>,
}

/// The index of an operation that the model cannot parse, and the reason.
pub(super) type MalformedOp = (u32, Malformed);

/// Checks the prefix before the first malformed operation. That operation cannot have taken effect
/// before its invocation, so a violation in the prefix stands.
pub(crate) fn decide_prefix<M: Reductions>(
    checker: &impl ObjectChecker,
    model: &M,
    scope: Scope<'_>,
    effort: Effort,
    (call, malformed): &MalformedOp,
) -> Decision {
    let Scope { history, keyed, .. } = scope;
    let invoke = |call: u32| history.calls()[call as usize].invoke;
    let why = format!("op {}: {malformed}", history.op(invoke(*call)).index());
    let mut calls = &scope.calls[..scope.calls.partition_point(|other| other < call)];
    let mut end = invoke(*call);
    // Operations pending at the cut lose their results, which can make them malformed too.
    for (at, index) in calls.iter().enumerate().rev() {
        let call = history.calls()[*index as usize];
        let is_open = call.complete().is_some_and(|position| position >= end);
        if is_open && parse_call(model, history, *index, Call::open(call.invoke), keyed).is_err() {
            (calls, end) = (&calls[..at], call.invoke);
        }
    }
    let prefix = history.prefix(end);
    match checker.decide(Scope { history: &prefix, calls, ..scope }, effort) {
        Decision::Linearizable(_) => {
            Decision::Undecided { reached: end + 1, why: Reason::Message(why), retry: false }
        }
        Decision::Undecided { reached, why: earlier, retry } => {
            let why = Reason::Message(format!("{why}; before that, {earlier}"));
            Decision::Undecided { reached, why, retry }
        }
        violation @ Decision::Violation(_) => violation,
    }
}

/// Turns a search result into a decision. `encode` is called only if a witness is needed.
pub(crate) fn conclude<M: Reductions, A: Automaton>(
    model: &M,
    scope: Scope<'_>,
    searched: SearchResult,
    encode: impl FnOnce() -> Encoded<A>,
) -> Decision {
    let reached = match searched.outcome {
        SearchOutcome::Legal => return Decision::Linearizable(Method::Search),
        SearchOutcome::Illegal { reached } => reached,
        SearchOutcome::GaveUp { reached, why } => {
            let retry = matches!(why, GaveUp::Nodes | GaveUp::TooManyPending(_));
            return Decision::Undecided { reached, retry, why: Reason::GaveUp(why) };
        }
    };
    let Encoded { mut automaton, entries, parts } = encode();
    let budget = scope.budget.share(MINIMIZATION_SHARE);
    let mut draft = minimize(&mut automaton, &entries, reached, &budget);
    // Rule W15 needs the initial state and definite operations, so a prefix of a projection that
    // has both can end up smaller.
    if !parts.is_empty() && draft.kept.len() > SMALL_WITNESS {
        let mut prefix = match draft.begin {
            Start::Initial => draft.clone(),
            Start::Unknown(_) => minimize_prefix(&mut automaton, &entries, reached, &budget),
        };
        prefix.restore_returns(&entries);
        let decoded = prefix.decode(model, scope.history, scope.keyed, &entries, parts.clone());
        if decoded.is_ok_and(|prefix| prefix.pruned(model).kept.len() < draft.kept.len()) {
            draft = prefix;
        }
    }
    match prove_illegal(model, scope, &mut automaton, &entries, parts, &draft) {
        // The prefix that the search got through is still known to be linearizable.
        Decision::Undecided { why, retry, .. } => Decision::Undecided { reached, why, retry },
        decision => decision,
    }
}

/// Looks for a violation confined to a short window, and returns it once verified.
pub(crate) fn refute_window<M: Reductions, A: Automaton>(
    model: &M,
    scope: Scope<'_>,
    Encoded { mut automaton, entries, parts }: Encoded<A>,
) -> Option<Decision> {
    let share = || scope.budget.share(REDUCTION_SHARE);
    let window = find_illegal_window(&mut automaton, &entries, &share()).ok()??;
    let mut draft = minimize_window(&mut automaton, &entries, window, &share());
    if draft.kept.len() > SMALL_WITNESS {
        let other = minimize_from_start(&mut automaton, &entries, &draft, &share());
        draft = other.filter(|other| other.kept.len() < draft.kept.len()).unwrap_or(draft);
    }
    let scope = Scope { budget: &share(), ..scope };
    prove_illegal(model, scope, &mut automaton, &entries, parts, &draft).violation()
}

/// Classifies, verifies and explains a draft that has no linearization.
fn prove_illegal<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    automaton: &mut dyn Automaton,
    entries: &[Entry],
    parts: Vec<Value>,
    draft: &Draft,
) -> Decision {
    let subhistory = match draft.decode(model, scope.history, scope.keyed, entries, parts) {
        Ok(subhistory) => subhistory,
        Err((call, malformed)) => return malformed_op(scope, call, &malformed),
    };
    let name = |stuck: &TimedOp<M::Op>| {
        let fork = model.fork_name(&stuck.op);
        let is_like = |call: &TimedOp<M::Op>| {
            let needs = |op: &M::Op| (model.fork_name(op), model.requires(op));
            needs(&call.op) == needs(&stuck.op)
        };
        // A witness made only of such operations shows that nothing came between them.
        if let Some(fork) =
            fork.filter(|_| subhistory.kept.len() > 1 && subhistory.kept.iter().all(is_like))
        {
            return fork;
        }
        let (inv, _) = interval(scope.history.calls()[stuck.call as usize]);
        let stuck = entries.partition_point(|entry| entry.inv < inv);
        name(automaton, fork, entries, stuck)
    };
    report(model, scope, &subhistory, name)
}

/// Verifies a witness and explains it. `name` classifies the anomaly by the operation that cannot
/// be linearized.
pub(super) fn report<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    subhistory: &Subhistory<M::Op>,
    name: impl FnOnce(&TimedOp<M::Op>) -> &'static str,
) -> Decision {
    let subhistory = &subhistory.pruned(model);
    match verify(model, scope.history, scope.calls, scope.keyed, subhistory, scope.budget) {
        Ok(refutation) => Decision::Violation(Box::new(from_refutation(
            model,
            scope.history,
            scope.keyed,
            subhistory,
            &refutation,
            name(&subhistory.kept[refutation.stuck]),
        ))),
        Err(error) => unverified(&error),
    }
}

/// The decision for a witness that failed verification: undecided, never invalid.
pub(crate) fn unverified(error: &VerifyError) -> Decision {
    let why = match error {
        VerifyError::Exhausted(exhausted) => {
            format!("a violation was found, but {exhausted} before its witness was verified")
        }
        error => {
            format!(
                "a violation was found, but its witness failed verification ({error}): {CHECKER_BUG}"
            )
        }
    };
    Decision::Undecided { reached: 0, why: Reason::Message(why), retry: false }
}

/// The decision when the budget ran out at the time `reached`.
pub(crate) fn exhausted_at(reached: u32, exhausted: Exhausted) -> Decision {
    Decision::Undecided { reached, why: Reason::GaveUp(GaveUp::Budget(exhausted)), retry: false }
}

fn malformed_op(scope: Scope<'_>, call: u32, malformed: &Malformed) -> Decision {
    let invoke = scope.history.calls()[call as usize].invoke;
    let index = scope.history.op(invoke).index();
    let why = Reason::Message(format!("op {index}: {malformed}"));
    Decision::Undecided { reached: 0, why, retry: false }
}
