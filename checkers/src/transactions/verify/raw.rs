//! What transactions did, read from the history itself.

use deposed_history::{Call, History, ListRef, Outcome, ValueRef, Word};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::parallel::in_parallel;
use crate::{Budget, Exhausted};

/// What a history's transactions do.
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

/// A micro-operation as it stands in the history: what it does, its key, its value.
pub(crate) type RawMop<'h> = (&'h str, ValueRef<'h>, ValueRef<'h>);

/// What stands against a certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refused {
    /// It says what is not so.
    #[error("{0}")]
    Wrong(String),
    /// It is too much to look at.
    #[error("{0}")]
    NotFinished(String),
}

impl<T: Into<String>> From<T> for Refused {
    fn from(what: T) -> Self {
        Self::Wrong(what.into())
    }
}

/// A key and a value.
pub(super) type Pair<'h> = (ValueRef<'h>, ValueRef<'h>);

/// Below so many calls a thread is not worth its while.
const CALLS_PER_THREAD_MIN: usize = 1 << 14;

pub(super) struct Raw<'h> {
    pub(super) history: &'h History,
    pub(super) workload: Workload,
    /// Whether what was read may never have been committed.
    pub(super) dirty_reads: bool,
    /// Who wrote the pairs in question: invocations and outcomes.
    pub(super) writers: FxHashMap<Pair<'h>, Vec<(u32, Outcome)>>,
    /// Those pairs in question that some acknowledged read shows.
    pub(super) shown: FxHashSet<Pair<'h>>,
}

pub(super) fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Refused> {
    if holds { Ok(()) } else { Err(otherwise().into()) }
}

impl<'h> Raw<'h> {
    pub(super) fn call(&self, invoke: u32) -> Result<Call, Refused> {
        Ok(self.history.call_at(invoke).ok_or_else(|| format!("no call begins at {invoke}"))?)
    }

    pub(super) fn mops(&self, call: &Call) -> Vec<RawMop<'h>> {
        self.each_mop(call).collect()
    }

    /// What a transaction says it did: when it succeeded, or else when it was invoked.
    #[inline]
    fn said(&self, call: &Call) -> Word {
        let completed = call.complete().filter(|_| call.outcome() == Outcome::Ok);
        let said = self.history.op(completed.unwrap_or(call.invoke)).word();
        if said.is_nil() { self.history.op(call.invoke).word() } else { said }
    }

    pub(super) fn each_mop(&self, call: &Call) -> impl Iterator<Item = RawMop<'h>> + use<'h> {
        let value = self.history.view(self.said(call));
        let mop = |mop: ValueRef<'h>| {
            let parts = mop.as_list()?;
            Some((parts.get(0)?.as_str()?, parts.get(1)?, parts.get(2).unwrap_or(ValueRef::Nil)))
        };
        value.as_list().into_iter().flat_map(move |list| list.iter().filter_map(mop))
    }

    /// One pass over the history for what cannot be told from single transactions.
    pub(super) fn collect(
        &mut self,
        pairs: &FxHashSet<Pair<'h>>,
        unseen: &FxHashSet<Pair<'h>>,
        budget: &Budget,
    ) -> Result<(), Exhausted> {
        let keys: FxHashSet<ValueRef<'h>> = pairs.iter().map(|&(key, _)| key).collect();
        let doubted: FxHashSet<ValueRef<'h>> = unseen.iter().map(|&(key, _)| key).collect();
        // Most keys are numbers, which are quicker to look up as such.
        let numbers: FxHashSet<i64> = keys.iter().filter_map(|key| key.as_int()).collect();
        let is_wanted = |key: Word| match key.small_int() {
            Some(number) => numbers.contains(&number),
            None => keys.contains(&self.history.view(key)),
        };
        let write = self.workload.write();
        let calls = self.history.calls();
        let share = calls.len().div_ceil(budget.threads).max(CALLS_PER_THREAD_MIN);
        let found = in_parallel(budget.threads, calls.chunks(share).collect(), |calls| {
            let (mut writers, mut shown) = (Vec::new(), Vec::<Pair<'h>>::new());
            for call in budget.pace(calls) {
                let call = call?;
                if !self.touches(call, is_wanted) {
                    continue;
                }
                for (f, key, value) in self.each_mop(call).filter(|(_, key, _)| keys.contains(key))
                {
                    if f == write && pairs.contains(&(key, value)) {
                        writers.push(((key, value), (call.invoke, call.outcome())));
                    } else if f == "r" && call.outcome() == Outcome::Ok && doubted.contains(&key) {
                        let shows =
                            |&&(k, v): &&Pair<'h>| k == key && self.workload.shows(value, v);
                        shown.extend(unseen.iter().filter(shows));
                    }
                }
            }
            Ok((writers, shown))
        });
        for part in found {
            let (writers, shown) = part?;
            self.shown.extend(shown);
            writers
                .into_iter()
                .for_each(|(pair, by)| self.writers.entry(pair).or_default().push(by));
        }
        Ok(())
    }

    /// Whether a transaction touches a key that is wanted: few do, and that is quickly seen.
    fn touches(&self, call: &Call, is_wanted: impl Fn(Word) -> bool) -> bool {
        let key = |mop| self.history.word_list(mop)?.get(1);
        let mops = self.history.word_list(self.said(call));
        mops.is_some_and(|mops| mops.iter().filter_map(key).any(is_wanted))
    }

    /// What an acknowledged transaction read of a key.
    pub(super) fn reads(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
    ) -> Result<Vec<ValueRef<'h>>, Refused> {
        let reads = self.mops_of(invoke)?.into_iter().filter(|&(f, k, _)| f == "r" && k == key);
        Ok(reads.map(|(_, _, read)| read).collect())
    }

    /// Whether a transaction alone, of those that did not fail, wrote a value, and once.
    pub(super) fn wrote(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
    ) -> Result<(), Refused> {
        let writers = self.writers.get(&(key, value)).map(Vec::as_slice).unwrap_or_default();
        let mut possible = writers.iter().filter(|(_, outcome)| *outcome != Outcome::Fail);
        let alone =
            possible.next().is_some_and(|&(by, _)| by == invoke) && possible.next().is_none();
        ensure(alone, || format!("not only the call at {invoke} wrote {value} to {key}"))
    }

    pub(super) fn saw(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
    ) -> Result<(), Refused> {
        let reads = self.reads(invoke, key)?;
        let saw = reads.iter().any(|&read| self.workload.shows(read, value));
        ensure(saw, || format!("the call at {invoke} did not read {value} of {key}"))
    }

    pub(super) fn saw_newest(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
    ) -> Result<(), Refused> {
        let reads = self.reads(invoke, key)?;
        let saw = reads.iter().any(|&read| self.workload.newest(read) == value);
        ensure(saw, || format!("{value} was not the newest the call at {invoke} read of {key}"))
    }

    pub(super) fn failed(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
    ) -> Result<(), Refused> {
        let writers = self.writers.get(&(key, value)).map(Vec::as_slice).unwrap_or_default();
        let only = writers.iter().all(|(_, outcome)| *outcome == Outcome::Fail);
        let this = writers.iter().any(|(by, _)| *by == invoke);
        ensure(only && this, || {
            format!("not only failed calls like {invoke} wrote {value} to {key}")
        })
    }

    /// The micro-operations of an acknowledged transaction.
    pub(super) fn mops_of(&self, invoke: u32) -> Result<Vec<RawMop<'h>>, Refused> {
        let call = self.call(invoke)?;
        ensure(call.outcome() == Outcome::Ok, || format!("the call at {invoke} did not succeed"))?;
        Ok(self.mops(&call))
    }

    /// Whether a transaction wrote one value to a key before another.
    pub(super) fn wrote_before(
        &self,
        invoke: u32,
        key: ValueRef<'h>,
        first: ValueRef<'h>,
        second: ValueRef<'h>,
    ) -> Result<bool, Refused> {
        let mops = self.mops(&self.call(invoke)?);
        let at = |value| mops.iter().position(|&(f, k, v)| f != "r" && k == key && v == value);
        Ok(at(first).zip(at(second)).is_some_and(|(first, second)| first < second))
    }

    /// Whether a read of a transaction shows one value below another.
    pub(super) fn in_order(
        &self,
        reader: u32,
        key: ValueRef<'h>,
        below: ValueRef<'h>,
        above: ValueRef<'h>,
    ) -> Result<bool, Refused> {
        let in_order = |list: ListRef<'h>| {
            let at = |value| list.iter().position(|v| v == value);
            at(below).zip(at(above)).is_some_and(|(below, above)| below < above)
        };
        Ok(self.reads(reader, key)?.into_iter().filter_map(items).any(in_order))
    }

    /// Whether a read of a transaction shows one value, and another one not below it.
    pub(super) fn shows_without(
        &self,
        reader: u32,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
        below: ValueRef<'h>,
    ) -> Result<bool, Refused> {
        let without = |list: ListRef<'h>| {
            let before = list.iter().position(|v| v == value);
            before.is_some_and(|before| list.iter().take(before).all(|v| v != below))
        };
        Ok(self.reads(reader, key)?.into_iter().filter_map(items).any(without))
    }

    /// What a transaction read of a key before it wrote it.
    pub(super) fn updated(&self, invoke: u32, key: ValueRef<'h>) -> Result<ValueRef<'h>, Refused> {
        let mops = self.mops_of(invoke)?;
        let mut of_key = mops.iter().filter(|&&(_, k, _)| k == key);
        match of_key.next() {
            Some(&("r", _, read)) if of_key.any(|&(f, ..)| f != "r") => Ok(read),
            _ => Err(format!("the call at {invoke} did not read {key} and then write it").into()),
        }
    }

    /// Whether it is known which version a register had if it had this value.
    pub(super) fn is_one_version(&self, key: ValueRef<'h>, value: ValueRef<'h>) -> bool {
        let writers = self.writers.get(&(key, value)).map(Vec::as_slice).unwrap_or_default();
        let writes = writers.iter().filter(|(_, outcome)| *outcome != Outcome::Fail).count();
        self.workload != Workload::Register || writes < 2
    }

    /// Whether a read is what the transaction's own reads and writes before it leave.
    pub(super) fn fits_own(&self, invoke: u32, mop: u32) -> Result<bool, Refused> {
        let mops = self.mops(&self.call(invoke)?);
        let &(f, key, read) = mops.get(mop as usize).ok_or("there is no such read")?;
        ensure(f == "r", || format!("micro-operation {mop} of the call at {invoke} is no read"))?;
        let before = mops[..mop as usize].iter().filter(|&&(_, k, _)| k == key);
        if self.workload == Workload::Register {
            return Ok(before.into_iter().next_back().is_none_or(|&(_, _, value)| value == read));
        }
        // A list of which the beginning may be unknown.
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
