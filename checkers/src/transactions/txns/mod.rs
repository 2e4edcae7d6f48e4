//! A history's transactions, decoded into dense arrays with numbered keys and values.

mod decoder;
pub(super) mod format;

use deposed_history::{Call, History, Outcome, ValueRef, Word};
use rustc_hash::FxHashMap;

use self::format::{MalformedTxn, Names, Status};
use crate::budget::Reservation;
use crate::interner::NONE;
pub(crate) use decoder::Decoder;

/// A transaction: its operation index and status packed in `head`, and the offset of its first
/// micro-operation.
#[derive(Debug, Clone, Copy)]
struct Txn {
    head: u32,
    first: u32,
}

impl Txn {
    const STATUS_BITS: u32 = 2;

    const fn new(call: u32, first: u32, status: Status) -> Self {
        Self { head: call << Self::STATUS_BITS | status as u32, first }
    }

    const fn call(self) -> usize {
        (self.head >> Self::STATUS_BITS) as usize
    }

    const fn is(self, status: Status) -> bool {
        self.head & ((1 << Self::STATUS_BITS) - 1) == status as u32
    }
}

/// A micro-operation: one read or write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mop {
    head: u32,
    /// The number of the value written or read. A list read stores its length or divergent-read
    /// index instead.
    pub(crate) data: u32,
}

impl Mop {
    const fn new(key: u32, write: bool, data: u32) -> Self {
        Self { head: key << 1 | write as u32, data }
    }

    pub(crate) const fn key(self) -> u32 {
        self.head >> 1
    }

    pub(crate) const fn is_write(self) -> bool {
        self.head & 1 == 1
    }
}

/// A value's writer and flags, packed in one word. Failed writers are not recorded.
#[derive(Debug, Clone, Copy)]
struct Written(u32);

impl Written {
    /// The writer is unique and committed.
    const COMMITTED: u32 = 1;
    /// The value has several writers, so reads of it imply no dependency.
    const AMBIGUOUS: u32 = 2;
    /// The writer wrote to the same key again.
    const OVERWRITTEN: u32 = 4;
    const FLAG_BITS: u32 = 3;

    const NOBODY: Self = Self(NONE << Self::FLAG_BITS);

    const fn by(self) -> Option<u32> {
        if self.0 & Self::NOBODY.0 == Self::NOBODY.0 {
            None
        } else {
            Some(self.0 >> Self::FLAG_BITS)
        }
    }

    const fn is(self, flag: u32) -> bool {
        self.0 & flag != 0
    }
}

/// A value that was read before any write of it was decoded.
#[derive(Debug, Clone, Copy)]
struct Unwritten {
    text: Word,
    /// Position of the invocation of a transaction that failed to write it.
    failed: Option<u32>,
}

/// A value written more than once by transactions that did not fail.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ambiguous {
    pub(crate) key: u32,
    pub(crate) value: u32,
    /// Two of the writers.
    pub(crate) writers: (u32, u32),
}

/// All transactions of a history that did not fail.
#[derive(Debug)]
pub(crate) struct Txns<'h> {
    pub(crate) history: &'h History,
    list: Vec<Txn>,
    mops: Vec<Mop>,
    keys: Vec<Word>,
    /// The writer of each value.
    written: Vec<Written>,
    unwritten: FxHashMap<u32, Unwritten>,
    names: Names,
    /// The first ambiguous value, and the number of repeated writes.
    pub(crate) ambiguous: Option<(Ambiguous, u64)>,
    pub(crate) malformed: Vec<MalformedTxn>,
    pub(crate) malformed_count: u64,
    memory: Reservation,
}

impl<'h> Txns<'h> {
    /// The memory in use, in bytes.
    fn bytes(&self) -> usize {
        (self.list.len() + 1) * size_of::<Txn>()
            + self.mops.len() * size_of::<Mop>()
            + self.keys.len() * size_of::<Word>()
            + self.written.len() * size_of::<Written>()
            + self.unwritten.capacity() * size_of::<(u32, Unwritten)>()
    }

    /// The number of transactions. They are numbered from 0 in invocation order.
    pub(crate) const fn len(&self) -> usize {
        self.list.len() - 1
    }

    pub(crate) fn key_count(&self) -> usize {
        self.keys.len()
    }

    pub(crate) const fn value_count(&self) -> usize {
        self.written.len()
    }

    /// A transaction's micro-operations. An indeterminate transaction has only writes.
    pub(crate) fn mops(&self, txn: u32) -> &[Mop] {
        let (from, to) = (self.list[txn as usize].first, self.list[txn as usize + 1].first);
        &self.mops[from as usize..to as usize]
    }

    pub(crate) fn reads(&self, txn: u32) -> impl DoubleEndedIterator<Item = &Mop> {
        self.mops(txn).iter().filter(|mop| !mop.is_write())
    }

    pub(crate) fn writes(&self, txn: u32) -> impl DoubleEndedIterator<Item = &Mop> {
        self.mops(txn).iter().filter(|mop| mop.is_write())
    }

    /// Whether a transaction writes anything.
    pub(crate) fn is_update(&self, txn: u32) -> bool {
        self.writes(txn).next().is_some()
    }

    /// Whether a value is the final write to its key by a known, committed writer.
    pub(crate) fn is_version(&self, value: u32) -> bool {
        !self.is_overwritten(value) && self.writer(value).is_some()
    }

    /// A transaction's final write to each key.
    pub(crate) fn versions(&self, txn: u32) -> impl Iterator<Item = &Mop> {
        self.writes(txn).filter(|mop| self.is_version(mop.data))
    }

    /// The global index of a transaction's first micro-operation.
    pub(crate) fn first_mop(&self, txn: u32) -> u32 {
        self.list[txn as usize].first
    }

    pub(crate) const fn mop_count(&self) -> usize {
        self.mops.len()
    }

    /// The history operation of a transaction.
    pub(crate) fn call(&self, txn: u32) -> Call {
        self.history.calls()[self.list[txn as usize].call()]
    }

    /// Position of a transaction's invocation.
    pub(crate) fn invoke(&self, txn: u32) -> u32 {
        self.call(txn).invoke
    }

    /// The transaction that was invoked at a position.
    pub(crate) fn at(&self, invoke: u32) -> Option<u32> {
        let txns = &self.list[..self.len()];
        let found =
            txns.binary_search_by_key(&invoke, |txn| self.history.calls()[txn.call()].invoke);
        found.ok().map(|txn| txn as u32)
    }

    /// The committed transactions, in invocation order.
    pub(crate) fn committed(&self) -> impl DoubleEndedIterator<Item = u32> + Clone + '_ {
        (0..self.len() as u32).filter(|&txn| self.is_committed(txn))
    }

    /// The acknowledged transactions, in invocation order.
    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = u32> + Clone + '_ {
        (0..self.len() as u32).filter(|&txn| self.is_acknowledged(txn))
    }

    /// Whether a transaction completed with `ok`.
    pub(crate) fn is_acknowledged(&self, txn: u32) -> bool {
        self.call(txn).outcome() == Outcome::Ok
    }

    /// Whether a transaction was acknowledged or one of its writes was observed.
    pub(crate) fn is_committed(&self, txn: u32) -> bool {
        self.list[txn as usize].is(Status::Committed)
    }

    /// A value's writer, if it is unique and committed.
    pub(crate) fn writer(&self, value: u32) -> Option<u32> {
        let written = self.written[value as usize];
        if written.is(Written::COMMITTED) { written.by() } else { None }
    }

    /// A writer of a value that did not fail, but may be indeterminate.
    pub(crate) fn written_by(&self, value: u32) -> Option<u32> {
        self.written[value as usize].by()
    }

    /// Whether a value has several writers that did not fail.
    pub(crate) fn is_ambiguous(&self, value: u32) -> bool {
        self.written[value as usize].is(Written::AMBIGUOUS)
    }

    /// The invocation position of a failed writer of a value that has no other writer.
    pub(crate) fn failed(&self, value: u32) -> Option<u32> {
        let unwritten = self.unwritten.get(&value).filter(|_| self.written_by(value).is_none());
        unwritten?.failed
    }

    /// Whether the transaction that wrote a value then wrote another one to the same key.
    pub(crate) fn is_overwritten(&self, value: u32) -> bool {
        self.written[value as usize].is(Written::OVERWRITTEN)
    }

    /// The value with which the writer of `value` overwrote it.
    pub(crate) fn overwriting_value(&self, value: u32) -> ValueRef<'h> {
        let own = self.written_by(value).map_or(&[][..], |writer| self.mops(writer));
        let mut writes = own.iter().filter(|mop| mop.is_write());
        let write = writes.find(|mop| mop.data == value);
        let next = write.and_then(|write| writes.find(|mop| mop.key() == write.key()));
        next.map_or(ValueRef::Nil, |next| self.original_value(next.data))
    }

    /// A key as recorded in the history.
    pub(crate) fn key_value(&self, key: u32) -> ValueRef<'h> {
        self.history.view(self.keys[key as usize])
    }

    /// A value as recorded in the history.
    pub(crate) fn original_value(&self, value: u32) -> ValueRef<'h> {
        let word = match self.written_by(value) {
            Some(writer) => self.written_word(writer, value),
            None => self.unwritten.get(&value).map(|unwritten| unwritten.text),
        };
        self.history.view(word.unwrap_or(Word::NIL))
    }

    fn written_word(&self, writer: u32, value: u32) -> Option<Word> {
        let mut writes = self.mops(writer).iter().filter(|mop| mop.is_write());
        let number = writes.position(|mop| mop.data == value)?;
        let (_, text) = format::writes(self.history, self.call(writer), self.names).nth(number)?;
        Some(text)
    }
}
