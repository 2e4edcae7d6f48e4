//! The model of a lock with an owner.

use deposed_history::{ClientId, Outcome, Value, ValueRef};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::AnomalyKind;
use crate::linearizable::model::{CallView, Malformed, Model};
use crate::linearizable::reductions::{Effect, Reductions};

/// A lock that only its owner may release. Initially free.
///
/// A release may identify the owner by the acquire's argument, by the acquire's result, or, without
/// a value, by coming from the same process. An indeterminate acquire may have been given any name
/// that its process received at another time, or any name that was released before a known acquire
/// returned it.
///
/// If every result is a map with a `client` field, as in Jepsen's Hazelcast tests, that field alone
/// names the owner and arguments are ignored.
#[derive(Debug, Clone)]
pub struct Lock {
    /// Whether every result has a `client` field.
    by_client: bool,
    /// The owners named by releases.
    referenced: FxHashSet<Owner>,
    /// The names that acquires returned to each process.
    returned: FxHashMap<ClientId, Vec<Owner>>,
    /// Names that were released without an earlier acquire known to have used them.
    unmatched: Vec<Owner>,
    /// Whether every owner has exactly one name.
    has_single_names: bool,
}

/// The identity under which a lock is acquired or released.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display)]
pub enum Owner {
    /// The client process, if the operation has no value.
    #[strum(to_string = "process {0}")]
    Process(ClientId),
    /// The operation's argument or result.
    #[strum(to_string = "{0}")]
    Name(Value),
}

impl Owner {
    fn named(name: ValueRef<'_>) -> Option<Self> {
        (!name.is_nil()).then(|| Self::Name(name.to_value()))
    }
}

/// An operation on a [`Lock`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum LockOp {
    /// An acquire by this owner, with the names under which it may be released.
    Acquire(Owner, Vec<Owner>),
    /// A release by this owner.
    Release(Owner),
}

/// The state of a [`Lock`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum LockState {
    /// The lock is free.
    Free,
    /// The lock is held by the owner of these names.
    Held(Vec<Owner>),
    /// The lock may be free or held by anyone.
    Unknown,
}

impl Lock {
    /// The model's name.
    pub(crate) const NAME: &str = "lock";

    /// Builds the model from the owner names that occur in a lock's operations.
    pub fn from_calls<'h, Calls: Iterator<Item = CallView<'h>>>(calls: impl Fn() -> Calls) -> Self {
        let answered = || calls().filter(|call| call.outcome() == Outcome::Ok);
        let mut lock = Self {
            by_client: answered().next().is_some()
                && answered().all(|call| client(&call).is_some()),
            referenced: FxHashSet::default(),
            returned: FxHashMap::default(),
            unmatched: Vec::new(),
            has_single_names: true,
        };
        let all = |f| calls().filter(move |call| call.f() == f && call.outcome() != Outcome::Fail);
        let referenced: FxHashSet<Owner> = all("release").map(|call| lock.owner(&call)).collect();
        let mut returned: FxHashMap<ClientId, Vec<Owner>> = FxHashMap::default();
        let mut known = FxHashSet::default();
        let mut unmatched = FxHashSet::default();
        for call in calls().filter(|call| call.outcome() != Outcome::Fail) {
            let owner = lock.owner(&call);
            let name = lock.result_name(&call);
            if call.f() == "acquire" {
                known.extend([Some(owner), name.clone()].into_iter().flatten());
                let name = name.filter(|name| referenced.contains(name));
                let of_process = returned.entry(call.process()).or_default();
                of_process.extend(name.filter(|name| !of_process.contains(name)));
            } else if !known.contains(&owner) {
                unmatched.insert(owner);
            }
        }
        let mut unmatched: Vec<Owner> =
            unmatched.into_iter().filter(|owner| matches!(owner, Owner::Name(_))).collect();
        unmatched.sort_unstable();
        (lock.referenced, lock.returned, lock.unmatched) = (referenced, returned, unmatched);
        lock.has_single_names = all("acquire").all(|call| lock.names(&call).len() == 1);
        lock
    }

    /// The owner on whose behalf an operation was invoked.
    fn owner(&self, call: &CallView<'_>) -> Owner {
        self.argument_name(call).unwrap_or(Owner::Process(call.process()))
    }

    /// The name in an operation's argument.
    fn argument_name(&self, call: &CallView<'_>) -> Option<Owner> {
        if self.by_client { client(call) } else { Owner::named(call.argument()) }
    }

    /// The name in an operation's result, or else in its argument.
    fn result_name(&self, call: &CallView<'_>) -> Option<Owner> {
        if self.by_client { client(call) } else { Owner::named(call.value()) }
    }

    /// The names by which other operations may refer to the owner of `acquire`; never empty.
    fn names(&self, acquire: &CallView<'_>) -> Vec<Owner> {
        let mut names = vec![Owner::Process(acquire.process())];
        match self.argument_name(acquire) {
            None if acquire.outcome() == Outcome::Info => {
                names.extend(self.returned.get(&acquire.process()).into_iter().flatten().cloned());
                names.extend(self.unmatched.iter().cloned());
            }
            argument => names.extend([argument, self.result_name(acquire)].into_iter().flatten()),
        }
        names.retain(|name| self.referenced.contains(name));
        if names.is_empty() {
            names = vec![self.owner(acquire)];
        }
        names.sort_unstable();
        names.dedup();
        names
    }
}

/// The `client` field of an operation's result.
fn client(call: &CallView<'_>) -> Option<Owner> {
    call.value().get("client").and_then(Owner::named)
}

impl Model for Lock {
    type State = LockState;
    type Op = LockOp;

    fn name(&self) -> &str {
        Self::NAME
    }

    fn parse(&self, call: &CallView<'_>) -> Result<Option<LockOp>, Malformed> {
        match (call.f(), call.outcome()) {
            ("acquire" | "release", Outcome::Fail) => Ok(None),
            ("acquire", _) => Ok(Some(LockOp::Acquire(self.owner(call), self.names(call)))),
            ("release", _) => Ok(Some(LockOp::Release(self.owner(call)))),
            _ => Err(call.unknown_function(self.name(), "acquire, release")),
        }
    }

    fn init(&self) -> LockState {
        LockState::Free
    }

    fn step(&self, state: &LockState, op: &LockOp) -> Option<LockState> {
        use LockState::{Free, Held, Unknown};
        match (op, state) {
            (LockOp::Acquire(_, names), Free | Unknown) => Some(Held(names.clone())),
            (LockOp::Release(caller), Held(names)) if names.contains(caller) => Some(Free),
            (LockOp::Release(_), Unknown) => Some(Free),
            _ => None,
        }
    }

    fn state_bytes(&self, state: &LockState, _op: &LockOp) -> usize {
        match state {
            LockState::Held(names) => size_of_val(&names[..]),
            _ => 0,
        }
    }

    fn op_bytes(&self, op: &LockOp) -> usize {
        match op {
            LockOp::Acquire(_, names) => size_of_val(&names[..]),
            LockOp::Release(_) => 0,
        }
    }

    fn describe(&self, op: &LockOp) -> String {
        match op {
            LockOp::Acquire(Owner::Process(_), _) => "acquired the lock".into(),
            LockOp::Acquire(Owner::Name(name), _) => format!("acquired the lock as {name}"),
            LockOp::Release(Owner::Process(_)) => "released the lock as its holder".into(),
            LockOp::Release(Owner::Name(name)) => format!("released the lock as {name}"),
        }
    }

    fn describe_state(&self, state: &LockState) -> String {
        match state {
            LockState::Free => "the lock is free".into(),
            LockState::Held(names) => {
                let names: Vec<String> = names.iter().map(ToString::to_string).collect();
                format!("{} holds the lock", names.join(", also known as "))
            }
            LockState::Unknown => "the lock could be held or free".into(),
        }
    }
}

impl Reductions for Lock {
    fn requires(&self, op: &LockOp) -> Option<LockState> {
        match op {
            LockOp::Acquire(..) => Some(LockState::Free),
            LockOp::Release(caller) if self.has_single_names => {
                Some(LockState::Held(vec![caller.clone()]))
            }
            LockOp::Release(_) => None,
        }
    }

    fn effect(&self, op: &LockOp) -> Effect<LockState> {
        match op {
            LockOp::Acquire(_, names) => Effect::Sets(LockState::Held(names.clone())),
            LockOp::Release(_) => Effect::Sets(LockState::Free),
        }
    }

    fn is_exact(&self, op: &LockOp) -> bool {
        self.has_single_names || matches!(op, LockOp::Acquire(..))
    }

    fn fork_anomaly(&self, op: &LockOp) -> Option<AnomalyKind> {
        Some(if matches!(op, LockOp::Acquire(..)) {
            AnomalyKind::HeldTwice
        } else {
            AnomalyKind::ReleasedTwice
        })
    }

    /// Acquires and releases by the same owner affect each other.
    fn dispensable(&self, op: &LockOp, kept: &[&LockOp]) -> bool {
        let enables = |one: &LockOp, other: &LockOp| match (one, other) {
            (LockOp::Acquire(_, names), LockOp::Release(caller)) => names.contains(caller),
            _ => false,
        };
        !kept.iter().any(|kept| enables(op, kept) || enables(kept, op))
    }

    fn unknown_state(&self) -> Option<LockState> {
        Some(LockState::Unknown)
    }
}
