//! Register operations over interned values.

use std::num::NonZeroU32;

use deposed_history::{Outcome, ValueRef};
use index_vec::{IndexVec, index_vec};
use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

use crate::graph::Node;
use crate::id::id_type;
use crate::linearizable::model::Model as _;
use crate::linearizable::models::Register;
use crate::linearizable::object::Scope;
use crate::linearizable::operation::MalformedOp;
use crate::linearizable::time::Time;

id_type! {
    /// A value of one register.
    pub(crate) struct ValueId;
    /// An operation of a [`RegisterHistory`].
    pub(crate) struct OpId;
}

impl From<OpId> for Node {
    fn from(op: OpId) -> Self {
        Self::new(op.index())
    }
}

impl From<Node> for OpId {
    fn from(node: Node) -> Self {
        Self::new(node.index())
    }
}

impl ValueId {
    /// The value that the register has before any write.
    pub(crate) const INITIAL: Self = Self(NonZeroU32::MIN);
}

/// The function of a register operation, with its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Read(ValueId),
    Write(ValueId),
    /// A cas between two different values.
    Cas {
        from: ValueId,
        to: ValueId,
    },
    /// A cas that failed because the register did not hold this value.
    FailedCas(ValueId),
}

impl Action {
    /// The value that the operation writes.
    pub(crate) const fn written(self) -> Option<ValueId> {
        match self {
            Self::Write(value) | Self::Cas { to: value, .. } => Some(value),
            Self::Read(_) | Self::FailedCas(_) => None,
        }
    }

    /// The value that the register must hold.
    pub(crate) const fn observed(self) -> Option<ValueId> {
        match self {
            Self::Read(value) | Self::Cas { from: value, .. } => Some(value),
            Self::Write(_) | Self::FailedCas(_) => None,
        }
    }

    /// The value that the register holds afterwards; unknown for a failed cas.
    pub(crate) fn resulting(self) -> Option<ValueId> {
        self.written().or(self.observed())
    }

    pub(crate) const fn is_read(self) -> bool {
        matches!(self, Self::Read(_))
    }

    pub(crate) const fn is_cas(self) -> bool {
        matches!(self, Self::Cas { .. })
    }

    /// Turns a cas into a write, and leaves other operations unchanged.
    pub(crate) fn relaxed(self) -> Self {
        self.written().map_or(self, Self::Write)
    }

    /// The same operation on other values.
    pub(crate) fn map(self, mut rename: impl FnMut(ValueId) -> ValueId) -> Self {
        match self {
            Self::Read(value) => Self::Read(rename(value)),
            Self::Write(value) => Self::Write(rename(value)),
            Self::Cas { from, to } => Self::Cas { from: rename(from), to: rename(to) },
            Self::FailedCas(value) => Self::FailedCas(rename(value)),
        }
    }
}

/// A register operation with its real-time interval.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Operation {
    pub(crate) action: Action,
    pub(crate) invoked: Time,
    /// [`Time::NEVER`] if the operation is optional.
    pub(crate) returned: Time,
}

impl Operation {
    /// Whether a linearization may omit this operation.
    pub(crate) fn is_optional(&self) -> bool {
        self.returned == Time::NEVER
    }
}

/// The history of one register.
#[derive(Debug)]
pub(crate) struct RegisterHistory {
    /// Sorted by invocation time.
    pub(crate) ops: IndexVec<OpId, Operation>,
    /// The number of values, including the initial one.
    pub(crate) value_count: usize,
}

impl RegisterHistory {
    /// Parses an object's operations, dropping those that constrain nothing. Unlike the model's own
    /// parser, this copies no values.
    pub(crate) fn parse(model: Register, scope: Scope<'_>) -> Result<Self, MalformedOp> {
        let Scope { history, calls, .. } = scope;
        let mut ops = Vec::with_capacity(calls.len());
        let mut values: IndexSet<ValueRef<'_>, FxBuildHasher> = IndexSet::default();
        values.insert(model.initial.map_or(ValueRef::Nil, |initial| ValueRef::Int(initial.into())));
        let mut intern = |value| ValueId::new(values.insert_full(value).0);
        for &call in calls {
            let view = scope.view(call);
            let value = view.value();
            let action = match (view.f(), view.outcome(), value.as_pair()) {
                ("read", Outcome::Ok, _) => Action::Read(intern(value)),
                ("read", ..) | ("write", Outcome::Fail, _) => continue,
                ("write", ..) => Action::Write(intern(value)),
                (_, Outcome::Fail, _) if !view.is_precondition() => continue,
                ("cas", outcome, Some((from, to))) if model.cas => {
                    match (outcome, intern(from), intern(to)) {
                        (Outcome::Fail, from, _) => Action::FailedCas(from),
                        (_, from, to) if from != to => Action::Cas { from, to },
                        // A cas that leaves the value unchanged is a read.
                        (Outcome::Ok, from, _) => Action::Read(from),
                        (Outcome::Info, ..) => continue,
                    }
                }
                _ => {
                    let error = model.parse(&view).err();
                    let error = error.unwrap_or_else(|| view.bad_value("[expected new]"));
                    return Err(MalformedOp { call, error });
                }
            };
            let (invoked, returned) = Time::interval(call.call(history));
            ops.push(Operation { action, invoked, returned });
        }
        Ok(Self { ops: ops.into(), value_count: values.len() })
    }

    /// A table with `item` for each value.
    pub(crate) fn per_value<T: Clone>(&self, item: T) -> IndexVec<ValueId, T> {
        index_vec![item; self.value_count]
    }
}
