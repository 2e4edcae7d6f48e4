//! Transactions as they stand in a block of a history, with keys numbered: what several threads can
//! do before the rest is put together in order.

use deposed_history::{Call, History, Outcome, Symbol, ValueRef, Word, Words};

use super::planted::{Bug, planted};
use crate::interner::Interner;
use crate::reservation::Reservation;
use crate::{Budget, Exhausted};

/// What became of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Status {
    /// It happened.
    Committed,
    /// Nobody knows: it counts only once one of its writes was seen, and its reads never.
    Open,
    /// It did not happen.
    Failed,
}

impl Status {
    fn of(call: Call) -> Self {
        match call.outcome() {
            Outcome::Ok => Self::Committed,
            Outcome::Info if planted(Bug::OpenAlwaysHappens) => Self::Committed,
            Outcome::Info => Self::Open,
            Outcome::Fail => Self::Failed,
        }
    }
}

/// The micro-operations of a transaction, as it says itself: when it is done, or else when it is
/// invoked.
#[inline]
pub(crate) fn said(history: &History, call: Call) -> Word {
    let completed = call.complete().filter(|_| Status::of(call) == Status::Committed);
    let word = completed.map_or(Word::NIL, |at| history.op(at).word());
    if word.is_nil() { history.op(call.invoke).word() } else { word }
}

/// What a call wrote, or was to write, if it is a transaction: keys and values.
pub(crate) fn writes(
    history: &History,
    call: Call,
    names: Names,
) -> impl Iterator<Item = (Word, Word)> {
    let said = Some(said(history, call)).filter(|_| names.are_of(history, call));
    let mops = said.and_then(|said| history.word_list(said)).into_iter().flat_map(Words::iter);
    mops.filter_map(move |mop| {
        let parts = history.word_list(mop)?;
        let is_write = names.write.is_some() && parts.get(0)?.symbol() == names.write;
        parts.get(1).zip(parts.get(2)).filter(|_| is_write)
    })
}

/// Something in the history that is no transaction of this workload.
#[derive(Debug, Clone)]
pub(crate) struct Oddity {
    pub(crate) position: u32,
    pub(crate) what: String,
}

/// Oddities that are kept.
pub(crate) const ODDITIES_MAX: usize = 8;

/// What a workload's transactions are made of.
pub(crate) trait Reads<'h>: Default + Send {
    /// What the workload calls a write: `append`, `w`.
    const WRITE: &'static str;

    /// Takes note of what a committed transaction, the call of this number, saw of a key, numbered
    /// within the part. `false` if that can be no value of a key.
    fn see(&mut self, call: u32, key: u32, seen: ValueRef<'h>) -> bool;

    /// Bytes that its notes take.
    fn bytes(&self) -> usize {
        0
    }
}

/// A transaction of a block. Those that failed are left out.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PartTxn {
    /// Which of the history's calls.
    pub(crate) call: u32,
    /// The end of its micro-operations among those of the block.
    pub(crate) end: u32,
    pub(crate) status: Status,
}

/// A micro-operation of a block: reads only of transactions that committed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PartMop {
    /// Numbered within the part.
    pub(crate) key: u32,
    pub(crate) write: bool,
    /// What was written or seen.
    pub(crate) value: Word,
}

/// What one thread reads: blocks of consecutive calls, one after the other.
#[derive(Debug)]
pub(crate) struct Part<'h, R> {
    history: &'h History,
    names: Names,
    /// The transactions of the block at hand.
    pub(crate) txns: Vec<PartTxn>,
    pub(crate) mops: Vec<PartMop>,
    pub(crate) oddities: Vec<Oddity>,
    pub(crate) oddity_count: u64,
    /// The keys of all its blocks.
    pub(crate) keys: Vec<Word>,
    key_numbers: Interner<'h>,
    pub(crate) reads: R,
    /// Of all this.
    memory: Reservation,
}

/// Names of operations and micro-operations, as numbers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Names {
    txn: Option<Symbol>,
    write: Option<Symbol>,
    read: Option<Symbol>,
    /// Whether an operation that is not called `txn` is something else, if it has no micro-operations: some are
    /// called that.
    only_txns: bool,
}

impl Names {
    /// `write` is what the workload calls a write.
    pub(crate) fn of(history: &History, write: &str) -> Self {
        let txn = history.symbol("txn");
        let is_txn = |call: &Call| Some(history.op(call.invoke).f_symbol()) == txn;
        let only_txns = txn.is_some() && history.calls().iter().any(is_txn);
        Self { txn, read: history.symbol("r"), write: history.symbol(write), only_txns }
    }

    /// Whether a call is a transaction.
    #[inline(always)]
    fn are_of(self, history: &History, call: Call) -> bool {
        let op = history.op(call.invoke);
        !self.only_txns || Some(op.f_symbol()) == self.txn || self.are_in(history, op.word())
    }

    /// Whether a value is a list of micro-operations.
    #[cold]
    fn are_in(self, history: &History, value: Word) -> bool {
        let is_one = |mop| {
            let name = history.word_list(mop).and_then(|parts| parts.get(0)?.symbol());
            name.is_some() && (name == self.read || name == self.write)
        };
        let mops = history.word_list(value).filter(|mops| !mops.is_empty());
        mops.is_some_and(|mops| mops.iter().all(is_one))
    }
}

impl<'h, R: Reads<'h>> Part<'h, R> {
    pub(crate) fn new(history: &'h History, names: Names, budget: &Budget) -> Self {
        Self {
            history,
            names,
            txns: Vec::new(),
            mops: Vec::new(),
            oddities: Vec::new(),
            oddity_count: 0,
            keys: Vec::new(),
            key_numbers: Interner::default(),
            reads: R::default(),
            memory: Reservation::new(budget),
        }
    }

    /// Reads a block of calls, in the place of the one before.
    pub(crate) fn decode(&mut self, calls: std::ops::Range<usize>) -> Result<(), Exhausted> {
        self.txns.clear();
        self.mops.clear();
        self.oddities.clear();
        self.oddity_count = 0;
        self.txns.reserve(calls.len());
        let budget = self.memory.budget.clone();
        let mut steps = budget.steps();
        for (number, call) in calls.clone().zip(&self.history.calls()[calls]) {
            steps.step()?;
            let room = self.mops.capacity();
            if self.names.are_of(self.history, *call) {
                self.add(number as u32, *call);
            }
            if self.mops.capacity() > room {
                self.hold()?;
            }
        }
        self.hold()
    }

    /// Takes what it has grown to from the budget.
    fn hold(&mut self) -> Result<(), Exhausted> {
        let bytes = self.txns.capacity() * size_of::<PartTxn>()
            + self.mops.capacity() * size_of::<PartMop>()
            + self.keys.capacity() * size_of::<Word>()
            + self.key_numbers.bytes()
            + self.reads.bytes();
        self.memory.hold(bytes as u64)
    }

    fn add(&mut self, number: u32, call: Call) {
        let status = Status::of(call);
        let word = said(self.history, call);
        let asked = self.history.word_list(self.history.op(call.invoke).word());
        let asked = asked.map_or(0, Words::len);
        let read = match self.history.word_list(word) {
            Some(list) if status == Status::Committed && list.len() < asked => {
                Err(format!("it succeeded with {} of its {asked} micro-operations", list.len()))
            }
            Some(list) => self.add_mops(number, status, list),
            None => Err(format!("{} is no list of micro-operations", self.history.view(word))),
        };
        if status != Status::Failed {
            self.txns.push(PartTxn { call: number, end: self.mops.len() as u32, status });
        }
        if let Err(what) = read {
            self.oddity_count += 1;
            if self.oddities.len() < ODDITIES_MAX {
                self.oddities.push(Oddity { position: call.invoke, what });
            }
        }
    }

    fn add_mops(&mut self, call: u32, status: Status, list: Words<'h>) -> Result<(), String> {
        for mop in list.iter() {
            let history = self.history;
            let say = |what: &str| format!("{} {what}", history.view(mop));
            let parts = history.word_list(mop).filter(|parts| (2..=3).contains(&parts.len()));
            let Some((name, key)) = parts.and_then(|p| p.get(0)?.symbol().zip(p.get(1))) else {
                return Err(say("is no micro-operation"));
            };
            let value = parts.and_then(|parts| parts.get(2)).unwrap_or(Word::NIL);
            let name = Some(name);
            if name == self.names.read {
                if status != Status::Committed {
                    continue;
                }
                let answer = || self.history.calls()[call as usize].complete();
                if value.is_nil() && answer().is_some_and(|at| history.op(at).value().is_nil()) {
                    return Err(say("succeeded, but what it saw is not told"));
                }
                let key = self.key(key);
                if !self.reads.see(call, key, history.view(value)) {
                    return Err(say("saw what no key can hold"));
                }
                self.mops.push(PartMop { key, write: false, value });
            } else if name == self.names.write {
                if value.is_nil() {
                    return Err(say("writes nothing, which is what keys hold at first"));
                }
                let key = self.key(key);
                if status != Status::Failed {
                    self.mops.push(PartMop { key, write: true, value });
                }
            } else {
                let judged_by = match name.map(|name| history.text(name)) {
                    Some("append") => "; the model list-append knows it",
                    Some("w") => "; the model rw-register knows it",
                    _ => "",
                };
                let what = format!("is neither a read (r) nor a write ({}){judged_by}", R::WRITE);
                return Err(say(&what));
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn key(&mut self, key: Word) -> u32 {
        if let Some(number) = self.key_numbers.find(self.history, key) {
            return number;
        }
        let number = self.keys.len() as u32;
        self.key_numbers.insert(self.history, key, number);
        self.keys.push(key);
        number
    }
}
