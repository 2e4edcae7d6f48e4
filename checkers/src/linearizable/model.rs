//! Sequential specifications that histories are checked against.

use std::fmt::Debug;
use std::hash::Hash;

use deposed_history::{Call, ClientId, History, OpRef, Outcome, PRECONDITION, Value, ValueRef};

/// The sequential specification of an object: its operations and their effect on its state.
///
/// To check a model, also implement [`Reductions`](super::Reductions) for it; an empty `impl` works.
pub trait Model: Send + Sync {
    /// The state of the object.
    type State: Clone + Eq + Hash + Debug + Send + Sync + 'static;
    /// An operation with its argument and, if known, its result.
    type Op: Clone + Eq + Hash + Debug + Send + Sync;

    /// The model's name, such as `cas-register`.
    fn name(&self) -> &str;

    /// Parses an operation that succeeded, is indeterminate, or failed with [`PRECONDITION`].
    /// Returns `None` if it constrains nothing, like an indeterminate read.
    ///
    /// # Errors
    /// If the model has no such function, or its value has the wrong shape. Only the operations
    /// before it are then checked.
    fn parse(&self, call: &CallView<'_>) -> Result<Option<Self::Op>, Malformed>;

    /// The initial state.
    fn init(&self) -> Self::State;

    /// The state after `op`, or `None` if `op` and its result are illegal in `state`.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;

    /// The approximate heap bytes that `op` allocated to produce `state`, for the memory budget.
    fn state_bytes(&self, _state: &Self::State, _op: &Self::Op) -> usize {
        0
    }

    /// The approximate heap bytes that `op` owns, for the memory budget.
    fn op_bytes(&self, _op: &Self::Op) -> usize {
        0
    }

    /// Describes an operation in the past tense: `read 5`, `wrote 3`.
    fn describe(&self, op: &Self::Op) -> String;

    /// Describes a state as a clause: `the value is 5`.
    fn describe_state(&self, state: &Self::State) -> String {
        format!("the state is {state:?}")
    }
}

/// An operation that the model cannot parse.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(String);

/// An invocation and its completion, as passed to [`Model::parse`].
#[derive(Debug, Clone, Copy)]
pub struct CallView<'h> {
    invocation: OpRef<'h>,
    completion: Option<OpRef<'h>>,
    outcome: Outcome,
    keyed: bool,
}

impl<'h> CallView<'h> {
    /// Creates a view of `call`. If `keyed`, values are `[key, value]` pairs and the key is hidden.
    pub fn new(history: &'h History, call: Call, keyed: bool) -> Self {
        Self {
            invocation: history.op(call.invocation()),
            completion: call.completion().map(|position| history.op(position)),
            outcome: call.outcome(),
            keyed,
        }
    }

    /// The function name, such as `read`.
    pub fn f(&self) -> &'h str {
        self.invocation.f()
    }

    /// The outcome: ok, fail or info.
    pub const fn outcome(&self) -> Outcome {
        self.outcome
    }

    /// The client process.
    pub fn process(&self) -> ClientId {
        // Only clients have calls.
        self.invocation.process().client_id().unwrap_or(ClientId(u32::MAX))
    }

    /// Whether the operation failed because its comparison was evaluated and found false.
    pub fn is_precondition(&self) -> bool {
        self.outcome == Outcome::Fail
            && self.completion.is_some_and(|op| op.error().as_str() == Some(PRECONDITION))
    }

    /// The value of an `ok` completion if it is not nil, otherwise the invocation's. Values of
    /// other completions are ignored, since they may hold an error.
    pub fn value(&self) -> ValueRef<'h> {
        match self.acknowledgement().map(|op| self.unkeyed(op.value())) {
            Some(value) if !value.is_nil() => value,
            _ => self.argument(),
        }
    }

    fn acknowledgement(&self) -> Option<OpRef<'h>> {
        self.completion.filter(|_| self.outcome == Outcome::Ok)
    }

    /// The invocation's value without its key.
    pub fn argument(&self) -> ValueRef<'h> {
        self.unkeyed(self.invocation.value())
    }

    /// An owned copy of [`CallView::value`].
    pub fn owned(&self) -> Value {
        self.value().to_value()
    }

    /// Builds the error for an unsupported function.
    pub fn unknown_function(&self, model: &str, known: &str) -> Malformed {
        Malformed(format!("the model {model} has no operation {} (it has {known})", self.f()))
    }

    /// Builds the error for a value of the wrong shape.
    pub fn bad_value(&self, expected: &str) -> Malformed {
        Malformed(format!("{} needs {expected}, not {}", self.f(), self.value()))
    }

    fn unkeyed(&self, value: ValueRef<'h>) -> ValueRef<'h> {
        if !self.keyed {
            return value;
        }
        match value {
            ValueRef::List(pair) if pair.len() == 2 => pair.get(1).unwrap_or(ValueRef::Nil),
            _ => ValueRef::Nil,
        }
    }
}
