//! The verifier's queries on the raw history.

use deposed_history::{Call, History, ListRef, Outcome, Position, ValueRef};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::transactions::predicates::{AbsentRows, RANGE_MAX, READ_RANGE};

/// The data type that the transactions operate on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    /// Append to lists.
    Append,
    /// Write registers.
    Register,
}

impl Workload {
    pub(crate) const fn write(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Register => "w",
        }
    }

    /// Whether a read shows a value.
    pub(crate) fn shows(self, read: ValueRef<'_>, value: ValueRef<'_>) -> bool {
        match self {
            Self::Append => read.items().any(|v| v == value),
            Self::Register => read == value,
        }
    }

    /// The newest value a read shows.
    pub(super) fn newest(self, read: ValueRef<'_>) -> ValueRef<'_> {
        match self {
            Self::Append => read.items().next_back().unwrap_or(ValueRef::Nil),
            Self::Register => read,
        }
    }
}

/// A micro-operation as recorded in the history: function, key and value.
pub(crate) type RawMop<'h> = (&'h str, ValueRef<'h>, ValueRef<'h>);

/// The reason a certificate was not accepted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    /// The certificate makes a false assertion.
    #[error("{0}")]
    Wrong(String),
    /// Verification exceeded a limit.
    #[error("{0}")]
    NotFinished(String),
    /// The proof relies on a value that a client wrote again after a failure. Where reads may be
    /// dirty, they could have seen either attempt.
    #[error("the transactions at {first} and {second} both write a value")]
    Retried { first: Position, second: Position },
}

impl<T: Into<String>> From<T> for Rejection {
    fn from(what: T) -> Self {
        Self::Wrong(what.into())
    }
}

pub(super) type Result<T> = std::result::Result<T, Rejection>;

/// A key and a value.
pub(super) type Pair<'h> = (ValueRef<'h>, ValueRef<'h>);

/// A history, with what a scan of it found out about the values in some certificates.
pub(super) struct Raw<'h> {
    pub(super) history: &'h History,
    pub(super) workload: Workload,
    /// Whether reads may observe uncommitted writes.
    pub(super) dirty_reads: bool,
    pub(super) absent_rows: AbsentRows,
    /// The invocation and outcome of each writer of the pairs that the certificates mention.
    pub(super) writers: FxHashMap<Pair<'h>, Vec<(Position, Outcome)>>,
    /// The supposedly unobserved pairs that an acknowledged read does contain.
    pub(super) observed: FxHashSet<Pair<'h>>,
}

/// Rejects a certificate for the reason `otherwise` unless an assertion `holds`.
pub(super) fn ensure(holds: bool, otherwise: impl ToString) -> Result<()> {
    if holds { Ok(()) } else { Err(otherwise.to_string().into()) }
}

impl<'h> Raw<'h> {
    pub(super) fn call(&self, txn: Position) -> Result<Call> {
        Ok(self.history.call_at(txn).ok_or_else(|| format!("no operation is invoked at {txn}"))?)
    }

    /// A transaction's micro-operations, from its successful completion or else from its
    /// invocation.
    fn recorded_mops(&self, call: &Call) -> ValueRef<'h> {
        let completed = call.acknowledgement().map(|at| self.history.op(at).value());
        completed
            .filter(|mops| !mops.is_nil())
            .unwrap_or(self.history.op(call.invocation()).value())
    }

    /// A transaction's micro-operations, with a read of each key that counts in place of a predicate read.
    pub(super) fn mops(&self, call: &Call) -> Vec<RawMop<'h>> {
        let mut mops: Vec<RawMop<'h>> = Vec::new();
        for mop in self.recorded_mops(call).items() {
            let word = |index| mop.as_list().and_then(|words| words.get(index));
            let (Some(f), Some(key)) = (word(0).and_then(ValueRef::as_str), word(1)) else {
                continue;
            };
            let value = word(2).unwrap_or(ValueRef::Nil);
            if f != READ_RANGE {
                mops.push((f, key, value));
            } else if let Some((ValueRef::Int(first), ValueRef::Int(last))) = key.as_pair()
                && let Some(rows) = value.as_list().filter(|_| call.outcome() == Outcome::Ok)
            {
                for key in (first..=last).take(RANGE_MAX as usize).map(ValueRef::Int) {
                    let row = rows.iter().filter_map(ValueRef::as_pair).find(|&(id, _)| id == key);
                    let is_own = || mops.iter().any(|&(f, written, _)| f != "r" && written == key);
                    match row {
                        Some((_, elements)) => mops.push(("r", key, elements)),
                        None if self.absent_rows == AbsentRows::Read || is_own() => {
                            mops.push(("r", key, ValueRef::Nil));
                        }
                        None => {}
                    }
                }
            }
        }
        mops
    }

    /// The number of rows with a key that a predicate read returned, and whether its range has that key.
    pub(super) fn count_rows(&self, txn: Position, mop: usize, key: i64) -> Option<(usize, bool)> {
        let reply = self.history.op(self.history.call_at(txn)?.acknowledgement()?);
        let words = reply.value().as_list()?.get(mop)?.as_list()?;
        let (first, last) = words.get(1)?.as_pair()?;
        let rows = words.get(2)?.as_list()?.iter().filter_map(ValueRef::as_pair);
        let count = rows.filter(|&(id, _)| id == ValueRef::Int(key)).count();
        let is_in_range = first.as_int()? <= key && key <= last.as_int()?;
        (words.get(0)?.as_str()? == READ_RANGE).then_some((count, is_in_range))
    }

    /// Scans the history for the writers of `pairs` and for reads of `unseen`.
    pub(super) fn collect(&mut self, pairs: &FxHashSet<Pair<'h>>, unseen: &FxHashSet<Pair<'h>>) {
        let keys: FxHashSet<ValueRef<'h>> = pairs.iter().map(|&(key, _)| key).collect();
        let doubted: FxHashSet<ValueRef<'h>> = unseen.iter().map(|&(key, _)| key).collect();
        for call in self.history.calls() {
            for (f, key, value) in
                self.mops(call).into_iter().filter(|(_, key, _)| keys.contains(key))
            {
                if f == self.workload.write() && pairs.contains(&(key, value)) {
                    self.writers
                        .entry((key, value))
                        .or_default()
                        .push((call.invocation(), call.outcome()));
                } else if f == "r" && call.outcome() == Outcome::Ok && doubted.contains(&key) {
                    let shows = |&&(k, v): &&Pair<'h>| k == key && self.workload.shows(value, v);
                    self.observed.extend(unseen.iter().filter(shows));
                }
            }
        }
    }

    /// The invocation and outcome of each write of a value that a certificate mentions.
    pub(super) fn writes_of(&self, pair: Pair<'h>) -> &[(Position, Outcome)] {
        self.writers.get(&pair).map_or(&[], Vec::as_slice)
    }

    /// The transactions whose write of a value did not fail, once for each write.
    pub(super) fn possible_writers(&self, pair: Pair<'h>) -> Vec<Position> {
        let writes = self.writes_of(pair).iter();
        writes.filter(|(_, outcome)| *outcome != Outcome::Fail).map(|&(txn, _)| txn).collect()
    }

    /// The results of an acknowledged transaction's reads of a key.
    pub(super) fn reads(&self, txn: Position, key: ValueRef<'h>) -> Result<Vec<ValueRef<'h>>> {
        let reads =
            self.acknowledged_mops(txn)?.into_iter().filter(|&(f, k, _)| f == "r" && k == key);
        Ok(reads.map(|(_, _, read)| read).collect())
    }

    /// Verifies that a transaction made the only write of a value that did not fail.
    pub(super) fn verify_wrote(&self, txn: Position, (key, value): Pair<'h>) -> Result<()> {
        ensure(
            self.possible_writers((key, value)) == [txn],
            format_args!("the transaction at {txn} is not the only writer of {value} to key {key}"),
        )
    }

    /// Verifies that one of a transaction's reads shows a value.
    pub(super) fn verify_saw(&self, txn: Position, (key, value): Pair<'h>) -> Result<()> {
        let reads = self.reads(txn, key)?;
        let saw = reads.iter().any(|&read| self.workload.shows(read, value));
        ensure(saw, format_args!("the transaction at {txn} did not read {value} from key {key}"))
    }

    /// Verifies that a value is the newest that one of a transaction's reads shows.
    pub(super) fn verify_saw_newest(&self, txn: Position, (key, value): Pair<'h>) -> Result<()> {
        let reads = self.reads(txn, key)?;
        let saw = reads.iter().any(|&read| self.workload.newest(read) == value);
        ensure(
            saw,
            format_args!("{value} was not the newest the transaction at {txn} read of {key}"),
        )
    }

    /// Verifies that a transaction wrote a value, and that all writers of the value failed.
    pub(super) fn verify_failed(&self, txn: Position, (key, value): Pair<'h>) -> Result<()> {
        let writers = self.writes_of((key, value));
        let only = writers.iter().all(|(_, outcome)| *outcome == Outcome::Fail);
        let this = writers.iter().any(|(by, _)| *by == txn);
        ensure(
            only && this,
            format_args!(
                "the transaction at {txn} is not a failed sole writer of {value} to key {key}"
            ),
        )
    }

    /// The micro-operations of an acknowledged transaction.
    pub(super) fn acknowledged_mops(&self, txn: Position) -> Result<Vec<RawMop<'h>>> {
        let call = self.call(txn)?;
        ensure(
            call.outcome() == Outcome::Ok,
            format_args!("the transaction at {txn} did not succeed"),
        )?;
        Ok(self.mops(&call))
    }

    /// Whether a transaction wrote one value to a key before another.
    pub(super) fn wrote_before(
        &self,
        txn: Position,
        key: ValueRef<'h>,
        first: ValueRef<'h>,
        second: ValueRef<'h>,
    ) -> Result<bool> {
        let mops = self.mops(&self.call(txn)?);
        let at = |value| mops.iter().position(|&(f, k, v)| f != "r" && k == key && v == value);
        Ok(at(first).zip(at(second)).is_some_and(|(first, second)| first < second))
    }

    /// Whether one of a transaction's reads has `below` before `above`.
    pub(super) fn in_order(
        &self,
        reader: Position,
        key: ValueRef<'h>,
        below: ValueRef<'h>,
        above: ValueRef<'h>,
    ) -> Result<bool> {
        let in_order = |list: ListRef<'h>| {
            let at = |value| list.iter().position(|v| v == value);
            at(below).zip(at(above)).is_some_and(|(below, above)| below < above)
        };
        Ok(self.reads(reader, key)?.into_iter().filter_map(ValueRef::as_list).any(in_order))
    }

    /// Whether one of a transaction's reads has `value` without `below` before it.
    pub(super) fn shows_without(
        &self,
        reader: Position,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
        below: ValueRef<'h>,
    ) -> Result<bool> {
        let without = |list: ListRef<'h>| {
            let before = list.iter().position(|v| v == value);
            before.is_some_and(|before| list.iter().take(before).all(|v| v != below))
        };
        Ok(self.reads(reader, key)?.into_iter().filter_map(ValueRef::as_list).any(without))
    }

    /// The value that a transaction read from a key before writing it.
    pub(super) fn read_before_write(
        &self,
        txn: Position,
        key: ValueRef<'h>,
    ) -> Result<ValueRef<'h>> {
        let mops = self.acknowledged_mops(txn)?;
        let mut on_key = mops.iter().filter(|&&(_, k, _)| k == key);
        match on_key.next() {
            Some(&("r", _, read)) if on_key.any(|&(f, ..)| f != "r") => Ok(read),
            _ => {
                Err(format!("the transaction at {txn} did not read {key} and then write it").into())
            }
        }
    }

    /// Whether a read agrees with its transaction's earlier reads and writes.
    pub(super) fn is_internally_consistent(&self, txn: Position, mop: usize) -> Result<bool> {
        let mops = self.mops(&self.call(txn)?);
        let &(f, key, read) = mops.get(mop).ok_or("there is no such read")?;
        ensure(
            f == "r",
            format_args!("micro-operation {mop} of the transaction at {txn} is not a read"),
        )?;
        let before = mops[..mop].iter().filter(|&&(_, k, _)| k == key);
        if self.workload == Workload::Register {
            return Ok(before.into_iter().next_back().is_none_or(|&(_, _, value)| value == read));
        }
        // Until the first read, only a suffix of the list is known.
        let (mut expected, mut whole): (Vec<ValueRef<'h>>, bool) = (Vec::new(), false);
        for &(f, _, value) in before {
            if f == "r" {
                expected = value.items().collect();
                whole = true;
            } else {
                expected.push(value);
            }
        }
        let seen: Vec<ValueRef<'h>> = read.items().collect();
        Ok(if whole { seen == expected } else { seen.ends_with(&expected) })
    }
}
