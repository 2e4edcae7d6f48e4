//! Recovering each list's version order from its reads.
//!
//! Appends only make a list longer, so each read must be a prefix of the key's longest read
//! (PROOFS.md, S0). Suppose that 1 to 4 are appended, and reads return `[2]`, `[2, 1, 3]` and
//! `[2, 3]`:
//!
//! - The *version order* is the longest read, `[2, 1, 3]`. The *ordinal* of 1 is 2.
//! - `[2]` is stored as the prefix of length 1.
//! - `[2, 3]` is *divergent*. That is an anomaly, and its elements are stored separately.
//! - 4 was never observed. If it committed, it is in the key's *tail*, after the longest read.

use std::ops::Range;

use deposed_history::{History, ListRef, ValueRef};
use index_vec::{IndexVec, index_vec};
use rustc_hash::FxHashMap;

use crate::id::id_type;
use crate::transactions::txns::{Decoder, KeyId, Read, TxnId, Txns, ValueId, Write};

id_type! {
    /// A version of a list: a possibly empty prefix of a key's version order.
    pub(super) struct VersionId;
    /// A distinct divergent read.
    pub(super) struct DivergentId;
}

/// The result of a read of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ListRead {
    /// The first so many elements of the version order.
    Prefix(u32),
    Divergent(DivergentId),
}

impl Read<ListRead> {
    /// The length of the read, unless it is divergent.
    pub(super) const fn prefix_length(self) -> Option<u32> {
        if let ListRead::Prefix(length) = self.result { Some(length) } else { None }
    }
}

/// A read that is not a prefix of its key's version order.
#[derive(Debug)]
pub(super) struct DivergentRead {
    pub(super) key: KeyId,
    /// The first transaction that made it.
    pub(super) reader: TxnId,
    /// Its range in [`Lists::elements`].
    elements: Range<usize>,
}

/// A key's longest read.
#[derive(Debug, Clone, Default)]
struct VersionOrder {
    /// The first transaction that made it, unless all reads of the key were empty.
    reader: Option<TxnId>,
    /// Its range in [`Lists::elements`].
    elements: Range<usize>,
}

/// Where reads showed an element.
#[derive(Debug, Clone, Copy)]
enum Sighting {
    Never,
    /// It is in the version order, first at this place, counted from 1.
    Ordinal(u32),
    /// Only divergent reads contain it, and this one is the first.
    Divergent(DivergentId),
}

/// An append whose transaction is known and committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Append {
    pub(super) key: KeyId,
    pub(super) writer: TxnId,
    pub(super) value: ValueId,
}

/// A history of list transactions, with the version order of each key.
pub(super) struct Lists<'h> {
    pub(super) txns: Txns<'h, ListRead>,
    pub(super) divergent_reads: IndexVec<DivergentId, DivergentRead>,
    /// The committed appends that no read observed, sorted.
    pub(super) tails: Vec<Append>,
    orders: IndexVec<KeyId, VersionOrder>,
    /// The elements of all version orders, by key, and then those of the divergent reads.
    elements: Vec<ValueId>,
    sightings: IndexVec<ValueId, Sighting>,
}

impl<'h> Lists<'h> {
    /// Decodes a history. An indeterminate transaction counts as committed if one of its appends
    /// was observed, unless `dirty_reads` are allowed.
    pub(super) fn decode(history: &'h History, dirty_reads: bool) -> Self {
        // At first, every read is taken to be a prefix.
        let mut decoder = Decoder::new(history, "append", |_, _, result| match result {
            ValueRef::Nil => Some(ListRead::Prefix(0)),
            ValueRef::List(list) => u32::try_from(list.len()).ok().map(ListRead::Prefix),
            _ => None,
        });
        let longest = longest_reads(&decoder);
        let mut elements = Vec::new();
        let mut orders = IndexVec::<KeyId, _>::new();
        for (key, longest) in longest.iter_enumerated() {
            let (reader, list) = longest.unzip();
            let elements = add_elements(&mut elements, &mut decoder, key, list);
            orders.push(VersionOrder { reader, elements });
        }
        let divergent_reads = mark_divergent_reads(&mut decoder, &longest, &mut elements);
        let txns = decoder.finish(elements.iter().copied().filter(|_| !dirty_reads));

        let mut sightings: IndexVec<ValueId, _> = index_vec![Sighting::Never; txns.value_count()];
        let in_orders = orders.iter().flat_map(|order| {
            elements[order.elements.clone()].iter().zip((1..).map(Sighting::Ordinal))
        });
        let in_divergent_reads = divergent_reads.iter_enumerated().flat_map(|(id, read)| {
            elements[read.elements.clone()]
                .iter()
                .map(move |value| (value, Sighting::Divergent(id)))
        });
        for (&value, sighting) in in_orders.chain(in_divergent_reads) {
            if matches!(sightings[value], Sighting::Never) {
                sightings[value] = sighting;
            }
        }
        let mut tails = Vec::new();
        for writer in txns.committed() {
            let writes = txns.unique_writes(writer);
            let unobserved =
                writes.filter(|write| matches!(sightings[write.value], Sighting::Never));
            tails.extend(unobserved.map(|Write { key, value }| Append { key, writer, value }));
        }
        tails.sort_unstable();
        Self { txns, divergent_reads, tails, orders, elements, sightings }
    }

    /// A key's elements in the order they were appended.
    pub(super) fn order(&self, key: KeyId) -> &[ValueId] {
        &self.elements[self.orders[key].elements.clone()]
    }

    /// The place of an element's first occurrence in its version order, counted from 1. That is
    /// the length of the shortest prefix that contains it.
    pub(super) fn ordinal(&self, value: ValueId) -> Option<u32> {
        if let Sighting::Ordinal(ordinal) = self.sightings[value] { Some(ordinal) } else { None }
    }

    /// Whether any acknowledged read contains an element.
    pub(super) fn is_observed(&self, value: ValueId) -> bool {
        !matches!(self.sightings[value], Sighting::Never)
    }

    /// The append that made a key's version of some length, unless the writer is unknown or the
    /// element is a duplicate.
    pub(super) fn append_at(&self, key: KeyId, length: u32) -> Option<Append> {
        let &value = self.order(key)[..length as usize].last()?;
        let writer = self.txns.writer(value).filter(|_| self.ordinal(value) == Some(length))?;
        Some(Append { key, writer, value })
    }

    /// The known appends of a key's version order.
    pub(super) fn appends(&self, key: KeyId) -> impl DoubleEndedIterator<Item = Append> {
        (1..=self.longest_length(key)).filter_map(move |length| self.append_at(key, length))
    }

    /// The committed appends to a key that no read observed, by writer.
    pub(super) fn tail(&self, key: KeyId) -> &[Append] {
        let rest = &self.tails[self.tails.partition_point(|append| append.key < key)..];
        &rest[..rest.partition_point(|append| append.key == key)]
    }

    /// Whether some tail has several writers, whose order is then unknown.
    pub(super) fn has_unordered_writers(&self) -> bool {
        self.tails.windows(2).any(|two| two[0].key == two[1].key && two[0].writer != two[1].writer)
    }

    /// The elements that a read returned.
    pub(super) fn elements_read(&self, read: Read<ListRead>) -> &[ValueId] {
        match read.result {
            ListRead::Prefix(length) => &self.order(read.key)[..length as usize],
            ListRead::Divergent(id) => &self.elements[self.divergent_reads[id].elements.clone()],
        }
    }

    /// The append of a read's last element, if its writer is known.
    pub(super) fn newest_append(&self, read: Read<ListRead>) -> Option<Append> {
        let &value = self.elements_read(read).last()?;
        Some(Append { key: read.key, writer: self.txns.writer(value)?, value })
    }

    /// Whether a read returned an element of its key.
    pub(super) fn contains(&self, read: Read<ListRead>, value: ValueId) -> bool {
        match read.result {
            ListRead::Prefix(length) => self.ordinal(value).is_some_and(|at| at <= length),
            ListRead::Divergent(_) => self.elements_read(read).contains(&value),
        }
    }

    pub(super) fn longest_length(&self, key: KeyId) -> u32 {
        self.orders[key].elements.len() as u32
    }

    /// A transaction that read the whole version order of a key, which must not be empty.
    pub(super) fn longest_reader(&self, key: KeyId) -> TxnId {
        self.orders[key].reader.expect("an element in the version order was read")
    }

    /// A transaction that observed an append.
    pub(super) fn observer(&self, write: Write) -> Option<TxnId> {
        match self.sightings[write.value] {
            Sighting::Never => None,
            Sighting::Ordinal(_) => self.orders[write.key].reader,
            Sighting::Divergent(id) => Some(self.divergent_reads[id].reader),
        }
    }

    /// The version of a key that has `length` elements.
    pub(super) fn version(&self, key: KeyId, length: u32) -> VersionId {
        // Each earlier key has one more version than it has elements.
        VersionId::new(self.orders[key].elements.start + key.index() + length as usize)
    }

    pub(super) fn version_count(&self) -> usize {
        self.orders.last().map_or(0, |last| last.elements.end) + self.orders.len()
    }
}

/// The first of the longest reads of each key, unless all are empty.
type LongestReads<'h> = IndexVec<KeyId, Option<(TxnId, ListRef<'h>)>>;

fn longest_reads<'h>(decoder: &Decoder<'h, ListRead>) -> LongestReads<'h> {
    let txns = &decoder.txns;
    let mut longest: LongestReads<'h> = index_vec![None; txns.key_count()];
    for txn in txns.acknowledged() {
        for (index, read) in txns.indexed_reads(txn) {
            let length = longest[read.key].map_or(0, |(_, list)| list.len() as u32);
            if read.prefix_length() > Some(length) {
                longest[read.key] = decoder.recorded_list(txn, index).map(|list| (txn, list));
            }
        }
    }
    longest
}

/// Appends the ids of a recorded list to `elements`, and returns their range.
fn add_elements<'h>(
    elements: &mut Vec<ValueId>,
    decoder: &mut Decoder<'h, ListRead>,
    key: KeyId,
    list: Option<ListRef<'h>>,
) -> Range<usize> {
    let start = elements.len();
    for element in list.into_iter().flat_map(|list| list.iter()) {
        elements.push(decoder.value_id(key, element));
    }
    start..elements.len()
}

/// Finds the reads that are not prefixes of the `longest`, and marks them in the transactions.
fn mark_divergent_reads<'h>(
    decoder: &mut Decoder<'h, ListRead>,
    longest: &LongestReads<'h>,
    elements: &mut Vec<ValueId>,
) -> IndexVec<DivergentId, DivergentRead> {
    let mut divergent_reads = IndexVec::new();
    let mut ids: FxHashMap<(KeyId, ValueRef<'h>), DivergentId> = FxHashMap::default();
    for reader in TxnId::range(decoder.txns.len()) {
        for index in 0..decoder.txns.mops(reader).len() {
            if let Some(Read { key, .. }) = decoder.txns.mops(reader)[index].into_read()
                && let Some((_, order)) = longest[key]
                && let Some(list) = decoder.recorded_list(reader, index)
                && !order.starts_with(list)
            {
                let id = *ids.entry((key, ValueRef::List(list))).or_insert_with(|| {
                    let elements = add_elements(elements, decoder, key, Some(list));
                    divergent_reads.push(DivergentRead { key, reader, elements })
                });
                decoder.replace_read(reader, index, Read { key, result: ListRead::Divergent(id) });
            }
        }
    }
    divergent_reads
}
