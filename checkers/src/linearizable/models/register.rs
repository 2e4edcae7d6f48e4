//! The register and compare-and-set register models.

use deposed_history::{Outcome, Value};

use crate::AnomalyKind;
use crate::linearizable::model::{CallView, Malformed, Model};
use crate::linearizable::reductions::{Effect, Reductions};

/// A register: `read`, `write v`, and with `cas` also `cas [from to]`. Initially nil, unless
/// a number is given.
///
/// A cas that failed with the error `precondition` is an observation: the value was not `from`.
#[derive(Debug, Clone, Copy)]
pub struct Register {
    /// Whether `cas` is supported.
    pub cas: bool,
    /// The initial value; nil if `None`.
    pub initial: Option<u32>,
}

/// An operation on a [`Register`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegisterOp {
    /// A read that returned this value.
    Read(Value),
    /// Writes this value.
    Write(Value),
    /// Replaces the first value by the second.
    Cas(Value, Value),
    /// A cas that failed because the register did not hold this value.
    FailedCas(Value),
}

impl Register {
    /// Creates a register that is initially nil.
    pub const fn new(cas: bool) -> Self {
        Self { cas, initial: None }
    }
}

impl RegisterOp {
    /// The value that the operation writes.
    pub(crate) const fn written(&self) -> Option<&Value> {
        match self {
            Self::Write(value) | Self::Cas(_, value) => Some(value),
            Self::Read(_) | Self::FailedCas(_) => None,
        }
    }

    /// The value that the register must hold.
    pub(crate) const fn observed(&self) -> Option<&Value> {
        match self {
            Self::Read(value) | Self::Cas(value, _) => Some(value),
            Self::Write(_) | Self::FailedCas(_) => None,
        }
    }

    /// Whether the operation depends on the register's value and `value` allows it.
    fn is_enabled_by(&self, value: &Value) -> bool {
        match self {
            Self::Read(v) | Self::Cas(v, _) => v == value,
            Self::FailedCas(v) => v != value,
            Self::Write(_) => false,
        }
    }
}

impl Model for Register {
    /// `None` is the unknown state.
    type State = Option<Value>;
    type Op = RegisterOp;

    fn name(&self) -> &str {
        if self.cas { "cas-register" } else { "register" }
    }

    fn parse(&self, call: &CallView<'_>) -> Result<Option<RegisterOp>, Malformed> {
        match (call.f(), call.outcome()) {
            ("read", Outcome::Ok) => Ok(Some(RegisterOp::Read(call.owned()))),
            ("read", _) | ("write", Outcome::Fail) => Ok(None),
            ("write", _) => Ok(Some(RegisterOp::Write(call.owned()))),
            ("cas", outcome) if self.cas => {
                let pair = call.value().as_list().filter(|pair| pair.len() == 2);
                let pair = pair.and_then(|pair| pair.get(0).zip(pair.get(1)));
                let (from, to) = pair.ok_or_else(|| call.bad_value("[expected new]"))?;
                Ok(Some(match outcome {
                    Outcome::Fail => RegisterOp::FailedCas(from.to_value()),
                    _ => RegisterOp::Cas(from.to_value(), to.to_value()),
                }))
            }
            _ if self.cas => Err(call.unknown_function("cas-register", "read, write, cas")),
            _ => Err(call.unknown_function("register", "read, write")),
        }
    }

    fn init(&self) -> Option<Value> {
        Some(self.initial.map_or(Value::Nil, |initial| Value::Int(initial.into())))
    }

    fn step(&self, state: &Option<Value>, op: &RegisterOp) -> Option<Option<Value>> {
        let fits = |wanted: &Value| state.as_ref().is_none_or(|value| value == wanted);
        match op {
            RegisterOp::Read(v) => fits(v).then(|| Some(v.clone())),
            RegisterOp::Write(v) => Some(Some(v.clone())),
            RegisterOp::Cas(from, to) => fits(from).then(|| Some(to.clone())),
            RegisterOp::FailedCas(v) => (state.as_ref() != Some(v)).then(|| state.clone()),
        }
    }

    fn describe(&self, op: &RegisterOp) -> String {
        match op {
            RegisterOp::Read(v) => format!("read {v}"),
            RegisterOp::Write(v) => format!("wrote {v}"),
            RegisterOp::Cas(from, to) => format!("changed {from} to {to}"),
            RegisterOp::FailedCas(v) => format!("found the value not to be {v}"),
        }
    }

    fn describe_state(&self, state: &Option<Value>) -> String {
        match state {
            Some(value) => format!("the value is {value}"),
            None => "the value could be anything".into(),
        }
    }
}

impl Reductions for Register {
    fn is_read_only(&self, op: &RegisterOp) -> bool {
        match op {
            RegisterOp::Read(_) | RegisterOp::FailedCas(_) => true,
            RegisterOp::Cas(from, to) => from == to,
            RegisterOp::Write(_) => false,
        }
    }

    fn requires(&self, op: &RegisterOp) -> Option<Option<Value>> {
        op.observed().cloned().map(Some)
    }

    fn effect(&self, op: &RegisterOp) -> Effect<Option<Value>> {
        op.written().map_or(Effect::ReadOnly, |value| Effect::Sets(Some(value.clone())))
    }

    fn is_exact(&self, op: &RegisterOp) -> bool {
        !matches!(op, RegisterOp::FailedCas(_))
    }

    fn fork_anomaly(&self, op: &RegisterOp) -> Option<AnomalyKind> {
        matches!(op, RegisterOp::Cas(..)).then_some(AnomalyKind::LostUpdate)
    }

    fn unknown_state(&self) -> Option<Option<Value>> {
        Some(None)
    }

    fn relaxed(&self, op: &RegisterOp) -> Option<RegisterOp> {
        match op {
            RegisterOp::Cas(_, to) => Some(RegisterOp::Write(to.clone())),
            _ => None,
        }
    }

    fn dispensable(&self, op: &RegisterOp, kept: &[&RegisterOp]) -> bool {
        op.written().is_none_or(|value| !kept.iter().any(|other| other.is_enabled_by(value)))
    }
}
