//! A typed view of the bundled workloads' operations, for clients written in Rust.

use deposed_core::text_value::{READ_TEXT, WRITE_TEXT};
use deposed_core::{ClientError, Invocation};
use deposed_history::Value;

/// The start of every key that names a log. The client protocol has one `read` for registers, logs
/// and the volume, and tells them apart by the key.
pub(crate) const LOG_PREFIX: &str = "log-";
/// The key of the shared volume.
pub(crate) const VOLUME: &str = "volume";

/// The number of partitions of every stream. Those of `events` are `events-0` to `events-3`.
pub const STREAM_PARTITIONS: usize = 4;

/// A decoded [`Invocation`].
///
/// Each variant names the result to pass to [`ClientOperation::complete`]; where it names none, pass
/// [`Value::Nil`]. Objects are created on first use.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are described with their variants")]
pub enum ClientOperation<'a> {
    /// `read` of a register. The result is its value, or nil if it does not exist.
    Read { key: &'a str },
    /// `write` to a register.
    Write { key: &'a str, value: i64 },
    /// `write-text` to a register. The text has only ASCII letters, digits and `-`, and may be large.
    WriteText { key: &'a str, text: &'a str },
    /// `read-text` of a register. The result is its text as it is stored, or nil if it does not exist.
    ReadText { key: &'a str },
    /// `delete` of a register. It succeeds if the register does not exist, too.
    Delete { key: &'a str },
    /// `cas`: set a register to `new` if it holds `old`, or else fail the precondition.
    Cas { key: &'a str, old: i64, new: i64 },
    /// `append` of a unique id to a log. The optional result is `{id, node, epoch}`.
    Append { key: &'a str, id: &'a str },
    /// `read` of a log. The result is `{values: [id, ...]}`, optionally with `node` and `epoch`.
    ReadLog { key: &'a str },
    /// `acquire` of a lock. The result is `{token}`, with `lease_ms` if the lock can expire.
    Acquire { lock: &'a str },
    /// `renew` of a held lock. The result is as for `acquire`.
    Renew { lock: &'a str, token: i64 },
    /// `release` of a held lock.
    Release { lock: &'a str, token: i64 },
    /// `fenced-write` to the resource guarded by the lock `key` or, without a token, through the
    /// primary. The optional result is `{id, node, epoch}`.
    FencedWrite { key: &'a str, token: Option<i64>, id: &'a str, value: i64 },
    /// `read` of the shared volume. The result is `{last: id}`.
    ReadVolume,
    /// `put-leased`: set a register to 1 under a new lease. The result is the granted `{lease_ms}`.
    PutLeased { key: &'a str, lease_ms: i64 },
    /// `list-txn`, in which writes append. The result has one list of elements per read.
    ListTxn(Vec<MicroOp>),
    /// `replica-txn`: a `list-txn` that only reads, on the client's own node even if that is a replica.
    ReplicaTxn(Vec<MicroOp>),
    /// `range-txn`: a `list-txn` that may also read ranges. The result of such a read is
    /// `[[key, elements], ...]`, in the order of the keys. As a `remove-txn`, it may also remove lists.
    RangeTxn(Vec<MicroOp>),
    /// `rollback-txn`: a `list-txn` that is rolled back after its last step, and then fails with
    /// [`ROLLED_BACK`](deposed_core::ROLLED_BACK).
    RollbackTxn(Vec<MicroOp>),
    /// `register-txn`. The result has one value, or nil, per read.
    RegisterTxn(Vec<MicroOp>),
    /// `bank-transfer` between two different accounts. Balances start at 0 and may be negative.
    BankTransfer { from: i64, to: i64, amount: i64 },
    /// `bank-read`. The result lists the balances of the accounts `0..accounts`.
    BankRead { accounts: i64 },
    /// `set-add` of a unique element.
    SetAdd(i64),
    /// `set-read`. The result lists all elements, in any order.
    SetRead,
    /// `counter-add` of an amount.
    CounterAdd(i64),
    /// `counter-read`. The result is the counter's value, initially 0.
    CounterRead,
    /// `enqueue` of a unique element.
    Enqueue(i64),
    /// `dequeue`. The result is the removed element, or nil if the queue is empty.
    Dequeue,
    /// `ack` of the element that the last `dequeue` returned. A client that supports it must leave
    /// the element in the store until then.
    Ack(i64),
    /// `watch` for changes of a register after a revision. The result is
    /// `{after, events: [[revision, value], ...]}`, with nil as the value of a delete.
    Watch { key: &'a str, after: i64 },
    /// `stream-send` of a record. The result is `[["send", partition, [offset, value]]]`.
    StreamSend { partition: &'a str, value: i64 },
    /// `stream-poll` for the next records. The result is
    /// `[["poll", {partition: [[offset, value], ...]}, [reassigned partition, ...]]]`.
    StreamPoll { stream: &'a str },
    /// `stream-commit` of offsets as consumed. All steps are commits.
    StreamCommit(Vec<StreamStep<'a>>),
    /// `stream-read` of a whole partition. The result is `{values: [[offset, value], ...]}`.
    StreamRead { partition: &'a str },
    /// `stream-txn`. The result has all steps, with sends and polls filled in as above.
    StreamTxn(Vec<StreamStep<'a>>),
    /// `stream-abort`: a `stream-txn` that is aborted after its last step, and then fails with
    /// [`ROLLED_BACK`](deposed_core::ROLLED_BACK).
    StreamAbort(Vec<StreamStep<'a>>),
    /// `stream-begin`: take over the identity of a producer, and send in a transaction that stays open. The
    /// result has the sends, filled in.
    StreamBegin { producer: &'a str, sends: Vec<StreamStep<'a>> },
    /// `stream-end`: commit that transaction.
    StreamEnd { producer: &'a str },
}

/// One step of an operation on a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are described with their variants")]
pub enum StreamStep<'a> {
    /// Append a value to a partition.
    Send { partition: &'a str, value: i64 },
    /// Take the next records as a member of the stream's group.
    Poll { stream: &'a str },
    /// Mark the offsets of a partition up to and including `last` as consumed by the group.
    Commit { partition: &'a str, last: i64 },
}

impl<'a> StreamStep<'a> {
    fn decode_all(steps: &'a Value) -> Option<Vec<Self>> {
        steps.as_list()?.iter().map(Self::decode).collect()
    }

    fn decode(step: &'a Value) -> Option<Self> {
        let [name, subject, rest @ ..] = step.as_list()? else { return None };
        let subject = subject.as_str()?;
        Some(match (name.as_str()?, rest) {
            ("send", [value]) => Self::Send { partition: subject, value: value.as_int()? },
            ("poll", []) => Self::Poll { stream: subject },
            ("commit", [offsets]) => {
                Self::Commit { partition: subject, last: offsets.as_list()?.last()?.as_int()? }
            }
            _ => return None,
        })
    }
}

/// One step of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MicroOp {
    /// The key to read or write.
    pub key: i64,
    /// The value to write or append; `None` for a read.
    pub write: Option<i64>,
    /// For a read of all lists from `key` on, the last key of the range.
    pub through: Option<i64>,
    /// Whether it removes the list instead, which must have just the element `write`.
    pub removes: bool,
}

impl<'a> ClientOperation<'a> {
    /// Decodes an invocation.
    ///
    /// # Errors
    /// [`ClientOperation::unsupported`], if it is not an operation of a bundled workload.
    pub fn parse(op: &'a Invocation) -> Result<Self, ClientError> {
        Self::decode(&op.name, &op.value).ok_or_else(|| Self::unsupported(op))
    }

    /// Whether it reads one object outside a transaction. The setting `reads` says where those go.
    pub const fn is_single_read(&self) -> bool {
        matches!(
            self,
            Self::Read { .. }
                | Self::ReadText { .. }
                | Self::ReadLog { .. }
                | Self::SetRead
                | Self::CounterRead
        )
    }

    /// The error for an operation that a client does not implement.
    pub fn unsupported(op: &Invocation) -> ClientError {
        ClientError::Protocol(format!("this client cannot perform {} {}", op.name, op.value))
    }

    fn decode(name: &str, value: &'a Value) -> Option<Self> {
        let int = |field| value.get(field)?.as_int();
        let steps = || value.as_list()?.iter().map(MicroOp::decode).collect::<Option<_>>();
        Some(match name {
            "list-txn" => Self::ListTxn(steps()?),
            "replica-txn" => Self::ReplicaTxn(steps()?),
            "range-txn" | "remove-txn" => Self::RangeTxn(steps()?),
            "rollback-txn" => Self::RollbackTxn(steps()?),
            "register-txn" => Self::RegisterTxn(steps()?),
            "bank-transfer" => {
                Self::BankTransfer { from: int("from")?, to: int("to")?, amount: int("amount")? }
            }
            "bank-read" => Self::BankRead { accounts: int("accounts")? },
            "set-add" => Self::SetAdd(value.as_int()?),
            "set-read" => Self::SetRead,
            "counter-add" => Self::CounterAdd(value.as_int()?),
            "counter-read" => Self::CounterRead,
            "enqueue" => Self::Enqueue(value.as_int()?),
            "dequeue" => Self::Dequeue,
            "stream-send" | "stream-poll" => match StreamStep::decode_all(value)?[..] {
                [StreamStep::Send { partition, value }] => Self::StreamSend { partition, value },
                [StreamStep::Poll { stream }] => Self::StreamPoll { stream },
                _ => return None,
            },
            "stream-commit" => Self::StreamCommit(StreamStep::decode_all(value)?),
            "stream-txn" => Self::StreamTxn(StreamStep::decode_all(value)?),
            "stream-abort" => Self::StreamAbort(StreamStep::decode_all(value)?),
            Invocation::ACK => Self::Ack(value.as_int()?),
            _ => {
                let (key, argument) = split_key(value)?;
                Self::decode_keyed(name, key, argument)?
            }
        })
    }

    fn decode_keyed(name: &str, key: &'a str, argument: &'a Value) -> Option<Self> {
        let int = |field| argument.get(field)?.as_int();
        let id = || argument.get("id")?.as_str();
        Some(match (name, argument.as_list()) {
            ("read", _) if key.starts_with(LOG_PREFIX) => Self::ReadLog { key },
            ("read", _) if key == VOLUME => Self::ReadVolume,
            ("read", _) => Self::Read { key },
            ("write", _) => Self::Write { key, value: argument.as_int()? },
            (WRITE_TEXT, _) => Self::WriteText { key, text: argument.as_str()? },
            (READ_TEXT, _) => Self::ReadText { key },
            ("delete", _) => Self::Delete { key },
            ("cas", Some([old, new])) => Self::Cas { key, old: old.as_int()?, new: new.as_int()? },
            ("append", _) => Self::Append { key, id: id()? },
            ("acquire", _) => Self::Acquire { lock: key },
            ("renew", _) => Self::Renew { lock: key, token: int("token")? },
            ("release", _) => Self::Release { lock: key, token: int("token")? },
            ("fenced-write", _) => {
                Self::FencedWrite { key, token: int("token"), id: id()?, value: int("value")? }
            }
            ("put-leased", _) => Self::PutLeased { key, lease_ms: int("lease_ms")? },
            ("stream-end", _) => Self::StreamEnd { producer: key },
            ("stream-read", _) => Self::StreamRead { partition: key },
            ("stream-begin", _) => {
                Self::StreamBegin { producer: key, sends: StreamStep::decode_all(argument)? }
            }
            ("watch", _) => Self::Watch { key, after: int("after")? },
            _ => return None,
        })
    }

    /// Builds the value that [`deposed_core::Client::invoke`] returns from an operation's result.
    pub fn complete(op: &Invocation, result: Value) -> Value {
        if let (
            "list-txn" | "replica-txn" | "range-txn" | "remove-txn" | "register-txn",
            Some(steps),
        ) = (&*op.name, op.value.as_list())
        {
            let mut reads = result.as_list().unwrap_or_default().iter();
            let fill = |step: &Value| match step.as_list() {
                Some([f, key, Value::Nil]) => {
                    let read = reads.next().expect("the client returns one result per read");
                    Value::List(vec![f.clone(), key.clone(), read.clone()])
                }
                _ => step.clone(),
            };
            return Value::List(steps.iter().map(fill).collect());
        }
        match split_key(&op.value) {
            _ if result.is_nil() => op.value.clone(),
            Some((key, _)) => Value::pair(key, result),
            None => result,
        }
    }
}

impl MicroOp {
    fn decode(step: &Value) -> Option<Self> {
        let [f, key, value] = step.as_list()? else { return None };
        let removes = f.as_str() == Some(deposed_checkers::REMOVE_ROW);
        Some(match key.as_list() {
            Some([first, last]) => {
                Self { key: first.as_int()?, write: None, through: Some(last.as_int()?), removes }
            }
            _ => Self { key: key.as_int()?, write: value.as_int(), through: None, removes },
        })
    }
}

/// Splits the value of a keyed operation into its key and its argument or result.
pub(super) fn split_key(value: &Value) -> Option<(&str, &Value)> {
    let [key, rest] = value.as_list()? else { return None };
    Some((key.as_str()?, rest))
}
