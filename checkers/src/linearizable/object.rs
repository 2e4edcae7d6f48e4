//! Splits a history by key. Linearizability is local: a history is linearizable if and only if each
//! object's history is (Herlihy and Wing, 1990).

use deposed_history::{Call, History, Outcome, Position, Value, ValueRef};
use indexmap::IndexMap;
use rustc_hash::FxBuildHasher;

use super::model::CallView;
use super::time::Time;
use crate::id::id_type;
use crate::{Budget, Undecided};

id_type! {
    /// An operation, by its place in [`History::calls`]. Ids ascend with invocation time.
    pub(crate) struct CallId;
}

impl CallId {
    /// The operation of `history` that was invoked at `time`.
    pub(crate) fn invoked_at(history: &History, time: Time) -> Self {
        Self::new(history.calls().partition_point(|call| Time::at(call.invocation()) < time))
    }

    /// Looks the operation up in the history that it belongs to.
    pub(crate) fn call(self, history: &History) -> Call {
        history.calls()[self.index()]
    }
}

/// The operations on one object.
#[derive(Debug)]
pub(crate) struct Object {
    /// The key, if the history is keyed.
    pub(crate) key: Option<Value>,
    /// The operations, by invocation time.
    pub(crate) calls: Vec<CallId>,
    /// An upper bound on the positions of the object's events.
    pub(crate) last: Position,
}

impl Object {
    /// The single object of an unkeyed history.
    pub(crate) fn whole(history: &History) -> Self {
        let calls = CallId::range(history.calls().len()).collect();
        Self { key: None, calls, last: Position::new(history.len().saturating_sub(1)) }
    }
}

/// One object to check, with its history and budget.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) history: &'a History,
    /// Whether values are `[key, value]` pairs.
    pub(crate) keyed: bool,
    /// The object's operations, by invocation time.
    pub(crate) calls: &'a [CallId],
    pub(crate) budget: &'a Budget,
}

impl<'a> Scope<'a> {
    /// An operation as a model sees it.
    pub(crate) fn view(&self, id: CallId) -> CallView<'a> {
        CallView::new(self.history, id.call(self.history), self.keyed)
    }
}

/// The objects of a history, in order of first use.
#[derive(Debug)]
pub(crate) struct Objects {
    pub(crate) objects: Vec<Object>,
    /// Operations of a keyed history that lack a key and did not fail.
    pub(crate) keyless: Vec<CallId>,
}

/// Splits a history into objects. If `keyed`, values are `[key, value]` pairs.
pub(crate) fn split(history: &History, keyed: bool) -> Objects {
    if !keyed {
        return Objects { objects: vec![Object::whole(history)], keyless: Vec::new() };
    }
    let mut objects: IndexMap<ValueRef<'_>, Object, FxBuildHasher> = IndexMap::default();
    let mut keyless = Vec::new();
    for (id, &call) in (0..).map(CallId::new).zip(history.calls()) {
        let Some(key) = key_of(history, call) else {
            if call.outcome() != Outcome::Fail {
                keyless.push(id);
            }
            continue;
        };
        let new = || Object { key: Some(key.to_value()), calls: Vec::new(), last: Position::FIRST };
        let object = objects.entry(key).or_insert_with(new);
        object.calls.push(id);
        object.last = object.last.max(call.last_event());
    }
    Objects { objects: objects.into_values().collect(), keyless }
}

/// Reports operations without a key as undecided.
pub(crate) fn without_key(history: &History, keyless: &[CallId]) -> Option<Undecided> {
    let first = keyless.first()?.call(history).invocation();
    let last = keyless.iter().map(|id| id.call(history).last_event()).max()?;
    let reason = format!(
        "{} operations have no [key value] pair as value, the first at op {}",
        keyless.len(),
        history.op(first).index()
    );
    Some(Undecided::new((first, last), reason))
}

/// The key of the invocation, or else of the completion.
fn key_of(history: &History, call: Call) -> Option<ValueRef<'_>> {
    let key_at = |position: Position| Some(history.op(position).pair()?.0);
    key_at(call.invocation()).or_else(|| call.completion().and_then(key_at))
}
