//! Checks an object of any model by shortcuts, local refutation and search.

use deposed_history::Value;

use super::NEVER;
use super::decide::{
    Decision, Encoded, MalformedOp, Method, ObjectChecker, REDUCTION_SHARE, conclude,
    decide_prefix, exhausted_at, refute_window, report,
};
use super::model::CallView;
use super::models::{Lock, Owner};
use super::object::Scope;
use super::reductions::Reductions;
use super::search::automaton::{Entry, INITIAL};
use super::search::dfs::{SearchOutcome, SearchResult, search};
use super::search::effort::{Effort, quick};
use super::search::limits::Limits;
use super::search::model_automaton::ModelAutomaton;
use super::shortcuts::{Shortcut, ShortcutResult};
use super::subhistory::{Start, Subhistory, TimedOp, parse};
use super::witness::minimize::drop_dispensable;
use super::witness::projection::{
    find_illegal_projection, first_illegal_projection, minimal_parts, project,
};
use crate::budget::Reservation;
use crate::{Budget, Exhausted};

/// The fraction of the remaining time for verifying a shortcut's witness.
const SHORTCUT_SHARE: f64 = 0.5;

/// Checks any model by search, after trying its shortcuts.
pub(crate) struct SearchChecker<M: Reductions> {
    model: M,
    before_search: Option<Shortcut<M::Op>>,
    if_hard: Option<Shortcut<M::Op>>,
}

impl<M: Reductions> SearchChecker<M> {
    pub(crate) const fn new(model: M) -> Self {
        Self { model, before_search: None, if_hard: None }
    }

    /// Sets the shortcut to try before any search.
    pub(crate) fn before_search(
        self,
        shortcut: impl Fn(&[TimedOp<M::Op>], &Budget) -> ShortcutResult + Send + Sync + 'static,
    ) -> Self {
        Self { before_search: Some(Box::new(shortcut)), ..self }
    }

    /// Sets the shortcut to try if the quick search fails. This suits shortcuts that are slow or
    /// produce large witnesses.
    pub(crate) fn if_hard(
        self,
        shortcut: impl Fn(&[TimedOp<M::Op>], &Budget) -> ShortcutResult + Send + Sync + 'static,
    ) -> Self {
        Self { if_hard: Some(Box::new(shortcut)), ..self }
    }

    /// Encodes the projection of the history onto `parts`.
    fn encode(&self, kept: &[TimedOp<M::Op>], parts: Vec<Value>) -> Encoded<ModelAutomaton<'_, M>> {
        let mut automaton = ModelAutomaton::new(&self.model);
        let entries = project(&self.model, kept, &parts, &mut automaton);
        Encoded { automaton: automaton.with_weaker(), entries, parts }
    }

    /// Reports a violation in the projection onto `parts`, whose search got stuck at `reached`.
    fn conclude_projected(
        &self,
        scope: Scope<'_>,
        kept: &[TimedOp<M::Op>],
        (parts, reached): (Vec<Value>, u32),
    ) -> Decision {
        let searched = SearchResult { outcome: SearchOutcome::Illegal { reached }, nodes: 0 };
        conclude(&self.model, scope, searched, || self.encode(kept, parts))
    }

    /// Looks for a violation confined to a few rare parts of the object or to a short window.
    fn refute_locally(&self, scope: Scope<'_>, kept: &[TimedOp<M::Op>]) -> Option<Decision> {
        let budget = scope.budget.share(REDUCTION_SHARE);
        find_illegal_projection(&self.model, kept, Effort::Quick, &budget)
            .and_then(|illegal| {
                let budget = &scope.budget.share(SHORTCUT_SHARE);
                self.conclude_projected(Scope { budget, ..scope }, kept, illegal).violation()
            })
            .or_else(|| refute_window(&self.model, scope, self.encode(kept, Vec::new())))
    }

    /// Runs the shortcut for `effort`. Returns `None` if it is inconclusive.
    pub(crate) fn take_shortcut(
        &self,
        scope: Scope<'_>,
        kept: &[TimedOp<M::Op>],
        effort: Effort,
    ) -> Option<Decision> {
        let report = |name, subhistory: &Subhistory<M::Op>, budget: &Budget| {
            let decision = report(&self.model, Scope { budget, ..scope }, subhistory, |_| name);
            // If the witness cannot be verified, the search decides.
            decision.violation()
        };
        let shortcut = if effort == Effort::Quick { &self.before_search } else { &self.if_hard };
        match shortcut.as_ref()?(kept, scope.budget) {
            ShortcutResult::Legal => Some(Decision::Linearizable(Method::Direct)),
            ShortcutResult::Undecided => None,
            ShortcutResult::IllegalProjection(mut parts) => {
                parts.sort_unstable();
                // A single part usually suffices.
                let alone = parts.iter().map(|part| vec![part.clone()]);
                let all = (parts.len() > 1).then(|| parts.clone());
                let sets = alone.chain(all);
                let illegal = first_illegal_projection(&self.model, kept, sets, scope.budget)?;
                Some(self.conclude_projected(scope, kept, illegal))
            }
            ShortcutResult::Illegal { name, until, calls } => {
                let weakened = |at: usize| {
                    let kept = kept[at].clone();
                    TimedOp { ret: if kept.ret > until { NEVER } else { kept.ret }, ..kept }
                };
                let kept = calls.into_iter().map(weakened).collect();
                let subhistory =
                    Subhistory { begin: Start::Initial, until, parts: Vec::new(), kept };
                report(name, &subhistory, &scope.budget.share(SHORTCUT_SHARE))
            }
            ShortcutResult::IllegalAmong { name, calls } => {
                let from = |begin| Subhistory::around(&self.model, kept, &calls, begin);
                let full = from(Start::Initial);
                let mut found = None;
                if full.kept.len() > calls.len() {
                    // A later start leaves fewer operations that could interfere.
                    let soon = scope.budget.share(REDUCTION_SHARE);
                    let mut later = calls.iter().rev().map(|&at| Start::Unknown(kept[at].inv));
                    found = later.find_map(|begin| report(name, &from(begin), &soon));
                }
                found.or_else(|| report(name, &full, &scope.budget.share(SHORTCUT_SHARE)))
            }
        }
    }
}

impl<M: Reductions> ObjectChecker for SearchChecker<M> {
    fn model_name(&self) -> &str {
        self.model.name()
    }

    fn decide(&self, scope: Scope<'_>, effort: Effort) -> Decision {
        let mut memory = Reservation::new(scope.budget);
        let bytes = scope.calls.len() * size_of::<TimedOp<M::Op>>();
        if let Err(exhausted) = memory.hold(bytes as u64) {
            return exhausted_at(0, exhausted);
        }
        let kept = match parse_all(&self.model, scope, &mut memory) {
            Ok(kept) => kept,
            Err(ParseError::MalformedOp(malformed)) => {
                return decide_prefix(self, &self.model, scope, effort, &malformed);
            }
            Err(ParseError::Exhausted(exhausted)) => return exhausted_at(0, exhausted),
        };
        if effort != Effort::Quick
            && let Some(decision) = self.refute_locally(scope, &kept)
        {
            return decision;
        }
        if let Some(decision) = self.take_shortcut(scope, &kept, effort) {
            return decision;
        }
        let mut automaton = ModelAutomaton::new(&self.model);
        let entries = scope.budget.pace(&kept).map(|kept| {
            let TimedOp { op, inv, ret, .. } = kept?;
            Ok(Entry { kind: automaton.kind(op), inv: *inv, ret: *ret })
        });
        let mut entries: Vec<Entry> = match entries.collect() {
            Ok(entries) => entries,
            Err(exhausted) => return exhausted_at(0, exhausted),
        };
        // Unobservable optional operations only enlarge the search.
        let share = if effort == Effort::Quick { REDUCTION_SHARE / 10.0 } else { REDUCTION_SHARE };
        drop_dispensable(&automaton, &mut entries, |entry| *entry, &scope.budget.share(share));
        let limits = match effort {
            Effort::Quick => quick(scope.budget, entries.len()),
            Effort::Full { .. } => {
                let budget = scope.budget.share(REDUCTION_SHARE);
                if let Some(illegal) = find_illegal_projection(&self.model, &kept, effort, &budget)
                {
                    return self.conclude_projected(scope, &kept, illegal);
                }
                Limits { budget: scope.budget, nodes_max: u64::MAX, cancelled: None }
            }
        };
        let searched = search(&mut automaton, INITIAL, &entries, limits);
        conclude(&self.model, scope, searched, || {
            let parts = minimal_parts(&self.model, &kept, &scope.budget.share(REDUCTION_SHARE));
            match parts.is_empty() {
                true => Encoded { automaton: automaton.with_weaker(), entries, parts },
                false => self.encode(&kept, parts),
            }
        })
    }
}

/// Approximate memory per owner name.
const BYTES_PER_NAME: usize = 8 * size_of::<Owner>();

/// Checks a lock. The model is built per object, because it depends on the owner names in the
/// history.
pub(crate) struct LockChecker {
    pub(crate) reentrant: bool,
}

impl ObjectChecker for LockChecker {
    fn model_name(&self) -> &str {
        Lock::name_of(self.reentrant)
    }

    fn decide(&self, scope: Scope<'_>, effort: Effort) -> Decision {
        let Scope { history, keyed, calls, .. } = scope;
        let view = |&call: &u32| CallView::new(history, history.calls()[call as usize], keyed);
        let views = || calls.iter().map(view);
        let names = views().filter(|call| !call.argument().is_nil()).count();
        let mut memory = Reservation::new(scope.budget);
        if let Err(exhausted) = memory.hold((names * BYTES_PER_NAME) as u64) {
            return exhausted_at(0, exhausted);
        }
        SearchChecker::new(Lock::of(self.reentrant, views)).decide(scope, effort)
    }
}

/// The reason an object's operations could not be parsed.
#[derive(Debug, thiserror::Error)]
enum ParseError {
    #[error("{}", .0.1)]
    MalformedOp(MalformedOp),
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
}

/// Parses an object's operations and charges them to `memory`.
fn parse_all<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    memory: &mut Reservation,
) -> Result<Vec<TimedOp<M::Op>>, ParseError> {
    let mut kept = Vec::with_capacity(scope.calls.len());
    let mut bytes = scope.calls.len() * size_of::<TimedOp<M::Op>>();
    for call in scope.budget.pace(scope.calls) {
        let &call = call?;
        match parse(model, scope.history, call, scope.keyed) {
            Ok(Some(one)) => {
                bytes += model.op_bytes(&one.op);
                memory.hold(bytes as u64)?;
                kept.push(one);
            }
            Ok(None) => {}
            Err(malformed) => return Err(ParseError::MalformedOp((call, malformed))),
        }
    }
    Ok(kept)
}
