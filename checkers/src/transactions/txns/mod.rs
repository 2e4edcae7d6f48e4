//! A history's transactions, with ids in place of their keys and values.
//!
//! The recorded transaction `[["r", "x", 7], ["w", "y", 7]]` becomes a [`Mop::Read`] of the id of
//! key `x` and a [`Mop::Write`] to that of `y`. The two sevens get different [`ValueId`]s, because
//! a value belongs to one key. Workloads write each value once, so a value identifies its writer.

mod decoder;
mod format;

use deposed_history::{ClientId, History, Position, ValueRef};
use index_vec::IndexVec;
use indexmap::{IndexMap, IndexSet};
use rustc_hash::FxBuildHasher;

use crate::graph::Node;
use crate::id::id_type;
pub(crate) use decoder::Decoder;

id_type! {
    /// A transaction that did not fail. Ids ascend in invocation order.
    pub(crate) struct TxnId;
    /// A key.
    pub(crate) struct KeyId;
    /// A value of one key: a register's value or a list's element.
    pub(crate) struct ValueId;
    /// A micro-operation among those of all transactions.
    pub(crate) struct MopId;
}

/// In a graph about transactions, they are the primary nodes.
impl From<TxnId> for Node {
    fn from(txn: TxnId) -> Self {
        Self::new(txn.index())
    }
}

impl TxnId {
    /// The transaction that a primary node stands for.
    pub(crate) fn from_node(node: Node) -> Self {
        Self::new(node.index())
    }
}

/// A micro-operation: one read or write. `R` is the model's type for the result of a read.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Mop<R> {
    Read(Read<R>),
    Write(Write),
}

/// A read of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Read<R> {
    pub(crate) key: KeyId,
    pub(crate) result: R,
}

/// A write to a register, or an append to a list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Write {
    pub(crate) key: KeyId,
    pub(crate) value: ValueId,
}

impl<R> Mop<R> {
    pub(crate) fn into_read(self) -> Option<Read<R>> {
        if let Self::Read(read) = self { Some(read) } else { None }
    }

    pub(crate) fn into_write(self) -> Option<Write> {
        if let Self::Write(write) = self { Some(write) } else { None }
    }
}

/// When a transaction ran, and who ran it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    pub(crate) invocation: Position,
    /// [`Position::NEVER`] unless the transaction was acknowledged: it may commit at any time.
    pub(crate) completion: Position,
    pub(crate) client: ClientId,
}

impl Span {
    /// Whether the transaction completed with `ok`.
    pub(crate) fn is_acknowledged(self) -> bool {
        self.completion != Position::NEVER
    }

    /// Whether the transaction was acknowledged before `other` was invoked.
    pub(crate) fn precedes(self, other: Self) -> bool {
        self.completion < other.invocation
    }

    /// A guess at when the transaction committed.
    pub(crate) fn likely_commit(self) -> Position {
        if self.is_acknowledged() { self.completion } else { self.invocation }
    }
}

/// The spans of transactions, in invocation order.
pub(crate) type Spans = IndexVec<TxnId, Span>;

/// The writer of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The value was read, but never written.
    Nobody,
    /// Only transactions that failed wrote it. The last was invoked at this position.
    Failed(Position),
    /// One write did not fail. Its transaction may be indeterminate.
    Unique(TxnId),
    /// Several writes did not fail, so a read of the value implies no dependency.
    Ambiguous,
}

#[derive(Debug, Clone, Copy)]
struct ValueInfo {
    origin: Origin,
    /// The next value that the writer wrote to the same key.
    overwritten_by: Option<ValueId>,
}

#[derive(Debug, Clone, Copy)]
struct TxnInfo {
    first_mop: MopId,
    is_committed: bool,
}

/// Input that breaks the rules of the model: the first examples, and how many there are.
#[derive(Debug, Default)]
pub(crate) struct InputProblems {
    /// The invocation of each of the first malformed transactions, and what is wrong with it.
    pub(crate) malformed: Vec<(Position, String)>,
    pub(crate) malformed_count: usize,
    /// The first value that was written twice, and its writers.
    pub(crate) repeated_write: Option<(ValueId, TxnId, TxnId)>,
    pub(crate) repeated_write_count: usize,
}

/// All transactions of a history that did not fail. `R` is the type of the result of a read.
#[derive(Debug)]
pub(crate) struct Txns<'h, R> {
    pub(crate) history: &'h History,
    pub(crate) spans: Spans,
    pub(crate) problems: InputProblems,
    txns: IndexVec<TxnId, TxnInfo>,
    mops: IndexVec<MopId, Mop<R>>,
    /// The keys as recorded. The index of each is its id.
    keys: IndexSet<ValueRef<'h>, FxBuildHasher>,
    /// The values as recorded. The index of each is its id.
    values: IndexMap<(KeyId, ValueRef<'h>), ValueInfo, FxBuildHasher>,
}

impl<'h, R: Copy> Txns<'h, R> {
    pub(crate) fn len(&self) -> usize {
        self.txns.len()
    }

    pub(crate) fn key_count(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn value_count(&self) -> usize {
        self.values.len()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = KeyId> + use<R> {
        KeyId::range(self.key_count())
    }

    /// The transactions that were acknowledged or of which a write was observed.
    pub(crate) fn committed(&self) -> impl Iterator<Item = TxnId> + Clone {
        self.txns.indices().filter(|&txn| self.txns[txn].is_committed)
    }

    /// The transactions that completed with `ok`.
    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = TxnId> + Clone {
        self.txns.indices().filter(|&txn| self.spans[txn].is_acknowledged())
    }

    pub(crate) fn is_committed(&self, txn: TxnId) -> bool {
        self.txns[txn].is_committed
    }

    pub(crate) fn invocation(&self, txn: TxnId) -> Position {
        self.spans[txn].invocation
    }

    /// The transaction that was invoked at a position.
    pub(crate) fn invoked_at(&self, position: Position) -> Option<TxnId> {
        self.spans.raw.binary_search_by_key(&position, |span| span.invocation).ok().map(TxnId::new)
    }

    /// A transaction's micro-operations. An indeterminate transaction has only its writes.
    pub(crate) fn mops(&self, txn: TxnId) -> &[Mop<R>] {
        let next = self.txns.get(TxnId::new(txn.index() + 1));
        let end = next.map_or(self.mops.len(), |next| next.first_mop.index());
        &self.mops.raw[self.txns[txn].first_mop.index()..end]
    }

    pub(crate) fn reads(&self, txn: TxnId) -> impl DoubleEndedIterator<Item = Read<R>> {
        self.mops(txn).iter().filter_map(|mop| mop.into_read())
    }

    /// A transaction's reads, each with its index among the micro-operations.
    pub(crate) fn indexed_reads(&self, txn: TxnId) -> impl Iterator<Item = (usize, Read<R>)> {
        self.mops(txn).iter().enumerate().filter_map(|(index, mop)| Some((index, mop.into_read()?)))
    }

    /// The writes of a committed transaction whose values identify it.
    pub(crate) fn unique_writes(&self, txn: TxnId) -> impl DoubleEndedIterator<Item = Write> {
        let writes = self.mops(txn).iter().filter_map(|mop| mop.into_write());
        writes.filter(|write| self.writer(write.value).is_some())
    }

    /// The [unique writes](Self::unique_writes) that are a transaction's last to their key.
    pub(crate) fn final_writes(&self, txn: TxnId) -> impl Iterator<Item = Write> {
        self.unique_writes(txn).filter(|write| self.overwritten_by(write.value).is_none())
    }

    pub(crate) fn origin(&self, value: ValueId) -> Origin {
        self.values[value.index()].origin
    }

    /// A value's writer, if it is unique and committed.
    pub(crate) fn writer(&self, value: ValueId) -> Option<TxnId> {
        match self.origin(value) {
            Origin::Unique(writer) if self.txns[writer].is_committed => Some(writer),
            _ => None,
        }
    }

    /// The next value that the writer of `value` wrote to the same key.
    pub(crate) fn overwritten_by(&self, value: ValueId) -> Option<ValueId> {
        self.values[value.index()].overwritten_by
    }

    /// A key as recorded in the history.
    pub(crate) fn recorded_key(&self, key: KeyId) -> ValueRef<'h> {
        self.keys[key.index()]
    }

    /// A value as recorded in the history.
    pub(crate) fn recorded_value(&self, value: ValueId) -> ValueRef<'h> {
        self.recorded_pair(value).1
    }

    /// The key of a value and the value itself, as recorded in the history.
    pub(crate) fn recorded_pair(&self, value: ValueId) -> (ValueRef<'h>, ValueRef<'h>) {
        let (key, value) = self.values.keys()[value.index()];
        (self.recorded_key(key), value)
    }
}
