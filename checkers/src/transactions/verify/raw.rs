//! The verifier's queries on the raw history.

use deposed_history::{Call, History, ListRef, Outcome, ValueRef, Word};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::{Budget, Exhausted};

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
            Self::Append => items(read).iter().flat_map(|l| l.iter()).any(|v| v == value),
            Self::Register => read == value,
        }
    }

    /// The newest value a read shows.
    pub(super) fn newest(self, read: ValueRef<'_>) -> ValueRef<'_> {
        match self {
            Self::Append => items(read)
                .and_then(|list| list.get(list.len().checked_sub(1)?))
                .unwrap_or(ValueRef::Nil),
            Self::Register => read,
        }
    }
}

pub(super) fn items(read: ValueRef<'_>) -> Option<ListRef<'_>> {
    read.as_list()
}

/// A micro-operation as recorded in the history: function, key and value.
pub(crate) type RawMop<'h> = (&'h str, ValueRef<'h>, ValueRef<'h>);

/// The reason a certificate was not accepted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    /// The certificate makes a false claim.
    #[error("{0}")]
    Wrong(String),
    /// Verification exceeded a limit.
    #[error("{0}")]
    NotFinished(String),
}

impl<T: Into<String>> From<T> for Rejection {
    fn from(what: T) -> Self {
        Self::Wrong(what.into())
    }
}

/// A key and a value.
pub(super) type Pair<'h> = (ValueRef<'h>, ValueRef<'h>);

pub(super) struct Raw<'h> {
    pub(super) history: &'h History,
    pub(super) workload: Workload,
    /// Whether reads may observe uncommitted writes.
    pub(super) dirty_reads: bool,
    /// The invocation and outcome of each writer of the pairs that the certificates mention.
    pub(super) writers: FxHashMap<Pair<'h>, Vec<(u32, Outcome)>>,
    /// The supposedly unobserved pairs that an acknowledged read does contain.
    pub(super) shown: FxHashSet<Pair<'h>>,
}

pub(super) fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(otherwise().into()) }
}

impl<'h> Raw<'h> {
    pub(super) fn call(&self, invoke: u32) -> Result<Call, Rejection> {
        Ok(self
            .history
            .call_at(invoke)
            .ok_or_else(|| format!("no operation is invoked at {invoke}"))?)
    }

    pub(super) fn mops(&self, call: &Call) -> Vec<RawMop<'h>> {
        self.each_mop(call).collect()
    }

    /// A transaction's micro-operations, from its successful completion or else from its
    /// invocation.
    fn recorded_mops(&self, call: &Call) -> Word {
        let completed = call.complete().filter(|_| call.outcome() == Outcome::Ok);
        let recorded_mops = self.history.op(completed.unwrap_or(call.invoke)).word();
        if recorded_mops.is_nil() { self.history.op(call.invoke).word() } else { recorded_mops }
    }

    pub(super) fn each_mop(&self, call: &Call) -> impl Iterator<Item = RawMop<'h>> + use<'h> {
        let value = self.history.view(self.recorded_mops(call));
        let mop = |mop: ValueRef<'h>| {
            let parts = mop.as_list()?;
            Some((parts.get(0)?.as_str()?, parts.get(1)?, parts.get(2).unwrap_or(ValueRef::Nil)))
        };
        value.as_list().into_iter().flat_map(move |list| list.iter().filter_map(mop))
    }

    /// Scans the history for the writers of `pairs` and for reads of `unseen`.
    pub(super) fn collect(
        &mut self,
        pairs: &FxHashSet<Pair<'h>>,
        unseen: &FxHashSet<Pair<'h>>,
        budget: &Budget,
    ) -> Result<(), Exhausted> {
        let keys: FxHashSet<ValueRef<'h>> = pairs.iter().map(|&(key, _)| key).collect();
        let doubted: FxHashSet<ValueRef<'h>> = unseen.iter().map(|&(key, _)| key).collect();
        for call in budget.pace(self.history.calls()) {
            let call = call?;
            for (f, key, value) in self.each_mop(call).filter(|(_, key, _)| keys.contains(key)) {
                if f == self.workload.write() && pairs.contains(&(key, value)) {
                    self.writers
                        .entry((key, value))
                        .or_default()
                        .push((call.invoke, call.outcome()));
                } else if f == "r" && call.outcome() == Outcome::Ok && doubted.contains(&key) {
                    let shows = |&&(k, v): &&Pair<'h>| k == key && self.workload.shows(value, v);
                    self.shown.extend(unseen.iter().filter(shows));
                }
            }
        }
        Ok(())
    }

    /// The results of an acknowledged transaction's reads of a key.
    pub(super) fn reads(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
    ) -> Result<Vec<ValueRef<'h>>, Rejection> {
        let reads = self.mops_of(invoke)?.into_iter().filter(|&(f, k, _)| f == "r" && k == key);
        Ok(reads.map(|(_, _, read)| read).collect())
    }

    /// Verifies that a transaction made the only write of a value that did not fail.
    pub(super) fn wrote(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
    ) -> Result<(), Rejection> {
        let writers = self.writers.get(&(key, value)).map(Vec::as_slice).unwrap_or_default();
        let mut possible = writers.iter().filter(|(_, outcome)| *outcome != Outcome::Fail);
        let alone =
            possible.next().is_some_and(|&(by, _)| by == invoke) && possible.next().is_none();
        ensure(alone, || {
            format!("the transaction at {invoke} is not the only writer of {value} to key {key}")
        })
    }

    pub(super) fn saw(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
    ) -> Result<(), Rejection> {
        let reads = self.reads(invoke, key)?;
        let saw = reads.iter().any(|&read| self.workload.shows(read, value));
        ensure(saw, || format!("the transaction at {invoke} did not read {value} from key {key}"))
    }

    pub(super) fn saw_newest(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
    ) -> Result<(), Rejection> {
        let reads = self.reads(invoke, key)?;
        let saw = reads.iter().any(|&read| self.workload.newest(read) == value);
        ensure(saw, || {
            format!("{value} was not the newest the transaction at {invoke} read of {key}")
        })
    }

    pub(super) fn failed(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
    ) -> Result<(), Rejection> {
        let writers = self.writers.get(&(key, value)).map(Vec::as_slice).unwrap_or_default();
        let only = writers.iter().all(|(_, outcome)| *outcome == Outcome::Fail);
        let this = writers.iter().any(|(by, _)| *by == invoke);
        ensure(only && this, || {
            format!(
                "the transaction at {invoke} is not a failed sole writer of {value} to key {key}"
            )
        })
    }

    /// The micro-operations of an acknowledged transaction.
    pub(super) fn mops_of(&self, invoke: u32) -> Result<Vec<RawMop<'h>>, Rejection> {
        let call = self.call(invoke)?;
        ensure(call.outcome() == Outcome::Ok, || {
            format!("the transaction at {invoke} did not succeed")
        })?;
        Ok(self.mops(&call))
    }

    /// Whether a transaction wrote one value to a key before another.
    pub(super) fn wrote_before(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        first: ValueRef<'h>,
        second: ValueRef<'h>,
    ) -> Result<bool, Rejection> {
        let mops = self.mops(&self.call(invoke)?);
        let at = |value| mops.iter().position(|&(f, k, v)| f != "r" && k == key && v == value);
        Ok(at(first).zip(at(second)).is_some_and(|(first, second)| first < second))
    }

    /// Whether one of a transaction's reads has `below` before `above`.
    pub(super) fn in_order(
        &self,
        reader: u32,
        key: ValueRef<'h>,
        below: ValueRef<'h>,
        above: ValueRef<'h>,
    ) -> Result<bool, Rejection> {
        let in_order = |list: ListRef<'h>| {
            let at = |value| list.iter().position(|v| v == value);
            at(below).zip(at(above)).is_some_and(|(below, above)| below < above)
        };
        Ok(self.reads(reader, key)?.into_iter().filter_map(items).any(in_order))
    }

    /// Whether one of a transaction's reads has `value` without `below` before it.
    pub(super) fn shows_without(
        &self,
        reader: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
        below: ValueRef<'h>,
    ) -> Result<bool, Rejection> {
        let without = |list: ListRef<'h>| {
            let before = list.iter().position(|v| v == value);
            before.is_some_and(|before| list.iter().take(before).all(|v| v != below))
        };
        Ok(self.reads(reader, key)?.into_iter().filter_map(items).any(without))
    }

    /// The value that a transaction read from a key before writing it.
    pub(super) fn updated(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
    ) -> Result<ValueRef<'h>, Rejection> {
        let mops = self.mops_of(invoke)?;
        let mut of_key = mops.iter().filter(|&&(_, k, _)| k == key);
        match of_key.next() {
            Some(&("r", _, read)) if of_key.any(|&(f, ..)| f != "r") => Ok(read),
            _ => {
                Err(format!("the transaction at {invoke} did not read {key} and then write it")
                    .into())
            }
        }
    }

    /// Whether a value identifies a single version.
    pub(super) fn is_one_version(&self, key: ValueRef<'h>, value: ValueRef<'h>) -> bool {
        let writers = self.writers.get(&(key, value)).map(Vec::as_slice).unwrap_or_default();
        let writes = writers.iter().filter(|(_, outcome)| *outcome != Outcome::Fail).count();
        self.workload != Workload::Register || writes < 2
    }

    /// Whether a read agrees with its transaction's earlier reads and writes.
    pub(super) fn fits_own(&self, invoke: u32, mop: u32) -> Result<bool, Rejection> {
        let mops = self.mops(&self.call(invoke)?);
        let &(f, key, read) = mops.get(mop as usize).ok_or("there is no such read")?;
        ensure(f == "r", || {
            format!("micro-operation {mop} of the transaction at {invoke} is not a read")
        })?;
        let before = mops[..mop as usize].iter().filter(|&&(_, k, _)| k == key);
        if self.workload == Workload::Register {
            return Ok(before.into_iter().next_back().is_none_or(|&(_, _, value)| value == read));
        }
        // Until the first read, only a suffix of the list is known.
        let (mut expected, mut whole): (Vec<ValueRef<'h>>, bool) = (Vec::new(), false);
        for &(f, _, value) in before {
            if f == "r" {
                expected = items(value).map(|list| list.iter().collect()).unwrap_or_default();
                whole = true;
            } else {
                expected.push(value);
            }
        }
        let seen: Vec<ValueRef<'h>> =
            items(read).map(|list| list.iter().collect()).unwrap_or_default();
        Ok(if whole { seen == expected } else { seen.ends_with(&expected) })
    }
}
