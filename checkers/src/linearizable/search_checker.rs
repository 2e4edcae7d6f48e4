//! Checks an object of any model by search.

use super::decide::{
    Decision, ObjectChecker, REDUCTION_SHARE, conclude, decide_unparsed, refute_window,
};
use super::model::Model;
use super::models::Lock;
use super::object::Scope;
use super::operation::{ParseError, TimedOp, parse_all};
use super::reductions::Reductions;
use super::search::automaton::StateId;
use super::search::dfs::search;
use super::search::effort::Effort;
use super::search::model_automaton::ModelAutomaton;
use super::witness::minimize::drop_dispensable;
use crate::Exhausted;
use crate::budget::Reservation;

/// An algorithm that decides some histories without a search, and returns `None` for the others.
type Direct<M> = fn(&M, Scope<'_>, &[TimedOp<<M as Model>::Op>]) -> Option<Decision>;

/// Checks any model by search.
pub(crate) struct SearchChecker<M: Reductions> {
    model: M,
    /// Tried before the first search.
    direct: Option<Direct<M>>,
}

impl<M: Reductions> SearchChecker<M> {
    pub(crate) const fn new(model: M) -> Self {
        Self { model, direct: None }
    }

    /// Creates a checker that searches only if `direct` is inconclusive.
    pub(crate) const fn after(direct: Direct<M>, model: M) -> Self {
        Self { model, direct: Some(direct) }
    }

    pub(super) fn decide_parsed(
        &self,
        scope: Scope<'_>,
        ops: &[TimedOp<M::Op>],
        effort: Effort,
    ) -> Result<Decision, Exhausted> {
        let Self { model, direct } = self;
        let without_search = match effort {
            Effort::Quick => direct.and_then(|direct| direct(model, scope, ops)),
            Effort::Full => {
                let (automaton, entries) = ModelAutomaton::encode(model, ops, scope.budget)?;
                refute_window(model, scope, (automaton.with_weakenings(), entries))
            }
        };
        if let Some(decision) = without_search {
            return Ok(decision);
        }
        let (mut automaton, mut entries) = ModelAutomaton::encode(model, ops, scope.budget)?;
        // Optional operations that nothing observes only enlarge the search.
        let share = if effort == Effort::Quick { REDUCTION_SHARE / 10.0 } else { REDUCTION_SHARE };
        drop_dispensable(&automaton, &mut entries.raw, |entry| *entry, &scope.budget.share(share));
        let limits = effort.limits(scope.budget, entries.len());
        let result = search(&mut automaton, StateId::INITIAL, &entries, limits);
        Ok(conclude(model, scope, result, || (automaton.with_weakenings(), entries)))
    }
}

impl<M: Reductions> ObjectChecker for SearchChecker<M> {
    fn model_name(&self) -> &str {
        self.model.name()
    }

    fn decide(&self, scope: Scope<'_>, effort: Effort) -> Decision {
        let mut memory = Reservation::new(scope.budget);
        match parse_all(&self.model, scope, &mut memory) {
            Ok(ops) => self.decide_parsed(scope, &ops, effort).unwrap_or_else(Decision::exhausted),
            Err(ParseError::Malformed(op)) => {
                decide_unparsed(self, &self.model, scope, effort, &op)
            }
            Err(ParseError::Exhausted(exhausted)) => Decision::exhausted(exhausted),
        }
    }
}

/// Checks a lock. The model is built per object, because it depends on the owner names in the
/// history.
pub(crate) struct LockChecker;

impl ObjectChecker for LockChecker {
    fn model_name(&self) -> &str {
        Lock::NAME
    }

    fn decide(&self, scope: Scope<'_>, effort: Effort) -> Decision {
        let calls = || scope.calls.iter().map(|&call| scope.view(call));
        SearchChecker::new(Lock::from_calls(calls)).decide(scope, effort)
    }
}
