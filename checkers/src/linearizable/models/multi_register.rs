//! The model of several registers accessed in transactions.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use deposed_history::{Outcome, Value, ValueRef};
use rpds::RedBlackTreeMapSync;

use super::sharing::{hash, tree_bytes};
use crate::linearizable::model::{CallView, Malformed, Model};
use crate::linearizable::reductions::{Effect, Reductions};

/// Registers by name: `txn [[f register value] ...]` with `f` one of `r`, `read`, `w`, `write`.
#[derive(Debug, Clone, Copy, Default)]
pub struct MultiRegister {
    /// The initial value of every register; nil if `None`.
    pub initial: Option<u32>,
}

impl MultiRegister {
    /// The initial value of every register.
    fn initial_value(self) -> Value {
        self.initial.map(i64::from).into()
    }
}

/// A transaction on a [`MultiRegister`]: its accesses in order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MultiRegisterOp(pub Arc<[Access]>);

/// One access to one register.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Access {
    /// A register and the value read from it.
    Read(Value, Value),
    /// A register and the value written to it.
    Write(Value, Value),
}

impl Access {
    const fn is_write(&self) -> bool {
        matches!(self, Self::Write(..))
    }
}

/// The known values of a [`MultiRegister`].
#[derive(Debug, Clone)]
pub struct MultiRegisterState {
    known: RedBlackTreeMapSync<Value, Value>,
    /// The sum of the hashes of the entries of `known`.
    hash: u64,
    /// Whether absent registers have the initial value rather than an unknown one.
    complete: bool,
}

impl MultiRegisterOp {
    /// Filters the accesses. Returns `None` if none remain.
    fn filtered(&self, keep: impl Fn(&Access) -> bool) -> Option<Self> {
        let left: Arc<[Access]> = self.0.iter().filter(|access| keep(access)).cloned().collect();
        (!left.is_empty()).then_some(Self(left))
    }
}

fn parse_access(item: ValueRef<'_>) -> Option<Access> {
    let items = item.as_list().filter(|items| items.len() == 3)?;
    let f = items.get(0)?;
    let register = items.get(1)?.to_value();
    let value = items.get(2)?.to_value();
    match f.as_str()? {
        "r" | "read" => Some(Access::Read(register, value)),
        "w" | "write" => Some(Access::Write(register, value)),
        _ => None,
    }
}

impl Model for MultiRegister {
    type State = MultiRegisterState;
    type Op = MultiRegisterOp;

    fn name(&self) -> &str {
        "multi-register"
    }

    fn parse(&self, call: &CallView<'_>) -> Result<Option<MultiRegisterOp>, Malformed> {
        if !matches!(call.f(), "txn" | "read" | "write") {
            return Err(call.unknown_function(self.name(), "txn, read, write"));
        }
        if call.outcome() == Outcome::Fail {
            return Ok(None);
        }
        let accesses: Option<Arc<[Access]>> =
            call.value().as_list().and_then(|items| items.iter().map(parse_access).collect());
        let expected = "[[\"r\" or \"w\" register value] ...]";
        let op = MultiRegisterOp(accesses.ok_or_else(|| call.bad_value(expected))?);
        Ok(op.filtered(|access| access.is_write() || call.outcome() == Outcome::Ok))
    }

    fn init(&self) -> MultiRegisterState {
        MultiRegisterState::empty(true)
    }

    fn step(&self, state: &MultiRegisterState, op: &MultiRegisterOp) -> Option<MultiRegisterState> {
        let mut state = state.clone();
        let initial = self.initial_value();
        for access in &*op.0 {
            match access {
                Access::Write(register, value) => {
                    state.set(register, value, &initial);
                }
                Access::Read(register, value) => match state.known.get(register) {
                    Some(known) if known == value => {}
                    Some(_) => return None,
                    None if !state.complete => state.set(register, value, &initial),
                    None if *value == initial => {}
                    None => return None,
                },
            }
        }
        Some(state)
    }

    fn state_bytes(&self, state: &MultiRegisterState, op: &MultiRegisterOp) -> usize {
        op.0.len() * tree_bytes::<(Value, Value)>(state.known.size())
    }

    fn op_bytes(&self, op: &MultiRegisterOp) -> usize {
        op.0.len() * size_of::<Access>()
    }

    fn describe(&self, op: &MultiRegisterOp) -> String {
        let parts: Vec<String> =
            op.0.iter()
                .map(|access| match access {
                    Access::Read(register, value) => format!("read {register} = {value}"),
                    Access::Write(register, value) => format!("wrote {register} = {value}"),
                })
                .collect();
        parts.join(" and ")
    }

    fn describe_state(&self, state: &MultiRegisterState) -> String {
        let known: Vec<String> =
            state.known.iter().map(|(register, value)| format!("{register} = {value}")).collect();
        match (known.is_empty(), state.complete) {
            (true, true) => format!("all registers are {}", self.initial_value()),
            (true, false) => "the registers could be anything".into(),
            (false, _) => format!("the registers are {}", known.join(", ")),
        }
    }
}

impl Reductions for MultiRegister {
    fn effect(&self, op: &MultiRegisterOp) -> Effect<MultiRegisterState> {
        if op.0.iter().any(Access::is_write) { Effect::Arbitrary } else { Effect::ReadOnly }
    }

    fn unknown_state(&self) -> Option<MultiRegisterState> {
        Some(MultiRegisterState::empty(false))
    }

    /// Drops the reads.
    fn relaxed(&self, op: &MultiRegisterOp) -> Option<MultiRegisterOp> {
        op.filtered(Access::is_write).filter(|writes| writes != op)
    }

    /// A write affects only reads of its value.
    fn dispensable(&self, op: &MultiRegisterOp, kept: &[&MultiRegisterOp]) -> bool {
        op.0.iter().all(|access| match access {
            Access::Read(..) => true,
            Access::Write(register, value) => !kept.iter().any(|other| {
                other.0.iter().any(
                    |access| matches!(access, Access::Read(r, v) if r == register && v == value),
                )
            }),
        })
    }
}

impl MultiRegisterState {
    fn empty(complete: bool) -> Self {
        Self { known: RedBlackTreeMapSync::new_sync(), hash: 0, complete }
    }

    /// Sets a register. Complete states omit initial values, so that equal states compare equal.
    fn set(&mut self, register: &Value, value: &Value, initial: &Value) {
        if let Some(old) = self.known.get(register) {
            self.hash = self.hash.wrapping_sub(hash(&(register, old)));
        }
        if self.complete && value == initial {
            self.known.remove_mut(register);
        } else {
            self.known.insert_mut(register.clone(), value.clone());
            self.hash = self.hash.wrapping_add(hash(&(register, value)));
        }
    }
}

impl PartialEq for MultiRegisterState {
    fn eq(&self, other: &Self) -> bool {
        let is_same = || self.known.ptr_eq(&other.known) || self.known.iter().eq(&other.known);
        self.hash == other.hash && self.complete == other.complete && is_same()
    }
}

impl Eq for MultiRegisterState {}

impl Hash for MultiRegisterState {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}
