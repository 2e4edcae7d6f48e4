//! The set model.

use std::sync::Arc;

use deposed_history::{Outcome, Value, ValueRef};

use super::elements::Elements;
use crate::linearizable::model::{CallView, Malformed, Model};
use crate::linearizable::reductions::{Effect, Reductions};

/// A set: `add v`, `read` of all its elements. Initially empty.
#[derive(Debug, Clone, Copy)]
pub struct Set;

/// An operation on a [`Set`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SetOp {
    /// Adds an element.
    Add(Value),
    /// A read that returned these elements, sorted and deduplicated.
    Read(Arc<[Value]>),
}

/// The known elements of a [`Set`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SetState {
    elements: Elements,
    /// False if the set may contain other, unknown elements.
    complete: bool,
}

impl SetState {
    fn complete(elements: &Arc<[Value]>) -> Self {
        Self { elements: Elements::new(elements), complete: true }
    }
}

/// The approximate size of `value` in bytes.
fn value_bytes(value: &Value) -> usize {
    let own = match value {
        Value::Str(text) | Value::Keyword(text) => text.len(),
        Value::List(items) | Value::Set(items) => items.iter().map(value_bytes).sum(),
        Value::Map(pairs) => {
            pairs.iter().map(|(other, v)| value_bytes(other) + value_bytes(v)).sum()
        }
        _ => 0,
    };
    size_of::<Value>() + own
}

impl Model for Set {
    type State = SetState;
    type Op = SetOp;

    fn name(&self) -> &str {
        "set"
    }

    fn parse(&self, call: &CallView<'_>) -> Result<Option<SetOp>, Malformed> {
        match (call.f(), call.outcome()) {
            ("read", Outcome::Ok) => {
                let mut elements = elements(call)?;
                if let Some(elements) = Arc::get_mut(&mut elements) {
                    elements.sort_unstable();
                }
                if elements.windows(2).any(|pair| pair[0] == pair[1]) {
                    elements = elements.chunk_by(Value::eq).map(|same| same[0].clone()).collect();
                }
                Ok(Some(SetOp::Read(elements)))
            }
            ("read", _) | ("add", Outcome::Fail) => Ok(None),
            ("add", _) => Ok(Some(SetOp::Add(call.owned()))),
            _ => Err(call.unknown_function(self.name(), "add, read")),
        }
    }

    fn init(&self) -> SetState {
        SetState::complete(&[].into())
    }

    fn step(&self, state: &SetState, op: &SetOp) -> Option<SetState> {
        match op {
            SetOp::Add(v) => {
                let mut state = state.clone();
                state.elements.insert(v);
                Some(state)
            }
            SetOp::Read(elements) => {
                let fits = state.elements.is_subset(elements);
                match state.complete {
                    true => (fits && elements.len() == state.elements.len()).then(|| state.clone()),
                    false => fits.then(|| SetState::complete(elements)),
                }
            }
        }
    }

    fn state_bytes(&self, state: &SetState, _op: &SetOp) -> usize {
        state.elements.bytes()
    }

    fn op_bytes(&self, op: &SetOp) -> usize {
        match op {
            SetOp::Add(_) => 0,
            SetOp::Read(elements) => elements.iter().map(value_bytes).sum(),
        }
    }

    fn describe(&self, op: &SetOp) -> String {
        match op {
            SetOp::Add(v) => format!("added {v}"),
            SetOp::Read(elements) => format!("read {{{}}}", joined(elements.iter())),
        }
    }

    fn describe_state(&self, state: &SetState) -> String {
        let elements = joined(state.elements.to_vec().into_iter());
        if state.complete {
            format!("the set is {{{elements}}}")
        } else {
            format!("the set has at least {{{elements}}}")
        }
    }
}

impl Reductions for Set {
    fn requires(&self, op: &SetOp) -> Option<SetState> {
        match op {
            SetOp::Read(elements) => Some(SetState::complete(elements)),
            SetOp::Add(_) => None,
        }
    }

    fn effect(&self, op: &SetOp) -> Effect<SetState> {
        if matches!(op, SetOp::Read(_)) { Effect::ReadOnly } else { Effect::Grows }
    }

    /// Elements are never removed.
    fn rules_out(&self, state: &SetState, op: &SetOp) -> bool {
        match op {
            SetOp::Read(elements) => !state.elements.is_subset(elements),
            SetOp::Add(_) => false,
        }
    }

    fn unknown_state(&self) -> Option<SetState> {
        Some(SetState { complete: false, ..self.init() })
    }

    /// An add affects only the reads that contain its element.
    fn dispensable(&self, op: &SetOp, kept: &[&SetOp]) -> bool {
        match op {
            SetOp::Read(_) => true,
            SetOp::Add(v) => !kept
                .iter()
                .any(|other| matches!(other, SetOp::Read(seen) if seen.binary_search(v).is_ok())),
        }
    }
}

/// The elements that a read returned; nil counts as empty. An exact-size iterator avoids a
/// temporary vector, which would fragment the heap as reads grow.
fn elements(call: &CallView<'_>) -> Result<Arc<[Value]>, Malformed> {
    match call.value() {
        ValueRef::Nil => Ok([].into()),
        ValueRef::List(items) => Ok(items.iter().map(ValueRef::to_value).collect()),
        _ => Err(call.bad_value("a list")),
    }
}

fn joined<'v>(values: impl Iterator<Item = &'v Value>) -> String {
    let texts: Vec<String> = values.map(ToString::to_string).collect();
    texts.join(", ")
}
