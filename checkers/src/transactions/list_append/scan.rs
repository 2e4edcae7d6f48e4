//! Detection of list anomalies that are not cycles, such as aborted, intermediate and internal
//! reads.

use rustc_hash::FxHashSet;

use super::versions::Versions;
use crate::budget::ReservedVec;
use crate::interner::NONE;
use crate::transactions::txns::Txns;
use crate::transactions::witness::certificate::{Findings, Proof};
use crate::transactions::witness::lost_update::Updates;
use crate::{Budget, Exhausted};

/// Scans every committed micro-operation once.
pub(crate) fn scan<'h>(
    txns: &Txns<'h>,
    versions: &Versions,
    budget: &Budget,
    found: &mut Findings<'h>,
) -> Result<(), Exhausted> {
    let keys = txns.key_count();
    let bad_orders = (0..keys as u32).map(|key| FirstInvalid::of_order(txns, versions, key));
    let bad_orders = ReservedVec::of(bad_orders, budget)?;
    let mut own = TxnState::new(keys, versions.count(), budget)?;
    for txn in budget.pace(txns.committed()) {
        let txn = txn?;
        for (at, mop) in (0..).zip(txns.mops(txn)) {
            let key = mop.key();
            if mop.is_write() {
                own.append(txns, versions, txn, mop.data, key, found)?;
                continue;
            }
            let seen = versions.seen(key, mop.data);
            let bad = match Versions::divergent(mop.data) {
                None => bad_orders[key as usize],
                Some(_) => FirstInvalid::of_divergent(txns, seen),
            };
            bad.report(txns, txn, key, seen, found);
            intermediate(txns, txn, key, seen, found);
            own.read(txns, versions, (txn, at), key, mop.data, found)?;
        }
    }
    drop(own);
    let divergent_reads = versions.divergent_reads.iter();
    for divergent in divergent_reads {
        found.add("incompatible-order", || Proof::Incompatible {
            one: txns.invoke(divergent.reader),
            other: txns.invoke(versions.longest_reader(txns, divergent.key)),
            key: txns.key_value(divergent.key),
        });
    }
    for key in budget.pace(0..txns.key_count() as u32) {
        let key = key?;
        dirty_updates(txns, versions, key, found);
        own_order(txns, versions, key, found);
    }
    own_order_unseen(txns, versions, found);
    Ok(())
}

/// The 1-based position of a list's first invalid element of each kind, or [`NONE`].
#[derive(Debug, Clone, Copy)]
struct FirstInvalid {
    aborted: u32,
    garbage: u32,
    duplicate: u32,
}

impl FirstInvalid {
    /// Scans a key's version order.
    fn of_order(txns: &Txns<'_>, versions: &Versions, key: u32) -> Self {
        // A repeated value has the position of its first occurrence.
        Self::of(txns, versions.order(key), |at, value| versions.place(value) != at)
    }

    /// Scans a divergent read.
    fn of_divergent(txns: &Txns<'_>, elements: &[u32]) -> Self {
        let mut seen = FxHashSet::default();
        Self::of(txns, elements, |_, value| !seen.insert(value))
    }

    /// Scans a list. `again(position, value)` returns whether the value occurred earlier.
    fn of(txns: &Txns<'_>, elements: &[u32], mut again: impl FnMut(u32, u32) -> bool) -> Self {
        let mut bad = Self { aborted: NONE, garbage: NONE, duplicate: NONE };
        for (at, &value) in (1..).zip(elements) {
            if again(at, value) && !txns.is_ambiguous(value) {
                bad.duplicate = bad.duplicate.min(at);
            }
            if txns.writer(value).is_some() {
                continue;
            }
            if txns.written_by(value).is_none() {
                let failed = txns.failed(value).is_some();
                let first = if failed { &mut bad.aborted } else { &mut bad.garbage };
                *first = at.min(*first);
            }
        }
        bad
    }

    fn report<'h>(
        self,
        txns: &Txns<'h>,
        txn: u32,
        key: u32,
        seen: &[u32],
        found: &mut Findings<'h>,
    ) {
        let length = seen.len() as u32;
        let reader = txns.invoke(txn);
        let at = |place: u32| (txns.key_value(key), txns.original_value(seen[place as usize - 1]));
        if self.aborted <= length {
            found.add("G1a", || {
                let (key, value) = at(self.aborted);
                let writer = txns.failed(seen[self.aborted as usize - 1]).unwrap_or_default();
                Proof::Aborted { reader, writer, key, value }
            });
        }
        if self.garbage <= length {
            found.add("garbage-read", || {
                let (key, value) = at(self.garbage);
                Proof::Garbage { reader, key, value }
            });
        }
        if self.duplicate <= length {
            found.add("duplicate-elements", || {
                let (key, value) = at(self.duplicate);
                Proof::Duplicate { reader, key, value }
            });
        }
    }
}

/// Reports G1b if a read ends with an element that was not its writer's last append to the key.
fn intermediate<'h>(txns: &Txns<'h>, txn: u32, key: u32, seen: &[u32], found: &mut Findings<'h>) {
    let Some(&value) = seen.last() else { return };
    let Some(writer) = txns.writer(value).filter(|&writer| writer != txn) else { return };
    if txns.is_overwritten(value) {
        found.add("G1b", || Proof::Intermediate {
            reader: txns.invoke(txn),
            writer: txns.invoke(writer),
            key: txns.key_value(key),
            value: txns.original_value(value),
            next: txns.overwriting_value(value),
        });
    }
}

/// The scan's state for the current transaction.
struct TxnState {
    keys: KeyStates,
    updates: Updates,
    /// The last transaction reported for each anomaly, to avoid duplicates.
    internal: u32,
    future: u32,
}

/// The current transaction's state for each key it has used.
struct KeyStates {
    /// For each key, the last transaction that used it and its index in `list`.
    numbers: ReservedVec<(u32, u32)>,
    /// The states, reused from one transaction to the next.
    list: ReservedVec<KeyState>,
    txn: u32,
    /// The number of entries of `list` in use.
    count: usize,
}

#[derive(Debug, Default)]
struct KeyState {
    /// The last read.
    seen: Option<u32>,
    /// The values appended since the last read.
    appended: Vec<u32>,
    /// The length and micro-operation index of the longest non-divergent read.
    longest: Option<(u32, u32)>,
    /// The divergent reads, with their micro-operation indexes.
    divergent_reads: Vec<(u32, u32)>,
    first_read: Option<u32>,
    wrote: bool,
}

impl KeyState {
    /// Resets the state but keeps its allocations.
    fn clear(&mut self) {
        let Self { mut appended, mut divergent_reads, .. } = std::mem::take(self);
        appended.clear();
        divergent_reads.clear();
        *self = Self { appended, divergent_reads, ..Self::default() };
    }
}

impl KeyStates {
    fn of(&mut self, txn: u32, key: u32) -> Result<&mut KeyState, Exhausted> {
        if self.txn != txn {
            (self.txn, self.count) = (txn, 0);
        }
        let (by, number) = &mut self.numbers[key as usize];
        if *by != txn {
            (*by, *number) = (txn, self.count as u32);
            match self.list.get_mut(self.count) {
                Some(own) => own.clear(),
                None => self.list.push(KeyState::default())?,
            }
            self.count += 1;
        }
        Ok(&mut self.list[*number as usize])
    }
}

impl TxnState {
    fn new(keys: usize, versions: usize, budget: &Budget) -> Result<Self, Exhausted> {
        let numbers = ReservedVec::filled((NONE, 0), keys, budget)?;
        let keys = KeyStates { numbers, list: ReservedVec::new(budget), txn: NONE, count: 0 };
        let updates = Updates::of(versions, budget)?;
        Ok(Self { keys, updates, internal: NONE, future: NONE })
    }

    fn append<'h>(
        &mut self,
        txns: &Txns<'h>,
        versions: &Versions,
        txn: u32,
        value: u32,
        key: u32,
        found: &mut Findings<'h>,
    ) -> Result<(), Exhausted> {
        let own = self.keys.of(txn, key)?;
        let mut reads = own.longest.iter().chain(&own.divergent_reads);
        if self.future != txn
            && txns.writer(value) == Some(txn)
            && let Some(&(_, mop)) = reads.find(|(data, _)| contains(versions, key, *data, value))
        {
            self.future = txn;
            found.add("future-read", || Proof::Future {
                txn: txns.invoke(txn),
                mop,
                key: txns.key_value(key),
                value: txns.original_value(value),
            });
        }
        if let (Some(read), false) = (own.first_read, own.wrote) {
            self.updates.add(txns, versions.number(key, read), (txn, key), found);
        }
        own.wrote = true;
        own.appended.push(value);
        Ok(())
    }

    fn read<'h>(
        &mut self,
        txns: &Txns<'h>,
        versions: &Versions,
        (txn, mop): (u32, u32),
        key: u32,
        data: u32,
        found: &mut Findings<'h>,
    ) -> Result<(), Exhausted> {
        let own = self.keys.of(txn, key)?;
        let seen = versions.seen(key, data);
        let as_expected = match own.seen {
            Some(before) if before == data => own.appended.is_empty(),
            Some(before) => seen
                .strip_prefix(versions.seen(key, before))
                .is_some_and(|appended| appended == own.appended),
            None => seen.ends_with(&own.appended),
        };
        if !as_expected && self.internal != txn {
            self.internal = txn;
            found.add("internal", || Proof::Internal { txn: txns.invoke(txn), mop });
        }
        if !own.wrote && own.first_read.is_none() {
            own.first_read = Some(data);
        }
        if Versions::divergent(data).is_some() {
            own.divergent_reads.push((data, mop));
        } else if own.longest.is_none_or(|(longest, _)| longest < data) {
            own.longest = Some((data, mop));
        }
        own.seen = Some(data);
        own.appended.clear();
        Ok(())
    }
}

/// Whether a read saw a value.
fn contains(versions: &Versions, key: u32, data: u32, value: u32) -> bool {
    match Versions::divergent(data) {
        None => (1..=data).contains(&versions.place(value)),
        Some(_) => versions.seen(key, data).contains(&value),
    }
}

/// Reports acknowledged appends that follow aborted ones.
fn dirty_updates<'h>(txns: &Txns<'h>, versions: &Versions, key: u32, found: &mut Findings<'h>) {
    let mut aborted = None;
    for &value in versions.order(key) {
        if txns.failed(value).is_some() {
            aborted = aborted.or(Some(value));
        }
        let Some(writer) = txns.writer(value).filter(|&writer| txns.is_acknowledged(writer)) else {
            continue;
        };
        let below = aborted.take();
        let Some(below) = below else { continue };
        found.add("dirty-update", || Proof::DirtyUpdate {
            failed: txns.failed(below).unwrap_or_default(),
            txn: txns.invoke(writer),
            reader: txns.invoke(versions.longest_reader(txns, key)),
            key: txns.key_value(key),
            value: txns.original_value(below),
            after: txns.original_value(value),
        });
    }
}

/// Reports adjacent elements that one transaction appended in the opposite order.
fn own_order<'h>(txns: &Txns<'h>, versions: &Versions, key: u32, found: &mut Findings<'h>) {
    let mut before: Option<(u32, u32)> = None;
    for (at, &value) in (1..).zip(versions.order(key)) {
        let Some(writer) = txns.writer(value).filter(|_| versions.place(value) == at) else {
            continue;
        };
        // Values are numbered in the order in which they are written.
        if let Some((below, _)) = before.filter(|&(below, by)| by == writer && below > value) {
            found.add("cyclic-versions", || Proof::OwnOrder {
                txn: txns.invoke(writer),
                reader: txns.invoke(versions.longest_reader(txns, key)),
                key: txns.key_value(key),
                first: txns.original_value(value),
                second: txns.original_value(below),
            });
        }
        before = Some((value, writer));
    }
}

/// Reports an unobserved append whose transaction's next append to the key was observed.
fn own_order_unseen<'h>(txns: &Txns<'h>, versions: &Versions, found: &mut Findings<'h>) {
    // For each key, the next append and its transaction.
    let mut next = vec![(NONE, NONE); txns.key_count()];
    for txn in txns.committed() {
        for mop in txns.mops(txn).iter().rev().filter(|mop| mop.is_write()) {
            let (after, by) = std::mem::replace(&mut next[mop.key() as usize], (mop.data, txn));
            if by == txn
                && [mop.data, after].map(|value| txns.writer(value)) == [Some(txn); 2]
                && !versions.is_seen(mop.data)
                && versions.place(after) > 0
            {
                found.add("cyclic-versions", || Proof::OwnOrder {
                    txn: txns.invoke(txn),
                    reader: txns.invoke(versions.longest_reader(txns, mop.key())),
                    key: txns.key_value(mop.key()),
                    first: txns.original_value(mop.data),
                    second: txns.original_value(after),
                });
            }
        }
    }
}
