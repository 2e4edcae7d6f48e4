//! The functions of client operations: whether each one writes, and which replies show progress.
//!
//! Recovery, availability and the table of guarantees all rest on these definitions.

use deposed_checkers::READ_RANGE;
use deposed_history::fencing::STALE_TOKEN;
use deposed_history::{Call, History, Op, OpType, PRECONDITION, Value};

/// The `error` of an `acquire` that failed because another client holds the lock.
pub const LOCKED: &str = "locked";

/// The `error` of a transaction that the client has rolled back, as it was asked to.
pub const ROLLED_BACK: &str = "rolled-back";

/// The beginning of the `error` of an operation that the store has aborted and asks its client to retry, as after a
/// serialization failure or a deadlock. A healthy store does that too.
pub const CONFLICT: &str = "conflict";

/// The error of an operation that was never invoked, because a scenario allowed no such operation at
/// the time. Its generator sees it fail, and the history does not have it.
pub const WITHHELD: &str = "withheld";

/// The workload option that says how rarely a lock holder is suspended. At 0 none is, so the plan
/// does not call for a stale token.
pub const SUSPENSION_OPTION: &str = "suspend-one-in";

/// The beginning of the `error` of an operation that failed because the store itself reports its data
/// as damaged or missing.
pub const DAMAGED: &str = "damaged: ";

/// The beginning of the `error` of an operation to which the store returned a value that the client
/// cannot parse, and so cannot have written.
pub const GARBLED: &str = "garbled: ";

/// The beginning of the `error` of an operation whose reply the client could not parse, or died on. Unlike a
/// [`GARBLED`] value, that proves nothing: the reply may only have been cut off.
pub const UNPARSED: &str = "unparsed: ";

/// The function of an operation, as the `f` of a history records it.
///
/// Operations with any other `f` are checked and counted, but are neither reads nor writes to the
/// analysis, so they give no availability and no failover time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum Function {
    /// Reads a register, a log, a volume, a set, a counter or all accounts.
    Read,
    /// Waits for changes of a register.
    Watch,
    /// Sets a register.
    Write,
    /// Removes a register.
    Delete,
    /// Sets a register if it has an expected value.
    Cas,
    /// Sets a register under a new lease.
    PutLeased,
    /// Appends to a log.
    Append,
    /// Adds to a set or a counter.
    Add,
    /// Moves an amount between accounts.
    Transfer,
    /// Runs a transaction of steps `[f, key, value]`. It writes unless every `f` is `r` or `rp`.
    Txn,
    /// Adds an element to a queue.
    Enqueue,
    /// Removes an element from a queue, or returns nil if there is none.
    Dequeue,
    /// Takes a lock.
    Acquire,
    /// Extends the lease of a lock.
    Renew,
    /// Gives a lock up.
    Release,
    /// Writes to a resource under a fencing token.
    FencedWrite,
    /// Appends a record to a partition of a stream.
    Send,
    /// Takes the next records for a consumer.
    Poll,
    /// Marks offsets as consumed by a group.
    Commit,
    /// Takes over the identity of a producer, and leaves a transaction open.
    Begin,
    /// Commits that transaction.
    End,
}

/// The outcome of an operation, as evidence about the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// Nothing: the operation failed or timed out.
    Unserved,
    /// The store answered correctly, but did nothing: a failed precondition, a held lock, a stale
    /// token, a rollback or an empty queue. A store that is stuck or read-only can still answer like this.
    Declined,
    /// The operation did what it is for.
    Progress,
}

impl Function {
    /// Returns the function that a history records as `f`.
    pub fn named(f: &str) -> Option<Self> {
        f.parse().ok()
    }

    /// Returns the function of a recorded operation.
    pub fn of(history: &History, call: &Call) -> Option<Self> {
        Self::named(history.op(call.invocation()).f())
    }

    /// Returns whether an operation with this argument changes the store when it makes progress.
    pub fn writes(self, argument: &Value) -> bool {
        let is_read = |step: &Value| {
            matches!(step.as_list().and_then(|step| step.first()?.as_str()), Some("r" | READ_RANGE))
        };
        match self {
            // A committed offset says nothing about whether partitions take records.
            Self::Read | Self::Watch | Self::Poll | Self::Commit => false,
            Self::Txn => argument.as_list().is_some_and(|steps| !steps.iter().all(is_read)),
            _ => true,
        }
    }
}

impl Answer {
    /// Classifies the completion of an operation.
    pub fn of_completion(event: &Op) -> Self {
        Self::new(&event.f, event.kind, event.value.is_nil(), event.error.as_str())
    }

    /// Classifies a recorded operation.
    pub fn of(history: &History, call: &Call) -> Self {
        call.completion().map(|at| history.op(at)).map_or(Self::Unserved, |event| {
            Self::new(event.f(), event.kind(), event.value().is_nil(), event.error().as_str())
        })
    }

    fn new(f: &str, kind: OpType, is_nil: bool, error: Option<&str>) -> Self {
        match (Function::named(f), kind, error) {
            (Some(Function::Dequeue), OpType::Ok, _) if is_nil => Self::Declined,
            (_, OpType::Ok, _) => Self::Progress,
            (_, OpType::Fail, Some(PRECONDITION | ROLLED_BACK))
            | (Some(Function::Acquire), OpType::Fail, Some(LOCKED))
            | (
                Some(
                    Function::FencedWrite
                    | Function::Renew
                    | Function::Release
                    | Function::Commit
                    | Function::Txn
                    | Function::End,
                ),
                OpType::Fail,
                Some(STALE_TOKEN),
            ) => Self::Declined,
            _ => Self::Unserved,
        }
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::Process;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_correct_refusal_is_not_progress() {
        for (f, kind, value, error, expected) in [
            ("dequeue", OpType::Ok, Value::Int(1), "", Answer::Progress),
            ("dequeue", OpType::Ok, Value::Nil, "", Answer::Declined),
            ("read", OpType::Ok, Value::Nil, "", Answer::Progress),
            ("cas", OpType::Fail, Value::Nil, PRECONDITION, Answer::Declined),
            ("acquire", OpType::Fail, Value::Nil, LOCKED, Answer::Declined),
            ("write", OpType::Fail, Value::Nil, LOCKED, Answer::Unserved),
            ("write", OpType::Info, Value::Nil, "timeout", Answer::Unserved),
        ] {
            let event = Op { error: error.into(), ..Op::new(kind, Process::Client(0), f, value) };
            assert_eq!(Answer::of_completion(&event), expected, "{f} {error}");
        }
    }

    #[test]
    fn a_transaction_writes_if_any_step_does() {
        assert!(!Function::Txn.writes(&json!([["r", 1, null]]).into()));
        assert!(Function::Txn.writes(&json!([["r", 1, null], ["append", 1, 2]]).into()));
    }
}
