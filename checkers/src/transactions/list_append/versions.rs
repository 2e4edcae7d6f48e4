//! Recovering each list's version order from its reads.
//!
//! A key's longest committed read is its version order, and every other read must be a prefix of it
//! (Lemma S0). A read that is not is *divergent*, and its elements are stored separately.

use std::ops::Range;
use std::sync::OnceLock;

use deposed_history::{ListRef, ValueRef};
use rustc_hash::FxHashMap;

use crate::budget::{Reservation, ReservedVec};
use crate::graph::Stop;
use crate::interner::NONE;
use crate::transactions::txns::{Decoder, Txns};
use crate::{Budget, Exhausted};

/// The memory used to deduplicate one divergent read.
const BYTES_PER_DIVERGENT_READ: usize = 2 * size_of::<((u32, ValueRef<'_>), u32)>();

/// The flag that marks a read's data as the index of a divergent read rather than a length.
const DIVERGENT: u32 = 1 << 31;

/// The longest read of each key so far.
pub(crate) struct Longest<'h> {
    keys: ReservedVec<LongestOfKey<'h>>,
    forked: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct LongestOfKey<'h> {
    list: Option<ListRef<'h>>,
    /// Whether the key has two reads of which neither is a prefix of the other.
    forked: bool,
}

impl<'h> Longest<'h> {
    pub(crate) fn new(budget: &Budget) -> Self {
        Self { keys: ReservedVec::new(budget), forked: false }
    }

    /// Records a read of `key` and returns its length, or `None` if the value is not a list.
    pub(crate) fn record(
        &mut self,
        key: u32,
        seen: ValueRef<'h>,
    ) -> Result<Option<u32>, Exhausted> {
        let list = match seen {
            ValueRef::Nil => return Ok(Some(0)),
            ValueRef::List(list) if list.len() < DIVERGENT as usize => list,
            _ => return Ok(None),
        };
        while self.keys.len() <= key as usize {
            self.keys.push(LongestOfKey::default())?;
        }
        let entry = &mut self.keys[key as usize];
        let longest = entry.list.unwrap_or(list);
        let (short, long) =
            if list.len() > longest.len() { (longest, list) } else { (list, longest) };
        entry.list = Some(long);
        entry.forked |= !long.starts_with(short);
        self.forked |= entry.forked;
        Ok(Some(list.len() as u32))
    }
}

/// A read that is not a prefix of its key's version order.
#[derive(Debug)]
pub(crate) struct DivergentRead {
    pub(crate) key: u32,
    /// The read's range in `divergent_elements`.
    elements: Range<usize>,
    /// The first transaction that read it.
    pub(crate) reader: u32,
}

/// The version orders of all keys.
#[derive(Debug)]
pub(crate) struct Versions {
    /// All version orders, concatenated.
    elements: ReservedVec<u32>,
    first: ReservedVec<u32>,
    /// Each value's 1-based position in its version order, or 0 if it has none.
    place: ReservedVec<u32>,
    pub(crate) divergent_reads: ReservedVec<DivergentRead>,
    /// The elements of all divergent reads, concatenated.
    divergent_elements: ReservedVec<u32>,
    /// The values that occur only in divergent reads, sorted.
    divergent_values: ReservedVec<u32>,
    /// For each key, a transaction that made its longest read. Computed when a proof needs it.
    longest_readers: OnceLock<Vec<u32>>,
    #[expect(dead_code, reason = "reserves the memory of `longest_readers` until dropped")]
    memory: Reservation,
}

impl Versions {
    /// Recovers the version orders and resolves indeterminate transactions (Lemma S5). With
    /// `dirty_reads`, being observed does not prove that a transaction committed.
    pub(crate) fn of<'h>(
        mut decoder: Decoder<'h>,
        longest: &Longest<'h>,
        dirty_reads: bool,
        budget: &Budget,
    ) -> Result<(Txns<'h>, Self), Stop> {
        let keys = decoder.txns.key_count();
        let elements: usize =
            longest.keys.iter().filter_map(|of_key| of_key.list).map(ListRef::len).sum();
        if elements > DIVERGENT as usize {
            return Err(Stop::TooLarge);
        }
        let mut versions = Self {
            elements: ReservedVec::with_capacity(elements, budget)?,
            first: ReservedVec::with_capacity(keys + 1, budget)?,
            place: ReservedVec::new(budget),
            divergent_reads: ReservedVec::new(budget),
            divergent_elements: ReservedVec::new(budget),
            divergent_values: ReservedVec::new(budget),
            longest_readers: OnceLock::new(),
            memory: budget.hold(4 * keys as u64)?,
        };
        versions.first.push(0)?;
        for key in budget.pace(0..keys as u32) {
            let key = key?;
            if let Some(list) = longest.keys.get(key as usize).and_then(|of_key| of_key.list) {
                for element in list.words().iter() {
                    let value = decoder.value(key, element);
                    versions.elements.push(value)?;
                }
            }
            let next = versions.elements.len() as u32;
            versions.first.push(next)?;
        }
        if longest.forked {
            versions.find_divergent_reads(&mut decoder, longest, budget)?;
        }
        budget.check()?;
        let seen = versions.elements.iter().chain(versions.divergent_elements.iter()).copied();
        let seen = seen.filter(|_| !dirty_reads);
        let txns = decoder.finish(seen, budget)?;
        versions.place = ReservedVec::filled(0, txns.value_count(), budget)?;
        for bounds in budget.pace(versions.first.windows(2)) {
            let bounds = bounds?;
            let order = &versions.elements[bounds[0] as usize..bounds[1] as usize];
            for (place, &value) in (1..).zip(order) {
                let known = &mut versions.place[value as usize];
                if *known == 0 {
                    *known = place;
                }
            }
        }
        let divergent_values = versions.divergent_elements.iter().copied();
        let only_there = divergent_values.filter(|&value| versions.place[value as usize] == 0);
        versions.divergent_values = ReservedVec::of(only_there, budget)?;
        versions.divergent_values.sort_by(Ord::cmp)?;
        versions.divergent_values.dedup();
        Ok((txns, versions))
    }

    /// A transaction that made the longest read of a key.
    pub(crate) fn longest_reader(&self, txns: &Txns<'_>, key: u32) -> u32 {
        let readers = self.longest_readers.get_or_init(|| {
            let mut readers = vec![NONE; txns.key_count()];
            for txn in (0..txns.len() as u32).rev() {
                for mop in txns.reads(txn) {
                    if mop.data as usize == self.order(mop.key()).len() {
                        readers[mop.key() as usize] = txn;
                    }
                }
            }
            readers
        });
        readers[key as usize]
    }

    /// Finds and marks the divergent reads of keys whose reads disagree.
    fn find_divergent_reads<'h>(
        &mut self,
        decoder: &mut Decoder<'h>,
        longest: &Longest<'h>,
        budget: &Budget,
    ) -> Result<(), Exhausted> {
        let mut known: FxHashMap<(u32, ValueRef<'h>), u32> = FxHashMap::default();
        let mut memory = Reservation::new(budget);
        for txn in budget.pace(0..decoder.txns.len() as u32) {
            let txn = txn?;
            for at in 0..decoder.txns.mops(txn).len() {
                let mop = decoder.txns.mops(txn)[at];
                let Some(&LongestOfKey { list: Some(order), forked: true, .. }) =
                    longest.keys.get(mop.key() as usize)
                else {
                    continue;
                };
                let Some(list) =
                    (!mop.is_write()).then(|| list_read(&decoder.txns, txn, at)).flatten()
                else {
                    continue;
                };
                if order.starts_with(list) {
                    continue;
                }
                let key = mop.key();
                let number = match known.get(&(key, ValueRef::List(list))) {
                    Some(&number) => number,
                    None => {
                        let number = self.divergent_reads.len() as u32;
                        let start = self.divergent_elements.len();
                        let values = list.words().iter().map(|element| decoder.value(key, element));
                        self.divergent_elements.extend(values)?;
                        let elements = start..self.divergent_elements.len();
                        self.divergent_reads.push(DivergentRead { key, elements, reader: txn })?;
                        memory.hold((known.len() * BYTES_PER_DIVERGENT_READ) as u64)?;
                        known.insert((key, ValueRef::List(list)), number);
                        number
                    }
                };
                decoder.mops_mut(txn)[at].data = DIVERGENT | number;
            }
        }
        Ok(())
    }

    /// A key's values in the order they were appended.
    pub(crate) fn order(&self, key: u32) -> &[u32] {
        let key = key as usize;
        &self.elements[self.first[key] as usize..self.first[key + 1] as usize]
    }

    /// The total length of all version orders.
    pub(crate) fn length(&self) -> usize {
        self.elements.len()
    }

    /// The offset of a key's order in the concatenated orders.
    pub(crate) fn first(&self, key: u32) -> usize {
        self.first[key as usize] as usize
    }

    /// The number of versions: all prefixes of all orders, including empty ones, and the divergent
    /// reads.
    pub(crate) fn count(&self) -> usize {
        self.elements.len() + self.first.len() - 1 + self.divergent_reads.len()
    }

    /// The index, below [`Self::count`], of the version that a read observed.
    pub(crate) fn number(&self, key: u32, data: u32) -> usize {
        match Self::divergent(data) {
            Some(number) => self.count() - self.divergent_reads.len() + number as usize,
            None => self.first(key) + (key + data) as usize,
        }
    }

    /// The index of the divergent read that a read's data refers to, if any.
    pub(crate) const fn divergent(data: u32) -> Option<u32> {
        if data & DIVERGENT != 0 { Some(data & !DIVERGENT) } else { None }
    }

    fn elements_of(&self, divergent: &DivergentRead) -> &[u32] {
        &self.divergent_elements[divergent.elements.clone()]
    }

    /// The first divergent read that contains a value.
    pub(crate) fn divergent_read_with(&self, value: u32) -> Option<&DivergentRead> {
        self.divergent_reads.iter().find(|divergent| self.elements_of(divergent).contains(&value))
    }

    /// The elements that a read saw.
    pub(crate) fn seen(&self, key: u32, data: u32) -> &[u32] {
        match Self::divergent(data) {
            Some(number) => self.elements_of(&self.divergent_reads[number as usize]),
            None => &self.order(key)[..data as usize],
        }
    }

    /// A value's 1-based position in its version order, or 0 if it has none.
    pub(crate) fn place(&self, value: u32) -> u32 {
        self.place[value as usize]
    }

    /// Whether any committed read saw a value.
    pub(crate) fn is_seen(&self, value: u32) -> bool {
        self.place(value) > 0 || self.divergent_values.binary_search(&value).is_ok()
    }
}

/// The list that a committed read returned, as recorded in the history.
pub(crate) fn list_read<'h>(txns: &Txns<'h>, txn: u32, at: usize) -> Option<ListRef<'h>> {
    let call = txns.call(txn);
    let completed = call.complete().map(|position| txns.history.op(position).value());
    let value = completed
        .filter(|value| !value.is_nil())
        .unwrap_or_else(|| txns.history.op(call.invoke).value());
    value.as_list()?.get(at)?.as_list()?.get(2)?.as_list()
}
