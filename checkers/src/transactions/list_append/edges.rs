//! What the version orders say of the order of transactions.
//!
//! Per key: the writer of a version precedes the writer of the next (ww) and those who read it (wr),
//! and who read it precedes the writer of the next (rw). A committed append that nobody saw comes
//! after the longest read: its *tail*. Appends by transactions that failed, or are not known, are
//! passed over: a version order is transitive.

use std::ops::Range;

use super::super::fan::join;
use super::super::graph::{Edges, Rel};
use super::super::order::Times;
use super::super::planted::{Bug, planted};
use super::super::txns::Txns;
use super::versions::Versions;
use crate::interner::NONE;
use crate::reservation::ReservedVec;
use crate::{Budget, Exhausted};

/// A committed append that nobody saw.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unseen {
    key: u32,
    pub(crate) writer: u32,
    pub(crate) value: u32,
}

/// What the edges of the data come from, besides the versions.
#[derive(Debug)]
pub(crate) struct Data {
    /// Versions next to each other of which the writer is not known, by their places in the orders of all keys.
    gaps: ReservedVec<Range<usize>>,
    /// By key, and then by their transaction.
    tails: ReservedVec<Unseen>,
    /// Readers of whole orders that have a tail: (key, reader), without repetition.
    whole: ReservedVec<(u32, u32)>,
}

impl Data {
    pub(crate) fn of(
        txns: &Txns<'_>,
        versions: &Versions,
        budget: &Budget,
    ) -> Result<Self, Exhausted> {
        let mut gaps: ReservedVec<Range<usize>> = ReservedVec::new(budget);
        for key in budget.pace(0..txns.key_count() as u32) {
            let key = key?;
            let first = versions.first(key);
            for length in 1..=versions.order(key).len() {
                let place = first + length - 1;
                if written_first(txns, versions, key, length as u32).is_some() {
                    continue;
                }
                match gaps.last_mut().filter(|gap| gap.end == place && place > first) {
                    Some(gap) => gap.end += 1,
                    None => gaps.push(place..place + 1)?,
                }
            }
        }
        let mut tails = ReservedVec::new(budget);
        for txn in budget.pace(txns.committed()) {
            let txn = txn?;
            for mop in txns.writes(txn) {
                let seen = versions.is_seen(mop.what) || planted(Bug::TailForgotten);
                if !seen && txns.writer(mop.what).is_some() {
                    tails.push(Unseen { key: mop.key(), writer: txn, value: mop.what })?;
                }
            }
        }
        tails.sort_by(|a, b| (a.key, a.writer, a.value).cmp(&(b.key, b.writer, b.value)))?;
        let mut data = Self { gaps, tails, whole: ReservedVec::new(budget) };
        data.find_readers_of_whole(txns, versions, budget)?;
        Ok(data)
    }

    fn find_readers_of_whole(
        &mut self,
        txns: &Txns<'_>,
        versions: &Versions,
        budget: &Budget,
    ) -> Result<(), Exhausted> {
        let mut has_tail = ReservedVec::filled(false, txns.key_count(), budget)?;
        for unseen in self.tails.iter() {
            has_tail[unseen.key as usize] = true;
        }
        for txn in budget.pace(txns.committed()) {
            let txn = txn?;
            for mop in txns.reads(txn).filter(|mop| has_tail[mop.key() as usize]) {
                if self.next_after_read(txns, versions, mop.key(), mop.what) == Some(None) {
                    self.whole.push((mop.key(), txn))?;
                }
            }
        }
        self.whole.sort_by(Ord::cmp)?;
        self.whole.dedup();
        Ok(())
    }

    /// Whether some key has several writers that nobody saw: then edges of a guess say in which order.
    pub(crate) fn has_guesses(&self) -> bool {
        let differ = |a: Unseen, b: Unseen| a.key == b.key && a.writer != b.writer;
        self.tails.windows(2).any(|pair| differ(pair[0], pair[1]))
    }

    /// The first version whose writer is known after the first `length` elements of a key's order: its
    /// writer, and its value.
    #[inline(always)]
    fn next(
        &self,
        txns: &Txns<'_>,
        versions: &Versions,
        key: u32,
        length: u32,
    ) -> Option<(u32, u32)> {
        let order = versions.order(key);
        let mut at = length as usize;
        if at < order.len() && written_first(txns, versions, key, length + 1).is_none() {
            let place = versions.first(key) + at;
            let gap = self.gaps.partition_point(|gap| gap.end <= place);
            at = self.gaps[gap].end - versions.first(key);
        }
        let &value = order.get(at)?;
        Some((txns.writer(value)?, value))
    }

    /// Committed appends to a key that nobody saw.
    pub(crate) fn tail(&self, key: u32) -> &[Unseen] {
        let from = self.tails.partition_point(|unseen| unseen.key < key);
        let to = self.tails.partition_point(|unseen| unseen.key <= key);
        &self.tails[from..to]
    }

    /// The last known writer in a key's order, with its value.
    pub(crate) fn last(
        &self,
        txns: &Txns<'_>,
        versions: &Versions,
        key: u32,
    ) -> Option<(u32, u32)> {
        let order = versions.order(key);
        order.iter().rev().find_map(|&value| Some((txns.writer(value)?, value)))
    }

    /// How far a read got in its key's order: the place of its last element, if that has one.
    #[inline]
    fn length(versions: &Versions, key: u32, what: u32) -> Option<u32> {
        match Versions::stray(what) {
            None => Some(what),
            Some(_) => match versions.seen(key, what).last() {
                Some(&last) => Some(versions.place(last)).filter(|&place| place > 0),
                None => Some(0),
            },
        }
    }

    /// What was written next after the version that a read saw: `Some(None)` if nothing that is
    /// known, `None` if the read is a stray whose version has no place, or saw what came next too.
    #[inline(always)]
    pub(crate) fn next_after_read(
        &self,
        txns: &Txns<'_>,
        versions: &Versions,
        key: u32,
        what: u32,
    ) -> Option<Option<(u32, u32)>> {
        let length = Self::length(versions, key, what)?;
        let next = self.next(txns, versions, key, length);
        let saw =
            |value| Versions::stray(what).is_some() && versions.seen(key, what).contains(&value);
        next.is_none_or(|(_, value)| !saw(value)).then_some(next)
    }

    /// Adds all edges. Auxiliary nodes come after the transactions; returns how many nodes there are.
    pub(crate) fn add_edges(&self, txns: &Txns<'_>, versions: &Versions, edges: &mut Edges) -> u32 {
        for key in 0..txns.key_count() as u32 {
            if edges.is_over() {
                break;
            }
            let mut before = NONE;
            for length in 1..=versions.order(key).len() as u32 {
                let Some(writer) = written_first(txns, versions, key, length) else { continue };
                if ![NONE, writer].contains(&before) && !planted(Bug::NoWriteWrite) {
                    edges.push(before, writer, Rel::WW);
                }
                before = writer;
            }
        }
        for txn in txns.committed() {
            if edges.is_over() {
                break;
            }
            for mop in txns.reads(txn) {
                let key = mop.key();
                let writer = match Versions::stray(mop.what) {
                    None => written_first(txns, versions, key, mop.what),
                    Some(_) => versions.seen(key, mop.what).last().and_then(|&v| txns.writer(v)),
                };
                if let Some(writer) = writer
                    && writer != txn
                    && !planted(Bug::NoWriteRead)
                {
                    edges.push(writer, txn, Rel::WR);
                }
                if let Some(Some((writer, _))) = self.next_after_read(txns, versions, key, mop.what)
                    && writer != txn
                    && !planted(Bug::NoReadWrite)
                {
                    edges.push(txn, writer, Rel::RW);
                }
            }
        }
        self.add_tails(txns, versions, edges)
    }

    fn add_tails(&self, txns: &Txns<'_>, versions: &Versions, edges: &mut Edges) -> u32 {
        let mut nodes = txns.len() as u32;
        for tail in self.tails.chunk_by(|one, other| one.key == other.key) {
            if edges.is_over() {
                break;
            }
            let key = tail[0].key;
            let mut writers: Vec<u32> = tail.iter().map(|unseen| unseen.writer).collect();
            writers.dedup();
            if let Some((last, _)) = self.last(txns, versions, key) {
                for &writer in writers.iter().filter(|&&writer| writer != last) {
                    edges.push(last, writer, Rel::WW);
                }
            }
            let from = self.whole.partition_point(|&(k, _)| k < key);
            let to = self.whole.partition_point(|&(k, _)| k <= key);
            let readers = self.whole[from..to].iter().map(|&(_, reader)| reader);
            nodes = join(readers, &writers, nodes, edges);
            if writers.len() > 1 {
                guess(txns, &mut writers, edges);
            }
        }
        nodes
    }
}

/// Who wrote the version of the first `length` elements of a key's order, if that is known. A value that occurs
/// twice there was written for its first place.
#[inline(always)]
fn written_first(txns: &Txns<'_>, versions: &Versions, key: u32, length: u32) -> Option<u32> {
    let &value = versions.order(key).get((length as usize).checked_sub(1)?)?;
    txns.writer(value).filter(|_| versions.place(value) == length)
}

/// Orders writers of which nobody knows the order by when they ended, for one that did not: began.
fn guess(txns: &Txns<'_>, writers: &mut [u32], edges: &mut Edges) {
    writers.sort_by_key(|&writer| txns.end(writer));
    for pair in writers.windows(2) {
        edges.push(pair[0], pair[1], Rel::GUESS);
    }
}
