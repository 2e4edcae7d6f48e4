//! One object from its calls to an answer: fast path, search, witness, verification.

use std::borrow::Cow;

use deposed_history::{Call, History, Value};

use super::automaton::{Entry, Weaken};
use super::case::{Begin, Case, Kept, interval, parse, parse_call};
use super::dfs::{Found, Searched};
use super::effort::{Effort, quick};
use super::limits::{GaveUp, Limits};
use super::minimise::{drop_dispensable, minimise};
use super::model::{CallView, Malformed, Model};
use super::models::{Lock, Owner};
use super::naming::name;
use super::parts::{about, first_without_order, parts_that_matter, parts_without_order};
use super::planted::{Bug, planted};
use super::shortcut::{Shortcut, TakeShortcut};
use super::table::TableAutomaton;
use super::verify::{Flaw, verify};
use super::{NEVER, witness};
use crate::analysis::CHECKER_BUG;
use crate::reservation::Reservation;
use crate::{Anomaly, Budget, Exhausted};

/// What is judged.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) history: &'a History,
    pub(crate) keyed: bool,
    /// The object's calls, as indices into the history's.
    pub(crate) calls: &'a [u32],
    pub(crate) budget: &'a Budget,
}

/// The answer for one object.
#[derive(Debug)]
pub(crate) enum Judged {
    Linearizable(Method),
    Violation(Box<Anomaly>),
    /// Not decided: everything before the time `reached` is fine.
    Undecided {
        reached: u32,
        why: Why,
        again: bool,
    },
}

/// Why an object is not decided. Where the time runs out it is one reason for very many objects, so it is not
/// spelt out before it is told.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Why {
    #[error(transparent)]
    GaveUp(GaveUp),
    #[error("{0}")]
    Said(String),
}

/// How an object was found to be fine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// Without a search.
    Direct,
    /// By a search.
    Search,
}

/// Something that can judge objects: a model with all that is known of it.
pub(crate) trait Judge: Send + Sync {
    fn model_name(&self) -> &str;
    fn judge(&self, scope: Scope<'_>, effort: Effort) -> Judged;

    /// Whether clients may tell versions of the values.
    fn has_versions(&self) -> bool {
        false
    }

    /// Looks at all objects of a history at once and says how many there are, if all of them are
    /// fine without a search. `None` if some may not be.
    fn screen(
        &self,
        _history: &History,
        _keyed: bool,
        _budget: &Budget,
    ) -> Result<Option<usize>, Exhausted> {
        Ok(None)
    }
}

/// The part of the time that is left for reading calls: what they own has to be given back in time, too, which takes
/// up to half as long.
const SHARE_OF_READING: f64 = 0.7;

/// The part of the time that is left for finding what a search, or a proof, can do without.
const SHARE_OF_LESS: f64 = 0.1;

/// The part of the time that is left for making a proof small: it has to be verified, too.
const SHARE_OF_MINIMISING: f64 = 0.5;

/// The part of the time that is left for verifying a proof that took no search.
const SHARE_OF_SHORTCUTS: f64 = 0.5;

/// The part of the time that is left for verifying a proof.
const SHARE_OF_VERIFYING: f64 = 0.9;

/// Judges by search: any model.
pub(crate) struct BySearch<M: Model> {
    model: M,
    at_first: Option<TakeShortcut<M::Op>>,
    if_hard: Option<TakeShortcut<M::Op>>,
}

impl<M: Model> BySearch<M> {
    pub(crate) const fn new(model: M) -> Self {
        Self { model, at_first: None, if_hard: None }
    }

    /// Takes a shortcut before it searches.
    pub(crate) fn at_first(
        self,
        shortcut: impl Fn(&[Kept<M::Op>], &Budget) -> Shortcut + Send + Sync + 'static,
    ) -> Self {
        Self { at_first: Some(Box::new(shortcut)), ..self }
    }

    /// Takes a shortcut where a quick search does not decide: what proves a violation is larger there than
    /// what a search leaves of it.
    pub(crate) fn if_hard(
        self,
        shortcut: impl Fn(&[Kept<M::Op>], &Budget) -> Shortcut + Send + Sync + 'static,
    ) -> Self {
        Self { if_hard: Some(Box::new(shortcut)), ..self }
    }

    /// What is left of calls if only some parts are looked at.
    fn about_parts(&self, kept: &[Kept<M::Op>], parts: Vec<Value>) -> Whole<TableAutomaton<'_, M>> {
        let mut automaton = TableAutomaton::new(&self.model);
        let entries = about(&self.model, kept, &parts, &mut automaton);
        Whole { automaton: automaton.with_weaker(), entries, parts }
    }

    /// The answer where some parts alone have no legal order, and a search of them could not pass a return at
    /// this time.
    fn conclude_about(
        &self,
        scope: Scope<'_>,
        kept: &[Kept<M::Op>],
        (parts, reached): (Vec<Value>, u32),
    ) -> Judged {
        let searched = Searched { found: Found::Illegal { reached }, nodes: 0 };
        conclude(&self.model, scope, searched, || self.about_parts(kept, parts))
    }

    /// The answer that a shortcut gives, if it holds.
    pub(crate) fn take_shortcut(
        &self,
        scope: Scope<'_>,
        kept: &[Kept<M::Op>],
        effort: Effort,
    ) -> Option<Judged> {
        let report = |name, case: &Case<M::Op>, budget: &Budget| {
            let judged = report(&self.model, Scope { budget, ..scope }, case, |_| name);
            // What does not hold is left to the search.
            Some(judged).filter(|judged| matches!(judged, Judged::Violation(_)))
        };
        let shortcut = if effort == Effort::Quick { &self.at_first } else { &self.if_hard };
        match shortcut.as_ref()?(kept, scope.budget) {
            Shortcut::Legal => Some(Judged::Linearizable(Method::Direct)),
            Shortcut::Undecided => None,
            Shortcut::IllegalAbout(mut parts) => {
                parts.sort_unstable();
                // Mostly one of them is enough.
                let alone = parts.iter().map(|part| vec![part.clone()]);
                let all = (parts.len() > 1).then(|| parts.clone());
                let sets = alone.chain(all);
                let illegal = first_without_order(&self.model, kept, sets, scope.budget)?;
                Some(self.conclude_about(scope, kept, illegal))
            }
            Shortcut::Illegal { name, until, calls } => {
                let weakened = |at: usize| {
                    let kept = kept[at].clone();
                    Kept { ret: if kept.ret > until { NEVER } else { kept.ret }, ..kept }
                };
                let kept = calls.into_iter().map(weakened).collect();
                let case = Case { begin: Begin::Initially, until, parts: Vec::new(), kept };
                report(name, &case, &scope.budget.share(SHARE_OF_SHORTCUTS))
            }
            Shortcut::IllegalAmong { name, calls } => {
                let from = |begin| Case::around(&self.model, kept, &calls, begin);
                let whole = from(Begin::Initially);
                let mut found = None;
                if whole.kept.len() > calls.len() {
                    // Where others can have made a difference, fewer of them have to what was later.
                    let soon = scope.budget.share(SHARE_OF_LESS);
                    let mut later = calls.iter().rev().map(|&at| Begin::Anyhow(kept[at].inv));
                    found = later.find_map(|begin| report(name, &from(begin), &soon));
                }
                found.or_else(|| report(name, &whole, &scope.budget.share(SHARE_OF_SHORTCUTS)))
            }
        }
    }
}

impl<M: Model> Judge for BySearch<M> {
    fn model_name(&self) -> &str {
        self.model.name()
    }

    fn judge(&self, scope: Scope<'_>, effort: Effort) -> Judged {
        let mut memory = Reservation::new(scope.budget);
        let bytes = scope.calls.len() * size_of::<Kept<M::Op>>();
        if let Err(exhausted) = memory.hold(bytes as u64) {
            return exhausted_at(0, exhausted);
        }
        let left = scope.budget.left();
        let soon = scope.budget.share(SHARE_OF_READING);
        let kept = match read(&self.model, Scope { budget: &soon, ..scope }, &mut memory) {
            Ok(kept) => kept,
            Err(Unread::Misfit(misfit)) => {
                return judge_before(self, &self.model, scope, effort, &misfit);
            }
            Err(Unread::Exhausted(exhausted)) => return exhausted_at(0, exhausted),
        };
        let took = left.saturating_sub(scope.budget.left());
        let scope = Scope { budget: &scope.budget.sooner(took / 2), ..scope };
        if let Some(judged) = self.take_shortcut(scope, &kept, effort) {
            return judged;
        }
        let mut automaton = TableAutomaton::new(&self.model);
        let entries = scope.budget.pace(&kept).map(|kept| {
            let Kept { op, inv, ret, .. } = kept?;
            Ok(Entry { kind: automaton.kind(op), inv: *inv, ret: *ret })
        });
        let mut entries: Vec<Entry> = match entries.collect() {
            Ok(entries) => entries,
            Err(exhausted) => return exhausted_at(0, exhausted),
        };
        // What nobody can have noticed only makes the search harder.
        let share = if effort == Effort::Quick { SHARE_OF_LESS / 10.0 } else { SHARE_OF_LESS };
        drop_dispensable(&automaton, &mut entries, |entry| *entry, &scope.budget.share(share));
        let limits = match effort {
            Effort::Quick => quick(scope.budget, entries.len()),
            Effort::Full { .. } => {
                let budget = scope.budget.share(SHARE_OF_LESS);
                if let Some(illegal) = parts_without_order(&self.model, &kept, &budget) {
                    return self.conclude_about(scope, &kept, illegal);
                }
                Limits { budget: scope.budget, nodes_max: u64::MAX, cancelled: None }
            }
        };
        let searched = automaton.search(&entries, limits);
        conclude(&self.model, scope, searched, || {
            let parts = parts_that_matter(&self.model, &kept, &scope.budget.share(SHARE_OF_LESS));
            match parts.is_empty() {
                true => Whole { automaton: automaton.with_weaker(), entries, parts },
                false => self.about_parts(&kept, parts),
            }
        })
    }
}

/// All calls of an object, what they do, and weaker forms of it.
pub(crate) struct Whole<A> {
    pub(crate) automaton: A,
    pub(crate) entries: Vec<Entry>,
    /// If there are any, only these parts of the object are looked at.
    pub(crate) parts: Vec<Value>,
}

/// Bytes that the name of an owner takes, in tables that grow.
const BYTES_PER_NAME: usize = 8 * size_of::<Owner>();

/// Judges a lock by search, once it is known by which names owners go.
pub(crate) struct ByOwner {
    pub(crate) reentrant: bool,
}

impl Judge for ByOwner {
    fn model_name(&self) -> &str {
        Lock::name_of(self.reentrant)
    }

    fn judge(&self, scope: Scope<'_>, effort: Effort) -> Judged {
        let Scope { history, keyed, calls, .. } = scope;
        let view = |&call: &u32| CallView::new(history, history.calls()[call as usize], keyed);
        let views = || calls.iter().map(view);
        let names = views().filter(|call| !call.argument().is_nil()).count();
        let mut memory = Reservation::new(scope.budget);
        if let Err(exhausted) = memory.hold((names * BYTES_PER_NAME) as u64) {
            return exhausted_at(0, exhausted);
        }
        BySearch::new(Lock::of(self.reentrant, views)).judge(scope, effort)
    }
}

/// A call that the model can make nothing of, and why.
type Misfit = (u32, Malformed);

/// Why the calls of an object were not all read.
#[derive(Debug, thiserror::Error)]
enum Unread {
    #[error("{}", .0.1)]
    Misfit(Misfit),
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
}

/// Judges an object up to the first call that the model can make nothing of. Whatever that one did, it
/// did not before it was invoked: a violation that is found there stands.
pub(crate) fn judge_before<M: Model>(
    judge: &impl Judge,
    model: &M,
    scope: Scope<'_>,
    effort: Effort,
    (call, malformed): &Misfit,
) -> Judged {
    let Scope { history, keyed, .. } = scope;
    let invoke = |call: u32| history.calls()[call as usize].invoke;
    let why = format!("op {}: {malformed}", history.op(invoke(*call)).index());
    let mut calls = &scope.calls[..scope.calls.partition_point(|other| other < call)];
    let mut end = invoke(*call);
    // What has not returned by then says less, and may be no operation of the model either.
    for (at, index) in calls.iter().enumerate().rev() {
        let call = history.calls()[*index as usize];
        let is_open = call.complete().is_some_and(|position| position >= end);
        if is_open && parse_call(model, history, *index, Call::open(call.invoke), keyed).is_err() {
            (calls, end) = (&calls[..at], call.invoke);
        }
    }
    let beginning = history.beginning(end);
    match judge.judge(Scope { history: &beginning, calls, ..scope }, effort) {
        Judged::Linearizable(_) => {
            Judged::Undecided { reached: end + 1, why: Why::Said(why), again: false }
        }
        Judged::Undecided { reached, why: earlier, again } => {
            let why = Why::Said(format!("{why}; before that, {earlier}"));
            Judged::Undecided { reached, why, again }
        }
        violation @ Judged::Violation(_) => violation,
    }
}

/// What the calls of an object say to a model, or the first that says nothing it knows. `memory` holds
/// the calls themselves, and then what their operations own too.
fn read<M: Model>(
    model: &M,
    scope: Scope<'_>,
    memory: &mut Reservation,
) -> Result<Vec<Kept<M::Op>>, Unread> {
    let mut kept = Vec::with_capacity(scope.calls.len());
    let mut bytes = scope.calls.len() * size_of::<Kept<M::Op>>();
    for call in scope.budget.pace(scope.calls) {
        let &call = call?;
        match parse(model, scope.history, call, scope.keyed) {
            Ok(Some(one)) => {
                bytes += model.bytes_of(&one.op);
                memory.hold(bytes as u64)?;
                kept.push(one);
            }
            Ok(None) => {}
            Err(malformed) => return Err(Unread::Misfit((call, malformed))),
        }
    }
    Ok(kept)
}

/// From the result of a search to an answer.
pub(crate) fn conclude<M: Model, A: Weaken>(
    model: &M,
    scope: Scope<'_>,
    searched: Searched,
    whole: impl FnOnce() -> Whole<A>,
) -> Judged {
    let reached = match searched.found {
        Found::Legal if planted(Bug::OrderDenied) => None,
        Found::Legal => return Judged::Linearizable(Method::Search),
        Found::Illegal { reached } => Some(reached),
        Found::GaveUp { reached, why } => {
            let again = why == GaveUp::Nodes;
            return Judged::Undecided { reached, again, why: Why::GaveUp(why) };
        }
    };
    let Whole { mut automaton, entries, parts } = whole();
    let last = entries.last().map_or(0, |last| last.inv);
    prove_illegal(model, scope, &mut automaton, &entries, parts, reached.unwrap_or(last))
}

/// From calls that a search found to be without a legal order to a verified witness.
fn prove_illegal<M: Model>(
    model: &M,
    scope: Scope<'_>,
    automaton: &mut dyn Weaken,
    entries: &[Entry],
    parts: Vec<Value>,
    reached: u32,
) -> Judged {
    let budget = scope.budget.share(SHARE_OF_MINIMISING);
    let draft = minimise(automaton, entries, reached, &budget);
    let case = match draft.spelt_out(model, scope.history, scope.keyed, entries, parts) {
        Ok(case) => case,
        Err((call, malformed)) => return not_judged(scope, call, &malformed),
    };
    let name = |stuck: &Kept<M::Op>| {
        let fork = model.fork_name(&stuck.op);
        let is_like = |call: &Kept<M::Op>| {
            let needs = |op: &M::Op| (model.fork_name(op), model.requires(op));
            needs(&call.op) == needs(&stuck.op)
        };
        // Where nothing else matters, there was nothing between them.
        if let Some(fork) = fork.filter(|_| case.kept.len() > 1 && case.kept.iter().all(is_like)) {
            return fork;
        }
        let (inv, _) = interval(scope.history.calls()[stuck.call as usize]);
        let stuck = entries.partition_point(|entry| entry.inv < inv);
        name(automaton, fork, entries, stuck)
    };
    match report(model, scope, &case, name) {
        // What the search came past is fine all the same.
        Judged::Undecided { why, again, .. } => Judged::Undecided { reached, why, again },
        judged => judged,
    }
}

/// A case without a legal order as a violation, if it is verified; `name` is told which of its calls
/// got stuck.
fn report<M: Model>(
    model: &M,
    scope: Scope<'_>,
    case: &Case<M::Op>,
    name: impl FnOnce(&Kept<M::Op>) -> &'static str,
) -> Judged {
    let case = &shown(case);
    // What it took has to be given back in time, too.
    let budget = scope.budget.share(SHARE_OF_VERIFYING);
    match verify(model, scope.history, scope.calls, scope.keyed, case, &budget) {
        Ok(refutation) => Judged::Violation(Box::new(witness::from_refutation(
            model,
            scope.history,
            scope.keyed,
            case,
            &refutation,
            name(&case.kept[refutation.stuck]),
        ))),
        Err(flaw) => unverified(&flaw),
    }
}

/// A case as it is shown to the verifier.
pub(crate) fn shown<Op: Clone>(case: &Case<Op>) -> Cow<'_, Case<Op>> {
    let mut shown = Cow::Borrowed(case);
    if planted(Bug::WitnessIncomplete) && !case.kept.is_empty() {
        shown.to_mut().kept.remove(0);
    }
    shown
}

/// A violation whose witness did not hold is none.
pub(crate) fn unverified(flaw: &Flaw) -> Judged {
    let why = match flaw {
        Flaw::Exhausted(exhausted) => {
            format!("a violation was found, but {exhausted} before its witness was verified")
        }
        flaw => {
            format!("a violation was found, but its witness did not hold ({flaw}): {CHECKER_BUG}")
        }
    };
    Judged::Undecided { reached: 0, why: Why::Said(why), again: false }
}

/// Nothing is known from the time `reached` on.
pub(crate) fn exhausted_at(reached: u32, exhausted: Exhausted) -> Judged {
    Judged::Undecided { reached, why: Why::GaveUp(GaveUp::Budget(exhausted)), again: false }
}

fn not_judged(scope: Scope<'_>, call: u32, malformed: &Malformed) -> Judged {
    let invoke = scope.history.calls()[call as usize].invoke;
    let index = scope.history.op(invoke).index();
    let why = Why::Said(format!("op {index}: {malformed}"));
    Judged::Undecided { reached: 0, why, again: false }
}
