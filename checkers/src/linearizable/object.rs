//! Splits a history by key. Linearizability is local: a history is linearizable if and only if each
//! object's history is (Herlihy and Wing, 1990).

use deposed_history::{Call, History, Outcome, Position, Value, Word};

use super::model::CallView;
use super::time::Time;
use crate::budget::Reservation;
use crate::id::{Id, IdVec, id_type};
use crate::interner::Interner;
use crate::{Budget, Exhausted, Undecided};

id_type! {
    /// An operation, by its place in [`History::calls`]. Ids ascend with invocation time.
    pub(crate) struct CallId;
    /// An object, in order of first use.
    struct ObjectId;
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

/// Approximate memory per operation.
const BYTES_PER_OP: usize = 2 * size_of::<CallId>();

/// Approximate memory per object, including its result.
const BYTES_PER_OBJECT: usize = 256;

/// Splits a history into objects. If `keyed`, values are `[key, value]` pairs. Keep `memory` alive
/// as long as the result.
pub(crate) fn split(
    history: &History,
    keyed: bool,
    budget: &Budget,
    memory: &mut Reservation,
) -> Result<Objects, Exhausted> {
    let calls = history.calls();
    let bytes = calls.len() * BYTES_PER_OP;
    memory.hold(bytes as u64)?;
    if !keyed {
        return Ok(Objects { objects: vec![Object::whole(history)], keyless: Vec::new() });
    }
    let mut objects: IdVec<ObjectId, Object> = IdVec::default();
    let mut keyless = Vec::new();
    let mut by_key = Interner::default();
    for call in budget.pace(CallId::range(calls.len()).zip(calls)) {
        let (id, &call) = call?;
        let Some(key) = key_of(history, call) else {
            if call.outcome() != Outcome::Fail {
                keyless.push(id);
            }
            continue;
        };
        let object = match by_key.find(history, key) {
            Some(object) => object,
            None => {
                memory.hold((bytes + (objects.len() + 1) * BYTES_PER_OBJECT) as u64)?;
                by_key.insert(history, key, objects.next_id());
                let key = Some(history.view(key).to_value());
                objects.push(Object { key, calls: Vec::new(), last: Position::FIRST })
            }
        };
        let object = &mut objects[object];
        object.calls.push(id);
        object.last = object.last.max(call.last_event());
    }
    Ok(Objects { objects: objects.raw, keyless })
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
    Some(Undecided { key: None, window: (first, last), reason, known: None })
}

/// The key of the invocation, or else of the completion.
fn key_of(history: &History, call: Call) -> Option<Word> {
    let key_at = |position: Position| Some(history.word_pair(history.op(position).word())?.0);
    key_at(call.invocation()).or_else(|| call.completion().and_then(key_at))
}
